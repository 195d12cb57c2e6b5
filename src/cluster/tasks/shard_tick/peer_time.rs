//! Asks the peers for the shards' time after a start.
//!
//! A node that leads before it has followed anybody would otherwise tell its downtime by its wall
//! clock. If that is ahead, stored messages, wills and sessions expire early.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::monotonic_ms;
use crate::protocol::control::Control;
use crate::raft::type_config::Voters;
use crate::replica::NodeId;
use crate::shard::Shard;
use crate::state::ClusterState;

use super::clock_sync::ROUND_TRIP_MAX;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Asks until every shard's time is measured, and lets this node lead once the answers are in.
pub(super) async fn run(node: &ClusterState) {
    let mut led_since: Vec<Option<Instant>> = vec![None; node.shards.len()];
    loop {
        for (shard, led_since) in node.shards.iter().zip(&mut led_since) {
            let has_leader = node
                .group_of(shard.id)
                .is_some_and(|group| group.view().reachable);
            *led_since = has_leader.then(|| led_since.unwrap_or_else(Instant::now));
            // Peers that are slow, or run an older release, do not hold up the shard.
            let is_late = led_since.is_some_and(|since| since.elapsed() > ROUND_TRIP_MAX);
            if shard.clock.is_measured() || is_late || nobody_knows(node, shard) {
                shard.clock.allow_leading();
            }
        }
        let Some(transport) = &node.transport else {
            return;
        };
        if node
            .shards
            .iter()
            .all(|shard| shard.clock.may_lead() && shard.clock.is_measured())
        {
            return;
        }
        for peer in transport.peers() {
            if node
                .shards
                .iter()
                .any(|shard| !shard.clock.reported_by.lock().contains(&peer.id))
            {
                transport.send_control(
                    peer.id,
                    Control::AskShardTimes {
                        sent_ms: monotonic_ms(),
                    },
                );
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether there is no better source than the wall clock: the shard is new, or a majority of its
/// voters have not measured its time.
fn nobody_knows(node: &ClusterState, shard: &Shard) -> bool {
    if node.transport.is_none() || shard.state.read().last_at_ms() == 0 {
        return true;
    }
    let Some(group) = node.group_of(shard.id) else {
        return false;
    };
    let voters: BTreeSet<NodeId> = group.membership().voters().collect();
    let reported = shard.clock.reported_by.lock();
    voters
        .iter()
        .filter(|voter| **voter == node.id || reported.contains(voter))
        .count()
        * 2
        > voters.len()
}

pub(crate) fn on_request(node: &ClusterState, from: NodeId, sent_ms: u64) {
    let Some(transport) = &node.transport else {
        return;
    };
    let times_ms = node
        .shards
        .iter()
        .map(|shard| shard.clock.measured_ms())
        .collect();
    transport.send_control(from, Control::ShardTimes { sent_ms, times_ms });
}

pub(crate) fn on_response(
    node: &ClusterState,
    from: NodeId,
    sent_ms: u64,
    times_ms: &[Option<u64>],
) {
    let is_precise = |round_trip_ms: &u64| Duration::from_millis(*round_trip_ms) <= ROUND_TRIP_MAX;
    let Some(round_trip_ms) = monotonic_ms().checked_sub(sent_ms).filter(is_precise) else {
        return;
    };
    // A node of another cluster has another time.
    if node.meta.member(from).is_none() {
        return;
    }
    for (shard, at_ms) in node.shards.iter().zip(times_ms) {
        if let Some(at_ms) = at_ms.filter(|_| !shard.clock.is_measured()) {
            shard.clock.follow(at_ms);
            shard.clock.limit(at_ms.saturating_add(round_trip_ms));
            shard.clock.allow_leading();
        }
        shard.clock.reported_by.lock().insert(from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::encode;

    #[test]
    fn the_encodings_are_fixed() {
        assert_eq!(
            encode(&Control::AskShardTimes { sent_ms: 9 }).unwrap(),
            [1, 22, 9]
        );
        assert_eq!(
            encode(&Control::ShardTimes {
                sent_ms: 9,
                times_ms: vec![None, Some(7)]
            })
            .unwrap(),
            [1, 23, 9, 2, 0, 1, 7]
        );
    }
}
