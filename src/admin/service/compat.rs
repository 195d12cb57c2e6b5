//! Released methods that the broker no longer calls.

use troupemq_core::replica::access::SHARD;

use super::bans::store::removal;
use super::{Admin, BanTarget};

impl Admin {
    /// Removes an operator's ban without waiting. All nodes follow within a second.
    pub fn remove_operator_ban(&self, target: &BanTarget) -> bool {
        let existed = self.has_ban(target);
        let key = target.key();
        self.records.remove(&key);
        self.apply_records();
        if let Ok(Some(text)) = self.access_record("", &key) {
            let cluster = self.cluster.clone();
            let command = removal(&key, &text).into();
            self.runtime
                .spawn(async move { cluster.submit(SHARD, command).await });
        }
        existed
    }
}
