//! What the service receives.

use serde_json::json;
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{NotAuthorized, Success};

use super::{Backend, user, watcher};
use crate::admin::monitoring::metrics::read;
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

#[tokio::test(flavor = "multi_thread")]
async fn requests_have_the_default_members_and_the_configured_headers_and_fields() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let http = "<header><name>x-internal-token</name><value>${TOKEN}</value></header>\
                <field><name>clientId</name><value>${{clientid}}</value></field>";
    let authorize = "<field><name>path</name><value>${{attr.team}}:${{topic}}</value></field>\
                     <field><name>cn</name><value>${{cert_common_name}}</value></field>";
    let with_line_breaks = "<security><utf8-validation><enabled>false</enabled></utf8-validation>";
    let more = backend
        .sections(http, authorize)
        .replace("<security>", with_line_breaks);
    let mut node = Node::new(Config {
        more,
        ..Config::default()
    });
    node.env.push(("TOKEN".to_owned(), "s3cret".to_owned()));
    node.start();
    let mut watcher = watcher(&node).await;
    let mut ann = Client::connect(node.mqtt(), &user("ann").named("c\"1")).await;
    let (head, body) = backend.logins.requests().pop().unwrap();
    assert!(head.contains("x-internal-token: s3cret\r\n"), "{head}");
    assert_eq!(
        [&body["clientId"], &body["clientid"], &body["password"]],
        ["c\"1", "c\"1", "pw"]
    );

    let assert_request = |action: &str, topic: &str, qos: &str, retain: &str| {
        let (head, body) = backend.topics.requests().pop().unwrap();
        assert!(
            head.starts_with("POST /auth ") && head.contains("x-internal-token: s3cret\r\n"),
            "{head}"
        );
        let expected = json!({
            "clientid": "c\"1", "username": "ann", "peerhost": "127.0.0.1", "listener": "tcp-listener-0",
            "topic": topic, "action": action, "qos": qos, "retain": retain, "path": format!("acme:{topic}"), "cn": "",
        });
        assert_eq!(body, expected);
    };
    ann.subscribe("$share/pool/allow/jobs/+", ExactlyOnce).await;
    assert_request("subscribe", "allow/jobs/+", "2", "false");
    for topic in [
        "allow/\",\"username\":\"root",
        "allow/${TOKEN}/${{username}}",
        "allow/a\r\nb\\n",
        "allow/é&a=%20",
    ] {
        assert_eq!(
            ann.publish_retained(topic, b"m", AtLeastOnce).await,
            Success
        );
        assert_request("publish", topic, "1", "true");
        assert_eq!(watcher.message().await.topic, topic);
    }

    // An empty topic stands for the last one with the same Topic Alias, even if that one was
    // denied.
    for (topic, expected) in [("allow/aliased", Success), ("deny/aliased", NotAuthorized)] {
        for (written, qos) in [(topic, AtLeastOnce), ("", AtLeastOnce), ("", ExactlyOnce)] {
            let mut packet = publish(written, b"m", qos);
            packet.properties.topic_alias = Some(1);
            assert_eq!(
                ann.try_publish(packet).await,
                Ok(expected),
                "{written:?} for {topic}"
            );
        }
        assert_request("publish", topic, "2", "false");
    }
    let output = node.config_check().stdout + &node.stderr();
    assert!(
        output.contains(&backend.topics.url.replace("/auth", "/***")) && !output.contains("s3cret"),
        "{output}"
    );
    assert!(
        !output.contains("client_attrs"),
        "a field uses the attribute: {output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_sees_the_topics_and_the_client_id_that_a_tenant_sent() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let listener_options = "<mount-point>${{attr.team}}/</mount-point>".to_owned();
    let mut config = Config {
        listener_options,
        more: backend.sections("", ""),
        ..Config::default()
    };
    crate::access::users::allow_without_prefix(&mut config, &["root"]);
    let node = Node::ready(config);
    let options = user("ann").persistent().will("allow/door", "gone", 0);
    Client::subscribed(node.mqtt(), &options, &["$share/pool/allow/door"])
        .await
        .disconnect()
        .await;
    let mut watcher = watcher(&node).await;
    let mut ann = Client::connect(node.mqtt(), &options).await;
    let asked_again = Api::of(&node).delete("access/cache?mountPoint=acme/").await;
    assert_eq!(
        asked_again,
        (200, json!({"connections": 1, "withdrawnSubscriptions": 0}))
    );
    ann.publish("allow/door", b"open", AtLeastOnce).await;
    assert_eq!(
        [ann.line().await, watcher.line().await],
        ["allow/door open", "acme/allow/door open"]
    );
    for (_, body) in backend.topics.requests() {
        assert_eq!([&body["clientid"], &body["topic"]], ["ann", "allow/door"]);
    }
}

#[test]
fn the_configuration_in_the_guide_for_emqx_is_valid() {
    let page = read("docs/from-emqx.md");
    let home = tempfile::tempdir().unwrap();
    let (config, _) = page
        .split_once("```xml\n")
        .and_then(|(_, rest)| rest.split_once("```"))
        .expect("an example");
    std::fs::write(home.path().join("config.xml"), config).unwrap();
    let mut node = Node::within(home.path(), "node", Config::default());
    node.env.push(("TOKEN".to_owned(), "s3cret".to_owned()));
    let checked = node.config_check();
    assert_eq!(checked.code, Some(0), "{checked:?}");
}
