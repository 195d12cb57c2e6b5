//! The messages of an outbox that their topics' shards will retain, by position, topic and
//! publisher.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::Message;
use crate::replica::records::Position;
use crate::replica::retained::RetainedTree;
use crate::replica::retained::cursor::{RetainedRange, topic_order};

#[derive(Debug, Default)]
pub(crate) struct ToRetain {
    in_order: VecDeque<(Position, Arc<Message>)>,
    /// The last message of each topic, including deletions.
    by_topic: RetainedTree,
    /// The last position for each publisher and topic.
    positions: BTreeMap<(ByteString, ByteString), Position>,
}

impl ToRetain {
    pub(crate) fn len(&self) -> usize {
        self.in_order.len()
    }

    #[cfg(test)]
    pub(crate) fn after(&self, after: Position) -> impl Iterator<Item = &(Position, Arc<Message>)> {
        let start = self
            .in_order
            .partition_point(|(position, _)| *position <= after);
        self.in_order.range(start..)
    }

    /// The last message of each matching topic after `after`, in topic order.
    pub(crate) fn matching<'a>(
        &'a self,
        filter: &'a str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (Position, &'a Arc<Message>)> + use<'a> {
        self.by_topic
            .matching_after(filter, after)
            .filter_map(|message| {
                Some((
                    self.position(message.publisher()?, &message.topic)?,
                    message,
                ))
            })
    }

    /// Like `RetainedTree::search`, for the topics after `after` and up to `through`. A message that
    /// is not wanted counts as a miss. The range ends early with the first message beyond `max`.
    pub(crate) fn search(
        &self,
        filter: &str,
        (after, through): (Option<&str>, Option<&str>),
        max: usize,
        misses_max: usize,
        is_wanted: impl Fn(Position, &Message) -> bool,
    ) -> (RetainedRange, usize) {
        let position = |message: &Message| self.position(message.publisher()?, &message.topic);
        let mut matching = self.by_topic.matching_after(filter, after);
        let mut range = RetainedRange {
            messages: Vec::new(),
            through: None,
        };
        let mut misses = 0;
        while let Some((message, is_match)) = matching.visit()
            && through.is_none_or(|through| topic_order(&message.topic, through).is_le())
        {
            if is_match && position(message).is_some_and(|at| is_wanted(at, message)) {
                range.messages.push(Arc::clone(message));
            } else {
                misses += 1;
            }
            if range.messages.len() > max || misses >= misses_max {
                range.through = Some(ByteString::from(&*message.topic));
                break;
            }
        }
        (range, misses)
    }

    pub(crate) fn position(&self, publisher: &ByteString, topic: &ByteString) -> Option<Position> {
        self.positions
            .get(&(publisher.clone(), topic.clone()))
            .copied()
    }

    /// Adds a message if it will be retained.
    pub(super) fn push(&mut self, position: Position, message: &Arc<Message>) {
        let Some(key) = key_of(message) else { return };
        // An insertion would keep the old key, which may share its memory with an old payload.
        self.positions.remove(&key);
        self.positions.insert(key, position);
        self.by_topic.insert(Arc::clone(message));
        self.in_order.push_back((position, Arc::clone(message)));
    }

    pub(super) fn trim(&mut self, through: Position) {
        while let Some((position, message)) = self
            .in_order
            .pop_front_if(|(position, _)| *position <= through)
        {
            if let Some(key) = key_of(&message)
                && self.positions.get(&key) == Some(&position)
            {
                self.positions.remove(&key);
                if self
                    .by_topic
                    .get(&message.topic)
                    .is_some_and(|last| Arc::ptr_eq(last, &message))
                {
                    self.by_topic.remove(&message.topic);
                }
            }
        }
        debug_assert!(
            self.by_topic.len() <= self.positions.len() && self.positions.len() <= self.len()
        );
    }
}

fn key_of(message: &Message) -> Option<(ByteString, ByteString)> {
    let publisher = message.publisher().filter(|_| message.retain)?;
    Some((publisher.clone(), message.topic.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::{Origin, QoS};
    use crate::replica::message::unreadable_message;

    fn at(index: u64) -> Position {
        Position { index, ordinal: 1 }
    }

    fn retained(publisher: &str, topic: &str) -> Arc<Message> {
        Arc::new(Message {
            topic: topic.into(),
            retain: true,
            origin: Origin::Client(publisher.into()),
            ..Message::clone(&unreadable_message(QoS::AtLeastOnce, 0))
        })
    }

    #[test]
    fn a_search_ends_at_its_limits_and_continues_there() {
        let mut all = ToRetain::default();
        for index in 100..1000 {
            all.push(at(index), &retained("a", &format!("{index}/state")));
        }
        // The filter, its bounds and the first wanted index; then the messages, misses and end.
        for (filter, bounds, first, expected) in [
            ("+/x", (None, None), 0, (0, 10, Some("109/state"))),
            (
                "+/x",
                (Some("109/state"), None),
                0,
                (0, 10, Some("119/state")),
            ),
            ("+/x", (None, Some("102/state")), 0, (0, 3, None)),
            ("#", (None, None), 500, (0, 10, Some("109/state"))),
            ("#", (None, None), 102, (4, 2, Some("105/state"))),
            ("#", (Some("997/state"), None), 0, (2, 0, None)),
        ] {
            let (range, misses) = all.search(filter, bounds, 3, 10, |at, _| at.index >= first);
            assert_eq!(
                (range.messages.len(), misses, range.through.as_deref()),
                expected
            );
        }
    }

    #[test]
    fn each_index_has_the_last_message_until_that_is_trimmed() {
        let mut all = ToRetain::default();
        for (index, publisher, topic) in [
            (1, "a", "s/2"),
            (2, "a", "s/1"),
            (3, "a", "s/1"),
            (4, "ab", "s/2"),
        ] {
            all.push(at(index), &retained(publisher, topic));
        }
        for (through, by_topic, of_a) in [
            (0, vec![3, 4], vec![3, 1]),
            (2, vec![3, 4], vec![3]),
            (3, vec![4], vec![]),
            (4, vec![], vec![]),
        ] {
            all.trim(at(through));
            assert!(
                all.matching("s/+", None)
                    .map(|(at, _)| at.index)
                    .eq(by_topic)
            );
            let position = |topic: &str| all.position(&"a".into(), &topic.into());
            let positions = ["s/1", "s/2"].into_iter().filter_map(position);
            assert!(positions.map(|at| at.index).eq(of_a));
        }
    }
}
