//! Chooses a consumer's next write, so that a refused message does not hold up the others.
//!
//! A failed write is repeated, and then split until one message fails alone. That message goes
//! aside, and the next ones are written singly as *probes*. If a probe passes, the message is
//! retried between other writes until it passes or is found at fault. If the probes fail too, they
//! continue in rounds with back-off. Each round begins with the oldest message, so the end of an
//! outage normally keeps the order.
//!
//! This module performs no I/O and reads no clock.

use std::time::Duration;

use tokio::time::Instant;

use super::aside::{Aside, Entry, Turn};
use super::batch_size::BatchSize;
use super::deadline::Deadline;
use super::evidence::{Evidence, Finding};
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
    /// The write's only message is at fault.
    Drop,
    /// Messages are no longer aside, so read the queue from its head.
    Rewind,
}

/// The unfinished part of a failed write.
struct Search {
    through: u64,
    messages: usize,
    cause: Cause,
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
    answers_in_order: bool,
    size: BatchSize,
    deadline: Deadline,
    aside: Aside,
    evidence: Evidence,
    search: Option<Search>,
    /// Repetitions since the last success outside a search.
    repeats: u32,
    rounds: Rounds,
    /// The messages that have failed since the last new message, which passed.
    contrasted: Vec<u64>,
    refused_at: Option<Instant>,
    /// When a retry may next delay new messages. `None` until one of those was written.
    retry_at: Option<Instant>,
}

impl Isolation {
    pub(super) fn new(batch_messages_max: usize, pause_range: (Duration, Duration), answers_in_order: bool) -> Self {
        Self {
            pause_range,
            pause: pause_range.0,
            answers_in_order,
            size: BatchSize::new(batch_messages_max.max(1)),
            deadline: Deadline::default(),
            aside: Aside::default(),
            evidence: Evidence::default(),
            search: None,
            repeats: 0,
            rounds: Rounds::default(),
            contrasted: Vec::new(),
            refused_at: None,
            retry_at: None,
        }
    }

    pub(super) fn aside(&self) -> &Aside {
        &self.aside
    }

    /// Forgets a message that has left the queue.
    pub(super) fn forget(&mut self, position: u64) {
        self.aside.remove(position);
    }

    /// Whether the next write would not grow by waiting for more than these messages.
    pub(super) fn is_enough(&self, messages: usize) -> bool {
        self.search.is_some() || messages >= self.size.limit()
    }

    pub(super) fn expects_refusals(&self, now: Instant) -> bool {
        self.refused_at.is_some_and(|at| now < at + REFUSALS_EXPECTED_FOR)
    }

    /// The time after which a write is abandoned. `retried` is the first position of a `Step::Retry`.
    pub(super) fn deadline(&self, retried: Option<u64>, now: Instant) -> Option<Duration> {
        let is_search = retried.is_none_or(|position| self.evidence.is_up() && self.aside.is_unexplained(position));
        self.deadline.get(self.aside.postponed(), now).filter(|_| is_search && !self.answers_in_order)
    }

    /// Returns the pause after a failure, and doubles the next.
    pub(super) fn back_off(&mut self) -> Duration {
        let next = (self.pause * 2).min(self.pause_range.1);
        std::mem::replace(&mut self.pause, next)
    }

    /// The external system is unusable, whatever the message.
    pub(super) fn outage(&mut self) {
        self.evidence.outage();
        self.contrasted.clear();
        (self.rounds.has_tried_oldest, self.retry_at) = (false, None);
    }

    /// `first_new` is the position of the first message that is ready and not aside.
    pub(super) fn next(&mut self, first_new: Option<u64>, now: Instant) -> Step {
        self.search.take_if(|search| first_new > Some(search.through));
        let mut may_write = first_new.is_some() && !self.aside.is_full();
        let mut round_at = None;
        if let Some(oldest) = self.aside.unexplained_after(0) {
            if let Some(step) = self.next_in_round(oldest, may_write, now) {
                return step;
            }
            (may_write, round_at) = (false, self.rounds.next_at);
        }
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        // With several postponed messages, retries would otherwise take all the time between two new messages.
        let busy_until = self.deadline.busy_until().filter(|_| self.aside.postponed() > 1);
        let allowed_at = busy_until.map(|until| self.retry_at.map_or(until, |at| at.min(until)));
        let next_due = self.aside.next_due().map(|due| allowed_at.map_or(due, |at| at.max(due)));
        if is_due(next_due) && (!may_write || is_due(self.retry_at)) {
            return Step::Retry(self.aside.due(now, self.size.limit()));
        }
        if !may_write {
            self.rounds.has_tried_oldest = false;
            return Step::Wait(round_at.into_iter().chain(next_due).min());
        }
        let Some(search) = &self.search else { return Step::Write { messages: self.size.limit(), through: u64::MAX } };
        // If the first half has passed, the second would fail as a whole.
        let halves = self.expects_refusals(now) && search.cause != Cause::Outage;
        let messages = if halves { search.messages.div_ceil(2).max(1) } else { usize::MAX };
        Step::Write { messages: messages.min(self.size.limit()), through: search.through }
    }

    fn next_in_round(&mut self, oldest: u64, may_write: bool, now: Instant) -> Option<Step> {
        let rounds = &mut self.rounds;
        let may_probe = may_write && rounds.probes_left > 0;
        if may_probe && (rounds.has_tried_oldest || rounds.missed_probes > 1) {
            Some(Step::Write { messages: 1, through: u64::MAX })
        } else if let Some(position) = rounds.revisit.take().filter(|position| self.aside.contains(*position)) {
            Some(Step::Retry(vec![position]))
        } else {
            (may_probe || rounds.next_at.is_none_or(|at| at <= now)).then(|| Step::Retry(vec![oldest]))
        }
    }

    /// Records the result of a `Step::Write`.
    pub(super) fn written(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        self.retry_at.get_or_insert(now);
        self.measure(attempt, now);
        let unfinished: Vec<&Tried> = attempt.messages.iter().filter(|tried| tried.fate == Fate::Unfinished).collect();
        let last_passed = attempt.messages.iter().rfind(|tried| tried.fate == Fate::Passed).map(|tried| tried.position);
        let (Some(cause), Some(first), Some(last)) = (attempt.cause, unfinished.first(), unfinished.last()) else {
            self.finished(attempt, last_passed.is_some(), now);
            return Decision::Continue;
        };
        if cause == Cause::Deferred {
            unfinished.iter().for_each(|tried| self.defer(tried.position, tried.entry(), now));
            self.search = None;
            self.finished(attempt, last_passed.is_some(), now);
            return Decision::Report;
        }
        if self.answers_in_order && cause.may_be_the_message() && last_passed > Some(first.position) {
            // The later messages have served as probes.
            for tried in unfinished.iter().take_while(|tried| Some(tried.position) < last_passed) {
                self.aside.insert(tried.position, Turn::AfterSuccess, tried.entry());
            }
            self.search = None;
            self.success(now);
            return Decision::Continue;
        }
        self.search = Some(Search { through: last.position, messages: unfinished.len(), cause });
        self.failed(attempt, cause, unfinished.len(), now)
    }

    fn measure(&mut self, attempt: &Attempt, now: Instant) {
        match attempt.cause {
            None if attempt.messages.iter().any(|tried| tried.fate == Fate::Passed) => self.deadline.passed(attempt.took, now),
            Some(Cause::TimedOut) if !attempt.is_abandoned => {
                self.deadline.timed_out(attempt.took, now);
                self.retry_at = Some(now + attempt.took * NEW_PER_RETRY);
            }
            _ => {}
        }
    }

    fn finished(&mut self, attempt: &Attempt, has_passed: bool, now: Instant) {
        let finished = || attempt.messages.iter().filter(|tried| tried.fate != Fate::Unfinished);
        let is_searching = self.search.as_ref().is_some_and(|search| search.cause != Cause::Slow) && !self.answers_in_order;
        self.size.passed(attempt.messages.len(), attempt.took, is_searching);
        if let Some(mut search) = self.search.take() {
            search.messages = search.messages.saturating_sub(finished().count());
            if !has_passed && search.cause == Cause::Refused {
                self.refused_at = Some(now);
                self.size.found();
            } else if finished().all(|tried| tried.position < search.through) {
                self.search = Some(search);
            } else if search.cause != Cause::Outage {
                self.size.found_none();
                if search.cause.may_be_the_message() {
                    self.recovery(now);
                }
            }
        }
        if has_passed {
            self.success(now);
        }
    }

    fn failed(&mut self, attempt: &Attempt, cause: Cause, unfinished: usize, now: Instant) -> Decision {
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
        let repeats_max = if cause == Cause::Busy { REPEATS_IF_BUSY } else { REPEATS };
        let repeats = self.repeats < repeats_max && !is_probe && !self.expects_refusals(now);
        let [tried] = attempt.messages.as_slice() else {
            if self.answers_in_order {
                self.size.set(1);
            } else if repeats && cause != Cause::Refused {
                self.repeats += 1;
                return Decision::Pause;
            } else if !is_timeout {
                self.size.set(unfinished.div_ceil(2));
            }
            return Decision::Continue;
        };
        if cause == Cause::Likely && !is_probe {
            self.search = None;
            self.aside.insert(tried.position, Turn::Alone(now), tried.entry());
            return Decision::Continue;
        }
        self.evidence.failure();
        self.contrasted.clear();
        if repeats {
            self.repeats += 1;
            return Decision::Pause;
        }
        self.search = None;
        self.size.found();
        self.aside.insert(tried.position, Turn::AfterSuccess, tried.entry());
        if is_probe {
            let is_slow = is_timeout || attempt.took > SLOW_PROBE;
            self.rounds.probes_left = if is_slow { 0 } else { self.rounds.probes_left.saturating_sub(1) };
            self.rounds.next_at = self.rounds.next_at.map(|at| at + attempt.took);
            self.rounds.missed_probes = 0;
        } else {
            self.begin_round(tried.position, now);
        }
        Decision::Continue
    }

    /// Records the result of a `Step::Retry`.
    pub(super) fn retried(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        let mut decision = Decision::Continue;
        self.measure(attempt, now);
        for tried in &attempt.messages {
            let Some((turn, entry)) = self.aside.remove(tried.position) else { continue };
            let is_deferred = matches!(turn, Turn::Together(_));
            if turn != Turn::AfterSuccess {
                self.retry_at = Some(now + attempt.took * NEW_PER_RETRY);
            }
            match (tried.fate, attempt.cause) {
                (Fate::Passed, _) if !is_deferred => {
                    self.recovery(now);
                    self.success(now);
                    if entry.is_postponed {
                        self.deadline.end();
                    }
                    // The end of a refusal of this one message says nothing about the others.
                    if !entry.score.failed_between_successes() && self.aside.release(entry.is_postponed) {
                        (self.search, decision) = (None, Decision::Rewind);
                    }
                }
                (Fate::Passed | Fate::LeftOut, _) => {}
                (Fate::Unfinished, _) if attempt.is_abandoned => {
                    self.refused_at = Some(now);
                    self.aside.insert(
                        tried.position,
                        Turn::Alone(now + self.pause_range.0),
                        Entry { is_postponed: true, ..entry },
                    );
                }
                (Fate::Unfinished, None) => self.aside.insert(tried.position, turn, entry),
                (Fate::Unfinished, Some(cause)) if is_deferred || cause == Cause::Deferred => {
                    self.defer(tried.position, entry, now);
                    decision = if cause == Cause::Deferred { Decision::Report } else { Decision::Pause };
                }
                (Fate::Unfinished, Some(Cause::Outage | Cause::Slow)) => {
                    let turn = if turn == Turn::AfterSuccess { turn } else { Turn::Alone(now + self.pause_range.1) };
                    self.aside.insert(tried.position, turn, entry);
                    decision = Decision::Pause;
                }
                (Fate::Unfinished, Some(cause)) => decision = self.failed_again(tried.position, turn, entry, cause, now),
            }
        }
        if decision == Decision::Pause {
            self.outage();
        }
        decision
    }

    fn failed_again(&mut self, position: u64, turn: Turn, mut entry: Entry, cause: Cause, now: Instant) -> Decision {
        if turn == Turn::AfterSuccess && !self.evidence.is_up() {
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
        let finding = self.evidence.weigh(&mut entry.score, cause, others_fail);
        match finding {
            Finding::AtFault => return Decision::Drop,
            Finding::Contrast => {
                self.refused_at = Some(now);
                self.contrasted.push(position);
            }
            Finding::Nothing | Finding::Repeated => {}
        }
        let backs_off = finding == Finding::Nothing || cause == Cause::Busy;
        entry.pause = if backs_off { self.longer(entry.pause) } else { self.pause_range.0 };
        self.aside.insert(position, Turn::Alone(now + entry.pause), entry);
        if finding == Finding::Nothing { Decision::Report } else { Decision::Continue }
    }

    fn begin_round(&mut self, oldest: u64, now: Instant) {
        let doubled = PROBES.0.saturating_mul(2_u32.saturating_pow(self.rounds.count));
        self.rounds.probes_left = if self.expects_refusals(now) { PROBES.1 } else { doubled.min(PROBES.1) };
        self.rounds.next_at = Some(now + self.back_off());
        let rounds = &mut self.rounds;
        (rounds.count, rounds.has_tried_oldest) = (rounds.count.wrapping_add(1), true);
        if rounds.count.is_multiple_of(ROUNDS_PER_REVISIT) {
            let after = |position| self.aside.unexplained_after(position);
            rounds.revisit = after(rounds.revisited.max(oldest)).or_else(|| after(oldest));
            rounds.revisited = rounds.revisit.unwrap_or(0);
        }
    }

    fn success(&mut self, now: Instant) {
        self.evidence.success(now);
        for position in self.contrasted.drain(..) {
            if let Some(score) = self.aside.score(position) {
                score.add_failure_between_successes();
            }
        }
        (self.pause, self.rounds) = (self.pause_range.0, Rounds::default());
        if self.search.is_none() {
            self.repeats = 0;
        }
    }

    fn recovery(&mut self, now: Instant) {
        self.evidence.recovery(now);
        self.contrasted.clear();
        self.refused_at = None;
    }

    fn defer(&mut self, position: u64, mut entry: Entry, now: Instant) {
        entry.pause = self.longer(entry.pause);
        self.aside.insert(position, Turn::Together(now + entry.pause), entry);
    }

    fn longer(&self, pause: Duration) -> Duration {
        (pause * 2).min(self.pause_range.1.max(ASIDE_PAUSE_MAX)).max(self.pause_range.0)
    }
}

impl Tried {
    fn entry(&self) -> Entry {
        Entry { received_at_ms: self.received_at_ms, ..Entry::default() }
    }
}
