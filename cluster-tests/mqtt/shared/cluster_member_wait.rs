//! A shared subscription keeps its queue while it waits for a member, however the last one left.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use crate::cluster::faults::kit::resume;
use crate::harness::client::{Client, Options, Session, user_property};
use crate::harness::config::{Config, NO_GRACE_PERIOD, several_shards};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, leader_of};
use crate::harness::{SOON, wait};
use crate::mqtt::flow::queues;
use crate::storage::queues::cluster_removals::{GROUP, counted, fill};

const ENDED: &str = "shared-subscription-ended";

fn worker(id: &str) -> Options {
    Options::v5(id).manual_ack().receive_maximum(10)
}

async fn join(mut client: Client) -> Client {
    assert!(!client.subscribe(GROUP, AtLeastOnce).await.is_error());
    client
}

async fn connect(trio: &Trio, node: usize, options: &Options) -> Client {
    resume(trio, &[node], options, Session::default()).await
}

/// QoS 1 allows duplicates.
async fn drain(worker: &mut Client, numbers: Range<usize>) {
    let mut missing: BTreeSet<String> = numbers.map(|number| number.to_string()).collect();
    while !missing.is_empty() {
        let message = worker.message().await;
        worker.puback(&message).await;
        missing.remove(&*String::from_utf8_lossy(&message.payload));
    }
}

/// Waits until the worker's subscription, the only one, has ended. Each node counts those of the
/// shards that it leads.
fn wait_without_members(nodes: &[&Node]) {
    wait::until("the worker's session has ended", 3 * SOON, || {
        let pages: Vec<_> = nodes.iter().map(|node| node.metrics()).collect();
        let sum = |prefix: &str| {
            pages
                .iter()
                .flatten()
                .filter(|(name, _)| name.starts_with(prefix))
                .map(|(_, it)| it)
                .sum::<f64>()
        };
        let all_are_led = sum("troupemq_raft_is_leader{") * nodes.len() as f64
            == sum("troupemq_raft_has_leader{");
        (all_are_led && sum("com_hivemq_subscriptions_overall_current") == 0.0).then_some(())
    });
}

/// Publishes on each running node, so each must route to the group.
async fn publish_on(trio: &Trio, nodes: [usize; 2], topic: &str, first: usize) {
    wait_without_members(&nodes.map(|node| &trio.nodes[node]));
    for (node, first) in nodes.into_iter().zip([first, first + 5]) {
        let mut publisher = connect(trio, node, &Options::v5("publisher")).await;
        fill(&mut publisher, topic, first..first + 5).await;
        publisher.disconnect().await;
    }
}

#[tokio::test]
async fn a_backlog_survives_the_stop_the_crash_and_the_pause_of_its_only_workers_node() {
    let mut trio = Trio::ready(Weight::Cluster);
    for (node, signal) in [Signal::TERM, Signal::KILL, Signal::STOP]
        .into_iter()
        .enumerate()
    {
        let others = [(node + 1) % 3, (node + 2) % 3];
        // The group of the round before is still waiting, so each round has its own topic.
        let topic = format!("jobs/{node}");
        let filter = format!("$share/workers/jobs/{node}");
        let mut old = connect(&trio, node, &worker("old")).await;
        old.subscribe(&filter, AtLeastOnce).await;
        fill(
            &mut connect(&trio, others[0], &Options::v5("publisher")).await,
            &topic,
            0..200,
        )
        .await;
        if signal == Signal::TERM {
            assert!(trio.nodes[node].stop().success());
        } else if signal == Signal::KILL {
            trio.nodes[node].kill();
        } else {
            trio.nodes[node].signal(signal);
        }
        publish_on(&trio, others, &topic, 200).await;
        let mut new = connect(&trio, others[1], &worker("new")).await;
        new.subscribe(&filter, AtLeastOnce).await;
        drain(&mut new, 0..210).await;
        new.disconnect().await;
        if signal == Signal::STOP {
            trio.nodes[node].signal(Signal::CONT);
        } else {
            trio.nodes[node].launch();
            trio.wait_ready();
        }
    }
}

#[tokio::test]
async fn a_wait_outlasts_a_rolling_restart_and_its_changes_of_leader() {
    let mut trio = Trio::ready(Weight::Cluster);
    let first = wait::until("a leader", SOON, || leader_of(&trio.nodes[0], GROUP));
    let _old = join(connect(&trio, first, &worker("worker")).await).await;
    fill(
        &mut connect(&trio, first, &Options::v5("publisher")).await,
        "jobs",
        0..200,
    )
    .await;
    for turn in 0..3 {
        let node = (first + turn) % 3;
        assert!(trio.nodes[node].stop().success());
        publish_on(
            &trio,
            [(node + 1) % 3, (node + 2) % 3],
            "jobs",
            200 + 10 * turn,
        )
        .await;
        trio.nodes[node].launch();
        trio.wait_ready();
    }
    drain(
        &mut join(connect(&trio, first, &worker("worker")).await).await,
        0..230,
    )
    .await;
    assert_eq!(counted(&trio.nodes, ENDED), 0);
}

#[tokio::test]
async fn a_single_node_keeps_the_backlog_through_a_restart() {
    let _permit = acquire(Weight::Node);
    for (is_killed, unsubscribes) in [(false, false), (true, false), (true, true)] {
        let mut node = Node::ready(Config::default());
        let mut old = join(Client::connect(node.mqtt(), &worker("old")).await).await;
        fill(
            &mut Client::connect(node.mqtt(), &Options::v5("publisher")).await,
            "jobs",
            0..200,
        )
        .await;
        if unsubscribes {
            old.unsubscribe(GROUP).await;
        }
        if is_killed {
            node.kill()
        } else {
            assert!(node.stop().success())
        }
        node.start();
        wait_without_members(&[&node]);
        fill(
            &mut Client::connect(node.mqtt(), &Options::v5("publisher")).await,
            "jobs",
            200..210,
        )
        .await;
        drain(
            &mut join(Client::connect(node.mqtt(), &worker("new")).await).await,
            0..210,
        )
        .await;
    }
}

#[tokio::test]
async fn the_queue_ends_and_is_reported_if_no_member_returns_in_time() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt =
            "<shared-subscriptions><member-wait>1</member-wait></shared-subscriptions>".to_owned();
    });
    let mut reports = Client::connect(trio.mqtt(0), &Options::v5("reports")).await;
    reports.subscribe("$dropped/jobs", AtLeastOnce).await;
    let _old = join(Client::connect(trio.mqtt(2), &worker("worker")).await).await;
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("publisher")).await;
    fill(&mut publisher, "jobs", 0..20).await;
    assert!(trio.nodes[2].stop().success());
    for number in 0..20 {
        let report = reports.message().await;
        assert_eq!(report.payload, number.to_string());
        assert_eq!(
            user_property(&report, "hmq-drop-reason"),
            Some("Shared Subscription Ended")
        );
    }
    wait::until_async("no node routes to the group", SOON, async || {
        (publisher.publish("jobs", b"late", AtLeastOnce).await == ReasonCode::NoMatchingSubscribers)
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_group_waits_for_the_grace_period_however_its_only_member_leaves() {
    const GRACE_PERIOD: Duration = Duration::from_secs(2);
    let _permit = acquire(Weight::Node);
    let shipped = Node::ready(Config::default());
    let brief = Node::ready(queues("<grace-period>2</grace-period>"));
    let leave = async |node: &Node, topic: &str, filter: &str| {
        let mut old = Client::connect(node.mqtt(), &worker("old")).await;
        old.subscribe(filter, AtLeastOnce).await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
        fill(&mut publisher, topic, 0..20).await;
        let left = Instant::now();
        match topic {
            "crash" => drop(old.reset()),
            _ => drop(old.disconnect().await),
        }
        (publisher, left)
    };
    for (topic, ended) in [("crash", 20), ("restart", 40)] {
        let filter = format!("$share/workers/{topic}");
        let (mut publisher, _) = leave(&shipped, topic, &filter).await;
        wait_without_members(&[&shipped]);
        fill(&mut publisher, topic, 20..30).await;
        let mut new = Client::connect(shipped.mqtt(), &worker("new")).await;
        new.subscribe(&filter, AtLeastOnce).await;
        drain(&mut new, 0..30).await;
        new.disconnect().await;

        let (_, left) = leave(&brief, topic, &filter).await;
        wait::until("the group ends with its grace period", SOON, || {
            (counted(std::slice::from_ref(&brief), ENDED) == ended).then_some(())
        });
        assert!(left.elapsed() > GRACE_PERIOD / 2, "{topic}");
    }
}

/// With several shards, most members have another shard than their group's queue.
#[tokio::test]
async fn a_backlog_waits_after_unsubscribe_and_an_empty_group_ends_with_it() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = queues(NO_GRACE_PERIOD).mqtt;
        several_shards(config);
    });
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for round in 0..6 {
        let topic = format!("jobs/{round}");
        let filter = format!("$share/workers/{topic}");
        let address = trio.mqtt(round % 3);
        let mut old = Client::connect(address, &worker(&format!("old-{round}"))).await;
        old.subscribe(&filter, AtLeastOnce).await;
        fill(&mut publisher, &topic, 0..20).await;
        old.message().await;
        old.unsubscribe(&filter).await;
        fill(&mut publisher, &topic, 20..25).await;
        old.disconnect().await;

        let mut new = Client::connect(address, &worker(&format!("new-{round}"))).await;
        new.subscribe(&filter, AtLeastOnce).await;
        drain(&mut new, 0..25).await;
        new.unsubscribe(&filter).await;
        let code = publisher.publish(&topic, b"late", AtLeastOnce).await;
        assert_eq!(code, ReasonCode::NoMatchingSubscribers, "{topic}");
    }
    assert_eq!(counted(&trio.nodes, ENDED), 0);
}

#[tokio::test]
async fn a_backlog_waits_for_member_wait_however_the_last_session_ends() {
    const WAIT: Duration = Duration::from_secs(3);
    let _permit = acquire(Weight::Node);
    let mut config = queues(NO_GRACE_PERIOD);
    config.mqtt += "<shared-subscriptions><member-wait>3</member-wait></shared-subscriptions>";
    several_shards(&mut config);
    let nodes = [Node::ready(config)];
    let address = nodes[0].mqtt();
    let mut reports = Client::connect(address, &Options::v5("reports")).await;
    reports.subscribe("$dropped/jobs", AtLeastOnce).await;
    let ways = ["unsubscribe", "disconnect", "expiry", "clean-start"].repeat(2);
    let mut members = Vec::new();
    for (number, way) in ways.iter().enumerate() {
        let options = worker(&format!("{way}-{number}"));
        let options = match *way {
            "expiry" => options.expiry(1),
            "clean-start" => options.persistent(),
            _ => options,
        };
        let mut member = Client::connect(address, &options).await;
        let filter = format!("$share/{number}/jobs");
        member.subscribe(&filter, AtLeastOnce).await;
        members.push((member, options, filter));
    }
    let mut publisher = Client::connect(address, &Options::v5("publisher")).await;
    fill(&mut publisher, "jobs", 0..1).await;
    let left = Instant::now();
    for (way, (mut member, options, filter)) in ways.iter().zip(members) {
        if *way == "unsubscribe" {
            member.unsubscribe(&filter).await;
        }
        member.disconnect().await;
        if *way == "clean-start" {
            Client::connect(address, &Options::v5(options.client_id())).await;
        }
    }
    for _ in &ways {
        let report = reports.message().await;
        assert!(left.elapsed() >= WAIT, "{report:?}");
    }
}
