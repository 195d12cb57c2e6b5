//! A slow receiver delays neither the other receivers of its messages nor other topics.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::task::JoinHandle;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::packet::Publish;

use super::{DROPPED, acknowledged, burst, expect, queues, subscriber, without_grace_period};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::QUEUE_LIMIT;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const RELEASES: &str = "troupemq_backpressure_releases_total";
const EARLY_DROPS: &str = "troupemq_backpressure_early_drops_total";
const SHORT: &str = "<max-queue-size>100</max-queue-size>";
const ALWAYS: &str = "<backpressure>always</backpressure>";

/// Starts a subscriber that works on each message for `pause_ms`. It ends with the first `count` of
/// them.
async fn slow(
    node: SocketAddr,
    options: Options,
    filter: &str,
    pause_ms: u64,
    count: usize,
) -> JoinHandle<Vec<String>> {
    let mut client = subscriber(node, &options, filter).await;
    tokio::spawn(async move {
        let mut texts = Vec::new();
        while texts.len() < count {
            texts.push(client.text().await);
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        texts
    })
}

/// At its own pace, a watcher would get all messages, and none would be dropped. `full` is the
/// number of watchers whose queue fills up.
async fn watchers_overflow_alone(nodes: &[&Node], full: f64) {
    let at = |index: usize| nodes[index % nodes.len()].mqtt();
    let mut reports = subscriber(at(0), &Options::v5("reports"), "$dropped/#").await;
    for (options, filter) in [
        (Options::v5("clean"), "#"),
        (Options::v5("stored").persistent(), "#"),
        (Options::v5("g"), "$share/g/#"),
    ] {
        slow(at(1), options, filter, 25, usize::MAX).await;
    }
    let mut healthy = subscriber(at(2), &Options::v5("healthy"), "t").await;
    // A watcher needs 25 s for the messages that its queue has no room for.
    let mut publisher = burst(at(0), "t", 2_000).await;
    expect(&mut healthy, 0..2_000).await;
    acknowledged(&mut publisher).await;
    assert_eq!(reports.message().await.topic, "$dropped/t");
    assert!(nodes[0].metric(RELEASES) >= full);
    // Nor do they hold back a message that only they get, from any node, while their queues stay
    // full.
    let mut other = burst(at(2), "unwatched", 300).await;
    wait::until_async("the other publisher is acknowledged", SOON, async || {
        for number in 0..50 {
            publisher
                .start_publish(publish("t", number.to_string().as_bytes(), AtLeastOnce))
                .await
                .unwrap();
        }
        expect(&mut healthy, 0..50).await;
        while other.step(Duration::from_millis(1)).await.is_ok() {}
        (other.session.unacknowledged() == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn slow_watchers_overflow_and_a_healthy_subscriber_gets_everything_on_one_node() {
    watchers_overflow_alone(&[&Node::ready(without_grace_period(QUEUE_LIMIT))], 3.0).await;
}

#[tokio::test]
async fn slow_watchers_overflow_and_a_healthy_subscriber_gets_everything_across_nodes() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = queues(QUEUE_LIMIT).mqtt
    });
    watchers_overflow_alone(&trio.nodes.iter().collect::<Vec<_>>(), 1.0).await;
}

/// Floods a watcher that has stopped reading. Each message must then arrive or be counted as
/// dropped.
async fn a_flood_is_dropped_early(nodes: &[&Node]) {
    let first = nodes[0];
    let last = nodes[nodes.len() - 1];
    let dropped = || nodes.iter().map(|node| node.metric(DROPPED)).sum::<f64>();
    for (options, filter) in [
        (Options::v5("clean"), "t"),
        (Options::v5("stored").persistent(), "t"),
        (Options::v5("g"), "$share/g/t"),
    ] {
        let mut watcher = subscriber(last.mqtt(), &options, filter).await;
        let early_before = first.metric(EARLY_DROPS);
        let dropped_before = dropped();
        let mut sent = 0.0;
        wait::until_async(
            "the publisher's node drops messages",
            SOON * 2,
            async || {
                acknowledged(&mut burst(first.mqtt(), "t", 3_000).await).await;
                sent += 3_000.0;
                (first.metric(EARLY_DROPS) > early_before).then_some(())
            },
        )
        .await;
        // Reading earlier would make room for messages that are still on their way to the queue.
        // The window of a member that hangs may have stopped counting towards its group's limit.
        let limits = if filter.starts_with("$share") {
            1_000..=1_050_u32
        } else {
            1_000..=1_000
        };
        let is_all = |kept: &u32| {
            let queued = || {
                nodes
                    .iter()
                    .map(|node| node.metric("com_hivemq_messages_queued_count"))
                    .sum::<f64>()
            };
            dropped() - dropped_before == sent - f64::from(*kept)
                && (limits.start() == limits.end() || queued() == f64::from(*kept))
        };
        let kept = wait::until("all other messages are counted", SOON, || {
            let left = sent - (dropped() - dropped_before);
            limits
                .clone()
                .find(|kept| f64::from(*kept) == left)
                .filter(is_all)
        });
        for _ in 0..kept {
            watcher.message().await;
        }
        assert_eq!(dropped() - dropped_before, sent - f64::from(kept));
        watcher.unsubscribe(filter).await;
    }
}

#[tokio::test]
async fn the_publishers_node_drops_and_counts_a_flood_for_a_full_queue_on_one_node() {
    a_flood_is_dropped_early(&[&Node::ready(without_grace_period(QUEUE_LIMIT))]).await;
}

/// The messages go directly to the one receiver that is left.
#[tokio::test]
async fn the_publishers_node_counts_its_drops_beside_one_local_subscriber() {
    let node = Node::ready(without_grace_period(QUEUE_LIMIT));
    let mut healthy = Client::connect(node.mqtt(), &Options::v5("healthy")).await;
    healthy.subscribe("t", AtMostOnce).await;
    let nodes = [&node];
    tokio::select! {
        () = a_flood_is_dropped_early(&nodes) => {}
        () = async { while healthy.step(SOON * 3).await.is_ok() {} } => panic!("the healthy subscriber gets no messages"),
    }
}

#[tokio::test]
async fn the_publishers_node_drops_and_counts_a_flood_for_a_full_queue_across_nodes() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = without_grace_period(QUEUE_LIMIT).mqtt
    });
    a_flood_is_dropped_early(&trio.nodes.iter().collect::<Vec<_>>()).await;
}

/// The flood has its own thread, so that it goes on while the test reads metrics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_for_a_stalled_persistent_watcher_costs_few_log_entries_and_few_lines() {
    let node = Node::ready(without_grace_period(QUEUE_LIMIT));
    let _watcher = subscriber(node.mqtt(), &Options::v5("watcher").persistent(), "#").await;
    let mut publisher = burst(node.mqtt(), "t", 0).await;
    let started = Instant::now();
    let (stop, mut stopped) = tokio::sync::oneshot::channel();
    let flood = tokio::spawn(async move {
        while stopped.try_recv().is_err() {
            for _ in 0..2_000 {
                publisher
                    .start_publish(publish("t", b"", AtLeastOnce))
                    .await
                    .unwrap();
            }
            acknowledged(&mut publisher).await;
        }
    });
    let entries = || {
        node.metrics()
            .iter()
            .filter(|it| it.0.starts_with("troupemq_raft_applied"))
            .map(|it| it.1)
            .sum::<f64>()
    };
    let has_dropped = |count| (node.metric(EARLY_DROPS) > count).then_some(());
    wait::until("the node drops messages itself", SOON * 3, || {
        has_dropped(0.0)
    });
    // The node confirms its replica with 4 entries a second. A commit for each reading would
    // take 50.
    wait::until(
        "a flood takes fewer than 10 entries a second",
        SOON * 3,
        || {
            let began = Instant::now();
            let entries_before = entries();
            let early_before = node.metric(EARLY_DROPS);
            wait::until("the flood goes on", SOON, || {
                has_dropped(early_before).filter(|()| began.elapsed().as_secs() >= 2)
            });
            (entries() - entries_before < 10.0 * began.elapsed().as_secs_f64()).then_some(())
        },
    );
    stop.send(()).unwrap();
    flood.await.unwrap();

    let listed = wait::until("the event log accounts for every drop", SOON, || {
        let text = std::fs::read_to_string(node.data().join("log/event.log")).ok()?;
        let count = |line: &str| {
            line.split_once(" - ")?
                .1
                .split_once(" more messages were dropped")?
                .0
                .parse::<u32>()
                .ok()
        };
        let listed = u32::try_from(text.matches("message was dropped").count()).ok()?;
        (f64::from(listed + text.lines().filter_map(count).sum::<u32>()) == node.metric(DROPPED))
            .then_some(listed)
    });
    assert!(
        u64::from(listed) <= 10_100 + 100 * started.elapsed().as_secs(),
        "{listed}"
    );
    let log = node.stdout() + &node.stderr();
    let warnings = log.lines().filter(|line| {
        line.contains("a full queue is dropping messages") && line.contains("watcher")
    });
    assert!(
        (1..=1 + started.elapsed().as_secs() / 10).contains(&(warnings.count() as u64)),
        "{log}"
    );
}

#[tokio::test]
async fn the_console_counts_the_messages_that_the_publishers_node_drops() {
    let mut config = without_grace_period(QUEUE_LIMIT);
    api::enable(&mut config);
    let node = Node::ready(config);
    a_flood_is_dropped_early(&[&node]).await;
    let api = Api::of(&node);
    wait::until_async("the console has every drop", SOON, async || {
        let reasons = api.json("mqtt/undelivered").await["items"].take();
        let full = reasons
            .as_array()?
            .iter()
            .find(|reason| reason["reason"] == "Client Message Queue Full")?;
        (full["count"].as_f64() == Some(node.metric(DROPPED))).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_flood_reaches_a_queue_that_discards_its_oldest_messages_or_whose_drops_have_a_subscriber()
 {
    for (strategy, reports) in [("discard-oldest", "other"), ("discard", "$dropped/t")] {
        let node = Node::ready(without_grace_period(&format!(
            "<strategy>{strategy}</strategy>"
        )));
        let _watcher = subscriber(node.mqtt(), &Options::v5("watcher").persistent(), "t").await;
        subscriber(node.mqtt(), &Options::v5("reports").persistent(), reports)
            .await
            .disconnect()
            .await;
        acknowledged(&mut burst(node.mqtt(), "t", 8_000).await).await;
        assert_eq!(
            [RELEASES, EARLY_DROPS].map(|name| node.metric(name)),
            [1.0, 0.0],
            "{strategy}"
        );
    }
}

#[tokio::test]
async fn an_offline_session_with_capacity_ends_the_wait() {
    let node = Node::ready(without_grace_period(SHORT));
    let away = Options::v5("away").persistent();
    subscriber(node.mqtt(), &away, "t").await.disconnect().await;
    slow(
        node.mqtt(),
        Options::v5("watcher").persistent(),
        "#",
        500,
        usize::MAX,
    )
    .await;
    acknowledged(&mut burst(node.mqtt(), "t", 100).await).await;
    // The publisher resumes before the release is counted.
    wait::until("one release is counted", SOON, || {
        (node.metric(RELEASES) == 1.0).then_some(())
    });
    expect(&mut Client::connect(node.mqtt(), &away).await, 0..100).await;
}

#[tokio::test]
async fn publishers_do_not_wait_for_a_lone_slow_clean_session_or_without_backpressure() {
    for (mode, options) in [
        ("auto", Options::v5("person")),
        ("off", Options::v5("worker").persistent()),
    ] {
        let node = Node::ready(without_grace_period(&format!(
            "{SHORT}<backpressure>{mode}</backpressure>"
        )));
        slow(node.mqtt(), options, "#", 200, usize::MAX).await;
        acknowledged(&mut burst(node.mqtt(), "t", 200).await).await;
        wait::until(mode, SOON, || (node.metric(DROPPED) > 0.0).then_some(()));
    }
}

#[tokio::test]
async fn with_always_a_slow_worker_loses_nothing_beside_an_offline_session() {
    let node = Node::ready(queues(&format!("{SHORT}{ALWAYS}")));
    subscriber(node.mqtt(), &Options::v5("away").persistent(), "t")
        .await
        .disconnect()
        .await;
    slow(node.mqtt(), Options::v5("worker"), "t", 150, usize::MAX).await;
    acknowledged(&mut burst(node.mqtt(), "t", 100).await).await;
    assert_eq!([RELEASES, DROPPED].map(|name| node.metric(name)), [0.0; 2]);
}

#[tokio::test]
async fn with_always_a_very_slow_worker_does_not_delay_a_connected_subscriber() {
    let node = Node::ready(queues(&format!("{SHORT}{ALWAYS}")));
    slow(node.mqtt(), Options::v5("worker"), "t", 150, usize::MAX).await;
    let mut healthy = subscriber(node.mqtt(), &Options::v5("healthy"), "t").await;
    let _publisher = burst(node.mqtt(), "t", 300).await;
    expect(&mut healthy, 0..300).await;
    wait::until("the worker's queue overflows", SOON, || {
        (node.metric(DROPPED) > 0.0).then_some(())
    });
}

#[tokio::test]
async fn workers_that_are_equally_slow_lose_nothing() {
    let node = Node::ready(queues(SHORT));
    let worker = slow(
        node.mqtt(),
        Options::v5("worker").persistent(),
        "t",
        20,
        250,
    )
    .await;
    let member = slow(node.mqtt(), Options::v5("member"), "$share/g/t", 20, 250).await;
    let _publisher = burst(node.mqtt(), "t", 250).await;
    let all: Vec<String> = (0..250).map(|number| number.to_string()).collect();
    assert_eq!(
        [worker.await.unwrap(), member.await.unwrap()],
        [all.clone(), all]
    );
}

#[tokio::test]
async fn other_topics_pass_a_waiting_message_and_are_acknowledged_after_it() {
    for config in [queues(SHORT), queues(&format!("{SHORT}{ALWAYS}"))] {
        let node = Node::ready(config);
        let worker = slow(
            node.mqtt(),
            Options::v5("worker").persistent(),
            "jobs",
            100,
            usize::MAX,
        )
        .await;
        let mut siren = subscriber(node.mqtt(), &Options::v5("siren"), "alarm").await;
        let mut gateway = burst(node.mqtt(), "jobs", 2_000).await;
        // More than the requests that a client may have pending.
        for (qos, count) in [(AtMostOnce, 1), (AtLeastOnce, 400), (ExactlyOnce, 1)] {
            for number in 0..count {
                gateway
                    .start_publish(publish("alarm", number.to_string().as_bytes(), qos))
                    .await
                    .unwrap();
            }
            expect(&mut siren, 0..count).await;
        }
        assert_eq!(node.metric(DROPPED), 0.0);
        worker.abort();
        for id in 1..=2_400 {
            let packet = gateway.next_packet(SOON).await.unwrap();
            assert!(
                matches!(&packet, troupemq_mqtt::Packet::Puback(ack) if ack.packet_id.get() == id),
                "{id}: {packet:?}"
            );
        }
    }
}

#[tokio::test]
async fn an_alarm_that_a_slow_watcher_also_gets_does_not_wait_for_its_backlog() {
    let node = Node::ready(queues(SHORT));
    slow(
        node.mqtt(),
        Options::v5("watcher").persistent(),
        "#",
        100,
        usize::MAX,
    )
    .await;
    let mut siren = subscriber(node.mqtt(), &Options::v5("siren"), "alarm").await;
    let mut gateway = burst(node.mqtt(), "meter", 2_000).await;
    gateway
        .start_publish(publish("alarm", b"fire", AtLeastOnce))
        .await
        .unwrap();
    assert_eq!(siren.text().await, "fire");
}

#[tokio::test]
async fn the_log_a_metric_and_the_details_name_a_receiver_that_holds_publishers_back() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        // In a grace period, the whole burst can be queued before the worker's first PUBACK.
        config.mqtt = without_grace_period(&format!("{SHORT}{ALWAYS}")).mqtt;
        api::enable(config);
    });
    let api = Api::of(&trio.nodes[2]);
    let node = &trio.nodes[0];
    let is_holding = async |id: &str| {
        api.json(&format!("mqtt/clients/{id}")).await["client"]["holdingPublishers"].clone()
    };
    for (id, filter, topic, kind, name) in [
        ("worker", "a", "a", "client", "worker"),
        ("member", "$share/g/b", "b", "shared", "$share/g/b"),
    ] {
        let worker = slow(
            trio.mqtt(1),
            Options::v5(id).persistent(),
            filter,
            100,
            usize::MAX,
        )
        .await;
        assert!(is_holding(id).await.is_null());
        let _publisher = burst(node.mqtt(), topic, 1_000).await;
        let series = format!(
            "troupemq_backpressure_waiting_publishers{{kind=\"{kind}\",receiver=\"{name}\"}}"
        );
        let is_logged = || {
            (node.stdout() + &node.stderr())
                .lines()
                .any(|line| line.contains("holding publishers") && line.contains(name))
        };
        wait::until_async(&series, SOON, async || {
            (is_holding(id).await == true && node.metric(&series) == 1.0 && is_logged())
                .then_some(())
        })
        .await;
        worker.abort();
        wait::until_async("the series ends", SOON, async || {
            (!node.metrics().contains_key(&series)).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_lone_worker_with_a_large_window_is_not_taken_for_stalled() {
    // The first fills its socket, and the second reserves its whole queue.
    for (strategy, filter, bytes) in [
        ("discard", "t", 10_000),
        ("discard-oldest", "$share/g/t", 10),
    ] {
        let node = Node::ready(queues(&format!("<strategy>{strategy}</strategy>")));
        let worker = slow(
            node.mqtt(),
            Options::v5("worker").persistent().receive_maximum(u16::MAX),
            filter,
            60,
            usize::MAX,
        )
        .await;
        let mut publisher = Client::connect(node.mqtt(), &Options::v3("publisher")).await;
        for _ in 0..820 {
            publisher
                .start_publish(publish("t", &vec![b'x'; bytes], AtLeastOnce))
                .await
                .unwrap();
        }
        acknowledged(&mut publisher).await;
        assert_eq!(node.metric(RELEASES), 0.0, "{strategy}");
        worker.abort();
    }
}

#[tokio::test]
async fn qos_0_keeps_its_order_behind_a_retained_message_that_waits() {
    let node = Node::ready(queues(SHORT));
    let worker = slow(node.mqtt(), Options::v5("worker").persistent(), "t", 5, 202).await;
    let mut publisher = burst(node.mqtt(), "t", 200).await;
    for (text, retain) in [("first", true), ("second", false)] {
        publisher
            .start_publish(Publish {
                retain,
                ..publish("t", text.as_bytes(), AtMostOnce)
            })
            .await
            .unwrap();
    }
    assert_eq!(
        worker
            .await
            .unwrap()
            .iter()
            .filter(|text| text.len() > 3)
            .collect::<Vec<_>>(),
        ["first", "second"]
    );
}
