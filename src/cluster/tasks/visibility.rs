//! The task that drives [`crate::visibility`]: it asks the peers for leases, answers their
//! requests, and submits the barrier of a catch-up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join_all};
use tokio::time::Instant;

use crate::env::clock::{aligned_deadline, sleep_until_aligned};
use crate::protocol::control::Progress;
use crate::protocol::lease::Phase;
use crate::replica::{Incarnation, NodeId, ShardId};
use crate::state::ClusterState;
use crate::tasks::shard_tick::clock_sync;
use crate::transport::Transport;
use crate::visibility::tracker::Tracker;

/// Interval of lease requests.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of checks while this node has a lease and catches up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Renews the lease and completes catch-ups until the node stops.
pub(crate) async fn run(node: Arc<ClusterState>) {
    let Some(transport) = &node.transport else {
        return;
    };
    let mut meta_changed = node.meta.watch();
    let mut due = Instant::now();
    let mut reported = BTreeMap::new();
    let mut barrier = None;
    loop {
        meta_changed.borrow_and_update();
        let is_due = Instant::now() >= due;
        if is_due {
            due = aligned_deadline(REQUEST_INTERVAL);
            reported.clear();
        }
        let (wanted, is_catching_up) = node.track(|tracker| {
            if is_due {
                let lease_ms = node.settings.serving_lease_ms();
                tracker.tick(|peer| {
                    transport
                        .silent_ms(peer)
                        .is_none_or(|silent_ms| silent_ms >= lease_ms)
                });
            }
            send_requests(&node, transport, tracker, &mut reported);
            (tracker.wanted_barrier(), tracker.is_catching_up())
        });
        if barrier.is_none() && is_catching_up {
            barrier = wanted.map(|wanted| Box::pin(pass_barrier(&node, wanted)));
        }
        let next_poll = if is_catching_up {
            due.min(Instant::now() + CATCH_UP_POLL_INTERVAL)
        } else {
            due
        };
        tokio::select! {
            biased;
            () = sleep_until_aligned(next_poll) => {}
            Some(()) = OptionFuture::from(barrier.as_mut()) => barrier = None,
            () = node.visibility.catching_up.notified() => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends a request to each peer that has not had one with this node's present phase.
fn send_requests(
    node: &ClusterState,
    transport: &Transport,
    tracker: &Tracker,
    reported: &mut BTreeMap<NodeId, Phase>,
) {
    for peer in transport.peer_ids() {
        let phase = tracker.phase(peer);
        if reported.insert(peer, phase) != Some(phase) {
            node.request_lease(tracker, peer);
        }
    }
}

/// Commits a no-op to every shard. The local replicas then have everything that was committed
/// before, and this node knows each shard's time.
async fn pass_barrier(node: &ClusterState, wanted: (Incarnation, u64)) {
    let committed = join_all(node.groups.iter().filter_map(|group| {
        let shard = node.shard(group.shard()?)?;
        Some(clock_sync::catch_up(shard, group))
    }));
    if committed.await.into_iter().all(|is_committed| is_committed) {
        node.track(|tracker| tracker.passed_barrier(wanted));
    } else {
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// Handles a progress message from a peer.
pub(crate) fn on_progress(node: &ClusterState, from: NodeId, progress: Progress) {
    let visibility = &node.visibility;
    match progress {
        Progress::Applied { shard, index } => visibility.peer_applied(from, shard, index),
        Progress::LeaseRequest(request) => {
            let mut reply = node.track(|tracker| tracker.on_request(from, &request));
            if let Some(admission) = &mut reply.admission {
                // Read only now that acknowledgements wait for the peer, so that it covers the
                // earlier ones.
                admission.applied = node.positions();
            }
            visibility.send(from, Progress::LeaseReply(Box::new(reply)));
            if request.is_link_whole {
                for (shard, index) in (0..).zip(&request.applied) {
                    visibility.peer_applied(from, ShardId(shard), *index);
                }
            }
        }
        Progress::LeaseReply(reply) => node.track(|tracker| tracker.on_reply(from, *reply)),
        Progress::Ask
        | Progress::Positions { .. }
        | Progress::Renew { .. }
        | Progress::Renewed { .. }
        | Progress::Hold
        | Progress::Held { .. } => {}
    }
}
