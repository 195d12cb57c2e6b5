//! Who gets presence: the setting and the permissions.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::subscriber::{Subscriber, subscribe_together};
use super::table::{State, sessions};
use super::{ALL, SYNC, start};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};

#[tokio::test]
async fn presence_is_off_by_default() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut subscriber = Client::connect(node.mqtt(), &Options::v5("subscriber")).await;
    subscribe_together(
        &mut subscriber,
        &[ALL, SYNC, "$share/group/$presence/#"].map(|filter| (filter, AtLeastOnce)),
    )
    .await;
    Client::connect(node.mqtt(), &Options::v5("car"))
        .await
        .disconnect()
        .await;
    subscriber.nothing().await;
}

#[tokio::test]
async fn a_subscriber_needs_a_permission_that_names_presence_and_no_client_publishes_there() {
    let _permit = acquire(Weight::Node);
    let roles: &[(&str, &[&str])] = &[
        ("backend", &[ALL, SYNC]),
        ("car", &["$presence/${{clientid}}"]),
        ("everything", &["#"]),
    ];
    let users: Vec<User> = roles
        .iter()
        .map(|(role, _)| User::password(role, "secret", role))
        .collect();
    let rbac = Rbac::new(&users, roles, "");
    let node = start(Config {
        more: format!("<security>{}</security>", rbac.element()),
        ..Config::default()
    });
    let login = |name: &str| Options::v5(name).username(name).password("secret");

    let mut everything = Client::connect(node.mqtt(), &login("everything")).await;
    for filter in [
        ALL,
        SYNC,
        "$presence/everything",
        "$share/group/$presence/#",
    ] {
        assert_eq!(
            everything.subscribe(filter, AtLeastOnce).await,
            ReasonCode::NotAuthorized,
            "{filter}"
        );
    }
    subscribe_together(&mut everything, &[("#", AtLeastOnce), ("+/+", AtLeastOnce)]).await;

    let mut car = Client::connect(node.mqtt(), &login("car")).await;
    for filter in [ALL, SYNC, "$presence/+", "$presence/everything"] {
        assert_eq!(
            car.subscribe(filter, AtLeastOnce).await,
            ReasonCode::NotAuthorized,
            "{filter}"
        );
    }
    assert_eq!(
        car.subscribe("$presence/car", AtLeastOnce).await,
        ReasonCode::GrantedQoS1
    );
    assert_eq!(
        State::parse(car.message().await.payload).short(),
        "car connected"
    );

    let mut backend = Subscriber::start(node.mqtt(), &login("backend"), AtLeastOnce).await;
    assert_eq!(
        backend.table.sessions(),
        sessions(&[("backend", true), ("car", true), ("everything", true)])
    );
    assert!(
        Client::try_connect(
            node.mqtt(),
            &login("car").named("refused").password("wrong")
        )
        .await
        .is_err()
    );
    for topic in ["$presence/car", SYNC] {
        let mut publisher =
            Client::connect(node.mqtt(), &login("backend").named("publisher")).await;
        publisher
            .start_publish(publish(topic, b"forged", AtLeastOnce))
            .await
            .expect("sent");
        assert_eq!(
            publisher.closed().await,
            Some(ReasonCode::ProtocolError),
            "{topic}"
        );
        assert_eq!(
            backend.changes(2).await,
            ["publisher connected", "publisher ended"]
        );
    }
    tokio::join!(
        everything.nothing(),
        car.nothing(),
        backend.client.nothing()
    );
}
