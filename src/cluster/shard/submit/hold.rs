//! Decides how long a node keeps unsent commands, so that they share a batch.
//!
//! An acknowledgement that nothing waits for is held for the next command. A message that its
//! leader would keep for the next round is held here instead, where it wakes no other thread. Any
//! other command releases all that are held.

/// The sender stops collecting within this time.
const COLLECT_MS_MAX: u64 = 10;

/// What a new command may wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delay {
    None,
    NextCommand { ms_max: u64 },
    NextRound,
}

/// The hold on one shard's unsent commands.
#[derive(Default)]
pub(super) struct Hold {
    /// Set while all unsent commands are held: when they must be sent.
    until_ms: Option<u64>,
    /// When the sender wakes by itself.
    timer_ms: Option<u64>,
    is_collecting: bool,
    /// A message was held since the last batch.
    has_messages: bool,
}

impl Hold {
    pub fn is_active(&self) -> bool {
        self.until_ms.is_some()
    }

    pub fn has_messages(&self) -> bool {
        self.has_messages
    }

    /// Adds a command. Returns whether the sender must wake to set its timer.
    pub fn add(&mut self, delay: Delay, is_first: bool, now_ms: u64) -> bool {
        let delay_ms = match delay {
            Delay::NextCommand { ms_max } => Some(ms_max),
            Delay::NextRound if self.is_collecting => Some(COLLECT_MS_MAX),
            Delay::NextRound | Delay::None => None,
        };
        let before_ms = if is_first {
            Some(u64::MAX)
        } else {
            self.until_ms
        };
        self.until_ms = before_ms.min(delay_ms.map(|ms| now_ms + ms));
        let Some(until_ms) = self.until_ms else {
            return false;
        };
        self.has_messages |= delay == Delay::NextRound;
        let wakes_in_time = self.timer_ms.is_some_and(|at_ms| at_ms <= until_ms)
            || (self.is_collecting && delay_ms >= Some(COLLECT_MS_MAX));
        self.until_ms != before_ms && !wakes_in_time
    }

    /// Releases the commands if they are due. `is_collecting` says whether messages may wait.
    pub fn release_due(&mut self, is_collecting: bool, now_ms: u64) {
        self.is_collecting = is_collecting;
        let may_wait = is_collecting || !self.has_messages;
        self.until_ms = self
            .until_ms
            .filter(|until_ms| may_wait && *until_ms > now_ms);
    }

    /// Returns how long the sender sleeps, which is at most `ms_max`. `None` is without a limit.
    pub fn start_timer(&mut self, ms_max: Option<u64>, now_ms: u64) -> Option<u64> {
        self.timer_ms = ms_max
            .map(|ms| now_ms + ms)
            .into_iter()
            .chain(self.until_ms)
            .min();
        self.timer_ms.map(|at_ms| at_ms.saturating_sub(now_ms))
    }

    /// The commands are put into a batch.
    pub fn end(&mut self) {
        self.until_ms = None;
        self.has_messages = false;
    }
}
