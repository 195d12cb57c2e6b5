//! A destructive request acts on what was counted, and reports what it has removed.

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::api::{self, Api, encoded, refused};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::kit::{before_marker, expiring};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, ports, wait};

/// Waits until a count has this value, and returns its bound as a query parameter. Some items have
/// only a time in milliseconds, so it returns once a later item would get a later one.
async fn counted(api: &Api, path: &str, field: &str, count: usize) -> String {
    let found = wait::until_async(&format!("{path} has {count}"), SOON, async || {
        Some(api.json(path).await).filter(|found| found[field] == count)
    })
    .await;
    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    format!("upTo={}", found["upTo"].as_str().unwrap())
}

fn removed(count: usize) -> (u16, Value) {
    (200, json!({ "removed": count }))
}

/// Deletes a session or a channel. Returns the stored and the in-memory messages that it reports.
async fn deleted(api: &Api, path: &str) -> [usize; 2] {
    let response = api.request(Method::DELETE, path).send().await.unwrap();
    assert!(
        [204, 404].contains(&response.status().as_u16()),
        "{response:?}"
    );
    ["troupemq-removed", "troupemq-removed-in-memory"].map(|name| {
        let header = response.headers().get(name);
        header.map_or(0, |count| count.to_str().unwrap().parse().unwrap())
    })
}

/// One request reaches the leader of the queue's shard, and two do not. The dispatcher reserves
/// messages that expire.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_of_a_shared_subscription_spares_only_what_its_members_were_sent() {
    let trio = Trio::ready_with(Weight::Cluster, api::enable);
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for (number, expires) in [false, true, true].into_iter().enumerate() {
        let api = Api::of(&trio.nodes[number]);
        let topic = format!("jobs{number}");
        let group = format!("$share/slow/{topic}");
        let mut workers = Vec::new();
        for node in [1, 2] {
            let options = Options::v5(&format!("{topic}-{node}"));
            let options = options.receive_maximum(1).manual_ack();
            workers.push(Client::subscribed(trio.mqtt(node), &options, &[&group]).await);
        }
        for _ in 0..20 {
            let job = if expires {
                expiring(&topic, b"bad", AtLeastOnce, 600)
            } else {
                publish(&topic, b"bad", AtLeastOnce)
            };
            publisher.try_publish(job).await.unwrap();
        }
        let first = workers[0].message().await;
        workers[1].message().await;
        let path = format!("mqtt/shared-subscriptions/{}/queue", encoded(&group));
        let up_to = counted(&api, &format!("{path}/count"), "count", 20).await;
        publisher.publish(&topic, b"later", AtLeastOnce).await;

        // Two operators purge at once.
        let purge = format!("{path}?{up_to}");
        let other = Api::of(&trio.nodes[(number + 1) % 3]);
        let (one, two) = tokio::join!(api.delete(&purge), other.delete(&purge));
        assert!(
            [[&one, &two], [&two, &one]].contains(&[&removed(18), &removed(0)]),
            "{one:?} {two:?}"
        );
        workers[0].puback(&first).await;
        assert_eq!(workers[0].text().await, "later");
        counted(&api, &format!("{path}/count"), "count", 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_of_a_client_spares_later_messages_and_a_later_session() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for options in [Options::v5("stored").persistent(), Options::v5("memory")] {
        let id = options.client_id().to_owned();
        let path = format!("mqtt/clients/{id}/queue");
        let options = options.receive_maximum(1).manual_ack();
        let mut slow = Client::subscribed(node.mqtt(), &options, &[&id]).await;
        for _ in 0..5 {
            publisher.publish(&id, b"bad", AtLeastOnce).await;
        }
        let first = slow.message().await;
        let up_to = counted(&api, &format!("{path}/count"), "count", 5).await;
        publisher.publish(&id, b"later", AtLeastOnce).await;
        let purge = format!("{path}?{up_to}");
        let (one, two) = tokio::join!(api.delete(&purge), api.delete(&purge));
        let counts = [one, two].map(|(_, answer)| answer["removed"].as_u64().unwrap());
        assert_eq!(counts[0] + counts[1], 4, "{id}");
        slow.puback(&first).await;
        assert_eq!(slow.text().await, "later", "{id}");

        slow.disconnect().await;
        let _new = Client::subscribed(node.mqtt(), &options.clean_start(true), &[&id]).await;
        for _ in 0..3 {
            publisher.publish(&id, b"new", AtLeastOnce).await;
        }
        assert_eq!(api.delete(&purge).await, removed(0));
        refused(api.delete(&format!("{path}?upTo=")).await, 400, "upTo");
    }

    // The window has room for all of these, but the socket does not.
    let options = Options::v5("blocked").persistent();
    let mut blocked = Client::subscribed(node.mqtt(), &options, &["large"]).await;
    let payload = vec![b'x'; 768 * 1024];
    for _ in 0..24 {
        publisher.publish("large", &payload, AtLeastOnce).await;
    }
    let purged = api.delete("mqtt/clients/blocked/queue").await;
    let received = before_marker(&mut publisher, &mut blocked, "large").await;
    assert!(received.len() < 24, "nothing was purged: {purged:?}");
    assert_eq!(purged, removed(24 - received.len()));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_operators_who_delete_a_session_are_told_of_each_message_once() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    for id in ["named", "abandoned"] {
        let options = Options::v5(id).persistent();
        let device = Client::subscribed(node.mqtt(), &options, &["t"]).await;
        device.disconnect().await;
    }
    let sessions = "mqtt/abandoned-sessions?offlineSeconds=0";
    counted(&api, sessions, "total", 2).await;
    let options = Options::v5("clean").receive_maximum(1).manual_ack();
    let _clean = Client::subscribed(node.mqtt(), &options, &["t"]).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for _ in 0..3 {
        publisher.publish("t", b"x", AtLeastOnce).await;
    }

    let named = "mqtt/clients/named";
    let (one, two) = tokio::join!(deleted(&api, named), deleted(&api, named));
    assert_eq!((one.min(two), one.max(two)), ([0, 0], [3, 0]));
    let (one, two) = tokio::join!(api.delete(sessions), api.delete(sessions));
    let sum = |field: &str| one.1[field].as_u64().unwrap() + two.1[field].as_u64().unwrap();
    assert_eq!(["total", "messages", "reconnected"].map(sum), [1, 3, 0]);
    counted(&api, "mqtt/clients/clean/queue/count", "count", 3).await;
    assert_eq!(
        api.command(&["client", "delete", "clean"]),
        "deleted clean, which held 0 messages on disk and about 3 in memory\n"
    );
}

#[tokio::test]
async fn sessions_and_retained_messages_that_match_only_after_the_count_stay() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let leave = async |id: &str| {
        let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
        let topic = format!("state/{id}");
        client.publish_retained(&topic, b"on", AtLeastOnce).await;
        client.disconnect().await;
    };
    for id in ["a", "b", "c"] {
        leave(id).await;
    }
    let sessions = "mqtt/abandoned-sessions?offlineSeconds=0";
    let up_to_session = counted(&api, sessions, "total", 3).await;
    let up_to_message = counted(&api, "mqtt/retained-count?filter=state/%23", "count", 3).await;
    for id in ["c", "d", "e"] {
        leave(id).await;
    }
    counted(&api, sessions, "total", 5).await;

    let deleted = api.delete(&format!("{sessions}&{up_to_session}")).await.1;
    assert_eq!(deleted["total"], 2);
    assert_eq!(api.texts("mqtt/clients", "id").await, ["c", "d", "e"]);
    let messages = format!("mqtt/retained?filter=state/%23&{up_to_message}");
    assert_eq!(api.delete(&messages).await, removed(2));
    assert_eq!(
        api.texts("mqtt/retained", "topic").await,
        ["state/c", "state/d", "state/e"]
    );
    assert_eq!(
        api.post("mqtt/publish", &json!({"topic": "state/c", "retain": true}))
            .await,
        (200, json!({"matched": false, "deletedRetained": true}))
    );
}

#[tokio::test]
async fn a_channel_moves_and_purges_what_was_counted_and_a_slash_stands_for_a_dot() {
    let _permit = acquire(Weight::Node);
    let port = ports::reserve();
    let node = Node::ready(Config {
        listeners: format!(
            "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar></tcp-listener>"
        ),
        more: api::xml(""),
        ..Config::default()
    });
    let api = Api::of(&node);
    let mut sender = Client::connect(([127, 0, 0, 1], port).into(), &Options::v5("sender")).await;
    let dead = "kubemq/channels/queues/dead";
    let retry = "kubemq/channels/queues/jobs.retry/messages";
    for payload in [b"1", b"2"] {
        sender.publish("queues/dead", payload, AtLeastOnce).await;
    }
    let up_to = counted(&api, &format!("{dead}/messages/count"), "count", 2).await;
    sender.publish("queues/dead", b"3", AtLeastOnce).await;
    let send_back = format!("{dead}/return?to=jobs/retry&{up_to}");
    assert_eq!(
        api.post(&send_back, &json!({})).await,
        (200, json!({"returned": 2, "to": "jobs.retry"}))
    );
    wait::until_async("the messages have moved", SOON, async || {
        (api.get(&format!("{retry}/count")).await.1["count"] == 2).then_some(())
    })
    .await;
    let up_to = counted(&api, &format!("{retry}/count"), "count", 2).await;
    sender.publish("queues/jobs/retry", b"4", AtLeastOnce).await;
    assert_eq!(api.delete(&format!("{retry}?{up_to}")).await, removed(2));
    assert_eq!(api.texts(retry, "payload").await, ["4"]);
    assert_eq!(
        api.texts(&format!("{dead}/messages"), "payload").await,
        ["3"]
    );
    assert_eq!(
        api.texts("kubemq/channels", "name").await,
        ["dead", "jobs.retry"]
    );

    let found = api.command(&["channel", "return", "queues", "dead", "--dry-run"]);
    assert!(
        found.starts_with("found 1 message, of which only dead letters move;"),
        "{found}"
    );
    let command = ["channel", "return", "queues", "dead", "--to", "jobs.retry"];
    let found = api.command(&[&command[..], &["--dry-run"]].concat());
    let up_to = found.split_whitespace().next_back().unwrap();
    sender.publish("queues/dead", b"5", AtLeastOnce).await;
    assert_eq!(
        api.command(&[&command[..], &["--up-to", up_to]].concat()),
        "messages sent back: 1\n"
    );
    counted(&api, &format!("{retry}/count"), "count", 2).await;

    let download = api.request(Method::GET, &format!("{dead}/messages/payload?sequence=4"));
    assert_eq!(download.send().await.unwrap().text().await.unwrap(), "5");
    let moved = api
        .get(&format!("{dead}/messages/payload?sequence=3"))
        .await;
    refused(moved, 404, "not found");
    let channel = "kubemq/channels/queues/jobs.retry";
    let (one, two) = tokio::join!(deleted(&api, channel), deleted(&api, channel));
    assert_eq!((one.min(two), one.max(two)), ([0, 0], [2, 0]));
}
