//! The rule for a dead letter: while later messages pass, a message has timed out, or has failed
//! alone nine times. While good messages time out too, a timeout is a failure like any other.

use super::sink::Cause;

const ATTEMPTS: u32 = 9;
/// A system is flapping from its second recovery until this many writes have passed without one.
/// It refuses good messages too, so a message then gets as many attempts, each after a success.
pub(super) const FLAPPING_WRITES: u32 = 30;

#[derive(Clone, Copy, Default)]
struct Successes {
    all: u64,
    /// Those that followed another success.
    consecutive: u64,
}

/// The recent results of the external system.
#[derive(Default)]
pub(super) struct Results {
    /// Whether the last new message has passed.
    pub(super) is_up: bool,
    successes: Successes,
    /// Up to these numbers of successes, a recovery is recent and the system is flapping.
    recovering_until: u64,
    flapping_until: u64,
    /// Up to this number, good messages are known to time out too.
    random_timeouts_until: u64,
}

/// The failures of one message while others passed.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) count: u32,
    /// The system worked before and after one of them, so no outage explains it.
    pub(super) is_singled_out: bool,
    at_last: Successes,
    /// The number of successes at the first of its consecutive timeouts.
    at_timeout: Option<u64>,
}

impl Attempts {
    /// Whether the last failure was a timeout.
    pub(super) fn has_timed_out(&self) -> bool {
        self.at_timeout.is_some()
    }
}

impl Results {
    pub(super) fn success(&mut self) {
        self.successes.all += 1;
        self.successes.consecutive += u64::from(self.is_up);
        self.is_up = true;
    }

    /// Messages have passed that had failed before.
    pub(super) fn recovery(&mut self) {
        self.is_up = false;
        let until = self.successes.all + u64::from(FLAPPING_WRITES);
        if self.successes.all < std::mem::replace(&mut self.recovering_until, until) {
            self.flapping_until = until;
        }
    }

    /// Messages have passed that had timed out before.
    pub(super) fn passed_after_timeout(&mut self) {
        self.random_timeouts_until = self.successes.all + u64::from(FLAPPING_WRITES);
    }

    pub(super) fn has_passed_since(&self, attempts: &Attempts) -> bool {
        attempts.at_last.all != self.successes.all
    }

    /// Call this for each attempt that leaves the message unfinished.
    pub(super) fn failure(&self, attempts: &mut Attempts, cause: Option<Cause>) {
        let first = attempts.at_timeout.unwrap_or(self.successes.all);
        attempts.at_timeout = (cause == Some(Cause::TimedOut)).then_some(first);
    }

    /// Counts a failure unless an outage may explain it, and returns whether it has. With
    /// `is_own`, the caller has another sign that the message is the cause.
    pub(super) fn count(&self, attempts: &mut Attempts, is_own: bool) -> bool {
        let last = attempts.at_last;
        attempts.is_singled_out |= last.all > 0 && last.consecutive != self.successes.consecutive;
        let counts = if self.is_flapping() {
            (self.is_up || is_own) && self.has_passed_since(attempts)
        } else {
            let is_steady = self.successes.all >= self.recovering_until;
            self.is_up || is_own || (attempts.is_singled_out && is_steady)
        };
        if counts {
            attempts.count += 1;
            attempts.at_last = self.successes;
        }
        counts
    }

    /// `is_own` is that of [`Self::count`].
    pub(super) fn is_dead_letter(&self, attempts: &Attempts, cause: Cause, is_own: bool) -> bool {
        match cause {
            _ if self.is_flapping() => attempts.count >= FLAPPING_WRITES,
            Cause::TimedOut if self.successes.all < self.random_timeouts_until => {
                attempts.count >= ATTEMPTS
            }
            Cause::TimedOut | Cause::Likely if is_own => true,
            Cause::TimedOut => {
                let follows_success = |at| at < self.successes.all;
                self.is_up && attempts.at_timeout.is_some_and(follows_success)
            }
            _ => attempts.count >= ATTEMPTS,
        }
    }

    pub(super) fn is_flapping(&self) -> bool {
        self.successes.all < self.flapping_until
    }
}
