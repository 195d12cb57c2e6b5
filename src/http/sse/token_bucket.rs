//! Admits a number of events per second, with a burst of the same number.

pub(super) struct TokenBucket {
    per_second: u64,
    /// Thousandths of a token.
    level: u64,
    filled_ms: u64,
}

impl TokenBucket {
    pub(super) fn new(per_second: u32) -> Self {
        Self { per_second: per_second.into(), level: u64::from(per_second) * 1000, filled_ms: 0 }
    }

    pub(super) fn take(&mut self, mono_ms: u64) -> bool {
        let added = mono_ms.saturating_sub(self.filled_ms).saturating_mul(self.per_second);
        self.filled_ms = self.filled_ms.max(mono_ms);
        self.level = self.level.saturating_add(added).min(self.per_second * 1000);
        let has_token = self.level >= 1000;
        if has_token {
            self.level -= 1000;
        }
        has_token
    }
}
