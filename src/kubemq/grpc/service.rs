//! The service's state, and the dispatch of its calls.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt, Stream, StreamExt, stream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::caller::Callers;
use troupemq_server::service::ServiceContext;

use super::access::Access;
use super::convert::signed;
use super::proto::{self, kubemq_server::Kubemq};
use super::{downstream, events, legacy, pipeline, queues, requests};
use crate::mqtt::EventErrors;
use crate::patterns::Operations;
use crate::settings::GrpcSettings;

/// The version that KubeMQ's SDKs accept without a warning.
const VERSION: &str = "2.6.0";
/// How long a call waits for a node that is starting.
const START_WAIT: Duration = Duration::from_secs(10);
const START_POLL: Duration = Duration::from_millis(10);
const DRAIN_POLL: Duration = Duration::from_millis(250);
const NOT_READY: &str = "grpc server is not ready to accept requests";

/// The messages of a streaming response.
pub(super) type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type Reply<T> = Result<Response<T>, Status>;

pub(super) struct Service {
    pub(super) operations: Arc<Operations>,
    pub(super) settings: GrpcSettings,
    pub(super) callers: Callers,
    pub(super) event_errors: EventErrors,
    stopping: CancellationToken,
    draining: watch::Receiver<bool>,
    host: String,
    started_s: u64,
    started: Instant,
}

impl Service {
    pub(super) fn start(
        context: &ServiceContext,
        operations: Arc<Operations>,
        settings: GrpcSettings,
        event_errors: EventErrors,
    ) -> Self {
        let (is_draining, draining) = watch::channel(false);
        let node = Arc::clone(context.node());
        let stopping = context.stopping();
        context.spawn(async move {
            while stopping
                .run_until_cancelled(sleep(DRAIN_POLL))
                .await
                .is_some()
            {
                let now = node.cluster().is_some_and(|cluster| cluster.is_draining());
                is_draining.send_if_modified(|known| std::mem::replace(known, now) != now);
            }
        });
        let system = rustix::system::uname();
        Self {
            callers: Callers::new(Arc::clone(operations.node()), "grpc"),
            operations,
            settings,
            event_errors,
            stopping: context.stopping(),
            draining,
            host: system.nodename().to_string_lossy().into_owned(),
            started_s: clock::wall_ms() / 1000,
            started: Instant::now(),
        }
    }

    /// Refuses a call while the node takes no clients. Programs connect as soon as the port is
    /// open, so the call waits for a node that is starting.
    async fn ready(&self) -> Result<(), Status> {
        let node = self.operations.node();
        let mut deadline = None;
        while !node.accepts_clients() {
            let has_served = node.has_declared_queues()
                && node
                    .cluster()
                    .is_some_and(|cluster| cluster.has_been_ready());
            let now = Instant::now();
            if has_served
                || self.stopping.is_cancelled()
                || now >= *deadline.get_or_insert(now + START_WAIT)
            {
                return Err(Status::unavailable(NOT_READY));
            }
            sleep(START_POLL).await;
        }
        Ok(())
    }

    /// Refuses a subscription to events or requests beyond the node's limit.
    pub(super) fn admit_subscription(&self) -> Result<(), Status> {
        let max = self.operations.settings.channels.waiting_max;
        if self.operations.client.live_subscriptions() < max {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!(
            "the limit of {max} subscriptions on this node is reached; raise <max-waiting>"
        )))
    }

    async fn admit<T>(self: &Arc<Self>, request: Request<T>) -> Result<(Access, T), Status> {
        self.ready().await?;
        Ok((
            Access::new(Arc::clone(self), &request)?,
            request.into_inner(),
        ))
    }

    /// Resolves when open calls must end, so that their clients reconnect: the node stops, drains,
    /// or has lost its cluster. The status is never OK, after which the Python SDK would subscribe
    /// again in a loop.
    pub(super) fn interrupted(&self) -> impl Future<Output = Status> + Send + use<> {
        let stopping = self.stopping.clone();
        let channels = self.operations.channels.clone();
        let mut draining = self.draining.clone();
        let minority = self
            .operations
            .node()
            .cluster()
            .map(|cluster| cluster.minority().boxed());
        let minority = minority.unwrap_or_else(|| std::future::pending().boxed());
        async move {
            tokio::select! {
                () = stopping.cancelled() => Status::unavailable("Error 409: server is in shutdown mode"),
                true = draining.wait_for(|draining| *draining).map(|seen| seen.is_ok()) => Status::unavailable(NOT_READY),
                () = minority => Status::unavailable("Error 302: connection not available, please retry"),
                () = channels.incarnation_ended() => Status::unavailable("Error 302: connection not available, please retry"),
            }
        }
    }

    /// Runs a call that may wait long.
    async fn unless_interrupted<T>(
        &self,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Reply<T> {
        tokio::select! {
            biased;
            reply = call => reply.map(Response::new),
            status = self.interrupted() => Err(status),
        }
    }

    /// Serves a stream in a task, so that it makes progress while the client reads nothing.
    fn serve<T, F>(
        &self,
        session: impl FnOnce(mpsc::Sender<Result<T, Status>>) -> F,
    ) -> Response<Replies<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (replies, sent) = mpsc::channel(1);
        let session = Box::pin(session(replies.clone()));
        let interrupted = self.interrupted();
        tokio::spawn(async move {
            // The session comes first, so that it handles the requests that arrived before a
            // cancellation.
            let ended = tokio::select! {
                biased;
                ended = session => ended,
                () = replies.closed() => Ok(()),
                status = interrupted => Err(status),
            };
            if let Err(status) = ended {
                _ = replies.send(Err(status)).await;
            }
        });
        Response::new(Box::pin(ReceiverStream::new(sent)))
    }
}

/// Ends a stream with a status as soon as `end` resolves.
pub(super) fn until<T: 'static>(
    stream: impl Stream<Item = Result<T, Status>> + Send + 'static,
    end: impl Future<Output = Status> + Send + 'static,
) -> Replies<T> {
    let mut stream = stream.boxed();
    let mut end = end.boxed().fuse();
    Box::pin(stream::poll_fn(move |cx| match end.poll_unpin(cx) {
        Poll::Ready(status) => Poll::Ready(Some(Err(status))),
        Poll::Pending => stream.poll_next_unpin(cx),
    }))
}

/// The next request of a stream, or `None` after the client's half-close. It is cancel safe.
pub(super) async fn next<T>(requests: &mut Streaming<T>) -> Result<Option<T>, Status> {
    let standard = |status: Status| {
        if status.code() == Code::OutOfRange {
            Status::resource_exhausted(status.message())
        } else {
            status
        }
    };
    requests.message().await.map_err(standard)
}

#[tonic::async_trait]
impl Kubemq for Service {
    type SendEventsStreamStream = Replies<proto::Result>;
    type SubscribeToEventsStream = Replies<proto::EventReceive>;
    type SubscribeToRequestsStream = Replies<proto::Request>;
    type StreamQueueMessageStream = Replies<proto::StreamQueueMessagesResponse>;
    type QueuesDownstreamStream = Replies<proto::QueuesDownstreamResponse>;
    type QueuesUpstreamStream = Replies<proto::QueuesUpstreamResponse>;

    async fn ping(self: Arc<Self>, _: Request<proto::Empty>) -> Reply<proto::PingResult> {
        self.ready().await?;
        Ok(Response::new(proto::PingResult {
            host: self.host.clone(),
            version: VERSION.to_owned(),
            server_start_time: signed(self.started_s),
            server_up_time_seconds: signed(self.started.elapsed().as_secs()),
        }))
    }

    async fn send_event(self: Arc<Self>, request: Request<proto::Event>) -> Reply<proto::Result> {
        let (access, event) = self.admit(request).await?;
        events::send(access, event).await.map(Response::new)
    }

    async fn send_events_stream(
        self: Arc<Self>,
        request: Request<Streaming<proto::Event>>,
    ) -> Reply<Replies<proto::Result>> {
        let (access, requests) = self.admit(request).await?;
        Ok(self.serve(|replies| pipeline::run(events::Sender::new(access), requests, replies)))
    }

    async fn subscribe_to_events(
        self: Arc<Self>,
        request: Request<proto::Subscribe>,
    ) -> Reply<Replies<proto::EventReceive>> {
        let (access, subscribe) = self.admit(request).await?;
        events::subscribe(access, subscribe)
            .await
            .map(Response::new)
    }

    async fn subscribe_to_requests(
        self: Arc<Self>,
        request: Request<proto::Subscribe>,
    ) -> Reply<Replies<proto::Request>> {
        let (access, subscribe) = self.admit(request).await?;
        requests::subscribe(access, subscribe)
            .await
            .map(Response::new)
    }

    async fn send_request(
        self: Arc<Self>,
        request: Request<proto::Request>,
    ) -> Reply<proto::Response> {
        let (access, request) = self.admit(request).await?;
        self.unless_interrupted(requests::send(access, request))
            .await
    }

    async fn send_response(
        self: Arc<Self>,
        request: Request<proto::Response>,
    ) -> Reply<proto::Empty> {
        let (access, response) = self.admit(request).await?;
        requests::respond(access, response)
            .await
            .map(|()| Response::new(proto::Empty {}))
    }

    async fn send_queue_message(
        self: Arc<Self>,
        request: Request<proto::QueueMessage>,
    ) -> Reply<proto::SendQueueMessageResult> {
        let (access, message) = self.admit(request).await?;
        queues::send(access, message).await.map(Response::new)
    }

    async fn send_queue_messages_batch(
        self: Arc<Self>,
        request: Request<proto::QueueMessagesBatchRequest>,
    ) -> Reply<proto::QueueMessagesBatchResponse> {
        let (access, batch) = self.admit(request).await?;
        queues::send_batch(access, batch).await.map(Response::new)
    }

    async fn queues_upstream(
        self: Arc<Self>,
        request: Request<Streaming<proto::QueuesUpstreamRequest>>,
    ) -> Reply<Replies<proto::QueuesUpstreamResponse>> {
        let (access, requests) = self.admit(request).await?;
        Ok(self.serve(|replies| pipeline::run(queues::Upstream(access), requests, replies)))
    }

    async fn receive_queue_messages(
        self: Arc<Self>,
        request: Request<proto::ReceiveQueueMessagesRequest>,
    ) -> Reply<proto::ReceiveQueueMessagesResponse> {
        let (access, request) = self.admit(request).await?;
        self.unless_interrupted(queues::receive(access, request))
            .await
    }

    async fn ack_all_queue_messages(
        self: Arc<Self>,
        request: Request<proto::AckAllQueueMessagesRequest>,
    ) -> Reply<proto::AckAllQueueMessagesResponse> {
        let (access, request) = self.admit(request).await?;
        queues::purge(access, request).await.map(Response::new)
    }

    async fn queues_info(
        self: Arc<Self>,
        request: Request<proto::QueuesInfoRequest>,
    ) -> Reply<proto::QueuesInfoResponse> {
        let (access, request) = self.admit(request).await?;
        queues::info(access, request).await.map(Response::new)
    }

    async fn queues_downstream(
        self: Arc<Self>,
        request: Request<Streaming<proto::QueuesDownstreamRequest>>,
    ) -> Reply<Replies<proto::QueuesDownstreamResponse>> {
        let (access, requests) = self.admit(request).await?;
        Ok(self.serve(|replies| downstream::run(access, requests, replies)))
    }

    async fn stream_queue_message(
        self: Arc<Self>,
        request: Request<Streaming<proto::StreamQueueMessagesRequest>>,
    ) -> Reply<Replies<proto::StreamQueueMessagesResponse>> {
        let (access, requests) = self.admit(request).await?;
        Ok(self.serve(|replies| legacy::run(access, requests, replies)))
    }
}
