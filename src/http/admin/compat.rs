//! Released methods that the broker no longer calls.

use super::{Admin, BanTarget};

impl Admin {
    /// Removes an operator's ban without waiting. The other nodes follow within a second.
    pub fn remove_operator_ban(&self, target: &BanTarget) -> bool {
        let removed = self.records.remove(&target.key());
        self.apply_records();
        removed
    }
}
