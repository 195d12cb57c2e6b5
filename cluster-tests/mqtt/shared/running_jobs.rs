//! A message of a shared subscription stays with its member while that connection lasts, and does
//! not wait for a member that cannot take it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;

use troupemq_mqtt::QoS::{self, AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::packet::{Publish, PublishAck};
use troupemq_mqtt::{Packet, ReasonCode};

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_MEMBER_WAIT, several_shards};
use crate::harness::kit::node_with;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, leader_of, wait_balanced};
use crate::harness::{SOON, wait};

const STRATEGIES: &str = "<shared-subscriptions><group><name>hashed</name><strategy>hash_clientid</strategy></group>\
                          </shared-subscriptions>";

fn start() -> Node {
    Node::ready(Config {
        mqtt: STRATEGIES.to_owned(),
        ..Config::default()
    })
}

async fn member(address: SocketAddr, options: Options, filter: &str, qos: QoS) -> Client {
    let mut client = Client::connect(address, &options).await;
    assert!(!client.subscribe(filter, qos).await.is_error());
    client
}

async fn send(source: &mut Client, topic: &str, numbers: Range<usize>, qos: QoS) {
    for number in numbers {
        let packet = publish(topic, number.to_string().as_bytes(), qos);
        source.start_publish(packet).await.unwrap();
    }
    while source.session.unacknowledged() > 0 {
        source.step(SOON).await.unwrap();
    }
}

async fn receive(member: &mut Client, numbers: Range<usize>) -> Vec<Publish> {
    let mut jobs = Vec::new();
    for number in numbers {
        let job = member.message().await;
        assert_eq!(job.payload, number.to_string(), "{}", job.topic);
        jobs.push(job);
    }
    jobs
}

async fn finish(member: &mut Client, jobs: &[Publish]) {
    for job in jobs {
        let ack = PublishAck::new(job.packet_id.unwrap(), ReasonCode::Success);
        let packet = if job.qos == ExactlyOnce {
            Packet::Pubrec(ack)
        } else {
            Packet::Puback(ack)
        };
        member.send(&packet).await.unwrap();
    }
}

#[tokio::test]
async fn a_member_that_unsubscribes_finishes_its_jobs() {
    let _permit = acquire(Weight::Node);
    let node = start();
    let mut source = Client::connect(node.mqtt(), &Options::v3("source")).await;
    for name in ["plain", "hashed"] {
        for qos in [AtLeastOnce, ExactlyOnce] {
            let topic = format!("{name}/{qos:?}");
            let filter = format!("$share/{name}/{topic}");
            let mut leaving = member(node.mqtt(), Options::v5("").manual_ack(), &filter, qos).await;
            // A key has one batch in flight at QoS 2.
            let count = if qos == ExactlyOnce { 1 } else { 10 };
            send(&mut source, &topic, 0..count, qos).await;
            let jobs = receive(&mut leaving, 0..count).await;
            let mut staying = member(node.mqtt(), Options::v5(""), &filter, qos).await;
            leaving.unsubscribe(&filter).await;
            send(&mut source, &topic, 10..11, qos).await;
            if name == "hashed" {
                staying.nothing().await;
            }
            finish(&mut leaving, &jobs).await;
            receive(&mut staying, 10..11).await;
        }
    }
}

#[tokio::test]
async fn the_jobs_that_the_last_member_finishes_after_unsubscribe_are_not_dropped() {
    const FILTER: &str = "$share/plain/jobs";
    let _permit = acquire(Weight::Node);
    let node = node_with(NO_MEMBER_WAIT);
    let mut source = Client::connect(node.mqtt(), &Options::v3("source")).await;
    let mut reports = member(node.mqtt(), Options::v5(""), "$dropped/#", AtLeastOnce).await;
    let options = Options::v5("last").manual_ack().receive_maximum(10);
    let mut last = member(node.mqtt(), options, FILTER, AtLeastOnce).await;
    send(&mut source, "jobs", 0..15, AtLeastOnce).await;
    let jobs = receive(&mut last, 0..10).await;
    last.unsubscribe(FILTER).await;
    last.nothing().await;
    finish(&mut last, &jobs).await;
    receive(&mut reports, 10..15).await;
}

/// The next member joins a few commits after the last one has left, while the queue is removed.
#[tokio::test]
async fn a_message_of_an_ending_queue_is_delivered_or_dropped_but_not_both() {
    let _permit = acquire(Weight::Node);
    let node = node_with(NO_MEMBER_WAIT);
    let mut source = Client::connect(node.mqtt(), &Options::v3("source")).await;
    let mut next = member(node.mqtt(), Options::v5("next"), "$dropped/#", AtLeastOnce).await;
    for round in 0..60 {
        let topic = format!("jobs/{round}");
        let filter = format!("$share/plain/{topic}");
        let options = Options::v5("").manual_ack();
        let last = member(node.mqtt(), options, &filter, AtLeastOnce).await;
        send(&mut source, &topic, round..round + 1, AtLeastOnce).await;
        last.disconnect().await;
        for commit in 0..round % 3 {
            let other = format!("other/{round}/{commit}");
            next.subscribe(&other, AtLeastOnce).await;
        }
        next.subscribe(&filter, AtLeastOnce).await;
        // This is the job or its report.
        receive(&mut next, round..round + 1).await;
    }
    next.nothing().await;
}

#[tokio::test]
async fn jobs_stay_with_their_members_when_the_leader_changes() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = STRATEGIES.to_owned();
        several_shards(config);
    });
    wait_balanced(&trio);
    let mut source = Client::connect(trio.mqtt(1), &Options::v3("source")).await;
    let mut groups = Vec::new();
    for (name, node, unsubscribes) in [
        ("plain", 1, false),
        ("plain", 2, false),
        ("plain", 1, true),
        ("hashed", 1, true),
        ("hashed", 2, true),
    ] {
        let topic = (0..100)
            .map(|number| format!("{}/{number}", groups.len()))
            .find(|topic| leader_of(&trio.nodes[1], &format!("$share/{name}/{topic}")) == Some(0))
            .unwrap();
        let filter = format!("$share/{name}/{topic}");
        let options = Options::v5("").manual_ack().receive_maximum(10);
        let mut busy = member(trio.mqtt(node), options, &filter, AtLeastOnce).await;
        send(&mut source, &topic, 0..10, AtLeastOnce).await;
        let jobs = receive(&mut busy, 0..10).await;
        let idle = member(trio.mqtt(3 - node), Options::v5(""), &filter, AtLeastOnce).await;
        if unsubscribes {
            busy.unsubscribe(&filter).await;
        }
        groups.push((name, topic, busy, jobs, idle));
    }
    trio.nodes[0].stop();
    trio.nodes[0].launch();
    trio.wait_ready();
    wait_balanced(&trio);
    trio.nodes[0].kill();
    for (name, topic, busy, jobs, idle) in &mut groups {
        send(&mut source, topic, 10..11, AtLeastOnce).await;
        if *name == "hashed" {
            idle.nothing().await;
            finish(busy, jobs).await;
            receive(idle, 10..11).await;
        } else {
            receive(idle, 10..11).await;
            finish(busy, jobs).await;
        }
    }
    let is_empty = |node: &Node| node.metric("com_hivemq_messages_queued_count") == 0.0;
    wait::until("the queues are empty", SOON, || {
        trio.nodes[1..].iter().all(is_empty).then_some(())
    });
}

/// Each node has a worker with a long job of another shared subscription.
#[tokio::test]
async fn no_job_waits_for_a_busy_worker_while_another_is_idle() {
    let trio = Trio::ready(Weight::Cluster);
    wait_balanced(&trio);
    let mut source = Client::connect(trio.mqtt(0), &Options::v3("source")).await;
    for long in [AtLeastOnce, ExactlyOnce] {
        for short in [AtLeastOnce, ExactlyOnce] {
            let topic = format!("{long:?}/{short:?}");
            let filter = format!("$share/g/{topic}");
            let options = Options::v5("").receive_maximum(1);
            let mut workers = Vec::new();
            for node in 0..3 {
                let mut busy = member(
                    trio.mqtt(node),
                    options.clone().manual_ack(),
                    &filter,
                    short,
                )
                .await;
                busy.subscribe(&format!("{filter}/{node}"), long).await;
                send(&mut source, &format!("{topic}/{node}"), 0..1, long).await;
                receive(&mut busy, 0..1).await;
                workers.push(busy);
            }
            let mut idle = member(trio.mqtt(1), options, &filter, short).await;
            idle.subscribe("other", long).await;
            send(&mut source, &topic, 0..6, short).await;
            let mut got = BTreeSet::new();
            while got.len() < 6 {
                assert!(got.insert(idle.text().await), "{topic}");
            }
        }
    }
}

#[tokio::test]
async fn a_qos_2_job_that_waits_in_a_busy_workers_session_goes_to_an_idle_one() {
    let _permit = acquire(Weight::Node);
    let node = start();
    let mut source = Client::connect(node.mqtt(), &Options::v3("source")).await;
    let options = Options::v5("").receive_maximum(1);
    let filter = "$share/g/short";
    let mut busy = member(
        node.mqtt(),
        options.clone().manual_ack(),
        filter,
        ExactlyOnce,
    )
    .await;
    busy.subscribe("$share/g/long", AtLeastOnce).await;
    send(&mut source, "long", 0..1, AtLeastOnce).await;
    let long = receive(&mut busy, 0..1).await;
    // The only member is assigned the job at once.
    send(&mut source, "short", 0..1, ExactlyOnce).await;
    busy.nothing().await;

    let mut idle = member(node.mqtt(), options, filter, ExactlyOnce).await;
    receive(&mut idle, 0..1).await;
    idle.unsubscribe(filter).await;
    finish(&mut busy, &long).await;
    send(&mut source, "short", 1..2, ExactlyOnce).await;
    receive(&mut busy, 1..2).await;
}

/// Four of ten devices have an open message with `a` when `b` joins.
async fn keys_wait_for_open_messages(strategy: &str, unsubscribes: bool) {
    const FILTER: &str = "$share/hashed/t/+";
    const EACH: usize = 300;
    let _permit = acquire(Weight::Node);
    let mqtt = format!(
        "{STRATEGIES}<queued-messages><max-queue-size>200</max-queue-size><strategy>{strategy}</strategy></queued-messages>"
    );
    let node = Node::ready(Config {
        mqtt,
        ..Config::default()
    });
    let mut first = member(
        node.mqtt(),
        Options::v5("a").manual_ack(),
        FILTER,
        AtLeastOnce,
    )
    .await;
    let mut devices = Vec::new();
    for key in 0..10 {
        let mut device = Client::connect(node.mqtt(), &Options::v3(&format!("d{key}"))).await;
        if key < 4 {
            send(&mut device, "t/open", 0..1, AtLeastOnce).await;
            receive(&mut first, 0..1).await;
        }
        devices.push(device);
    }
    first.auto_ack = true;
    let second = member(node.mqtt(), Options::v5("b"), FILTER, AtLeastOnce).await;
    if unsubscribes {
        first.unsubscribe(FILTER).await;
    }
    let (arrived, mut arrivals) = tokio::sync::mpsc::channel(10 * EACH);
    for mut member in [first, second] {
        let arrived = arrived.clone();
        tokio::spawn(async move {
            while let Ok(job) = member.try_message(2 * SOON).await
                && arrived.send(job).await.is_ok()
            {}
        });
    }
    drop(arrived);
    for number in (0..EACH).step_by(20) {
        for (key, device) in devices.iter_mut().enumerate() {
            send(
                device,
                &format!("t/{key}"),
                number..number + 20,
                AtLeastOnce,
            )
            .await;
        }
    }
    let mut counts = [0; 10];
    let blocked = if unsubscribes { 4 } else { 0 };
    while counts[blocked..].iter().any(|count| *count < EACH) {
        let job = arrivals
            .recv()
            .await
            .unwrap_or_else(|| panic!("{counts:?}"));
        let key: usize = job.topic[2..].parse().unwrap();
        assert!(key >= blocked, "two members work on key {key}");
        assert_eq!(job.payload, counts[key].to_string(), "key {key}");
        counts[key] += 1;
    }
}

#[tokio::test]
async fn no_key_loses_messages_when_open_messages_keep_keys_from_moving() {
    for strategy in ["discard", "discard-oldest", "reject"] {
        keys_wait_for_open_messages(strategy, false).await;
    }
}

#[tokio::test]
async fn keys_that_wait_for_an_unsubscribed_member_take_no_room_from_the_others() {
    keys_wait_for_open_messages("discard", true).await;
}
