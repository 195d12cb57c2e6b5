//! Tests of add-on topics in a cluster: each event reaches each subscriber once, on any node, and
//! is counted once. `mqtt::expiry::failover` adds node failures.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::process::Signal;
use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::several_shards;
use crate::harness::kit::queue_full_at;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON, events, wait};
use crate::mqtt::addons::counters::{Counters, moves};

/// Enough sessions for every shard to have some.
const SLEEPERS: usize = 18;
/// The size limit of every queue.
const QUEUE_SIZE: usize = 40;

/// The number of reports per add-on topic and reported client.
type Told = BTreeMap<(String, String), usize>;

async fn told(watcher: &mut Client, property: &str, wanted: usize) -> Told {
    let mut told = Told::new();
    while told.len() < wanted {
        let message = watcher
            .try_message(SOON)
            .await
            .unwrap_or_else(|gone| panic!("{} of {wanted} came: {gone:?}", told.len()));
        let client = user_property(&message, property)
            .unwrap_or_default()
            .to_owned();
        *told.entry((message.topic.to_string(), client)).or_default() += 1;
    }
    while let Ok(message) = watcher.try_message(QUIET).await {
        let client = user_property(&message, property)
            .unwrap_or_default()
            .to_owned();
        *told.entry((message.topic.to_string(), client)).or_default() += 1;
    }
    told
}

async fn watch(trio: &Trio, filter: &str) -> [Client; 2] {
    let mut persistent = Client::connect(
        trio.mqtt(1),
        &Options::v5("persistent-watcher").persistent(),
    )
    .await;
    persistent.subscribe(filter, QoS::AtLeastOnce).await;
    let mut clean = Client::connect(trio.mqtt(2), &Options::v5("clean-watcher")).await;
    clean.subscribe(filter, QoS::AtLeastOnce).await;
    [persistent, clean]
}

/// Creates offline sessions that subscribe to the filter, on all three nodes.
async fn sleepers(trio: &Trio, filter: &str) -> Vec<String> {
    let ids: Vec<String> = (0..SLEEPERS).map(|n| format!("sleeper-{n}")).collect();
    for (index, id) in ids.iter().enumerate() {
        let mut client = Client::connect(trio.mqtt(index % 3), &Options::v5(id).persistent()).await;
        client.subscribe(filter, QoS::AtLeastOnce).await;
        client.disconnect().await;
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_all_nodes_are_reported_once_to_watchers_at_all_nodes_and_counted_once() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = queue_full_at(QUEUE_SIZE);
    });
    let ids = sleepers(&trio, "brief/+").await;
    let mut heard = Client::connect(trio.mqtt(0), &Options::v5("hears of clients")).await;
    heard.subscribe(events::FILTER, QoS::AtMostOnce).await;
    let mut publishers = Vec::new();
    for index in 0..3 {
        publishers.push(
            Client::connect(
                trio.mqtt(index),
                &Options::v5(&format!("publisher-{index}")).persistent(),
            )
            .await,
        );
    }
    let mut watchers = watch(&trio, "$dead/nobody/#").await;
    let nodes: Vec<_> = trio.nodes.iter().collect();
    let mut counters = Counters::of(&nodes);

    for (index, publisher) in publishers.iter_mut().enumerate() {
        for qos in [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce] {
            publisher
                .publish(&format!("nobody/{index}/{}", qos as u8), b"", qos)
                .await;
        }
    }
    let all = (0..3).flat_map(|index| {
        (0..3).map(move |qos| {
            (
                format!("$dead/nobody/{index}/{qos}"),
                format!("publisher-{index}"),
            )
        })
    });
    let wanted: Told = all.map(|dead| (dead, 1)).collect();
    for watcher in &mut watchers {
        assert_eq!(told(watcher, "hmq-dead-client", wanted.len()).await, wanted);
    }
    counters.moved(
        "nine dead messages",
        &moves(&[("dead.count", 9), ("dead.topic.enqueued.count", 18)]),
    );

    for watcher in &mut watchers {
        watcher.unsubscribe("$dead/nobody/#").await;
        watcher
            .subscribe("$expired/brief/#", QoS::AtLeastOnce)
            .await;
    }
    let mut packet = publish("brief/1", b"x", QoS::AtLeastOnce);
    packet.properties.message_expiry_interval = Some(1);
    publishers[0]
        .try_publish(packet)
        .await
        .expect("acknowledged");
    let once_each = |topic: &str| {
        ids.iter()
            .map(|id| ((topic.to_owned(), id.clone()), 1))
            .collect::<Told>()
    };
    for watcher in &mut watchers {
        assert_eq!(
            told(watcher, "hmq-exp-client", SLEEPERS).await,
            once_each("$expired/brief/1")
        );
    }
    let each = i64::try_from(SLEEPERS).expect("a small number");
    let expected = moves(&[
        ("expired-messages", each),
        ("expired.topic.enqueued.count", 2 * each),
    ]);
    counters.moved("a message that expires for all sleepers", &expected);

    for watcher in &mut watchers {
        watcher.unsubscribe("$expired/brief/#").await;
        watcher
            .subscribe("$dropped/brief/#", QoS::AtLeastOnce)
            .await;
    }
    for n in 0..=QUEUE_SIZE {
        publishers[n % 3]
            .publish(&format!("brief/{n}"), b"x", QoS::AtLeastOnce)
            .await;
    }
    for watcher in &mut watchers {
        assert_eq!(
            told(watcher, "hmq-drop-client", SLEEPERS).await,
            once_each(&format!("$dropped/brief/{QUEUE_SIZE}"))
        );
    }
    let expected = moves(&[
        ("dropped.count", each),
        ("dropped.topic.message-created.client.count", each),
        ("dropped.topic.enqueued.count", 2 * each),
    ]);
    counters.moved("a message for the full queues of all sleepers", &expected);

    for publisher in publishers {
        publisher.disconnect().await;
    }
    counters.moved(
        "three clients go",
        &moves(&[("client-lifecycle-topic.published.count", 3)]),
    );
    messages_to_a_killed_node_are_reported_as_dropped(&mut trio).await;
}

/// Clients connect and disconnect while the leadership of every shard rotates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_are_reported_and_counted_once_while_leadership_is_handed_over() {
    let trio = Trio::ready_with(Weight::Cluster, several_shards);
    let nodes: Vec<_> = trio.nodes.iter().collect();
    let counted = |name: &str| nodes.iter().map(|node| node.metric(name)).sum::<f64>();
    let published = || counted("com_hivemq_messages_client_lifecycle_topic_published_count");
    let wait_counted = |what: &str, events: usize| {
        wait::until(what, SOON, || (published() >= events as f64).then_some(()));
        std::thread::sleep(QUIET);
        assert_eq!(published(), events as f64, "{what}");
    };

    let unheard = visit_while_leadership_goes_round(&trio, "unheard").await;
    wait_counted("events that nobody hears are counted", 2 * unheard);

    let mut watcher = Client::connect(trio.mqtt(1), &Options::v5("watcher").persistent()).await;
    watcher.subscribe(events::FILTER, QoS::AtLeastOnce).await;
    let heard = visit_while_leadership_goes_round(&trio, "heard").await;
    let mut told: BTreeMap<String, usize> = BTreeMap::new();
    for _ in 0..2 * heard {
        *told
            .entry(
                watcher
                    .try_message(SOON)
                    .await
                    .expect("an event")
                    .topic
                    .to_string(),
            )
            .or_default() += 1;
    }
    assert!(
        watcher.try_message(QUIET).await.is_err(),
        "there are more events than two for each visitor"
    );
    assert!(
        told.len() == heard && told.values().all(|events| *events == 2),
        "{told:?}"
    );
    wait_counted(
        "events that go through the outboxes are counted",
        2 * (unheard + heard) + 1,
    );
}

/// Returns the number of clients.
async fn visit_while_leadership_goes_round(trio: &Trio, name: &'static str) -> usize {
    const VISITS_MAX: usize = 480;
    let addresses = trio.all_mqtt();
    let (going_round, over) = tokio::sync::oneshot::channel::<()>();
    let visits = tokio::spawn(async move {
        let mut visits = 0;
        while !going_round.is_closed() && visits < VISITS_MAX {
            Client::connect(
                addresses[visits % 3],
                &Options::v5(&format!("{name}-{visits}")),
            )
            .await
            .disconnect()
            .await;
            visits += 1;
        }
        visits
    });
    for to in ["node2", "node3", "node1"] {
        for group in ["0", "1", "2"] {
            // A node that joined after bootstrap is not a voter at first.
            let moved = || {
                trio.nodes[0]
                    .admin(&["transfer-leadership", "--to", to, "--group", group])
                    .code
                    == Some(0)
            };
            wait::until(&format!("{to} leads group {group}"), SOON, || {
                moved().then_some(())
            });
        }
    }
    drop(over);
    visits.await.expect("the visits")
}

/// Live messages for clients of a killed node are reported as internal errors until the cluster
/// detects the death. For QoS 0 on a shared subscription, the report names the chosen member.
async fn messages_to_a_killed_node_are_reported_as_dropped(trio: &mut Trio) {
    let mut clean = Client::connect(trio.mqtt(1), &Options::v5("watcher of losses")).await;
    clean.subscribe("$dropped/live/#", QoS::AtMostOnce).await;
    let mut lost = Vec::new();
    for (id, filter) in [("lost", "live/+"), ("member", "$share/g/live/+")] {
        let mut client = Client::connect(trio.mqtt(0), &Options::v5(id)).await;
        client.subscribe(filter, QoS::AtMostOnce).await;
        lost.push(client);
    }
    let mut publisher = Client::connect(trio.mqtt(1), &Options::v5("live")).await;
    // Two nodes would agree on the death within 50 ms. A single one keeps serving until its lease
    // ends.
    trio.nodes[2].signal(Signal::STOP);
    trio.nodes[0].kill();
    let mut told = BTreeMap::new();
    let began = std::time::Instant::now();
    while told.len() < 2 {
        assert!(
            began.elapsed() < SOON,
            "of what is lost no more is told than {told:?}"
        );
        publisher.publish("live/1", b"x", QoS::AtMostOnce).await;
        while let Ok(message) = clean.try_message(Duration::from_millis(1)).await {
            let value = |name: &str| user_property(&message, name).unwrap_or("none").to_owned();
            assert_eq!(
                (&*message.topic, &*message.payload),
                ("$dropped/live/1", &b"x"[..])
            );
            assert_eq!(value("hmq-drop-reason"), "Node Lost");
            told.insert(
                value("hmq-drop-client"),
                (
                    value("hmq-drop-origin"),
                    value("hmq-drop-shared-subscription"),
                ),
            );
        }
    }
    let of = |origin: &str, shared: &str| (origin.to_owned(), shared.to_owned());
    assert_eq!(told["lost"], of("client", "none"));
    assert_eq!(told["member"], of("shared subscription", "$share/g/live/+"));
}
