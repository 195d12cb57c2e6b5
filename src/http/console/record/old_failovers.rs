//! The failovers from before cluster version 9, which have no replicated record. Each node has saved
//! its own view, so it merges that with the views of its peers.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use troupemq_cluster::{Cluster, MemberStatus};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::addon::cluster_events::{self as recorded, Cause, PreviousRun};

use super::timeline::{FAILOVERS_MAX, Failover, FailoverCause};
use super::{Recorder, Timestamp};

const ASK_EVERY: Duration = Duration::from_secs(1);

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

    /// Whether `other` is only this failover as its node saw it. A node that is cut off or frozen
    /// sees its peers leave.
    fn explains(&self, other: &Self) -> bool {
        let is_unconfirmed = self.declared_dead_at.is_some()
            && other.cause == FailoverCause::Lost
            && other.declared_dead_at.is_none();
        self.node == other.observer
            && other.node != other.observer
            && self.node != self.observer
            && !self.majority_lost
            && self.overlaps(other)
            && (other.majority_lost || is_unconfirmed)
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

    /// Adds the time in which this node did not run, unless the cluster records that.
    pub(super) fn add_own_outage(&self, cluster: &Cluster, previous: PreviousRun) {
        if !cluster.has_opened_old_data() {
            return;
        }
        let mut outage = recorded::Failover::default();
        outage.name = cluster.status().node_name;
        outage.observer.clone_from(&outage.name);
        outage.incarnation = previous.incarnation;
        outage.started_ms = previous.ended_ms;
        outage.returned_ms = Some(clock::wall_ms());
        outage.clients.is_incomplete = true;
        if previous.has_stopped {
            outage.cause = Cause::Stopped;
        }
        merge(
            &mut self.old_failovers.lock(),
            vec![Failover::from(&outage)],
        );
    }
}

/// Asks each peer for its old failovers, until it has answered.
pub(super) async fn collect(recorder: Arc<Recorder>) {
    let Some(cluster) = recorder.context.node().cluster() else {
        return;
    };
    let collecting = async {
        let mut collected = BTreeSet::from([cluster.node()]);
        loop {
            let mut members = cluster.members();
            members.retain(|it| !collected.contains(&it.id));
            // Until the node is ready, it may not know the members.
            if cluster.has_been_ready() && members.is_empty() {
                return;
            }
            for peer in members.iter().filter(|it| it.connected) {
                if let Some(failovers) = recorder.old_failovers_of(peer.id).await {
                    merge(&mut recorder.old_failovers.lock(), failovers);
                    collected.insert(peer.id);
                }
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let stopping = recorder.context.stopping();
    stopping.run_until_cancelled(collecting).await;
}

/// Keeps one record of each failover, oldest first. All nodes choose the same one.
pub(super) fn merge(known: &mut Vec<Failover>, more: Vec<Failover>) {
    let mut all = std::mem::take(known);
    all.extend(more);
    all.sort_by_cached_key(|it| {
        (
            it.majority_lost,
            it.observer == it.node,
            it.declared_dead_at.is_none(),
            it.is_open(),
            // A release before 0.4.0 has counted the clients.
            Reverse((it.clients.disconnected, it.clients.reconnected)),
            it.observer.clone(),
            it.started_at,
            Reverse(it.leadership.len() + it.leadership_regained.len()),
            it.end_ms(),
        )
    });
    for failover in &all {
        if !known.iter().any(|it| it.is_same(failover))
            && !all.iter().any(|it| it.explains(failover))
        {
            known.push(failover.clone());
        }
    }
    known.sort_by_key(|it| it.started_at);
    known.drain(..known.len().saturating_sub(FAILOVERS_MAX));
}

/// Ends an entry whose node returned or was removed while its observer did not run.
fn close(open: &mut Failover, members: &[MemberStatus], now: Timestamp) {
    match members.iter().find(|member| member.name == open.node) {
        None => open.removed_at = Some(now),
        Some(it) if it.alive && it.connected && !it.draining => open.returned_at = Some(now),
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(node: &str, observer: &str, from_ms: u64, to_ms: u64) -> Failover {
        Failover {
            node: node.to_owned(),
            observer: observer.to_owned(),
            started_at: Timestamp(from_ms),
            returned_at: Some(Timestamp(to_ms)),
            ..Failover::from(&recorded::Failover::default())
        }
    }

    fn dead(failover: Failover) -> Failover {
        Failover {
            declared_dead_at: Some(failover.started_at),
            ..failover
        }
    }

    #[test]
    fn each_failover_has_one_record_in_whatever_order_the_views_arrive() {
        let drain = |from_ms| Failover {
            cause: FailoverCause::Drained,
            ..seen("a", "b", from_ms, from_ms + 5)
        };
        let cut_off = Failover {
            majority_lost: true,
            ..seen("a", "c", 101, 109)
        };
        let expected = [drain(10), drain(20), dead(seen("c", "a", 100, 110))];
        let mut views = expected.to_vec();
        // Other clocks, and the lost node's view of its peer.
        views.extend([
            dead(seen("c", "b", 500, 510)),
            seen("c", "c", 0, 1),
            cut_off,
        ]);
        for _ in 0..views.len() {
            views.rotate_left(1);
            let mut known = Vec::new();
            for view in views.iter().chain(&views) {
                merge(&mut known, vec![view.clone()]);
            }
            assert_eq!(known, expected);
        }
    }
}
