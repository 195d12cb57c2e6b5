//! Backpressure, windows, and delivery between nodes.

mod backpressure;
mod bursts;
mod cases;
mod client_bursts;
mod cluster_send_ahead;
mod downloads;
mod drop_reasons;
mod first_window;
mod forwarding;
mod full_offline_queues;
mod in_flight;
mod slow_receivers;
mod window_at_resume;

use std::net::SocketAddr;
use std::ops::Range;

use troupemq_mqtt::QoS;

use crate::harness::SOON;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_GRACE_PERIOD};

pub(crate) const DROPPED: &str = "com_hivemq_messages_dropped_count";

pub(crate) fn queues(inside: &str) -> Config {
    Config {
        mqtt: format!("<queued-messages>{inside}</queued-messages>"),
        ..Config::default()
    }
}

/// Like `queues`, for a test that needs a stored queue to be full at `max-queue-size`.
pub(crate) fn without_grace_period(inside: &str) -> Config {
    queues(&format!("{inside}{NO_GRACE_PERIOD}"))
}

pub(crate) async fn subscriber(node: SocketAddr, options: &Options, filter: &str) -> Client {
    let mut client = Client::connect(node, options).await;
    client.subscribe(filter, QoS::AtLeastOnce).await;
    client
}

/// Connects a publisher that sends numbered QoS 1 messages without waiting.
pub(crate) async fn burst(node: SocketAddr, topic: &str, count: usize) -> Client {
    let mut client = Client::connect(node, &Options::v3(&format!("to-{topic}"))).await;
    for number in 0..count {
        client
            .start_publish(publish(
                topic,
                number.to_string().as_bytes(),
                QoS::AtLeastOnce,
            ))
            .await
            .unwrap();
    }
    client
}

pub(crate) async fn acknowledged(publisher: &mut Client) {
    while publisher.session.unacknowledged() > 0 {
        publisher.step(SOON).await.unwrap();
    }
}

pub(crate) async fn expect(subscriber: &mut Client, numbers: Range<usize>) {
    for number in numbers {
        assert_eq!(subscriber.text().await.trim(), number.to_string());
    }
}
