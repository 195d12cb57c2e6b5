//! Zones in whole clusters: their record in `meta`, and the voter moves that follow from it.

use super::*;
use crate::cluster_test::kit::{Plan, Recorder, TestNode, wait_for};
use crate::group::placement::tests::candidates;
use crate::protocol::codec::encode;
use crate::storage::Mode;
use crate::{Cluster, node_id};

#[test]
fn the_warning_names_a_zone_that_the_cluster_cannot_lose() {
    for (layout, expected) in [
        ("abc", None),
        ("aabc", None),
        ("aaabbcc", None),
        ("aabb---", None),
        (
            "aaa",
            Some("zone a can stop the cluster, because a group has 3 of its 3 voters there"),
        ),
        (
            "aab",
            Some("zone a can stop the cluster, because a group has 2 of its 3 voters there"),
        ),
        (
            "abbbbbc",
            Some("zone b can stop the cluster, because a group has 3 of its 5 voters there"),
        ),
        (
            "a----",
            Some("the nodes without a zone can stop the cluster"),
        ),
    ] {
        match (critical_zone_warning(&candidates(layout)), expected) {
            (Some(warning), Some(expected)) => {
                assert!(warning.contains(expected), "{layout}: {warning}")
            }
            (warning, expected) => assert_eq!(warning.as_deref(), expected, "{layout}"),
        }
    }
}

#[test]
fn the_encodings_of_zones_are_pinned() {
    let entry = Payload::Zones(vec![(1, Some("a".to_owned())), (2, None)]);
    assert_eq!(encode(&entry).unwrap(), [1, 2, 2, 1, 1, 1, b'a', 2, 0]);
    assert_eq!(
        encode(&Zones::from([(1, "a".to_owned())])).unwrap(),
        [1, 1, 1, 1, b'a']
    );
}

async fn start(plan: &Plan, node: usize, zone: Option<&str>) -> TestNode {
    let storage = Arc::new(plan.open(node).await.unwrap());
    let hooks = Arc::new(Recorder::default());
    let cluster = Cluster::start(
        plan.settings(node),
        zone.map(str::to_owned),
        storage,
        Arc::clone(&hooks) as _,
    );
    TestNode {
        cluster: cluster.await.unwrap(),
        hooks,
    }
}

/// Waits until the voters of every group are in these zones, given in order.
async fn wait_voters_in(node: &TestNode, expected: &str) {
    let is_placed = || {
        let zones = node.cluster.state().meta.zones();
        node.cluster.status().groups.iter().all(|group| {
            let mut found: Vec<&str> = group
                .voters
                .iter()
                .map(|voter| zones.get(voter).map_or("-", String::as_str))
                .collect();
            found.sort_unstable();
            found.concat() == expected && !group.changing
        })
    };
    wait_for(&format!("voters in {expected}"), is_placed, || {
        format!("{:?} {:?}", node.cluster.zones(), node.cluster.status())
    })
    .await;
}

async fn restart(plan: &Plan, nodes: &mut Vec<TestNode>, node: usize, zone: Option<&str>) {
    nodes.remove(node).cluster.shutdown().await;
    nodes.insert(node, start(plan, node, zone).await);
    nodes[node].ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn zones_follow_changes_of_the_members() {
    let plan = Plan::new(6, Mode::File);
    let mut nodes = Vec::new();
    for (node, zone) in ["a", "a", "a", "b", "b"].into_iter().enumerate() {
        nodes.push(start(&plan, node, Some(zone)).await);
    }
    nodes[0].approve_bootstrap().await;
    wait_voters_in(&nodes[0], "aaabb").await;
    nodes.push(start(&plan, 5, Some("c")).await);
    nodes[5].ready().await;
    wait_voters_in(&nodes[0], "aabbc").await;

    // The zone of a stopped member is read from the stored state.
    nodes.remove(5).cluster.shutdown().await;
    restart(&plan, &mut nodes, 0, Some("a")).await;
    assert_eq!(
        nodes[0]
            .cluster
            .zones()
            .get(&Plan::name(5))
            .map(String::as_str),
        Some("c")
    );

    nodes[0]
        .cluster
        .remove_member(node_id(&Plan::name(5)), |_| {})
        .await
        .unwrap();
    wait_voters_in(&nodes[0], "aaabb").await;
    assert_eq!(nodes[0].cluster.state().meta.zones().len(), 5);
    restart(&plan, &mut nodes, 1, None).await;
    wait_voters_in(&nodes[0], "-aabb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_member_without_a_recorded_zone_gets_the_one_that_it_reported_last() {
    let plan = Plan::new(3, Mode::File);
    let mut nodes = Vec::new();
    for (node, zone) in ["a", "b", "c"].into_iter().enumerate() {
        nodes.push(start(&plan, node, Some(zone)).await);
    }
    wait_voters_in(&nodes[0], "abc").await;
    nodes.remove(2).cluster.shutdown().await;
    let lost = node_id(&Plan::name(2));
    let state = || format!("{:?}", nodes[0].cluster.status());
    let leader = || {
        let mut all = nodes.iter().map(|node| node.cluster.state());
        all.find(|node| node.meta_group().view().leads && !node.is_connected_to(lost))
    };
    wait_for("a leader", || leader().is_some(), state).await;
    let leader = leader().unwrap();

    write_meta(leader, Payload::Zones(vec![(lost, None)])).await;

    assert_eq!(known(leader, [lost].into_iter())[&lost], "c");
    let is_recorded = || leader.meta.zones().contains_key(&lost);
    wait_for("the zone's record", is_recorded, state).await;
}
