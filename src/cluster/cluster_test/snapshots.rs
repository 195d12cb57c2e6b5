//! Tests of a cluster while one node takes long to load its state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedRwLockWriteGuard, RwLock};

use crate::replica::event::Event;
use crate::replica::{NodeId, ShardId, State};
use crate::storage::Mode;
use crate::{Cluster, ClusterSettings, Hooks, PeerMessage};

use super::kit::{Plan, SHARDS, TestNode, log, wait_for, wait_same_state};
use super::several::purge;
use super::visibility::retain_everywhere;

/// Hooks that block the loading of shards while `gate` is locked.
struct SlowLoads {
    /// This many loads are not blocked.
    unblocked: u16,
    begun: AtomicU16,
    gate: Arc<RwLock<()>>,
}

impl SlowLoads {
    async fn after(unblocked: u16) -> (Arc<Self>, OwnedRwLockWriteGuard<()>) {
        let gate = Arc::new(RwLock::new(()));
        (
            Arc::new(Self {
                unblocked,
                begun: AtomicU16::new(0),
                gate: Arc::clone(&gate),
            }),
            gate.write_owned().await,
        )
    }

    fn begun(&self) -> u16 {
        self.begun.load(Ordering::Relaxed)
    }
}

impl Hooks for SlowLoads {
    fn shard_loaded(&self, _: ShardId, _: &State) {
        if self.begun.fetch_add(1, Ordering::Relaxed) >= self.unblocked {
            drop(self.gate.blocking_read());
        }
    }
    fn applied(&self, _: ShardId, _: &[Event], _: bool) {}
    fn leadership(&self, _: ShardId, _: bool) {}
    fn peer_message(&self, _: NodeId, _: PeerMessage) {}
    fn incarnation_lost(&self) {}
}

/// A cluster of one node, and a new node that cannot finish installing its snapshots.
struct Joining {
    leader: TestNode,
    joiner: TestNode,
    loads: Arc<SlowLoads>,
    _plan: Plan,
}

impl Joining {
    /// The installation continues when the guard is dropped.
    async fn start() -> (Self, OwnedRwLockWriteGuard<()>) {
        log();
        let plan = Plan::new(2, Mode::File);
        let leader = plan
            .start_with(
                0,
                ClusterSettings {
                    expected_nodes: Some(1),
                    ..plan.settings(0)
                },
            )
            .await;
        leader.ready().await;
        retain_some(&leader, "before").await;
        purge(&leader).await;
        let (loads, blocked) = SlowLoads::after(SHARDS).await;
        let settings = ClusterSettings {
            expected_nodes: None,
            ..plan.settings(1)
        };
        let cluster = Cluster::start(
            settings,
            None,
            Arc::new(plan.open(1).await.unwrap()),
            Arc::clone(&loads) as _,
        )
        .await
        .unwrap();
        // Each replica is paused once its snapshot has arrived, but only one of them loads it.
        let is_installing = || {
            let mut shards = cluster
                .groups()
                .iter()
                .filter(|group| group.shard().is_some());
            shards.all(|group| group.applied_state().pause(Duration::ZERO).is_none())
                && loads.begun() == SHARDS + 1
                && cluster.state().meta_group().view().caught_up
        };
        wait_for("snapshots", is_installing, || {
            format!("{:?}", cluster.status())
        })
        .await;
        (
            Self {
                leader,
                joiner: TestNode {
                    cluster,
                    hooks: Arc::default(),
                },
                loads,
                _plan: plan,
            },
            blocked,
        )
    }
}

async fn retain_some(node: &TestNode, prefix: &str) {
    for number in 0..20 {
        retain_everywhere(node, &format!("{prefix}/{number}")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledgements_do_not_wait_for_a_node_that_installs_a_snapshot() {
    let (joining, blocked) = Joining::start().await;
    let Joining { leader, joiner, .. } = &joining;
    retain_some(leader, "during").await;
    assert!(leader.cluster.peers().is_empty());
    assert_eq!(leader.cluster.excluded_total(), 0);
    assert!(!joiner.cluster.is_ready());
    assert_eq!(joining.loads.begun(), SHARDS + 1, "one shard at a time");

    drop(blocked);
    joiner.ready().await;
    assert_eq!(joiner.retained(), 40);
    retain_some(leader, "after").await;
    assert_eq!(
        joiner.retained(),
        60,
        "acknowledgements wait for a node that serves"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_appended_during_a_snapshot_are_kept_for_its_receiver() {
    let (joining, blocked) = Joining::start().await;
    let Joining {
        leader,
        joiner,
        loads,
        ..
    } = &joining;
    // Each purge is requested after the snapshot of the round before has had its turn.
    for round in 0..3 {
        retain_some(leader, &format!("during-{round}")).await;
        for group in leader
            .cluster
            .groups()
            .iter()
            .filter(|group| group.shard().is_some())
        {
            group
                .raft
                .trigger()
                .purge_log(group.applied_index())
                .await
                .unwrap();
            group.raft.trigger().snapshot().await.unwrap();
        }
    }

    drop(blocked);
    joiner.ready().await;
    wait_same_state(&[joiner, leader]).await;
    assert_eq!(
        loads.begun(),
        2 * SHARDS,
        "one load at the start and one snapshot for each shard"
    );
    // The hold has ended.
    purge(leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_load_concurrently_at_the_start() {
    let plan = Plan::new(1, Mode::InMemory);
    let (loads, blocked) = SlowLoads::after(0).await;
    let starting = Cluster::start(
        plan.settings(0),
        None,
        Arc::new(plan.open(0).await.unwrap()),
        Arc::clone(&loads) as _,
    );
    let release = async {
        wait_for(
            "concurrent loads",
            || loads.begun() == SHARDS,
            || loads.begun().to_string(),
        )
        .await;
        drop(blocked);
    };
    let (cluster, ()) = tokio::join!(Box::pin(starting), release);
    TestNode {
        cluster: cluster.unwrap(),
        hooks: Arc::default(),
    }
    .ready()
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_without_its_copy_gets_a_snapshot_from_a_leader_whose_log_is_complete() {
    log();
    let plan = Plan::new(3, Mode::File);
    let mut nodes = plan.start_all().await;
    retain_some(&nodes[0], "before").await;
    nodes.pop().unwrap().cluster.shutdown().await;
    retain_some(&nodes[0], "after").await;
    let committed: Vec<_> = nodes[0]
        .cluster
        .groups()
        .iter()
        .map(|group| group.metrics().last_applied.unwrap())
        .collect();

    // Without a listener, the node reaches no peer that could send it the entries.
    let alone = plan
        .start_with(
            2,
            ClusterSettings {
                bind: None,
                ..plan.settings(2)
            },
        )
        .await;
    for (group, committed) in alone.cluster.groups().iter().zip(committed) {
        assert_eq!(
            group.drop_copy(committed, || true).await.unwrap(),
            group.shard().is_some()
        );
    }
    assert_eq!(alone.retained(), 0);
    alone.cluster.shutdown().await;
    drop(alone);

    let returned = plan.start(2).await;
    returned.ready().await;
    assert_eq!(returned.retained(), 40);
    wait_same_state(&[&nodes[0], &nodes[1], &returned]).await;
}
