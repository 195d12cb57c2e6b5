//! Permissions that the service withdraws.

use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{NotAuthorized, Success};

use super::{Backend, LONG_TIMEOUT, user, watcher};
use crate::admin::rest::api::{self, Api, OPERATOR_TOKEN, VIEWER_TOKEN};
use crate::harness::client::{Client, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const FILTERS: &[&str] = &["allow/kept", "allow/secret", "$share/pool/allow/jobs"];
const WITHDRAWN: &[&str] = &["allow/secret", "allow/jobs", "allow/commands"];

async fn publish_to_each_filter(publisher: &mut Client, payload: &str) {
    for topic in ["allow/secret", "allow/jobs", "allow/kept"] {
        publisher
            .publish(topic, payload.as_bytes(), AtLeastOnce)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_permission_is_withdrawn_from_clients_that_are_offline_or_on_other_nodes() {
    let backend = Backend::start().await;
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = backend.sections("", "")
    });
    let api = Api::of(&trio.nodes[0]);
    let mut root = Client::connect(trio.mqtt(0), &user("root")).await;
    let sleeper = user("ann").named("sleeper").persistent();
    let mut leaving =
        Client::subscribed(trio.mqtt(1), &sleeper.clone().manual_ack(), FILTERS).await;
    root.publish("allow/secret", b"in flight", AtLeastOnce)
        .await;
    leaving.message().await;
    leaving.disconnect().await;
    let mut anns = Vec::new();
    for (node, options) in [
        (1, user("ann").named("clean")),
        (2, user("ann").named("stored").persistent()),
    ] {
        let mut ann = Client::subscribed(trio.mqtt(node), &options, FILTERS).await;
        assert!(
            !ann.publish("allow/commands", b"m", AtLeastOnce)
                .await
                .is_error()
        );
        anns.push(ann);
    }
    let mut bob = Client::subscribed(trio.mqtt(2), &user("bob"), &FILTERS[..2]).await;

    backend.topics.always(500, "");
    assert_eq!(api.delete("access/cache?clientId=stored").await.0, 503);
    assert_eq!(api.all("mqtt/clients/stored/subscriptions").await.len(), 3);
    backend.deny(&[]);
    assert_eq!(
        api.delete("access/cache?clientId=stored").await,
        (200, json!({"connections": 1, "withdrawnSubscriptions": 0}))
    );

    backend.deny(WITHDRAWN);
    assert_eq!(
        api.delete("access/cache?username=ann").await,
        (200, json!({"connections": 2, "withdrawnSubscriptions": 4}))
    );
    publish_to_each_filter(&mut root, "first").await;
    assert_eq!(
        [bob.line().await, bob.line().await],
        ["allow/secret first", "allow/kept first"]
    );
    api.command(&["client", "reauthorize", "bob"]);
    anns.push(Client::connect(trio.mqtt(2), &sleeper).await);
    publish_to_each_filter(&mut root, "second").await;
    assert_eq!(bob.line().await, "allow/kept second");
    for (ann, id) in anns.iter_mut().zip(["clean", "stored", "sleeper"]) {
        assert_eq!(
            [ann.line().await, ann.line().await],
            ["allow/kept first", "allow/kept second"],
            "{id}"
        );
        assert_eq!(
            ann.publish("allow/commands", b"m", AtLeastOnce).await,
            NotAuthorized
        );
        let subscriptions = Api::of(&trio.nodes[if id == "clean" { 1 } else { 2 }])
            .all(&format!("mqtt/clients/{id}/subscriptions"))
            .await;
        assert_eq!(subscriptions.len(), 1, "{id}: {subscriptions:?}");
    }

    trio.nodes[2].kill();
    wait::until_async(
        "the cluster no longer counts on the killed node",
        SOON,
        async || {
            let (status, body) = api.delete("access/cache?username=ann").await;
            assert!(
                status == 200 && body["connections"] == 1 || status == 503,
                "{status} {body}"
            );
            (status == 200).then_some(())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_covers_queued_messages_wills_and_answers_that_are_on_their_way() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let more = backend
        .sections("", LONG_TIMEOUT)
        .replace(&api::xml(""), &api::xml(&api::auth("anns-password")));
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let api = Api::of(&node).with_token(OPERATOR_TOKEN);
    assert_eq!(
        api.with_token(VIEWER_TOKEN)
            .delete("access/cache?username=ann")
            .await
            .0,
        403
    );
    assert_eq!(api.delete("access/cache?username=").await.0, 400);
    let with_will =
        Client::connect(node.mqtt(), &user("bob").will("allow/commands", "will", 0)).await;
    let slow = user("bob")
        .named("slow")
        .persistent()
        .manual_ack()
        .receive_maximum(1);
    let mut slow = Client::subscribed(node.mqtt(), &slow, FILTERS).await;
    let mut root = Client::connect(node.mqtt(), &user("root").named("publisher")).await;
    root.publish("allow/kept", b"in flight", AtLeastOnce).await;
    let in_flight = slow.message().await;
    publish_to_each_filter(&mut root, "queued").await;

    let mut watcher = watcher(&node).await;
    let mut ann = Client::connect(node.mqtt(), &user("ann")).await;
    backend.topics.hold(true);
    let id = ann
        .start_publish(publish("allow/commands", b"m", AtLeastOnce))
        .await
        .unwrap()
        .unwrap();
    backend.wait_for_held(1).await;
    backend.deny(WITHDRAWN);
    assert_eq!(api.delete("access/cache?username=ann").await.0, 200);
    backend.topics.hold(false);
    assert_eq!(ann.acknowledgement(id).await, Ok(NotAuthorized));
    assert_eq!(
        ann.publish("allow/commands", b"m", AtLeastOnce).await,
        NotAuthorized
    );

    api.command(&["client", "reauthorize", "--username", "bob"]);
    with_will.reset();
    slow.puback(&in_flight).await;
    assert_eq!(slow.line().await, "allow/kept queued");
    watcher.nothing().await;

    // A cached denial is discarded too.
    backend.deny(&[]);
    api.command(&["client", "reauthorize", "--all"]);
    assert_eq!(
        ann.publish("allow/commands", b"m", AtLeastOnce).await,
        Success
    );

    // So is the cached login of a former superuser.
    backend.logins.respond(|_| (204, String::new()));
    let mut demoted = Client::connect(node.mqtt(), &user("root").named("publisher")).await;
    assert_eq!(
        demoted.publish("deny/a", b"m", AtLeastOnce).await,
        NotAuthorized
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_whose_subscription_has_ended_is_resent_only_if_its_topic_is_allowed() {
    let _permit = acquire(Weight::Node);
    let backend = Backend::start().await;
    let node = backend.node("");
    let mut ann = Client::subscribed(
        node.mqtt(),
        &user("ann").persistent().manual_ack(),
        &["allow/#"],
    )
    .await;
    publish_to_each_filter(&mut watcher(&node).await, "in flight").await;
    for _ in FILTERS {
        ann.message().await;
    }
    ann.unsubscribe("allow/#").await;
    ann.disconnect().await;
    backend.deny(WITHDRAWN);
    assert_eq!(
        Client::connect(node.mqtt(), &user("ann").persistent())
            .await
            .line()
            .await,
        "allow/kept in flight"
    );
    assert_eq!(backend.requests_about("allow/kept"), 1);
}
