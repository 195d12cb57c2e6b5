//! The disk reserve, and recovery of storage.

mod catch_up;
mod cluster_damage;
pub(crate) mod cluster_failures;
mod cluster_full_queues;
mod every_file;
mod faults;
mod flush_time;
mod grace_period;
mod headroom;
mod idle;
mod last_copy;
mod lost_tail;
mod refill;
mod repair;
mod reserve;
mod retained_files;
mod retained_qos0;
pub(crate) mod segments;
pub(crate) mod volume;
mod writes;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};

const MIB: usize = 1024 * 1024;

/// A persistent session that subscribes to the topic of its own name.
pub(crate) fn consumer(name: &str) -> Options {
    Options::v5(name).persistent()
}

pub(crate) async fn create_session(address: SocketAddr, name: &str) {
    let mut client = Client::connect(address, &consumer(name)).await;
    client.subscribe(name, QoS::AtLeastOnce).await;
    client.disconnect().await;
}

/// A payload that starts with its number.
pub(crate) fn payload(number: usize, len: usize) -> Vec<u8> {
    let mut payload = format!("{number:08}").into_bytes().repeat(len.div_ceil(8));
    payload.truncate(len);
    payload
}

/// Asserts that the session receives exactly the payloads with these numbers, in order.
pub(crate) async fn drain(
    address: SocketAddr,
    name: &str,
    numbers: impl IntoIterator<Item = usize>,
    len: usize,
) {
    let mut client = Client::connect(address, &consumer(name)).await;
    assert!(client.session_present());
    for number in numbers {
        assert!(
            client.message().await.payload == payload(number, len),
            "{name}: message {number}"
        );
    }
    client.ping().await;
    assert!(
        client.session.inbox.is_empty(),
        "{name} received a message that was not acknowledged"
    );
    client.disconnect().await;
}

/// `path` and everything below it.
pub(crate) fn tree(path: &Path) -> Vec<PathBuf> {
    let below = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flat_map(|entry| tree(&entry.unwrap().path()));
    std::iter::once(path.to_owned()).chain(below).collect()
}
