//! Backup and restore through the REST API.

mod api;
mod contents;
mod files;
mod large;

use std::net::SocketAddr;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};

fn persistent(client_id: &str) -> Options {
    Options::v5(client_id).persistent()
}

/// Creates a persistent session with one subscription, and disconnects.
async fn leave_subscribed(address: SocketAddr, client_id: &str, filter: &str) {
    let mut client = Client::connect(address, &persistent(client_id)).await;
    client.subscribe(filter, QoS::ExactlyOnce).await;
    client.disconnect().await;
}

async fn resume(address: SocketAddr, client_id: &str) -> Client {
    let client = Client::connect(address, &persistent(client_id)).await;
    assert!(client.session_present(), "{client_id}");
    client
}

async fn texts(client: &mut Client, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    for _ in 0..count {
        texts.push(client.text().await);
    }
    texts
}
