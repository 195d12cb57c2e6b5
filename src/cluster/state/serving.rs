//! Gives the lease tracker of [`crate::visibility`] this node's present state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::clock::monotonic_ms;
use crate::protocol::control::{LeaderId, Progress};
use crate::replica::{NodeId, ShardId};
use crate::visibility::lag::behind_ms;
use crate::visibility::lease::Voters;
use crate::visibility::local::Local;
use crate::visibility::tracker::Tracker;

use super::ClusterState;

impl ClusterState {
    /// Brings the tracker up to date, and changes it.
    pub(crate) fn track<R>(&self, change: impl FnOnce(&mut Tracker) -> R) -> R {
        self.visibility.change(|tracker| {
            tracker.update(self.local());
            change(tracker)
        })
    }

    /// Asks a peer for a lease, and reports this node's phase to it.
    pub(crate) fn request_lease(&self, tracker: &Tracker, peer: NodeId) {
        let request = tracker.request(peer, self.visibility.is_link_whole(peer));
        self.visibility
            .send(peer, Progress::LeaseRequest(Box::new(request)));
    }

    /// Stops serving in this incarnation for good. The peers are notified, so that they need not
    /// wait for the end of the lease.
    pub(crate) fn resign(&self) {
        let Some(transport) = &self.transport else {
            return;
        };
        self.track(|tracker| {
            tracker.resign();
            transport
                .peer_ids()
                .into_iter()
                .for_each(|peer| self.request_lease(tracker, peer));
        });
    }

    /// This node's applied index per shard. Uses openraft's index if that is higher, as after a
    /// snapshot or restart. A dropped copy counts as 0.
    pub(crate) fn positions(&self) -> Vec<u64> {
        let of = |(shard, published): (u16, &AtomicU64)| match self.group_of(ShardId(shard)) {
            Some(group) if group.needs_snapshot() => 0,
            group => group
                .map_or(0, |group| group.applied_index())
                .max(published.load(Ordering::Acquire)),
        };
        (0..).zip(&self.visibility.applied).map(of).collect()
    }

    fn local(&self) -> Local {
        let group = self.meta_group();
        let incarnation = self.incarnation();
        let lease_ms = self.settings.serving_lease_ms();
        // The order matters: `members` must include this index and view, and the log must include
        // `members`.
        let meta_applied = group.applied_index();
        let view = group.view();
        let members = self.meta.members();
        let is_registered = members
            .iter()
            .any(|(id, own)| *id == self.id && own.alive && own.incarnation == incarnation);
        let peers = members.into_iter().filter(|(id, _)| *id != self.id);
        let (voters, meta_index) = group.read_metrics(|metrics| {
            (
                Arc::clone(&metrics.membership_config),
                metrics.last_log_index.unwrap_or(0),
            )
        });
        let now_ms = monotonic_ms();
        Local {
            id: self.id,
            now_ms,
            incarnation,
            is_registered,
            members: peers
                .map(|(id, member)| (id, (member.incarnation, member.alive)))
                .collect(),
            meta_applied,
            meta_index,
            meta_leader: view.leader.filter(|_| view.caught_up).map(|node| LeaderId {
                term: view.term,
                node,
            }),
            voters: Voters {
                id: voters
                    .log_id()
                    .map_or((0, 0), |id| (id.committed_leader_id().term, id.index())),
                sets: voters.membership().get_joint_config().clone(),
            },
            may_vote: group.may_vote(),
            lease_ms,
            applied: self.positions(),
            leaders: self
                .groups
                .iter()
                .filter(|group| group.shard().is_some())
                .map(|group| group.view().leader)
                .collect(),
            awaited: self.visibility.late_peers(now_ms),
            is_disk_slow: self.is_disk_slow(behind_ms(lease_ms), now_ms),
        }
    }

    /// A flush that was pending while this process was paused says nothing about the disk. It
    /// counts as a stall for `limit_ms` after its end, so no stall counts that soon after a pause.
    fn is_disk_slow(&self, limit_ms: u64, now_ms: u64) -> bool {
        const FLUSH_MS: u64 = 100;
        let was_paused = || {
            self.transport
                .as_ref()
                .is_some_and(|transport| transport.pauses.running_ms(now_ms) <= limit_ms + FLUSH_MS)
        };
        self.groups
            .iter()
            .any(|group| group.is_disk_slow(limit_ms, now_ms))
            && !was_paused()
    }
}
