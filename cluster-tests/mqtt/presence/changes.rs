//! The message for each kind of change.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::start;
use super::subscriber::{Subscriber, until_sync};
use super::table::State;
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::permit::{Weight, acquire};

/// The broker's clock may differ this much from the test's.
const CLOCK_MS: u64 = 1_000;

fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

/// The fields other than `version` and `since`, and `since`.
fn fields(state: State) -> (Value, u64) {
    let mut json = state.json;
    let object = json.as_object_mut().expect("an object");
    object.remove("version");
    let since = object
        .remove("since")
        .and_then(|since| since.as_u64())
        .expect("a time");
    (json, since)
}

#[tokio::test]
async fn each_change_has_one_message_with_its_fields() {
    let _permit = acquire(Weight::Node);
    // Presence does not need the lifecycle events.
    let node = start(Config {
        more: api::xml(""),
        addons: false,
        ..Config::default()
    });
    let connect = async |options: &Options| Client::connect(node.mqtt(), options).await;
    let mut backend = Subscriber::start(node.mqtt(), &Options::v5("backend"), AtLeastOnce).await;

    let id = "a/b+c#d%\"é";
    let topic = "$presence/a%2Fb%2Bc%23d%25\"é";
    let began_ms = now_ms();
    let client = connect(&Options::v5(id).username("ann")).await;
    let message = backend.client.message().await;
    assert_eq!(
        (&*message.topic, message.qos, message.retain),
        (topic, AtLeastOnce, false)
    );
    assert_eq!(message.properties.message_expiry_interval, None);
    let (json, connected_ms) = fields(backend.apply(&message));
    assert_eq!(
        json,
        json!({"clientId": id, "connected": true, "username": "ann"})
    );
    assert!(
        (began_ms - CLOCK_MS..now_ms() + CLOCK_MS).contains(&connected_ms),
        "{connected_ms} after {began_ms}"
    );
    backend.client.subscribe(topic, AtLeastOnce).await;
    assert_eq!(
        until_sync(&mut backend.client)
            .await
            .0
            .iter()
            .map(|it| &*it.topic)
            .collect::<Vec<_>>(),
        [topic]
    );
    backend.client.unsubscribe(topic).await;
    client
        .disconnect_with(ReasonCode::DisconnectWithWillMessage)
        .await;
    let expected = json!({"clientId": id, "connected": false, "username": "ann", "initiator": "CLIENT", "reasonCode": 4, "sessionEnded": true});
    assert_eq!(fields(backend.change().await).0, expected);

    // A takeover, and a socket that closes.
    let car = Options::v5("car").persistent();
    let _first = connect(&car).await;
    assert_eq!(
        fields(backend.change().await).0,
        json!({"clientId": "car", "connected": true})
    );
    let second = connect(&car).await;
    let expected = json!({"clientId": "car", "connected": false, "initiator": "SESSION_TAKEN_OVER", "reasonCode": 142});
    assert_eq!(fields(backend.change().await).0, expected);
    assert_eq!(backend.changes(1).await, ["car connected"]);
    drop(second);
    assert_eq!(
        fields(backend.change().await).0,
        json!({"clientId": "car", "connected": false, "initiator": "UNSPECIFIED"})
    );

    // Clean Start ends a stored session, and a takeover ends a clean one.
    let _third = connect(&Options::v5("car")).await;
    assert_eq!(backend.changes(2).await, ["car ended", "car connected"]);
    connect(&car).await.disconnect().await;
    assert_eq!(
        backend.changes(3).await,
        ["car ended", "car connected", "car offline"]
    );

    assert_eq!(Api::of(&node).delete("mqtt/clients/car").await.0, 204);
    assert_eq!(backend.changes(1).await, ["car ended"]);

    // The keep alive runs out, and then the session expires.
    let _silent = connect(&Options::v5("silent").keep_alive(1).expiry(1)).await;
    let (_, connected_ms) = fields(backend.change().await);
    let mut expected =
        json!({"clientId": "silent", "connected": false, "initiator": "SERVER", "reasonCode": 141});
    let (json, disconnected_ms) = fields(backend.change().await);
    assert_eq!(json, expected);
    assert!(
        disconnected_ms > connected_ms + 1_000,
        "{disconnected_ms} after {connected_ms}"
    );
    expected["sessionEnded"] = json!(true);
    assert_eq!(fields(backend.change().await), (expected, disconnected_ms));
    backend.client.nothing().await;
}
