//! The API routes behind the console: timeline, client events, undelivered messages and samples.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::{add_api, get, trio_with_api};
use crate::admin::rest::api::{self, Api};
use crate::cluster::upgrade;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::kit::queue_full_at;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, wait};

/// Waits until the newest failover of `node` fulfils a condition.
fn failover(api: SocketAddr, node: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait::until(what, SOON, || {
        let all = get(api, "management/failovers");
        all["items"]
            .as_array()?
            .iter()
            .find(|failover| failover["node"] == node)
            .filter(|failover| holds(failover))
            .cloned()
    })
}

/// Waits until the client's last event is a disconnect whose reason starts with `reason`.
fn ended(api: SocketAddr, client: &str, reason: &str) -> Value {
    wait::until(&format!("{client}: {reason}"), SOON, || {
        let event = get(api, &format!("mqtt/clients/{client}/events"))["items"][0].take();
        event["reason"]
            .as_str()?
            .starts_with(reason)
            .then_some(event)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_with_the_api_knows_the_ends_and_losses_of_the_whole_cluster() {
    let (mut trio, apis) = trio_with_api(1, "", |config| {
        config.addons = false;
        config.mqtt = queue_full_at(2);
    });
    let api = apis[0];
    wait::until("all nodes report", SOON, || {
        get(api, "management/overview")["nodes"]
            .as_array()?
            .iter()
            .all(|node| node["reading"].is_object())
            .then_some(())
    });
    assert_eq!(
        get(api, "management/node?node=node2")["listeners"][0]["port"],
        trio.mqtt(1).port()
    );
    let _silent = Client::connect(trio.mqtt(1), &Options::v3("silent").keep_alive(1)).await;
    Client::connect(trio.mqtt(2), &Options::v5("reset"))
        .await
        .reset();
    let mut offline = Client::connect(
        trio.mqtt(1),
        &Options::v5("offline").persistent().username("ann"),
    )
    .await;
    offline.subscribe("orders", QoS::AtLeastOnce).await;
    offline.disconnect().await;
    let event = ended(api, "offline", "The client sent DISCONNECT.");
    assert_eq!(
        (&event["node"], &event["initiator"], &event["username"]),
        (&json!("node2"), &json!("CLIENT"), &json!("ann"))
    );
    ended(
        api,
        "reset",
        "The network connection ended without DISCONNECT.",
    );
    assert_eq!(
        ended(api, "silent", "The client sent nothing for")["reasonCode"],
        0x8D
    );

    for node in 0..3 {
        let mut publisher = Client::connect(trio.mqtt(node), &Options::v5("publisher")).await;
        publisher
            .publish("orders", b"first", QoS::AtLeastOnce)
            .await;
        publisher
            .publish("orders", b"second", QoS::AtLeastOnce)
            .await;
        publisher
            .publish("nobody", &[0xFF; 1000], QoS::AtLeastOnce)
            .await;
        publisher.disconnect().await;
    }
    let reasons = wait::until("each loss is counted once", SOON, || {
        let reasons = get(api, "mqtt/undelivered")["items"].take();
        let counts: Vec<_> = reasons
            .as_array()?
            .iter()
            .map(|reason| json!([reason["reason"], reason["count"]]))
            .collect();
        (counts
            == [
                json!(["Client Message Queue Full", 4]),
                json!(["No Matching Subscription", 3]),
            ])
        .then_some(reasons)
    });
    let dropped = &reasons[0]["examples"][0];
    let dead = &reasons[1]["examples"][0];
    assert_eq!(
        (&dropped["receiver"], &dropped["payload"]),
        (&json!("offline"), &json!("second"))
    );
    assert_eq!(
        (&dead["payloadEncoding"], &dead["payloadBytes"]),
        (&json!("base64"), &json!(1000))
    );
    wait::until("the charts show the traffic and the queue", SOON, || {
        let series = get(api, "management/samples?seconds=60");
        let any = |column: &str| {
            series[column]
                .as_array()
                .is_some_and(|values| values.iter().any(|value| value.as_f64() > Some(0.0)))
        };
        (any("messagesIn")
            && any("dropped")
            && any("dead")
            && series["queued"].as_array()?.last()? == 2.0)
            .then_some(())
    });
    wait::until(
        "the overview lists the full queue and the drops",
        SOON,
        || {
            let attention = get(api, "management/overview")["attention"].take();
            let has_drops =
                attention[1]["message"] == "The broker dropped 4 messages in the last 5 minutes.";
            (attention[0]["kind"] == "QUEUES_FULL"
                && attention[0]["names"] == json!(["offline"])
                && has_drops)
                .then_some(())
        },
    );

    // Without a majority, the replicas keep the connections of the dead nodes.
    let _cut_off = Client::connect(trio.mqtt(2), &Options::v5("cut-off")).await;
    wait::until("the client is counted", SOON, || {
        (get(api, "management/overview")["totals"]["connections"] == 1).then_some(())
    });
    for node in &trio.nodes {
        wait_until_saved(
            node,
            &[
                "Client Message Queue Full\",\"count\":4",
                "No Matching Subscription",
            ],
        );
    }
    trio.nodes[1].signal(Signal::STOP);
    trio.nodes[2].kill();
    trio.nodes[1].kill();
    wait::until("the figures of the dead nodes are unknown", SOON, || {
        let overview = get(api, "management/overview");
        let series = get(api, "management/samples");
        let is_gap = series["unknownConnections"]["node3"].as_array()?.last()
            == series["times"].as_array()?.last();
        (overview["missingNodes"] == json!(["node2", "node3"])
            && overview["totals"]["connections"] == 0
            && is_gap)
            .then_some(())
    });

    for node in ["node2", "node3"] {
        failover(api, node, "the survivor lists the node", |it| {
            it["majorityLost"] == true
        });
    }
    trio.nodes[0].kill();
    trio.start_all();
    wait::until(
        "the timeline has the outage of each node once",
        SOON,
        || {
            let all = get(api, "management/failovers")["items"].take();
            let summary = |it: &Value| {
                json!([
                    it["node"],
                    it["cause"],
                    it["majorityLost"],
                    it["returnedAt"].is_string()
                ])
                .to_string()
            };
            let mut found: Vec<String> = all.as_array()?.iter().map(summary).collect();
            found.sort_unstable();
            (found
                == ["node1", "node2", "node3"]
                    .map(|node| json!([node, "LOST", true, true]).to_string()))
            .then_some(())
        },
    );
    let counts = get(api, "mqtt/undelivered")["items"].take();
    assert_eq!(
        (
            &counts[0]["count"],
            &counts[1]["count"],
            &counts[0]["examples"]
        ),
        (&json!(4), &json!(3), &json!([])),
        "{counts}"
    );
}

#[tokio::test]
async fn each_node_shows_the_failovers_that_it_saved_in_release_0_3_0_once() {
    let mut trio = Trio::new(Weight::Cluster, |config| config.more = api::xml(""));
    // node1 and node2 have each recorded that node3 stopped. Then both were killed.
    upgrade::start_from("c9333376", &mut trio);
    trio.wait_ready();
    for node in &trio.nodes[..2] {
        wait::until_async("the node shows that node3 stopped", SOON, async || {
            let all = Api::of(node).json("management/failovers").await;
            let items = all["items"].as_array()?.iter();
            let causes: Vec<_> = items
                .filter(|it| it["node"] == "node3")
                .map(|it| it["cause"].as_str().unwrap())
                .collect();
            (causes == ["STOPPED"]).then_some(())
        })
        .await;
    }
}

fn history_file(node: &Node) -> PathBuf {
    node.data().join("admin/console-history")
}

fn wait_until_saved(node: &Node, parts: &[&str]) {
    wait::until(&format!("{} has saved {parts:?}", node.name), SOON, || {
        fs::read_to_string(history_file(node))
            .ok()
            .filter(|text| parts.iter().all(|part| text.contains(part)))
    });
}

#[tokio::test]
async fn a_stop_saves_the_history_and_a_node_starts_if_it_is_damaged_or_cannot_be_written() {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        addons: false,
        ..Config::default()
    };
    let api = add_api(&mut config, "");
    let mut node = Node::ready(config);
    wait_until_saved(&node, &[]);
    Client::connect(node.mqtt(), &Options::v5("publisher"))
        .await
        .publish("nobody", b"private", QoS::AtLeastOnce)
        .await;
    let dead = || get(api, "mqtt/undelivered")["items"][0]["count"].as_u64();
    wait::until("the message is counted", SOON, dead);
    let is_charted = || {
        get(api, "management/samples?seconds=604800")["dead"]
            .as_array()?
            .iter()
            .any(|it| it.as_f64() > Some(0.0))
            .then_some(())
    };
    wait::until("the charts have the message", SOON, is_charted);
    node.stop();
    let saved = fs::read_to_string(history_file(&node)).unwrap();
    assert!(!saved.contains("private"), "{saved}");
    node.start();
    assert_eq!(dead(), Some(1));
    assert!(is_charted().is_some(), "the charts survive the stop");
    assert_eq!(
        failover(api, "node1", "the stop is listed", |_| true)["cause"],
        "STOPPED"
    );

    node.kill();
    fs::write(
        history_file(&node),
        saved.replace("\"count\":1", "\"count\":9"),
    )
    .unwrap();
    // Every write to this device fails as on a full disk.
    let next = history_file(&node).with_extension("tmp");
    _ = fs::remove_file(&next);
    std::os::unix::fs::symlink("/dev/full", &next).unwrap();
    node.start();
    let causes = ["the file is damaged", "No space left"];
    wait::until("both faults are logged", SOON, || {
        causes
            .iter()
            .all(|cause| node.stderr().contains(cause))
            .then_some(())
    });
    assert_eq!(dead(), None);
    fs::remove_file(next).unwrap();
    assert!(node.stop().success());
    wait_until_saved(&node, &["\"hasStopped\":true", "\"localLosses\":[]"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeline_distinguishes_a_frozen_node_from_a_stopped_one_and_outlives_its_observers() {
    let (mut trio, apis) = trio_with_api(3, "", |_| {});
    let _frozen = Client::connect(trio.mqtt(2), &Options::v5("frozen")).await;
    let _stopped = Client::connect(trio.mqtt(1), &Options::v5("stopped").persistent()).await;
    wait::until("node3 leads meta", SOON, || {
        trio.nodes[0].admin(&["transfer-leadership", "--to", "node3", "--group", "meta"]);
        let groups = get(apis[0], "management/overview")["groups"].take();
        groups
            .as_array()?
            .iter()
            .any(|group| group["name"] == "meta" && group["leader"] == "node3")
            .then_some(())
    });

    trio.nodes[2].signal(Signal::STOP);
    let lost = failover(apis[0], "node3", "its client is counted", |failover| {
        failover["clients"]["disconnected"] == 1
    });
    assert_eq!(lost["cause"], "LOST");
    let meta = lost["leadership"]
        .as_array()
        .unwrap()
        .iter()
        .find(|change| change["group"] == "meta");
    assert!(
        meta.is_some_and(|change| change["to"] == "node1" || change["to"] == "node2"),
        "{lost}"
    );
    let overview = get(apis[0], "management/overview");
    assert_eq!(
        (&overview["health"], &overview["groups"][0]["margin"]),
        (&json!("DEGRADED"), &json!(0)),
        "{overview}"
    );
    assert!(
        !overview["warnings"].to_string().contains("cluster forget"),
        "{overview}"
    );
    let (_, page) = http::get_as(trio.nodes[0].http(), "/", "text/html").unwrap();
    assert!(
        page.contains("DEGRADED") && page.contains("No margin"),
        "{page}"
    );
    ended(apis[0], "frozen", "Its node node3 was lost.");
    trio.nodes[2].signal(Signal::CONT);
    trio.wait_ready_one(2);
    failover(apis[2], "node3", "node3 is back", |failover| {
        failover["returnedAt"].is_string()
    });

    trio.nodes[1].stop();
    let _back = Client::connect(trio.mqtt(0), &Options::v5("stopped").persistent()).await;
    let stopped = failover(apis[0], "node2", "its client is back", |failover| {
        failover["clients"]["reconnected"] == 1
    });
    assert_eq!(
        (&stopped["cause"], &stopped["clients"]["reconnectedTo"]),
        (&json!("STOPPED"), &json!({ "node1": 1 }))
    );
    trio.nodes[1].start();
    wait::until("node2 has the samples from before its start", SOON, || {
        let history = get(apis[1], "management/samples");
        history["connections"]["node3"]
            .as_array()?
            .contains(&json!(1.0))
            .then_some(())
    });
    // Without a majority, a node lists only the peers that it has seen serve.
    let _clients = (
        Client::connect(trio.mqtt(1), &Options::v5("a")).await,
        Client::connect(trio.mqtt(1), &Options::v5("b")).await,
    );
    wait::until(
        "node2 has recorded the cluster since it is ready",
        SOON,
        || {
            get(apis[1], "management/samples")["connections"]["node2"]
                .as_array()?
                .contains(&json!(2.0))
                .then_some(())
        },
    );
    trio.nodes[0].kill();
    trio.nodes[2].kill();
    let all = wait::until("node2 is alone", SOON, || {
        let all = get(apis[1], "management/failovers")["items"].take();
        (all[0]["majorityLost"] == true && all.as_array()?.len() >= 4).then_some(all)
    });
    let older: Vec<_> = all.as_array().unwrap()[2..]
        .iter()
        .map(|failover| json!([failover["node"], failover["cause"]]))
        .collect();
    assert_eq!(
        older,
        [json!(["node2", "STOPPED"]), json!(["node3", "LOST"])],
        "{all:#}"
    );
}

#[test]
fn bad_parameters_are_refused_with_their_cause() {
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    let api = add_api(&mut config, "");
    let _node = Node::ready(config);
    for (path, cause) in [
        ("management/samples?seconds=604801", "from 1 to 604800"),
        ("management/samples?seconds=x", "'seconds' is invalid"),
        ("management/failovers?limit=0", "from 1 to 100"),
        ("mqtt/subscriptions?filter=a/%23/b", "'filter' is invalid"),
        ("mqtt/subscribe", "'topic' is missing"),
        ("mqtt/subscribe?topic=a/%23/b", "is not a topic filter"),
        (
            "mqtt/subscribe?topic=a&payloadBytes=9999999",
            "at most 1048576",
        ),
        (
            &format!("mqtt/subscribe?{}", "topic=a&".repeat(17)),
            "more than 16 times",
        ),
    ] {
        let (status, body) = http::get(api, &format!("/api/v1/{path}")).unwrap();
        assert!(
            status == 400 && body.contains(cause),
            "{path}: {status} {body}"
        );
    }
    assert_eq!(get(api, "mqtt/clients/unknown/events")["items"], json!([]));
}
