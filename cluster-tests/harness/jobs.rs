//! Common steps of tests with workers: refusals, repeats and backlogs.

use troupemq_mqtt::packet::{Publish, PublishAck};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use super::client::Client;
use super::node::Node;

pub(crate) const DELIVERY_COUNT: &str = "troupemq-delivery-count";

/// Answers a message that was received with `auto_ack` off with Payload format invalid (153).
pub(crate) async fn refuse(client: &mut Client, message: &Publish, reason_string: Option<&str>) {
    let packet_id = message.packet_id.expect("a Packet Identifier");
    let ack = PublishAck {
        reason_string: reason_string.map(Into::into),
        ..PublishAck::new(packet_id, ReasonCode::PayloadFormatInvalid)
    };
    let packet = if message.qos == QoS::ExactlyOnce {
        Packet::Pubrec(ack)
    } else {
        Packet::Puback(ack)
    };
    client.send(&packet).await.expect("the connection is open");
}

/// The backlog of a declared shared subscription, if the node reports it.
pub(crate) fn backlog(node: &Node, subscription: &str) -> Option<u64> {
    let name =
        format!("troupemq_shared_subscription_backlog_messages{{subscription=\"{subscription}\"}}");
    node.metrics().get(&name).map(|messages| *messages as u64)
}
