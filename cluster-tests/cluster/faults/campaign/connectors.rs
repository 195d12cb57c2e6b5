//! The connectors of a campaign, and their other systems: a webhook, a bridge to Mosquitto and
//! Kafka in both directions, and MongoDB if it is installed.

use std::collections::HashSet;
use std::fs;
use std::net::SocketAddr;

use rdkafka::ClientConfig;
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::Value;
use tokio::sync::watch;
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use super::forwarder::Forwarder;
use super::workload::{PACE, Workload};
use crate::cluster::faults::history::{Recorder, What};
use crate::cluster::faults::islands::Islands;
use crate::cluster::faults::verifier::Receiver;
use crate::harness::trio::Trio;
use crate::integrations::bridge::{self, mosquitto::Mosquitto};
use crate::integrations::kafka::servers::{Mock, Reader};
use crate::integrations::kafka::support::{Extension, runner};
use crate::integrations::kafka::{self, EARLIEST, METADATA, from_kafka, kafka_file, to_kafka};
use crate::integrations::mongodb::server::Mongo;
use crate::integrations::webhook;

/// Every connector sends the topics below this to its other system.
const OUT: &str = "out/";
const OUT_FILTER: &str = "out/#";
const FROM_BRIDGE: &str = "from-bridge";
const FROM_KAFKA: &str = "from-kafka";

pub(crate) struct Connectors {
    webhook: webhook::receiver::Receiver,
    mosquitto: Mosquitto,
    kafka: Mock,
    kafka_reader: Reader,
    mongo: Option<Mongo>,
    /// The client, the payload and the id of each message that is in the history.
    recorded: HashSet<(&'static str, String, String)>,
    _extensions: Extension,
    _forwarder: Forwarder,
}

impl Connectors {
    /// Starts the other systems, and adds the connectors to the nodes, which must not run yet.
    pub(crate) fn configure(islands: &mut Islands) -> Self {
        let webhook = webhook::receiver::Receiver::start(|_| (200, ""));
        let mosquitto = Mosquitto::new("", "");
        let kafka = Mock::new(1, &[("out", 1), (FROM_KAFKA, 1)]);
        let kafka_reader = Reader::new(&kafka.servers, "out");
        let mongo = Mongo::own(&[]);

        let outbound = to_kafka("out", &[OUT_FILTER], "out", METADATA);
        let inbound = from_kafka("in", FROM_KAFKA, EARLIEST);
        let extensions = kafka::extension(&kafka_file(&kafka.servers, "", &outbound, &inbound));
        let topics = bridge::topic(OUT_FILTER, "PUB", "") + &bridge::topic(FROM_BRIDGE, "SUB", "");
        let bridge = bridge::extension(mosquitto.port(), "", &topics, "");
        fs::rename(
            &bridge.folder,
            extensions
                .folder
                .with_file_name(bridge.folder.file_name().unwrap()),
        )
        .unwrap();
        let url = webhook.url();
        let mut sections = format!(
            "<webhooks><webhook><name>hook</name><url>{url}</url><topic>{OUT_FILTER}</topic></webhook></webhooks>"
        );
        sections.extend(
            mongo
                .as_ref()
                .map(|mongo| mongo.section(&[(OUT_FILTER, "out")], "")),
        );
        for node in &mut islands.trio.nodes {
            extensions.attach(node);
            node.config.more += &sections;
        }

        let webhook_port = reqwest::Url::parse(&url).unwrap().port().unwrap();
        let mut ports = vec![
            webhook_port,
            mosquitto.port(),
            kafka.servers.parse::<SocketAddr>().unwrap().port(),
        ];
        ports.extend(mongo.as_ref().map(Mongo::port));
        let _forwarder = Forwarder::start(&islands.net, &ports);
        Self {
            webhook,
            mosquitto,
            kafka,
            kafka_reader,
            mongo,
            recorded: HashSet::new(),
            _extensions: extensions,
            _forwarder,
        }
    }

    pub(crate) async fn start(&self, workload: &mut Workload, trio: &Trio) {
        let nodes = &trio.all_mqtt();
        let remote = &[self.mosquitto.address];
        workload
            .subscribe(
                workload.session("bridge-out", remote),
                &[OUT_FILTER],
                AtLeastOnce,
                None,
            )
            .await;
        workload
            .subscribe(
                workload.session("bridge-in", nodes),
                &[FROM_BRIDGE],
                AtLeastOnce,
                None,
            )
            .await;
        workload
            .subscribe(
                workload.session("kafka-in", nodes),
                &[FROM_KAFKA],
                AtLeastOnce,
                None,
            )
            .await;
        workload.expect(&[
            Receiver::ordered(&["webhook"], OUT),
            Receiver::ordered(&["bridge-out"], OUT),
            Receiver::ordered(&["bridge-in"], FROM_BRIDGE),
            Receiver::ordered(&["kafka-out"], OUT),
            Receiver::ordered(&["kafka-in"], FROM_KAFKA),
        ]);
        if self.mongo.is_some() {
            // The documents of one batch are inserted in any order.
            workload.expect(&[Receiver::unordered(&["mongodb"], OUT)]);
        }
        // Mosquitto keeps messages for the bridge only once that has subscribed.
        tokio::task::block_in_place(|| runner(trio, "bridge/b"));
        for (name, qos) in [("out-p1", AtLeastOnce), ("out-p2", ExactlyOnce)] {
            workload.publish(
                workload.session(name, nodes).interrupted(),
                &format!("{OUT}{name}"),
                qos,
                PACE,
            );
        }
        workload.publish(
            workload.session("remote-p1", remote),
            FROM_BRIDGE,
            AtLeastOnce,
            PACE,
        );
        workload.senders.spawn(produce(
            self.kafka.servers.clone(),
            workload.recorder.clone(),
            workload.senders.stopped(),
        ));
    }

    /// Adds the new messages of the webhook, Kafka and MongoDB to the history.
    pub(crate) fn record(&mut self, recorder: &Recorder) {
        let text = |value: &Value| value.as_str().expect("a string").to_owned();
        let posted = self.webhook.accepted();
        let mut messages: Vec<_> = posted
            .iter()
            .map(|one| ("webhook", text(&one["payload"]), text(&one["id"])))
            .collect();
        for record in self.kafka_reader.take(0) {
            messages.push((
                "kafka-out",
                record.text().to_owned(),
                record.header("mqtt-message-id").to_owned(),
            ));
        }
        if let Some(mongo) = &mut self.mongo {
            let documents =
                mongo.eval("[[one['payload'], str(one['_id'])] for one in db.out.find()]");
            messages.extend(
                documents
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|one| ("mongodb", text(&one[0]), text(&one[1]))),
            );
        }
        for (client, payload, stored_as) in messages
            .into_iter()
            .filter(|message| self.recorded.insert(message.clone()))
        {
            recorder.message(client, What::Consumed { payload, stored_as });
        }
    }
}

/// Writes numbered records to Kafka, one at a time, until stopped.
async fn produce(servers: String, recorder: Recorder, stop: watch::Receiver<bool>) {
    const NAME: &str = "kafka-producer";
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", servers)
        .create()
        .unwrap();
    for number in (0_u32..).take_while(|_| !*stop.borrow()) {
        let payload = format!("{NAME}/{number}");
        recorder.message(
            NAME,
            What::Produced {
                topic: FROM_KAFKA.to_owned(),
                payload: payload.clone(),
            },
        );
        let delivery = producer
            .send_result(FutureRecord::to(FROM_KAFKA).key("key").payload(&payload))
            .expect("room");
        delivery
            .await
            .expect("the producer runs")
            .expect("no fault hits Kafka");
        recorder.message(NAME, What::Confirmed(payload));
        tokio::time::sleep(PACE).await;
    }
}
