//! Test helpers that start nodes and record their hook calls.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::env::clock::wall_ms;
use crate::group::placement::VOTERS_MAX;
use crate::mqtt::{Message, Origin, QoS};
use crate::replica::event::Event;
use crate::replica::{Command, NodeId, ShardId, State};
use crate::storage::{Mode, Storage, StorageError};
use crate::{Cluster, ClusterSettings, Hooks, PeerMessage};

pub(crate) const SHARDS: u16 = 2;

/// The recorded hook calls of a node.
#[derive(Default)]
pub(crate) struct Recorder {
    pub loaded: AtomicU32,
    pub lost: AtomicU32,
    pub leads: Mutex<BTreeMap<ShardId, bool>>,
    pub events: Mutex<Vec<(ShardId, Event)>>,
    pub messages: Mutex<Vec<(NodeId, PeerMessage)>>,
}

impl Hooks for Recorder {
    fn shard_loaded(&self, _shard: ShardId, _state: &State) {
        self.loaded.fetch_add(1, Ordering::Relaxed);
    }

    fn applied(&self, shard: ShardId, events: &[Event], _leads: bool) {
        self.events
            .lock()
            .extend(events.iter().map(|event| (shard, event.clone())));
    }

    fn leadership(&self, shard: ShardId, leads: bool) {
        self.leads.lock().insert(shard, leads);
    }

    fn peer_message(&self, from: NodeId, message: PeerMessage) {
        self.messages.lock().push((from, message));
    }

    fn incarnation_lost(&self) {
        self.lost.fetch_add(1, Ordering::Relaxed);
    }
}

/// A running node.
pub(crate) struct TestNode {
    pub cluster: Cluster,
    pub hooks: Arc<Recorder>,
}

/// Returns an address that no other running test uses.
pub(crate) fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], super::ports::reserve()))
}

/// The plan of a cluster: names, ports and data directories.
pub(crate) struct Plan {
    directory: PathBuf,
    mode: Mode,
    pub addresses: Vec<SocketAddr>,
}

impl Plan {
    pub(crate) fn new(nodes: usize, mode: Mode) -> Self {
        let addresses = (0..nodes).map(|_| free_address()).collect();
        Self {
            directory: super::directory::until_the_test_ends(),
            mode,
            addresses,
        }
    }

    pub(crate) fn name(node: usize) -> String {
        format!("node-{node}")
    }

    pub(crate) fn path(&self, node: usize) -> PathBuf {
        self.directory.join(Self::name(node))
    }

    pub(crate) fn settings(&self, node: usize) -> ClusterSettings {
        ClusterSettings {
            enabled: self.addresses.len() > 1,
            node_name: Self::name(node),
            bind: Some(self.addresses[node]),
            advertised: self.addresses[node].to_string(),
            seeds: self.addresses.iter().map(ToString::to_string).collect(),
            dns: None,
            expected_nodes: Some(self.addresses.len()),
            secret: "a secret".to_owned(),
            tls: None,
            shards: SHARDS,
            // Shorter than the defaults, and long enough for a vote and its flush on a machine that
            // does other things.
            heartbeat_ms: 150,
            election_min_ms: 600,
            election_max_ms: 1_200,
            close_without_majority_ms: 10_000,
            protocol: crate::Protocol::default(),
            must_agree: Vec::new(),
        }
    }

    pub(crate) async fn start(&self, node: usize) -> TestNode {
        self.start_with(node, self.settings(node)).await
    }

    pub(crate) async fn start_with(&self, node: usize, settings: ClusterSettings) -> TestNode {
        let storage = Arc::new(self.open(node).await.unwrap());
        let hooks = Arc::new(Recorder::default());
        let cluster = Cluster::start(settings, None, storage, Arc::clone(&hooks) as _)
            .await
            .unwrap();
        TestNode { cluster, hooks }
    }

    /// Opens the directory once the previous node's last task has ended.
    pub(crate) async fn open(&self, node: usize) -> Result<Storage, StorageError> {
        let path = self.path(node);
        std::fs::create_dir_all(&path).unwrap();
        let until = Instant::now() + Duration::from_secs(60);
        loop {
            match Storage::open(&path, self.mode, &Self::name(node), SHARDS, wall_ms()) {
                Err(error @ StorageError::Locked { .. }) if Instant::now() < until => {
                    tracing::debug!(%error, "the data directory is not free yet");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                opened => return opened,
            }
        }
    }

    /// Removes the directory once the previous node's last task has ended, so that nothing writes
    /// to it again.
    pub(crate) async fn wipe(&self, node: usize) {
        match self.open(node).await {
            Ok(_) | Err(StorageError::Left { .. }) => {
                std::fs::remove_dir_all(self.path(node)).unwrap()
            }
            Err(error) => panic!("{error}"),
        }
    }

    pub(crate) async fn start_all(&self) -> Vec<TestNode> {
        let mut nodes = Vec::new();
        for node in 0..self.addresses.len() {
            nodes.push(self.start(node).await);
        }
        wait_formed(&nodes).await;
        nodes
    }
}

impl TestNode {
    pub(crate) async fn ready(&self) {
        wait_for(
            "readiness",
            || self.cluster.status().ready,
            || format!("{:?}", self.cluster.status()),
        )
        .await;
    }

    /// Lets the connected nodes bootstrap without the missing ones, as an operator would.
    pub(crate) async fn approve_bootstrap(&self) {
        let approves = || self.cluster.state().approve_bootstrap();
        wait_for("majority", approves, || {
            format!("{:?}", self.cluster.status())
        })
        .await;
    }

    /// A retained message: visible in the state, on every node.
    pub(crate) async fn retain(&self, topic: &str) {
        let shard = ShardId::of(topic, SHARDS);
        let outcome = self.cluster.submit(shard, retain(topic)).await;
        assert_eq!(outcome, Ok(crate::replica::Outcome::Done), "{topic}");
    }

    pub(crate) fn retained(&self) -> usize {
        (0..SHARDS)
            .filter_map(|shard| self.cluster.read(ShardId(shard), State::retained_count))
            .sum()
    }

    pub(crate) fn digests(&self) -> Vec<u64> {
        (0..SHARDS)
            .filter_map(|shard| self.cluster.read(ShardId(shard), State::digest))
            .collect()
    }
}

pub(crate) fn retain(topic: &str) -> Command {
    retain_bytes(topic, 10)
}

pub(crate) fn retain_bytes(topic: &str, payload_bytes: usize) -> Command {
    static STAMP: AtomicU64 = AtomicU64::new(1);
    Command::Retain {
        message: Arc::new(Message {
            topic: topic.into(),
            payload: vec![b'x'; payload_bytes].into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            payload_format_indicator: None,
            content_type: None,
            response_topic: None,
            correlation_data: None,
            user_properties: Default::default(),
            message_expiry_interval: None,
            received_at_ms: STAMP.fetch_add(1, Ordering::Relaxed),
            origin: Origin::Extension,
        }),
    }
}

/// Waits for a condition. Panics with a description after a minute, which is enough on a busy
/// machine.
pub(crate) async fn wait_for(what: &str, condition: impl Fn() -> bool, state: impl Fn() -> String) {
    let until = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < until, "no {what}: {}", state());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until all nodes are ready and each group has all its voters. A node that missed the
/// bootstrap is ready as a learner, and the cluster cannot lose a node before it votes.
pub(crate) async fn wait_formed(nodes: &[TestNode]) {
    for node in nodes {
        node.ready().await;
        wait_voters(node, nodes.len().min(VOTERS_MAX)).await;
    }
}

pub(crate) async fn wait_voters(node: &TestNode, count: usize) {
    let all = || {
        node.cluster
            .status()
            .groups
            .iter()
            .all(|group| group.voters.len() == count && !group.changing)
    };
    wait_for(&format!("{count} voters"), all, || {
        format!("{:?}", node.cluster.status().groups)
    })
    .await;
}

/// Waits until all nodes hold the same state; the node that submitted last comes last.
pub(crate) async fn wait_same_state(nodes: &[&TestNode]) {
    let digests = || nodes.iter().map(|node| node.digests()).collect::<Vec<_>>();
    let same = || {
        let digests = digests();
        digests.iter().all(|digest| *digest == digests[0])
    };
    wait_for("same state", same, || format!("{:?}", digests())).await;
}

/// Enables logging. Set `RUST_LOG` to see it.
pub(crate) fn log() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_test_writer()
        .try_init();
}

pub(crate) fn connect_command(connection: crate::replica::ConnectionRef) -> Command {
    Command::Connect(Arc::new(crate::replica::ConnectCommand {
        connection,
        clean_start: false,
        session_expiry_interval_s: 0,
        will: None,
        facts: Arc::new(troupemq_core::signal::ConnectionFacts {
            client_id: "client".into(),
            client_id_assigned: false,
            client_ip: None,
            node_ip: None,
            listener_port: None,
            secure: false,
            protocol: crate::mqtt::ProtocolVersion::V5,
            username: None,
            details: Default::default(),
            connected_at_ms: 0,
        }),
        user_properties: Vec::new(),
        queue_limit: 10,
        discard_oldest: false,
        lifecycle: true,
        take_over: crate::replica::command::TakeOver::Any,
        is_for_owner: false,
    }))
}
