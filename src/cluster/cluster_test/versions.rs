//! Tests of mixed releases. The older node is limited to the previous protocol version.
//!
//! One program plays both roles, so these tests show only that a newer node sends nothing that an
//! older one lacks. The black-box tests start from an older program's data, and roll its processes
//! if given its binary.

use super::kit::{Plan, TestNode, wait_for, wait_formed, wait_same_state};
use crate::protocol::version::{VERSION_MAX, VERSION_MIN};
use crate::storage::Mode;
use crate::{ClusterSettings, Protocol};

fn release(plan: &Plan, node: usize, max: u16) -> ClusterSettings {
    ClusterSettings {
        protocol: Protocol {
            max,
            raise_after_ms: 300,
        },
        ..plan.settings(node)
    }
}

fn cluster_versions(nodes: &[&TestNode]) -> Vec<u16> {
    nodes
        .iter()
        .map(|node| node.cluster.cluster_version())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_rolled_to_the_next_release_and_uses_it_only_then() {
    super::kit::log();
    let plan = Plan::new(3, Mode::File);
    let mut nodes = Vec::new();
    for node in 0..3 {
        nodes.push(
            plan.start_with(node, release(&plan, node, VERSION_MIN))
                .await,
        );
    }
    wait_formed(&nodes).await;
    for rolled in 0..3 {
        nodes[rolled].retain(&format!("before/{rolled}")).await;
        assert_eq!(
            cluster_versions(&nodes.iter().collect::<Vec<_>>()),
            [VERSION_MIN; 3]
        );
        let old = nodes.remove(rolled);
        old.cluster.shutdown().await;
        drop(old);
        nodes.insert(
            rolled,
            plan.start_with(rolled, release(&plan, rolled, VERSION_MAX))
                .await,
        );
        for node in &nodes {
            node.ready().await;
        }
        // Both releases lead and follow, whichever way leadership went.
        for (number, node) in nodes.iter().enumerate() {
            node.retain(&format!("mixed/{rolled}/{number}")).await;
        }
    }
    let all: Vec<&TestNode> = nodes.iter().collect();
    wait_for(
        "higher level",
        || cluster_versions(&all) == [VERSION_MAX; 3],
        || format!("{:?}", cluster_versions(&all)),
    )
    .await;
    assert_eq!(nodes[0].cluster.unfinished_upgrade(), None);
    nodes[0].retain("after").await;
    wait_same_state(&[&nodes[1], &nodes[2], &nodes[0]]).await;
    assert_eq!(nodes[0].retained(), 3 + 9 + 1);

    // The cluster version is stored, and applies to a node that returns.
    let gone = nodes.remove(2);
    gone.cluster.shutdown().await;
    drop(gone);
    let back = plan.start_with(2, release(&plan, 2, VERSION_MIN)).await;
    assert_eq!(back.cluster.cluster_version(), VERSION_MAX);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert!(
        !back.cluster.status().ready,
        "what the cluster may use by now it does not know"
    );
    back.cluster.shutdown().await;
    drop(back);
    let back = plan.start_with(2, release(&plan, 2, VERSION_MAX)).await;
    back.ready().await;
    wait_same_state(&[&nodes[0], &nodes[1], &back]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_version_is_not_raised_while_an_absent_member_may_roll_back() {
    super::kit::log();
    let plan = Plan::new(3, Mode::File);
    let raised = |node, max| ClusterSettings {
        protocol: Protocol {
            max,
            raise_after_ms: 12_000,
        },
        ..plan.settings(node)
    };
    let mut nodes = Vec::new();
    for node in 0..3 {
        nodes.push(plan.start_with(node, raised(node, VERSION_MIN)).await);
    }
    wait_formed(&nodes).await;
    for rolled in 0..3 {
        let old = nodes.remove(rolled);
        old.cluster.shutdown().await;
        drop(old);
        nodes.insert(
            rolled,
            plan.start_with(rolled, raised(rolled, VERSION_MAX)).await,
        );
        nodes[rolled].ready().await;
    }
    let last = nodes.pop().unwrap();
    last.cluster.shutdown().await;
    drop(last);
    tokio::time::sleep(std::time::Duration::from_secs(14)).await;
    assert_eq!(
        cluster_versions(&nodes.iter().collect::<Vec<_>>()),
        [VERSION_MIN; 2]
    );
    assert_eq!(
        nodes[0].cluster.unfinished_upgrade(),
        Some(vec![Plan::name(2)])
    );
    let warns_of = |member: &str| {
        let warnings = nodes[0].cluster.warnings();
        assert!(
            warnings.iter().any(|it| it.contains(member)),
            "{warnings:?}"
        );
    };
    warns_of("it waits for node-2 (not connected);");
    let back = plan.start_with(2, raised(2, VERSION_MIN)).await;
    back.ready().await;
    let is_connected = || nodes[0].cluster.is_connected_to(back.cluster.node());
    wait_for("link", is_connected, String::new).await;
    warns_of("it waits for node-2 (older release);");
}
