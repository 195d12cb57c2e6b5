//! What each answer of the service means for a client.

use serde_json::json;
use troupemq_mqtt::Packet;
use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{
    BadUserNameOrPassword, NotAuthorized, ServerUnavailable, Success, UnspecifiedError,
};
use troupemq_mqtt::packet::{RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest};

use super::{Backend, REFUSE, mqtt_3_user, user, watcher};
use crate::access::http_auth::code;
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};

#[tokio::test(flavor = "multi_thread")]
async fn each_answer_has_its_reason_code_and_only_allowed_messages_arrive() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let mut watcher = watcher(&node).await;
    for (name, topic, expected) in [
        ("ann", "allow/a", Success),
        ("ann", "204/a", Success),
        ("ann", "result=allow/a", Success),
        ("ann", "result=deny/a", NotAuthorized),
        ("ann", "deny/a", NotAuthorized),
        ("ann", "401/a", NotAuthorized),
        ("ann", "403/a", NotAuthorized),
        ("ann", "ignore/own", NotAuthorized),
        ("owner", "ignore/own", Success),
        ("owner", "ignore/other", NotAuthorized),
        ("owner", "allow/other", Success),
        ("owner", "deny/own", NotAuthorized),
        ("owner", "302/own", UnspecifiedError),
        ("owner", "400/own", NotAuthorized),
        ("owner", "404/own", NotAuthorized),
        ("owner", "429/own", UnspecifiedError),
        ("owner", "500/own", UnspecifiedError),
        ("owner", "<html>/own", UnspecifiedError),
        ("owner", "{}/own", UnspecifiedError),
        ("root", "deny/root", Success),
    ] {
        let mut client = Client::connect(node.mqtt(), &user(name).named("client")).await;
        for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
            let reason_code = client.publish(topic, b"m", qos).await;
            assert!(
                qos == AtMostOnce || reason_code == expected,
                "{name}, {topic}, {qos:?}: {reason_code:?}"
            );
            if expected == Success {
                assert_eq!(watcher.message().await.topic, topic);
            }
        }
        assert_eq!(
            client.subscribe(topic, AtMostOnce).await,
            expected,
            "{name}, {topic}"
        );
        client.disconnect().await;
    }
    assert!(
        backend
            .topics
            .requests()
            .iter()
            .all(|(_, body)| body["username"] != "root")
    );
    assert_eq!(
        node.metric("troupemq_publishes_refused_total{reason=\"authorization-unavailable\"}"),
        15.0
    );
    assert_eq!(
        node.stderr()
            .matches("client_attrs that nothing uses")
            .count(),
        1
    );

    // This SUBSCRIBE has more filters than the cache has entries.
    let mut ann = Client::connect(node.mqtt(), &user("ann")).await;
    let options = SubscriptionOptions {
        qos: AtMostOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    let levels = ["allow", "deny", "500"].repeat(20).into_iter().enumerate();
    let filters = levels
        .map(|(number, level)| SubscriptionRequest {
            filter: format!("{level}/{number}").into(),
            options,
        })
        .collect();
    let packet_id = ann.session.next_id();
    let subscribe = Subscribe {
        packet_id,
        subscription_identifier: None,
        user_properties: Vec::new(),
        filters,
    };
    ann.send(&Packet::Subscribe(Box::new(subscribe)))
        .await
        .unwrap();
    let Ok(Packet::Suback(suback)) = ann.answer(packet_id).await else {
        panic!("no SUBACK")
    };
    assert_eq!(
        suback.reason_codes,
        [Success, NotAuthorized, UnspecifiedError].repeat(20)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn users_of_another_authenticator_and_their_wills_are_asked_about() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let rbac = Rbac::new(
        &[User::password("ann", "pw", "owner")],
        &[("owner", &["+/own"])],
        "",
    );
    let http = format!(
        "<http><authorize><url>{}</url></authorize></http></authentication>",
        backend.topics.url
    );
    let more = format!(
        "<security>{}</security>",
        rbac.element().replace("</authentication>", &http)
    );
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let mut reader = Client::subscribed(
        node.mqtt(),
        &user("ann").named("reader"),
        &["allow/#", "ignore/own"],
    )
    .await;
    assert_eq!(
        code(&node, Options::v5("anonymous")).await,
        BadUserNameOrPassword
    );
    assert_eq!(
        code(
            &node,
            user("ann").named("reader").will("deny/own", "gone", 0)
        )
        .await,
        NotAuthorized
    );
    assert_eq!(
        code(
            &node,
            user("ann").named("reader").will("500/own", "gone", 0)
        )
        .await,
        ServerUnavailable
    );

    // By default a denial ends the connection, and a failure of the service does not.
    let mut ann = Client::connect(node.mqtt(), &user("ann").will("allow/will", "gone", 0)).await;
    assert_eq!(
        ann.publish("500/own", b"m", AtLeastOnce).await,
        UnspecifiedError
    );
    ann.start_publish(publish("deny/own", b"m", AtLeastOnce))
        .await
        .unwrap();
    assert_eq!(ann.closed().await, Some(NotAuthorized));
    assert_eq!(reader.line().await, "allow/will gone");
}

#[tokio::test]
async fn refuse_keeps_the_connection_when_a_role_denies_a_publish() {
    let _permit = acquire(Weight::Node);
    let users = [
        User::password("ann", "pw", "owner"),
        User::password("root", "pw", "all"),
    ];
    let rbac = Rbac::new(&users, &[("owner", &["own"]), ("all", &["#"])], "");
    let node = Node::ready(Config {
        more: format!("<security>{REFUSE}{}</security>", rbac.element()),
        ..Config::default()
    });
    let mut watcher = watcher(&node).await;
    for (options, expected) in [(user("ann"), NotAuthorized), (mqtt_3_user("ann"), Success)] {
        let mut ann = Client::connect(node.mqtt(), &options).await;
        ann.publish("other", b"denied", AtMostOnce).await;
        for qos in [AtLeastOnce, ExactlyOnce] {
            assert_eq!(ann.publish("other", b"denied", qos).await, expected);
        }
        ann.publish("own", b"allowed", AtLeastOnce).await;
        assert_eq!(watcher.text().await, "allowed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diagnosis_and_the_access_check_name_the_service() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let api = Api::of(&node);
    let mut owner = Client::connect(node.mqtt(), &user("owner")).await;
    owner.publish("deny/door", b"m", AtLeastOnce).await;
    owner.publish("500/door", b"m", AtLeastOnce).await;
    owner.subscribe("deny/#", AtLeastOnce).await;
    for (kind, topic) in [
        ("denied-publish", "deny/door"),
        ("denied-subscribe", "deny/#"),
        ("authorization-unavailable", "500/door"),
    ] {
        let find = async || {
            let diagnosis = api.json("mqtt/clients/owner/diagnosis").await;
            diagnosis["findings"]
                .as_array()?
                .iter()
                .find(|finding| finding["kind"] == kind)
                .map(ToString::to_string)
        };
        let finding = wait::until_async(kind, SOON, find).await;
        assert!(
            finding.contains("authorization service") && finding.contains(topic),
            "{finding}"
        );
    }
    for (topic, allowed, source) in [
        ("allow/a", true, "SERVICE"),
        ("deny/own", false, "SERVICE"),
        ("500/own", false, "SERVICE"),
        ("ignore/own", true, "PERMISSIONS"),
    ] {
        let (_, checked) = api
            .post(
                "access/check",
                &json!({"clientId": "owner", "topic": topic, "activity": "PUBLISH"}),
            )
            .await;
        assert!(
            checked["allowed"] == allowed && checked["source"] == source,
            "{topic}: {checked}"
        );
    }
    for arguments in [
        &["client", "why", "owner"][..],
        &["client", "check", "owner", "deny/own"],
    ] {
        let output = api.command(arguments);
        assert!(output.contains("authorization service"), "{output}");
    }
}
