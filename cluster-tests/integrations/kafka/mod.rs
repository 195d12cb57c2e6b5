//! The Kafka bridge, against librdkafka's mock cluster, Tansu, and the cluster that
//! `TROUPEMQ_TEST_KAFKA` names. confluent-kafka reads the results.

#[cfg(feature = "kafka")]
mod failover;
#[cfg(feature = "kafka")]
mod failures;
#[cfg(feature = "kafka")]
mod file;
#[cfg(feature = "kafka")]
mod front;
#[cfg(feature = "kafka")]
mod inbound;
#[cfg(feature = "kafka")]
mod offsets;
#[cfg(feature = "kafka")]
mod outbound;
#[cfg(feature = "kafka")]
mod security;
#[cfg(feature = "kafka")]
pub(crate) mod servers;
pub(crate) mod support;

use support::Extension;

use crate::harness::config::Config;
use crate::harness::node::Node;

/// The text of a Kafka file with one cluster. `cluster` is added to its element.
pub(crate) fn kafka_file(servers: &str, cluster: &str, outbound: &str, inbound: &str) -> String {
    format!(
        "<kafka-configuration>\n<kafka-clusters><kafka-cluster><id>main</id><bootstrap-servers>{servers}</bootstrap-servers>{cluster}\
         </kafka-cluster></kafka-clusters>\n<mqtt-to-kafka-mappings>{outbound}</mqtt-to-kafka-mappings>\n\
         <kafka-to-mqtt-mappings>{inbound}</kafka-to-mqtt-mappings>\n</kafka-configuration>\n"
    )
}

pub(crate) fn to_kafka(id: &str, filters: &[&str], topic: &str, more: &str) -> String {
    let filters: String = filters
        .iter()
        .map(|filter| format!("<mqtt-topic-filter>{filter}</mqtt-topic-filter>"))
        .collect();
    format!(
        "<mqtt-to-kafka-mapping><id>{id}</id><cluster-id>main</cluster-id><mqtt-topic-filters>{filters}</mqtt-topic-filters>\
         <kafka-topic>{topic}</kafka-topic>{more}</mqtt-to-kafka-mapping>"
    )
}

pub(crate) fn from_kafka(id: &str, topic: &str, more: &str) -> String {
    format!(
        "<kafka-to-mqtt-mapping><id>{id}</id><cluster-id>main</cluster-id><kafka-topics><kafka-topic>{topic}</kafka-topic>\
         </kafka-topics>{more}</kafka-to-mqtt-mapping>"
    )
}

pub(crate) const METADATA: &str = "<record-metadata><enabled>true</enabled></record-metadata>";
pub(crate) const EARLIEST: &str = "<start-at>earliest</start-at>";

pub(crate) fn extension(text: &str) -> Extension {
    Extension::new("hivemq-kafka-extension", text)
}

/// A ready node with this Kafka file.
fn start(text: &str) -> (Node, Extension) {
    let extension = extension(text);
    (extension.start(Config::default()), extension)
}
