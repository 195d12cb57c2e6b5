//! The rule for a dead letter: a message has failed alone nine times while later ones pass.

use super::sink::Cause;

const ATTEMPTS: u32 = 9;
/// For a message that hangs or is known to end the connection, because each attempt costs more.
const COSTLY_ATTEMPTS: u32 = 5;
/// A system is flapping from its second recovery until this many writes have passed without one.
/// It refuses good messages too, so a message then gets as many attempts, each after a success.
const FLAPPING_WRITES: u32 = 30;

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
}

/// The failures of one message while others passed.
#[derive(Default)]
pub(super) struct Attempts {
    pub(super) count: u32,
    /// The system worked before and after one of them, so no outage explains it.
    pub(super) is_singled_out: bool,
    at_last: Successes,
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

    pub(super) fn has_passed_since(&self, attempts: &Attempts) -> bool {
        attempts.at_last.all != self.successes.all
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

    pub(super) fn is_dead_letter(&self, attempts: &Attempts, cause: Cause) -> bool {
        let limit = match cause {
            _ if self.is_flapping() => FLAPPING_WRITES,
            Cause::TimedOut | Cause::Likely => COSTLY_ATTEMPTS,
            _ => ATTEMPTS,
        };
        attempts.count >= limit
    }

    fn is_flapping(&self) -> bool {
        self.successes.all < self.flapping_until
    }
}
