//! The entries of shared subscriptions that wait while a large message for their member is read.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::Mutex;

use crate::mqtt::{Delivery, GroupId, Message, Source};
use crate::queue::Dispatcher;

/// The limit of one backlog, beside `Dispatcher::MEMBER_BYTES_MAX`. A dispatcher gives a member no
/// more, so only entries from several dispatchers in turn can exceed them. No new entry is discarded
/// then, because later ones would pass it.
const ENTRIES_MAX: usize = 32_767;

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
            Self::Whole(delivery) => delivery.message.memory_bytes(),
            Self::Stored(_) => 0,
        }
    }

    fn without_message(self) -> Self {
        let Self::Whole(delivery) = self else {
            return self;
        };
        let Delivery {
            qos,
            retain,
            subscription_ids,
            dup,
            earlier_deliveries,
            ..
        } = *delivery;
        Self::Stored(Box::new(move |message, source| Delivery {
            message,
            qos,
            retain,
            subscription_ids,
            dup,
            earlier_deliveries,
            source,
        }))
    }
}

/// What became of an entry.
pub(crate) enum Joined {
    /// Nothing is ahead of it, so the caller delivers it now.
    Passed(Box<Delivery>),
    /// It began a backlog. The caller must call `next` until that returns `None`.
    First,
    Waiting,
}

#[derive(Default)]
struct Backlog {
    /// Each entry by its position, with its key in `arrivals`.
    entries: BTreeMap<u64, (u64, Arrival)>,
    /// The positions in the order of their last arrival.
    arrivals: BTreeMap<u64, u64>,
    bytes: usize,
}

impl Backlog {
    fn insert(&mut self, seq: u64, arrival: Arrival) {
        self.remove(seq);
        // The entry that arrived first is from a former dispatcher. The present one hands it out
        // anew.
        if self.entries.len() >= ENTRIES_MAX
            && let Some((_, &stale)) = self.arrivals.first_key_value()
        {
            self.remove(stale);
        }
        let arrival = if self.bytes >= Dispatcher::MEMBER_BYTES_MAX {
            arrival.without_message()
        } else {
            arrival
        };
        let number = self
            .arrivals
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        self.bytes += arrival.bytes();
        self.arrivals.insert(number, seq);
        self.entries.insert(seq, (number, arrival));
    }

    fn remove(&mut self, seq: u64) -> Option<Arrival> {
        let (number, arrival) = self.entries.remove(&seq)?;
        self.arrivals.remove(&number);
        self.bytes -= arrival.bytes();
        Some(arrival)
    }
}

/// A node's backlogs. One exists from the arrival of a large entry until all later ones are
/// delivered.
#[derive(Default)]
pub(crate) struct Backlogs(Mutex<AHashMap<BacklogKey, Backlog>>);

impl Backlogs {
    pub(crate) fn join(&self, key: &BacklogKey, seq: u64, arrival: Arrival) -> Joined {
        let mut all = self.0.lock();
        let Some(backlog) = all.get_mut(key) else {
            if let Arrival::Whole(delivery) = arrival {
                return Joined::Passed(delivery);
            }
            all.entry(key.clone()).or_default().insert(seq, arrival);
            return Joined::First;
        };
        backlog.insert(seq, arrival);
        Joined::Waiting
    }

    /// Takes the lowest entry, or ends the backlog. `served` is the previous one, which may have
    /// been sent again while it was read.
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
        Delivery {
            message,
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids: SubscriptionIds::new(),
            dup: false,
            earlier_deliveries: 0,
            source,
        }
    }

    fn whole(bytes: usize) -> Arrival {
        Arrival::Whole(Box::new(delivery(message(bytes), Source::Local)))
    }

    fn stored() -> Arrival {
        Arrival::Stored(Box::new(delivery))
    }

    fn key(connection: u64) -> BacklogKey {
        (
            connection,
            GroupId {
                share: "g".into(),
                filter: "t".into(),
            },
        )
    }

    #[test]
    fn entries_wait_behind_a_stored_one_until_it_is_delivered_and_come_once() {
        let backlogs = Backlogs::default();
        let next = |served| backlogs.next(&key(1), served).map(|(seq, _)| seq);
        assert!(matches!(
            backlogs.join(&key(1), 1, whole(1)),
            Joined::Passed(_)
        ));
        assert!(matches!(backlogs.join(&key(1), 2, stored()), Joined::First));
        assert_eq!(next(None), Some(2));
        for (seq, arrival) in [(3, whole(1)), (4, stored()), (2, stored()), (3, whole(1))] {
            assert!(matches!(
                backlogs.join(&key(1), seq, arrival),
                Joined::Waiting
            ));
        }
        assert!(
            matches!(backlogs.join(&key(2), 5, whole(1)), Joined::Passed(_)),
            "another member"
        );
        assert_eq!(
            [2, 3, 4].map(|served| next(Some(served))),
            [Some(3), Some(4), None]
        );
        assert!(matches!(
            backlogs.join(&key(1), 6, whole(1)),
            Joined::Passed(_)
        ));
    }

    /// Serves a backlog to its end. Returns the positions, each with the bytes that it held.
    fn drain(backlogs: &Backlogs) -> Vec<(u64, usize)> {
        std::iter::from_fn(|| backlogs.next(&key(1), None))
            .map(|(seq, arrival)| (seq, arrival.bytes()))
            .collect()
    }

    #[test]
    fn an_entry_beyond_the_byte_limit_keeps_its_place_without_its_message() {
        let backlogs = Backlogs::default();
        backlogs.join(&key(1), 0, stored());
        (1..=6).for_each(|seq| {
            drop(backlogs.join(&key(1), seq, whole(Dispatcher::MEMBER_BYTES_MAX / 4)))
        });
        assert_eq!(
            [(); 2].map(|()| backlogs.next(&key(1), None).map(|(seq, _)| seq)),
            [Some(0), Some(1)]
        );
        backlogs.join(&key(1), 7, whole(1));
        let served: Vec<_> = drain(&backlogs)
            .into_iter()
            .map(|(seq, bytes)| (seq, bytes > 0))
            .collect();
        assert_eq!(
            served,
            [
                (2, true),
                (3, true),
                (4, true),
                (5, false),
                (6, false),
                (7, true)
            ]
        );
    }

    #[test]
    fn a_backlog_with_too_many_entries_loses_only_those_of_a_former_dispatcher() {
        let backlogs = Backlogs::default();
        let max = ENTRIES_MAX as u64;
        let former = 0..max;
        let present = (0..max).map(|index| index * 2);
        former
            .chain(present.clone())
            .for_each(|seq| drop(backlogs.join(&key(1), seq, stored())));
        assert!(drain(&backlogs).into_iter().map(|(seq, _)| seq).eq(present));
    }
}
