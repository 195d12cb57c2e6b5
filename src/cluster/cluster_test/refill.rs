//! Nodes whose damage does not stop them, and the turns in which they are refilled.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::kit::*;
use crate::Cluster;
use crate::env::clock::wall_ms;
use crate::storage::{Mode, Storage, StorageError};

const NODES: usize = 5;
const GROUP: u16 = 1;

async fn start(plan: &Plan, node: usize) -> (TestNode, Arc<Storage>) {
    // This waits until the previous node has released the directory.
    drop(plan.open(node).await.unwrap());
    let repairs = crate::storage::repair::Repairs {
        purge_mark_of: crate::purge_mark_of,
        may_refill: true,
    };
    let storage = Arc::new(
        Storage::open_repairing(
            &plan.path(node),
            Mode::File,
            &Plan::name(node),
            SHARDS,
            wall_ms(),
            repairs,
        )
        .unwrap(),
    );
    let hooks = Arc::new(Recorder::default());
    let cluster = Cluster::start(
        plan.settings(node),
        None,
        Arc::clone(&storage),
        Arc::clone(&hooks) as _,
    )
    .await
    .unwrap();
    (TestNode { cluster, hooks }, storage)
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_nodes_keep_serving_while_a_voter_is_away_and_are_then_refilled_one_at_a_time() {
    log();
    let plan = Plan::new(NODES, Mode::File);
    let mut nodes = Vec::new();
    for node in 0..NODES {
        nodes.push(start(&plan, node).await);
    }
    for (node, storage) in &nodes {
        wait_voters(node, NODES).await;
        let knows_peers = || storage.peer_names().is_some_and(|it| it.len() == 4);
        wait_for("names of the peers", knows_peers, || {
            format!("{:?}", node.cluster.status())
        })
        .await;
        node.ready().await;
    }
    for number in 0..20 {
        nodes[0].0.retain(&format!("topic/{number}")).await;
    }
    nodes.pop().unwrap().0.cluster.close().await;
    for (node, storage) in &nodes[..2] {
        wait_for(
            "a broken link",
            || node.cluster.quorum().is_some_and(|it| it.reachable == 4),
            String::new,
        )
        .await;
        storage.note_damage(&StorageError::Damaged {
            file: "state".into(),
            offset: format!("group {GROUP}"),
            what: "x".into(),
        });
        let warnings = || node.cluster.warnings().join("\n");
        wait_for(
            "a warning",
            || warnings().contains("which needs node-4 to be reachable"),
            warnings,
        )
        .await;
        node.ready().await;
        assert!(storage.restart_reason().is_none() && storage.votes_in(GROUP));
    }

    nodes.push(start(&plan, NODES - 1).await);
    let until = Instant::now() + Duration::from_secs(120);
    while !nodes[..2]
        .iter()
        .all(|(_, storage)| storage.refills() == 1 && storage.votes_in(GROUP))
    {
        assert!(
            nodes[..2]
                .iter()
                .any(|(_, storage)| storage.votes_in(GROUP)),
            "both nodes are refilled at once"
        );
        assert!(
            nodes[..2]
                .iter()
                .all(|(_, storage)| storage.votes_in(GROUP + 1)),
            "an undamaged group is refilled"
        );
        assert!(
            Instant::now() < until,
            "{:?}",
            [0, 1].map(|node| nodes[node].0.cluster.warnings())
        );
        if let Some(node) = nodes
            .iter()
            .position(|(_, storage)| storage.restart_reason().is_some())
        {
            let (stopped, storage) = nodes.remove(node);
            stopped.cluster.close().await;
            drop((stopped, storage));
            nodes.insert(node, start(&plan, node).await);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    wait_same_state(&nodes.iter().map(|(node, _)| node).collect::<Vec<_>>()).await;
    assert_eq!(nodes[0].0.retained(), 20);
}
