//! The failovers from before cluster version 9, which have no replicated record. Each node shows the
//! list that it has saved.

use troupemq_cluster::{Cluster, MemberStatus};
use troupemq_server::actor::mailbox::clock;

use super::timeline::{Failover, FailoverCause};
use super::{Recorder, Timestamp};

impl Failover {
    /// Whether two records describe the same failover. The end of an incarnation identifies one even
    /// if the clocks differ.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.node, self.incarnation) == (&other.node, other.incarnation)
            && ((self.ends_incarnation() && other.ends_incarnation()) || self.overlaps(other))
    }

    fn ends_incarnation(&self) -> bool {
        self.declared_dead_at.is_some()
            || (self.observer == self.node && self.cause != FailoverCause::Drained)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.started_at.0 <= other.end_ms() && other.started_at.0 <= self.end_ms()
    }
}

impl Recorder {
    /// Ends the failovers whose node is back.
    pub(super) fn update_old_failovers(&self, cluster: &Cluster) {
        let mut old = self.old_failovers.lock();
        for open in old.iter_mut().filter(|it| it.is_open()) {
            close(open, &cluster.members(), Timestamp(clock::wall_ms()));
        }
    }
}

/// Ends an entry whose node returned or was removed while its observer did not run.
fn close(open: &mut Failover, members: &[MemberStatus], now: Timestamp) {
    match members.iter().find(|member| member.name == open.node) {
        None => open.removed_at = Some(now),
        Some(it) if it.alive && it.connected && !it.draining => open.returned_at = Some(now),
        Some(_) => {}
    }
}
