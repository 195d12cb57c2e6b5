//! `$cluster-events`, and the replicated record of failovers behind it.
//!
//! One node, the *reporter*, compares the record with the members in `meta`. It stores the next
//! record and its events with one compare-and-swap. The events then pass through the outbox to the
//! supervisors, so each is published once and in order, whichever node fails.
//! docs/internals/cluster-events.md has the design.

mod event;
mod observer;
mod pacer;
mod record;
mod report;
mod store;
mod task;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytestring::ByteString;
use parking_lot::{Mutex, RwLock};

use crate::cluster::{Cluster, MemberStatus};
use crate::replica::{Incarnation, NodeId};
use observer::Observer;

pub use observer::EARLY_MS;
pub use record::{Cause, Clients, Failover, LeaderChange, Record, UnseenStart};
pub use task::{announce_stop, run};

/// The most names of present and former members that are kept.
const NAMES_MAX: usize = 256;

/// How this node's previous process ended.
#[derive(Debug, Clone, Copy)]
pub struct PreviousRun {
    pub incarnation: Incarnation,
    pub has_stopped: bool,
    /// Unix time.
    pub ended_ms: u64,
}

/// A node's access to the record.
#[derive(Default)]
pub struct ClusterEvents {
    observer: Mutex<Observer>,
    /// The record as it was last read, with its revision.
    cached: Mutex<(u64, Arc<Record>)>,
    previous_run: OnceLock<PreviousRun>,
    is_watched: AtomicBool,
    stored_drops: AtomicU64,
    /// The events of a node's clients may be rendered after it has left.
    names: RwLock<VecDeque<(NodeId, ByteString)>>,
}

impl ClusterEvents {
    /// The record in the local replica.
    pub fn record(&self, cluster: &Cluster) -> Arc<Record> {
        self.revision_and_record(cluster).1
    }

    /// The last time that each peer seemed to be out of service, whether or not it was.
    pub fn sightings(&self) -> Vec<Failover> {
        self.observer.lock().sightings()
    }

    /// The number of clients that have not connected since, by the id of their failover. A failover
    /// is left out if the shards no longer know all its clients.
    pub fn missing_counts(&self, cluster: &Cluster) -> BTreeMap<u64, usize> {
        let record = self.record(cluster);
        let mut found = BTreeMap::<u64, (u64, usize)>::new();
        for cut_off in store::cut_offs(cluster) {
            if let Some(id) = record.failover_of(&cut_off.counts) {
                let (clients, missing) = found.entry(id).or_default();
                *clients += cut_off.counts.clients;
                *missing += cut_off.missing;
            }
        }
        let count = |Failover { id, clients, .. }: &Failover| {
            let (known, missing) = found.get(id).copied().unwrap_or_default();
            (known >= clients.cut_off || clients.back >= clients.cut_off).then_some((*id, missing))
        };
        record.failovers.values().filter_map(count).collect()
    }

    /// Up to `max` of these clients of one failover, in the order of their ids.
    pub fn missing_clients(
        &self,
        cluster: &Cluster,
        failover: u64,
        after: &str,
        max: usize,
    ) -> Vec<ByteString> {
        let record = self.record(cluster);
        let mut clients = Vec::new();
        for it in store::cut_offs(cluster) {
            if record.failover_of(&it.counts) == Some(failover) {
                let page = cluster.read(it.shard, |state| {
                    state.missing_clients(it.number, after, max)
                });
                clients.extend(page.unwrap_or_default());
                clients.sort_unstable();
                clients.truncate(max);
            }
        }
        clients
    }

    /// The last `Metrics::drop_total` that this node's notice has covered during its own failover.
    pub fn stored_drops(&self) -> u64 {
        self.stored_drops.load(Ordering::Relaxed)
    }

    /// Polls the cluster at the resolution of the console's timeline.
    pub fn watch_closely(&self) {
        self.is_watched.store(true, Ordering::Relaxed);
    }

    /// Dates an end of this node that no other node saw. Call it before [`run`].
    pub fn set_previous_run(&self, previous: PreviousRun) {
        self.previous_run.get_or_init(|| previous);
    }

    pub(crate) fn name_of(&self, cluster: &Cluster, node: NodeId) -> Option<ByteString> {
        self.known_name(node).or_else(|| {
            self.learn_names(&cluster.members());
            self.known_name(node)
        })
    }

    fn known_name(&self, node: NodeId) -> Option<ByteString> {
        let names = self.names.read();
        let (_, name) = names.iter().find(|(id, _)| *id == node)?;
        Some(name.clone())
    }

    fn learn_names(&self, members: &[MemberStatus]) {
        for member in members.iter().filter(|it| self.known_name(it.id).is_none()) {
            let mut names = self.names.write();
            names.push_front((member.id, member.name.as_str().into()));
            names.truncate(NAMES_MAX);
        }
    }

    fn revision_and_record(&self, cluster: &Cluster) -> (u64, Arc<Record>) {
        let mut cached = self.cached.lock();
        if cached.0 != store::checkpoint(cluster, store::HEAD).revision {
            let (revision, record) = store::load(cluster).unwrap_or_default();
            *cached = (revision, Arc::new(record));
        }
        cached.clone()
    }
}
