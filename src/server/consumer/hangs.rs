//! Keeps messages that make the external system hang from delaying the others, if the sink allows
//! concurrent writes.
//!
//! After a timeout, writes are abandoned at a short deadline. A message that misses it alone while
//! another passes is *postponed*: its retries run beside the other writes. Only a retry that waits
//! for the sink's whole timeout makes a dead letter.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::isolation::RECENT;

pub(super) const CONCURRENT_MAX: usize = 128;
/// A deadline is this part of the time between two hanging messages, or at most of the timeout.
const DEADLINE_PART: u32 = 16;
const DEADLINE_MIN: Duration = Duration::from_millis(10);
/// A deadline is at least this many times the average duration of a success.
const DEADLINE_MARGIN: u32 = 8;
/// A first retry gets this part of the timeout, so that those of many messages end soon.
const FIRST_RETRY_PART: u32 = 4;
/// Before the first success, deadlines follow only a lone message's timeout of this length. A batch
/// may just be too large, and a part of a shorter timeout is too little for many working systems.
const FIRST_TIMEOUT_MIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Hangs {
    /// How long the last timeout took.
    timeout: Duration,
    timed_out_at: Option<Instant>,
    was_alone: bool,
    /// When the last message was postponed, and how long after the one before it.
    postponed: Option<(Instant, Duration)>,
    /// The moving average of a success's duration.
    average: Option<Duration>,
    /// One for each round since the last success. The system may only have become slower.
    doublings: u32,
    /// The postponed messages before their first retry, which may have been late by chance.
    untried: VecDeque<u64>,
    tried: VecDeque<u64>,
    successes: u64,
    /// The number of successes when each running retry began, or `None` if an outage was possible.
    running: BTreeMap<u64, Option<u64>>,
    /// The number of successes when the last retry began.
    last_began: u64,
    /// When retries may begin again after an interruption.
    resume_at: Option<Instant>,
}

impl Hangs {
    pub(super) fn is_empty(&self) -> bool {
        self.untried.is_empty() && self.tried.is_empty() && !self.is_running()
    }

    /// If this is false, the caller abandons the retries that it has begun.
    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn timed_out(&mut self, took: Duration, messages: usize, now: Instant) {
        self.timeout = took;
        self.was_alone = messages == 1;
        self.timed_out_at = Some(now);
    }

    pub(super) fn passed(&mut self, took: Duration) {
        self.average = Some((self.average.unwrap_or(took) * 7 + took) / 8);
        self.doublings = 0;
        self.successes += 1;
    }

    /// The deadline of a probe that follows `missed` others. It shrinks towards the system's usual
    /// time, so that a series of hanging messages is soon passed.
    pub(super) fn short_deadline(&self, now: Instant, missed: u32) -> Option<Duration> {
        self.timed_out_at
            .filter(|at| now < *at + self.timeout + RECENT)?;
        let interval = self
            .postponed
            .map_or(self.timeout, |(at, last)| last.max(now - at));
        let part = interval.min(self.timeout) / DEADLINE_PART;
        let deadline = match self.average {
            Some(average) => (part / missed.saturating_add(1)).max(average * DEADLINE_MARGIN),
            // The very first write may have hung. The doublings then find the system's latency.
            None if self.was_alone && self.timeout >= FIRST_TIMEOUT_MIN => part,
            None => return None,
        };
        self.below_timeout(deadline.max(DEADLINE_MIN))
    }

    /// The last `omitted` doublings do not apply.
    pub(super) fn deadline(&self, now: Instant, omitted: u32) -> Option<Duration> {
        let factor = 2_u32.saturating_pow(self.doublings.saturating_sub(omitted));
        self.below_timeout(self.short_deadline(now, 0)?.saturating_mul(factor))
    }

    fn below_timeout(&self, deadline: Duration) -> Option<Duration> {
        (deadline < self.timeout / 2).then_some(deadline)
    }

    pub(super) fn double_deadline(&mut self) {
        self.doublings = self.doublings.saturating_add(1);
    }

    pub(super) fn postpone(&mut self, position: u64, now: Instant) {
        let last = self.postponed.map(|(at, _)| at).or(self.timed_out_at);
        self.postponed = last.map(|last| (now, now - last));
        self.untried.push_back(position);
    }

    pub(super) fn repeat(&mut self, position: u64) {
        self.tried.push_back(position);
    }

    /// The message whose retry may begin. One that counts needs a success since the last began,
    /// because a good message could otherwise time out while hanging ones occupy all workers.
    pub(super) fn next(&self, now: Instant) -> Option<u64> {
        let has_worker = self.successes > self.last_began || !self.is_running();
        let next = (self.untried.front()).or(self.tried.front().filter(|_| has_worker));
        next.copied()
            .filter(|_| self.running.len() < CONCURRENT_MAX && self.resume_at <= Some(now))
    }

    /// Returns the time after which the retry is abandoned.
    pub(super) fn begin(&mut self, position: u64, is_up: bool) -> Option<Duration> {
        let is_first = self.untried.front() == Some(&position);
        self.forget(position);
        self.running
            .insert(position, is_up.then_some(self.successes));
        self.last_began = self.successes;
        is_first.then_some(self.timeout / FIRST_RETRY_PART)
    }

    /// Removes the message that [`Self::next`] has returned.
    pub(super) fn forget(&mut self, position: u64) {
        self.untried.pop_front_if(|next| *next == position);
        self.tried.pop_front_if(|next| *next == position);
    }

    /// Whether a running retry may have begun in an outage, so that its timeout proves nothing.
    pub(super) fn is_inconclusive(&self, position: u64) -> bool {
        self.running.get(&position) == Some(&None)
    }

    /// Ends a retry, and returns whether another write has passed meanwhile.
    pub(super) fn end(&mut self, position: u64) -> bool {
        let began = self.running.remove(&position).flatten();
        began.is_some_and(|began| self.successes > began)
    }

    /// Abandons all retries, because they may occupy all the system's workers. They begin again
    /// after one timeout.
    pub(super) fn interrupt(&mut self, now: Instant) {
        if self.is_running() {
            self.resume_at = Some(now + self.timeout);
            self.tried
                .extend(std::mem::take(&mut self.running).into_keys());
        }
    }
}
