//! Backup and restore through the REST API.

pub(crate) mod api;
mod channels;
mod cluster_large;
mod contents;
mod files;
mod interrupted;
mod left_out;
mod s3;
mod scheduled;

use std::net::SocketAddr;

use serde_json::{Value, json};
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

/// The kind, reason, count and names of what a restore has left out.
fn left_out(backup: &Value) -> Value {
    let groups = backup["leftOut"].as_array().into_iter().flatten();
    groups
        .map(|group| {
            json!([
                group["kind"],
                group["reason"],
                group["count"],
                group["names"]
            ])
        })
        .collect()
}

async fn texts(client: &mut Client, count: usize) -> Vec<String> {
    let mut texts = Vec::new();
    for _ in 0..count {
        texts.push(client.text().await);
    }
    texts
}
