//! Supplies the node's health to the HTTP server.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;

use super::disk::DiskMonitor;
use crate::actor::ServerContext;
use crate::actor::flow::load::{Overload, Resource};
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::consumer::ConnectorStatus;
use crate::internal_client::InternalClient;
use crate::listener::Bound;
use troupemq_http::{
    ClusterHealth, DiskHealth, GroupHealth, HealthSource, ListenerHealth, LoadHealth, MqttHealth,
    Waiting,
};

pub(super) struct NodeHealth {
    node: Arc<ServerContext>,
    client: InternalClient,
    cluster: Cluster,
    disk: Arc<DiskMonitor>,
    listeners: RwLock<Vec<Bound>>,
    draining: AtomicBool,
    /// Wall-clock time at which a drain or shutdown began, or 0 if none has.
    draining_since_ms: AtomicU64,
    started_ms: u64,
}

impl NodeHealth {
    pub(super) fn new(client: InternalClient, cluster: Cluster, disk: Arc<DiskMonitor>) -> Self {
        Self {
            node: Arc::clone(client.node()),
            client,
            cluster,
            disk,
            listeners: RwLock::default(),
            draining: AtomicBool::new(false),
            draining_since_ms: AtomicU64::new(0),
            started_ms: clock::wall_ms(),
        }
    }

    pub(super) fn set_listeners(&self, listeners: Vec<Bound>) {
        *self.listeners.write() = listeners;
    }

    pub(super) fn stop_listeners(&self) {
        self.listeners.read().iter().for_each(Bound::stop);
    }

    /// Marks the node as shutting down.
    pub(super) fn set_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
        self.begin_drain();
    }

    /// Records the start of a drain.
    pub(super) fn begin_drain(&self) {
        let now_ms = clock::wall_ms();
        let _began_before = self.draining_since_ms.compare_exchange(
            0,
            now_ms,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    pub(super) fn end_drain(&self) {
        if !self.draining.load(Ordering::Relaxed) {
            self.draining_since_ms.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed) || self.cluster.is_draining()
    }
}

impl HealthSource for NodeHealth {
    fn cluster(&self) -> ClusterHealth {
        let status = self.cluster.status();
        let name = |id: u64| {
            let known = status.members.iter().find(|member| member.id == id);
            known.map_or_else(|| format!("{id:016x}"), |member| member.name.clone())
        };
        ClusterHealth {
            node_name: status.node_name.clone(),
            cluster_id: status.cluster_id.clone(),
            ready: status.ready,
            waiting: status
                .waiting_for
                .clone()
                .map(|(what, since_ms)| Waiting { what, since_ms }),
            nodes: status
                .members
                .iter()
                .map(|member| troupemq_http::NodeHealth {
                    name: member.name.clone(),
                    address: member.address.clone(),
                    alive: member.is_reachable,
                })
                .collect(),
            groups: status
                .groups
                .iter()
                .map(|group| GroupHealth {
                    name: group.name.clone(),
                    leader: group.leader.map(name),
                    term: group.term,
                    last_log_index: group.last_log_index,
                    applied_index: group.applied_index,
                    voters: group.voters.iter().copied().map(name).collect(),
                })
                .collect(),
        }
    }

    fn mqtt(&self) -> MqttHealth {
        let health = |listener: &Bound| ListenerHealth {
            name: listener.name.clone(),
            bind_address: listener.address.ip().to_string(),
            port: listener.address.port(),
            running: listener.is_running(),
        };
        let listeners: Vec<ListenerHealth> = self.listeners.read().iter().map(health).collect();
        let what = if listeners.is_empty() {
            Some("its listeners to be bound")
        } else if !self.node.has_declared.load(Ordering::Acquire) {
            Some("its declared shared subscriptions to take effect")
        } else if !self.node.has_declared_queues() {
            Some("the queues of its connectors to be created")
        } else {
            None
        };
        let waiting = what.map(|what| Waiting {
            what: what.to_owned(),
            since_ms: self.started_ms,
        });
        let waiting = waiting.or_else(|| {
            Some(Waiting {
                what: "free memory; it refuses new clients, which the other nodes have room for"
                    .to_owned(),
                since_ms: self.node.memory_admission().unready_since_ms()?,
            })
        });
        MqttHealth { listeners, waiting }
    }

    fn draining_since_ms(&self) -> Option<u64> {
        self.is_draining()
            .then(|| self.draining_since_ms.load(Ordering::Relaxed))
    }

    fn disk(&self) -> Option<DiskHealth> {
        self.disk.health()
    }

    fn kubemq_connections(&self) -> Vec<serde_json::Value> {
        self.node
            .patterns
            .get()
            .map(|patterns| patterns.connections())
            .unwrap_or_default()
    }

    fn connectors(&self) -> Vec<ConnectorStatus> {
        self.client.connectors()
    }

    fn load(&self) -> LoadHealth {
        let Overload {
            level,
            cause,
            since_ms,
        } = self.node.load.overload();
        let since_ms = if since_ms == 0 {
            self.started_ms
        } else {
            since_ms
        };
        LoadHealth {
            level,
            cause: cause.map(Resource::name),
            since_ms,
        }
    }
}
