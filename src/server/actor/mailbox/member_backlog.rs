//! The entries of shared subscriptions that wait while a large message for their member is read.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::Mutex;

use crate::mqtt::{Delivery, GroupId, Message, Source};
use crate::queue::Dispatcher;

/// The limits of one backlog. A dispatcher gives a member no more than this, so only entries from
/// several dispatchers in turn can exceed them.
const ENTRIES_MAX: usize = 32_767;
const BYTES_MAX: usize = Dispatcher::MEMBER_BYTES_MAX;

/// A member's connection and its group.
pub(crate) type BacklogKey = (u64, GroupId);

/// An entry from a dispatcher on another node.
pub(crate) enum Arrival {
    Whole(Box<Delivery>),
    /// Makes the delivery once the message is read from the local replica.
    Stored(Box<dyn FnOnce(Arc<Message>, Source) -> Delivery + Send>),
}

impl Arrival {
    fn bytes(&self) -> usize {
        match self {
            Self::Whole(delivery) => delivery.message.size_bytes(),
            Self::Stored(_) => 0,
        }
    }
}

/// What became of an entry.
pub(crate) enum Joined {
    /// Nothing is ahead of it, so the caller delivers it now.
    Passed(Box<Delivery>),
    /// It began a backlog. The caller must call `next` until that returns `None`.
    First,
    Waiting,
    /// It was discarded.
    Full,
}

#[derive(Default)]
struct Backlog {
    entries: BTreeMap<u64, Arrival>,
    bytes: usize,
}

impl Backlog {
    fn remove(&mut self, seq: u64) -> Option<Arrival> {
        self.entries.remove(&seq).inspect(|arrival| self.bytes -= arrival.bytes())
    }
}

/// A node's backlogs. One exists from the arrival of a large entry until all later ones are delivered.
#[derive(Default)]
pub(crate) struct Backlogs(Mutex<AHashMap<BacklogKey, Backlog>>);

impl Backlogs {
    pub(crate) fn join(&self, key: &BacklogKey, seq: u64, arrival: Arrival) -> Joined {
        let mut all = self.0.lock();
        let Some(backlog) = all.get_mut(key) else {
            if let Arrival::Whole(delivery) = arrival {
                return Joined::Passed(delivery);
            }
            all.insert(key.clone(), Backlog { entries: BTreeMap::from([(seq, arrival)]), bytes: 0 });
            return Joined::First;
        };
        if !backlog.entries.contains_key(&seq) {
            if backlog.entries.len() >= ENTRIES_MAX || backlog.bytes >= BYTES_MAX {
                return Joined::Full;
            }
            backlog.bytes += arrival.bytes();
            backlog.entries.insert(seq, arrival);
        }
        Joined::Waiting
    }

    /// Takes the lowest entry, or ends the backlog. `served` is the previous one, which may have been sent
    /// again while it was read.
    pub(crate) fn next(&self, key: &BacklogKey, served: Option<u64>) -> Option<(u64, Arrival)> {
        let mut all = self.0.lock();
        let backlog = all.get_mut(key)?;
        if let Some(seq) = served {
            backlog.remove(seq);
        }
        let Some(seq) = backlog.entries.keys().next().copied() else {
            all.remove(key);
            return None;
        };
        Some((seq, backlog.remove(seq)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture::message;
    use crate::mqtt::{QoS, SubscriptionIds};

    fn delivery(message: Arc<Message>, source: Source) -> Delivery {
        Delivery { message, qos: QoS::AtLeastOnce, retain: false, subscription_ids: SubscriptionIds::new(), dup: false, source }
    }

    fn whole(bytes: usize) -> Arrival {
        Arrival::Whole(Box::new(delivery(message(bytes), Source::Local)))
    }

    fn stored() -> Arrival {
        Arrival::Stored(Box::new(delivery))
    }

    fn key(connection: u64) -> BacklogKey {
        (connection, GroupId { share: "g".into(), filter: "t".into() })
    }

    #[test]
    fn entries_wait_behind_a_stored_one_until_it_is_delivered_and_come_once() {
        let backlogs = Backlogs::default();
        let next = |served| backlogs.next(&key(1), served).map(|(seq, _)| seq);
        assert!(matches!(backlogs.join(&key(1), 1, whole(1)), Joined::Passed(_)));
        assert!(matches!(backlogs.join(&key(1), 2, stored()), Joined::First));
        assert_eq!(next(None), Some(2));
        for (seq, arrival) in [(3, whole(1)), (4, stored()), (2, stored()), (3, whole(1))] {
            assert!(matches!(backlogs.join(&key(1), seq, arrival), Joined::Waiting));
        }
        assert!(matches!(backlogs.join(&key(2), 5, whole(1)), Joined::Passed(_)), "another member");
        assert_eq!([2, 3, 4].map(|served| next(Some(served))), [Some(3), Some(4), None]);
        assert!(matches!(backlogs.join(&key(1), 6, whole(1)), Joined::Passed(_)));
    }

    #[test]
    fn a_backlog_is_bounded_in_bytes_and_in_entries() {
        let backlogs = Backlogs::default();
        let taken = |connection, arrival: &dyn Fn() -> Arrival| {
            backlogs.join(&key(connection), 0, stored());
            (1..100_000).take_while(|seq| !matches!(backlogs.join(&key(connection), *seq, arrival()), Joined::Full)).count()
        };
        assert_eq!((taken(1, &|| whole(BYTES_MAX / 4)), taken(2, &stored)), (4, ENTRIES_MAX - 1));
    }
}
