//! Numbers the QoS 1 and 2 messages for one peer, so that they survive a broken link. The sender
//! keeps each message until the peer acknowledges it, and the peer takes each number once.
//!
//! Small messages may overtake another publisher's large payload on the link. So each message names
//! the previous one of its publisher, and the peer takes it only after that one.

use std::collections::{BTreeSet, VecDeque};

use ahash::AHashMap;
use bytestring::ByteString;

use crate::cluster::StreamPosition;

/// The sending end of a stream. `T` is a message with whatever waits for it.
#[derive(Debug)]
pub(crate) struct Outgoing<T> {
    id: u64,
    /// The number of the first element of `queue`.
    first: u64,
    /// `None` for a message that was acknowledged before an earlier one.
    queue: VecDeque<Option<Numbered<T>>>,
    /// This many elements of `queue` were passed to the current link.
    sent: usize,
    /// The last unacknowledged message of each publisher.
    last: AHashMap<Option<ByteString>, u64>,
    bytes: usize,
}

#[derive(Debug)]
struct Numbered<T> {
    item: T,
    publisher: Option<ByteString>,
    after: u64,
    bytes: usize,
}

impl<T> Outgoing<T> {
    pub(crate) fn new(id: u64) -> Self {
        Self {
            id,
            first: 1,
            queue: VecDeque::new(),
            sent: 0,
            last: AHashMap::new(),
            bytes: 0,
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether every message was passed to the current link.
    pub(crate) fn is_sent(&self) -> bool {
        self.sent == self.queue.len()
    }

    pub(crate) fn push(&mut self, item: T, publisher: Option<ByteString>, bytes: usize) {
        let number = self.first + self.queue.len() as u64;
        let after = self.last.insert(publisher.clone(), number).unwrap_or(0);
        self.bytes += bytes;
        self.queue.push_back(Some(Numbered {
            item,
            publisher,
            after,
            bytes,
        }));
    }

    /// The unacknowledged messages, oldest first.
    pub(crate) fn items(&self) -> impl Iterator<Item = &T> {
        self.queue.iter().flatten().map(|numbered| &numbered.item)
    }

    /// Passes the unsent messages to `send` in order, until it returns false.
    pub(crate) fn send(&mut self, mut send: impl FnMut(StreamPosition, &T) -> bool) {
        while let Some(next) = self.queue.get(self.sent) {
            if let Some(Numbered { item, after, .. }) = next {
                let number = self.first + self.sent as u64;
                if !send(
                    StreamPosition {
                        stream: self.id,
                        number,
                        after: *after,
                        first: self.first,
                    },
                    item,
                ) {
                    return;
                }
            }
            self.sent += 1;
        }
    }

    /// Makes `send` start again at the oldest unacknowledged message.
    pub(crate) fn rewind(&mut self) {
        self.sent = 0;
    }

    /// Removes and returns the messages up to `through`, and those of `others`.
    pub(crate) fn acknowledge(&mut self, through: u64, others: &[u64]) -> Vec<T> {
        let end = self.first + self.queue.len() as u64;
        let numbers =
            (self.first..end.min(through.saturating_add(1))).chain(others.iter().copied());
        let acknowledged = numbers.filter_map(|number| self.take(number)).collect();
        while self.queue.front().is_some_and(Option::is_none) {
            self.queue.pop_front();
            self.first += 1;
            self.sent = self.sent.saturating_sub(1);
        }
        if self.queue.is_empty() {
            self.queue.shrink_to(SPARE);
        }
        acknowledged
    }

    /// Removes and returns all messages. The peer skips their numbers.
    pub(crate) fn abandon(&mut self) -> Vec<T> {
        self.acknowledge(u64::MAX, &[])
    }

    fn take(&mut self, number: u64) -> Option<T> {
        let index = usize::try_from(number.checked_sub(self.first)?).ok()?;
        let Numbered {
            item,
            publisher,
            bytes,
            ..
        } = self.queue.get_mut(index)?.take()?;
        assert!(
            bytes <= self.bytes,
            "a stream counts the bytes of each message that it holds"
        );
        self.bytes -= bytes;
        if self.last.get(&publisher) == Some(&number) {
            self.last.remove(&publisher);
        }
        Some(item)
    }
}

/// The capacity that an empty stream keeps.
const SPARE: usize = 1024;

/// The receiving end of a stream.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    id: u64,
    /// All messages up to this number were taken or abandoned.
    through: u64,
    /// Later messages that were taken.
    others: BTreeSet<u64>,
    /// Those of `others` that arrived since the last acknowledgement.
    unreported: Vec<u64>,
}

impl Incoming {
    /// Whether to deliver this message. It is false for a repetition, and for a message whose
    /// predecessor was lost, because the sender repeats both in order.
    pub(crate) fn take(&mut self, position: StreamPosition) -> bool {
        if position.stream != self.id {
            *self = Self {
                id: position.stream,
                ..Self::default()
            };
        }
        self.through = self.through.max(position.first.saturating_sub(1));
        let is_new = !self.has(position.number) && self.has(position.after);
        if is_new && position.number == self.through + 1 {
            self.through += 1;
        } else if is_new {
            self.others.insert(position.number);
        }
        while let Some(next) = self
            .others
            .first()
            .copied()
            .filter(|next| *next <= self.through + 1)
        {
            self.others.pop_first();
            self.through = self.through.max(next);
        }
        debug_assert!(
            !is_new || self.has(position.number),
            "a message that was taken is never taken again"
        );
        if self.others.contains(&position.number) {
            self.unreported.push(position.number);
        }
        is_new
    }

    /// The stream's id, the number up to which all messages arrived, and later numbers.
    pub(crate) fn acknowledgement(&mut self) -> (u64, u64, Vec<u64>) {
        (self.id, self.through, std::mem::take(&mut self.unreported))
    }

    fn has(&self, number: u64) -> bool {
        number <= self.through || self.others.contains(&number)
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn each_publishers_messages_arrive_once_and_in_order_despite_loss_and_overtaking() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut outgoing = Outgoing::new(7);
            let mut incoming = Incoming::default();
            let mut link = Vec::new();
            let mut delivered = [vec![], vec![], vec![]];
            let mut acknowledged = 0;
            let mut pushed = 0;
            while pushed < 60 || outgoing.len() > 0 {
                match random.random_range(0..8) {
                    0 | 1 if pushed < 60 => {
                        outgoing.push(
                            (pushed % 3, pushed / 3),
                            Some((pushed % 3).to_string().into()),
                            10,
                        );
                        pushed += 1;
                    }
                    2 => outgoing.send(|position, item| {
                        link.push((position, *item));
                        true
                    }),
                    3 => {
                        link.retain(|_| random.random_bool(0.5));
                        outgoing.rewind();
                    }
                    4 => {
                        let (_, through, others) = incoming.acknowledgement();
                        if random.random_bool(0.7) {
                            let done = outgoing.acknowledge(through, &others);
                            assert!(done.iter().all(|(publisher, count): &(usize, usize)| {
                                delivered[*publisher].contains(count)
                            }));
                            acknowledged += done.len();
                        }
                    }
                    _ if !link.is_empty() => {
                        let (position, (publisher, count)) =
                            link.remove(random.random_range(0..link.len().min(4)));
                        if incoming.take(position) {
                            delivered[publisher].push(count);
                        }
                    }
                    _ => {}
                }
            }
            assert!(
                delivered
                    .iter()
                    .all(|counts| counts.iter().copied().eq(0..20)),
                "seed {seed}: {delivered:?}"
            );
            assert_eq!(
                (acknowledged, outgoing.bytes(), outgoing.last.len()),
                (60, 0, 0)
            );
        }
    }

    #[test]
    fn abandoned_messages_do_not_block_later_ones() {
        let mut outgoing = Outgoing::new(7);
        let mut incoming = Incoming::default();
        outgoing.push("lost", Some("p".into()), 1);
        assert_eq!(outgoing.abandon(), ["lost"]);
        outgoing.push("next", Some("p".into()), 1);
        outgoing.send(|position, _| incoming.take(position));
        assert_eq!(incoming.acknowledgement(), (7, 2, vec![]));
    }
}
