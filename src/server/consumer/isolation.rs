//! Chooses a consumer's next write, so that a refused message does not hold up the others.
//!
//! A failed write is repeated, and then split until one message fails alone. That message goes
//! aside, and the next ones are written singly as *probes*. If a probe passes, the message is
//! retried between other writes until it passes or is a dead letter. If the probes fail too, they
//! continue in rounds with back-off. Each round begins with the oldest message, so the end of an
//! outage normally keeps the order.
//!
//! If the sink allows concurrent writes, a message that hangs before and after a probe is
//! *postponed*: its retries no longer delay the other writes.
//!
//! This module performs no I/O and reads no clock.

use std::time::Duration;

use tokio::time::Instant;

use super::aside::{Aside, Entry, Turn};
use super::attempts::Results;
use super::batch_size::BatchSize;
use super::deadline::Deadline;
use super::postponed::{Others, Postponed};
use super::sink::Cause;

/// Unchanged repetitions of a failed write before it is split.
const REPEATS: u32 = 2;
const REPEATS_IF_BUSY: u32 = 6;
/// For this long after a refused message, a failed write is split at once.
const REFUSALS_EXPECTED_FOR: Duration = Duration::from_secs(60);
/// The probes of a round double from the first number to the second.
const PROBES: (u32, u32) = (4, 32);
/// A probe that takes this long ends its round.
const SLOW_PROBE: Duration = Duration::from_millis(250);
/// Once in this many rounds a former probe is retried, because the oldest message may be at fault.
const ROUNDS_PER_REVISIT: u32 = 4;
/// While new messages wait, they get this many times the duration of a retry.
const NEW_PER_RETRY: u32 = 9;
/// The longest pause of a message that is aside, unless the consumer's own is longer.
const ASIDE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A timeout that is reported faster than this costs the other messages no more than any other
/// failure.
const HANG_MIN: Duration = Duration::from_millis(100);
/// A probe that waits for this part of the timeout interrupts the retries of postponed messages.
const STALL_PART: u32 = 64;

/// How a sink's writes relate to each other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writes {
    OneAtATime,
    /// See `Sink::answers_in_order`.
    AnsweredInOrder,
    /// See `Sink::concurrent`.
    Concurrent,
}

pub(super) enum Step {
    /// Write the next messages of the queue, up to this number and position.
    Write {
        messages: usize,
        through: u64,
    },
    /// Write these messages, which are aside.
    Retry(Vec<u64>),
    Wait(Option<Instant>),
}

/// The result of a write for one message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Passed,
    /// It was rejected or skipped, which does not show that the external system works.
    LeftOut,
    Unfinished,
}

pub(super) struct Tried {
    pub(super) position: u64,
    pub(super) received_at_ms: u64,
    pub(super) fate: Fate,
}

pub(super) struct Attempt {
    pub(super) messages: Vec<Tried>,
    /// `None` if nothing failed. The sink may still have left messages for the next write.
    pub(super) cause: Option<Cause>,
    pub(super) took: Duration,
    /// The write missed its [`Isolation::deadline`], which is the cause `TimedOut`.
    pub(super) is_abandoned: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Continue,
    /// Report the failure, and continue.
    Report,
    /// Report the failure, and write nothing for [`Isolation::back_off`].
    Pause,
    /// The write's only message is a dead letter.
    Drop,
    /// Messages are no longer aside, so read the queue from its head.
    Rewind,
}

/// The unfinished part of a failed write.
struct Search {
    through: u64,
    messages: usize,
    cause: Cause,
    is_only_late: bool,
}

/// The rounds of probes since the last success.
#[derive(Default)]
struct Rounds {
    count: u32,
    next_at: Option<Instant>,
    probes_left: u32,
    /// Whether the oldest message was tried since the last wait.
    has_tried_oldest: bool,
    /// Probes that met an outage. The oldest message may be what crashes the external system.
    missed_probes: u32,
    revisit: Option<u64>,
    revisited: u64,
}

pub(super) struct Isolation {
    pause_range: (Duration, Duration),
    pause: Duration,
    writes: Writes,
    size: BatchSize,
    deadline: Deadline,
    aside: Aside,
    postponed: Postponed,
    results: Results,
    search: Option<Search>,
    /// Repetitions since the last success outside a search.
    repeats: u32,
    /// When the first of them was decided.
    repeating_since: Option<Instant>,
    rounds: Rounds,
    refused_at: Option<Instant>,
    /// When a retry may next delay new messages. `None` until one of those was written.
    retry_at: Option<Instant>,
}

impl Isolation {
    pub(super) fn new(
        batch_messages_max: usize,
        pause_range: (Duration, Duration),
        writes: Writes,
    ) -> Self {
        Self {
            pause_range,
            pause: pause_range.0,
            writes,
            size: BatchSize::new(batch_messages_max.max(1)),
            deadline: Deadline::default(),
            aside: Aside::default(),
            postponed: Postponed::default(),
            results: Results::default(),
            search: None,
            repeats: 0,
            repeating_since: None,
            rounds: Rounds::default(),
            refused_at: None,
            retry_at: None,
        }
    }

    pub(super) fn aside(&self) -> &Aside {
        &self.aside
    }

    /// Forgets a message that has left the queue.
    pub(super) fn forget(&mut self, position: u64) {
        if let Some((Turn::Postponed, _)) = self.aside.remove(position) {
            self.postponed.remove(position);
        }
    }

    pub(super) fn answers_in_order(&self) -> bool {
        self.writes == Writes::AnsweredInOrder
    }

    /// Whether the next write would not grow by waiting for more than these messages.
    pub(super) fn is_enough(&self, messages: usize) -> bool {
        self.search.is_some() || messages >= self.size.limit()
    }

    pub(super) fn expects_refusals(&self, now: Instant) -> bool {
        self.postponed.len() > 0
            || self
                .refused_at
                .is_some_and(|at| now < at + REFUSALS_EXPECTED_FOR)
    }

    /// The time after which a write is abandoned.
    pub(super) fn deadline(&self, is_retry: bool, now: Instant) -> Option<Duration> {
        self.deadline
            .get(now)
            .filter(|_| self.writes == Writes::Concurrent && (!is_retry || self.results.is_up))
    }

    /// The postponed message whose retry may begin now. None begins during the first probes, which
    /// it could delay.
    pub(super) fn next_postponed(&self, now: Instant) -> Option<u64> {
        self.postponed
            .next(now)
            .filter(|_| self.aside.unexplained_after(0).is_none() || self.rounds.count > 1)
    }

    /// Returns the time after which this retry is abandoned.
    pub(super) fn begin_postponed(&mut self, position: u64, now: Instant) -> Option<Duration> {
        self.postponed.begin(position, self.deadline.timeout(), now)
    }

    /// If this is false, the caller abandons the retries of postponed messages that it has begun.
    pub(super) fn awaits_postponed(&self) -> bool {
        self.postponed.is_running()
    }

    pub(super) fn interrupt_postponed(&mut self, now: Instant) {
        self.postponed.interrupt(self.deadline.timeout(), now);
    }

    /// Returns the pause after a failure, and doubles the next.
    pub(super) fn back_off(&mut self) -> Duration {
        let next = (self.pause * 2).min(self.pause_range.1);
        std::mem::replace(&mut self.pause, next)
    }

    /// The external system is unusable, whatever the message.
    pub(super) fn outage(&mut self) {
        self.results.is_up = false;
        self.rounds.has_tried_oldest = false;
        self.retry_at = None;
    }

    /// `first_new` is the position of the first message that is ready and not aside.
    pub(super) fn next(&mut self, first_new: Option<u64>, now: Instant) -> Step {
        self.search
            .take_if(|search| first_new > Some(search.through));
        let mut may_write = first_new.is_some() && !self.aside.is_full();
        let mut round_at = None;
        if let Some(oldest) = self.aside.unexplained_after(0) {
            if let Some(step) = self.next_in_round(oldest, may_write, now) {
                return step;
            }
            may_write = false;
            round_at = self.rounds.next_at;
        }
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let next_due = self.aside.next_due();
        if is_due(next_due) && (!may_write || is_due(self.retry_at)) {
            return Step::Retry(self.aside.due(now, self.size.limit()));
        }
        if !may_write {
            // While messages hang, the first probe does not wait for a whole timeout of the oldest.
            self.rounds.has_tried_oldest &=
                self.rounds.count == 1 && self.deadline(false, now).is_some();
            return Step::Wait(round_at.into_iter().chain(next_due).min());
        }
        let Some(search) = &self.search else {
            return Step::Write {
                messages: self.size.limit(),
                through: u64::MAX,
            };
        };
        // If the first half has passed, the second would fail as a whole.
        let halves = self.expects_refusals(now) && search.cause != Cause::Outage;
        let messages = if halves {
            search.messages.div_ceil(2).max(1)
        } else {
            usize::MAX
        };
        Step::Write {
            messages: messages.min(self.size.limit()),
            through: search.through,
        }
    }

    fn next_in_round(&mut self, oldest: u64, may_write: bool, now: Instant) -> Option<Step> {
        let rounds = &mut self.rounds;
        let may_probe = may_write && rounds.probes_left > 0;
        if may_probe && (rounds.has_tried_oldest || rounds.missed_probes > 1) {
            Some(Step::Write {
                messages: 1,
                through: u64::MAX,
            })
        } else if let Some(position) = rounds
            .revisit
            .take()
            .filter(|position| self.aside.contains(*position))
        {
            Some(Step::Retry(vec![position]))
        } else {
            (may_probe || rounds.next_at.is_none_or(|at| at <= now))
                .then(|| Step::Retry(vec![oldest]))
        }
    }

    /// Records the result of a `Step::Write`.
    pub(super) fn written(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        self.retry_at.get_or_insert(now);
        self.measure(attempt, now);
        let unfinished: Vec<&Tried> = attempt
            .messages
            .iter()
            .filter(|tried| tried.fate == Fate::Unfinished)
            .collect();
        let last_passed = attempt
            .messages
            .iter()
            .rfind(|tried| tried.fate == Fate::Passed)
            .map(|tried| tried.position);
        let (Some(cause), Some(first), Some(last)) =
            (attempt.cause, unfinished.first(), unfinished.last())
        else {
            self.finished(attempt, last_passed.is_some(), now);
            return Decision::Continue;
        };
        if cause == Cause::Deferred {
            unfinished
                .iter()
                .for_each(|tried| self.defer(tried.position, tried.entry(now), now));
            self.search = None;
            self.finished(attempt, last_passed.is_some(), now);
            return Decision::Report;
        }
        if self.answers_in_order()
            && cause.may_be_the_message()
            && last_passed > Some(first.position)
        {
            // The later messages have served as probes.
            for tried in unfinished
                .iter()
                .take_while(|tried| Some(tried.position) < last_passed)
            {
                self.aside
                    .insert(tried.position, Turn::AfterSuccess, tried.entry(now));
            }
            self.search = None;
            self.success();
            return Decision::Continue;
        }
        self.search = Some(Search {
            through: last.position,
            messages: unfinished.len(),
            cause,
            is_only_late: attempt.is_abandoned,
        });
        self.failed(attempt, cause, unfinished.len(), now)
    }

    fn measure(&mut self, attempt: &Attempt, now: Instant) {
        match attempt.cause {
            None if attempt
                .messages
                .iter()
                .any(|tried| tried.fate == Fate::Passed) =>
            {
                self.deadline.passed(attempt.took);
                self.postponed
                    .other_passed(attempt.took, self.deadline.timeout(), now);
            }
            Some(Cause::TimedOut) => {
                self.postponed.other_hung();
                if attempt.has_hung() {
                    self.deadline.timed_out(attempt.took, now);
                }
                if !attempt.is_abandoned {
                    self.retry_at = Some(now + attempt.took * NEW_PER_RETRY);
                }
            }
            _ => {}
        }
    }

    fn finished(&mut self, attempt: &Attempt, has_passed: bool, now: Instant) {
        let finished = || {
            attempt
                .messages
                .iter()
                .filter(|tried| tried.fate != Fate::Unfinished)
        };
        let is_searching = self
            .search
            .as_ref()
            .is_some_and(|search| search.cause != Cause::Slow)
            && !self.answers_in_order();
        if self.postponed.len() > 0 {
            self.size
                .passed_between_hangs(attempt.messages.len(), is_searching);
        } else {
            self.size
                .passed(attempt.messages.len(), attempt.took, is_searching);
        }
        if let Some(mut search) = self.search.take() {
            search.messages = search.messages.saturating_sub(finished().count());
            if !has_passed && search.cause == Cause::Refused {
                self.refused_at = Some(now);
                self.size.found();
            } else if finished().all(|tried| tried.position < search.through) {
                self.search = Some(search);
            } else if search.cause != Cause::Outage {
                self.size.found_none();
                if search.cause.may_be_the_message() && !search.is_only_late {
                    self.recovery();
                }
            }
        }
        if has_passed {
            self.success();
        }
    }

    fn failed(
        &mut self,
        attempt: &Attempt,
        cause: Cause,
        unfinished: usize,
        now: Instant,
    ) -> Decision {
        let is_timeout = matches!(cause, Cause::Slow | Cause::TimedOut);
        if is_timeout {
            self.size.timed_out(attempt.messages.len(), attempt.took);
        }
        let is_probe = self.aside.unexplained_after(0).is_some();
        if matches!(cause, Cause::Outage | Cause::Slow) {
            self.rounds.missed_probes += u32::from(is_probe);
            self.outage();
            return Decision::Pause;
        }
        let repeats_max = if cause == Cause::Busy {
            REPEATS_IF_BUSY
        } else {
            REPEATS
        };
        let repeats = self.repeats < repeats_max && !is_probe && !self.expects_refusals(now);
        let [tried] = attempt.messages.as_slice() else {
            if self.answers_in_order() {
                self.size.set(1);
            } else if repeats && cause != Cause::Refused {
                return self.repeat(now);
            } else if !is_timeout {
                self.size.set(unfinished.div_ceil(2));
            }
            return Decision::Continue;
        };
        if cause == Cause::Likely && !is_probe {
            self.search = None;
            self.aside
                .insert(tried.position, Turn::Alone(now), tried.entry(now));
            return Decision::Continue;
        }
        self.results.is_up = false;
        if repeats {
            return self.repeat(now);
        }
        self.search = None;
        self.size.found();
        let entry = tried.entry(self.repeating_since.unwrap_or(now));
        self.aside.insert(tried.position, Turn::AfterSuccess, entry);
        if is_probe {
            if attempt.is_abandoned {
                self.deadline.missed_probe();
            }
            if is_timeout && attempt.took >= self.deadline.timeout() / STALL_PART {
                self.interrupt_postponed(now);
            }
            let is_slow = !attempt.is_abandoned && (is_timeout || attempt.took > SLOW_PROBE);
            self.rounds.probes_left = if is_slow {
                0
            } else {
                self.rounds.probes_left.saturating_sub(1)
            };
            self.rounds.next_at = self.rounds.next_at.map(|at| at + attempt.took);
            self.rounds.missed_probes = 0;
        } else {
            self.begin_round(tried.position, now);
        }
        Decision::Continue
    }

    fn repeat(&mut self, now: Instant) -> Decision {
        self.repeats += 1;
        self.repeating_since.get_or_insert(now);
        Decision::Pause
    }

    /// Records the result of a `Step::Retry`.
    pub(super) fn retried(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        let mut decision = Decision::Continue;
        self.measure(attempt, now);
        for tried in &attempt.messages {
            let Some((turn, entry)) = self.aside.remove(tried.position) else {
                continue;
            };
            let is_deferred = matches!(turn, Turn::Together(_));
            if turn != Turn::AfterSuccess {
                self.retry_at = Some(now + attempt.took * NEW_PER_RETRY);
            }
            match (tried.fate, attempt.cause) {
                (Fate::Passed, _) if !is_deferred => {
                    self.recovery();
                    self.success();
                    // The end of a refusal of this one message says nothing about the others.
                    if !entry.attempts.is_singled_out && self.aside.release() {
                        self.search = None;
                        decision = Decision::Rewind;
                    }
                }
                (Fate::Passed | Fate::LeftOut, _) => {}
                (Fate::Unfinished, _) if attempt.is_abandoned => {
                    self.refused_at = Some(now);
                    self.deadline.found(now);
                    self.aside.insert(tried.position, Turn::Postponed, entry);
                    self.postponed.add(tried.position);
                }
                (Fate::Unfinished, None) => self.aside.insert(tried.position, turn, entry),
                (Fate::Unfinished, Some(cause)) if is_deferred || cause == Cause::Deferred => {
                    self.defer(tried.position, entry, now);
                    decision = if cause == Cause::Deferred {
                        Decision::Report
                    } else {
                        Decision::Pause
                    };
                }
                (Fate::Unfinished, Some(Cause::Outage | Cause::Slow)) => {
                    let turn = if turn == Turn::AfterSuccess {
                        turn
                    } else {
                        Turn::Alone(now + self.pause_range.1)
                    };
                    self.aside.insert(tried.position, turn, entry);
                    decision = Decision::Pause;
                }
                (Fate::Unfinished, Some(cause)) => {
                    decision = self.failed_again(tried.position, (turn, entry), cause, attempt, now)
                }
            }
        }
        if decision == Decision::Pause {
            self.outage();
        }
        decision
    }

    /// Records the result of a retry from [`Self::begin_postponed`].
    pub(super) fn retried_postponed(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        let [Tried { position, fate, .. }] = attempt.messages[..] else {
            return Decision::Continue;
        };
        let others = self.postponed.end(position, attempt.has_hung());
        let Some((others, (turn, mut entry))) = others.zip(self.aside.remove(position)) else {
            return Decision::Continue;
        };
        if attempt.has_hung() {
            self.deadline.timed_out(attempt.took, now);
        }
        let (goes_first, decision) = match (fate, attempt.cause) {
            (Fate::Passed, _) => {
                // A message that has only missed deadlines may just be slow.
                if entry.attempts.count > 0 {
                    self.recovery();
                }
                self.success();
                self.deadline.postponed_passed(self.postponed.len() == 0);
                return Decision::Continue;
            }
            (Fate::LeftOut, _) => return Decision::Continue,
            (_, None | Some(Cause::Outage | Cause::Slow)) => {
                self.outage();
                (false, Decision::Pause)
            }
            _ if attempt.is_abandoned || (attempt.has_hung() && others == Others::Hung) => {
                (false, Decision::Continue)
            }
            _ if attempt.has_hung() && others == Others::Passed => {
                self.results.count(&mut entry.attempts, true);
                if self
                    .results
                    .is_dead_letter(&entry.attempts, Cause::TimedOut)
                {
                    return Decision::Drop;
                }
                (true, Decision::Continue)
            }
            (_, Some(cause)) => {
                return self.failed_again(position, (turn, entry), cause, attempt, now);
            }
        };
        self.aside.insert(position, turn, entry);
        self.postponed.add_again(position, goes_first);
        decision
    }

    fn failed_again(
        &mut self,
        position: u64,
        aside: (Turn, Entry),
        cause: Cause,
        attempt: &Attempt,
        now: Instant,
    ) -> Decision {
        let (turn, mut entry) = aside;
        if turn == Turn::AfterSuccess && !self.results.is_up {
            self.aside.insert(position, turn, entry);
            if self.aside.unexplained_after(0) != Some(position) {
                return Decision::Continue;
            }
            self.rounds.has_tried_oldest = true;
            if self.rounds.next_at.is_some_and(|at| now < at) {
                return Decision::Continue;
            }
            self.begin_round(position, now);
            return Decision::Report;
        }
        let others_fail = self.repeats > 0 || self.aside.unexplained_after(0).is_some();
        let follows_success = self.results.is_up && self.results.has_passed_since(&entry.attempts);
        if follows_success {
            self.refused_at = Some(now);
        }
        let counts = self
            .results
            .count(&mut entry.attempts, cause == Cause::Likely && !others_fail);
        if cause == Cause::Busy {
            entry.attempts.count = 0;
        } else if counts && self.results.is_dead_letter(&entry.attempts, cause) {
            return Decision::Drop;
        }
        let backs_off = !counts || cause == Cause::Busy;
        entry.pause = if backs_off {
            self.longer(entry.pause)
        } else {
            self.pause_range.0
        };
        if self.writes == Writes::Concurrent && attempt.has_hung() {
            self.aside.insert(position, Turn::Postponed, entry);
            self.postponed.add_again(position, false);
        } else {
            self.aside
                .insert(position, Turn::Alone(now + entry.pause), entry);
        }
        if follows_success || !backs_off {
            Decision::Continue
        } else {
            Decision::Report
        }
    }

    fn begin_round(&mut self, oldest: u64, now: Instant) {
        let doubled = PROBES
            .0
            .saturating_mul(2_u32.saturating_pow(self.rounds.count));
        self.rounds.probes_left = if self.expects_refusals(now) {
            PROBES.1
        } else {
            doubled.min(PROBES.1)
        };
        self.rounds.next_at = Some(now + self.back_off());
        let rounds = &mut self.rounds;
        rounds.count = rounds.count.wrapping_add(1);
        rounds.has_tried_oldest = true;
        if rounds.count.is_multiple_of(ROUNDS_PER_REVISIT) {
            let after = |position| self.aside.unexplained_after(position);
            rounds.revisit = after(rounds.revisited.max(oldest)).or_else(|| after(oldest));
            rounds.revisited = rounds.revisit.unwrap_or(0);
        }
    }

    fn success(&mut self) {
        self.results.success();
        self.pause = self.pause_range.0;
        self.rounds = Rounds::default();
        if self.search.is_none() {
            self.repeats = 0;
            self.repeating_since = None;
        }
    }

    fn recovery(&mut self) {
        self.results.recovery();
        self.refused_at = None;
    }

    fn defer(&mut self, position: u64, mut entry: Entry, now: Instant) {
        entry.pause = self.longer(entry.pause);
        self.aside
            .insert(position, Turn::Together(now + entry.pause), entry);
    }

    fn longer(&self, pause: Duration) -> Duration {
        (pause * 2)
            .min(self.pause_range.1.max(ASIDE_PAUSE_MAX))
            .max(self.pause_range.0)
    }
}

impl Attempt {
    /// The write has waited for the sink's whole timeout.
    fn has_hung(&self) -> bool {
        self.cause == Some(Cause::TimedOut) && !self.is_abandoned && self.took >= HANG_MIN
    }
}

impl Tried {
    fn entry(&self, failing_since: Instant) -> Entry {
        Entry {
            received_at_ms: self.received_at_ms,
            since: Some(failing_since),
            ..Entry::default()
        }
    }
}
