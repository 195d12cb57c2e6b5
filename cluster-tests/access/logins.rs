//! Logins under overload, revoked rights, and what a login reveals or accepts.

use std::net::SocketAddr;

use serde_json::json;
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode};

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, Scram, User, password_hash};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const SECRET: &str = "a secret that the issuer shares with the broker";

fn secured(files: &Rbac) -> Config {
    Config {
        more: format!("<security>{}</security>", files.element()),
        ..Config::default()
    }
}

const ANY_AUDIENCE: &str = "<allow-any-audience>true</allow-any-audience>";

fn jwt(more: &str) -> String {
    format!("<jwt><secret>{SECRET}</secret>{more}</jwt>")
}

/// The node is paused past the time limit of the logins, which takes no processor time.
#[tokio::test]
async fn a_login_that_times_out_in_the_hashing_queue_is_busy_and_not_a_failure() {
    const CLIENTS: usize = 40;
    let _permit = acquire(Weight::Node);
    let iterations = std::num::NonZeroU32::new(300_000).expect("not 0");
    let hash = password_hash("secret", iterations);
    let files = Rbac::new(&[User::hashed("u", &hash, "all")], &[("all", &["#"])], "");
    let mut node = Node::ready(secured(&files));
    let mut clients = Vec::new();
    for number in 0..CLIENTS {
        let mut client = Client::raw(node.mqtt(), ProtocolVersion::V5)
            .await
            .expect("a socket");
        client
            .send(
                &Options::v5(&number.to_string())
                    .username("u")
                    .password("secret")
                    .packet(),
            )
            .await
            .expect("sent");
        clients.push(client);
    }
    let all_read = || {
        (node.metric("com_hivemq_messages_incoming_connect_count") == CLIENTS as f64).then_some(())
    };
    wait::until("all logins are queued", SOON, all_read);
    node.signal(rustix::process::Signal::STOP);
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    node.signal(rustix::process::Signal::CONT);
    let mut busy = 0.0;
    for client in &mut clients {
        match client.next_packet(SOON).await {
            Ok(Packet::Connack(connack)) if connack.reason_code == ReasonCode::Success => {}
            Ok(Packet::Connack(connack)) if connack.reason_code == ReasonCode::ServerBusy => {
                busy += 1.0
            }
            other => panic!("{other:?}"),
        }
    }
    let metrics = node.metrics();
    let failures = metrics
        .iter()
        .filter(|(name, _)| name.starts_with("troupemq_login_failures_total"));
    assert_eq!(failures.map(|(_, count)| count).sum::<f64>(), 0.0);
    assert!(
        busy > 0.0 && metrics["troupemq_logins_overloaded_total"] == busy,
        "{busy}"
    );
}

#[tokio::test]
async fn a_connected_client_loses_revoked_rights_at_the_reload() {
    let _permit = acquire(Weight::Node);
    let users = [
        User::password("admin", "pw", "all"),
        User::password("u", "pw", "some"),
        User::password("gone", "pw", "all"),
    ];
    let files = Rbac::new(&users, &[("all", &["#"]), ("some", &["t", "kept"])], "");
    let both = files.element().replace(
        "</authentication>",
        &format!("{}</authentication>", jwt(ANY_AUDIENCE)),
    );
    let node = Node::ready(Config {
        more: format!("<security>{both}</security>"),
        ..Config::default()
    });
    let login = |id: &str, user: &str| Options::v5(id).username(user).password("pw");
    let mut admin = Client::connect(node.mqtt(), &login("admin", "admin")).await;
    admin.subscribe("t", QoS::AtLeastOnce).await;
    let token = hs256(
        SECRET,
        &json!({"sub": "bearer", "exp": in_s(600), "roles": ["some"]}),
    );
    let mut narrowed = Vec::new();
    for options in [
        login("narrowed", "u"),
        login("bearer", "bearer").password(&token),
    ] {
        let mut client = Client::connect(node.mqtt(), &options).await;
        for filter in ["t", "kept"] {
            assert_eq!(
                client.subscribe(filter, QoS::AtLeastOnce).await,
                ReasonCode::GrantedQoS1
            );
        }
        narrowed.push(client);
    }
    let mut removed =
        Client::connect(node.mqtt(), &login("removed", "gone").will("t", "will", 0)).await;
    let mut with_will =
        Client::connect(node.mqtt(), &login("with will", "u").will("t", "will", 0)).await;

    files.write(
        &users[..2],
        &[("all", &["#"]), ("some", &["kept", "granted"])],
    );
    assert_eq!(removed.closed().await, Some(ReasonCode::NotAuthorized));
    with_will.ping().await;
    with_will.reset();
    admin.nothing().await;
    let withdrawn = || (node.metric("troupemq_subscriptions_withdrawn_total") == 2.0).then_some(());
    wait::until(
        "the idle clients have lost their subscriptions",
        SOON,
        withdrawn,
    );
    for topic in ["t", "kept"] {
        admin
            .publish(topic, topic.as_bytes(), QoS::AtLeastOnce)
            .await;
    }
    for client in &mut narrowed {
        assert_eq!(client.text().await, "kept");
        assert_eq!(
            client.publish("granted", b"", QoS::AtLeastOnce).await,
            ReasonCode::NoMatchingSubscribers
        );
        assert_eq!(
            client.publish("t", b"forbidden", QoS::AtLeastOnce).await,
            ReasonCode::NotAuthorized
        );
    }
    assert_eq!(admin.text().await, "t");
    admin.nothing().await;
}

/// The salt in the first SCRAM challenge for a user name.
async fn salt(address: SocketAddr, user: &str) -> String {
    let mut client = Client::raw(address, ProtocolVersion::V5)
        .await
        .expect("a socket");
    let options = Options::v5("c").authentication(
        "SCRAM-SHA-256",
        &Scram::new("SCRAM-SHA-256", user, "").first(),
    );
    client.send(&options.packet()).await.expect("sent");
    let Ok(Packet::Auth(auth)) = client.next_packet(SOON).await else {
        panic!("no challenge")
    };
    let challenge =
        String::from_utf8_lossy(&auth.properties.authentication_data.expect("data")).into_owned();
    challenge
        .split(',')
        .find(|part| part.starts_with("s="))
        .expect("a salt")
        .to_owned()
}

#[tokio::test]
async fn the_scram_salt_of_an_unknown_user_is_the_same_after_a_restart() {
    let _permit = acquire(Weight::Node);
    let files = Rbac::new(
        &[User::scram("device", "pencil", "all")],
        &[("all", &["#"])],
        "",
    );
    let mut node = Node::ready(secured(&files));
    let before = salt(node.mqtt(), "nobody").await;
    node.kill();
    node.start();
    assert_eq!(salt(node.mqtt(), "nobody").await, before);
    assert_ne!(salt(node.mqtt(), "another").await, before);
}

#[tokio::test]
async fn the_scram_salt_of_an_unknown_user_is_the_same_on_all_nodes() {
    let files = Rbac::new(
        &[User::scram("device", "pencil", "all")],
        &[("all", &["#"])],
        "",
    );
    let trio = Trio::ready_with(Weight::Cluster, |config| config.more = secured(&files).more);
    let first = salt(trio.mqtt(0), "nobody").await;
    assert_eq!(
        [
            salt(trio.mqtt(1), "nobody").await,
            salt(trio.mqtt(2), "nobody").await
        ],
        [first.clone(), first]
    );
}

#[tokio::test]
async fn a_node_starts_without_a_jwt_audience_only_if_any_is_allowed() {
    let _permit = acquire(Weight::Node);
    let config = |more: &str| Config {
        more: format!(
            "<security><authentication>{}</authentication></security>",
            jwt(more)
        ),
        ..Config::default()
    };
    let refusal = Node::new(config("")).refused();
    assert!(refusal.stderr.contains("add <audience>"), "{refusal:?}");

    let node = Node::ready(config(ANY_AUDIENCE));
    let token = hs256(
        SECRET,
        &json!({"sub": "u", "exp": in_s(600), "aud": "billing"}),
    );
    Client::connect(
        node.mqtt(),
        &Options::v5("c").username("u").password(&token),
    )
    .await;
}
