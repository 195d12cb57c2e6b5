//! Connects the load tool's clients for the asynchronous scenes.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use troupemq_load::{Session, Target, TargetPlan};
use troupemq_mqtt::packet::{RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS};

pub(crate) use troupemq_load::{Client, encode, publish};

use crate::Failure;

pub(crate) const VERSION: ProtocolVersion = ProtocolVersion::V5;
/// Timeout for a CONNACK.
const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// Longer than any scene.
const KEEP_ALIVE_S: u16 = 600;

/// A SUBSCRIBE for one filter with QoS 1.
pub(crate) fn subscribe(filter: &str, retain_handling: RetainHandling) -> Packet {
    let options = SubscriptionOptions {
        qos: QoS::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling,
    };
    Packet::Subscribe(Box::new(Subscribe {
        packet_id: NonZeroU16::MIN,
        subscription_identifier: None,
        user_properties: Vec::new(),
        filters: vec![SubscriptionRequest {
            filter: filter.into(),
            options,
        }],
    }))
}

/// Connects with a session expiry of `session_s`.
pub(crate) async fn connect(
    server: SocketAddr,
    id: &str,
    clean_start: bool,
    session_s: u32,
) -> Result<Client, Failure> {
    let plan = TargetPlan {
        servers: vec![server.to_string()],
        version: VERSION,
        keep_alive: KEEP_ALIVE_S,
        connect_timeout: CONNECT_WITHIN,
        ..TargetPlan::default()
    };
    let session = Session {
        clean_start,
        expiry_s: session_s,
        receive_maximum: Some(1000),
    };
    Ok(Client::open(&Target::find(&plan)?, 0, id, &session).await?)
}
