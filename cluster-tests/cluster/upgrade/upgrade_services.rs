//! The data that node protocol 6 adds: the queues of connectors, and KubeMQ's stores and queues.

use std::ops::Range;
use std::process::Command;

use troupemq_mqtt::QoS;

use super::{six_shards, start_from};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::script::{self, Running, python};
use crate::harness::trio::Trio;
use crate::harness::{SOON, repository, wait};
use crate::integrations::kubemq;
use crate::integrations::mongodb::numbers;
use crate::integrations::webhook::receiver::Receiver;

const MESSAGES: u32 = 10;
const EVENTS: &str = "kubemq/channels/events_store/log/messages";

/// Reads the store `log` as a member of a group, and creates a file at its first event.
const GROUP_MEMBER: &str = "
import pathlib, sys
from kit import Case, pb
request = pb.Subscribe(ClientID='member', Channel='log', Group='readers', SubscribeTypeData=2, EventsStoreTypeData=2)
case = Case()
for event in case.stub().SubscribeToEvents(request):
    pathlib.Path(sys.argv[1]).touch()
";

/// Adds a webhook, the REST API, and KubeMQ's patterns with stores that keep their events for ever.
pub(super) fn enable(config: &mut Config, receiver: &Receiver) {
    kubemq::enable(
        config,
        "<store><max-age-seconds>0</max-age-seconds></store>",
        "",
    );
    api::enable(config);
    let url = receiver.url();
    config.more += &format!(
        "<webhooks><webhook><name>hook</name><url>{url}</url><topic>hook/#</topic></webhook></webhooks>"
    );
}

async fn connect(node: &Node, options: &Options) -> Client {
    Client::connect(kubemq::grammar_address(node), options).await
}

async fn fill(node: &Node, range: Range<u32>) {
    let mut plain = Client::connect(node.mqtt(), &Options::v5("plain")).await;
    let mut patterns = connect(node, &Options::v5("patterns")).await;
    for number in numbers(range) {
        plain
            .publish("hook/a", number.as_bytes(), QoS::AtLeastOnce)
            .await;
        for topic in ["queues/jobs", "store/log"] {
            let mut message = publish(topic, number.as_bytes(), QoS::AtLeastOnce);
            message.properties.user_properties = vec![("tag".into(), number.as_str().into())];
            assert!(!patterns.try_publish(message).await.unwrap().is_error());
        }
    }
}

pub(super) async fn fill_first_half(trio: &Trio) {
    fill(&trio.nodes[0], 0..MESSAGES / 2).await;
}

pub(super) async fn fill_second_half(trio: &Trio) {
    fill(&trio.nodes[1], MESSAGES / 2..MESSAGES).await;
    connect(&trio.nodes[1], &Options::v5("patterns"))
        .await
        .publish("queues/leased", b"leased", QoS::AtLeastOnce)
        .await;
}

/// Receives the message of the queue `leased`, and does not acknowledge it.
pub(super) async fn lease(trio: &Trio) -> Client {
    let mut holder = connect(&trio.nodes[1], &Options::v5("holder").manual_ack()).await;
    holder
        .subscribe("$share/g/queues/leased", QoS::AtLeastOnce)
        .await;
    assert_eq!(holder.text().await, "leased");
    holder
}

/// Gives the store a group. Only gRPC has those.
pub(super) fn join_store_group(trio: &Trio) -> Running {
    let joined = trio.nodes[0].data().join("../joined");
    let mut command = Command::new(python());
    command
        .current_dir(repository().join("cluster-tests/integrations/kubemq/clients"))
        .args(["-B", "-c", GROUP_MEMBER])
        .arg(&joined);
    let member = script::start(kubemq::with_addresses(&mut command, &trio.nodes));
    wait::until("the group's member has an event", 3 * SOON, || {
        joined.exists().then_some(())
    });
    member
}

/// Everything that was filled in is there, in order. Consumes the queues.
pub(super) async fn served(trio: &Trio, receiver: &Receiver) {
    let expected = numbers(0..MESSAGES);
    assert_eq!(
        receiver.payloads(expected.len())[..expected.len()],
        expected
    );

    let mut worker = connect(&trio.nodes[2], &Options::v5("job-worker")).await;
    worker
        .subscribe("$share/g/queues/jobs", QoS::AtLeastOnce)
        .await;
    for number in &expected {
        let job = worker.message().await;
        assert_eq!(
            (&*job.payload, user_property(&job, "tag")),
            (number.as_bytes(), Some(number.as_str()))
        );
    }
    worker
        .subscribe("$share/g/queues/leased", QoS::AtLeastOnce)
        .await;
    assert_eq!(worker.text().await, "leased");
    worker.nothing().await;

    worker
        .publish(
            "store/log",
            MESSAGES.to_string().as_bytes(),
            QoS::AtLeastOnce,
        )
        .await;
    let api = Api::of(&trio.nodes[2]);
    assert_eq!(api.texts(EVENTS, "payload").await, numbers(0..MESSAGES + 1));
    let events = api.all(EVENTS).await;
    assert!(
        events
            .iter()
            .zip(1..)
            .all(|(event, sequence)| event["sequence"] == sequence),
        "{events:?}"
    );
}

#[tokio::test]
async fn directories_of_protocol_6_are_served() {
    let receiver = Receiver::start(|_| (204, ""));
    let mut trio = Trio::new(Weight::Cluster, |config| {
        six_shards(config);
        enable(config, &receiver);
    });
    start_from("protocol-6", &mut trio);
    let expected = numbers(0..MESSAGES);
    assert_eq!(
        receiver.payloads(expected.len())[..expected.len()],
        expected
    );
    let api = Api::of(&trio.nodes[2]);
    assert_eq!(
        api.texts("kubemq/channels/queues/jobs/messages", "payload")
            .await,
        expected
    );
    // This store keeps its events for a limited time, but never reuses a sequence number.
    connect(&trio.nodes[0], &Options::v5("store"))
        .await
        .publish("store/log", b"next", QoS::AtLeastOnce)
        .await;
    let events = api.all(EVENTS).await;
    assert_eq!(
        events.last().map(|event| &event["sequence"]),
        Some(&2.into()),
        "{events:?}"
    );
}
