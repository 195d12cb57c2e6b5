//! Connects that their clients abandon or that a node refuses. `tools::load::storms` measures how
//! long a storm takes.

mod abandoned;
#[cfg(target_os = "linux")]
mod failover;
mod order;
mod refusals;

use bytes::BytesMut;
use troupemq_mqtt::{Packet, ProtocolVersion, codec};

fn encoded(packet: &Packet) -> BytesMut {
    let mut bytes = BytesMut::new();
    codec::encode(packet, ProtocolVersion::V5, &mut bytes);
    bytes
}

/// A listener's element for this connect rate, with the same burst.
fn connect_rate(rate: u32) -> String {
    format!(
        "<connect-overload-protection><connect-rate>{rate}</connect-rate>\
         <connect-burst-size>{rate}</connect-burst-size></connect-overload-protection>"
    )
}
