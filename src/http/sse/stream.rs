//! One open event stream. An idle stream owns no buffers.

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use troupemq_core::replica::presence_read::Start;
use troupemq_core::signal::presence_topic::Clients;
use troupemq_mqtt::SubscriptionFilter;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::caller::Caller;
use troupemq_server::presence::{self, Feed, Update};
use troupemq_session::mount::MountPoint;

use super::Service;
use super::connection::StreamSocket;
use super::event::{Encoder, Event, Output};
use super::pipeline::Pipeline;
use super::replay::{Next, Recent, Replay};
use super::router::Listener;

/// Events are collected up to this size before they are written.
const CHUNK_BYTES: usize = 16 * 1024;
/// Messages handled before other streams get a turn.
const TURN_MESSAGES: usize = 256;
/// The shortest time that a client has to acknowledge bytes.
const TIMEOUT_MIN_MS: u64 = 500;
/// The time for a client that may have a full receive buffer. The kernel's timeout cannot tell
/// such a client from one that has vanished.
const BUSY_TIMEOUT_MS: u64 = 30_000;
/// A client that was sent this many bytes within the timeout may have a full receive buffer.
const BUSY_BYTES: usize = 64 * 1024;

/// An accepted request whose response head has been sent.
pub(super) struct Opened {
    pub(super) socket: StreamSocket,
    pub(super) caller: Caller,
    pub(super) listener: Listener,
    pub(super) replay: Box<Replay>,
}

/// Serves a stream until its client leaves, its permission ends or the node stops.
pub(super) async fn run(service: &Service, opened: Box<Opened>) {
    let Opened {
        mut socket,
        caller,
        listener,
        replay,
    } = *opened;
    let mount_point = caller.mount_point().and_then(MountPoint::new);
    let full = SubscriptionFilter {
        share: None,
        filter: listener.filter.clone(),
    };
    let filter = mount_point
        .as_ref()
        .and_then(|it| it.strip_filter(&full))
        .unwrap_or(full);
    let mut stream = Stream::new(service, &mut socket, &listener, mount_point.as_ref());
    tokio::select! {
        biased;
        revocation = caller.subscription_revoked(&filter, listener.queue.qos) => {
            tracing::debug!(filter = ?filter.filter, %revocation, "ending an SSE stream");
        }
        () = service.stop.cancelled() => {}
        outcome = stream.serve(&filter.filter, replay) => if outcome.is_err() {
            return;
        },
    }
    if !stream.is_writing {
        Box::pin(socket.finish()).await;
    }
}

struct Stream<'a> {
    service: &'a Service,
    socket: &'a mut StreamSocket,
    listener: &'a Listener,
    mount_point: Option<&'a MountPoint>,
    encoder: Encoder,
    /// A chunk is partly written, so the response cannot be ended properly.
    is_writing: bool,
    written_ms: u64,
    /// Bytes written since `counted_ms`.
    recent_bytes: usize,
    counted_ms: u64,
    /// Until when the longer timeout applies. 0 while the shorter one does.
    busy_until_ms: u64,
}

impl<'a> Stream<'a> {
    fn new(
        service: &'a Service,
        socket: &'a mut StreamSocket,
        listener: &'a Listener,
        mount_point: Option<&'a MountPoint>,
    ) -> Self {
        let now_ms = clock::now().mono_ms;
        let encoder = Encoder::new(service.settings.is_envelope, listener.queue.qos);
        let stream = Self {
            service,
            socket,
            listener,
            mount_point,
            encoder,
            is_writing: false,
            written_ms: now_ms,
            recent_bytes: 0,
            counted_ms: now_ms,
            busy_until_ms: 0,
        };
        stream.socket.set_timeout(stream.timeout(false));
        stream
    }

    /// A quiet stream writes once per period, so a vanished client is found within two.
    fn timeout(&self, is_busy: bool) -> Duration {
        let quiet_ms = match self.service.settings.keep_alive_ms {
            0 => BUSY_TIMEOUT_MS,
            period_ms => (period_ms / 4 * 3).max(TIMEOUT_MIN_MS),
        };
        Duration::from_millis(if is_busy {
            quiet_ms.max(BUSY_TIMEOUT_MS)
        } else {
            quiet_ms
        })
    }

    /// `own_filter` is as the caller wrote it. Pipelines see topics without the mount point, so one
    /// serves all tenants.
    async fn serve(&mut self, own_filter: &str, replay: Box<Replay>) -> io::Result<()> {
        if let Some(clients) = presence::selected(&self.service.node, &self.listener.filter) {
            return Box::pin(self.serve_presence(clients)).await;
        }
        let mut recent = Box::pin(self.replay(replay)).await?;
        let service = self.service;
        let listener = self.listener;
        let settings = &service.settings;
        let metrics = &service.router.metrics;
        let mut pipeline = Pipeline::new(
            &settings.pipelines,
            own_filter,
            listener.queue.qos,
            &metrics.throttled,
        );
        loop {
            let mut output = self.collect(&mut pipeline, &mut recent);
            if output.is_empty()
                && self
                    .comment_due_ms()
                    .is_some_and(|due_ms| due_ms <= clock::now().mono_ms)
            {
                output.comment("");
            }
            self.write(output).await?;
            tokio::task::consume_budget().await;
            let deadline_ms = self
                .comment_due_ms()
                .into_iter()
                .chain(pipeline.deadline_ms())
                .min();
            if self
                .wait(deadline_ms, |cx| listener.queue.poll_ready(cx))
                .await?
                == Some(false)
            {
                return Ok(());
            }
        }
    }

    /// Reads presence at the client's pace. The stream's queue only tells when the stream must end.
    async fn serve_presence(&mut self, clients: Clients) -> io::Result<()> {
        let Service { node, router, .. } = self.service;
        let queue = &self.listener.queue;
        let mut feed = Feed::new(node, clients, Start::Snapshot);
        loop {
            let next = |cx: &mut Context<'_>| {
                // A connector may have published to such a topic.
                while queue.pop().is_some() {}
                if queue.poll_ready(cx) == Poll::Ready(false) {
                    Poll::Ready(None)
                } else {
                    feed.poll_next(cx, TURN_MESSAGES).map(Some)
                }
            };
            let update = self.wait(self.comment_due_ms(), next).await?;
            let mut output = Output::default();
            let wall_ms = clock::wall_ms();
            match update {
                None => output.comment(""),
                Some(None | Some(Update::TooFarBehind)) => return Ok(()),
                Some(Some(Update::Complete(messages))) => {
                    output.presence_sync(&presence::sync_message(messages, wall_ms).payload)
                }
                Some(Some(Update::Page(page))) => {
                    for message in page
                        .states
                        .iter()
                        .filter_map(|state| presence::message(node, state, page.retain, wall_ms))
                    {
                        self.encoder.push(
                            &mut output,
                            &Event::new(message, queue.qos, page.retain),
                            false,
                            wall_ms,
                        );
                        router.metrics.sent.inc();
                    }
                }
            }
            self.write(output).await?;
            tokio::task::consume_budget().await;
        }
    }

    fn chunk_bytes(&self) -> usize {
        CHUNK_BYTES.min(self.service.node.memory().buffers.send_bytes())
    }

    fn comment_due_ms(&self) -> Option<u64> {
        Some(self.service.settings.keep_alive_ms)
            .filter(|period_ms| *period_ms > 0)
            .map(|period_ms| self.written_ms + period_ms)
    }

    async fn replay(&mut self, mut replay: Box<Replay>) -> io::Result<Recent> {
        let Service { node, router, .. } = self.service;
        let Listener { filter, queue, .. } = self.listener;
        let mut output = Output::default();
        loop {
            let wall_ms = clock::wall_ms();
            let (event, is_replay) = match replay.next(node, router, (filter, queue), wall_ms) {
                Next::Cached(event) => (event, true),
                Next::Retained(event) => (event, false),
                Next::Pending => {
                    tokio::task::consume_budget().await;
                    continue;
                }
                Next::Drain => {
                    router.drained().await;
                    continue;
                }
                Next::Done => break,
            };
            let Some(event) = event.seen_under(self.mount_point) else {
                tokio::task::consume_budget().await;
                continue;
            };
            self.encoder.push(&mut output, &event, is_replay, wall_ms);
            router.metrics.sent.inc();
            if output.len() >= self.chunk_bytes() {
                self.write(std::mem::take(&mut output)).await?;
            }
        }
        self.write(output).await?;
        Ok(replay.into_recent())
    }

    /// Formats the waiting messages, and the results of windows that have ended.
    fn collect(&mut self, pipeline: &mut Pipeline<'_>, recent: &mut Recent) -> Output {
        let now = clock::now();
        let mut output = Output::default();
        let chunk_bytes = self.chunk_bytes();
        let mut sent = 0;
        recent.expire(now.wall_ms);
        let mut push = |output: &mut Output, event: &Event| {
            self.encoder.push(output, event, false, now.wall_ms);
            sent += 1;
        };
        pipeline.flush(now, &mut |event| push(&mut output, event));
        for _ in 0..TURN_MESSAGES {
            let Some(event) = (output.len() < chunk_bytes)
                .then(|| self.listener.queue.pop())
                .flatten()
            else {
                break;
            };
            if !recent.was_sent(&event.message)
                && !event.message.is_expired(now.wall_ms)
                && let Some(event) = event.seen_under(self.mount_point)
            {
                pipeline.process(event, now, &mut |event| push(&mut output, event));
            }
        }
        self.service.router.metrics.sent.inc_by(sent);
        output
    }

    async fn write(&mut self, output: Output) -> io::Result<()> {
        if output.is_empty() {
            return Ok(());
        }
        self.adjust_timeout(output.len());
        let queue = &self.listener.queue;
        let busy_timeout = self.timeout(true);
        let mut was_blocked = false;
        let blocked = |socket: &StreamSocket| {
            if !std::mem::replace(&mut was_blocked, true) {
                queue.set_blocked(true);
                socket.set_timeout(busy_timeout);
            }
        };
        self.is_writing = true;
        self.socket.send(output, blocked).await?;
        self.is_writing = false;
        self.written_ms = clock::now().mono_ms;
        if was_blocked {
            queue.set_blocked(false);
            self.busy_until_ms = self.written_ms + BUSY_TIMEOUT_MS;
        }
        Ok(())
    }

    fn adjust_timeout(&mut self, bytes: usize) {
        let now_ms = clock::now().mono_ms;
        let was_busy = self.busy_until_ms > 0;
        if now_ms >= self.counted_ms + BUSY_TIMEOUT_MS {
            self.recent_bytes = 0;
            self.counted_ms = now_ms;
        }
        self.recent_bytes += bytes;
        if self.recent_bytes >= BUSY_BYTES {
            self.busy_until_ms = now_ms + BUSY_TIMEOUT_MS;
        } else if now_ms >= self.busy_until_ms {
            self.busy_until_ms = 0;
        }
        if was_busy != (self.busy_until_ms > 0) {
            self.socket.set_timeout(self.timeout(!was_busy));
        }
    }

    /// Waits for `next`, or returns `None` at the deadline.
    async fn wait<T>(
        &mut self,
        deadline_ms: Option<u64>,
        mut next: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> io::Result<Option<T>> {
        let ready = poll_fn(|cx| match self.socket.poll_closed(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Poll::Pending => next(cx).map(Ok),
        });
        let wait = deadline_ms.map_or(Duration::MAX, |due_ms| {
            Duration::from_millis(due_ms.saturating_sub(clock::now().mono_ms))
        });
        tokio::time::timeout(wait, ready).await.ok().transpose()
    }
}
