//! Information received from peers: their versions and settings, and their failure reports.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::protocol::control::LogEnds;
use crate::protocol::version::{VERSION_MAX, VERSION_MIN};
use crate::replica::NodeId;

use super::ClusterState;

/// A node's version and settings, sent as JSON. Missing fields take their default, because other
/// releases may send more or fewer fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeInfo {
    /// The program version.
    pub program: String,
    /// The lowest and highest supported node protocol version.
    pub protocol: (u16, u16),
    /// Settings that must be equal on all nodes, as (name, value).
    pub must_agree: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// The kinds of files whose last change the node refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused_reloads: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopRequest>,
}

/// A node has been asked to stop. See `membership::majority_wait`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StopRequest {
    /// Nodes stop in the order of their tickets. 0 once the node is stopping.
    pub ticket: u64,
    /// The names of the members that it waits for.
    pub missing: Vec<String>,
}

impl StopRequest {
    pub(crate) fn of(node: &ClusterState) -> Option<Self> {
        if node.stopping.load(Ordering::Relaxed) || node.operator.is_leaving() {
            return Some(Self::default());
        }
        node.operator.stop_request.lock().clone()
    }
}

impl NodeInfo {
    pub(crate) fn of(node: &ClusterState) -> Self {
        Self {
            program: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: (VERSION_MIN, VERSION_MAX),
            must_agree: node.settings.must_agree.clone(),
            zone: node.policy.zone.clone(),
            refused_reloads: node.operator.refused_reloads.lock().clone(),
            stop: StopRequest::of(node),
        }
    }

    /// The settings that differ, as (name, local value, remote value). A setting that only one
    /// release knows is ignored.
    pub(crate) fn differences(&self, other: &Self) -> Vec<(String, String, String)> {
        let there: HashMap<&str, &str> = other
            .must_agree
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let differs = |(name, here): &(String, String)| {
            let there = *there.get(name.as_str())?;
            (here != there).then(|| (name.clone(), here.clone(), there.to_owned()))
        };
        self.must_agree.iter().filter_map(differs).collect()
    }
}

/// Older failure reports are ignored.
const REPORT_MAX_AGE: Duration = Duration::from_secs(1);

/// Reports that peers' processes are gone.
#[derive(Default)]
pub(crate) struct FailureReports {
    by_node: Mutex<BTreeMap<NodeId, Reports>>,
    pub notify: Notify,
    /// The peers that this node reports, because they refuse connections or stay behind.
    pub(crate) suspected: Mutex<Vec<NodeId>>,
    /// The successors that peers have named because their links to this node are congested.
    pub(crate) successors: Mutex<BTreeSet<NodeId>>,
    /// When this node last reported each peer as a leader with a congested link.
    pub(crate) congested: Mutex<BTreeMap<NodeId, Instant>>,
}

/// The reports about one peer, by reporter, with their time.
type Reports = BTreeMap<NodeId, (Instant, LogEnds)>;

impl FailureReports {
    /// Records a member's report that another member's process is gone.
    pub(crate) fn record(&self, from: NodeId, gone: NodeId, log_ends: LogEnds) {
        self.by_node
            .lock()
            .entry(gone)
            .or_default()
            .insert(from, (Instant::now(), log_ends));
        self.notify.notify_one();
    }

    pub(crate) fn of(&self, gone: NodeId) -> BTreeMap<NodeId, LogEnds> {
        let mut by_node = self.by_node.lock();
        let Some(reports) = by_node.get_mut(&gone) else {
            return BTreeMap::new();
        };
        reports.retain(|_, (at, _)| at.elapsed() < REPORT_MAX_AGE);
        reports
            .iter()
            .map(|(from, (_, log_ends))| (*from, log_ends.clone()))
            .collect()
    }

    pub(crate) fn forget_all_but(&self, gone: &[NodeId]) {
        self.by_node.lock().retain(|node, reports| {
            gone.contains(node)
                || reports
                    .values()
                    .any(|(at, _)| at.elapsed() < REPORT_MAX_AGE)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(settings: &[(&str, &str)]) -> NodeInfo {
        let must_agree = settings
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        NodeInfo {
            must_agree,
            ..NodeInfo::default()
        }
    }

    #[test]
    fn only_settings_that_both_nodes_report_can_differ() {
        let here = info(&[("a", "1"), ("b", "2"), ("new", "x")]);
        let there = info(&[("a", "1"), ("b", "3"), ("old", "y")]);
        assert_eq!(
            here.differences(&there),
            [("b".to_owned(), "2".to_owned(), "3".to_owned())]
        );
        assert!(here.differences(&here).is_empty());
    }

    #[test]
    fn node_info_accepts_unknown_and_missing_fields() {
        let more: NodeInfo = serde_json::from_str(r#"{"program":"9.9","mood":"good"}"#).unwrap();
        assert_eq!((more.program.as_str(), more.must_agree.len()), ("9.9", 0));
    }

    #[test]
    fn old_failure_reports_do_not_count() {
        let failure_reports = FailureReports::default();
        failure_reports.record(2, 1, LogEnds::new());
        assert_eq!(failure_reports.of(1).len(), 1);
        assert_eq!(failure_reports.of(3).len(), 0);
        let long_ago = Instant::now().checked_sub(REPORT_MAX_AGE * 2).unwrap();
        failure_reports
            .by_node
            .lock()
            .get_mut(&1)
            .unwrap()
            .get_mut(&2)
            .unwrap()
            .0 = long_ago;
        assert_eq!(failure_reports.of(1).len(), 0);
        failure_reports.forget_all_but(&[]);
        assert!(failure_reports.by_node.lock().is_empty());
    }
}
