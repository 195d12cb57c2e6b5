//! Connections whose queue in memory is filling up, so that publishers can be slowed before messages are dropped.
//!
//! A publisher of QoS above 0 whose receivers are mostly congested gets its acknowledgement late: a closed loop then runs at the receivers'
//! pace. One slow receiver among several slows nobody. A receiver that brings no relief within [`PATIENCE`] is given up: nobody waits for
//! it again before its queue has been short, and it runs into its limit as before.
//!
//! A queue can tell only of what it has seen, and a publisher fills it in the few milliseconds for which the system may not run the receiver's
//! thread. So messages are counted while they are in transit to their hub, and one that is behind many is acknowledged when its queue has seen it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use ahash::AHashMap;
use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::sync::oneshot;

/// How long an acknowledgement waits for its message to be seen, and then for room.
const PATIENCE: Duration = Duration::from_millis(200);
const LOOK: Duration = Duration::from_millis(1);

/// Connections share so many counts; a prime, so that all bits of their numbers count. Two that meet wait for their hub a little more often.
const TRANSIT_COUNTS: usize = 4093;
/// Many in transit are one part in so many of a queue's limit, and no fewer than one read of a publisher brings as a rule.
const TRANSIT_PART: u32 = 16;
const TRANSIT_MIN: u32 = 16;

/// Messages of QoS above 0 that wait for a hub, by receiver.
#[derive(Debug)]
pub struct Transit {
    counts: Box<[AtomicU32]>,
    many: u32,
}

impl Transit {
    pub fn new(max_queue_size: u32) -> Self {
        let counts = (0..TRANSIT_COUNTS).map(|_| AtomicU32::new(0)).collect();
        Self { counts, many: (max_queue_size / TRANSIT_PART).max(TRANSIT_MIN) }
    }

    /// Counts a message, before it is posted; true where it is behind many.
    pub fn enter(&self, connection: u64) -> bool {
        self.count(connection).is_some_and(|count| count.fetch_add(1, Ordering::Relaxed) >= self.many)
    }

    /// The hub has taken it.
    pub fn leave(&self, connection: u64) {
        if let Some(count) = self.count(connection) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn count(&self, connection: u64) -> Option<&AtomicU32> {
        self.counts.get(usize::try_from(connection % TRANSIT_COUNTS as u64).ok()?)
    }
}

/// The congested connections of a node.
#[derive(Debug, Default)]
pub struct Congestion {
    count: AtomicUsize,
    /// With whether it was given up.
    connections: RwLock<AHashMap<u64, bool>>,
}

impl Congestion {
    /// A queue passed half of its limit, or fell back clearly below (or ended).
    pub fn set(&self, connection: u64, congested: bool) {
        let mut connections = self.connections.write();
        if congested {
            connections.insert(connection, false);
        } else {
            connections.remove(&connection);
        }
        self.count.store(connections.len(), Ordering::Relaxed);
    }

    /// Whether any queue is filling up.
    pub fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Whether more than half of these connections are congested and not given up.
    pub fn delays_ack(&self, receivers: &[u64]) -> bool {
        let connections = self.connections.read();
        receivers.iter().filter(|connection| connections.get(connection) == Some(&false)).count() * 2 > receivers.len()
    }

    fn give_up(&self, receivers: &[u64]) {
        let mut connections = self.connections.write();
        for receiver in receivers {
            if let Some(given_up) = connections.get_mut(receiver) {
                *given_up = true;
            }
        }
    }
}

/// What a late acknowledgement waits for.
#[derive(Debug)]
pub struct DelayedAck {
    pub congestion: Arc<Congestion>,
    /// The message's receivers on this node.
    pub receivers: Vec<u64>,
    /// Each ends when a queue has seen the message.
    pub seen: Vec<oneshot::Receiver<()>>,
}

impl DelayedAck {
    /// Resolves when the message was seen, and most of its receivers have room or are given up.
    pub async fn wait(self) {
        let Self { congestion, receivers, seen } = self;
        let _ = tokio::time::timeout(PATIENCE, join_all(seen)).await;
        let relieved = async {
            while congestion.delays_ack(&receivers) {
                tokio::time::sleep(LOOK).await;
            }
        };
        if tokio::time::timeout(PATIENCE, relieved).await.is_err() {
            congestion.give_up(&receivers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_receiver_among_several_slows_nobody() {
        let congestion = Congestion::default();
        assert!(!congestion.is_any());
        congestion.set(1, true);
        congestion.set(2, true);
        assert!(congestion.is_any());
        for (receivers, holds) in [(&[1][..], true), (&[1, 9], false), (&[1, 2, 9], true), (&[8, 9], false), (&[], false)] {
            assert_eq!(congestion.delays_ack(receivers), holds, "{receivers:?}");
        }
        congestion.give_up(&[1]);
        assert!(!congestion.delays_ack(&[1]));
        congestion.set(1, false);
        congestion.set(1, true);
        assert!(congestion.delays_ack(&[1]), "it has been short meanwhile");
        congestion.set(1, false);
        congestion.set(2, false);
        assert!(!congestion.is_any());
    }
}
