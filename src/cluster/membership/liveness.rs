//! Starts a new incarnation when this node was declared dead or had no majority for too long.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::env::blocking::blocking;
use crate::env::clock::{monotonic_ms, wall_ms};
use crate::replica::Incarnation;
use crate::state::ClusterState;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn run(node: Arc<ClusterState>) {
    let mut meta_changed = node.meta.watch();
    loop {
        meta_changed.borrow_and_update();
        let incarnation = node.incarnation();
        let newest = newest_known(&node);
        if node.stopping.load(Ordering::Relaxed) || node.operator.is_leaving() {
            // A stopping or leaving node ends its incarnation and disconnects its clients itself.
        } else if node.meta.is_dead(node.id, incarnation) {
            renew(&node, newest, "it was declared dead").await;
        } else if newest > incarnation {
            renew(&node, newest, "a newer incarnation exists, so the wall clock is behind").await;
        } else if node.is_established() && cut_off_ms(&node) > node.settings.majority_lost_ms() {
            renew(&node, newest, "no majority was reachable for too long").await;
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
        }
    }
}

fn cut_off_ms(node: &ClusterState) -> u64 {
    node.meta_group().view().leaderless_ms(monotonic_ms())
}

/// The newest incarnation of this node that its replicas know, or 0. A node that lost its disk and
/// whose wall clock went back starts with an older one, which `meta` and the shards refuse.
fn newest_known(node: &ClusterState) -> Incarnation {
    let in_shards = node.shards.iter().map(|shard| shard.state.read().newest_incarnation(node.id));
    in_shards.chain(node.meta.member(node.id).map(|member| member.incarnation)).max().unwrap_or(0)
}

/// Stores an incarnation newer than all known ones, and then has the old incarnation's connections
/// closed.
async fn renew(node: &ClusterState, newest: Incarnation, reason: &str) {
    let storage = Arc::clone(&node.storage);
    match blocking(move || storage.renew_incarnation(wall_ms().max(newest.saturating_add(1)))).await {
        Ok(Ok(incarnation)) => {
            tracing::warn!(old = node.incarnation(), new = incarnation, reason, "the node's incarnation ended");
            node.set_incarnation(incarnation);
            node.hooks.incarnation_lost();
        }
        Ok(Err(error)) => tracing::error!(%error, "cannot store a new incarnation"),
        Err(error) => tracing::error!(%error, "cannot store a new incarnation"),
    }
}
