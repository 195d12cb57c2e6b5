//! Sends a group's heartbeats on an aligned timer, in place of openraft's own timer. The heartbeats
//! of all groups then share their wake-up and their write with the pings and lease requests.

use std::sync::Arc;
use std::time::Duration;

use crate::env::clock::sleep_aligned;
use crate::group::Group;

/// Runs until the group stops. Each group has its own task, because a busy one can make it wait.
pub(crate) async fn run(group: Arc<Group>, interval: Duration) {
    loop {
        sleep_aligned(interval).await;
        let has_followers = group.read_metrics(|metrics| {
            metrics.state.is_leader()
                && metrics
                    .membership_config
                    .nodes()
                    .any(|(id, _)| *id != metrics.id)
        });
        if has_followers && group.raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
