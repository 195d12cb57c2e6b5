//! Connects a bridge on the node that runs it, and hands the queued messages to its link.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use troupemq_core::signal::DropReason;
use troupemq_mqtt::{Message, QoS};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{
    Cause, Failure, Item, LeftOut, Reporter, Sink, Skipped, Verdict, Written, new_message, origin,
};
use troupemq_server::internal_client::InternalClient;

use super::connect::connect;
use super::exchanges::Shared;
use super::forwarding::{Forwarding, Held};
use super::job::{Job, Outcome};
use super::link::{Link, State};
use super::outage::Outage;
use super::refusal::Discouraged;
use super::resend::{Resend, Source};
use super::settings::Bridge;
use super::stability::Stability;
use super::subscriptions::Subscriptions;

const SUBACK_WAIT: Duration = Duration::from_secs(10);
/// A link whose subscription was refused is replaced after this time, in order to try again.
const IMPAIRED_FOR: Duration = Duration::from_secs(30);
/// The longest time for which a full subscriber of the local notification delays the bridge.
const NOTIFICATION_WAIT: Duration = Duration::from_secs(2);
/// The time for which retained messages delay the result of a write.
const RESEND_WITHIN: Duration = Duration::from_secs(1);
/// The pause before a connection that ended during a retained message is replaced.
const RESEND_RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The time that the bridge's former node gets to finish its QoS 2 exchanges and to remove their
/// messages from the queue.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);
/// The shortest interval of `Link::held_up` during a write. The link gives up within three.
const HELD_UP_INTERVAL: Duration = Duration::from_secs(2);
/// Dead letters are expected to fail.
const REPLAY_HELD_UP_INTERVAL: Duration = Duration::from_millis(300);
const ENDED: &str = "the connection to the remote broker ended";

pub(super) struct BridgeSink {
    bridge: Arc<Bridge>,
    client: InternalClient,
    reporter: Arc<OnceLock<Reporter>>,
    link: Option<Running>,
    subscriptions: Subscriptions,
    exchanges: Shared,
    /// Whether the last stored local notification says "connected".
    notified: Option<bool>,
    discouraged: Discouraged,
    stability: Stability,
    /// See `Job::after_given_up`.
    given_up: u32,
    /// The last position of the writes that have succeeded.
    written_through: u64,
    /// How long the remote broker took for the last write that succeeded.
    write_time: Duration,
    resend: Resend,
    outage: Outage,
    /// Cancelled when the node stops, if the bridge then finishes its exchanges.
    finishing: CancellationToken,
    is_new: bool,
    /// When the last link ended by itself, or else when an attempt to connect first failed. Until
    /// then it is `u64::MAX`.
    ended_ms: Arc<AtomicU64>,
    cause: Option<Cause>,
    skipped: Vec<Skipped>,
}

struct Running {
    forwarding: Arc<Forwarding>,
    jobs: mpsc::Sender<Job>,
    held_up: Arc<Notify>,
    state: watch::Receiver<State>,
    since: Instant,
    /// The wall clock when the attempt to connect began.
    opened_ms: u64,
    _task: AbortOnDropHandle<()>,
}

impl Running {
    /// Waits for the result of a job, and notifies the link at each interval if `others_wait`.
    async fn watch<T>(
        &self,
        result: impl Future<Output = T>,
        interval: Duration,
        others_wait: impl Fn() -> bool,
    ) -> T {
        let mut result = Box::pin(result);
        loop {
            if let Ok(result) = timeout(interval, &mut result).await {
                return result;
            }
            if others_wait() {
                self.held_up.notify_one();
            }
        }
    }

    /// Sends messages that are not in the queue. Returns `None` if the link has ended.
    async fn send_unqueued(&self, batch: &[Arc<Message>]) -> Option<(Outcome, Vec<Skipped>)> {
        let mut packets = VecDeque::new();
        let mut verdicts = Vec::with_capacity(batch.len());
        let now_ms = clock::wall_ms();
        let mut skipped = Vec::new();
        for (index, message) in batch.iter().enumerate() {
            verdicts.push(match self.forwarding.outbound(message, now_ms) {
                Ok(packet) => {
                    packets.push_back((index, packet));
                    Verdict::Retry
                }
                Err(Held::InvalidTopic) => invalid_topic(),
                Err(held) => {
                    let (reason, detail) = held.explain();
                    skipped.push((index, reason, detail));
                    Verdict::Done
                }
            });
        }
        let (reply, outcome) = oneshot::channel();
        let job = Job::new(packets, Vec::new(), verdicts, reply);
        _ = self.jobs.send(job).await;
        Some((outcome.await.ok()?, skipped))
    }
}

impl BridgeSink {
    pub(crate) fn new(
        bridge: Arc<Bridge>,
        client: InternalClient,
        reporter: Arc<OnceLock<Reporter>>,
        finishing: CancellationToken,
    ) -> Self {
        let discouraged = Discouraged::new(bridge.remote.version);
        Self {
            subscriptions: Subscriptions::new(client.clone(), Arc::clone(&bridge)),
            bridge,
            client,
            reporter,
            link: None,
            exchanges: Shared::default(),
            notified: None,
            discouraged,
            stability: Stability::default(),
            given_up: 0,
            written_through: 0,
            write_time: Duration::ZERO,
            resend: Resend::new(),
            outage: Outage::default(),
            finishing,
            is_new: true,
            ended_ms: Arc::new(AtomicU64::new(u64::MAX)),
            cause: None,
            skipped: Vec::new(),
        }
    }

    /// The current link, or a new one if that has ended.
    async fn link(&mut self) -> Result<&Running, Failure> {
        let is_usable = |link: &Running| match &*link.state.borrow() {
            State::Subscribing | State::Up => !link.jobs.is_closed(),
            State::Impaired(_) => link.since.elapsed() < IMPAIRED_FOR,
            State::Ended(reason) => {
                tracing::warn!(
                    connector = self.bridge.connector_name(),
                    reason,
                    "the bridge lost its connection and reconnects"
                );
                false
            }
        };
        let link = match self.link.take().filter(is_usable) {
            Some(link) => link,
            None => {
                self.notify(false).await;
                let opened = Box::pin(self.open()).await;
                if opened.is_err() {
                    self.ended_ms.fetch_min(clock::wall_ms(), Ordering::Relaxed);
                }
                self.resend.reconnected(opened.is_ok());
                opened.map_err(Failure::new)?
            }
        };
        self.notify(true).await;
        Ok(self.link.insert(link))
    }

    /// Keeps the connection idle, if the last one ended during a single message.
    async fn test_stability(&mut self) -> Result<(), Failure> {
        if let Some(time) = self.stability.idle_time() {
            let mut state = self.link().await?.state.clone();
            let ended = state.wait_for(|state| matches!(state, State::Ended(_)));
            let has_ended = timeout(time, ended).await.is_ok();
            self.stability.idled(has_ended);
        }
        Ok(())
    }

    /// A connection from here would end that of the former node, which may be stopping.
    async fn wait_for_former_node(&mut self) {
        let has_peers = self
            .client
            .node()
            .cluster()
            .is_some_and(|cluster| !cluster.peers().is_empty());
        if std::mem::take(&mut self.is_new) && has_peers && self.bridge.sends_qos_2() {
            let began = Instant::now();
            let source = Source::new(self.client.clone(), Arc::clone(&self.bridge));
            while began.elapsed() < HANDOVER_WAIT && source.next_queued(0).is_some() {
                sleep(Duration::from_millis(20)).await;
            }
        }
    }

    /// Publishes a changed state on the local notification topic. The next call repeats a failed
    /// attempt.
    async fn notify(&mut self, is_connected: bool) {
        let Some(topic) = self
            .bridge
            .local_notification_topic
            .as_deref()
            .filter(|_| self.notified != Some(is_connected))
        else {
            return;
        };
        let payload = Bytes::from_static(if is_connected { b"1" } else { b"0" });
        let origin = origin(&self.bridge.connector_name());
        let retain = self.client.node().settings.session.retained_messages;
        let message = Message {
            retain,
            ..new_message(topic, payload, QoS::AtLeastOnce, origin)
        };
        let mut publisher = self.client.publisher();
        self.notified = matches!(
            timeout(NOTIFICATION_WAIT, publisher.publish(message)).await,
            Ok(Ok(_))
        )
        .then_some(is_connected);
    }

    async fn open(&mut self) -> Result<Running, String> {
        // Retained messages come only once, so the node must be able to store them.
        let node = self.client.node();
        while !node.accepts_messages() {
            sleep(Duration::from_millis(20)).await;
        }
        let cluster_id = node
            .cluster()
            .and_then(|cluster| cluster.status().cluster_id)
            .unwrap_or_default();
        let forwarding = Arc::new(Forwarding::new(Arc::clone(&self.bridge), &cluster_id));
        self.subscriptions.before_connect().await?;
        let opened_ms = clock::wall_ms();
        let unanswered = AtomicU32::new(0);
        let connected = connect(&forwarding, &unanswered).await;
        if unanswered.into_inner() > 0 {
            self.subscriptions.forget();
        }
        let connected = connected?;
        tracing::debug!(
            connector = self.bridge.connector_name(),
            address = connected.address,
            "the bridge is connected"
        );
        let changes = self
            .subscriptions
            .connected(&connected.address, connected.connack.session_present);
        let (jobs, queued) = mpsc::channel(1);
        let (report, state) = watch::channel(State::Subscribing);
        let (subscribed, refused) = oneshot::channel();
        let link = Link::new(
            Arc::clone(&forwarding),
            self.client.publisher(),
            Arc::clone(&self.reporter),
            self.exchanges.clone(),
            report,
            subscribed,
            self.finishing.clone(),
        );
        self.outage = Outage::new(
            self.ended_ms.load(Ordering::Relaxed),
            self.bridge.max_offline_messages,
        );
        self.ended_ms = Arc::new(AtomicU64::new(u64::MAX));
        let ended_ms = Arc::clone(&self.ended_ms);
        let held_up = Arc::clone(&link.held_up);
        let task = AbortOnDropHandle::new(tokio::spawn(async move {
            Box::pin(link.run(connected, changes, queued)).await;
            ended_ms.store(clock::wall_ms(), Ordering::Relaxed);
        }));
        let refused = timeout(SUBACK_WAIT, refused)
            .await
            .map_err(|_| "the remote broker does not answer SUBSCRIBE".to_owned())?;
        if let Ok(refused) = refused {
            self.subscriptions.answered(&refused).await;
        }
        if let State::Ended(reason) = &*state.borrow() {
            return Err(reason.clone());
        }
        Ok(Running {
            forwarding,
            jobs,
            held_up,
            state,
            since: Instant::now(),
            opened_ms,
            _task: task,
        })
    }

    /// Sends batches of retained messages, until queued messages wait or the time is over.
    async fn resend_retained(&mut self, within: Duration) {
        let began = Instant::now();
        let source = Source::new(self.client.clone(), Arc::clone(&self.bridge));
        while !self.finishing.is_cancelled()
            && let Some(link) = &self.link
            && let Some(batch) = self
                .resend
                .next_batch(&source, link.opened_ms, self.written_through)
                .await
        {
            let Some((outcome, skipped)) = link.send_unqueued(&batch).await else {
                return;
            };
            let describe = |(index, reason, detail): Skipped| {
                (reason, format!("{detail} (topic {:?})", batch[index].topic))
            };
            let mut left_out: Vec<_> = skipped.into_iter().map(describe).collect();
            let has_ended =
                outcome.failure.is_some() && matches!(*link.state.borrow(), State::Ended(_));
            let delivered = outcome
                .verdicts
                .iter()
                .filter(|verdict| **verdict == Verdict::Done)
                .count()
                - left_out.len();
            left_out.extend(self.resend.record(
                &outcome.verdicts,
                outcome.failure.as_ref(),
                has_ended,
            ));
            if let Some(reporter) = self.reporter.get() {
                reporter.delivered(delivered as u64);
                left_out
                    .into_iter()
                    .for_each(|(reason, detail)| reporter.left_out(reason, 1, detail));
            }
            if has_ended {
                sleep(RESEND_RECONNECT_PAUSE).await;
                // The next write or check reports a failure.
                _ = self.link().await;
            }
            if began.elapsed() >= within || source.next_queued(self.written_through).is_some() {
                return;
            }
        }
    }

    /// Clears RETAIN if the topic has another value by now, which the remote broker must keep.
    fn without_outdated_retain(&self, message: &Message) -> Arc<Message> {
        let node = self.client.node();
        let current = || {
            node.cluster()?
                .read(node.shard_of(&message.topic), |state| {
                    let value = state.retained_message(&message.topic, clock::wall_ms());
                    value.map_or_else(Bytes::new, |value| value.payload.clone())
                })
        };
        Arc::new(Message {
            retain: message.retain && current().as_ref() == Some(&message.payload),
            ..message.clone()
        })
    }

    /// Forgets the QoS 2 exchanges of the messages that have left the queue.
    fn forget_exchanges_before(&self, batch: &[Item]) {
        if let Some(first) = batch
            .first()
            .map(|item| item.id.position)
            .filter(|_| self.bridge.sends_qos_2())
        {
            // A message that keeps failing can stay queued before the batch.
            let queued = Source::new(self.client.clone(), Arc::clone(&self.bridge)).next_queued(0);
            self.exchanges
                .lock()
                .forget_before(queued.unwrap_or(first).min(first));
        }
    }

    /// Records why a write failed. `is_accepted` tells whether the remote broker accepted the only
    /// message of the batch.
    fn record_cause(&mut self, batch: &[Item], mut cause: Option<Cause>, is_accepted: bool) {
        if let [item] = batch {
            if is_accepted {
                self.discouraged.accepted(&item.message);
            } else if cause == Some(Cause::Unclear) {
                if self.link.is_none() && !self.stability.ended_during_message() {
                    cause = Some(Cause::Outage);
                } else if self.discouraged.is_in(&item.message) {
                    cause = Some(Cause::Likely);
                }
            }
        }
        self.cause = cause;
    }
}

impl Drop for BridgeSink {
    /// On a stopping node the link goes on, so that it acknowledges the incoming messages that it
    /// stores.
    fn drop(&mut self) {
        if self.finishing.is_cancelled()
            && let (Some(link), Ok(runtime)) = (self.link.take(), Handle::try_current())
        {
            runtime.spawn(async move {
                link.jobs.closed().await;
                drop(link);
            });
        }
    }
}

fn invalid_topic() -> Verdict {
    Verdict::Rejected {
        reason: DropReason::InternalError,
        detail: "the remote topic would be empty or too long".to_owned(),
    }
}

impl Sink for BridgeSink {
    async fn write(&mut self, batch: &[Item]) -> Written {
        self.resend.supersede(batch);
        self.forget_exchanges_before(batch);
        if let Err(failure) = self.link().await {
            self.cause = Some(Cause::Outage);
            return Written::failed(failure);
        }
        let Some(link) = &self.link else {
            return Written::failed(Failure::new(ENDED));
        };
        let mut packets = VecDeque::new();
        let mut verdicts = Vec::with_capacity(batch.len());
        let now_ms = clock::wall_ms();
        let mut skipped = Vec::new();
        for (index, item) in batch.iter().enumerate() {
            // Unless its topic is sent again, a retained message is kept, so that the remote broker
            // retains no older value.
            let is_resent = self.bridge.resend_retained && self.resend.covers(item);
            let may_discard = |retain: bool| {
                item.message.received_at_ms < link.opened_ms && (is_resent || !retain)
            };
            verdicts.push(match link.forwarding.outbound(&item.message, now_ms) {
                Ok(packet)
                    if may_discard(packet.retain) && self.bridge.offline.discards(&packet) =>
                {
                    skipped.push((
                        index,
                        LeftOut::Discarded,
                        "<offline-messages> discards a message from before the connection",
                    ));
                    Verdict::Done
                }
                Ok(packet)
                    if may_discard(packet.retain)
                        && !self.outage.admits(
                            item.id.position,
                            item.message.received_at_ms,
                            packet.qos,
                        ) =>
                {
                    skipped.push((
                        index,
                        LeftOut::Discarded,
                        "the messages of an outage exceed <max-offline-messages>",
                    ));
                    Verdict::Done
                }
                Ok(packet) => {
                    packets.push_back((index, packet));
                    Verdict::Retry
                }
                Err(Held::InvalidTopic) => invalid_topic(),
                Err(held) => {
                    let (reason, detail) = held.explain();
                    skipped.push((index, reason, detail));
                    Verdict::Done
                }
            });
        }
        let positions = batch.iter().map(|item| item.id.position).collect();
        let (reply, outcome) = oneshot::channel();
        let began = Instant::now();
        let job = Job::new(packets, positions, verdicts, reply).after_given_up(self.given_up);
        // If the link has ended, the reply is dropped.
        _ = link.jobs.send(job).await;
        let source = Source::new(self.client.clone(), Arc::clone(&self.bridge));
        let last = batch.last().map_or(0, |item| item.id.position);
        let others_wait = || source.next_queued(last).is_some();
        let interval = HELD_UP_INTERVAL.max(self.write_time);
        let Ok(outcome) = link.watch(outcome, interval, others_wait).await else {
            return Written::failed(Failure::new(ENDED));
        };
        let (cause, failure) = outcome.failure.unzip();
        if failure.is_none() {
            self.write_time = began.elapsed();
        }
        if outcome.verdicts.contains(&Verdict::Done) {
            self.given_up = 0;
            self.stability = Stability::default();
        } else if cause == Some(Cause::TimedOut) && others_wait() {
            self.given_up = self.given_up.saturating_add(1);
        }
        let is_accepted = outcome.verdicts == [Verdict::Done] && skipped.is_empty();
        self.skipped = skipped;
        // The failure is reported with the result.
        self.link
            .take_if(|link| failure.is_some() && matches!(*link.state.borrow(), State::Ended(_)));
        self.record_cause(batch, cause, is_accepted);
        if failure.is_none() && self.bridge.resend_retained {
            self.written_through = self.written_through.max(last);
            Box::pin(self.resend_retained(RESEND_WITHIN)).await;
        }
        Written {
            verdicts: outcome.verdicts,
            failure: failure.map(Failure::new),
        }
    }

    /// The rules for old messages do not apply, because an operator has asked for these.
    async fn write_dead_letters(&mut self, batch: &[Item]) -> Written {
        let batch: Vec<_> = batch
            .iter()
            .map(|item| self.without_outdated_retain(&item.message))
            .collect();
        let source = Source::new(self.client.clone(), Arc::clone(&self.bridge));
        let interval = REPLAY_HELD_UP_INTERVAL.max(self.write_time);
        let others_wait = || source.next_queued(0).is_some();
        let sent = match self.link().await {
            Ok(link) => {
                link.watch(link.send_unqueued(&batch), interval, others_wait)
                    .await
            }
            Err(failure) => return Written::failed(failure),
        };
        let Some((outcome, skipped)) = sent else {
            return Written::failed(Failure::new(ENDED));
        };
        let (cause, failure) = outcome.failure.unzip();
        self.cause = cause;
        self.skipped = skipped;
        Written {
            verdicts: outcome.verdicts,
            failure: failure.map(Failure::new),
        }
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }

    fn answers_in_order(&self) -> bool {
        true
    }

    /// A message that may end the connection goes alone, so that no other has to be repeated.
    fn fitting(&self, batch: &[Item]) -> usize {
        batch
            .iter()
            .position(|item| self.discouraged.is_in(&item.message))
            .unwrap_or(batch.len())
            .max(1)
    }

    fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        self.wait_for_former_node().await;
        if let Err(failure) = Box::pin(self.test_stability()).await {
            return Some(Err(failure));
        }
        let state = match self.link().await {
            Ok(link) => link.state.borrow().clone(),
            Err(failure) => return Some(Err(failure)),
        };
        if self.bridge.resend_retained {
            Box::pin(self.resend_retained(Duration::MAX)).await;
        }
        let State::Impaired(reason) = state else {
            return Some(Ok(()));
        };
        // A failed check would hold up the outgoing messages.
        self.reporter
            .get()
            .into_iter()
            .for_each(|reporter| reporter.failing(&reason));
        None
    }
}
