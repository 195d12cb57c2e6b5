//! Clients that test the visibility of subscriptions: one keeps subscribing to new topics, and
//! clients of the other nodes publish to each topic right after its SUBACK.
//!
//! A node with a stale subscription table acknowledges such a message and delivers it to nobody.

use std::time::Duration;

use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use troupemq_mqtt::QoS;

use super::{RecordedClient, WINDOW};
use crate::harness::client::{Gone, publish};

/// The time between a SUBACK and the next SUBSCRIBE.
const PACE: Duration = Duration::from_millis(400);
/// Longer than a fault, so that the publisher is still connected if a lagging node serves again.
const PATIENCE: Duration = Duration::from_secs(20);

/// A topic whose SUBACK has just arrived.
#[derive(Debug, Clone)]
pub(crate) struct NewTopic {
    subscribers_node: usize,
    topic: String,
}

impl RecordedClient {
    /// Subscribes to new topics until stopped, and announces each one.
    pub(crate) async fn subscribe_to_new_topics(
        &mut self,
        node: usize,
        topics: broadcast::Sender<NewTopic>,
        stop: watch::Receiver<bool>,
    ) {
        for number in (0_u32..).take_while(|_| !*stop.borrow()) {
            let topic = format!("new/{}/{number}", self.id);
            let client = self.client().await;
            let mut outcome = client
                .try_subscribe(&topic, QoS::AtLeastOnce)
                .await
                .map(|code| {
                    assert!(!code.is_error(), "{topic} is refused with {code:?}");
                    _ = topics.send(NewTopic {
                        subscribers_node: node,
                        topic,
                    });
                });
            let subscribed = outcome.is_ok();
            let until = Instant::now() + PACE;
            while outcome.is_ok() {
                outcome = client
                    .step(until.saturating_duration_since(Instant::now()))
                    .await;
            }
            client.session.inbox.clear();
            if !subscribed || outcome != Err(Gone::Timeout) || client.disconnect.is_some() {
                self.drop_connection();
            }
        }
    }

    /// Publishes once to each topic that a client of another node announces, until stopped.
    pub(crate) async fn publish_to_new_topics(
        mut self,
        node: usize,
        mut topics: broadcast::Receiver<NewTopic>,
        stop: watch::Receiver<bool>,
    ) {
        let id = self.id.clone();
        let mut waiting_since = Instant::now();
        while !*stop.borrow() {
            let client = self.client().await;
            client.session.acknowledged.clear();
            if client.session.unacknowledged() == 0 {
                waiting_since = Instant::now();
            }
            let outcome = tokio::select! {
                Ok(NewTopic { subscribers_node, topic }) = topics.recv() => {
                    if subscribers_node != node && client.session.unacknowledged() < WINDOW {
                        let payload = format!("{id}/{topic}");
                        client.start_publish(publish(&topic, payload.as_bytes(), QoS::AtLeastOnce)).await.map(drop)
                    } else {
                        Ok(())
                    }
                }
                stepped = client.step(PACE) => stepped.inspect(|()| waiting_since = Instant::now()),
            };
            if matches!(outcome, Err(Gone::Closed(_)))
                || client.disconnect.is_some()
                || waiting_since.elapsed() > PATIENCE
            {
                self.drop_connection();
            }
        }
        self.disconnect().await;
    }
}
