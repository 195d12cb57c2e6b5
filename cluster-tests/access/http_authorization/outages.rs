//! A service that hangs or fails.

use std::assert_matches;

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{
    KeepAliveTimeout, NotAuthorized, ServerUnavailable, SessionTakenOver, Success, UnspecifiedError,
};

use super::{Backend, LONG_TIMEOUT, by_first_level, mqtt_3_user, send_numbers, user, watcher};
use crate::access::http_auth::code;
use crate::harness::client::{Client, Gone, publish};
use crate::harness::permit::{Weight, acquire};
use crate::integrations::mongodb::connector::health;

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_service_delays_only_the_packets_that_need_its_answer() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node(&format!(
        "{LONG_TIMEOUT}<max-concurrent-requests>3</max-concurrent-requests>"
    ));
    let mut watcher = Client::subscribed(node.mqtt(), &user("root"), &["+/watched/#"]).await;
    let mut reader = Client::subscribed(
        node.mqtt(),
        &user("reader").receive_maximum(10),
        &["allow/numbers"],
    )
    .await;
    let mut cached = Client::connect(node.mqtt(), &user("cached")).await;
    send_numbers(&mut cached, &mut reader, "allow/numbers", 1).await;
    let mut replaced = Client::connect(node.mqtt(), &user("replaced")).await;
    let mut waiting = Client::connect(node.mqtt(), &user("waiting").keep_alive(1)).await;
    waiting
        .publish("allow/watched/cached", b"m", AtLeastOnce)
        .await;
    watcher.message().await;

    backend.topics.hold(true);
    let mut ids = Vec::new();
    for topic in ["allow/watched/new", "deny/watched", "allow/watched/cached"] {
        ids.extend(
            waiting
                .start_publish(publish(topic, b"m", AtLeastOnce))
                .await
                .unwrap(),
        );
    }
    reader
        .start_publish(publish("allow/reply", b"m", AtLeastOnce))
        .await
        .unwrap();
    replaced
        .start_publish(publish("deny/watched", b"m", AtLeastOnce))
        .await
        .unwrap();
    backend.wait_for_held(3).await;

    // Logins have their own limit of requests.
    let mut idle = Client::connect(node.mqtt(), &user("idle").keep_alive(1)).await;
    // These are more messages than the waiting reader's queue holds.
    send_numbers(&mut cached, &mut reader, "allow/numbers", 1500).await;
    assert_eq!(code(&node, user("replaced")).await, Success);
    assert_eq!(replaced.closed().await, Some(SessionTakenOver));
    // `waiting` has been silent for longer than `idle`.
    assert_eq!(idle.closed().await, Some(KeepAliveTimeout));
    watcher.nothing().await;

    backend.topics.hold(false);
    for (id, expected) in ids.into_iter().zip([Success, NotAuthorized, Success]) {
        assert_eq!(waiting.acknowledgement(id).await, Ok(expected));
    }
    assert_eq!(
        [watcher.line().await, watcher.line().await],
        ["allow/watched/new m", "allow/watched/cached m"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_service_allows_nothing_and_loses_no_acknowledged_message() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let sleeper = user("sleeper").persistent();
    let sender = mqtt_3_user("sender").clean_start(false);
    Client::subscribed(node.mqtt(), &sleeper, &["allow/#"])
        .await
        .disconnect()
        .await;
    let mut watcher = watcher(&node).await;
    let mut expected = Vec::new();
    for qos in [AtLeastOnce, ExactlyOnce] {
        let mut client = Client::connect(node.mqtt(), &sender).await;
        client.publish("allow/cached", b"before", qos).await;
        backend.topics.always(503, "");
        client.publish("allow/cached", b"during", qos).await;
        assert_eq!(code(&node, sleeper.clone()).await, ServerUnavailable);
        assert!(client.subscribe("allow/new", qos).await.is_error());
        // MQTT 3 has no negative acknowledgement, so the client must send the message again.
        let id = client
            .start_publish(publish("allow/new", b"resent", qos))
            .await
            .unwrap()
            .unwrap();
        assert_matches!(client.acknowledgement(id).await, Err(Gone::Closed(_)));

        backend.topics.respond(by_first_level);
        let mut client = Client::try_resume(node.mqtt(), &sender, client.into_session())
            .await
            .unwrap();
        assert_eq!(client.acknowledgement(id).await, Ok(Success));
        client.disconnect().await;
        expected.extend(["before", "during", "resent"]);
    }
    let mut sleeper = Client::connect(node.mqtt(), &sleeper).await;
    for text in expected {
        assert_eq!([sleeper.text().await, watcher.text().await], [text; 2]);
    }

    backend.topics.stop().await;
    assert_eq!(
        sleeper.publish("allow/a", b"refused", AtLeastOnce).await,
        UnspecifiedError
    );
    watcher.publish("allow/a", b"last", AtLeastOnce).await;
    assert_eq!(sleeper.text().await, "last");
    let health = health(&node);
    assert!(
        node.is_up() && health.contains("http-authorization") && health.contains("cannot connect"),
        "{health}"
    );
}
