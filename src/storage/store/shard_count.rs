//! Lets a node without data take the number of shards from its peers.
//!
//! The stores of an open `Storage` never change, so the new number takes a restart.

use super::{Backend, Storage};

impl Storage {
    /// Declares that no number of shards is configured.
    #[must_use]
    pub fn following_peers(mut self) -> Self {
        self.follows_peers = true;
        self
    }

    /// Whether the number is neither configured nor fixed by a cluster, a bootstrap vote or the log.
    pub fn may_adopt_shards(&self) -> bool {
        let identity = self.identity();
        // A joining node can store entries before the cluster id. `with_shards` keeps their number.
        let has_log = matches!(&self.backend, Backend::File(files) if files.wal.last_batch() > 0);
        self.follows_peers
            && identity.cluster_id.is_none()
            && identity.promised_to.is_none()
            && !has_log
    }

    /// Asks for a restart with this number, if the node may adopt it. Returns whether it may.
    pub fn adopt_shards(&self, shards: u16) -> bool {
        if !self.may_adopt_shards() {
            return false;
        }
        let shards = self.adopted_shards.get_or_init(|| shards);
        self.restart.get_or_init(|| {
            format!(
                "this node has no data, and must restart to adopt its peers' number of shards, which is {shards}"
            )
        });
        true
    }

    /// The number that `adopt_shards` has accepted.
    pub fn adopted_shards(&self) -> Option<u16> {
        self.adopted_shards.get().copied()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Mode;
    use crate::store::ShardCount;

    fn empty() -> Storage {
        Storage::open(Path::new(""), Mode::InMemory, "node", 1_u16, 0).unwrap()
    }

    #[test]
    fn only_a_node_without_a_setting_a_vote_or_a_cluster_adopts_a_number() {
        let has_voted = empty().following_peers();
        has_voted.set_bootstrap_vote(Some("other")).unwrap();
        let member = empty().following_peers();
        member.set_cluster_id("cluster", false).unwrap();
        for storage in [empty(), has_voted, member] {
            assert!(!storage.adopt_shards(3) && storage.restart_reason().is_none());
        }
        let storage = empty().following_peers();
        assert!(storage.adopt_shards(3) && storage.restart_reason().is_some());
        assert_eq!(storage.adopted_shards(), Some(3));
    }

    #[test]
    fn a_node_adopts_a_number_only_if_its_directory_can_be_opened_with_it() {
        for has_log in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let open =
                |shards: ShardCount| Storage::open(dir.path(), Mode::File, "node", shards, 0);
            let storage = open(ShardCount::StoredOr(1)).unwrap();
            if has_log {
                let vote = bytes::Bytes::from_static(b"vote");
                storage.log(0).unwrap().save_vote(vote).unwrap();
            }
            drop(storage);
            let storage = open(ShardCount::StoredOr(1)).unwrap().following_peers();
            assert_eq!(storage.adopt_shards(3), !has_log);
            drop(storage);
            assert_eq!(open(ShardCount::Exactly(3)).is_ok(), !has_log);
        }
    }
}
