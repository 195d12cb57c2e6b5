//! Decides which appends are committed before their flush.
//!
//! On a group's only member, a volatile entry need not wait for the disk: no other replica has it,
//! and a crash may lose it. But openraft keeps one watermark of flushed entries, so completing an
//! append also commits all earlier ones. A volatile append therefore completes early only while no
//! earlier append still needs its flush.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use troupemq_core::fault_injection::{InjectedFault, is_injected};

use super::type_config::{Entry, Payload};

#[derive(Debug, Default)]
pub(super) struct EarlyCommit {
    /// The index of the last membership entry appended since startup.
    changed_at: u64,
    /// The index of the entry that made this node the only member, according to openraft.
    pub(super) alone_since: Option<u64>,
    /// The number of live `RequiredFlush` values.
    required: Arc<AtomicUsize>,
}

/// When an append completes.
#[derive(Debug)]
pub(super) enum Completion {
    AtOnce,
    /// With `None` the append is volatile, and waits only because of an earlier one.
    AfterFlush(Option<RequiredFlush>),
}

/// Keeps later appends from completing early, until it is dropped after its flush.
#[derive(Debug)]
pub(super) struct RequiredFlush(Arc<AtomicUsize>);

impl EarlyCommit {
    /// Must be called for each append, in order.
    pub(super) fn completion(&mut self, entries: &[Entry]) -> Completion {
        if !(self.stays_alone(entries) && entries.iter().all(is_volatile)) {
            self.required.fetch_add(1, Ordering::Relaxed);
            Completion::AfterFlush(Some(RequiredFlush(Arc::clone(&self.required))))
        } else if self.required.load(Ordering::Acquire) == 0
            || is_injected(InjectedFault::CommitPastPendingFlush)
        {
            Completion::AtOnce
        } else {
            Completion::AfterFlush(None)
        }
    }

    /// Notes membership changes among new entries, which take effect at once. Returns whether this
    /// node is still the only member.
    fn stays_alone(&mut self, entries: &[Entry]) -> bool {
        self.changed_at = entries
            .iter()
            .filter(|entry| matches!(entry.payload, EntryPayload::Membership(_)))
            .map(RaftEntry::index)
            .fold(self.changed_at, u64::max);
        self.alone_since
            .is_some_and(|since| since >= self.changed_at)
    }
}

impl Drop for RequiredFlush {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Release);
    }
}

/// Whether a crash may lose the entry.
pub(super) fn is_volatile(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Normal(Payload::Shard(proposal)) => {
            proposal.batches.iter().all(|batch| batch.is_volatile)
        }
        EntryPayload::Normal(Payload::Meta(_) | Payload::Zones(_))
        | EntryPayload::Blank
        | EntryPayload::Membership(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use openraft::type_config::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::raft::type_config::{LogId, TypeConfig};
    use crate::replica::{Batch, Proposal};

    fn blank(index: u64) -> Entry {
        let leader = LeaderIdOf::<TypeConfig>::new(1, 1);
        Entry::new_blank(LogId::new(leader.to_committed(), index))
    }

    fn volatile(index: u64) -> Entry {
        let batch = Batch {
            node: 1,
            incarnation: 1,
            first_seq: index,
            commands: Arc::default(),
            is_volatile: true,
        };
        let proposal = Proposal {
            at_ms: 0,
            batches: vec![batch],
        };
        Entry {
            payload: EntryPayload::Normal(Payload::Shard(proposal.into())),
            ..blank(index)
        }
    }

    #[test]
    fn a_volatile_append_completes_early_only_after_each_required_flush() {
        let mut commit = EarlyCommit {
            alone_since: Some(0),
            ..EarlyCommit::default()
        };
        assert_matches!(commit.completion(&[volatile(1)]), Completion::AtOnce);
        let first = commit.completion(&[blank(2)]);
        let second = commit.completion(&[volatile(3), blank(4)]);
        drop(first);
        let behind = commit.completion(&[volatile(5)]);
        assert_matches!(behind, Completion::AfterFlush(None));
        drop(second);
        assert_matches!(commit.completion(&[volatile(6)]), Completion::AtOnce);
    }

    #[test]
    fn a_node_counts_as_alone_until_the_next_membership_entry() {
        let members = |index| Entry {
            payload: EntryPayload::Membership(openraft::Membership::default()),
            ..blank(index)
        };
        let mut commit = EarlyCommit::default();
        assert!(!commit.stays_alone(&[blank(4)]), "the members are unknown");
        commit.alone_since = Some(3);
        assert!(commit.stays_alone(&[blank(5)]));
        // A joining member gets all entries from this one on, even if `alone_since` is not updated
        // yet.
        assert!(!commit.stays_alone(&[blank(6), members(7)]));
        assert!(!commit.stays_alone(&[blank(8)]));
        commit.alone_since = Some(7);
        assert!(commit.stays_alone(&[blank(9)]));
    }
}
