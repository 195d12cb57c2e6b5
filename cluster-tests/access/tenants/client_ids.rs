//! Separate and shared client ids.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::SessionTakenOver;
use troupemq_mqtt::packet::{RetainHandling, SubscriptionOptions};

use super::{ACME, BACKEND, BOLT, Platform, tenant};
use crate::admin::rest::api::Api;
use crate::harness::permit::{Weight, acquire};

#[tokio::test(flavor = "multi_thread")]
async fn no_client_takes_over_or_resumes_a_session_of_another_tenant() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let logins = [
        (ACME, "a/pump"),
        (BOLT, "a/pump"),
        (BACKEND, "a/pump"),
        ("acme/a/", "pump"),
        (BACKEND, "acme/a/pump"),
        (BACKEND, "mount:acme/#a/pump"),
        (BACKEND, "mount:#mount:acme/#a/pump"),
        (BOLT, "mount:acme/#a/pump"),
    ];
    let mut clients = Vec::new();
    for (prefix, id) in logins {
        let client = platform.connect(tenant(prefix, id).persistent(), &[]).await;
        let connack = client.connack.as_ref().unwrap();
        assert!(
            !connack.session_present && connack.properties.assigned_client_identifier.is_none(),
            "{prefix}, {id}"
        );
        clients.push(client);
    }
    let no_local = SubscriptionOptions {
        qos: AtLeastOnce,
        no_local: true,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    clients[0].subscribe_as("door", no_local, None).await;
    clients[0].publish("door", b"own", AtLeastOnce).await;
    clients[2]
        .publish("acme/door", b"from the backend", AtLeastOnce)
        .await;
    assert_eq!(clients[0].text().await, "from the backend");
    for (client, (prefix, id)) in clients.iter_mut().zip(logins) {
        client.ping().await;
        assert!(
            platform
                .connect(tenant(prefix, id).persistent(), &[])
                .await
                .session_present(),
            "{prefix}, {id}"
        );
        assert_eq!(client.closed().await, Some(SessionTakenOver));
    }

    let unnamed = platform.connect(tenant(ACME, "").expiry(60), &[]).await;
    let assigned = unnamed
        .connack
        .unwrap()
        .properties
        .assigned_client_identifier
        .unwrap();
    assert!(!assigned.contains(ACME), "{assigned}");
    for prefix in [BOLT, BACKEND, ACME] {
        assert_eq!(
            platform
                .connect(tenant(prefix, &assigned).persistent(), &[])
                .await
                .session_present(),
            prefix == ACME
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_shared_client_ids_a_resume_under_another_prefix_starts_a_new_session() {
    let _permit = acquire(Weight::Node);
    let mut platform = Platform::start_with(|config| {
        config.listener_options += "<share-client-ids>true</share-client-ids>"
    })
    .await;
    let pump = |prefix: &str| tenant(prefix, "pump").persistent().manual_ack();
    let mut backend = platform.connect(tenant(BACKEND, "backend"), &[]).await;
    let mut previous = platform.connect(pump(ACME), &[]).await;
    for prefix in [BOLT, BACKEND, "acme/inner/", ACME] {
        let mut client = platform.connect(pump(prefix), &["#"]).await;
        assert!(!client.session_present(), "{prefix}");
        assert_eq!(previous.closed().await, Some(SessionTakenOver));
        backend
            .publish(&format!("{prefix}door"), prefix.as_bytes(), AtLeastOnce)
            .await;
        assert_eq!(client.line().await, format!("door {prefix}"));
        previous = client;
    }
    previous.disconnect().await;
    platform.node.kill();
    platform.node.start();
    let api = Api::of(&platform.node);
    assert_eq!(
        api.texts("mqtt/clients?mountPoint=acme/", "id").await,
        ["pump"]
    );
    assert_eq!(
        api.texts("mqtt/clients/pump/subscriptions", "topicFilter")
            .await,
        ["acme/#"]
    );
    assert_eq!(
        platform.connect(pump(ACME), &[]).await.line().await,
        "door acme/"
    );
}
