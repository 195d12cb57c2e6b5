//! A restore into KubeMQ channels that hold other messages.

use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::api::{self, lone_node};
use super::{left_out, persistent, texts};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, ports, wait};

const STORE: &str = "/api/v1/kubemq/channels/events_store/orders";
const QUEUE: &str = "/api/v1/kubemq/channels/queues/mail";

/// A node with KubeMQ's grammar on a further listener.
struct Broker {
    node: Node,
    port: u16,
}

impl Broker {
    fn start(more: &str) -> Self {
        let port = ports::reserve();
        let node = lone_node(|config| {
            config.listeners = format!(
                "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar></tcp-listener>"
            );
            config.more += more;
        });
        Self { node, port }
    }

    async fn connect(&self, options: &Options) -> Client {
        Client::connect(([127, 0, 0, 1], self.port).into(), options).await
    }

    async fn send(&self, topic: &str, payloads: &[&str]) {
        let mut sender = self.connect(&Options::v5("sender")).await;
        for payload in payloads {
            assert!(
                !sender
                    .publish(topic, payload.as_bytes(), QoS::AtLeastOnce)
                    .await
                    .is_error()
            );
        }
    }

    fn list(&self, channel: &str, field: &str) -> Vec<Value> {
        let page = api::json(&self.node, "GET", &format!("{channel}/messages"), b"", 200);
        page["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|message| message[field].clone())
            .collect()
    }

    fn delete(&self, path: &str) {
        assert!(api::request(&self.node, "DELETE", path, b"").0 < 300);
    }
}

#[tokio::test]
async fn a_store_with_new_events_gets_all_old_ones_once() {
    let _permit = acquire(Weight::Node);
    let broker = Broker::start("");
    broker.send("store/orders", &["old1", "old2", "old3"]).await;
    let backup = api::create(&broker.node);
    broker.delete(STORE);
    broker.send("store/orders", &["new1", "old2"]).await;

    let first = api::command(&broker.node, &["restore", api::id_of(&backup)]).finish(SOON);
    assert_eq!(
        broker.list(STORE, "payload"),
        ["new1", "old2", "old1", "old2", "old3"]
    );
    assert!(
        first.code == Some(0)
            && first
                .stdout
                .lines()
                .next()
                .unwrap()
                .contains("channel messages 3"),
        "{first:?}"
    );
    assert_eq!(
        api::restore(&broker.node, &backup)["skipped"],
        backup["contents"]
    );
    assert_eq!(broker.list(STORE, "sequence"), [1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn a_restore_never_displaces_the_events_of_a_full_store() {
    let _permit = acquire(Weight::Node);
    let broker = Broker::start("<kubemq><store><max-messages>3</max-messages></store></kubemq>");
    broker
        .send("store/orders", &["trimmed", "old1", "old2", "old3"])
        .await;
    let backup = api::create(&broker.node);
    broker.delete(STORE);
    api::restore(&broker.node, &backup);
    assert_eq!(
        broker.list(STORE, "sequence"),
        [2, 3, 4],
        "an empty store keeps the sequences"
    );

    broker.delete(STORE);
    broker.send("store/orders", &["new1", "new2"]).await;
    for _ in 0..2 {
        let result = api::try_restore(&broker.node, &backup);
        assert_eq!(result["state"], "RESTORE_FAILED");
        assert_eq!(
            left_out(&result),
            json!([["CHANNEL_MESSAGE", "STORE_FULL", 2, ["store/orders"]]])
        );
        assert_eq!(broker.list(STORE, "payload"), ["new1", "new2", "old1"]);
    }
}

#[tokio::test]
async fn every_restore_appends_the_missing_messages_to_a_queue_in_order() {
    let _permit = acquire(Weight::Node);
    let broker = Broker::start("");
    let mut backups = Vec::new();
    for payloads in [&["mon1", "mon2", "mon3"][..], &["tue1", "tue2"]] {
        broker.send("queues/mail", payloads).await;
        backups.push(api::create(&broker.node));
        broker.delete(QUEUE);
    }
    let monday = &backups[0];
    let tuesday = &backups[1];
    api::restore(&broker.node, tuesday);
    broker.delete(&format!("{QUEUE}/messages"));
    broker.send("queues/mail", &["wed1"]).await;
    for backup in [tuesday, monday, tuesday, monday] {
        api::restore(&broker.node, backup);
    }
    let all = ["tue1", "tue2", "wed1", "mon1", "mon2", "mon3"];
    assert_eq!(broker.list(QUEUE, "payload"), all);

    let mut receiver = broker.connect(&Options::v5("receiver").manual_ack()).await;
    receiver
        .subscribe("$share/g/queues/mail", QoS::AtLeastOnce)
        .await;
    assert_eq!(texts(&mut receiver, 1).await, ["tue1"]);
    assert_eq!(
        api::restore(&broker.node, tuesday)["restored"]["channelMessages"],
        0,
        "a leased message is present"
    );
    drop(receiver);
    wait::until("the lease has ended", SOON, || {
        (broker.list(QUEUE, "payload").len() == all.len()).then_some(())
    });
}

#[tokio::test]
async fn a_reader_of_a_store_misses_no_event_of_the_backup() {
    let _permit = acquire(Weight::Cluster);
    let old = Broker::start("");
    old.send("store/orders", &["before"]).await;
    let mut reader = old.connect(&persistent("reader")).await;
    reader.subscribe("store/orders", QoS::AtLeastOnce).await;
    reader.disconnect().await;
    old.send("store/orders", &["unread"]).await;
    let file = api::download(&old.node, &api::create(&old.node));
    drop(old);

    for (newer, expected) in [
        (&[][..], &["unread"][..]),
        (&["new"], &["new", "before", "unread"]),
    ] {
        let new = Broker::start("");
        new.send("store/orders", newer).await;
        let backup = api::upload(&new.node, &file);
        for _ in 0..2 {
            assert_eq!(left_out(&api::restore(&new.node, &backup)), json!([]));
        }
        assert_eq!(
            texts(
                &mut new.connect(&persistent("reader")).await,
                expected.len()
            )
            .await,
            expected
        );
    }

    // The restored position does not apply to a later store of the same name.
    let new = Broker::start("");
    api::restore(&new.node, &api::upload(&new.node, &file));
    new.delete(STORE);
    new.send("store/orders", &["first", "second"]).await;
    let mut reader = new.connect(&persistent("reader")).await;
    assert_eq!(reader.text().await, "first");
}

#[tokio::test]
async fn a_client_that_is_connected_during_the_restore_gets_its_events_and_subscriptions() {
    let _permit = acquire(Weight::Cluster);
    let topics = ["events/door", "store/orders"];
    let old = Broker::start("");
    for topic in topics {
        let mut client = old.connect(&persistent(&topic[..5])).await;
        client.subscribe(topic, QoS::AtLeastOnce).await;
        client.disconnect().await;
        old.send(topic, &["unread"]).await;
    }
    let file = api::download(&old.node, &api::create(&old.node));
    drop(old);

    let new = Broker::start("");
    let mut listener = new.connect(&persistent("event")).await;
    let mut reader = new.connect(&persistent("store")).await;
    assert_eq!(
        left_out(&api::restore(&new.node, &api::upload(&new.node, &file))),
        json!([])
    );
    for topic in topics {
        new.send(topic, &["new"]).await;
    }
    assert_eq!(texts(&mut listener, 2).await, ["unread", "new"]);
    listener.unsubscribe("events/door").await;
    listener.subscribe("events/end", QoS::AtLeastOnce).await;
    new.send("events/door", &["unwanted"]).await;
    new.send("events/end", &["end"]).await;
    assert_eq!(listener.text().await, "end");

    assert!(reader.try_message(SOON).await.is_err() && reader.disconnect.is_some());
    assert_eq!(
        texts(&mut new.connect(&persistent("store")).await, 2).await,
        ["unread", "new"]
    );
}
