//! The queue calls that send, and the unary ones that receive, purge and describe.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tonic::Status;
use troupemq_server::actor::mailbox::clock;
use troupemq_session::kubemq::Pattern;

use super::access::{Access, Permissions};
use super::checks::{self, Failure, require};
use super::convert::{self, nanoseconds, signed, small};
use super::multicast::{Multicast, copies, is_multicast};
use super::pipeline::Submit;
use super::proto;
use crate::patterns::Operations;
use crate::patterns::channels::ChannelInfo;
use crate::patterns::queue::{Policy, Receive, Sent};

/// The most bytes of messages in one response. SDKs accept 4 MiB, which must also hold the
/// attributes.
pub(super) const RESPONSE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The most messages that one request may send. Each copy of a multicast counts.
const BATCH_MAX: usize = 16_384;

type Submitted = BoxFuture<'static, Result<Sent, Failure>>;

/// Checks a message and submits it.
pub(super) async fn submit(
    operations: &Operations,
    permissions: &Permissions,
    message: proto::QueueMessage,
) -> Result<Submitted, Failure> {
    checks::client_id(&message.client_id)?;
    let multicast = if is_multicast(&message.channel) {
        Some(Multicast::check(
            Pattern::Queues,
            &message.channel,
            permissions,
        )?)
    } else {
        checks::queue(&message.channel)?;
        None
    };
    require(
        checks::has_content(&message.metadata, &message.body, &message.tags),
        checks::EMPTY_MESSAGE,
    )?;
    if multicast.is_none() {
        permissions.write(Pattern::Queues, &message.channel)?;
    }
    let policy = message.policy.unwrap_or_default();
    if !policy.max_receive_queue.is_empty() {
        checks::queue(&policy.max_receive_queue)?;
        permissions.write(Pattern::Queues, &policy.max_receive_queue)?;
    }
    let policy = Policy {
        expiration_s: policy.expiration_seconds,
        delay_s: policy.delay_seconds,
        receive_count_max: policy.max_receive_count,
        dead_letter_queue: policy.max_receive_queue.into(),
    };
    let content = convert::content(
        convert::id_or_new(message.message_id),
        message.client_id,
        message.metadata,
        message.tags,
        &message.body,
    );
    if let Some(multicast) = multicast {
        // An invalid policy also refuses the copies that do not go to a queue.
        let channels = &operations.channels;
        policy.to_delivery(channels.limits(), channels.cluster_version())?;
        let mut publisher = operations.client.publisher();
        let copied = Box::pin(multicast.submit(operations, &mut publisher, content, &policy)).await;
        let without_queue = Sent {
            sequence: 0,
            sent_at_ms: clock::wall_ms(),
            expires_at_ms: 0,
            delayed_to_ms: 0,
        };
        return Ok(async move { copied.await.map(|sent| sent.unwrap_or(without_queue)) }.boxed());
    }
    let sent = operations
        .channels
        .queues()
        .send(&message.channel, content, &policy, None);
    Ok(async { Ok(sent.await?) }.boxed())
}

/// Gives a message its id and submits it.
async fn start(
    access: &mut Access,
    mut message: proto::QueueMessage,
) -> Result<(String, Result<Submitted, Failure>), Status> {
    let permissions = access.login(&message.client_id).await?;
    if is_multicast(&message.channel) {
        access.wait_for_subscriptions().await;
    }
    message.message_id = convert::id_or_new(message.message_id).to_string();
    Ok((
        message.message_id.clone(),
        submit(&access.service.operations, &permissions, message).await,
    ))
}

async fn result(
    (message_id, submitted): (String, Result<Submitted, Failure>),
) -> proto::SendQueueMessageResult {
    let result = proto::SendQueueMessageResult {
        message_id,
        ..proto::SendQueueMessageResult::default()
    };
    match async { submitted?.await }.await {
        Ok(sent) => proto::SendQueueMessageResult {
            sent_at: nanoseconds(sent.sent_at_ms),
            expiration_at: nanoseconds(sent.expires_at_ms),
            delayed_to: nanoseconds(sent.delayed_to_ms),
            ..result
        },
        Err(failure) => proto::SendQueueMessageResult {
            is_error: true,
            error: failure.to_string(),
            ..result
        },
    }
}

/// Submits messages in order. The future gives one result for each.
async fn start_all(
    access: &mut Access,
    messages: Vec<proto::QueueMessage>,
) -> Result<BoxFuture<'static, Vec<proto::SendQueueMessageResult>>, Status> {
    if messages
        .iter()
        .map(|message| copies(&message.channel))
        .sum::<usize>()
        > BATCH_MAX
    {
        return Err(Status::resource_exhausted(format!(
            "a batch has more than {BATCH_MAX} messages, with multicast copies; split it"
        )));
    }
    let mut results = Vec::with_capacity(messages.len());
    for message in messages {
        results.push(result(start(access, message).await?));
    }
    Ok(join_all(results).boxed())
}

pub(super) async fn send(
    mut access: Access,
    message: proto::QueueMessage,
) -> Result<proto::SendQueueMessageResult, Status> {
    match start(&mut access, message).await? {
        (_, Err(Failure::Denied)) => Err(Failure::Denied.into()),
        started => Ok(result(started).await),
    }
}

pub(super) async fn send_batch(
    mut access: Access,
    batch: proto::QueueMessagesBatchRequest,
) -> Result<proto::QueueMessagesBatchResponse, Status> {
    if batch.messages.is_empty() {
        return Err(Status::unknown("empty messages batch"));
    }
    let results = start_all(&mut access, batch.messages).await?.await;
    Ok(proto::QueueMessagesBatchResponse {
        batch_id: batch.batch_id,
        have_errors: results.iter().any(|one| one.is_error),
        results,
    })
}

/// The sending side of `QueuesUpstream`.
pub(super) struct Upstream(pub(super) Access);

impl Submit for Upstream {
    type Request = proto::QueuesUpstreamRequest;
    type Reply = proto::QueuesUpstreamResponse;

    fn access(&self) -> &Access {
        &self.0
    }

    async fn submit(
        &mut self,
        request: Self::Request,
    ) -> Result<BoxFuture<'static, Option<Self::Reply>>, Status> {
        let reply = |results: Vec<proto::SendQueueMessageResult>| {
            let failed = results
                .iter()
                .find(|one| one.is_error)
                .map(|one| one.error.clone());
            let error = failed.or_else(|| {
                results
                    .is_empty()
                    .then(|| "empty messages batch".to_owned())
            });
            let is_error = error.is_some();
            let error = error.unwrap_or_default();
            Some(proto::QueuesUpstreamResponse {
                ref_request_id: request.request_id,
                results,
                is_error,
                error,
            })
        };
        Ok(start_all(&mut self.0, request.messages)
            .await?
            .map(reply)
            .boxed())
    }
}

/// Checks a request that reads from a queue.
pub(super) fn check_reader(
    permissions: &Permissions,
    client_id: &str,
    queue: &str,
) -> Result<(), Failure> {
    checks::client_id(client_id)?;
    checks::queue(queue)?;
    permissions.read(Pattern::Queues, queue, "")
}

/// The `Error` field for a failure. A denial is a status instead.
fn error_text(failure: Failure) -> Result<String, Status> {
    if matches!(failure, Failure::Denied) {
        Err(failure.into())
    } else {
        Ok(failure.to_string())
    }
}

pub(super) async fn receive(
    mut access: Access,
    request: proto::ReceiveQueueMessagesRequest,
) -> Result<proto::ReceiveQueueMessagesResponse, Status> {
    let permissions = access.login(&request.client_id).await?;
    let taken = tokio::select! {
        biased;
        taken = Box::pin(take(&access.service.operations, &permissions, &request)) => taken,
        status = access.read_revoked(Pattern::Queues, &request.channel, "") => return Err(status),
    };
    let response = proto::ReceiveQueueMessagesResponse {
        request_id: request.request_id,
        is_peak: request.is_peak,
        ..Default::default()
    };
    Ok(match taken {
        Ok((messages, expired)) => proto::ReceiveQueueMessagesResponse {
            messages_received: small(messages.len()),
            messages_expired: small(expired),
            messages,
            ..response
        },
        Err(failure) => proto::ReceiveQueueMessagesResponse {
            is_error: true,
            error: error_text(failure)?,
            ..response
        },
    })
}

/// Returns the messages, and the number of expired ones that were removed.
async fn take(
    operations: &Operations,
    permissions: &Permissions,
    request: &proto::ReceiveQueueMessagesRequest,
) -> Result<(Vec<proto::QueueMessage>, u64), Failure> {
    let queues = operations.channels.queues();
    let limits = operations.channels.limits();
    let name = &request.channel;
    check_reader(permissions, &request.client_id, name)?;
    let messages_max = u32::try_from(request.max_number_of_messages)
        .ok()
        .filter(|max| (1..=limits.receive_messages_max).contains(max));
    let messages_max = messages_max.ok_or(Failure::Invalid(
        122,
        "max messages should be between 1 and max message setting in kubemq config",
    ))?;
    let wait = checks::wait_s(request.wait_time_seconds, limits)?;
    let (messages, expired) = if request.is_peak {
        (
            queues
                .peek(name, messages_max, RESPONSE_BYTES_MAX, wait)
                .await?,
            0,
        )
    } else {
        let client_id = request.client_id.as_str().into();
        let receive = Receive {
            client_id,
            messages_max,
            bytes_max: RESPONSE_BYTES_MAX,
            wait,
            visibility: None,
            auto_ack: true,
        };
        let received = queues.receive(name, receive).await?;
        (received.messages, received.expired)
    };
    Ok((
        messages
            .iter()
            .map(|message| convert::queue_message(name, message))
            .collect(),
        expired,
    ))
}

pub(super) async fn purge(
    mut access: Access,
    request: proto::AckAllQueueMessagesRequest,
) -> Result<proto::AckAllQueueMessagesResponse, Status> {
    let permissions = access.login(&request.client_id).await?;
    let channels = &access.service.operations.channels;
    let purged = async {
        check_reader(&permissions, &request.client_id, &request.channel)?;
        checks::wait_s(request.wait_time_seconds, channels.limits())?;
        Ok(channels.queues().purge(&request.channel).await?)
    };
    let (affected_messages, error) = match purged.await {
        Ok(count) => (count, String::new()),
        Err(failure) => (0, error_text(failure)?),
    };
    Ok(proto::AckAllQueueMessagesResponse {
        request_id: request.request_id,
        affected_messages,
        is_error: !error.is_empty(),
        error,
    })
}

pub(super) async fn info(
    mut access: Access,
    request: proto::QueuesInfoRequest,
) -> Result<proto::QueuesInfoResponse, Status> {
    let permissions = access.login("").await?;
    let found = access
        .service
        .operations
        .channels
        .list(Pattern::Queues, &request.queue_name)
        .await
        .map_err(Failure::from)?;
    let describe = |info: &ChannelInfo| proto::QueueInfo {
        name: info.name.to_string(),
        messages: signed(info.messages),
        bytes: signed(info.bytes),
        first_sequence: signed(info.first_sequence),
        last_sequence: signed(info.last_sequence),
        sent: signed(info.traffic.incoming_messages),
        delivered: signed(info.traffic.outgoing_messages),
        waiting: signed(info.waiting),
        subscribers: signed(info.consumers),
    };
    let queues: Vec<_> = found
        .iter()
        .filter(|info| permissions.sees(Pattern::Queues, &info.name))
        .map(describe)
        .collect();
    let total =
        |field: fn(&proto::QueueInfo) -> i64| queues.iter().map(field).fold(0, i64::saturating_add);
    let sent = total(|one| one.sent);
    let delivered = total(|one| one.delivered);
    let waiting = total(|one| one.waiting);
    let info = proto::QueuesInfo {
        total_queue: small(queues.len()),
        sent,
        delivered,
        waiting,
        queues,
    };
    Ok(proto::QueuesInfoResponse {
        ref_request_id: request.request_id,
        info: Some(info),
    })
}
