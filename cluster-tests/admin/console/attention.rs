//! The overview's list of conditions that need attention.

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};
use troupemq_mqtt::QoS;

use super::{ANONYMOUS_VIEWERS, add_api, get};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::jobs::refuse;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};
use crate::mqtt::transports::pki::Pki;

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_failed_logins_and_a_slow_receiver_are_listed() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let rbac = Rbac::new(
        &[User::password("ann", "secret", "all")],
        &[("all", &["#"])],
        "",
    );
    let keystore = pki.path().join("server.pem");
    let (certificate, key) = pki.node_until(&["localhost".to_owned()], 2020);
    fs::write(&keystore, certificate + &key).unwrap();
    let mut config = Config {
        listeners: format!(
            "<tls-tcp-listener><name>devices</name><port>0</port><bind-address>127.0.0.1</bind-address><tls><keystore><path>{}\
             </path></keystore></tls></tls-tcp-listener>",
            keystore.display()
        ),
        mqtt: "<queued-messages><max-queue-size>20</max-queue-size></queued-messages>".to_owned(),
        more: format!("<security>{}</security>", rbac.element()),
        ..Config::default()
    };
    let api = add_api(&mut config, ANONYMOUS_VIEWERS);
    let mut node = Node::ready(config);
    let listed = |kind: &str| -> Option<Value> {
        get(api, "management/overview")["attention"]
            .as_array()?
            .iter()
            .find(|item| item["kind"] == kind)
            .cloned()
    };
    let expired = wait::until("the certificate is listed", SOON, || {
        listed("CERTIFICATE_EXPIRING")
    });
    let message = expired["message"].as_str().unwrap();
    assert!(
        message.starts_with(&format!(
            "On node1, in {}: the certificate \"CN=",
            keystore.display()
        )),
        "{message}"
    );
    assert!(
        message.ends_with("expired at 2020-01-01 00:00 UTC; renew it."),
        "{message}"
    );
    assert_eq!(listed("LOGINS_FAILED"), None);

    let options = |id: &str, password: &str| Options::v5(id).username("ann").password(password);
    for id in ["one", "two"] {
        assert!(
            Client::try_connect(node.mqtt(), &options(id, "wrong"))
                .await
                .is_err()
        );
    }
    pki.renew_server();
    // A reload also starts the slow checks at once.
    wait::until(
        "the logins are listed, and the new certificate is not",
        SOON,
        || {
            node.signal(Signal::HUP);
            let logins = listed("LOGINS_FAILED")?["message"].take();
            let is_current = logins == "2 client logins failed in the last 5 minutes.";
            (is_current && listed("CERTIFICATE_EXPIRING").is_none()).then_some(())
        },
    );

    let mut slow = Client::connect(
        node.mqtt(),
        &options("slow", "secret").manual_ack().receive_maximum(1),
    )
    .await;
    slow.subscribe("t", QoS::AtLeastOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &options("publisher", "secret")).await;
    let publishing = tokio::spawn(async move {
        while publisher
            .try_publish(publish("t", b"x", QoS::AtLeastOnce))
            .await
            .is_ok()
        {}
    });
    // A receiver that makes no progress is released, so this one is only slow.
    let reading = tokio::spawn(async move {
        loop {
            let message = slow.message().await;
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            slow.puback(&message).await;
        }
    });
    assert_eq!(
        wait::until("the receiver is listed", SOON, || listed(
            "PUBLISHERS_HELD_BACK"
        ))["names"],
        json!(["slow"])
    );
    publishing.abort();
    reading.abort();
}

#[tokio::test]
async fn a_group_is_listed_while_its_message_keeps_returning() {
    const GROUP: &str = "$share/resize/jobs";
    let _permit = acquire(Weight::Node);
    let mut config = Config::default();
    let api = add_api(&mut config, "");
    let node = Node::ready(config);
    let listed = || -> Option<Value> {
        let overview = get(api, "management/overview");
        let mut items = overview["attention"].as_array()?.iter();
        let item = items.find(|item| item["kind"] == "MESSAGE_RETURNING")?;
        Some(item["names"].clone())
    };
    let options = Options::v5("worker").manual_ack();
    let mut worker = Client::subscribed(node.mqtt(), &options, &[GROUP]).await;
    let mut source = Client::connect(node.mqtt(), &Options::v5("source")).await;
    source.publish("jobs", b"bad", QoS::AtLeastOnce).await;
    for _ in 0..3 {
        worker.message().await;
        worker.reset();
        worker = Client::subscribed(node.mqtt(), &options, &[GROUP]).await;
    }
    assert_eq!(
        wait::until("the group is listed", SOON, listed),
        json!([GROUP])
    );
    assert!(node.stderr().contains("a message keeps returning"));

    let job = worker.message().await;
    refuse(&mut worker, &job, None).await;
    wait::until("the group is not listed", SOON, || {
        listed().is_none().then_some(())
    });
    let undelivered = get(api, "mqtt/undelivered")["items"].take();
    let mut reasons = undelivered.as_array().unwrap().iter();
    let refused = reasons.find(|it| it["reason"] == "Refused By Subscriber");
    assert_eq!(refused.unwrap()["examples"][0]["receiver"], "worker");
}
