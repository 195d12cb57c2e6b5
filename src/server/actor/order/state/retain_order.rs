//! Keeps the messages of one publisher in order while some of them wait.
//!
//! A waiting message holds a `PendingRetain`, and the next one waits until that is dropped. There is
//! one such chain for each publisher, which orders the routing of its messages. Another one for each
//! of its topics orders their retention. `order::retain_first` says when a message waits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ahash::AHashMap;
use bytestring::ByteString;
use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::mqtt::Message;

/// Publisher and topic. The chain for routing has the empty topic.
type Key = (ByteString, ByteString);
pub(crate) type Done = Shared<oneshot::Receiver<()>>;

/// The chains of a node.
#[derive(Default, Clone)]
pub struct RetainOrder(Arc<Inner>);

#[derive(Default)]
struct Inner {
    chains: Mutex<Chains>,
    /// Spares most messages the lock.
    has_chains: AtomicBool,
}

#[derive(Default)]
struct Chains {
    /// The number of each chain's last link.
    last: AHashMap<Key, u64>,
    links: BTreeMap<u64, Done>,
    next_number: u64,
}

/// A link of a chain. Drop it only after the one before it.
pub struct PendingRetain {
    order: RetainOrder,
    pub(crate) key: Key,
    number: u64,
    _done: oneshot::Sender<()>,
}

impl Drop for PendingRetain {
    fn drop(&mut self) {
        let Inner { chains, has_chains } = &*self.order.0;
        let Chains { last, links, .. } = &mut *chains.lock();
        links.remove(&self.number);
        if last.get(&self.key) == Some(&self.number) {
            last.remove(&self.key);
            has_chains.store(!last.is_empty(), Ordering::Release);
        }
    }
}

impl RetainOrder {
    /// Appends a message to the chain of its publisher and topic.
    pub fn enter(&self, message: &Message) -> Option<PendingRetain> {
        Some(self.append(key_of(message)?).1)
    }

    /// Like `enter`, if that chain exists. Also returns a future for the message before.
    pub(crate) fn follow(&self, message: &Message) -> Option<(Done, PendingRetain)> {
        self.follow_key(|| key_of(message))
    }

    /// Whether the message would have to `follow` another.
    pub(crate) fn is_retaining(&self, message: &Message) -> bool {
        self.last(|| key_of(message)).is_some()
    }

    /// Appends a link to the publisher's chain for routing.
    pub(crate) fn enter_routing(&self, publisher: &ByteString) -> (Option<Done>, PendingRetain) {
        self.append(routing_key(publisher))
    }

    /// Like `enter_routing`, if that chain exists.
    pub(crate) fn follow_routing(&self, publisher: &ByteString) -> Option<(Done, PendingRetain)> {
        self.follow_key(|| Some(routing_key(publisher)))
    }

    /// A future for the publisher's messages that wait to be routed, if there are any.
    pub(crate) fn routed(&self, publisher: &ByteString) -> Option<Done> {
        self.last(|| Some(routing_key(publisher)))
    }

    /// Resolves when the present links of all chains are dropped. It keeps no list of them, because
    /// the monitor of every receiver may be waiting.
    pub(crate) async fn drained(&self) {
        let end = self.0.chains.lock().next_number;
        while let Some(newest) = self.newest_before(end) {
            let _ = newest.await;
        }
    }

    fn newest_before(&self, end: u64) -> Option<Done> {
        let chains = self.0.chains.lock();
        Some(chains.links.range(..end).next_back()?.1.clone())
    }

    fn last(&self, key: impl FnOnce() -> Option<Key>) -> Option<Done> {
        let key = self.0.has_chains.load(Ordering::Acquire).then(key)??;
        let chains = self.0.chains.lock();
        chains.links.get(chains.last.get(&key)?).cloned()
    }

    fn follow_key(&self, key: impl Fn() -> Option<Key>) -> Option<(Done, PendingRetain)> {
        let seen = self.last(&key)?;
        let (before, link) = self.append(key()?);
        Some((before.unwrap_or(seen), link))
    }

    fn append(&self, key: Key) -> (Option<Done>, PendingRetain) {
        let (sender, receiver) = oneshot::channel();
        let mut chains = self.0.chains.lock();
        let number = chains.next_number;
        chains.next_number += 1;
        chains.links.insert(number, receiver.shared());
        let before = chains.last.insert(key.clone(), number);
        self.0.has_chains.store(true, Ordering::Release);
        let link = PendingRetain {
            order: self.clone(),
            key,
            number,
            _done: sender,
        };
        (before.and_then(|it| chains.links.get(&it).cloned()), link)
    }
}

fn key_of(message: &Message) -> Option<Key> {
    Some((message.publisher()?.clone(), message.topic.clone()))
}

fn routing_key(publisher: &ByteString) -> Key {
    (publisher.clone(), ByteString::new())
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
        let chains = order.0.chains.lock();
        assert!(chains.last.is_empty() && chains.links.is_empty());
    }

    #[test]
    fn draining_waits_for_all_earlier_links_and_for_no_later_one() {
        let order = RetainOrder::default();
        let [older, newer] = ["p", "q"].map(|publisher| order.enter(&message("t", publisher)));
        let mut drained = Box::pin(order.drained());
        assert!(drained.as_mut().now_or_never().is_none());
        let _later = order.enter(&message("t", "p"));
        drop(newer);
        assert!(drained.as_mut().now_or_never().is_none());
        drop(older);
        assert!(drained.now_or_never().is_some());
    }
}
