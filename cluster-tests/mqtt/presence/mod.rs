//! Tests of `$presence` (`docs/presence.md`).

mod access;
mod changes;
mod cluster_queues;
mod failover;
mod first_part;
mod slow_subscribers;
mod stored;
mod streams;
mod subscriber;
pub(crate) mod table;

use troupemq_mqtt::packet::Publish;

use crate::harness::config::{Config, Files};
use crate::harness::node::Node;

pub(crate) const ALL: &str = "$presence/#";
const SYNC: &str = "$presence-sync";

/// Enables presence. Later changes to `config` have no effect.
pub(crate) fn enable(config: &mut Config) {
    let xml = config.xml().replace(
        "<mqtt-addons>",
        "<mqtt-addons><presence-topic><enabled>true</enabled></presence-topic>",
    );
    config.files = Some(Files {
        config: xml,
        declared: config.declared_xml(),
    });
}

fn start(mut config: Config) -> Node {
    enable(&mut config);
    Node::ready(config)
}

fn queue_of(size: usize) -> String {
    format!("<queued-messages><max-queue-size>{size}</max-queue-size></queued-messages>")
}

/// Splits the user properties of a lifecycle event into those of its CONNECT and the version, which
/// must be the last.
#[track_caller]
pub(crate) fn split_version(event: &Publish) -> (Vec<(&str, &str)>, u64) {
    let mut properties: Vec<_> = event
        .properties
        .user_properties
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let Some(("troupemq-version", version)) = properties.pop() else {
        panic!("the version is not the last property: {event:?}")
    };
    (properties, version.parse().expect("a number"))
}
