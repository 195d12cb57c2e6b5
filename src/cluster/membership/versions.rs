//! Rolling upgrades: decides when a new kind of message or command may be used.
//!
//! * Two nodes use the newest protocol version that both support (`transport::handshake`). The
//!   sender of a message that is newer than `VERSION_MIN` must check `Transport::version` first.
//! * Every member must be able to read every command in the log, including members that are away.
//!   So `meta` stores the *cluster version*, which all members support and which never decreases.
//!   Newer commands are not proposed (`Command::since`), and the handshake
//!   refuses nodes that do not support it.
//! * The leader of `meta` raises the cluster version once all members have been connected with a
//!   higher version for a while. Until then a node can still be rolled back. Every node runs that
//!   timer, so a leader change does not restart it. A new cluster raises the version at once.
//! * Clients are served only from `VERSION_MIN` on. A lower version is raised to that as soon as a
//!   majority runs this program, so that old data also opens with a dead member.
//! * Each node writes the release that the cluster version needs into its data directory, so that an
//!   older program can refuse the data and name that release.
//! * The encodings of a release never change. A new kind is a new variant at the end, with its version in
//!   `since`. Fields are never added.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::blocking::blocking;
use crate::env::clock::sleep_aligned;
use crate::protocol::version::{VERSION_MAX, VERSION_MIN, is_supported};
use crate::replica::meta::MetaCommand;
use crate::state::ClusterState;
use crate::state::queries::propose_meta;
use crate::storage::RequiredRelease;

use super::POLL_INTERVAL;
use super::lasting_warning::LastingWarning;

/// The interval while the node is not ready until the version is raised.
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

const RECORD_RETRY_INTERVAL: Duration = Duration::from_secs(10);

const _: () = assert!(
    RequiredRelease::VERSION_MAX == VERSION_MAX,
    "name the release of the new version in storage/directory/required_release.rs"
);

pub(crate) async fn run(node: Arc<ClusterState>) {
    futures_util::future::join(
        record_required_release(&node),
        raise_when_due(Arc::clone(&node)),
    )
    .await;
}

async fn record_required_release(node: &ClusterState) {
    let mut changes = node.meta.watch();
    loop {
        let recorded = node.storage.required_release().map(|it| it.cluster_version);
        let required = RequiredRelease::of(node.meta.cluster_version());
        let Some(required) = required.filter(|it| Some(it.cluster_version) > recorded) else {
            if changes.changed().await.is_err() {
                return;
            }
            continue;
        };
        let storage = Arc::clone(&node.storage);
        match blocking(move || storage.require_release(required)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot record the release that the data needs");
                sleep_aligned(RECORD_RETRY_INTERVAL).await;
            }
            Err(_) => return,
        }
    }
}

/// Raises the cluster version when it is due, and keeps the transport's minimum version at it.
async fn raise_when_due(node: Arc<ClusterState>) {
    let mut timer = UpgradeTimer::default();
    let mut had_older_member = false;
    let mut logged = None;
    let mut lasting = LastingWarning::default();
    loop {
        let current = node.cluster_version();
        if let Some(transport) = &node.transport {
            transport.set_versions(current, node.settings.protocol.max);
        }
        let is_new = || node.is_initial_member.load(Ordering::Relaxed);
        let wait = if is_new() {
            0
        } else {
            node.settings.protocol.raise_after_ms
        };
        let common = node.common_version();
        had_older_member |= common.is_some_and(|all| all < node.settings.protocol.max);
        let due = timer.due(
            common.filter(|all| *all > current),
            Instant::now(),
            Duration::from_millis(wait),
        );
        let level = due
            .filter(|_| node.meta_group().view().leads)
            .or_else(|| is_minimum_due(&node, common).then_some(VERSION_MIN));
        if let Some(level) = level {
            // Every cluster starts without a version, so its first raise is not an upgrade.
            if is_new() && !had_older_member {
                tracing::debug!(version = level, "setting the version of the new cluster");
            } else if logged.replace(level) != Some(level) {
                tracing::info!(from = current, to = level, "raising the cluster version");
            }
            propose_meta(&node, vec![MetaCommand::Raise { level }]).await;
        }
        if let Some(warning) = lasting.due(node.upgrade_warning()) {
            tracing::warn!("{warning}");
        }
        sleep_aligned(if !node.has_supported_version() || node.is_raising() {
            START_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

/// Whether this node should raise an unsupported cluster version to the minimum now.
///
/// A member of the previous release may be connected to a node that is older still, and would pass
/// it entries that it cannot read. So with such a member, all members must be connected. That
/// member may lead, so this node asks for the raise even as a follower.
fn is_minimum_due(node: &ClusterState, common: Option<u16>) -> bool {
    let view = node.meta_group().view();
    if node.has_supported_version() || node.cluster_id().is_none() || !view.caught_up {
        false
    } else if node.has_older_member() {
        common.is_some_and(is_supported)
    } else {
        view.leads
    }
}

/// Tracks since when all members have supported a version above the cluster version.
#[derive(Debug, Default)]
struct UpgradeTimer(Option<(u16, Instant)>);

impl UpgradeTimer {
    /// The version, once it has been the same for `wait`.
    fn due(&mut self, spoken: Option<u16>, now: Instant, wait: Duration) -> Option<u16> {
        self.0 = spoken.map(|all| match self.0 {
            Some((known, since)) if known == all => (known, since),
            _ => (all, now),
        });
        self.0
            .filter(|(_, since)| now.duration_since(*since) >= wait)
            .map(|(all, _)| all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_due_when_all_have_spoken_it_for_the_whole_time() {
        let wait = Duration::from_secs(60);
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut timer = UpgradeTimer::default();
        for (seconds, spoken, due) in [
            (0, Some(3), None),
            (59, Some(3), None),
            // A node was rolled back.
            (60, None, None),
            (61, Some(3), None),
            (120, Some(3), None),
            (121, Some(3), Some(3)),
            (122, Some(4), None),
            (181, Some(4), None),
            (182, Some(4), Some(4)),
        ] {
            assert_eq!(timer.due(spoken, at(seconds), wait), due, "at {seconds} s");
        }
    }
}
