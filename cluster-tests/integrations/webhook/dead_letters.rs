//! The dead letters of a webhook: their replay, limits and backup.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use troupemq_mqtt::QoS;

use super::receiver::{HANG, Receiver, Request};
use super::section;
use crate::admin::backup::api as backup;
use crate::admin::rest::api::Api;
use crate::harness::client::publish;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, http, wait};
use crate::integrations::kafka::support::{connect, subscriber, wait_left_out};
use crate::integrations::mongodb::connector::{self, replay};
use crate::integrations::mongodb::{numbers, publish_all};

const NAME: &str = "webhook-hook";
const PATH: &str = "connectors/webhook-hook/dead-letters";

/// Always takes `good` and never `bad`. It takes other payloads once the flag is set.
fn repairable(status: u16) -> (Receiver, Arc<AtomicBool>) {
    let is_repaired = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_repaired);
    let receiver = Receiver::start(move |request| {
        let takes = |it: &String| it == "good" || (it != "bad" && flag.load(Ordering::Relaxed));
        let takes_all = request.payloads().iter().all(takes);
        (if takes_all { 200 } else { status }, "")
    });
    (receiver, is_repaired)
}

fn start(receiver: &Receiver, more: &str) -> Node {
    backup::lone_node(|config| config.more += &section(receiver, more))
}

fn wait_moved(node: &Node, count: u64) {
    connector::wait_for(node, "dead_letters", count);
    connector::wait_for(node, "backlog_messages", 0);
}

#[tokio::test]
async fn a_replay_sends_the_same_messages_and_keeps_those_that_fail_again() {
    let _permit = acquire(Weight::Node);
    let (mut receiver, is_repaired) = repairable(500);
    let node = start(&receiver, "");
    let refused = ["0", "1", "bad", "2"];
    publish_all(&node, "t", refused.into_iter().chain(["good"])).await;
    wait_moved(&node, 4);
    let api = Api::of(&node);
    assert_eq!(api.all("connectors").await[0]["deadLetters"], 4);
    assert_eq!(api.command(&["connector", "list"]).lines().count(), 2);
    let shown = api.command(&["connector", "peek", NAME, "--dead-letters", "--json"]);
    assert!(shown.contains("500 Internal Server Error"), "{shown}");
    let tried: Vec<Value> = receiver
        .requests()
        .iter()
        .flat_map(Request::messages)
        .collect();

    receiver.stop();
    let (status, output) = replay(&node, NAME);
    assert!(status == 1 && output.contains("cannot connect"), "{output}");

    is_repaired.store(true, Ordering::Relaxed);
    receiver.listen();
    let (status, output) = replay(&node, NAME);
    assert!(
        status == 1 && output.contains("3 replayed, 1 remain"),
        "{output}"
    );
    let mut payloads = receiver.payloads(4);
    payloads.sort();
    assert_eq!(payloads, ["0", "1", "2", "good"]);
    assert!(receiver.accepted().iter().all(|it| tried.contains(it)));
    assert_eq!(api.texts(PATH, "payload").await, ["bad"]);
}

#[tokio::test]
async fn a_slow_replay_shows_its_failures_before_it_ends() {
    let _permit = acquire(Weight::Node);
    let hangs = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&hangs);
    let receiver = Receiver::start(move |request| {
        if request.payloads() == ["good"] {
            (200, "")
        } else if flag.load(Ordering::Relaxed) {
            (HANG, "")
        } else {
            (500, "")
        }
    });
    let node = start(&receiver, "<timeout-ms>2100</timeout-ms>");
    publish_all(&node, "t", ["0", "1", "good"]).await;
    wait_moved(&node, 2);
    hangs.store(true, Ordering::Relaxed);
    let (_, output) = replay(&node, NAME);
    assert!(
        output.starts_with("0 replayed, 2 remain")
            && output.contains("so far 0 replayed, 1 refused: "),
        "{output}"
    );
}

#[tokio::test]
async fn a_message_that_does_not_fit_stays_queued_until_a_purge_makes_room() {
    let _permit = acquire(Weight::Node);
    let (receiver, _) = repairable(400);
    let limits = "<queue><max-messages>4</max-messages><max-bytes>40kB</max-bytes></queue>";
    let node = start(&receiver, limits);
    let api = Api::of(&node);
    let large = "x".repeat(10_000);
    publish_all(&node, "t", ["0", &large]).await;
    wait_left_out(&node, NAME, "dead_letters_full", 1);
    for (payload, dead_letters) in [("1", 2), ("2", 3), ("3", 4)] {
        connector::wait_for(&node, "backlog_messages", 1);
        publish_all(&node, "t", [payload]).await;
        connector::wait_for(&node, "dead_letters", dead_letters);
    }
    publish_all(&node, "t", ["4", "good"]).await;
    assert_eq!(receiver.payloads(1), ["good"]);
    connector::wait_for(&node, "backlog_messages", 2);
    wait_left_out(&node, NAME, "dead_letters_full", 2);

    // The large one fits only alone, so one of the two stays.
    let purged = api.command(&["connector", "purge", NAME, "--dead-letters"]);
    assert_eq!(purged.trim(), "removed 4 messages");
    wait_left_out(&node, NAME, "discarded", 4);
    connector::wait_for(&node, "backlog_messages", 1);
    wait_left_out(&node, NAME, "refused", 5);
    let address = SocketAddr::from(([127, 0, 0, 1], backup::port_of(&node)));
    wait::until("both conditions need attention", SOON * 2, || {
        let (_, overview) = http::get(address, "/api/v1/management/overview")?;
        let lists = |text| overview.contains(text);
        (lists("1 message waiting: a message keeps failing: the dead letters are full")
            && lists("Connector webhook-hook has 1 dead letter."))
        .then_some(())
    });
}

#[tokio::test]
async fn a_backup_has_the_dead_letters_and_they_wait_for_their_connector() {
    let _permit = acquire(Weight::Node);
    let (receiver, is_repaired) = repairable(413);
    let node = start(&receiver, "");
    // The last one is too large for one log entry.
    let payloads = [numbers(0..30), vec!["x".repeat(2 << 20)]].concat();
    publish_all(&node, "t", &payloads).await;
    wait_moved(&node, 31);
    let file = backup::download(&node, &backup::create(&node));
    drop(node);

    let mut node = backup::lone_node(|_| {});
    backup::restore(&node, &backup::upload(&node, &file));
    let listed = Api::of(&node).all("connectors").await.remove(0);
    assert!(
        listed["name"] == NAME && listed["deadLetters"] == 31,
        "{listed}"
    );
    let (status, output) = replay(&node, NAME);
    assert!(
        status == 1 && output.contains("configure it again"),
        "{output}"
    );

    node.kill();
    node.config.more += &section(&receiver, "");
    node.start();
    is_repaired.store(true, Ordering::Relaxed);
    connector::wait_for(&node, "running", 1);
    assert_eq!(
        replay(&node, NAME),
        (0, "31 replayed, 0 remain\n".to_owned())
    );
    assert!(receiver.payloads(31) == payloads);
    assert_eq!(Api::of(&node).all(PATH).await.len(), 0);
}

#[tokio::test]
async fn an_expired_dead_letter_is_counted_and_its_tenant_does_not_see_the_connector() {
    let _permit = acquire(Weight::Node);
    let (receiver, _) = repairable(413);
    let node = backup::lone_node(|config| {
        config.listener_options = "<mount-point>t/</mount-point>".to_owned();
        config.more += &section(&receiver, "");
    });
    connector::wait_for(&node, "running", 1);
    let mut watcher = subscriber(node.mqtt(), "$expired/#").await;
    let mut packet = publish("a", b"bad", QoS::AtLeastOnce);
    packet.properties.message_expiry_interval = Some(2);
    let mut sensor = connect(node.mqtt(), "sensor").await;
    sensor.try_publish(packet).await.unwrap();
    let report = format!("{:?}", watcher.message().await);
    assert!(!report.contains(NAME), "{report}");
    wait_left_out(&node, NAME, "expired", 1);
    wait_moved(&node, 0);
}
