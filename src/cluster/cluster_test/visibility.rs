//! Tests that acknowledged commands are applied on every node.

use std::time::{Duration, Instant};

use crate::replica::{Outcome, ShardId, State};
use crate::storage::Mode;

use super::kit::{Plan, SHARDS, TestNode, log, retain, wait_for, wait_same_state};
use super::partition::Wired;
use super::wire::Wire;

/// Retains with the acknowledgement that means "everywhere".
pub(crate) async fn retain_everywhere(node: &TestNode, topic: &str) {
    let outcome = node
        .cluster
        .submit_everywhere(ShardId::of(topic, SHARDS), retain(topic))
        .await;
    assert_eq!(outcome, Ok(Outcome::Done), "{topic}");
}

pub(crate) fn has(node: &TestNode, topic: &str) -> bool {
    let read = |state: &State| !state.retained_matching(topic, 0).is_empty();
    node.cluster.read(ShardId::of(topic, SHARDS), read).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_acknowledged_as_effective_is_applied_on_every_node() {
    log();
    let plan = Plan::new(3, Mode::File);
    let nodes = plan.start_all().await;
    let mut missed = 0;
    for i in 0..300 {
        let topic = format!("t/{i}");
        retain_everywhere(&nodes[i % 3], &topic).await;
        missed += nodes.iter().filter(|node| !has(node, &topic)).count();
    }
    assert_eq!(missed, 0);
    assert!(
        nodes.iter().all(|node| node.cluster.excluded_total() == 0),
        "nobody was left out"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_at_once_are_acknowledged_and_there() {
    log();
    let plan = Plan::new(3, Mode::InMemory);
    let nodes = plan.start_all().await;
    let waiting: Vec<_> = (0..5_000)
        .map(|i| {
            (
                i,
                nodes[i % 3].cluster.submit_everywhere(
                    ShardId::of(&format!("t/{i}"), SHARDS),
                    retain(&format!("t/{i}")),
                ),
            )
        })
        .collect();
    for (i, outcome) in waiting {
        assert_eq!(outcome.await, Ok(Outcome::Done));
        assert!(nodes.iter().all(|node| has(node, &format!("t/{i}"))), "{i}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_waits_for_no_peer() {
    log();
    let plan = Plan::new(1, Mode::InMemory);
    let nodes = plan.start_all().await;
    assert!(!nodes[0].cluster.is_stale());
    retain_everywhere(&nodes[0], "t").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_node_delays_acknowledgements_for_a_bounded_time_and_learns_all_before_it_serves_again()
 {
    log();
    let wired = Wired::start().await;
    let nodes = &wired.nodes;
    let silent = nodes[0].cluster.node();
    wired.each_wire_of(0, Wire::cut);
    let begun = Instant::now();
    retain_everywhere(&nodes[1], "first").await;
    let first = begun.elapsed();
    assert!(
        nodes[0].cluster.is_stale(),
        "what is acknowledged without a node it does not contradict: it reads from no client"
    );
    // A new leader, and the time until the silent one is dead.
    assert!(first < Duration::from_secs(8), "{first:?}");
    assert!(has(&nodes[2], "first"));
    let begun = Instant::now();
    for i in 0..20 {
        retain_everywhere(&nodes[1 + i % 2], &format!("later/{i}")).await;
    }
    assert!(
        begun.elapsed() < Duration::from_secs(8),
        "only the first wait is long: {:?}",
        begun.elapsed()
    );
    let dead = || {
        nodes[1..]
            .iter()
            .all(|node| !node.cluster.peers().contains(&silent))
    };
    wait_for("death", dead, String::new).await;

    wired.each_wire_of(0, Wire::mend);
    let counted = || {
        nodes[1..]
            .iter()
            .all(|node| node.cluster.peers().contains(&silent))
    };
    wait_for("return", counted, String::new).await;
    wait_for("readiness", || nodes[0].cluster.is_ready(), String::new).await;
    assert!(has(&nodes[0], "first") && has(&nodes[0], "later/19"));
    retain_everywhere(&nodes[2], "again").await;
    assert!(has(&nodes[0], "again"));
    wait_same_state(&[&nodes[0], &nodes[1], &nodes[2]]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_has_everything_acknowledged_when_it_is_ready() {
    log();
    let plan = Plan::new(3, Mode::File);
    let mut nodes = plan.start_all().await;
    for round in 0..3 {
        let node = nodes.remove(0);
        drop(node);
        let others = [nodes[0].cluster.clone(), nodes[1].cluster.clone()];
        let acknowledge = tokio::spawn(async move {
            let mut topics = Vec::new();
            for i in 0..100 {
                let topic = format!("{round}/{i}");
                let shard = ShardId::of(&topic, SHARDS);
                others[i % 2]
                    .submit_everywhere(shard, retain(&topic))
                    .await
                    .unwrap();
                topics.push(topic);
            }
            topics
        });
        let back = plan.start(round).await;
        let topics = acknowledge.await.unwrap();
        wait_for(
            "readiness",
            || back.cluster.is_ready(),
            || format!("{:?}", back.cluster.status()),
        )
        .await;
        let missing: Vec<_> = topics.iter().filter(|topic| !has(&back, topic)).collect();
        assert!(missing.is_empty(), "{missing:?}");
        nodes.push(back);
    }
}

/// All peers find the node's address refusing, as if its process had ended. It runs and holds a
/// lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_behind_a_rejecting_firewall_is_skipped_only_once_it_has_stopped_serving() {
    log();
    let wired = Wired::start().await;
    for hidden in 0..3 {
        wired.all_serve().await;
        let hidden_node = &wired.nodes[hidden];
        let other = &wired.nodes[(hidden + 1) % 3];
        wired.each_wire_of(hidden, Wire::refuse);
        retain_everywhere(other, &format!("t/{hidden}")).await;
        assert!(
            hidden_node.cluster.is_stale() || has(hidden_node, &format!("t/{hidden}")),
            "node {hidden}"
        );
        wired.each_wire_of(hidden, Wire::mend);
    }
}

/// The wall clock may have changed while the node was down, which would make messages expire early.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_is_ready_only_after_it_has_measured_each_shards_time() {
    log();
    let plan = Plan::new(3, Mode::File);
    let mut nodes = plan.start_all().await;
    let stopped = nodes.remove(2);
    stopped.cluster.shutdown().await;
    drop(stopped);
    let back = plan.start(2).await;
    let is_known = || {
        back.cluster
            .local_shards()
            .iter()
            .all(|shard| shard.clock.is_measured() || shard.leads())
    };
    let began = Instant::now();
    while back.cluster.state().not_ready_because().is_some() {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "{:?}",
            back.cluster.state().not_ready_because()
        );
        tokio::task::yield_now().await;
    }
    assert!(is_known());
}
