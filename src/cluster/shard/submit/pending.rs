//! This node's pending commands for one shard, kept until they are applied locally.
//!
//! A command gets its sequence number when it is first sent, in a batch that never changes. So a
//! batch can be resent to any leader, since the replica applies each number once, and an unsent
//! command can be withdrawn without leaving a gap. Withdrawing a message also withdraws the later
//! messages of its `PublishSequence`, which the publisher resends in order.
//!
//! Large payloads wait in a separate queue (`bulk`). Each batch takes one part from it, so other
//! commands are not blocked. A publisher's messages keep their order [MQTT-4.6.0-6]: its later ones
//! wait behind the payload, and the payload's command waits until all earlier commands are sent.
//!
//! Broadcasts wait there too. Only one part of a large one is in flight, or a few small ones. Their
//! publishers take turns, except while the parts of one share an upload.
//!
//! Consumers' acknowledgements go ahead of all unsent commands. A consumer's window advances only
//! when they are applied, so behind a backlog of publishes it would get less the more is published.
//! An acknowledgement that nothing waits for is held for the next batch, to save an entry.

use std::collections::VecDeque;
use std::sync::Arc;

use ahash::AHashMap;
use bytes::Bytes;
use bytestring::ByteString;
use tokio::sync::oneshot;

use crate::error::SubmitError;
use crate::mqtt::ReasonCode;
use crate::raft::estimate::{BYTES_MAX, COMMANDS_MAX, command_bytes};
use crate::replica::broadcast::PART_TARGETS;
use crate::replica::command::PartCommand;
use crate::replica::event::{Answer, Outcome};
use crate::replica::large_payload::{Cut, PART_BYTES};
use crate::replica::{Batch, Command, ConnectionRef, Incarnation, NodeId};

use super::run::{CommandRun, RUN_COMMANDS_MAX};
use super::waiter::{Completed, Replies, Waiter};

/// Maximum pending commands per shard.
pub(crate) const PENDING_COMMANDS_MAX: usize = 64 * 1024;
/// Maximum approximate bytes of pending commands per shard.
pub(crate) const PENDING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum bytes of pending large payloads per shard. The last one may exceed it. Payloads are
/// shared, not copied.
pub(crate) const PENDING_BULK_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// Maximum batches in flight. Commands submitted meanwhile go into the next batch. The leader packs
/// all it has into one entry, which commands held back by a full window miss.
pub(crate) const WINDOW_BATCHES: usize = 64;
/// The same limit once the batches in flight fill a whole entry.
pub(crate) const WINDOW_LARGE_BATCHES: usize = 4;
/// A waiter fails after this long without an outcome or progress.
pub(crate) const GIVE_UP_MS: u64 = 10_000;
/// A message with this many targets is a broadcast.
const BROADCAST_TARGETS_MIN: usize = 128;
/// The targets of the broadcasts in flight. Successive broadcasts mostly reach the same sessions,
/// which then share their writes. The parts of one never do, so each counts as this many.
const TARGETS_IN_FLIGHT_MAX: usize = 4 * PART_TARGETS;

/// The name under which the broker's own messages keep their order. No client has it.
static BROKER: ByteString = ByteString::from_static("");

/// The queue of one shard.
pub(crate) struct Pending {
    /// Multiplies the limits on pending commands and bytes.
    pub(super) limit_factor: usize,
    node: NodeId,
    incarnation: Incarnation,
    next_seq: u64,
    sent: VecDeque<Sent>,
    /// The position of the first batch in `sent` that the current leader has not been sent.
    resend: usize,
    unsent: VecDeque<Unsent>,
    /// This many commands at the front of `unsent` are acknowledgements.
    ahead: usize,
    /// Set while all unsent commands are held: when they must be sent.
    held_until_ms: Option<u64>,
    /// When the sender wakes by itself.
    timer_ms: Option<u64>,
    bulk: VecDeque<Bulk>,
    /// The number of commands in `bulk` per publisher.
    bulk_publishers: AHashMap<ByteString, usize>,
    commands: usize,
    bytes: usize,
    bulk_bytes: usize,
    progress_ms: u64,
}

/// The state of one client's pending commands.
#[derive(Debug)]
pub(crate) enum ClientCommands {
    Applied,
    /// The receiver is signalled when the last of them is applied.
    InFlight(oneshot::Receiver<()>),
    /// Some may be unsent.
    Waiting,
}

struct Sent {
    batch: Batch,
    waiters: Vec<Option<Waiter>>,
    /// Each is signalled when the batch is applied, or dropped when its waiters fail.
    barriers: Vec<oneshot::Sender<()>>,
    bytes: usize,
    bulk_bytes: usize,
    /// The targets of its broadcasts.
    targets: usize,
    submitted_ms: u64,
}

pub(super) struct Unsent {
    /// The commands of a `run` before its last.
    earlier: Vec<Command>,
    command: Command,
    waiter: Option<Waiter>,
    bytes: usize,
    submitted_ms: u64,
}

impl Unsent {
    /// A command, and its large payload or else no bytes.
    pub(super) fn new(command: Cut, waiter: Option<Waiter>, submitted_ms: u64) -> (Self, Bytes) {
        let (command, body) = match command {
            Cut::Small(command) => (command, Bytes::new()),
            Cut::Large { command, body } => (command, body),
        };
        let unsent = Self {
            earlier: Vec::new(),
            bytes: command_bytes(&command),
            command,
            waiter,
            submitted_ms,
        };
        (unsent, body)
    }

    fn len(&self) -> usize {
        self.earlier.len() + 1
    }

    /// Appends the commands to a batch.
    fn join(self, commands: &mut Vec<Command>, waiters: &mut Vec<Option<Waiter>>) {
        commands.extend(self.earlier);
        waiters.resize_with(commands.len(), || None);
        commands.push(self.command);
        waiters.push(self.waiter);
    }
}

/// A command that waits until its large payload, or an earlier payload or broadcast, is sent.
struct Bulk {
    last: Unsent,
    publisher: Option<ByteString>,
    /// Empty if there is no payload, or all of it is in batches.
    body: Bytes,
    /// How much of `body` is in batches.
    sent: usize,
    /// The replicas have some of its payload.
    begun: bool,
    /// 0 unless it is a broadcast, or a part of one.
    targets: usize,
}

impl Bulk {
    /// Whether it can go into a batch while broadcasts with this many targets are in flight.
    fn is_due(&self, targets: usize) -> bool {
        !self.body.is_empty()
            || targets.min(self.targets) == 0
            || targets + self.targets <= TARGETS_IN_FLIGHT_MAX
    }

    /// The next part. It is copied, so that retained log entries do not keep the whole payload
    /// alive.
    fn next_part(&mut self) -> Option<PartCommand> {
        let end = (self.sent + PART_BYTES).min(self.body.len());
        let part = self
            .body
            .get(self.sent..end)
            .filter(|part| !part.is_empty())?;
        let bytes_total = self.body.len() as u64;
        let offset = self.sent as u64;
        let part = PartCommand {
            bytes_total,
            offset,
            bytes: Bytes::copy_from_slice(part),
        };
        self.sent = end;
        self.begun = true;
        if self.sent == self.body.len() {
            self.body = Bytes::new();
            self.sent = 0;
        }
        Some(part)
    }
}

impl Pending {
    pub(crate) fn new(node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            limit_factor: 1,
            node,
            incarnation,
            next_seq: 1,
            sent: VecDeque::new(),
            resend: 0,
            unsent: VecDeque::new(),
            ahead: 0,
            held_until_ms: None,
            timer_ms: None,
            bulk: VecDeque::new(),
            bulk_publishers: AHashMap::new(),
            commands: 0,
            bytes: 0,
            bulk_bytes: 0,
            progress_ms: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.commands
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// When the oldest command in flight was submitted. The parts of a large payload do not count.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.sent
            .iter()
            .map(|sent| sent.submitted_ms)
            .min()
            .filter(|at_ms| *at_ms < u64::MAX)
    }

    pub(super) fn has_bulk(&self) -> bool {
        !self.bulk.is_empty()
    }

    /// When the first and the last command in `bulk` were submitted.
    pub(super) fn bulk_span_ms(&self) -> Option<(u64, u64)> {
        let times = || self.bulk.iter().map(|bulk| bulk.last.submitted_ms);
        times().min().zip(times().max())
    }

    /// When a command was last completed, or the queue was empty.
    pub(crate) fn progress_ms(&self) -> u64 {
        self.progress_ms
    }

    /// Adds a command. The end of a connection is accepted even over the limit: their number is
    /// bounded by the connections, and losing one would leave a session connected. So is a command
    /// that never gives up: its publisher is not read while too much of it waits to be stored.
    ///
    /// A command whose publish sequence is broken is refused.
    pub(crate) fn push(
        &mut self,
        command: Cut,
        waiter: Option<Waiter>,
        now_ms: u64,
    ) -> Result<(), SubmitError> {
        let (unsent, body) = Unsent::new(command, waiter, now_ms);
        self.enqueue(unsent, body)
    }

    /// Like `push`, for the parts of a broadcast. It adds all or none.
    pub(super) fn push_parts(&mut self, parts: Vec<(Unsent, Bytes)>) -> Result<(), SubmitError> {
        if let Some((first, body)) = parts.first() {
            self.check_admission(first, !body.is_empty())?;
        }
        for (part, body) in parts {
            self.add(part, body, TARGETS_IN_FLIGHT_MAX);
        }
        Ok(())
    }

    /// Like `push`, for a run that is not empty.
    pub(super) fn push_run(
        &mut self,
        run: CommandRun,
        waiter: Waiter,
        now_ms: u64,
    ) -> Result<(), SubmitError> {
        let CommandRun {
            commands: mut earlier,
            bytes,
        } = run;
        let Some(command) = earlier.pop() else {
            return Err(SubmitError::Unavailable);
        };
        self.enqueue(
            Unsent {
                earlier,
                command,
                waiter: Some(waiter),
                bytes,
                submitted_ms: now_ms,
            },
            Bytes::new(),
        )
    }

    /// Like `push`, but the command waits up to `hold_ms` for the next batch. Returns whether the
    /// sender must wake, to send or to set its timer.
    pub(super) fn push_held(
        &mut self,
        command: Cut,
        waiter: Option<Waiter>,
        hold_ms: u64,
        now_ms: u64,
    ) -> Result<bool, SubmitError> {
        let before_ms = if self.unsent.is_empty() {
            Some(u64::MAX)
        } else {
            self.held_until_ms
        };
        self.push(command, waiter, now_ms)?;
        if hold_ms > 0 && self.unsent.len() < COMMANDS_MAX {
            self.held_until_ms = before_ms.map(|until_ms| until_ms.min(now_ms + hold_ms));
        }
        let is_before_timer = |until_ms| self.timer_ms.is_none_or(|timer_ms| until_ms < timer_ms);
        let needs_timer =
            self.held_until_ms != before_ms && self.held_until_ms.is_some_and(is_before_timer);
        Ok(needs_timer || self.has_next())
    }

    /// Returns a signal that the commands in flight are applied, apart from acknowledgements.
    /// Returns `None` if there are none, or if later commands are unsent.
    pub(super) fn barrier(&mut self) -> Option<oneshot::Receiver<()>> {
        if self.unsent.len() > self.ahead || !self.bulk.is_empty() {
            return None;
        }
        // Acknowledgements come first in a batch.
        let last = self
            .sent
            .iter_mut()
            .rfind(|sent| !sent.batch.commands.last().is_some_and(is_acknowledgement))?;
        let (sender, applied) = oneshot::channel();
        last.barriers.push(sender);
        Some(applied)
    }

    /// Finds the commands that may be a client's. More than one entry's worth is not searched.
    pub(super) fn commands_of(&mut self, client: &str) -> ClientCommands {
        let is_own = |command: &Command| may_be_of(command, client);
        let mut unsent = self
            .unsent
            .iter()
            .chain(self.bulk.iter().map(|bulk| &bulk.last));
        if self.commands > COMMANDS_MAX
            || unsent.any(|it| is_own(&it.command) || it.earlier.iter().any(is_own))
        {
            return ClientCommands::Waiting;
        }
        let last = self
            .sent
            .iter_mut()
            .rfind(|sent| sent.batch.commands.iter().any(is_own));
        let Some(last) = last else {
            return ClientCommands::Applied;
        };
        let (sender, applied) = oneshot::channel();
        last.barriers.push(sender);
        ClientCommands::InFlight(applied)
    }

    /// Releases the held commands if they are due.
    pub(super) fn release_due(&mut self, now_ms: u64) {
        self.held_until_ms = self.held_until_ms.filter(|until_ms| *until_ms > now_ms);
    }

    /// Returns how long the sender may sleep, up to `ms_max`. With `None`, the next command wakes it.
    pub(super) fn start_timer(&mut self, ms_max: u64, now_ms: u64) -> Option<u64> {
        let at_ms = self.held_until_ms.unwrap_or(u64::MAX).min(now_ms + ms_max);
        self.timer_ms = (!self.is_empty()).then_some(at_ms);
        self.timer_ms.map(|at_ms| at_ms.saturating_sub(now_ms))
    }

    /// The fill ratio of the resource that is closest to its limit.
    #[expect(
        clippy::cast_precision_loss,
        reason = "a share of less than 2^32 bytes"
    )]
    pub(crate) fn fullness(&self) -> f64 {
        let share = |used: usize, max: usize| used as f64 / (max * self.limit_factor) as f64;
        share(self.commands, PENDING_COMMANDS_MAX)
            .max(share(self.bytes, PENDING_BYTES_MAX))
            .max(share(self.bulk_bytes, PENDING_BULK_BYTES_MAX))
    }

    fn check_admission(&self, unsent: &Unsent, has_body: bool) -> Result<(), SubmitError> {
        let command = &unsent.command;
        if unsent.waiter.as_ref().is_some_and(Waiter::follows_failure)
            || command
                .connecting()
                .is_some_and(|connect| connect.connection.incarnation != self.incarnation)
        {
            return Err(SubmitError::Unavailable);
        }
        let full = self.commands >= PENDING_COMMANDS_MAX * self.limit_factor
            || self.bytes >= PENDING_BYTES_MAX * self.limit_factor
            || (has_body && self.bulk_bytes >= PENDING_BULK_BYTES_MAX * self.limit_factor);
        if full
            && !command.is_end()
            && !unsent.waiter.as_ref().is_some_and(|it| it.never_gives_up)
            && !(is_acknowledgement(command)
                && self.ahead < PENDING_COMMANDS_MAX * self.limit_factor)
        {
            return Err(SubmitError::Overloaded);
        }
        Ok(())
    }

    fn enqueue(&mut self, unsent: Unsent, body: Bytes) -> Result<(), SubmitError> {
        if let Err(error) = self.check_admission(&unsent, !body.is_empty()) {
            unsent
                .waiter
                .and_then(|waiter| waiter.sequence)
                .inspect(|sequence| sequence.mark_broken());
            return Err(error);
        }
        let targets = usize::from(is_broadcast(&unsent.command)) * unsent.command.target_count();
        self.add(unsent, body, targets);
        Ok(())
    }

    /// The publisher of the commands in `bulk` that this one must follow.
    fn follows_in_bulk<'a>(&self, command: &'a Command) -> Option<&'a ByteString> {
        let is_in_bulk = |name: &&ByteString| self.bulk_publishers.contains_key(*name);
        if let Some(publisher) = publisher(command) {
            return Some(publisher).filter(is_in_bulk);
        }
        // The Will of a client must not overtake its broadcast.
        let client = ending_with_will(command)?;
        self.has_broadcast(client, u64::MAX).then_some(client)
    }

    /// Whether a broadcast that a client has submitted up to this time has unsent parts.
    pub(super) fn has_broadcast(&self, client: &ByteString, until_ms: u64) -> bool {
        let is_own = |bulk: &Bulk| {
            bulk.targets > 0
                && bulk.publisher.as_ref() == Some(client)
                && bulk.last.submitted_ms <= until_ms
        };
        self.bulk_publishers.contains_key(client) && self.bulk.iter().any(is_own)
    }

    fn add(&mut self, unsent: Unsent, body: Bytes, targets: usize) {
        if self.is_empty() {
            self.progress_ms = unsent.submitted_ms;
        }
        let followed = (self.has_bulk())
            .then(|| self.follows_in_bulk(&unsent.command).cloned())
            .flatten();
        self.commands += unsent.len();
        self.bytes += unsent.bytes;
        self.held_until_ms = None;
        if is_acknowledgement(&unsent.command) {
            self.unsent.insert(self.ahead, unsent);
            self.ahead += 1;
            return;
        }
        if body.is_empty() && targets == 0 && followed.is_none() {
            return self.unsent.push_back(unsent);
        }
        self.bulk_bytes += body.len();
        let publisher = followed.or_else(|| publisher(&unsent.command).cloned());
        if let Some(publisher) = &publisher {
            *self.bulk_publishers.entry(publisher.clone()).or_default() += 1;
        }
        self.bulk.push_back(Bulk {
            last: unsent,
            publisher,
            body,
            sent: 0,
            begun: false,
            targets,
        });
    }

    fn targets_in_flight(&self) -> usize {
        self.sent.iter().map(|sent| sent.targets).sum()
    }

    /// Whether a batch can be sent now, without waiting for an outcome.
    pub(crate) fn has_next(&self) -> bool {
        let has_due = (!self.unsent.is_empty() && self.held_until_ms.is_none())
            || (self.bulk.front()).is_some_and(|bulk| bulk.is_due(self.targets_in_flight()));
        self.resend < self.sent.len() || (has_due && self.has_capacity())
    }

    fn has_capacity(&self) -> bool {
        let sum = |of: fn(&Sent) -> usize| self.sent.iter().map(of).sum::<usize>();
        let is_little = || {
            sum(|sent| sent.waiters.len()) < COMMANDS_MAX
                && sum(|sent| sent.bytes + sent.bulk_bytes) < BYTES_MAX
        };
        self.sent.len() < WINDOW_LARGE_BATCHES || (self.sent.len() < WINDOW_BATCHES && is_little())
    }

    /// The next batch to send. Returns the same batch until `batch_sent` is called.
    pub(crate) fn next_batch(&mut self) -> Option<Batch> {
        if let Some(sent) = self.sent.get(self.resend) {
            return Some(sent.batch.clone());
        }
        if !self.has_next() {
            return None;
        }
        let sent = self.number_batch();
        let batch = sent.batch.clone();
        debug_assert!(!batch.commands.is_empty(), "a batch is never empty");
        debug_assert!(
            self.sent
                .back()
                .is_none_or(|last| last.last_seq() + 1 == batch.first_seq),
            "sequence numbers have no gaps"
        );
        self.sent.push_back(sent);
        self.debug_check();
        Some(batch)
    }

    fn number_batch(&mut self) -> Sent {
        self.held_until_ms = None;
        let mut commands = Vec::with_capacity(
            self.unsent
                .iter()
                .take(COMMANDS_MAX)
                .map(Unsent::len)
                .sum::<usize>()
                .min(COMMANDS_MAX),
        );
        let mut waiters = Vec::with_capacity(commands.capacity());
        let mut bytes = 0;
        let mut submitted_ms = u64::MAX;
        while let Some(next) = self.unsent.front() {
            if commands.len() + next.len() > COMMANDS_MAX
                || (!commands.is_empty() && bytes + next.bytes > BYTES_MAX)
            {
                break;
            }
            let Some(next) = self.unsent.pop_front() else {
                break;
            };
            self.ahead = self.ahead.saturating_sub(1);
            bytes += next.bytes;
            submitted_ms = submitted_ms.min(next.submitted_ms);
            next.join(&mut commands, &mut waiters);
        }
        let mut bulk_bytes = 0;
        let mut targets = 0;
        let mut last_broadcaster = None;
        let mut is_first = true;
        while std::mem::take(&mut is_first) || (commands.len() < COMMANDS_MAX && bytes <= BYTES_MAX)
        {
            let Some(front) = self.bulk.front_mut() else {
                break;
            };
            if !front.body.is_empty() && bulk_bytes > 0 {
                break;
            }
            if let Some(part) = front.next_part() {
                bulk_bytes += part.bytes.len();
                self.commands += 1;
                commands.push(Command::Part(part));
                waiters.push(None);
                continue;
            }
            let oldest = self.unsent.get(self.ahead);
            let in_flight = self.targets_in_flight() + targets;
            let Some(done) = self.bulk.pop_front_if(|bulk| {
                oldest.is_none_or(|oldest| oldest.submitted_ms > bulk.last.submitted_ms)
                    && bulk.is_due(in_flight)
            }) else {
                break;
            };
            self.forget_publisher(done.publisher.as_ref());
            if let Some(next) = self.bulk.front_mut() {
                next.begun |= done.last.command.keeps_upload();
            }
            if done.targets > 0 {
                targets += done.targets;
                last_broadcaster = Some(done.publisher);
            }
            bytes += done.last.bytes;
            // Time spent behind earlier payloads does not count while the queue made progress.
            submitted_ms = submitted_ms.min(done.last.submitted_ms.max(self.progress_ms));
            done.last.join(&mut commands, &mut waiters);
        }
        if let Some(publisher) = last_broadcaster {
            self.end_turn(publisher.as_ref());
        }
        let first_seq = self.next_seq;
        self.next_seq += commands.len() as u64;
        let is_volatile = waiters.iter().all(|waiter: &Option<Waiter>| {
            waiter.as_ref().is_some_and(|waiter| waiter.is_volatile)
        });
        let commands = Arc::new(commands);
        let batch = Batch {
            node: self.node,
            incarnation: self.incarnation,
            first_seq,
            commands,
            is_volatile,
        };
        Sent {
            batch,
            waiters,
            barriers: Vec::new(),
            bytes,
            bulk_bytes,
            targets,
            submitted_ms,
        }
    }

    /// Moves a publisher's commands in `bulk` behind those of the others.
    fn end_turn(&mut self, publisher: Option<&ByteString>) {
        let is_own = |bulk: &Bulk| bulk.publisher.as_ref() == publisher;
        if (self.bulk.front()).is_some_and(|next| is_own(next) && !next.begun)
            && !self.bulk.iter().all(is_own)
        {
            let (mut own, others): (VecDeque<_>, _) = self.bulk.drain(..).partition(is_own);
            self.bulk = others;
            self.bulk.append(&mut own);
        }
    }

    /// Checks the queue's invariants in debug builds.
    fn debug_check(&self) {
        debug_assert!(
            self.resend <= self.sent.len(),
            "the resend position is within the window"
        );
        debug_assert!(self.sent.len() <= WINDOW_BATCHES, "the window is bounded");
        debug_assert_eq!(
            self.commands,
            self.sent
                .iter()
                .map(|sent| sent.waiters.len())
                .sum::<usize>()
                + self
                    .unsent
                    .iter()
                    .chain(self.bulk.iter().map(|bulk| &bulk.last))
                    .map(Unsent::len)
                    .sum::<usize>(),
            "every command is in exactly one queue"
        );
        debug_assert!(
            !self.is_empty()
                || (self.bytes == 0 && self.bulk_bytes == 0 && self.bulk_publishers.is_empty()),
            "an empty queue accounts for nothing"
        );
    }

    fn forget_publisher(&mut self, publisher: Option<&ByteString>) {
        let Some(publisher) = publisher else { return };
        if let Some(count) = self.bulk_publishers.get_mut(publisher) {
            *count -= 1;
            if *count == 0 {
                self.bulk_publishers.remove(publisher);
            }
        }
    }

    /// Marks the batch that starts at `first_seq` as sent, unless the queue was rewound or the
    /// batch completed meanwhile.
    pub(crate) fn batch_sent(&mut self, first_seq: u64) {
        if self
            .sent
            .get(self.resend)
            .is_some_and(|sent| sent.batch.first_seq == first_seq)
        {
            self.resend += 1;
        }
    }

    /// Schedules all incomplete batches for resending, oldest first.
    pub(crate) fn rewind(&mut self) {
        self.resend = 0;
    }

    /// Completes commands that were applied locally. A command up to `applied_seq` without an
    /// answer was skipped by a snapshot, and fails with `Unknown`. Failures come last in the
    /// replies.
    pub(crate) fn complete(
        &mut self,
        answers: Vec<Answer>,
        applied_seq: u64,
        now_ms: u64,
    ) -> Replies {
        let mut replies = Replies::with_capacity(answers.len());
        let mut applied_seq = applied_seq;
        for answer in answers {
            if answer.node != self.node || answer.incarnation != self.incarnation {
                continue;
            }
            applied_seq = applied_seq.max(answer.seq);
            if let Outcome::Refused(code) = answer.outcome {
                self.record_refusal(answer.seq, code);
            }
            if let Some(waiter) = self
                .waiters_from(answer.seq)
                .first_mut()
                .and_then(Option::take)
            {
                replies.push((
                    waiter,
                    Ok(Completed {
                        outcome: answer.outcome,
                        index: answer.index,
                    }),
                ));
            }
        }
        while let Some(front) = self.sent.front() {
            if front.last_seq() > applied_seq {
                break;
            }
            let Some(done) = self.sent.pop_front() else {
                break;
            };
            self.resend = self.resend.saturating_sub(1);
            self.commands -= done.waiters.len();
            self.bytes -= done.bytes;
            self.bulk_bytes -= done.bulk_bytes;
            self.progress_ms = now_ms;
            for barrier in done.barriers {
                let _ = barrier.send(());
            }
            replies.extend(
                done.waiters
                    .into_iter()
                    .flatten()
                    .map(|waiter| waiter.failed(SubmitError::Unknown)),
            );
        }
        self.debug_check();
        replies
    }

    /// The waiters of a sent command and of the later ones in its batch.
    fn waiters_from(&mut self, seq: u64) -> &mut [Option<Waiter>] {
        let sent = self
            .sent
            .iter_mut()
            .find(|sent| sent.batch.first_seq <= seq && seq <= sent.last_seq());
        sent.and_then(|sent| {
            sent.waiters
                .get_mut(usize::try_from(seq - sent.batch.first_seq).ok()?..)
        })
        .unwrap_or_default()
    }

    fn record_refusal(&mut self, seq: u64, code: ReasonCode) {
        let mut later = self
            .waiters_from(seq)
            .iter_mut()
            .take(RUN_COMMANDS_MAX)
            .enumerate();
        if let Some((distance, Some(waiter))) = later.find(|(_, waiter)| waiter.is_some()) {
            waiter.record_refusal(distance, code);
        }
    }

    /// Fails waiters that have timed out. An unsent command is withdrawn. A sent one stays and may
    /// still apply, so its outcome is unknown. Commands without a waiter stay, and so do those that
    /// never give up.
    pub(crate) fn give_up(&mut self, now_ms: u64) -> Replies {
        let late = |submitted_ms: u64| now_ms.saturating_sub(submitted_ms) >= GIVE_UP_MS;
        let mut replies = Replies::new();
        for sent in self.sent.iter_mut().filter(|sent| late(sent.submitted_ms)) {
            sent.barriers.clear();
            let waiters = (sent.waiters.iter_mut())
                .filter_map(|waiter| waiter.take_if(|it| !it.never_gives_up));
            replies.extend(waiters.map(|waiter| waiter.failed(SubmitError::Unknown)));
        }
        let unsent_late = [0, self.ahead].iter().any(|at| {
            self.unsent
                .get(*at)
                .is_some_and(|oldest| late(oldest.submitted_ms))
        });
        if unsent_late {
            self.give_up_unsent(late, &mut replies);
        }
        // A command behind a large payload keeps waiting while that payload makes progress.
        let stalled = late(self.progress_ms);
        if stalled || unsent_late {
            self.give_up_bulk(|submitted_ms| stalled && late(submitted_ms), &mut replies);
        }
        self.debug_check();
        replies
    }

    fn give_up_unsent(&mut self, late: impl Fn(u64) -> bool, replies: &mut Replies) {
        for mut unsent in std::mem::take(&mut self.unsent) {
            match unsent.waiter.take() {
                Some(waiter) if waiter.gives_up(late(unsent.submitted_ms)) => {
                    self.commands -= unsent.len();
                    self.bytes -= unsent.bytes;
                    replies.push(waiter.failed(SubmitError::Unavailable));
                }
                waiter => self.unsent.push_back(Unsent { waiter, ..unsent }),
            }
        }
        self.ahead = self
            .unsent
            .iter()
            .take_while(|unsent| is_acknowledgement(&unsent.command))
            .count();
    }

    fn give_up_bulk(&mut self, late: impl Fn(u64) -> bool, replies: &mut Replies) {
        for mut bulk in std::mem::take(&mut self.bulk) {
            match bulk.last.waiter.take() {
                Some(waiter) if waiter.gives_up(late(bulk.last.submitted_ms)) => {
                    self.commands -= bulk.last.len();
                    self.bytes -= bulk.last.bytes;
                    self.bulk_bytes -= bulk.body.len() - bulk.sent;
                    self.forget_publisher(bulk.publisher.as_ref());
                    replies.push(waiter.failed(SubmitError::Unavailable));
                    if bulk.begun {
                        // An empty part tells the replicas to discard the parts already sent.
                        let command = Command::Part(PartCommand {
                            bytes_total: 0,
                            offset: 0,
                            bytes: Bytes::new(),
                        });
                        let bytes = command_bytes(&command);
                        self.commands += 1;
                        self.bytes += bytes;
                        let last = Unsent {
                            earlier: Vec::new(),
                            command,
                            waiter: None,
                            bytes,
                            submitted_ms: bulk.last.submitted_ms,
                        };
                        self.bulk.push_back(Bulk {
                            last,
                            publisher: None,
                            body: Bytes::new(),
                            sent: 0,
                            begun: false,
                            targets: 0,
                        });
                    }
                }
                waiter => self.bulk.push_back(Bulk {
                    last: Unsent {
                        waiter,
                        ..bulk.last
                    },
                    ..bulk
                }),
            }
        }
    }

    /// Withdraws a connection's connect command. Returns false if it was sent or is not here.
    pub(crate) fn withdraw_connect(&mut self, connection: ConnectionRef) -> bool {
        let is_it = |unsent: &Unsent| {
            unsent
                .command
                .connecting()
                .is_some_and(|connect| connect.connection == connection)
        };
        let Some(withdrawn) = self
            .unsent
            .iter()
            .position(is_it)
            .and_then(|at| self.unsent.remove(at))
        else {
            return false;
        };
        self.commands -= 1;
        self.bytes -= withdrawn.bytes;
        true
    }

    /// Starts a new incarnation and fails all commands of the old one.
    pub(crate) fn renew(&mut self, incarnation: Incarnation) -> Replies {
        let sent = self.sent.drain(..).flat_map(|sent| sent.waiters).flatten();
        let unsent = self.unsent.drain(..).filter_map(|unsent| unsent.waiter);
        let bulk = self.bulk.drain(..).filter_map(|bulk| bulk.last.waiter);
        let replies = sent
            .chain(unsent)
            .chain(bulk)
            .map(|waiter| waiter.failed(SubmitError::Unknown))
            .collect();
        *self = Self {
            limit_factor: self.limit_factor,
            ..Self::new(self.node, incarnation)
        };
        replies
    }
}

impl Sent {
    fn last_seq(&self) -> u64 {
        self.batch.first_seq + self.waiters.len() as u64 - 1
    }
}

fn is_acknowledgement(command: &Command) -> bool {
    matches!(
        command,
        Command::Acknowledge { .. }
            | Command::AcknowledgeShared { .. }
            | Command::Consumer(_)
            | Command::SaveCheckpoint { .. }
            | Command::Access(_)
    ) || matches!(command, Command::Channel(command) if command.is_of_consumer())
}

/// False only for the frequent commands, if they name another client.
fn may_be_of(command: &Command, client: &str) -> bool {
    match command {
        Command::Whole { command, .. } | Command::Unheard(command) => may_be_of(command, client),
        Command::Connect(connect) | Command::ConnectWithin { connect, .. } => {
            connect.facts.client_id == client
        }
        Command::Enqueue { message, .. } | Command::Retain { message } => {
            message.publisher().is_some_and(|named| *named == client)
        }
        Command::Disconnect { client: named, .. }
        | Command::Subscribe { client: named, .. }
        | Command::Unsubscribe { client: named, .. }
        | Command::Receive { client: named, .. }
        | Command::Release { client: named, .. }
        | Command::Acknowledge { client: named, .. } => *named == client,
        _ => true,
    }
}

/// The publisher whose message order a command must keep.
fn publisher(command: &Command) -> Option<&ByteString> {
    match command {
        Command::Enqueue { message, .. } => message.publisher().or(Some(&BROKER)),
        Command::Retain { message } => message.publisher(),
        Command::Receive { client, .. } => Some(client),
        Command::Whole { command, .. } => publisher(command),
        Command::With { command: part, .. } if command.keeps_upload() => publisher(part),
        _ => command.adds_to_channel(),
    }
}

/// The client of a `Disconnect` that publishes its Will. No other may wait, because a `Connect` that
/// overtook it would publish the discarded Will.
fn ending_with_will(command: &Command) -> Option<&ByteString> {
    match command {
        Command::Disconnect { client, will, .. } => will.then_some(client),
        Command::Unheard(command) => ending_with_will(command),
        _ => None,
    }
}

/// A `Take` is not paced as one, because its consumer has only one in flight.
pub(super) fn is_broadcast(command: &Command) -> bool {
    match command {
        Command::Enqueue { targets, .. } => targets.len() >= BROADCAST_TARGETS_MIN,
        Command::Whole { command, .. } => is_broadcast(command),
        _ => false,
    }
}

#[cfg(test)]
#[path = "pending_test.rs"]
pub(super) mod pending_test;

#[cfg(test)]
#[path = "broadcast_test.rs"]
mod broadcast_test;
