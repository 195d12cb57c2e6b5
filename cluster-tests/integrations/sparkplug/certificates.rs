//! Which messages become certificates, and who may read and write them.

use std::collections::BTreeSet;

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};
use troupemq_mqtt::ReasonCode;

use super::{make_aware, topic};
use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};

const ALL: &str = "$sparkplug/certificates/#";
const CERTIFICATE: &str = "$sparkplug/certificates/spBv1.0/plant/NBIRTH/line";

#[tokio::test]
async fn only_permitted_births_become_certificates_and_only_permitted_hosts_read_them() {
    let _permit = acquire(Weight::Node);
    let users = ["edge", "host", "other"].map(|name| User::password(name, "secret", name));
    let rbac = Rbac::new(
        &users,
        &[
            ("edge", &["+/plant/#"]),
            ("host", &["$sparkplug/#"]),
            ("other", &["#"]),
        ],
        "",
    );
    let mut config = Config {
        more: format!("<security>{}</security>", rbac.element()),
        ..Config::default()
    };
    make_aware(&mut config);
    let node = Node::ready(config);
    let login = |name: &str| Options::v5(name).username(name).password("secret");

    // Births have QoS 0. With QoS 1, the PUBACK tells when the certificate is stored.
    let mut edge = Client::connect(node.mqtt(), &login("edge")).await;
    let mut birth = publish(&topic("NBIRTH", "line"), &[0x08, 0xFF, 0x00], AtLeastOnce);
    birth.properties.content_type = Some("application/protobuf".into());
    birth
        .properties
        .user_properties
        .push(("site".into(), "north".into()));
    assert!(!edge.try_publish(birth.clone()).await.unwrap().is_error());
    let others = [
        "NDATA/line",
        "NDEATH/line",
        "NCMD/line",
        "DDATA/line/press",
        "DDEATH/line/press",
        "NBIRTH/a/b",
        "DBIRTH/a",
    ];
    for levels in others.into_iter().chain(["DBIRTH/line/press"]) {
        assert!(
            !edge
                .publish(&format!("spBv1.0/plant/{levels}"), b"x", AtLeastOnce)
                .await
                .is_error()
        );
    }
    assert!(
        !edge
            .publish("spAv1.0/plant/NBIRTH/line", b"x", AtLeastOnce)
            .await
            .is_error()
    );
    assert!(is_refused(edge, "spBv1.0/office/NBIRTH/line").await);

    assert!(
        is_refused(
            Client::connect(node.mqtt(), &login("host")).await,
            CERTIFICATE
        )
        .await
    );
    let with_will = Client::try_connect(
        node.mqtt(),
        &login("host").will(CERTIFICATE, "forged", 0).retained_will(),
    )
    .await;
    assert!(matches!(with_will, Err(ConnectError::Refused(_))));

    let mut other = Client::connect(node.mqtt(), &login("other")).await;
    assert_eq!(
        other.subscribe(ALL, AtMostOnce).await,
        ReasonCode::NotAuthorized
    );
    // The births themselves are not retained.
    assert!(!other.subscribe("#", AtMostOnce).await.is_error());
    other.nothing().await;

    let mut host = Client::connect(node.mqtt(), &login("host")).await;
    assert!(!host.subscribe(ALL, AtLeastOnce).await.is_error());
    let found = [host.message().await, host.message().await];
    host.nothing().await;
    assert_eq!(
        found
            .iter()
            .map(|message| (&*message.topic, message.retain, message.qos))
            .collect::<BTreeSet<_>>(),
        [
            (CERTIFICATE, true, AtMostOnce),
            (
                "$sparkplug/certificates/spBv1.0/plant/DBIRTH/line/press",
                true,
                AtMostOnce
            )
        ]
        .into()
    );
    let certificate = found
        .iter()
        .find(|message| message.topic == CERTIFICATE)
        .unwrap();
    assert_eq!(
        (&certificate.payload, &certificate.properties),
        (&birth.payload, &birth.properties)
    );
}

#[tokio::test]
async fn there_are_no_certificates_by_default() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut client = Client::connect(node.mqtt(), &Options::v5("edge")).await;
    for birth in [topic("NBIRTH", "line"), topic("DBIRTH", "line/press")] {
        assert!(!client.publish(&birth, b"x", AtLeastOnce).await.is_error());
    }
    assert!(is_refused(client, CERTIFICATE).await);
    let mut host = Client::connect(node.mqtt(), &Options::v5("host")).await;
    assert!(!host.subscribe(ALL, AtLeastOnce).await.is_error());
    host.nothing().await;
}

/// Whether the broker answers a retained message with an error code, in a PUBACK or a DISCONNECT.
async fn is_refused(mut client: Client, topic: &str) -> bool {
    let mut message = publish(topic, b"forged", AtLeastOnce);
    message.retain = true;
    let code = client
        .try_publish(message)
        .await
        .ok()
        .or_else(|| client.disconnect.map(|disconnect| disconnect.reason_code));
    code.is_some_and(ReasonCode::is_error)
}
