//! Tracks how far each peer has applied one shard, and the waiters that depend on it.

use std::collections::BTreeMap;

use crate::replica::NodeId;

/// One shard's ledger. A waiter `W` is released when all counted peers have applied its index.
pub(crate) struct Ledger<W> {
    applied: BTreeMap<NodeId, u64>,
    /// Waiters by index, each with its start time.
    waiting: BTreeMap<u64, Vec<(u64, W)>>,
}

impl<W> Default for Ledger<W> {
    fn default() -> Self {
        Self {
            applied: BTreeMap::new(),
            waiting: BTreeMap::new(),
        }
    }
}

impl<W> Ledger<W> {
    /// Adds a waiter. Returns false if all `peers` have already applied the index.
    pub(crate) fn wait(
        &mut self,
        index: u64,
        peers: &[NodeId],
        now_ms: u64,
        waiter: impl FnOnce() -> W,
    ) -> bool {
        let waits = self.floor(peers) < index;
        if waits {
            self.waiting
                .entry(index)
                .or_default()
                .push((now_ms, waiter()));
        }
        waits
    }

    /// Records a peer's position. An older report may arrive later over another route.
    pub(crate) fn applied(&mut self, peer: NodeId, index: u64) {
        let known = self.applied.entry(peer).or_default();
        *known = index.max(*known);
    }

    /// Resets a restarted peer's position. Indexes can go back after an operator accepts data loss.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.applied.remove(&peer);
    }

    /// Removes and returns the waiters whose index all `peers` have applied.
    pub(crate) fn release(&mut self, peers: &[NodeId]) -> Vec<W> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let later = match self.floor(peers).checked_add(1) {
            Some(next) => self.waiting.split_off(&next),
            None => BTreeMap::new(),
        };
        let released = std::mem::replace(&mut self.waiting, later);
        released
            .into_values()
            .flatten()
            .map(|(_, waiter)| waiter)
            .collect()
    }

    /// The peers that block the first waiter that started at or before `since_ms`.
    pub(crate) fn late(&self, peers: &[NodeId], since_ms: u64) -> Vec<NodeId> {
        let Some((index, _)) = self
            .waiting
            .iter()
            .find(|(_, waiters)| waiters.iter().any(|(at_ms, _)| *at_ms <= since_ms))
        else {
            return Vec::new();
        };
        peers
            .iter()
            .copied()
            .filter(|peer| self.of(*peer) < *index)
            .collect()
    }

    fn of(&self, peer: NodeId) -> u64 {
        self.applied.get(&peer).copied().unwrap_or(0)
    }

    /// The index that all `peers` have applied.
    pub(crate) fn floor(&self, peers: &[NodeId]) -> u64 {
        peers
            .iter()
            .map(|peer| self.of(*peer))
            .min()
            .unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [NodeId; 2] = [2, 3];

    fn waiting(indexes: &[u64]) -> Ledger<u64> {
        let mut ledger = Ledger::default();
        for index in indexes {
            assert!(ledger.wait(*index, &PEERS, *index, || *index));
        }
        ledger
    }

    #[test]
    fn a_waiter_is_released_when_the_last_peer_has_applied_its_index() {
        let mut ledger = waiting(&[5, 7, 9]);
        ledger.applied(2, 8);
        assert!(ledger.release(&PEERS).is_empty());
        ledger.applied(3, 7);
        assert_eq!(ledger.release(&PEERS), [5, 7]);
        ledger.applied(3, 20);
        assert!(ledger.release(&PEERS).is_empty());
        ledger.applied(2, 9);
        assert_eq!(ledger.release(&PEERS), [9]);
    }

    #[test]
    fn an_index_applied_everywhere_or_without_peers_does_not_wait() {
        let mut ledger = waiting(&[]);
        ledger.applied(2, 5);
        ledger.applied(3, 6);
        assert!(!ledger.wait(5, &PEERS, 0, || 5));
        assert!(ledger.wait(6, &PEERS, 0, || 6));
        assert!(!ledger.wait(7, &[], 0, || 7));
        assert!(!ledger.wait(6, &[3], 0, || 6));
    }

    #[test]
    fn removing_a_peer_releases_entries_that_waited_only_for_it() {
        let mut ledger = waiting(&[5, 6]);
        ledger.applied(2, 5);
        assert!(ledger.release(&PEERS).is_empty());
        assert_eq!(ledger.release(&[2]), [5]);
        assert_eq!(ledger.release(&[]), [6]);
    }

    #[test]
    fn an_older_applied_index_does_not_replace_a_newer_one() {
        let mut ledger = waiting(&[5]);
        ledger.applied(2, 5);
        ledger.applied(2, 3);
        ledger.applied(3, 5);
        assert_eq!(ledger.release(&PEERS), [5]);
    }

    #[test]
    fn the_applied_index_of_a_restarted_peer_is_forgotten() {
        let mut ledger = waiting(&[]);
        ledger.applied(2, 9);
        ledger.applied(3, 9);
        ledger.forget(2);
        assert!(
            ledger.wait(5, &PEERS, 0, || 5),
            "its indexes may have gone back"
        );
        ledger.applied(2, 5);
        assert_eq!(ledger.release(&PEERS), [5]);
    }

    #[test]
    fn late_are_the_peers_that_the_oldest_waiter_lacks() {
        let mut ledger = waiting(&[5, 7]);
        assert!(ledger.late(&PEERS, 4).is_empty());
        assert_eq!(ledger.late(&PEERS, 5), [2, 3]);
        ledger.applied(2, 6);
        assert_eq!(ledger.late(&PEERS, 5), [3]);
        assert_eq!(ledger.late(&PEERS, 7), [3]);
        ledger.applied(3, 6);
        assert_eq!(ledger.release(&PEERS), [5]);
        assert_eq!(ledger.late(&PEERS, 7), [2, 3]);
    }
}
