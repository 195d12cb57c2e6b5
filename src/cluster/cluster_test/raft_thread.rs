//! Pings and leases go on while a node's only Raft thread has long work.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::runtime::Runtime;

use crate::env::blocking::raft_runtime;
use crate::env::clock::monotonic_ms;
use crate::mqtt::GroupId;
use crate::replica::event::{Event, Outcome};
use crate::replica::{Command, NodeId, ShardId, State, Target};
use crate::storage::Mode;
use crate::{Cluster, ClusterSettings, Hooks, PeerMessage};

use super::kit::{Plan, TestNode, retain, wait_for, wait_formed};
use super::several::purge;

const SHARD: ShardId = ShardId(0);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Hooks that block the application of an entry while `gate` is locked.
#[derive(Default)]
struct SlowApply {
    gate: RwLock<()>,
    is_blocked: AtomicBool,
}

impl Hooks for SlowApply {
    fn presence_bytes(&self) -> Option<usize> {
        if self.gate.is_locked_exclusive() {
            self.is_blocked.store(true, Ordering::Relaxed);
            drop(self.gate.read());
        }
        None
    }
    fn shard_loaded(&self, _: ShardId, _: &State) {}
    fn applied(&self, _: ShardId, _: &[Event], _: bool) {}
    fn leadership(&self, _: ShardId, _: bool) {}
    fn peer_message(&self, _: NodeId, _: PeerMessage) {}
    fn incarnation_lost(&self) {}
}

/// Hooks that block the installation of a snapshot while `gate` is locked.
#[derive(Default)]
struct SlowInstall {
    gate: RwLock<()>,
    has_begun: AtomicBool,
}

impl Hooks for SlowInstall {
    fn shard_replaced(&self, _: ShardId, _: &State, _: &State) {
        self.has_begun.store(true, Ordering::Relaxed);
        drop(self.gate.read());
    }
    fn shard_loaded(&self, _: ShardId, _: &State) {}
    fn applied(&self, _: ShardId, _: &[Event], _: bool) {}
    fn leadership(&self, _: ShardId, _: bool) {}
    fn peer_message(&self, _: NodeId, _: PeerMessage) {}
    fn incarnation_lost(&self) {}
}

/// Blocks the thread that flushes all logs of a node, until the result is dropped.
fn stall_logs(node: &TestNode) -> mpsc::Sender<()> {
    let (stall, resumed) = mpsc::channel::<()>();
    let (began, has_begun) = mpsc::channel();
    let log = node.cluster.state().storage.log(0).unwrap();
    log.append(
        Vec::new(),
        Box::new(move |_| {
            began.send(()).unwrap();
            let _ = resumed.recv();
        }),
    )
    .unwrap();
    has_begun.recv_timeout(TIMEOUT).unwrap();
    stall
}

/// Waits until each node has a pong from each other node, for a ping sent after `later_ms`.
async fn wait_for_pongs(nodes: &[TestNode], later_ms: u64) {
    for TestNode { cluster, .. } in nodes {
        let transport = cluster.state().transport.as_ref().unwrap();
        let peers = nodes.iter().map(|node| node.cluster.node());
        let peers: Vec<_> = peers.filter(|peer| *peer != cluster.node()).collect();
        let is_heard = |peer: &NodeId| transport.heard_by_ms(*peer) > later_ms;
        wait_for("pongs", || peers.iter().all(is_heard), String::new).await;
    }
}

/// Three nodes, each with one Raft thread.
struct Trio {
    nodes: Vec<TestNode>,
    hooks: Arc<SlowApply>,
    lease_ms: u64,
    _runtimes: [Runtime; 3],
}

impl Trio {
    fn start(test: &Runtime) -> Self {
        let plan = Plan::new(3, Mode::File);
        let hooks = Arc::<SlowApply>::default();
        let runtimes = [(); 3].map(|()| raft_runtime(1, 2).unwrap());
        let start = |(number, runtime): (usize, &Runtime)| {
            let storage = Arc::new(test.block_on(plan.open(number)).unwrap());
            let starting = Cluster::start(
                plan.settings(number),
                None,
                storage,
                Arc::clone(&hooks) as _,
            );
            TestNode {
                cluster: runtime.block_on(starting).unwrap(),
                hooks: Arc::default(),
            }
        };
        let nodes: Vec<_> = runtimes.iter().enumerate().map(start).collect();
        test.block_on(wait_formed(&nodes));
        Self {
            nodes,
            hooks,
            lease_ms: plan.settings(0).election_max_ms,
            _runtimes: runtimes,
        }
    }

    /// Waits until each node has had pongs, heartbeats and a serving lease after all earlier leases
    /// have ended.
    async fn renews_its_leases(&self) {
        let later_ms = monotonic_ms() + 2 * self.lease_ms;
        wait_for_pongs(&self.nodes, later_ms).await;
        for TestNode { cluster, .. } in &self.nodes {
            let views = || cluster.groups().iter().map(|group| group.view());
            let is_renewed =
                || views().all(|view| view.contact_ms > later_ms) && !cluster.is_stale();
            let state = || format!("{:?}", views().collect::<Vec<_>>());
            wait_for("renewed leases", is_renewed, state).await;
        }
    }
}

#[test]
fn leases_are_renewed_while_every_node_applies_a_broadcast_to_100_000_queues() {
    let test = Runtime::new().unwrap();
    let trio = Trio::start(&test);
    let Command::Retain { message } = retain("all") else {
        panic!("a message")
    };
    let target = |number: u32| Target::Group {
        group: GroupId {
            share: number.to_string().into(),
            filter: "all".into(),
        },
        queue_limit: 10,
        discard_oldest: false,
    };
    let targets: Vec<_> = (0..100_000).map(target).collect();
    let gate = trio.hooks.gate.write();
    let broadcast = Command::Enqueue {
        message,
        targets: targets.into(),
    };
    let cluster = &trio.nodes[0].cluster;
    // The submission may time out on a busy machine, but its entry is applied all the same.
    let _submitted = cluster.submit(SHARD, broadcast);
    let is_blocked = || trio.hooks.is_blocked.load(Ordering::Relaxed);
    test.block_on(wait_for("apply", is_blocked, String::new));
    test.block_on(trio.renews_its_leases());
    let groups = cluster.groups().iter();
    let appended: Vec<_> = groups.map(|group| (group, group.last_index())).collect();
    let is_applied = || {
        let mut groups = appended.iter();
        groups.all(|(group, last)| group.applied_index() >= *last)
    };
    assert!(!is_applied());
    drop(gate);
    test.block_on(wait_for("applied entry", is_applied, String::new));
}

/// The installation of a snapshot holds the lock while it writes to the disk.
#[test]
fn leases_are_renewed_while_the_state_of_every_node_is_locked() {
    let test = Runtime::new().unwrap();
    let trio = Trio::start(&test);
    let nodes = trio.nodes.iter();
    let locks: Vec<_> = nodes
        .map(|node| node.cluster.local_shards()[0].state.write())
        .collect();
    let submitted = trio.nodes[0].cluster.submit(SHARD, retain("one"));
    test.block_on(trio.renews_its_leases());
    drop(locks);
    assert_eq!(test.block_on(submitted), Ok(Outcome::Done));
}

/// All disks stall, because a single node that falls behind is refused its lease on purpose. Raft's
/// heartbeats are not checked, because a follower's answer may wait for its flush.
#[test]
fn serving_leases_are_renewed_while_the_disk_of_every_node_is_stalled() {
    let test = Runtime::new().unwrap();
    let trio = Trio::start(&test);
    let groups = || trio.nodes.iter().flat_map(|node| node.cluster.groups());
    // A pause holds the same lock as a write of the state that does not return.
    let writes: Vec<_> = groups()
        .map(|group| group.applied_state().pause(TIMEOUT).unwrap())
        .collect();
    let flushes: Vec<_> = trio.nodes.iter().map(stall_logs).collect();
    let submitted = trio.nodes[0].cluster.submit(SHARD, retain("one"));
    let later_ms = monotonic_ms() + 2 * trio.lease_ms;
    let is_stalled = || groups().any(|group| group.is_disk_slow(trio.lease_ms, monotonic_ms()));
    test.block_on(wait_for("stalled flush", is_stalled, String::new));
    test.block_on(wait_for_pongs(&trio.nodes, later_ms));
    let have_leases = || trio.nodes.iter().all(|node| !node.cluster.is_stale());
    test.block_on(wait_for("renewed leases", have_leases, String::new));
    drop(flushes);
    drop(writes);
    assert_eq!(test.block_on(submitted), Ok(Outcome::Done));
}

#[test]
fn pings_are_answered_while_a_node_installs_a_snapshot() {
    let test = Runtime::new().unwrap();
    let runtime = raft_runtime(1, 2).unwrap();
    let plan = Plan::new(2, Mode::File);
    let settings = |number, expected_nodes| ClusterSettings {
        expected_nodes,
        ..plan.settings(number)
    };
    let leader = test.block_on(plan.start_with(0, settings(0, Some(1))));
    test.block_on(leader.ready());
    test.block_on(leader.retain("one"));
    test.block_on(purge(&leader));

    let hooks = Arc::<SlowInstall>::default();
    let gate = hooks.gate.write();
    let storage = Arc::new(test.block_on(plan.open(1)).unwrap());
    let starting = Cluster::start(settings(1, None), None, storage, Arc::clone(&hooks) as _);
    let joiner = TestNode {
        cluster: runtime.block_on(starting).unwrap(),
        hooks: Arc::default(),
    };
    let nodes = [leader, joiner];
    let has_begun = || hooks.has_begun.load(Ordering::Relaxed);
    test.block_on(wait_for("installation", has_begun, String::new));
    let later_ms = monotonic_ms() + 2 * plan.settings(0).election_max_ms;
    test.block_on(wait_for_pongs(&nodes, later_ms));
    drop(gate);
    test.block_on(nodes[1].ready());
    assert_eq!(nodes[1].retained(), 1);
}
