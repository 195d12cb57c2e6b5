//! Keeps the retained messages of one publisher and topic in order.
//!
//! A QoS 2 message from a persistent session reaches the topic's shard through the publisher's
//! outbox. A later message with a lower QoS goes there directly and could overtake it. So the later
//! message waits until the outbox event is consumed.

use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use bytestring::ByteString;
use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::mqtt::Message;
use crate::replica::{Position, ShardId};

/// Publisher and topic.
type Key = (ByteString, ByteString);
type Done = Shared<oneshot::Receiver<()>>;

/// The interval between checks starts short and doubles, because many messages may be waiting.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// How long to wait before giving up the order, for example because the topic's shard has no
/// leader.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The latest pending retained message per publisher and topic, while one of them is going through
/// an outbox.
#[derive(Default, Clone)]
pub struct RetainOrder(Arc<Mutex<AHashMap<Key, (u64, Done)>>>);

/// A pending retained message. Later ones wait until it is dropped.
pub struct PendingRetain {
    order: RetainOrder,
    key: Key,
    number: u64,
    _done: oneshot::Sender<()>,
}

impl Drop for PendingRetain {
    fn drop(&mut self) {
        let mut all = self.order.0.lock();
        if all
            .get(&self.key)
            .is_some_and(|(number, _)| *number == self.number)
        {
            all.remove(&self.key);
        }
    }
}

impl RetainOrder {
    /// Registers a message that goes through an outbox.
    pub fn enter(&self, message: &Message) -> Option<PendingRetain> {
        let publisher = message.publisher()?;
        let key = (publisher.clone(), message.topic.clone());
        let mut all = self.0.lock();
        Some(self.add(&mut all, key))
    }

    /// Registers a direct message if one with the same publisher and topic is pending, and returns
    /// a future for that one.
    pub fn follow(&self, message: &Message) -> Option<(Done, PendingRetain)> {
        let mut all = self.0.lock();
        if all.is_empty() {
            return None;
        }
        let key = (message.publisher()?.clone(), message.topic.clone());
        let before = all.get(&key)?.1.clone();
        Some((before, self.add(&mut all, key)))
    }

    /// Whether any message would have to `follow` another.
    pub(crate) fn has_pending(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// One future per publisher and topic, which resolves when the messages that are pending now
    /// are no longer.
    pub(crate) fn pending(&self) -> Vec<Done> {
        self.0
            .lock()
            .values()
            .map(|(_, done)| done.clone())
            .collect()
    }

    fn add(&self, all: &mut AHashMap<Key, (u64, Done)>, key: Key) -> PendingRetain {
        let (sender, receiver) = oneshot::channel();
        let number = all.get(&key).map_or(0, |(number, _)| number + 1);
        all.insert(key.clone(), (number, receiver.shared()));
        PendingRetain {
            order: self.clone(),
            key,
            number,
            _done: sender,
        }
    }
}

impl PendingRetain {
    /// Waits until the local replica shows that the topic's shard has consumed the message from the
    /// outbox of `source`.
    pub async fn until_consumed(self, cluster: Cluster, source: ShardId, topic_shard: ShardId) {
        let (publisher, topic) = &self.key;
        let position = cluster.read(source, |state| state.to_retain_position(publisher, topic));
        let Some(position) = position.flatten() else {
            return;
        };
        until_taken(&cluster, source, position, topic_shard).await;
    }
}

/// Waits until the local replica of `shard` has consumed the outbox of `source` up to `position`,
/// or for `WAIT_MAX`.
pub(crate) async fn until_taken(
    cluster: &Cluster,
    source: ShardId,
    position: Position,
    shard: ShardId,
) {
    let until = Instant::now() + WAIT_MAX;
    let mut interval = POLL_INTERVAL_MIN;
    while Instant::now() < until
        && cluster.read(shard, |state| state.taken(source) < position) == Some(true)
    {
        tokio::time::sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVAL_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::{Origin, QoS};

    fn message(topic: &str, publisher: &str) -> Message {
        Message {
            topic: topic.into(),
            payload: "x".into(),
            qos: QoS::AtLeastOnce,
            retain: true,
            payload_format_indicator: None,
            content_type: None,
            response_topic: None,
            correlation_data: None,
            user_properties: Vec::new(),
            message_expiry_interval: None,
            received_at_ms: 0,
            origin: Origin::Client(publisher.into()),
        }
    }

    #[test]
    fn a_message_waits_for_its_predecessor_and_leaves_no_state() {
        let order = RetainOrder::default();
        assert!(order.follow(&message("t", "p")).is_none());
        let first = order.enter(&message("t", "p")).unwrap();
        assert!(
            order.follow(&message("t", "q")).is_none()
                && order.follow(&message("u", "p")).is_none()
        );
        let (before, second) = order.follow(&message("t", "p")).unwrap();
        let (before_third, third) = order.follow(&message("t", "p")).unwrap();
        assert!(before.clone().now_or_never().is_none());
        drop(first);
        assert!(before.now_or_never().is_some() && before_third.clone().now_or_never().is_none());
        drop(second);
        assert!(before_third.now_or_never().is_some());
        assert!(
            order.follow(&message("t", "p")).is_some(),
            "the third is on its way"
        );
        drop(third);
        assert!(order.0.lock().is_empty());
    }
}
