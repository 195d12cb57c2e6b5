//! Listing, searching, showing, disconnecting, deleting and banning clients.

use serde_json::{Value, json};
use troupemq_mqtt::packet::{RetainHandling, SubscriptionOptions};
use troupemq_mqtt::{ProtocolVersion, QoS, ReasonCode};

use super::api::{self, Api, encoded, refused};
use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

async fn eventually(api: &Api, path: &str, holds: impl Fn(u16, &Value) -> bool) -> Value {
    wait::until_async(path, SOON, async || {
        Some(api.get(path).await).filter(|(status, body)| holds(*status, body))
    })
    .await
    .1
}

async fn is_banned(trio: &Trio, node: usize, id: &str) -> bool {
    match Client::try_connect(trio.mqtt(node), &Options::v5(id)).await {
        Ok(_) => false,
        Err(ConnectError::Refused(connack)) => connack.reason_code == ReasonCode::Banned,
        Err(error) => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn any_node_shows_and_manages_a_client_of_another() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    // The node with the connection has no API.
    trio.nodes[..2]
        .iter_mut()
        .for_each(|node| api::enable(&mut node.config));
    trio.start_all();
    let api = Api::of(&trio.nodes[0]);
    let mut watcher = Client::connect(trio.mqtt(1), &Options::v5("watcher")).await;
    watcher.subscribe("wills/#", QoS::AtLeastOnce).await;

    let id = "a/b %2F+é?#";
    let path = format!("mqtt/clients/{}", encoded(id));
    let options = Options::v5(id)
        .persistent()
        .keep_alive(45)
        .username("ann")
        .password("s3cret")
        .maximum_packet_size(5000);
    let options = options.will("wills/a", "gone", 0);
    let mut client = Client::connect(trio.mqtt(2), &options).await;
    let subscription = SubscriptionOptions {
        qos: QoS::ExactlyOnce,
        no_local: true,
        retain_as_published: false,
        retain_handling: RetainHandling::SendIfNew,
    };
    client.subscribe_as("a/#", subscription, Some(5)).await;
    let mut shown = api.json(&path).await;
    assert!(
        shown["client"]
            .as_object_mut()
            .unwrap()
            .remove("connectedAt")
            .unwrap()
            .as_str()
            .unwrap()
            .ends_with('Z')
    );
    assert!(
        shown["client"]["connection"]
            .as_object_mut()
            .unwrap()
            .remove("connectedListenerId")
            .unwrap()
            .is_string()
    );
    let connection = shown["client"]["connection"].as_object_mut().unwrap();
    assert!(connection.remove("counters").unwrap()["lastPacketAt"].is_string());
    let expected = json!({"id": id, "connected": true, "sessionExpiryInterval": 3600, "messageQueueSize": 0, "willPresent": true,
        "restrictions": {"maxMessageSize": 5000, "maxQueueSize": 0, "queuedMessageStrategy": "DISCARD"},
        "connection": {"keepAlive": 45, "mqttVersion": "MQTTv5", "connectedNodeId": trio.nodes[2].name, "username": "ann",
            "cleanStart": false, "sourceIp": "127.0.0.1"}});
    assert_eq!(shown["client"], expected);
    let expected = json!({"items": [{"topicFilter": "a/#", "qos": "EXACTLY_ONCE", "retainHandling": "SEND_IF_NEW_SUBSCRIPTION",
        "retainAsPublished": false, "noLocal": true, "subscriptionIdentifier": 5}]});
    assert_eq!(api.json(&format!("{path}/subscriptions")).await, expected);
    assert_eq!(
        api.texts(&format!("mqtt/clients?node={}", trio.nodes[2].name), "id")
            .await,
        [id]
    );

    assert_eq!(
        api.delete(&format!("{path}/connection?preventWillMessage=true"))
            .await
            .0,
        204
    );
    assert_eq!(
        client.closed().await,
        Some(ReasonCode::AdministrativeAction)
    );
    watcher.nothing().await;
    assert_eq!(
        api.json(&format!("{path}/connection")).await,
        json!({"connection": {"connected": false}})
    );
    let offline = json!({"id": id, "connected": false, "sessionExpiryInterval": 3600, "messageQueueSize": 0, "willPresent": false});
    let mut shown = api.json(&path).await;
    let last = shown["client"]
        .as_object_mut()
        .unwrap()
        .remove("lastConnection")
        .unwrap();
    assert!(
        last["username"] == "ann" && last["disconnectedAt"].is_string(),
        "{last}"
    );
    assert_eq!(shown["client"], offline);
    assert_eq!(api.delete(&format!("{path}/connection")).await.0, 204);

    let mut client = Client::connect(trio.mqtt(2), &options.will("wills/a", "deleted", 600)).await;
    assert!(client.session_present());
    assert_eq!(api.delete(&path).await.0, 204);
    assert_eq!(
        client.closed().await,
        Some(ReasonCode::AdministrativeAction)
    );
    assert_eq!(
        watcher.text().await,
        "deleted",
        "the end of the session ends the will's delay"
    );
    refused(
        api.get(&path).await,
        404,
        &format!("Resource with id '{id}' not found"),
    );
    assert_eq!(Api::of(&trio.nodes[1]).get(&path).await.0, 404);
}

#[tokio::test]
async fn a_ban_holds_on_all_nodes_and_reaches_one_that_was_away() {
    let mut trio = Trio::ready_with(Weight::Cluster, api::enable);
    let api = Api::of(&trio.nodes[0]);
    let mut client = Client::connect(trio.mqtt(1), &Options::v5("noisy")).await;
    let (status, created) = api
        .post(
            "mqtt/bans",
            &json!({"clientId": "noisy", "reason": "floods"}),
        )
        .await;
    assert_eq!(
        (status, &created["disconnected"], &created["ban"]["cause"]),
        (201, &json!(1), &json!("OPERATOR")),
        "{created}"
    );
    assert_eq!(
        client.closed().await,
        Some(ReasonCode::AdministrativeAction)
    );
    assert!(is_banned(&trio, 2, "noisy").await && !is_banned(&trio, 2, "quiet").await);

    assert_eq!(
        api.post(
            "mqtt/bans",
            &json!({"clientId": "pardoned", "durationSeconds": 600})
        )
        .await
        .0,
        201
    );
    trio.nodes[2].stop();
    assert_eq!(api.delete("mqtt/bans?clientId=pardoned").await.0, 204);
    refused(
        api.delete("mqtt/bans?clientId=pardoned").await,
        404,
        "pardoned",
    );
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    assert!(is_banned(&trio, 2, "noisy").await);
    eventually(&Api::of(&trio.nodes[2]), "mqtt/bans", |_, body| {
        body["items"].as_array().is_some_and(|bans| bans.len() == 1)
    })
    .await;
    assert!(!is_banned(&trio, 2, "pardoned").await);
    assert_eq!(api.texts("mqtt/bans", "clientId").await, ["noisy"]);

    let mut client = Client::connect(trio.mqtt(0), &Options::v5("local")).await;
    assert_eq!(
        api.post("mqtt/bans", &json!({"address": "127.9.9.9/8"}))
            .await
            .1["ban"]["address"],
        "127.0.0.0/8"
    );
    assert_eq!(
        client.closed().await,
        Some(ReasonCode::AdministrativeAction)
    );
    assert!(is_banned(&trio, 1, "anyone").await);
    assert_eq!(api.delete("mqtt/bans?address=127.0.0.0/8").await.0, 204);
    assert!(!is_banned(&trio, 1, "anyone").await);
}

#[tokio::test]
async fn pages_return_each_client_once_while_others_come_and_go() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    // Ids of this length do not fit into a cursor.
    let long = (0..60).map(|number| format!("{}{number:02}", "x".repeat(3000)));
    let ids: Vec<String> = (0..420)
        .map(|number| format!("car-{number:03}"))
        .chain(long)
        .collect();
    let mut clients = Vec::new();
    for id in &ids {
        clients.push(Client::connect(node.mqtt(), &Options::v5(id)).await);
    }
    let mut seen = Vec::new();
    let mut path = "mqtt/clients?limit=50".to_owned();
    let mut round = 0;
    loop {
        let page = api.json(&path).await;
        let items = page["items"].as_array().unwrap();
        assert!(
            items.len() <= 50
                && items
                    .iter()
                    .all(|item| item.as_object().unwrap().len() == 1)
        );
        seen.extend(
            items
                .iter()
                .map(|item| item["id"].as_str().unwrap().to_owned())
                .filter(|id| !id.ends_with("new")),
        );
        let Some(next) = page["_links"]["next"].as_str() else {
            break;
        };
        assert!(
            next.starts_with("/api/v1/mqtt/clients?cursor=")
                && next.ends_with("&limit=50")
                && !next.contains('%'),
            "{next}"
        );
        next.clone_into(&mut path);
        round += 1;
        clients.push(
            Client::connect(
                node.mqtt(),
                &Options::v5(&format!("car-{:03}-new", round * 131 % 420)),
            )
            .await,
        );
        // The last item of a page may go, unless its id was cut.
        if let Some(last) = seen.last().filter(|last| last.starts_with("car")) {
            api.delete(&format!("mqtt/clients/{last}")).await;
        }
    }
    assert!(seen == ids, "{} of {}", seen.len(), ids.len());

    let page = api.json("mqtt/clients?limit=50&clientId=xxx").await;
    assert_eq!(
        api.delete(&format!(
            "mqtt/clients/{}",
            page["items"][49]["id"].as_str().unwrap()
        ))
        .await
        .0,
        204
    );
    refused(
        api.get(page["_links"]["next"].as_str().unwrap()).await,
        410,
        "cursor is not valid anymore",
    );
}

#[tokio::test]
async fn clients_are_found_by_id_user_address_topic_and_state() {
    let _permit = acquire(Weight::Node);
    let node = api::node("");
    let api = Api::of(&node);
    let mut car = Client::connect(node.mqtt(), &Options::v5("car-1").username("fleet")).await;
    car.subscribe("cars/+/cmd", QoS::AtMostOnce).await;
    let mut bus = Client::connect(
        node.mqtt(),
        &Options::of(ProtocolVersion::V3_1_1, "bus-1")
            .persistent()
            .username("city"),
    )
    .await;
    bus.subscribe("$share/depot/buses/#", QoS::AtLeastOnce)
        .await;
    assert_eq!(api.delete("mqtt/clients/bus-1/connection").await.0, 204);
    assert_eq!(bus.closed().await, None);
    for (query, expected) in [
        ("clientId=-1", &["bus-1", "car-1"][..]),
        ("clientId=ar", &["car-1"]),
        ("username=city", &["bus-1"]),
        ("address=127.0.0.0/8&connected=true", &["car-1"]),
        ("address=192.0.2.1", &[]),
        ("topic=cars/7/cmd", &["car-1"]),
        ("topic=cars/%2B/cmd", &["car-1"]),
        ("topic=buses/1&connected=false", &["bus-1"]),
        ("topic=$share/depot/buses/%23", &["bus-1"]),
    ] {
        assert_eq!(
            api.texts(&format!("mqtt/clients?{query}"), "id").await,
            expected,
            "{query}"
        );
    }
    let item = &api.json("mqtt/clients?details=true").await["items"][0];
    assert_eq!(
        [
            &item["mqttVersion"],
            &item["connected"],
            &item["subscriptionCount"]
        ],
        [&json!("MQTTv3_1_1"), &json!(false), &json!(1)]
    );
}

#[tokio::test]
async fn a_proxy_header_is_shown() {
    let _permit = acquire(Weight::Node);
    let port = crate::harness::ports::reserve();
    let listeners = format!(
        "<tcp-listener><port>{port}</port><bind-address>127.0.0.1</bind-address><name>edge</name><proxy-protocol>true</proxy-protocol></tcp-listener>"
    );
    let node = crate::harness::node::Node::ready(crate::harness::config::Config {
        listeners,
        more: api::xml(""),
        ..Default::default()
    });
    let mut client = Client::raw(([127, 0, 0, 1], port).into(), ProtocolVersion::V5)
        .await
        .unwrap();
    client
        .send_bytes(b"PROXY TCP4 192.0.2.1 192.0.2.2 40000 1883\r\n")
        .await
        .unwrap();
    client.send(&Options::v5("proxied").packet()).await.unwrap();
    client.next_packet(SOON).await.unwrap();
    let connection = &Api::of(&node).json("mqtt/clients/proxied").await["client"]["connection"];
    let expected = json!({"sourceIp": "192.0.2.1", "sourcePort": 40000, "destinationIp": "192.0.2.2", "destinationPort": 1883, "tlvs": []});
    assert_eq!(
        (
            &connection["proxyInformation"],
            &connection["connectedListenerId"]
        ),
        (&expected, &json!("edge"))
    );
}
