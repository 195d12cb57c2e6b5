//! Starts a new incarnation when this node was declared dead, or had no majority or stayed behind
//! for too long. Its clients are closed, so that they move to another node.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use crate::env::blocking::blocking;
use crate::env::clock::{monotonic_ms, sleep_aligned, wall_ms};
use crate::env::random::random;
use crate::replica::Incarnation;
use crate::state::ClusterState;
use crate::visibility::tracker::Tracker;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The clients are closed after this time even if the new incarnation is not stored yet.
const STORE_WAIT: Duration = Duration::from_millis(500);
/// The range of the random step in `successor`. The wall clock passes it in under five hours.
const STEP_MAX: u64 = 1 << 24;

pub(crate) async fn run(node: Arc<ClusterState>) {
    let mut meta_changed = node.meta.watch();
    // When this node's clients last had no other node to move to.
    let mut alone_ms = 0;
    loop {
        meta_changed.borrow_and_update();
        if node.is_minority() || !node.visibility.read(Tracker::has_serving_peer) {
            alone_ms = monotonic_ms();
        }
        let incarnation = node.incarnation();
        let newest = newest_known(&node);
        if node.stopping.load(Ordering::Relaxed) || node.operator.is_leaving() {
            // A stopping or leaving node ends its incarnation and disconnects its clients itself.
        } else if node.meta.is_dead(node.id, incarnation) {
            renew(&node, newest, "it was declared dead").await;
        } else if newest > incarnation {
            renew(
                &node,
                newest,
                "a newer incarnation exists, so the wall clock is behind",
            )
            .await;
        } else if node.is_established() && cut_off_ms(&node) > node.settings.majority_lost_ms() {
            renew(&node, newest, "no majority was reachable for too long").await;
        } else if stays_behind(&node, alone_ms) {
            renew(
                &node,
                newest,
                "it stayed behind the other nodes for too long; check its disk and network",
            )
            .await;
        }
        tokio::select! {
            biased;
            () = sleep_aligned(POLL_INTERVAL) => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
        }
    }
}

fn cut_off_ms(node: &ClusterState) -> u64 {
    node.meta_group().view().leaderless_ms(monotonic_ms())
}

/// Whether this node's clients have been paused for too long. Time without a majority or a serving
/// peer counts only against a longer limit, because closing them would not help them.
fn stays_behind(node: &ClusterState, alone_ms: u64) -> bool {
    let now_ms = monotonic_ms();
    node.visibility
        .read(Tracker::paused_ms)
        .is_some_and(|paused_ms| {
            now_ms.saturating_sub(paused_ms.max(alone_ms)) > node.settings.behind_ms_max()
                || now_ms.saturating_sub(paused_ms) > node.settings.majority_lost_ms() * 2
        })
}

/// The newest incarnation of this node that its replicas know, or 0. A node that lost its disk and
/// whose wall clock went back starts with an older one, which `meta` and the shards refuse.
fn newest_known(node: &ClusterState) -> Incarnation {
    let in_shards = node
        .shards
        .iter()
        .map(|shard| shard.state.read().newest_incarnation(node.id));
    in_shards
        .chain(node.meta.member(node.id).map(|member| member.incarnation))
        .max()
        .unwrap_or(0)
}

/// An incarnation after `newest`.
///
/// If `newest` is not the node's `own`, it comes from before the loss of a disk. The replicas may
/// still be catching up, so the next numbers may have been used too. With one of those, the node
/// would keep the connections and leases of an earlier process alive. So it takes a random step.
fn successor(own: Incarnation, newest: Incarnation) -> Incarnation {
    let step = if newest > own {
        random::<u64>() % STEP_MAX
    } else {
        0
    };
    newest.saturating_add(1 + step)
}

/// Stores an incarnation newer than all known ones, and then has the old incarnation's connections
/// closed.
async fn renew(node: &ClusterState, newest: Incarnation, reason: &str) {
    let storage = Arc::clone(&node.storage);
    node.resign();
    let lowest = successor(node.incarnation(), newest);
    let mut storing = pin!(blocking(
        move || storage.renew_incarnation(wall_ms().max(lowest))
    ));
    let stored = match timeout(STORE_WAIT, &mut storing).await {
        Ok(stored) => stored,
        Err(_) => {
            tracing::warn!(
                old = node.incarnation(),
                reason,
                "closing all clients; the disk has not stored a new incarnation yet"
            );
            node.hooks.incarnation_lost();
            storing.await
        }
    };
    match stored {
        Ok(Ok(incarnation)) => {
            tracing::warn!(
                old = node.incarnation(),
                new = incarnation,
                reason,
                "the node's incarnation ended"
            );
            node.set_incarnation(incarnation);
            node.hooks.incarnation_lost();
        }
        Ok(Err(error)) => tracing::error!(%error, "cannot store a new incarnation"),
        Err(error) => tracing::error!(%error, "cannot store a new incarnation"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_lost_its_disk_does_not_repeat_the_successor_of_its_earlier_process() {
        let earlier = successor(50, 50);
        assert_eq!(earlier, 51);
        assert!(successor(40, 50) > earlier);
    }
}
