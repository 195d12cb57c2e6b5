//! The state of operator requests on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::replica::NodeId;

use super::peers::{NodeInfo, StopRequest};

/// How long the balancer leaves leadership where an operator put it.
const KEEP: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Operator {
    /// This node is leaving the cluster, so it must not rejoin or renew its incarnation.
    leaving: AtomicBool,
    /// The result from the peer that was asked to remove this node.
    pub forgotten: Mutex<Option<Result<(), String>>>,
    /// Members that this node is removing at a peer's request.
    pub removals: Mutex<BTreeMap<NodeId, ()>>,
    /// Groups that an operator moved to this node, and when.
    kept: Mutex<BTreeMap<u16, Instant>>,
    /// The info that each peer has sent.
    pub peer_info: Mutex<BTreeMap<NodeId, NodeInfo>>,
    /// The kinds of files whose last change this node refused.
    pub refused_reloads: Mutex<Vec<String>>,
    /// Set while a stop waits for the majority.
    pub stop_request: Mutex<Option<StopRequest>>,
    /// Groups in which an operator has accepted data loss.
    pub loss_accepted: Mutex<BTreeSet<u16>>,
    /// When an operator last approved a bootstrap.
    pub bootstrap_approved: Mutex<Option<Instant>>,
}

impl Operator {
    pub(crate) fn set_leaving(&self, leaving: bool) {
        self.leaving.store(leaving, Ordering::Relaxed);
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::Relaxed)
    }

    pub(crate) fn keep(&self, group: u16) {
        self.kept.lock().insert(group, Instant::now());
    }

    /// Whether an operator recently moved this group's leadership here.
    pub(crate) fn keeps(&self, group: u16) -> bool {
        let mut kept = self.kept.lock();
        kept.retain(|_, since| since.elapsed() < KEEP);
        kept.contains_key(&group)
    }
}
