//! Sends one shard's pending commands to its leader. Resends them when the leader or the link
//! changes, or progress stalls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::env::clock::monotonic_ms;
use crate::error::{FailureCounts, SubmitError};
use crate::group::LeaderView;
use crate::mqtt::ReasonCode;
use crate::protocol::peer_message::PeerMessage;
use crate::raft::estimate::{COMMAND_BYTES_MAX, command_bytes};
use crate::replica::broadcast;
use crate::replica::event::{Answer, Outcome};
use crate::replica::large_payload::{self, Cut};
use crate::replica::{Command, ConnectionRef, Incarnation, NodeId, ShardId};
use crate::telemetry::RateLimited;
use crate::transport::Transport;

use super::notify::Notifier;
use super::pending::{ClientCommands, Pending, Unsent};
use super::resend::ResendTimer;
use super::run::CommandRun;
use super::waiter::{Completed, Replies, RunResult, Waiter, send_replies};
use super::{Proposer, PublishSequence};

/// New commands are refused at once after this long without a leader.
const LEADERLESS_MS: u64 = 5_000;
/// The interval of link and timeout checks and, below, the delay before a refused send is retried.
const TICK_MS: u64 = 100;
const RETRY: Duration = Duration::from_millis(10);

const TOO_LARGE_OUTCOME: Completed = Completed {
    outcome: Outcome::Refused(ReasonCode::QuotaExceeded),
    index: 0,
};

static TOO_LARGE: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Submits this node's commands to one shard.
pub struct Submitter {
    shard: ShardId,
    node: NodeId,
    pending: Mutex<Pending>,
    notifier: Arc<Notifier>,
    closed: AtomicBool,
    /// The cluster version of the shard's rules, as far as the local replica knows.
    version: AtomicU16,
    pub(crate) failures: FailureCounts,
}

impl Submitter {
    pub(crate) fn new(shard: ShardId, node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            shard,
            node,
            pending: Mutex::new(Pending::new(node, incarnation)),
            notifier: Arc::default(),
            closed: AtomicBool::new(false),
            version: AtomicU16::new(0),
            failures: FailureCounts::default(),
        }
    }

    /// Sets the limits for a cluster with this number of shards.
    pub(crate) fn with_shards(mut self, shards: u16) -> Self {
        self.pending.get_mut().limit_factor = crate::replica::ids::limit_factor(shards).into();
        self
    }

    pub(crate) fn set_version(&self, version: u16) {
        self.version.store(version, Ordering::Relaxed);
    }

    /// Whether a command waits for a large payload or a broadcast. Later commands can overtake it.
    pub fn has_bulk(&self) -> bool {
        self.pending.lock().has_bulk()
    }

    /// Whether a broadcast that a client has submitted up to this time has unsent parts.
    pub fn has_broadcast(&self, client: &ByteString, until_ms: u64) -> bool {
        self.pending.lock().has_broadcast(client, until_ms)
    }

    /// When the first and the last such command were submitted. It visits all of them.
    pub fn bulk_span_ms(&self) -> Option<(u64, u64)> {
        self.pending.lock().bulk_span_ms()
    }

    /// Submits a command and returns a receiver for its outcome. A refusal breaks the publish
    /// sequence.
    pub(crate) fn submit(
        &self,
        command: Command,
        leader: &LeaderView,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> Result<oneshot::Receiver<Result<Completed, SubmitError>>, SubmitError> {
        let submitted = match broadcast::split(command, self.version.load(Ordering::Relaxed)) {
            Ok(parts) => self.enqueue_parts(parts, leader, sequence),
            Err(command) => self.enqueue(command, leader, |answer| {
                Waiter::new(answer, sequence.map(Arc::clone))
            }),
        };
        if let (Err(_), Some(sequence)) = (&submitted, sequence) {
            sequence.mark_broken();
        }
        submitted
    }

    /// Like `submit`, for a command whose effect ends with this process.
    pub(crate) fn submit_volatile(
        &self,
        command: Command,
        leader: &LeaderView,
    ) -> Result<oneshot::Receiver<Result<Completed, SubmitError>>, SubmitError> {
        self.enqueue(command, leader, |answer| {
            Waiter::new(answer, None).of_volatile()
        })
    }

    /// Like `submit`, for a run that is not empty. The caller breaks the sequence if the run is
    /// refused.
    pub(crate) fn submit_run(
        &self,
        run: CommandRun,
        leader: &LeaderView,
        sequence: &Arc<PublishSequence>,
    ) -> Result<oneshot::Receiver<RunResult>, SubmitError> {
        let commands = run.commands.len();
        let (answer, waiting) = oneshot::channel();
        let mut waiter = Waiter::of_run(answer, commands.saturating_sub(1), sequence);
        if let Some(first) = run.commands.first() {
            waiter = waiter.for_command(first);
        }
        self.check_available(leader, waiter.never_gives_up)
            .map_err(|error| self.failures.count(error, commands))?;
        let mut pending = self.pending.lock();
        pending
            .push_run(run, waiter, monotonic_ms())
            .map_err(|error| self.failures.count(error, commands))?;
        let must_wake = pending.has_next();
        drop(pending);
        if must_wake {
            self.notifier.wake_deferred();
        }
        Ok(waiting)
    }

    fn check_available(&self, leader: &LeaderView, awaits_leader: bool) -> Result<(), SubmitError> {
        let is_leaderless =
            !leader.reachable && leader.leaderless_ms(monotonic_ms()) > LEADERLESS_MS;
        if self.closed.load(Ordering::Acquire) || (is_leaderless && !awaits_leader) {
            Err(SubmitError::Unavailable)
        } else {
            Ok(())
        }
    }

    fn enqueue(
        &self,
        command: Command,
        leader: &LeaderView,
        waiter: impl FnOnce(oneshot::Sender<Result<Completed, SubmitError>>) -> Waiter,
    ) -> Result<oneshot::Receiver<Result<Completed, SubmitError>>, SubmitError> {
        let (answer, waiting) = oneshot::channel();
        let is_end = command.is_end();
        let command = large_payload::cut(command);
        if self.is_too_large(&command) {
            let _ = answer.send(Ok(TOO_LARGE_OUTCOME));
            return Ok(waiting);
        }
        let (Cut::Small(last) | Cut::Large { command: last, .. }) = &command;
        let waiter = waiter(answer).for_command(last);
        self.check_available(leader, is_end || waiter.never_gives_up)
            .map_err(|error| self.failures.count(error, 1))?;
        self.push(command, Some(waiter), 0)?;
        Ok(waiting)
    }

    /// Like `enqueue`, for the parts of a broadcast.
    fn enqueue_parts(
        &self,
        parts: Vec<Cut>,
        leader: &LeaderView,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> Result<oneshot::Receiver<Result<Completed, SubmitError>>, SubmitError> {
        let (answer, waiting) = oneshot::channel();
        if parts.iter().any(|part| self.is_too_large(part)) {
            let _ = answer.send(Ok(TOO_LARGE_OUTCOME));
            return Ok(waiting);
        }
        let waiters = Waiter::of_parts(answer, parts.len(), sequence);
        let now_ms = monotonic_ms();
        let parts = (parts.into_iter().zip(waiters))
            .map(|(part, waiter)| Unsent::new(part, Some(waiter), now_ms))
            .collect();
        self.check_available(leader, false)
            .and_then(|()| self.pending.lock().push_parts(parts))
            .map_err(|error| self.failures.count(error, 1))?;
        self.notifier.wake_deferred();
        Ok(waiting)
    }

    /// See [`Pending::barrier`].
    pub(crate) fn barrier(&self) -> Option<oneshot::Receiver<()>> {
        self.pending.lock().barrier()
    }

    /// See [`Pending::commands_of`].
    pub(crate) fn commands_of(&self, client: &str) -> ClientCommands {
        self.pending.lock().commands_of(client)
    }

    /// Withdraws a connection's connect command. Returns false if it may still take effect.
    pub(crate) fn withdraw_connect(&self, connection: ConnectionRef) -> bool {
        self.pending.lock().withdraw_connect(connection)
    }

    /// Submits a command without a waiter.
    pub fn submit_nowait(&self, command: Command) -> Result<(), SubmitError> {
        let command = large_payload::cut(command);
        if self.is_too_large(&command) {
            return Err(self.failures.count(SubmitError::Overloaded, 1));
        }
        self.push(command, None, 0)
    }

    /// Like `submit_nowait`, but the command waits up to `hold_ms` for others to share its entry.
    pub(crate) fn submit_with_next(
        &self,
        command: Command,
        hold_ms: u64,
    ) -> Result<(), SubmitError> {
        self.push(Cut::Small(command), None, hold_ms)
    }

    /// Wakes the sender only if it has something to do. Under load, most pushes find the window
    /// full.
    fn push(&self, command: Cut, waiter: Option<Waiter>, hold_ms: u64) -> Result<(), SubmitError> {
        let pushed = self
            .pending
            .lock()
            .push_held(command, waiter, hold_ms, monotonic_ms());
        let must_wake = pushed.map_err(|error| self.failures.count(error, 1))?;
        if must_wake {
            self.notifier.wake_deferred();
        }
        Ok(())
    }

    /// Whether a command, not counting large payloads, exceeds the size limit. Logs a warning if
    /// so.
    fn is_too_large(&self, command: &Cut) -> bool {
        let (Cut::Small(command) | Cut::Large { command, .. }) = command;
        let bytes = command_bytes(command);
        if bytes > COMMAND_BYTES_MAX {
            let shard = self.shard.0;
            crate::warn_limited!(
                TOO_LARGE,
                shard,
                bytes,
                max = COMMAND_BYTES_MAX,
                "refused a command that is too large to replicate"
            );
        }
        bytes > COMMAND_BYTES_MAX
    }

    /// Completes the waiters of commands that the local replica has applied.
    pub(crate) fn complete(
        &self,
        answers: Vec<Answer>,
        applied_seq: impl FnOnce(NodeId, Incarnation) -> u64,
    ) {
        let (replies, has_next) = {
            let mut pending = self.pending.lock();
            if pending.is_empty() {
                return;
            }
            let applied_seq = applied_seq(self.node, pending.incarnation());
            let replies = pending.complete(answers, applied_seq, monotonic_ms());
            (replies, pending.has_next())
        };
        self.reply(replies);
        if has_next {
            self.notifier.wake();
        }
    }

    /// Counts the failures, which come last, and sends the replies.
    fn reply(&self, replies: Replies) {
        for (waiter, result) in replies.iter().rev() {
            let Err(error) = result else { break };
            self.failures.count(*error, waiter.commands());
        }
        send_replies(replies);
    }

    /// Starts a new incarnation and fails the old one's commands.
    pub fn renew(&self, incarnation: Incarnation) {
        let replies = self.pending.lock().renew(incarnation);
        self.reply(replies);
    }

    /// Refuses further commands and fails the pending ones, because the node is stopping.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        let incarnation = self.pending.lock().incarnation();
        self.renew(incarnation);
    }

    /// Checks at once for commands to resend. Called when a link comes up.
    pub(crate) fn wake(&self) {
        self.notifier.wake();
    }

    /// Commands without an outcome yet.
    pub(crate) fn pending_count(&self) -> usize {
        self.pending.lock().len()
    }

    /// See [`Pending::oldest_ms`].
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.pending.lock().oldest_ms()
    }

    /// The fill ratio of the pending queue. At 1, commands are refused.
    pub(crate) fn fullness(&self) -> f64 {
        self.pending.lock().fullness()
    }

    /// Sends until cancelled.
    pub(crate) async fn run(
        self: Arc<Self>,
        mut leader: watch::Receiver<LeaderView>,
        proposer: Proposer,
        transport: Option<Arc<Transport>>,
    ) {
        let mut route = None;
        let mut resend = ResendTimer::default();
        let mut checked = Instant::now();
        loop {
            let view = *leader.borrow_and_update();
            if checked.elapsed() >= Duration::from_millis(TICK_MS) {
                checked = Instant::now();
                let link = transport
                    .as_ref()
                    .zip(view.leader.filter(|leader| *leader != self.node));
                let read_ms =
                    link.map_or(u64::MAX, |(transport, to)| transport.messages_read_ms(to));
                self.check_timeouts(&mut resend, read_ms);
            }
            let now_route = view.leader.map(|node| {
                (
                    node,
                    view.term,
                    link_epoch(transport.as_ref(), node, self.node),
                )
            });
            if now_route != route {
                route = now_route;
                self.pending.lock().rewind();
            }
            self.pending.lock().release_due(monotonic_ms());
            let sent_all = match view.leader.filter(|_| view.reachable) {
                Some(node) => self.send_all(node, &proposer, transport.as_deref()),
                None => true,
            };
            let pause = if sent_all {
                let pause_ms = self.pending.lock().start_timer(TICK_MS, monotonic_ms());
                pause_ms.map(Duration::from_millis)
            } else {
                Some(RETRY)
            };
            tokio::select! {
                biased;
                () = self.notifier.notified(), if sent_all => {}
                changed = leader.changed() => if changed.is_err() { return },
                Some(()) = OptionFuture::from(pause.map(tokio::time::sleep)) => {}
            }
        }
    }

    /// Sends all batches that are ready. Returns false if one was refused.
    fn send_all(&self, leader: NodeId, proposer: &Proposer, transport: Option<&Transport>) -> bool {
        loop {
            let Some(batch) = self.pending.lock().next_batch() else {
                return true;
            };
            let incarnation = batch.incarnation;
            let first_seq = batch.first_seq;
            let sent = if leader == self.node {
                proposer.offer(batch)
            } else {
                let message = PeerMessage::Commands {
                    shard: self.shard,
                    batch,
                };
                transport.is_some_and(|transport| transport.send(leader, message))
            };
            if !sent {
                return false;
            }
            let mut pending = self.pending.lock();
            if pending.incarnation() == incarnation {
                pending.batch_sent(first_seq);
            }
        }
    }

    fn check_timeouts(&self, resend: &mut ResendTimer, read_ms: u64) {
        let now_ms = monotonic_ms();
        let mut pending = self.pending.lock();
        if pending.is_empty() {
            return;
        }
        if resend.poll(pending.progress_ms(), read_ms, now_ms) {
            pending.rewind();
        }
        let replies = pending.give_up(now_ms);
        drop(pending);
        self.reply(replies);
    }
}

fn link_epoch(transport: Option<&Arc<Transport>>, leader: NodeId, own: NodeId) -> u64 {
    transport
        .filter(|_| leader != own)
        .map_or(0, |transport| transport.link_epoch(leader))
}

#[cfg(test)]
#[path = "submitter_test.rs"]
mod submitter_test;
