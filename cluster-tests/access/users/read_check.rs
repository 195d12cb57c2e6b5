//! A message reaches only a connection that may read its topic, whoever has queued it.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::{enable_with, login, node, put_role, put_user};
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::Config;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};
use crate::integrations::kubemq::{self, grammar_address};

const SECRET: &str = "a secret that has at least 32 bytes";
const REMOVED: &str = "troupemq_messages_removed_total{reason=\"permission-withdrawn\"}";
/// Every user may read it.
const COMMON: &str = "events/common";
const PRIVATE: [&str; 3] = ["events/a", "events/b", "events/c"];

/// The users `a` and `b` of the file may read the topics with their names. The node also has tokens
/// and a listener with KubeMQ's grammar.
fn start(has_built_in: bool) -> (Node, Rbac) {
    let users = [
        User::password("a", "pw", "own"),
        User::password("b", "pw", "own"),
        User::password("backend", "pw", "all"),
    ];
    let files = Rbac::new(
        &users,
        &[
            ("own", &["events/${{username}}", COMMON]),
            ("all", &["#", "$dropped/#"]),
        ],
        "",
    );
    let folder = format!(
        "<file-rbac><folder>{}</folder></file-rbac>",
        files.path().display()
    );
    let mut config = Config::default();
    enable_with(
        &mut config,
        &format!(
            "{folder}<jwt><secret>{SECRET}</secret><allow-any-audience>true</allow-any-audience></jwt>"
        ),
    );
    if !has_built_in {
        config.more = config.more.replace("<built-in/>", "");
    }
    super::share_sessions(&mut config);
    kubemq::enable(&mut config, "", "");
    (Node::ready(config), files)
}

#[tokio::test]
async fn the_messages_of_another_user_are_dropped_and_reported_on_any_later_connection() {
    let _permit = acquire(Weight::Node);
    let (node, _files) = start(false);
    let api = Api::of(&node);
    let car = |user: &str| login(user).named("car").persistent();
    let mut backend = Client::connect(node.mqtt(), &login("backend")).await;
    backend.subscribe("$dropped/#", AtLeastOnce).await;
    let mut owner = Client::connect(node.mqtt(), &car("a")).await;
    for filter in [COMMON, "events/a"] {
        owner.subscribe(filter, AtLeastOnce).await;
    }
    owner.disconnect().await;
    for (topic, text) in [
        (COMMON, "first"),
        ("events/a", "1"),
        ("events/a", "2"),
        (COMMON, "last"),
    ] {
        backend.publish(topic, text.as_bytes(), AtLeastOnce).await;
    }
    // This connection removes the subscription, and never gets as far as its messages.
    let mut first = Client::connect(node.mqtt(), &car("b").receive_maximum(1).manual_ack()).await;
    assert_eq!(first.text().await, "first");
    first.reset();
    let mut second = Client::connect(node.mqtt(), &car("b")).await;
    assert_eq!(
        [second.text().await, second.text().await],
        ["first", "last"]
    );

    for text in ["1", "2"] {
        let report = backend.message().await;
        assert_eq!(
            (&*report.topic, &*report.payload),
            ("$dropped/events/a", text.as_bytes())
        );
        assert_eq!(
            user_property(&report, "hmq-drop-reason"),
            Some("Permission Withdrawn")
        );
    }
    wait::until("both are counted", SOON, || {
        (node.metric(REMOVED) == 2.0).then_some(())
    });
    let listed = api.json("mqtt/undelivered").await["items"].to_string();
    assert!(
        listed.contains("Permission Withdrawn") && !listed.contains("Extension Prevented"),
        "{listed}"
    );
    let findings = api.json("mqtt/clients/car/diagnosis").await["findings"].to_string();
    assert!(findings.contains("no permission to read"), "{findings}");
}

#[tokio::test]
async fn a_waiting_copy_of_an_event_is_checked_by_its_canonical_topic() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|config| kubemq::enable(config, "", ""));
    put_role(&api, "all", &["#"]).await;
    put_role(&api, "reader", &["events/a/#", COMMON]).await;
    put_user(&api, "backend", "all").await;
    put_user(&api, "reader", "reader").await;
    let mut backend = Client::connect(node.mqtt(), &login("backend")).await;
    let mut reader = Client::connect(
        grammar_address(&node),
        &login("reader").receive_maximum(1).manual_ack(),
    )
    .await;
    for filter in ["a/#", "a/x", COMMON] {
        assert!(
            !reader.subscribe(filter, AtLeastOnce).await.is_error(),
            "{filter}"
        );
    }
    // Each message has two copies, and the second waits for the PUBACK of the first.
    for text in ["allowed", "withdrawn"] {
        backend
            .publish("events/a/x", text.as_bytes(), AtLeastOnce)
            .await;
    }
    for _ in 0..2 {
        let copy = reader.message().await;
        assert_eq!((&*copy.topic, &*copy.payload), ("a/x", &b"allowed"[..]));
        reader.puback(&copy).await;
    }
    let sent = reader.message().await;
    put_role(&api, "reader", &["a/#", COMMON]).await;
    let is_narrowed =
        async || (api.all("mqtt/clients/reader/subscriptions").await.len() == 1).then_some(());
    wait::until_async("the client has its new permissions", SOON, is_narrowed).await;
    reader.puback(&sent).await;
    backend.publish(COMMON, b"next", AtLeastOnce).await;
    assert_eq!(reader.text().await, "next");
}

/// A linear congruential generator, so that a seed names a sequence.
pub(crate) struct Dice(pub u64);

impl Dice {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    /// Some of the private topics, and the common one.
    fn topics(&mut self) -> Vec<&'static str> {
        PRIVATE
            .into_iter()
            .filter(|_| self.below(2) == 0)
            .chain([COMMON])
            .collect()
    }
}

/// A login of a random authenticator, and the topics that it may read.
async fn any_user(dice: &mut Dice, api: &Api, has_built_in: bool) -> (Options, Vec<&'static str>) {
    match dice.below(4) {
        0 => (login("a"), vec!["events/a", COMMON]),
        1 => (login("b"), vec!["events/b", COMMON]),
        2 if has_built_in => {
            let topics = dice.topics();
            put_role(api, "changing", &topics).await;
            (login("built-in"), topics)
        }
        _ => {
            let topics = dice.topics();
            let permissions: Value = topics
                .iter()
                .map(|topic| json!({ "topic": topic }))
                .collect();
            (
                login("t").password(&hs256(
                    SECRET,
                    &json!({"sub": "t", "exp": in_s(600), "permissions": permissions}),
                )),
                topics,
            )
        }
    }
}

/// Users of several authenticators resume one session on both listeners. They subscribe to what
/// they may, and leave messages behind. No connection gets a forbidden message, and no message that
/// all may read is lost.
async fn run_random_sequence(has_built_in: bool) {
    const STEPS: usize = 60;
    let _permit = acquire(Weight::Node);
    let seed = std::env::var("TROUPEMQ_FAULTS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut dice = Dice(seed);
    let (mut node, _files) = start(has_built_in);
    if has_built_in {
        put_role(&Api::of(&node), "changing", &[COMMON]).await;
        put_user(&Api::of(&node), "built-in", "changing").await;
    }
    let mut owed = BTreeSet::new();
    let mut withheld = 0.0;
    for step in 0..STEPS {
        if step % 25 == 24 {
            withheld += node.metric(REMOVED);
            node.kill();
            node.start();
        }
        let api = Api::of(&node);
        let is_plain = dice.below(3) > 0;
        let (user, readable) = any_user(&mut dice, &api, has_built_in).await;
        let options = user
            .named("car")
            .persistent()
            .manual_ack()
            .receive_maximum([1, 2, 20][dice.below(3)]);
        let mut car = Client::connect(
            if is_plain {
                node.mqtt()
            } else {
                grammar_address(&node)
            },
            &options,
        )
        .await;
        for topic in &readable {
            let is_shared = is_plain && *topic != COMMON && dice.below(3) == 0;
            let filter = if is_shared {
                format!("$share/g/{topic}")
            } else {
                (*topic).to_owned()
            };
            assert!(
                !car.subscribe(&filter, AtLeastOnce).await.is_error(),
                "seed {seed}, step {step}: {filter}"
            );
        }
        let mut backend = Client::connect(node.mqtt(), &login("backend")).await;
        let marker = step.to_string();
        backend
            .publish(COMMON, marker.as_bytes(), AtLeastOnce)
            .await;
        owed.insert(marker.clone());
        // The connection reads its whole queue, or stops after the first message.
        let reads_all = step + 1 == STEPS || dice.below(2) == 0;
        loop {
            let message = car.message().await;
            assert!(
                readable.contains(&&*message.topic),
                "seed {seed}, step {step}: got {} with {readable:?}",
                message.topic
            );
            if !reads_all {
                break;
            }
            car.puback(&message).await;
            owed.remove(str::from_utf8(&message.payload).unwrap());
            if *message.payload == *marker.as_bytes() {
                break;
            }
        }
        car.reset();
        for topic in PRIVATE {
            backend.publish(topic, b"private", AtLeastOnce).await;
        }
        if dice.below(4) == 0 {
            // The session need not have this subscription.
            api.delete(&format!(
                "mqtt/clients/car/subscriptions?topicFilter={}",
                PRIVATE[dice.below(3)]
            ))
            .await;
        }
    }
    assert_eq!(owed, BTreeSet::new(), "seed {seed}");
    assert!(withheld > 0.0, "seed {seed} has queued nothing forbidden");
}

#[tokio::test]
async fn no_sequence_of_users_changes_and_restarts_delivers_a_forbidden_message() {
    run_random_sequence(true).await;
}

#[tokio::test]
async fn no_sequence_delivers_a_forbidden_message_without_built_in_users() {
    run_random_sequence(false).await;
}
