//! Opens a stored directory with the groups' histories, a copy of its identity, a generated password
//! and a dead letter.

use std::fs;

use troupemq_mqtt::ReasonCode;

use crate::access::users::{self, connack};
use crate::cluster::upgrade::{fixture, unpack};
use crate::deploy::start::clustered;
use crate::harness::client::Options;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;
use crate::integrations::mongodb::connector;
use crate::integrations::webhook::receiver::Receiver;

/// The index and leader of the oldest sample of `meta`, which follow the envelope and two counts.
fn oldest_sample(node: &Node) -> Vec<u8> {
    fs::read(node.data().join("state/history")).unwrap()[8..19].to_vec()
}

#[tokio::test]
async fn the_directory_with_a_history_a_generated_password_and_a_dead_letter_is_served() {
    let _permit = acquire(Weight::Node);
    let receiver = Receiver::start(|_| (204, ""));
    let mut config = clustered("node1", ports::reserve());
    users::enable_with(&mut config, "");
    config.more += &format!(
        "<webhooks><webhook><name>hook</name><url>{}</url><topic>t/#</topic></webhook></webhooks>",
        receiver.url()
    );
    let mut node = Node::new(config);
    unpack("history-1", &node);
    let sample = oldest_sample(&node);
    // The start must use the copy.
    fs::remove_file(node.data().join("identity")).unwrap();
    node.start();

    let password = fs::read_to_string(fixture("history-1").join("password.txt")).unwrap();
    let login = Options::v5("car").username("car").password(password.trim());
    assert_eq!(connack(node.mqtt(), &login).await, ReasonCode::Success);
    connector::wait_for(&node, "running", 1);
    assert_eq!(
        connector::replay(&node, "webhook-hook"),
        (0, "1 replayed, 0 remain\n".to_owned())
    );
    assert_eq!(receiver.payloads(1), ["refused"]);
    // The stop writes the history again.
    assert!(node.stop().success());
    assert_eq!(oldest_sample(&node), sample);
}
