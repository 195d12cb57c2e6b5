//! Servers that fail for one message, for all, or for large batches.

use std::time::Duration;

use troupemq_mqtt::QoS;

use super::receiver::{CLOSE, HANG, Receiver};
use super::section;
use crate::harness::client::user_property;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::integrations::kafka::support::{connect, count_in_order, wait_left_out};
use crate::integrations::mongodb::connector::{self, logged, node_with};
use crate::integrations::mongodb::{numbers, publish_all, watch_dropped};

fn refusing(status: u16) -> Receiver {
    Receiver::start(move |request| {
        (
            if request.payloads().contains(&"bad".to_owned()) {
                status
            } else {
                200
            },
            "",
        )
    })
}

/// Takes more than a sixteenth of the timeout for each answer. With a faster server, the node
/// abandons writes after as little as 10 ms once one has timed out, and a busy machine misses that
/// deadline for good messages too.
fn hanging_if(timeout_ms: u64, hangs: fn(&[String]) -> bool) -> Receiver {
    Receiver::start(move |request| {
        if hangs(&request.payloads()) {
            return (HANG, "");
        }
        std::thread::sleep(Duration::from_millis(timeout_ms / 14));
        (200, "")
    })
}

#[tokio::test]
async fn a_message_that_fails_while_others_pass_is_dropped_with_the_reason() {
    let _permit = acquire(Weight::Node);
    for (status, reason) in [
        (404, "404 Not Found"),
        (500, "500 Internal"),
        (CLOSE, "the request failed"),
    ] {
        let mut receiver = refusing(status);
        receiver.stop();
        let node = node_with(section(&receiver, ""));
        let mut watcher = watch_dropped(&node).await;
        publish_all(
            &node,
            "t",
            [numbers(0..5), vec!["bad".to_owned(); 3], numbers(5..20)].concat(),
        )
        .await;
        receiver.listen();
        assert_eq!(receiver.payloads(20), numbers(0..20));
        let report = watcher.message().await;
        assert_eq!(&*report.payload, b"bad");
        assert!(
            user_property(&report, "troupemq-drop-detail")
                .unwrap()
                .contains(reason),
            "{report:?}"
        );
        wait_left_out(&node, "webhook-hook", "refused", 3);
        assert!(
            logged(&node, "left out")[0].contains(reason),
            "{}",
            node.stderr()
        );
        connector::wait_for(&node, "running", 1);
    }
}

#[tokio::test]
async fn a_series_of_400_or_422_costs_one_request_for_each_message() {
    let _permit = acquire(Weight::Node);
    for status in [400, 422] {
        let mut receiver = refusing(status);
        receiver.stop();
        let node = node_with(section(&receiver, ""));
        publish_all(
            &node,
            "t",
            [vec!["bad".to_owned(); 100], numbers(0..3)].concat(),
        )
        .await;
        receiver.listen();
        assert_eq!(receiver.payloads(3), numbers(0..3));
        let requests = receiver.requests().len();
        assert!(requests <= 110, "{requests} requests");
        connector::wait_for(&node, "dead_letters", 100);
    }
}

#[tokio::test]
async fn a_request_that_takes_half_of_the_default_timeout_is_sent_once() {
    let _permit = acquire(Weight::Node);
    let mut receiver = Receiver::start(|request| {
        if request.payloads().contains(&"0".to_owned()) {
            std::thread::sleep(Duration::from_secs(7));
        }
        (200, "")
    });
    receiver.stop();
    let node = node_with(section(&receiver, ""));
    publish_all(&node, "t", numbers(0..20)).await;
    receiver.listen();
    receiver.payloads(20);
    connector::wait_for(&node, "delivered_total", 20);
    let requests = receiver.requests();
    let sent: Vec<_> = requests.iter().flat_map(|it| it.payloads()).collect();
    assert_eq!(sent, numbers(0..20));
}

#[tokio::test]
async fn a_lone_message_that_hangs_is_kept_until_another_passes() {
    let _permit = acquire(Weight::Node);
    let receiver = hanging_if(250, |payloads| payloads.contains(&"bad".to_owned()));
    let node = node_with(section(&receiver, "<timeout-ms>250</timeout-ms>"));
    publish_all(&node, "t", ["bad"]).await;
    wait::until("several timeouts", SOON, || {
        (receiver.requests().len() > 4).then_some(())
    });
    assert!(connector::health(&node).contains("timeout-ms"));
    assert_eq!(connector::metric(&node, "backlog_messages"), 1);
    let mut watcher = watch_dropped(&node).await;
    publish_all(&node, "t", numbers(0..5)).await;
    receiver.payloads(5);
    let report = watcher.message().await;
    assert!(
        user_property(&report, "troupemq-drop-detail")
            .unwrap()
            .contains("timed out after 250ms"),
        "{report:?}"
    );
    wait_left_out(&node, "webhook-hook", "refused", 1);
}

#[tokio::test]
async fn only_the_first_of_many_hanging_messages_costs_the_others_a_timeout() {
    let _permit = acquire(Weight::Node);
    let receiver = refusing(HANG);
    let node = node_with(section(&receiver, "<timeout-ms>4000</timeout-ms>"));
    publish_all(&node, "t", numbers(0..1)).await;
    receiver.payloads(1);
    // With three timeouts for each, the last good message would come after four minutes.
    let rounds = (0..20).flat_map(|round| {
        [
            vec!["bad".to_owned()],
            numbers(1 + round * 10..11 + round * 10),
        ]
        .concat()
    });
    publish_all(&node, "t", rounds.collect::<Vec<_>>()).await;
    wait::until("all good messages have arrived", SOON * 3, || {
        let arrived: std::collections::HashSet<_> = receiver.payloads(1).into_iter().collect();
        (arrived.len() == 201).then_some(())
    });
}

#[tokio::test]
async fn hanging_messages_are_dropped_while_the_others_keep_coming() {
    let _permit = acquire(Weight::Node);
    let receiver = refusing(HANG);
    let node = node_with(section(&receiver, "<timeout-ms>1000</timeout-ms>"));
    let rounds = (0..20)
        .flat_map(|round| [numbers(round * 5..round * 5 + 5), vec!["bad".to_owned()]].concat());
    publish_all(&node, "t", rounds.collect::<Vec<_>>()).await;
    let mut client = connect(node.mqtt(), "sensor").await;
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    let mut good = 100;
    while connector::metric(&node, "rejected_total") < 20 {
        assert!(good < 700, "{}", node.stderr());
        client
            .publish("t", good.to_string().as_bytes(), QoS::AtLeastOnce)
            .await;
        good += 1;
        ticks.tick().await;
    }
    connector::wait_for(&node, "backlog_messages", 0);
    let arrived: std::collections::HashSet<_> = receiver.payloads(good).into_iter().collect();
    assert_eq!(arrived.len(), good);
    wait_left_out(&node, "webhook-hook", "refused", 20);
}

#[tokio::test]
async fn an_outage_that_outlasts_the_search_drops_nothing() {
    let _permit = acquire(Weight::Node);
    let mut failures = 0..40;
    let receiver = Receiver::start(move |_| (failures.next().map_or(200, |_| 500), ""));
    let node = node_with(section(&receiver, ""));
    publish_all(&node, "t", numbers(0..30)).await;
    connector::wait_for(&node, "delivered_total", 30);
    assert_eq!(receiver.accepted().len(), 30);
}

#[tokio::test]
async fn a_batch_that_times_out_gets_smaller() {
    let _permit = acquire(Weight::Node);
    let mut receiver = hanging_if(1_000, |payloads| payloads.len() > 20);
    receiver.stop();
    let node = node_with(section(&receiver, "<timeout-ms>1000</timeout-ms>"));
    publish_all(&node, "t", numbers(0..60)).await;
    receiver.listen();
    connector::wait_for(&node, "delivered_total", 60);
    assert_eq!(count_in_order(receiver.payloads(60)), 60);
}

#[tokio::test]
async fn a_backlog_that_keeps_growing_is_not_healthy() {
    let _permit = acquire(Weight::Node);
    // The server takes one message for every three that are published.
    let (allow, allowed) = std::sync::mpsc::sync_channel(1_000);
    let receiver = Receiver::start(move |_| {
        _ = allowed.recv_timeout(SOON);
        (200, "")
    });
    let node = node_with(section(
        &receiver,
        "<batch><max-messages>1</max-messages></batch>",
    ));
    let mut client = connect(node.mqtt(), "sensor").await;
    let mut ticks = tokio::time::interval(Duration::from_millis(500));
    for _ in (0..120).take_while(|_| connector::metric(&node, "failing") == 0) {
        for _ in 0..3 {
            client.publish("t", b"x", QoS::AtLeastOnce).await;
        }
        allow.send(()).unwrap();
        ticks.tick().await;
    }
    let health = connector::health(&node);
    drop(allow);
    assert!(
        health.contains("DEGRADED") && health.contains("keeps growing"),
        "{health}"
    );
    connector::wait_for(&node, "running", 1);
    assert_eq!(logged(&node, "keeps growing").len(), 1);
}

#[tokio::test]
async fn one_closed_connection_is_retried_without_counting_a_failure() {
    let _permit = acquire(Weight::Node);
    let mut statuses = [CLOSE].into_iter();
    let receiver = Receiver::start(move |_| (statuses.next().unwrap_or(200), ""));
    let node = node_with(section(&receiver, ""));
    publish_all(&node, "t", ["a"]).await;
    connector::wait_for(&node, "delivered_total", 1);
    assert_eq!(
        (
            receiver.requests().len(),
            connector::metric(&node, "failures_total")
        ),
        (2, 0)
    );
}
