//! Gives the REST API the operations on KubeMQ's channels.

use std::time::Duration;

use bytes::Bytes;

use crate::kubemq::patterns::channels::{
    ChannelError, ChannelInfo, Channels, Content, ErrorKind, Pattern,
};
use crate::kubemq::patterns::store::Start;
use crate::kubemq::settings::KubeMqSettings;
use crate::service::ServiceContext;
use troupemq_admin::rest::model::{
    Channel, ChannelMessage, ChannelType, PayloadEncoding, Timestamp, UserProperty,
};
use troupemq_admin::rest::{ApiError, ChannelAdmin, Pending};

/// A look into a queue reads at most this much, or one message.
const PEEK_BYTES_MAX: usize = 4 * 1024 * 1024;

pub(super) struct KubeMq(Channels);

impl KubeMq {
    pub(super) fn new(context: &ServiceContext) -> Self {
        let settings = context.config().section::<KubeMqSettings>();
        Self(Channels::new(
            context.node().clone(),
            settings
                .map(|settings| settings.channels.clone())
                .unwrap_or_default(),
        ))
    }
}

impl ChannelAdmin for KubeMq {
    fn list<'a>(
        &'a self,
        kind: ChannelType,
        search: &'a str,
        after: Option<&'a str>,
        max: usize,
    ) -> Pending<'a, Vec<Channel>> {
        Box::pin(async move {
            let channels = self
                .0
                .list_page(pattern(kind), search, after, max)
                .await
                .map_err(failed(search))?;
            Ok(channels.iter().map(|info| channel(kind, info)).collect())
        })
    }

    fn show<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, Channel> {
        Box::pin(async move {
            self.0
                .info(pattern(kind), name)
                .await
                .map(|info| channel(kind, &info))
                .map_err(failed(name))
        })
    }

    fn create<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            self.0
                .create(pattern(kind), name)
                .await
                .map_err(failed(name))
        })
    }

    fn delete<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, usize> {
        Box::pin(async move {
            let removed = self
                .0
                .delete(pattern(kind), name)
                .await
                .map_err(failed(name))?;
            Ok(usize::try_from(removed).unwrap_or(usize::MAX))
        })
    }

    fn peek<'a>(
        &'a self,
        kind: ChannelType,
        name: &'a str,
        first: u64,
        max: usize,
        bytes_max: usize,
    ) -> Pending<'a, Vec<ChannelMessage>> {
        Box::pin(async move {
            self.show(kind, name).await?;
            if kind == ChannelType::EventsStore {
                let events = self
                    .0
                    .store()
                    .read(
                        name,
                        if first == 0 {
                            Start::First
                        } else {
                            Start::Sequence(first)
                        },
                        max,
                    )
                    .await
                    .map_err(failed(name))?;
                return Ok(events
                    .iter()
                    .map(|event| {
                        message(
                            &event.content,
                            event.sequence,
                            event.stored_at_ms,
                            bytes_max,
                        )
                    })
                    .collect());
            }
            let queues = self.0.queues();
            let max = u32::try_from(max).unwrap_or(u32::MAX);
            let queued = queues
                .peek_from(name, first, (max, PEEK_BYTES_MAX), Duration::ZERO)
                .await
                .map_err(failed(name))?;
            let views = queued.iter().map(|queued| ChannelMessage {
                receive_count: Some(queued.receive_count),
                ..message(
                    &queued.content,
                    queued.sequence,
                    queued.sent_at_ms,
                    bytes_max,
                )
            });
            Ok(views.collect())
        })
    }

    fn payload<'a>(
        &'a self,
        kind: ChannelType,
        name: &'a str,
        sequence: u64,
    ) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            self.show(kind, name).await?;
            let first = if kind == ChannelType::EventsStore {
                let store = self.0.store();
                let read = store.read(name, Start::Sequence(sequence), 1).await;
                let event = read.map_err(failed(name))?.pop();
                event.map(|event| (event.sequence, event.content.body.clone()))
            } else {
                let queues = self.0.queues();
                let read = queues
                    .peek_from(name, sequence, (1, PEEK_BYTES_MAX), Duration::ZERO)
                    .await;
                let queued = read.map_err(failed(name))?.pop();
                queued.map(|queued| (queued.sequence, queued.content.body.clone()))
            };
            Ok(first.and_then(|(found, body)| (found == sequence).then_some(body)))
        })
    }

    fn send_back<'a>(
        &'a self,
        name: &'a str,
        to: Option<&'a str>,
        before: u64,
    ) -> Pending<'a, usize> {
        Box::pin(async move {
            self.0
                .queues()
                .send_back(name, to, before)
                .await
                .map_err(failed(name))
        })
    }

    fn purge<'a>(&'a self, name: &'a str, before: u64) -> Pending<'a, usize> {
        Box::pin(async move {
            self.show(ChannelType::Queues, name).await?;
            let removed = self
                .0
                .queues()
                .purge_before(name, before)
                .await
                .map_err(failed(name))?;
            Ok(usize::try_from(removed).unwrap_or(usize::MAX))
        })
    }
}

fn pattern(kind: ChannelType) -> Pattern {
    match kind {
        ChannelType::Events => Pattern::Events,
        ChannelType::EventsStore => Pattern::Store,
        ChannelType::Queues => Pattern::Queues,
        ChannelType::Commands => Pattern::Commands,
        ChannelType::Queries => Pattern::Queries,
    }
}

/// KubeMQ's numbered texts are for its clients, so an operator gets plain ones.
fn failed(name: &str) -> impl Fn(ChannelError) -> ApiError {
    move |error| match (error.kind(), &error) {
        (
            _,
            ChannelError::EmptyName
            | ChannelError::WildcardInName
            | ChannelError::SpaceInName
            | ChannelError::NameEndsWithDot
            | ChannelError::InvalidQueueName,
        ) => ApiError::invalid(
            "A channel's name must not be empty, contain white spaces, * or >, or end with a dot",
        ),
        (_, ChannelError::Unavailable) => ApiError::unavailable(
            "The node is starting, reaches no majority, or waits for the election of a leader",
        ),
        (ErrorKind::Invalid, _) => ApiError::invalid(error),
        (ErrorKind::NotFound, _) => ApiError::not_found(name),
        (ErrorKind::LimitReached, _) => ApiError::conflict(error),
        (ErrorKind::Unavailable, _) => ApiError::unavailable(error),
    }
}

fn channel(kind: ChannelType, info: &ChannelInfo) -> Channel {
    Channel {
        kind,
        name: info.name.to_string(),
        active: info.is_active,
        last_activity_at: Timestamp(info.last_activity_ms),
        incoming_messages: info.traffic.incoming_messages,
        incoming_bytes: info.traffic.incoming_bytes,
        outgoing_messages: info.traffic.outgoing_messages,
        outgoing_bytes: info.traffic.outgoing_bytes,
        responses: info.traffic.responses,
        messages: info.messages,
        bytes: info.bytes,
        first_sequence: info.first_sequence,
        last_sequence: info.last_sequence,
        waiting: info.waiting,
        delayed: info.delayed,
        in_flight: info.in_flight,
        expired: info.expired,
        discarded: info.discarded,
        consumers: info.consumers,
    }
}

fn message(content: &Content, sequence: u64, at_ms: u64, bytes_max: usize) -> ChannelMessage {
    let (payload, payload_encoding) = PayloadEncoding::encode(&content.body, bytes_max);
    ChannelMessage {
        sequence,
        id: content.id.to_string(),
        client_id: content.client_id.to_string(),
        metadata: content.metadata.to_string(),
        tags: content
            .tags
            .iter()
            .map(|(name, value)| UserProperty {
                name: name.to_string(),
                value: value.to_string(),
            })
            .collect(),
        payload,
        payload_encoding,
        payload_bytes: content.body.len(),
        truncated: content.body.len() > bytes_max,
        received_at: Timestamp(at_ms),
        receive_count: None,
    }
}
