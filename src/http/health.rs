//! The node health data that the HTTP endpoints report. The broker supplies it through
//! [`HealthSource`].

use serde::Serialize;

use crate::consumer::ConnectorStatus;

/// Reports the node's health. It is called on every request, so it must be fast and not block.
pub trait HealthSource: Send + Sync + 'static {
    fn cluster(&self) -> ClusterHealth;
    fn mqtt(&self) -> MqttHealth;
    /// When the node began to stop or drain, in Unix ms. It then still serves its clients, but
    /// should get no new ones. `None` in normal operation.
    fn draining_since_ms(&self) -> Option<u64>;
    fn load(&self) -> LoadHealth;
    /// `None` if the node has no data volume.
    fn disk(&self) -> Option<DiskHealth> {
        None
    }
    /// The connectors. They do not affect readiness, because their messages are queued meanwhile.
    fn connectors(&self) -> Vec<ConnectorStatus> {
        Vec::new()
    }
    /// The clients of listeners with KubeMQ's topic grammar, in the format of KubeMQ's API.
    fn kubemq_connections(&self) -> Vec<serde_json::Value> {
        Vec::new()
    }
}

/// The space on the data volume. It does not affect readiness, because consumers must be able to
/// connect in order to free space.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct DiskHealth {
    pub state: DiskState,
    pub size_bytes: u64,
    pub free_bytes: u64,
    pub reserve_bytes: u64,
    /// Free space above the reserve and the working space of compaction.
    pub available_bytes: u64,
    /// The names of the live nodes that have reached their reserve. While there is one, this node
    /// refuses stored messages.
    pub full_nodes: Vec<String>,
}

/// How full this node's data volume is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    Ok,
    Low,
    /// The disk reserve is reached.
    Full,
}

/// The health of the MQTT listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MqttHealth {
    /// The configured listeners, including stopped ones. Empty until they are bound.
    pub listeners: Vec<ListenerHealth>,
    pub waiting: Option<Waiting>,
}

/// The node's overload state. It does not affect readiness, because taking a node out of service
/// would add load to the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadHealth {
    /// 0 to 9.
    pub level: u8,
    /// The cause in words, or `None` at level 0.
    pub cause: Option<&'static str>,
    /// When this level was reached, in Unix ms.
    pub since_ms: u64,
}

/// The cluster as this node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterHealth {
    pub node_name: String,
    pub cluster_id: Option<String>,
    /// The node is a member, has caught up, and can reach a leader of every Raft group.
    pub ready: bool,
    /// The condition that blocks readiness.
    pub waiting: Option<Waiting>,
    pub nodes: Vec<NodeHealth>,
    pub groups: Vec<GroupHealth>,
}

/// A condition that a component is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// The condition in words.
    pub what: String,
    /// When the wait began, in Unix ms.
    pub since_ms: u64,
}

/// A member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeHealth {
    pub name: String,
    pub address: String,
    pub alive: bool,
}

/// A Raft group on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupHealth {
    /// `meta` or the shard's number.
    pub name: String,
    /// The leader's node name.
    pub leader: Option<String>,
    pub term: u64,
    pub last_log_index: u64,
    pub applied_index: u64,
    /// Names of the voting nodes.
    pub voters: Vec<String>,
}

/// An MQTT listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerHealth {
    /// For example `tcp-listener-1883`.
    pub name: String,
    pub bind_address: String,
    /// The bound port, or the configured one if the listener is not bound.
    pub port: u16,
    pub running: bool,
}

/// The status of a component. There is no intermediate state that clients could act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Status {
    Up,
    Down,
}

impl Status {
    pub(crate) fn of(up: bool) -> Self {
        if up { Self::Up } else { Self::Down }
    }

    /// Up only if both are up.
    pub(crate) fn and(self, other: Self) -> Self {
        Self::of(self == Self::Up && other == Self::Up)
    }

    /// The status as it appears in JSON.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Up => "UP",
            Self::Down => "DOWN",
        }
    }
}

/// The status of the cluster component.
pub(crate) fn cluster_status(cluster: &ClusterHealth) -> Status {
    Status::of(cluster.ready)
}

/// The status of the MQTT component. It is up if nothing is pending, there is at least one
/// listener, and all listeners are running.
pub(crate) fn mqtt_status(mqtt: &MqttHealth) -> Status {
    let MqttHealth { listeners, waiting } = mqtt;
    Status::of(
        waiting.is_none()
            && !listeners.is_empty()
            && listeners.iter().all(|listener| listener.running),
    )
}
