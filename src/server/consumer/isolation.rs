//! Chooses a consumer's next write, so that a refused message does not hold up the others.
//!
//! A failed write is repeated, and then split until one message fails alone. That message goes
//! aside, and `Rounds` tries later ones until one passes. The message is then retried between the
//! other writes, or beside them by `Hangs`, until it passes or `Results` makes it a dead letter.
//!
//! This module performs no I/O and reads no clock.

use std::time::Duration;

use tokio::time::Instant;

use super::aside::{Aside, Entry, Turn};
use super::attempts::{FLAPPING_WRITES, Results};
use super::batch_size::BatchSize;
use super::hangs::Hangs;
use super::rounds::Rounds;
use super::sink::Cause;

/// Unchanged repetitions of a failed write before it is split.
const REPEATS: u32 = 2;
/// A probe that passes breaks the order, and several connections in a row can be lost by chance.
const REPEATS_IF_DISCONNECTED: u32 = 5;
const REPEATS_IF_BUSY: u32 = 6;
/// For this long after a refused or hanging message, more are expected.
pub(super) const RECENT: Duration = Duration::from_secs(60);
/// While new messages wait, they get this many times the duration of a retry.
pub(super) const NEW_PER_RETRY: u32 = 9;
/// The longest pause of a message that is aside, unless the consumer's own is longer.
const ASIDE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A timeout that is reported faster than this costs no more than any other failure.
const HANG_MIN: Duration = Duration::from_millis(100);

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
    /// It was rejected, and stays queued because the dead letters are full.
    Kept,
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
    /// The write exceeded its deadline, which is the cause `TimedOut`.
    pub(super) is_abandoned: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Continue,
    /// Report the failure, and continue.
    Report,
    /// Report the failure, and write nothing for [`Isolation::back_off`].
    Pause,
    /// The write's only message is a dead letter. It stays aside until [`Isolation::forget`].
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

pub(super) struct Isolation {
    pause_range: (Duration, Duration),
    pause: Duration,
    writes: Writes,
    size: BatchSize,
    aside: Aside,
    pub(super) hangs: Hangs,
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
            aside: Aside::default(),
            hangs: Hangs::default(),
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
        self.aside.remove(position);
        self.hangs.forget(position);
    }

    /// Whether the next write would not grow by waiting for more than these messages.
    pub(super) fn is_enough(&self, messages: usize) -> bool {
        self.search.is_some() || messages >= self.size.limit()
    }

    pub(super) fn expects_refusals(&self, now: Instant) -> bool {
        !self.hangs.is_empty() || self.refused_at.is_some_and(|at| now < at + RECENT)
    }

    fn shortest_deadline(&self, now: Instant) -> Option<Duration> {
        (self.writes == Writes::Concurrent).then(|| self.hangs.short_deadline(now, u32::MAX))?
    }

    /// The time after which a write that begins at `position` is abandoned.
    ///
    /// Probes get a short deadline, and so does the oldest message directly before them. The last
    /// probe of a round gets the one that the oldest message has missed in the round before. So a
    /// system that has become slower takes the oldest message first, unless that one hangs.
    pub(super) fn deadline(&self, position: u64, now: Instant) -> Option<Duration> {
        let (hangs, rounds) = (&self.hangs, &self.rounds);
        match self.aside.unexplained_after(0) {
            _ if self.writes != Writes::Concurrent => None,
            None => hangs.deadline(now, 0),
            Some(oldest) if oldest == position && rounds.is_before_probes => {
                hangs.short_deadline(now, 0)
            }
            Some(oldest) if oldest == position => hangs.deadline(now, 0),
            _ if self.aside.contains(position) || rounds.is_last_probe() => hangs.deadline(now, 1),
            _ => hangs.short_deadline(now, rounds.failed_probes()),
        }
    }

    /// Begins the retry of a postponed message, and returns its deadline.
    pub(super) fn begin_postponed(&mut self, position: u64) -> Option<Duration> {
        self.hangs.begin(position, self.results.is_up)
    }

    fn is_probing(&self) -> bool {
        self.aside.unexplained_after(0).is_some()
    }

    /// Returns the pause after a failure, and doubles the next.
    pub(super) fn back_off(&mut self) -> Duration {
        let next = (self.pause * 2).min(self.pause_range.1);
        std::mem::replace(&mut self.pause, next)
    }

    /// The external system is unusable, whatever the message.
    pub(super) fn outage(&mut self) -> Decision {
        self.results.is_up = false;
        self.rounds.has_tried_oldest = false;
        self.retry_at = None;
        Decision::Pause
    }

    /// `first_new` is the position of the first message that is ready and not aside.
    pub(super) fn next(&mut self, first_new: Option<u64>, now: Instant) -> Step {
        self.search
            .take_if(|search| first_new > Some(search.through));
        let has_new = first_new.is_some() && !self.aside.is_full();
        if let Some(step) = self.rounds.next(&self.aside, has_new, now) {
            return step;
        }
        let may_write = has_new && !self.is_probing();
        let is_due = |at: Option<Instant>| at.is_some_and(|at| at <= now);
        let next_due = self.aside.next_due();
        if is_due(next_due) && (!may_write || is_due(self.retry_at)) {
            return Step::Retry(self.aside.due(now, self.size.limit()));
        }
        if !may_write {
            self.rounds.has_tried_oldest = false;
            let round_at = self.rounds.next_at.filter(|_| self.is_probing());
            return Step::Wait(round_at.into_iter().chain(next_due).min());
        }
        let (mut messages, mut through) = (self.size.limit(), u64::MAX);
        if let Some(search) = &self.search {
            through = search.through;
            // If the first half has passed, the second would fail as a whole.
            if self.expects_refusals(now) && search.cause != Cause::Outage {
                messages = search.messages.div_ceil(2).clamp(1, messages);
            }
        }
        Step::Write { messages, through }
    }

    /// Records the result of a `Step::Write`.
    pub(super) fn written(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        self.retry_at.get_or_insert(now);
        self.measure(attempt, now);
        for tried in attempt.with(Fate::Kept) {
            self.keep(tried.position, tried.entry(now), now);
        }
        let unfinished = || attempt.with(Fate::Unfinished);
        let (Some(cause), Some(last)) = (attempt.cause, unfinished().next_back()) else {
            self.finished(attempt, now);
            return Decision::Continue;
        };
        self.search = None;
        if cause == Cause::Deferred {
            unfinished().for_each(|tried| self.defer(tried.position, tried.entry(now), now));
            self.finished(attempt, now);
            return Decision::Report;
        }
        let last_passed = attempt
            .with(Fate::Passed)
            .next_back()
            .map_or(0, |it| it.position);
        let overtaken = || unfinished().take_while(|tried| tried.position < last_passed);
        let is_in_order = self.writes == Writes::AnsweredInOrder;
        if is_in_order && cause.may_be_the_message() && overtaken().next().is_some() {
            // The later messages have served as probes.
            overtaken().for_each(|it| {
                self.aside
                    .insert(it.position, Turn::AfterSuccess, it.entry(now))
            });
            self.success();
            return Decision::Continue;
        }
        if is_in_order && cause == Cause::TimedOut {
            if attempt.has_passed() {
                self.success();
            }
            // The answers to later messages in the same write show whether these ones hang.
            if self.repeats < REPEATS && !self.is_probing() {
                self.size.set(usize::MAX);
                return self.repeat(now);
            }
        }
        self.search = Some(Search {
            through: last.position,
            messages: unfinished().count(),
            cause,
            is_only_late: attempt.is_abandoned,
        });
        self.failed(attempt, cause, now)
    }

    fn measure(&mut self, attempt: &Attempt, now: Instant) {
        if attempt.has_hung() {
            self.hangs
                .timed_out(attempt.took, attempt.messages.len(), now);
        } else if attempt.has_passed() {
            self.hangs.passed(attempt.took);
        }
    }

    fn finished(&mut self, attempt: &Attempt, now: Instant) {
        let is_searching = self.writes != Writes::AnsweredInOrder
            && self
                .search
                .as_ref()
                .is_some_and(|it| it.cause != Cause::Slow);
        let messages = attempt.messages.len();
        // A series of refused messages takes the fewest writes if each goes alone.
        if self.writes != Writes::Concurrent || attempt.has_passed() {
            self.size.passed(messages, attempt.took, is_searching);
        }
        if let Some(mut search) = self.search.take() {
            let mut finished = (attempt.messages.iter()).filter(|it| it.fate != Fate::Unfinished);
            search.messages = search.messages.saturating_sub(finished.clone().count());
            if !attempt.has_passed() && search.cause == Cause::Refused {
                self.refused_at = Some(now);
                self.size.found();
            } else if finished.all(|tried| tried.position < search.through) {
                self.search = Some(search);
            } else if search.cause != Cause::Outage {
                self.size.found_none();
                if self.writes == Writes::Concurrent && search.cause == Cause::TimedOut {
                    self.results.passed_after_timeout();
                }
                if search.cause.may_be_the_message() && !search.is_only_late {
                    self.recovery();
                }
            }
        }
        if attempt.has_passed() {
            self.success();
        }
    }

    fn failed(&mut self, attempt: &Attempt, cause: Cause, now: Instant) -> Decision {
        let is_timeout = matches!(cause, Cause::Slow | Cause::TimedOut);
        if is_timeout {
            self.size.timed_out(attempt.messages.len(), attempt.took);
        }
        let is_probe = self.is_probing();
        if cause.is_outage() {
            self.rounds.missed_probes += u32::from(is_probe);
            return self.outage();
        }
        let may_be_disconnected = cause == Cause::Unclear && self.writes == Writes::AnsweredInOrder;
        let is_expected = is_probe || self.expects_refusals(now);
        let repeats_max = match cause {
            _ if is_expected => may_be_disconnected.into(),
            Cause::Refused => 0,
            Cause::Busy => REPEATS_IF_BUSY,
            _ if may_be_disconnected && self.results.is_flapping() => FLAPPING_WRITES,
            _ if may_be_disconnected => REPEATS_IF_DISCONNECTED,
            _ => REPEATS,
        };
        let [tried] = attempt.messages.as_slice() else {
            if self.writes == Writes::AnsweredInOrder {
                self.size.set(1);
            } else if self.repeats < repeats_max {
                return self.repeat(now);
            } else if !is_timeout {
                self.size
                    .set(attempt.with(Fate::Unfinished).count().div_ceil(2));
            }
            return Decision::Continue;
        };
        let mut entry = tried.entry(self.repeating_since.unwrap_or(now));
        self.results.failure(&mut entry.attempts, Some(cause));
        if cause == Cause::Likely && !is_probe {
            self.search = None;
            self.aside.insert(tried.position, Turn::Alone(now), entry);
            return Decision::Continue;
        }
        self.results.is_up = false;
        if self.repeats < repeats_max {
            let pause = self.repeat(now);
            // With a pause for each, frequent refusals would stop the other messages.
            return if is_expected {
                Decision::Continue
            } else {
                pause
            };
        }
        self.search = None;
        self.repeats = 0;
        self.size.found();
        self.aside.insert(tried.position, Turn::AfterSuccess, entry);
        if is_probe {
            self.rounds.probe_failed(attempt);
            if is_timeout && self.rounds.is_last_probe() {
                self.hangs.interrupt(now);
            }
        } else {
            self.begin_round(now);
        }
        Decision::Continue
    }

    fn repeat(&mut self, now: Instant) -> Decision {
        self.repeats += 1;
        self.repeating_since.get_or_insert(now);
        Decision::Pause
    }

    /// Records the result of a `Step::Retry`, or of a postponed message's retry.
    pub(super) fn retried(&mut self, attempt: &Attempt, now: Instant) -> Decision {
        let mut decision = Decision::Continue;
        for &Tried { position, fate, .. } in &attempt.messages {
            let Some((turn, mut entry)) = self.aside.remove(position) else {
                continue;
            };
            self.results.failure(&mut entry.attempts, attempt.cause);
            let is_only_late = attempt.is_abandoned
                || (attempt.cause == Some(Cause::TimedOut) && self.hangs.is_inconclusive(position));
            let is_own = if turn == Turn::Postponed {
                self.hangs.end(position)
            } else {
                attempt.cause == Some(Cause::Likely) && self.repeats == 0 && !self.is_probing()
            };
            match turn {
                Turn::AfterSuccess => self.measure(attempt, now),
                Turn::Postponed if attempt.has_hung() => self.hangs.timed_out(attempt.took, 1, now),
                Turn::Postponed => {}
                _ => self.retry_at = Some(now + attempt.took * NEW_PER_RETRY),
            }
            let is_in_round = turn == Turn::AfterSuccess && !self.results.is_up;
            let is_deferred = matches!(turn, Turn::Together(_));
            match (fate, attempt.cause) {
                (Fate::Passed, _) if !is_deferred => decision = self.passed_again(turn, &entry),
                (Fate::Passed | Fate::LeftOut, _) => {}
                (Fate::Kept, _) => self.keep(position, entry, now),
                _ if is_only_late && !is_in_round => self.postpone(position, (turn, entry), now),
                (_, None) if is_deferred => self.aside.insert(position, turn, entry),
                (_, Some(Cause::Deferred)) => {
                    self.defer(position, entry, now);
                    decision = Decision::Report;
                }
                (_, Some(cause)) if !is_deferred && !cause.is_outage() => {
                    decision = if is_in_round {
                        self.failed_in_round(position, entry, now)
                    } else {
                        self.failed_again(position, entry, is_own, attempt, now)
                    };
                }
                _ => {
                    let later = Turn::Alone(now + self.pause_range.1);
                    match turn {
                        Turn::AfterSuccess => self.aside.insert(position, turn, entry),
                        Turn::Alone(_) => self.aside.insert(position, later, entry),
                        Turn::Together(_) => self.defer(position, entry, now),
                        Turn::Postponed => self.postpone(position, (turn, entry), now),
                    }
                    decision = self.outage();
                }
            }
        }
        decision
    }

    fn passed_again(&mut self, turn: Turn, entry: &Entry) -> Decision {
        // This retry ran beside the other writes, and may have begun before an outage.
        if turn == Turn::Postponed && !self.results.is_up {
            return Decision::Continue;
        }
        if self.writes == Writes::Concurrent && entry.attempts.has_timed_out() {
            self.results.passed_after_timeout();
        }
        // A message that has only missed deadlines may just be slow.
        if turn != Turn::Postponed || entry.attempts.count > 0 {
            self.recovery();
        }
        self.success();
        // The end of a refusal of this one message says nothing about the others.
        if turn == Turn::Postponed || entry.attempts.is_singled_out || !self.aside.release() {
            return Decision::Continue;
        }
        self.search = None;
        Decision::Rewind
    }

    fn failed_in_round(&mut self, position: u64, entry: Entry, now: Instant) -> Decision {
        self.aside.insert(position, Turn::AfterSuccess, entry);
        let is_oldest = self.aside.unexplained_after(0) == Some(position);
        self.rounds.has_tried_oldest |= is_oldest;
        if !is_oldest || self.rounds.is_before_probes {
            return Decision::Continue;
        }
        self.hangs.double_deadline();
        self.begin_round(now);
        // An outage may have ended while this attempt hung.
        self.rounds.has_tried_oldest = self.shortest_deadline(now).is_none();
        Decision::Report
    }

    /// `is_own` is that of [`Results::count`].
    fn failed_again(
        &mut self,
        position: u64,
        mut entry: Entry,
        is_own: bool,
        attempt: &Attempt,
        now: Instant,
    ) -> Decision {
        let cause = attempt.cause.unwrap_or(Cause::Unclear);
        let follows_success = self.results.is_up && self.results.has_passed_since(&entry.attempts);
        if follows_success {
            self.refused_at = Some(now);
        }
        let counts = self.results.count(&mut entry.attempts, is_own) && cause != Cause::Busy;
        if cause == Cause::Busy {
            entry.attempts.count = 0;
        } else if counts && self.results.is_dead_letter(&entry.attempts, cause, is_own) {
            self.keep(position, entry, now);
            return Decision::Drop;
        }
        entry.pause = self.longer(if counts { Duration::ZERO } else { entry.pause });
        if self.writes == Writes::Concurrent && attempt.has_hung() {
            self.aside.insert(position, Turn::Postponed, entry);
            self.hangs.repeat(position);
        } else {
            let turn = Turn::Alone(now + entry.pause);
            self.aside.insert(position, turn, entry);
        }
        if follows_success || counts {
            Decision::Continue
        } else {
            Decision::Report
        }
    }

    fn postpone(&mut self, position: u64, (turn, entry): (Turn, Entry), now: Instant) {
        self.aside.insert(position, Turn::Postponed, entry);
        if turn == Turn::Postponed {
            self.hangs.repeat(position);
        } else {
            self.hangs.postpone(position, now);
        }
    }

    fn begin_round(&mut self, now: Instant) {
        let next_at = now + self.back_off();
        let is_expected = self.expects_refusals(now);
        let deadline = self.shortest_deadline(now);
        self.rounds
            .begin(&self.aside, next_at, is_expected, deadline);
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

    /// Schedules the retry of a refused message, which finds out whether there is room for it among
    /// the dead letters or the system takes it now.
    fn keep(&mut self, position: u64, mut entry: Entry, now: Instant) {
        entry.is_kept = true;
        entry.attempts.is_singled_out = true;
        entry.pause = self.longer(entry.pause);
        self.aside
            .insert(position, Turn::Alone(now + entry.pause), entry);
    }

    fn longer(&self, pause: Duration) -> Duration {
        (pause * 2)
            .min(self.pause_range.1.max(ASIDE_PAUSE_MAX))
            .max(self.pause_range.0)
    }
}

impl Attempt {
    fn with(&self, fate: Fate) -> impl DoubleEndedIterator<Item = &Tried> + Clone {
        self.messages.iter().filter(move |tried| tried.fate == fate)
    }

    fn has_passed(&self) -> bool {
        self.with(Fate::Passed).next().is_some()
    }

    /// The write has waited for the sink's whole timeout.
    pub(super) fn has_hung(&self) -> bool {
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
