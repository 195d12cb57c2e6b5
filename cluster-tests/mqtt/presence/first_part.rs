//! How a subscription begins: the state of each session, and then `$presence-sync`.

use std::net::SocketAddr;

use tokio::task::JoinSet;
use troupemq_mqtt::ProtocolVersion;
use troupemq_mqtt::QoS::{self, AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::packet::{Publish, RetainHandling};

use super::subscriber::{Subscriber, options, subscribe_together, until_sync};
use super::table::{Sessions, State, Table, sessions};
use super::{ALL, SYNC, queue_of, start};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

/// The first part on a node from `with_sessions`, for the subscriber `backend`.
const STATES: [&str; 3] = ["backend connected", "driving connected", "parked offline"];

/// A node with a connected client, a stored session and an ended one.
async fn with_sessions() -> (Node, Client) {
    let node = start(Config::default());
    Client::connect(node.mqtt(), &Options::v5("parked").persistent())
        .await
        .disconnect()
        .await;
    Client::connect(node.mqtt(), &Options::v5("gone"))
        .await
        .disconnect()
        .await;
    // Its topic would be too long, so it has no message and `$presence-sync` does not count it.
    Client::connect(node.mqtt(), &Options::v5(&"/".repeat(30_000)).persistent())
        .await
        .disconnect()
        .await;
    let driving = Client::connect(node.mqtt(), &Options::v3("driving")).await;
    let mut backend = Subscriber::start(node.mqtt(), &Options::v5("backend"), AtLeastOnce).await;
    backend
        .reach(&sessions(&[
            ("backend", true),
            ("driving", true),
            ("parked", false),
        ]))
        .await;
    (node, driving)
}

/// The sorted short forms of messages that must have RETAIN and this QoS.
#[track_caller]
fn retained(messages: &[Publish], qos: QoS) -> Vec<String> {
    assert!(
        messages
            .iter()
            .all(|message| message.retain && message.qos == qos),
        "{messages:?}"
    );
    let mut states: Vec<_> = messages
        .iter()
        .map(|message| State::parse(&message.payload).short())
        .collect();
    states.sort();
    states
}

/// The short form of a message that must not have RETAIN.
#[track_caller]
fn changed(message: &Publish) -> String {
    assert!(!message.retain, "{message:?}");
    State::parse(&message.payload).short()
}

#[tokio::test]
async fn sync_follows_the_state_of_each_session_in_any_order_of_subscribing() {
    let _permit = acquire(Weight::Node);
    let (node, _driving) = with_sessions().await;
    // With a window of one message, QoS 0 could overtake QoS 1.
    let backend = Options::v5("backend").receive_maximum(1);
    for login in [&backend, &Options::v3("backend")] {
        for (states_qos, sync_qos) in [
            (ExactlyOnce, ExactlyOnce),
            (AtLeastOnce, AtMostOnce),
            (AtMostOnce, AtLeastOnce),
        ] {
            for filters in [
                [(ALL, states_qos), (SYNC, sync_qos)],
                [(SYNC, sync_qos), ("$presence/+", states_qos)],
            ] {
                let mut client = Client::connect(node.mqtt(), login).await;
                subscribe_together(&mut client, &filters).await;
                let (messages, sync) = until_sync(&mut client).await;
                assert_eq!(
                    retained(&messages, states_qos.min(AtLeastOnce)),
                    STATES,
                    "{filters:?}"
                );
                assert_eq!((sync.qos, sync.retain), (sync_qos.min(AtLeastOnce), false));
            }
        }
    }

    let mut earlier = Client::connect(node.mqtt(), &backend).await;
    earlier.subscribe(SYNC, AtLeastOnce).await;
    earlier.nothing().await;
    earlier.subscribe(ALL, AtLeastOnce).await;
    assert_eq!(
        retained(&until_sync(&mut earlier).await.0, AtLeastOnce),
        STATES
    );

    let mut later = Client::connect(node.mqtt(), &backend).await;
    later.subscribe(ALL, AtLeastOnce).await;
    assert_eq!(
        retained(
            &[
                later.message().await,
                later.message().await,
                later.message().await
            ],
            AtLeastOnce
        ),
        STATES
    );
    later.subscribe(SYNC, AtLeastOnce).await;
    assert_eq!(later.text().await, r#"{"messages":3}"#);
    later.nothing().await;
}

#[tokio::test]
async fn filters_and_subscription_options_select_the_messages() {
    let _permit = acquire(Weight::Node);
    let (node, driving) = with_sessions().await;
    let connect = async |options: Options| Client::connect(node.mqtt(), &options).await;
    let handling = |retain_handling| options(AtLeastOnce, retain_handling);

    // One sync follows the first parts of all filters.
    let mut backend = connect(Options::v5("backend")).await;
    let filters = [
        "$presence/parked",
        "$presence/gone",
        "$presence/new",
        "$presence/driving/more",
        SYNC,
    ];
    subscribe_together(&mut backend, &filters.map(|filter| (filter, AtLeastOnce))).await;
    assert_eq!(
        retained(&until_sync(&mut backend).await.0, AtLeastOnce),
        ["parked offline"]
    );
    connect(Options::v5("other")).await.disconnect().await;
    connect(Options::v5("new")).await.disconnect().await;
    assert_eq!(changed(&backend.message().await), "new connected");
    assert_eq!(changed(&backend.message().await), "new ended");

    let mut backend = connect(Options::v5("backend")).await;
    backend
        .subscribe_as(SYNC, handling(RetainHandling::Send), Some(1))
        .await;
    // The second subscription replaces the first, and Retain Handling 0 repeats the first part.
    for (retain_handling, identifier) in [(RetainHandling::SendIfNew, 2), (RetainHandling::Send, 3)]
    {
        backend
            .subscribe_as(ALL, handling(retain_handling), Some(identifier))
            .await;
        let (messages, sync) = until_sync(&mut backend).await;
        assert_eq!(retained(&messages, AtLeastOnce), STATES);
        assert!(
            messages
                .iter()
                .all(|message| message.properties.subscription_identifiers[..] == [identifier]),
            "{messages:?}"
        );
        assert_eq!(sync.properties.subscription_identifiers[..], [1]);
    }
    backend
        .subscribe_as(ALL, options(AtMostOnce, RetainHandling::SendIfNew), Some(4))
        .await;
    driving.disconnect().await;
    let change = backend.message().await;
    assert_eq!(State::parse(&change.payload).short(), "driving ended");
    assert_eq!(
        (
            change.qos,
            change.retain,
            &change.properties.subscription_identifiers[..]
        ),
        (AtMostOnce, false, &[4][..])
    );
    backend.unsubscribe(ALL).await;

    // Retain Handling 2 gives only changes, until the session resumes.
    let stored = Options::v5("changes-only").persistent();
    let mut changes_only = connect(stored.clone()).await;
    // Each change comes right after a SUBACK, while the subscription is still starting.
    for number in 0..10 {
        let id = format!("hasty-{number}");
        let mut hasty = Client::raw(node.mqtt(), ProtocolVersion::V5)
            .await
            .expect("a socket");
        changes_only.unsubscribe(ALL).await;
        changes_only
            .subscribe_as(ALL, handling(RetainHandling::DoNotSend), None)
            .await;
        hasty.send(&Options::v5(&id).packet()).await.expect("sent");
        assert_eq!(
            changed(&changes_only.message().await),
            format!("{id} connected")
        );
        drop(hasty);
        assert_eq!(
            changed(&changes_only.message().await),
            format!("{id} ended")
        );
    }
    changes_only.disconnect().await;
    let mut resumed = Subscriber::new(connect(stored).await, Table::default());
    resumed
        .reach(&sessions(&[
            ("backend", true),
            ("changes-only", true),
            ("parked", false),
        ]))
        .await;
    backend.nothing().await;
}

fn id(number: usize) -> String {
    format!("car-{number:04}")
}

/// Resumes a stored session, adds a new one next to it, or ends it. Returns the client id, and the
/// client if it stays.
async fn change(address: SocketAddr, number: usize) -> (String, Option<Client>) {
    let options = match number % 3 {
        0 => Options::v5(&id(number)).persistent(),
        1 => Options::v5(&(id(number) + "-new")),
        _ => {
            Client::connect(address, &Options::v5(&id(number)))
                .await
                .disconnect()
                .await;
            return (id(number), None);
        }
    };
    (
        options.client_id().to_owned(),
        Some(Client::connect(address, &options).await),
    )
}

/// No session is changed in two rounds, so no later message can replace one that is missing.
#[tokio::test]
async fn a_first_part_of_thousands_of_sessions_misses_no_change_and_repeats_no_version() {
    const SESSIONS: usize = 3_000;
    const ROUNDS: usize = 25;
    /// Each round changes sessions from the whole range of ids, so before and after the
    /// subscriber's position.
    const STRIDE: usize = 125;
    let _permit = acquire(Weight::Node);
    let node = start(Config {
        mqtt: queue_of(20),
        ..Config::default()
    });
    let address = node.mqtt();
    let store = |first| async move {
        for number in (first..SESSIONS).step_by(STRIDE) {
            Client::connect(address, &Options::v5(&id(number)).persistent())
                .await
                .disconnect()
                .await;
        }
    };
    (0..STRIDE)
        .map(store)
        .collect::<JoinSet<_>>()
        .join_all()
        .await;
    let mut expected: Sessions = (0..SESSIONS).map(|number| (id(number), false)).collect();
    expected.insert("backend".to_owned(), true);

    let mut backend = Subscriber::new(
        Client::connect(address, &Options::v5("backend").receive_maximum(50)).await,
        Table::default(),
    );
    subscribe_together(
        &mut backend.client,
        &[(ALL, AtLeastOnce), (SYNC, AtLeastOnce)],
    )
    .await;
    let mut connected = Vec::new();
    for round in 0..ROUNDS {
        let changes: JoinSet<_> = (round..SESSIONS)
            .step_by(STRIDE)
            .map(|number| change(address, number))
            .collect();
        for _ in 0..SESSIONS / ROUNDS - 20 {
            let message = backend.client.message().await;
            assert!(message.retain, "{message:?}");
            backend.apply(&message);
        }
        for (id, client) in changes.join_all().await {
            expected.remove(&id);
            expected.extend(client.is_some().then_some((id, true)));
            connected.extend(client);
        }
    }
    let sync = loop {
        let message = backend.client.message().await;
        if &*message.topic == SYNC {
            break message;
        }
        backend.apply(&message);
    };
    assert_eq!(
        sync.payload,
        format!("{{\"messages\":{}}}", backend.states.len())
    );
    let remaining = (0..SESSIONS).map(id).filter(|id| expected.contains_key(id));
    let missing: Vec<_> = remaining
        .filter(|id| backend.table.version(id).is_none())
        .collect();
    assert!(missing.is_empty(), "not in the first part: {missing:?}");
    backend.reach(&expected).await;
    backend.client.nothing().await;
}
