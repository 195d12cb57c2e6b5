//! `$cluster-events`, and the record of failovers that it shares with the timeline.

use std::net::SocketAddr;
use std::sync::Mutex;

use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::{add_api, get};
use crate::admin::backup::api;
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, wait};
use crate::integrations::webhook::receiver::Receiver;

const ALL: &str = "$cluster-events/#";

/// Later changes to the configuration have no effect.
fn enable_topic(config: &mut Config) {
    let enabled =
        "<mqtt-addons><cluster-events-topic><enabled>true</enabled></cluster-events-topic>";
    config.files = Some(Files {
        config: config.xml().replace("<mqtt-addons>", enabled),
        declared: config.declared_xml(),
    });
}

/// A ready cluster with the topic and the API on every node, and with more sections.
fn start(more: &str) -> (Trio, Vec<SocketAddr>) {
    let apis = Mutex::new(Vec::new());
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more += more;
        apis.lock().unwrap().push(add_api(config, ""));
        enable_topic(config);
    });
    (trio, apis.into_inner().unwrap())
}

/// Skips the joins of the founding nodes.
async fn next(watcher: &mut Client) -> Value {
    loop {
        let message = watcher.try_message(SOON * 2).await.expect("an event");
        let event: Value = serde_json::from_slice(&message.payload).unwrap();
        if event["type"] != "NODE_JOINED" {
            return event;
        }
    }
}

/// `expected` has the type, the node, the cause and the tolerated failures.
async fn expect(watcher: &mut Client, expected: &str) -> Value {
    let event = next(watcher).await;
    let fields = ["type", "node", "cause", "toleratedFailures"].map(|key| event[key].to_string());
    assert_eq!(fields.join(" ").replace('"', ""), expected, "{event}");
    event
}

/// The cause and the node of the next DISCONNECTED event.
async fn disconnect(watcher: &mut Client) -> String {
    loop {
        let message = watcher.message().await;
        if let Some(cause) = user_property(&message, "troupemq-cause") {
            return format!(
                "{cause} {}",
                user_property(&message, "troupemq-node").unwrap()
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_names_its_missing_clients_and_its_drops_and_all_nodes_keep_one_record() {
    let (mut trio, apis) = start("");
    let mut watcher = Client::subscribed(trio.mqtt(1), &Options::v3("watcher"), &[ALL]).await;
    let filter = "$client-events/all/client-id/a";
    let mut backend = Client::subscribed(trio.mqtt(2), &Options::v5("backend"), &[filter]).await;
    let _cut_off = (
        Client::subscribed(trio.mqtt(0), &Options::v5("a").persistent(), &["t"]).await,
        Client::connect(trio.mqtt(0), &Options::v3("b")).await,
    );

    trio.nodes[0].kill();
    let id = expect(&mut watcher, "NODE_LOST node1 LOST 0").await["failover"].take();
    assert_eq!(disconnect(&mut backend).await, "NODE_LOST node1");
    backend.publish("t", b"queued", QoS::AtLeastOnce).await;
    // The clients return later than their node.
    trio.nodes[0].start();
    expect(&mut watcher, "NODE_BACK node1 LOST 1").await;
    let path = format!("management/failovers/{id}/missing-clients");
    let first = get(apis[1], &format!("{path}?limit=1"));
    let link = first["_links"]["next"].as_str().unwrap();
    let second = get(apis[1], link.strip_prefix("/api/v1/").unwrap());
    assert_eq!(first["items"], json!([{"id": "a"}]));
    assert_eq!(second, json!({"items": [{"id": "b"}]}));
    let unknown = http::get(apis[1], "/api/v1/management/failovers/99/missing-clients");
    assert_eq!(unknown.unwrap().0, 404);

    // Clean Start discards the queued message.
    let a = Client::connect(trio.mqtt(1), &Options::v5("a")).await;
    let _b = Client::connect(trio.mqtt(0), &Options::v3("b")).await;
    let summary = expect(&mut watcher, "FAILOVER_ENDED node1 LOST 1").await["summary"].take();
    let keys = [
        "clientsCutOff",
        "clientsBack",
        "clientsMissing",
        "sessionsEnded",
        "messagesDropped",
    ];
    assert_eq!(json!(keys.map(|key| &summary[key])), json!([2, 2, 0, 1, 1]));
    a.reset();
    assert_eq!(disconnect(&mut backend).await, "CONNECTION_LOST node2");

    let entry = |node: usize| {
        let mut all = get(apis[node], "management/failovers");
        let mut oldest = all["items"].as_array_mut()?.pop()?;
        // The balancer may still return leadership to the node.
        oldest["leadershipRegained"].take();
        Some(oldest)
    };
    let recorded = entry(1).unwrap();
    assert_eq!(
        recorded["clients"]["reconnectedTo"],
        json!({"node1": 1, "node2": 1})
    );
    trio.nodes.iter_mut().for_each(|node| node.kill());
    trio.start_all();
    wait::until("every node has the same entry", SOON, || {
        (0..3)
            .all(|node| entry(node).as_ref() == Some(&recorded))
            .then_some(())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_and_a_webhook_learn_of_a_drain_a_stop_an_outage_and_a_leave() {
    let receiver = Receiver::start(|_| (200, ""));
    let (mut trio, apis) = start(&format!(
        "<webhooks><webhook><name>ops</name><url>{}</url><topic>$cluster-events/node-drained/+</topic></webhook></webhooks>",
        receiver.url()
    ));
    let options = Options::v5("watcher").persistent();
    let mut watcher = Client::subscribed(trio.mqtt(2), &options, &[ALL]).await;
    let filter = "$client-events/all/client-id/a";
    let mut backend = Client::subscribed(trio.mqtt(2), &Options::v5("backend"), &[filter]).await;
    let _drained = Client::connect(trio.mqtt(0), &Options::v5("a")).await;

    trio.nodes[0].admin(&["drain"]);
    expect(&mut watcher, "NODE_DRAINED node1 DRAINED 1").await;
    assert_eq!(disconnect(&mut backend).await, "NODE_MAINTENANCE node1");
    Client::connect(trio.mqtt(2), &Options::v5("a"))
        .await
        .disconnect()
        .await;
    backend.disconnect().await;
    let ended = expect(&mut watcher, "FAILOVER_ENDED node1 DRAINED 1").await;
    assert_eq!(ended["summary"]["clientsBack"], 1);
    wait::until("the webhook has the event", SOON, || {
        json!(receiver.accepted())
            .to_string()
            .contains("node-drained/node1")
            .then_some(())
    });
    trio.nodes[0].admin(&["undrain"]);
    expect(&mut watcher, "NODE_BACK node1 DRAINED 1").await;
    trio.nodes[0].stop();
    expect(&mut watcher, "NODE_STOPPED node1 STOPPED 0").await;
    let mut last = expect(&mut watcher, "FAILOVER_ENDED node1 STOPPED 0").await;

    watcher.disconnect().await;
    trio.nodes[1].kill();
    wait::until("node3 has noticed the outage", SOON, || {
        (get(apis[2], "management/failovers")["items"][0]["majorityLost"] == true).then_some(())
    });
    trio.nodes[1].start();
    wait::until("node3 is ready", SOON, || {
        trio.nodes[2].is_up().then_some(())
    });
    let mut watcher = Client::connect(trio.mqtt(2), &options).await;
    let mut kinds = Vec::new();
    while kinds.len() < 4 {
        let event = next(&mut watcher).await;
        // The last acknowledgement may not have been stored.
        if event != last {
            assert_eq!(event["sequence"], last["sequence"].as_u64().unwrap() + 1);
            assert_eq!(event["node"], "node2", "{event}");
            kinds.push(event["type"].as_str().unwrap().to_owned());
            last = event;
        }
    }
    kinds[1..].sort_unstable();
    assert_eq!(
        kinds,
        [
            "NODE_LOST",
            "FAILOVER_ENDED",
            "MAJORITY_RESTORED",
            "NODE_BACK"
        ]
    );

    trio.nodes[0].start();
    expect(&mut watcher, "NODE_BACK node1 STOPPED 1").await;
    trio.nodes[0].admin(&["leave"]);
    let mut left = next(&mut watcher).await;
    while left["type"] != "NODE_LEFT" {
        left = next(&mut watcher).await;
    }
    assert_eq!([&left["node"], &left["cause"]], ["node1", "STOPPED"]);
}

#[test]
fn a_node_that_ends_as_soon_as_it_is_first_ready_has_a_failover() {
    let _permit = acquire(Weight::Node);
    for cause in ["STOPPED", "LOST"] {
        let mut node = api::lone_node(|_| {});
        if cause == "LOST" {
            node.kill();
        } else {
            node.stop();
        }
        node.start();
        let api = SocketAddr::from(([127, 0, 0, 1], api::port_of(&node)));
        let failovers = wait::until("the record has the failover", SOON, || {
            let (_, body) = http::get(api, "/api/v1/management/failovers")?;
            let items = serde_json::from_str::<Value>(&body).ok()?["items"].take();
            items[0]["id"].is_u64().then_some(items)
        });
        assert_eq!(failovers[0]["cause"], cause, "{failovers}");
        assert!(failovers[1].is_null(), "{failovers}");
    }
}

#[tokio::test]
async fn a_restored_watcher_has_not_seen_the_numbers_of_the_new_cluster() {
    let _permit = acquire(Weight::Cluster);
    let options = Options::v5("watcher").persistent();
    let sequence_after_restart = async |mut node: Node| {
        node.stop();
        node.start();
        let mut watcher = Client::connect(node.mqtt(), &options).await;
        next(&mut watcher).await["sequence"].as_u64().unwrap()
    };
    let old = api::lone_node(enable_topic);
    let mut watcher = Client::connect(old.mqtt(), &options).await;
    watcher.subscribe(ALL, QoS::AtLeastOnce).await;
    watcher.disconnect().await;
    let file = api::download(&old, &api::create(&old));
    let seen = sequence_after_restart(old).await;

    let new = api::lone_node(enable_topic);
    api::restore(&new, &api::upload(&new, &file));
    let first = sequence_after_restart(new).await;
    assert!(first > seen, "{first} follows {seen}");
}
