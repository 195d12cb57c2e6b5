//! Many numbered messages of 64 bytes, and the offline sessions that queue them.

use std::net::SocketAddr;
use std::ops::Range;

use tokio::task::JoinSet;
use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::client::{Client, Options, publish};
use super::large;

const IN_FLIGHT_MAX: u16 = 200;
const CONCURRENT_CONNECTS: usize = 100;

fn payload(number: usize) -> String {
    format!("{number:064}")
}

/// A session that never expires.
pub(crate) fn session(id: &str) -> Options {
    Options::v5(id).persistent().expiry(u32::MAX)
}

pub(crate) fn device_id(number: usize) -> String {
    format!("device-{number:06}")
}

/// Leaves an offline session with one subscription.
pub(crate) async fn leave(address: SocketAddr, id: &str, filter: &str) {
    let client = Client::subscribed(address, &session(id), &[filter]).await;
    client.disconnect().await;
}

/// Leaves the sessions of `count` devices, on the addresses in turn.
pub(crate) async fn leave_devices(
    addresses: &[SocketAddr],
    count: usize,
    filter: fn(usize) -> String,
) {
    let worker = |first: usize| {
        let address = addresses[first % addresses.len()];
        async move {
            for number in (first..count).step_by(CONCURRENT_CONNECTS) {
                leave(address, &device_id(number), &filter(number)).await;
            }
        }
    };
    let workers: JoinSet<()> = (0..CONCURRENT_CONNECTS).map(worker).collect();
    workers.join_all().await;
}

/// Publishes the numbers with QoS 1, many at a time. Each must be accepted.
pub(crate) async fn send(
    publisher: &mut Client,
    topic: &str,
    numbers: Range<usize>,
    expiry_s: Option<u32>,
) {
    let connack = publisher.connack.as_ref().expect("a CONNACK");
    let window = connack.properties.receive_maximum.unwrap_or(u16::MAX);
    let window = usize::from(window.min(IN_FLIGHT_MAX));
    for first in numbers.clone().step_by(window) {
        let mut sent = Vec::new();
        for number in first..numbers.end.min(first + window) {
            let mut packet = publish(topic, payload(number).as_bytes(), AtLeastOnce);
            packet.properties.message_expiry_interval = expiry_s;
            let id = publisher.start_publish(packet).await.expect("sent");
            sent.push((number, id.expect("QoS 1")));
        }
        for (number, id) in sent {
            let code = publisher.acknowledgement(id).await;
            assert_eq!(code, Ok(ReasonCode::Success), "{topic}: message {number}");
        }
    }
}

/// Resumes a session, which must get exactly these numbers in order, and disconnects.
pub(crate) async fn drain(address: SocketAddr, id: &str, numbers: Range<usize>) {
    let mut client = large::connect(address, &session(id)).await;
    assert!(client.session_present(), "{id}");
    for number in numbers {
        assert_eq!(client.text().await, payload(number), "{id}");
    }
    client.nothing().await;
    client.disconnect().await;
}
