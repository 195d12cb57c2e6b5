//! Opens a stored directory with a failover, a ban, a due Will and an unconfirmed retained value.

use std::collections::BTreeSet;

use troupemq_mqtt::ReasonCode;

use crate::access::http_auth::code;
use crate::admin::rest::api::{self, Api};
use crate::cluster::upgrade::unpack;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::records;

/// The first bytes of the keys in a stopped node's shards.
fn record_kinds(node: &Node) -> BTreeSet<u8> {
    records::stored(node)
        .iter()
        .flatten()
        .map(|(key, _)| key[0])
        .collect()
}

#[tokio::test]
async fn the_directory_with_a_failover_and_a_due_will_is_served() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::new(Config {
        more: api::xml(""),
        ..Config::default()
    });
    unpack("failover-1", &node);
    let kinds = record_kinds(&node);
    assert!(
        kinds.is_superset(&[0x1C, 0x1D, 0x1E, 0x41, 0x42, 0x60].into()),
        "{kinds:x?}"
    );
    node.start();

    for (id, payload) in [("slow", "new"), ("backend", "offline")] {
        let mut client = Client::connect(node.mqtt(), &Options::v5(id).persistent()).await;
        assert_eq!(client.text().await, payload);
    }
    assert_eq!(code(&node, Options::v5("banned")).await, ReasonCode::Banned);
    let failovers = Api::of(&node).json("management/failovers").await;
    let oldest = failovers["items"].as_array().unwrap().last().unwrap();
    assert_eq!(oldest["cause"], "LOST");
    assert_eq!(oldest["clients"]["disconnected"], 1);
}
