//! The user property with which a bridge recognizes a message that has come round.
//!
//! Each crossing adds a mark. A client that answers with the properties and the payload of a
//! request copies them, so a mark also records the direction and the topic:
//!
//! ```text
//! <hash of bridge and payload>-<i or o>-<length of the stem>-<hash of the stem>-<hash of the new topic>
//! ```
//!
//! The stem is the topic before the crossing, without the route's prefix. Other forms are ignored,
//! such as that of commit f9ac5ac6, which has only the first hash. A message with such a mark
//! crosses once more.

use bytestring::ByteString;
use troupemq_mqtt::UserProperties;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(super) const NAME: &str = "troupemq-bridge";
/// Ends the loops that change a topic in another way than by a prefix.
const CROSSINGS_MAX: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// `may_be_echo`: No Local does not apply, as for a retained message or a shared subscription.
    In {
        may_be_echo: bool,
    },
    Out,
}

/// A message that is about to cross a bridge.
pub(super) struct Crossing<'a> {
    /// Identifies the bridge.
    pub identity: u64,
    pub direction: Direction,
    pub payload: &'a [u8],
    pub topic: &'a str,
    /// The prefix that the route removes from `topic`.
    pub prefix: &'a str,
}

struct Mark {
    message: u64,
    is_inbound: bool,
    stem_len: usize,
    stem: u64,
    destination: u64,
}

impl Crossing<'_> {
    /// Whether the message has crossed in this direction before, perhaps under a shorter topic, or
    /// is about to return to where it came from.
    pub(crate) fn has_come_round(&self, properties: &UserProperties) -> bool {
        let marks: Vec<&str> = properties
            .iter()
            .filter(|(name, _)| &**name == NAME)
            .map(|(_, value)| &**value)
            .collect();
        if marks.is_empty() {
            return false;
        }
        let message = self.message();
        let topic = short_hash(self.topic, 0);
        let mut crossings = 0;
        let may_be_echo = self.direction == Direction::In { may_be_echo: true };
        marks.iter().enumerate().any(|(index, text)| {
            match Mark::parse(text).filter(|mark| mark.message == message) {
                None => false,
                Some(mark) if mark.is_inbound == self.is_inbound() => {
                    crossings += 1;
                    crossings >= CROSSINGS_MAX || self.ends_with_stem_of(&mark)
                }
                // Without a later mark or an echo, a client has published it.
                Some(mark) => mark.destination == topic && (index + 1 < marks.len() || may_be_echo),
            }
        })
    }

    /// The mark for a message that gets the topic `destination`.
    pub(crate) fn mark(&self, destination: &str) -> ByteString {
        let direction = if self.is_inbound() { 'i' } else { 'o' };
        let stem = self.stem();
        let stem_hash = self.stem_hash(stem);
        let destination = short_hash(destination, 0);
        format!(
            "{:016x}-{direction}-{}-{stem_hash:08x}-{destination:08x}",
            self.message(),
            stem.len()
        )
        .into()
    }

    fn ends_with_stem_of(&self, mark: &Mark) -> bool {
        let stem = self.stem();
        let split = stem
            .len()
            .checked_sub(mark.stem_len)
            .and_then(|at| stem.split_at_checked(at));
        let starts_a_level = |(added, end): &(&str, &str)| {
            added.is_empty() || added.ends_with('/') || end.starts_with('/')
        };
        split
            .filter(starts_a_level)
            .is_some_and(|(_, end)| self.stem_hash(end) == mark.stem)
    }

    fn is_inbound(&self) -> bool {
        self.direction != Direction::Out
    }

    fn message(&self) -> u64 {
        xxh3_64_with_seed(self.payload, self.identity)
    }

    fn stem(&self) -> &str {
        self.topic.strip_prefix(self.prefix).unwrap_or_default()
    }

    /// It includes the prefix, because routes with different prefixes can have equal stems.
    fn stem_hash(&self, stem: &str) -> u64 {
        short_hash(stem, xxh3_64(self.prefix.as_bytes()))
    }
}

impl Mark {
    fn parse(text: &str) -> Option<Self> {
        let hash = |text| u64::from_str_radix(text, 16).ok();
        let mut parts = text.split('-');
        Some(Self {
            message: hash(parts.next()?)?,
            is_inbound: parts.next()? == "i",
            stem_len: parts.next()?.parse().ok()?,
            stem: hash(parts.next()?)?,
            destination: hash(parts.next()?)?,
        })
    }
}

fn short_hash(text: &str, seed: u64) -> u64 {
    xxh3_64_with_seed(text.as_bytes(), seed) >> 32
}

#[cfg(test)]
mod tests {
    use super::Direction::Out;
    use super::*;

    const IN: Direction = Direction::In { may_be_echo: false };
    const ECHO: Direction = Direction::In { may_be_echo: true };

    /// The bridge, the direction and the topic. A `|` ends the route's prefix.
    type Hop<'a> = (u64, Direction, &'a str);

    /// Carries one payload with all its properties over the hops, and returns how many it crosses.
    fn crossed(hops: &[Hop<'_>]) -> usize {
        let mut properties = UserProperties::new();
        let crosses = |&&(identity, direction, route): &&Hop<'_>| {
            let prefix = route.split_once('|').map_or("", |(prefix, _)| prefix);
            let topic = route.replace('|', "");
            let crossing = Crossing {
                identity,
                direction,
                payload: b"on",
                topic: &topic,
                prefix,
            };
            let has_come_round = crossing.has_come_round(&properties);
            properties.push((NAME.into(), crossing.mark(&topic)));
            !has_come_round
        };
        hops.iter().take_while(crosses).count()
    }

    #[test]
    fn replies_that_copy_the_payload_and_the_properties_cross() {
        let conversations: [&[Hop<'_>]; 6] = [
            &[
                (1, IN, "cmd/lamp"),
                (1, Out, "state/lamp"),
                (1, IN, "cmd/lamp2"),
                (1, Out, "state/lamp2"),
            ],
            &[(1, Out, "request"), (1, ECHO, "reply/request")],
            &[(1, IN, "lamp"), (1, Out, "lamp")],
            &[(1, Out, "lamp"), (1, IN, "lamp")],
            &[
                (1, Out, "cmd/|lamp"),
                (2, Out, "state/lamp"),
                (1, Out, "log/|lamp"),
            ],
            &[(1, Out, "lamp"), (2, Out, "done"), (1, Out, "headlamp")],
        ];
        for hops in conversations {
            assert_eq!(crossed(hops), hops.len(), "{hops:?}");
        }
    }

    #[test]
    fn a_looping_message_is_stopped() {
        let loops: [&[Hop<'_>]; 8] = [
            &[(1, Out, "t"), (2, Out, "t"), (1, Out, "t")],
            &[(1, IN, "t"), (1, ECHO, "t")],
            &[(1, Out, "t"), (2, Out, "a/t"), (1, Out, "b/a/t")],
            &[(1, Out, "l/|t"), (1, Out, "l/|more/t")],
            &[(1, Out, "t"), (1, ECHO, "t")],
            &[(1, IN, "t"), (2, Out, "t"), (1, Out, "t")],
            &[(1, IN, "cmd"), (1, Out, "state"), (1, IN, "cmd")],
            &[
                (1, Out, "t"),
                (1, Out, "t/x"),
                (1, Out, "t/x/x"),
                (1, Out, "t/x/x/x"),
                (1, Out, "t/x/x/x/x"),
            ],
        ];
        for hops in loops {
            assert_eq!(crossed(hops), hops.len() - 1, "{hops:?}");
        }
    }

    #[test]
    fn another_payload_and_other_forms_of_the_mark_do_not_stop_a_message() {
        let crossing = Crossing {
            identity: 1,
            direction: Out,
            payload: b"on",
            topic: "é/t",
            prefix: "",
        };
        let of_another = Crossing {
            payload: b"off",
            ..crossing
        }
        .mark("t")
        .to_string();
        let own = format!("{:016x}", crossing.message());
        for mark in [
            of_another,
            format!("{own}-o-3-0-0"),
            format!("{own}-o-999-0-0"),
            own,
            "-".repeat(9),
        ] {
            assert!(
                !crossing.has_come_round(&vec![(NAME.into(), mark.as_str().into())]),
                "{mark}"
            );
        }
    }

    #[test]
    fn the_mark_keeps_its_form() {
        let crossing = Crossing {
            identity: 1,
            direction: IN,
            payload: b"on",
            topic: "r/cmd/lamp",
            prefix: "r/",
        };
        assert_eq!(
            crossing.mark("l/cmd/lamp"),
            "f0756015df91c8ac-i-8-21583463-f0f15815"
        );
    }
}
