//! Moves SUBSCRIBEs and UNSUBSCRIBEs ahead of the messages that wait for an earlier one.
//!
//! A PUBLISH waits until the client's earlier subscriptions are in effect, and nothing behind it is
//! handled meanwhile. So SUBSCRIBE and PUBLISH in turn would take a commit each. But a SUBSCRIBE
//! that matches none of the messages before it has the same result ahead of them, where it shares a
//! commit with the others. The same holds for an UNSUBSCRIBE.
//!
//! Only the bytes that the caller has already read are reordered. Each packet then takes the usual
//! path, with all its limits.

use std::borrow::Cow;

use bytestring::ByteString;

use super::{Machine, State};
use crate::connection::connected::Connected;
use crate::kubemq::Grammar;
use crate::mqtt::codec::{self, Frame};
use crate::mqtt::{Packet, ProtocolVersion, SubscriptionFilter, topic_filter};

/// Packet types, in the high bits of the first byte.
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBCOMP: u8 = 7;
const SUBSCRIBE: u8 = 8;
const UNSUBSCRIBE: u8 = 10;
const PINGREQ: u8 = 12;

/// Limits of one search. Each filter is compared with each topic.
const BYTES_MAX: usize = 64 * 1024;
const TOPICS_MAX: usize = 256;
const FILTERS_MAX: usize = 256;

impl Machine {
    /// If the first packet of `input` is a PUBLISH that would wait, and later changes of the
    /// subscriptions may pass it, returns the start of `input` with those first. The caller should
    /// overwrite that start.
    ///
    /// `is_refused` tells whether the caller would end the connection because of a filter.
    #[inline]
    pub fn subscriptions_first(
        &self,
        input: &[u8],
        is_refused: impl Fn(&str) -> bool,
    ) -> Option<Vec<u8>> {
        let State::Connected(connected) = &self.state else {
            return None;
        };
        if input.first()? >> 4 != PUBLISH || !connected.changes_subscriptions() {
            return None;
        }
        reorder(connected, self.grammar, input, &is_refused)
    }
}

#[cold]
fn reorder(
    connected: &Connected,
    grammar: Option<Grammar>,
    input: &[u8],
    is_refused: &dyn Fn(&str) -> bool,
) -> Option<Vec<u8>> {
    // In MQTT 3.1, a refused subscription ends the connection. SUBSCRIBEs wait for each other if
    // the authorization service decides.
    if connected.peer.protocol == ProtocolVersion::V3_1 || connected.principal.asks_service() {
        return None;
    }
    let packet_bytes_max = connected.settings.max_packet_size_bytes as usize;
    let mut rest = input.get(..BYTES_MAX).unwrap_or(input);
    let mut search = Search {
        connected,
        grammar,
        is_refused,
        topics: Vec::new(),
        filters: 0,
        has_acknowledgement: false,
    };
    let mut moved = Vec::new();
    let mut passed = Vec::new();
    let mut passed_len = 0;
    while let Ok(Some(frame)) = codec::frame_of_any_version(rest, packet_bytes_max)
        && let Some((packet, after)) = rest.split_at_checked(frame.total_len())
    {
        match frame.first_byte >> 4 {
            PUBLISH if search.add_topic(frame, packet) => passed.push(packet),
            PINGREQ => passed.push(packet),
            PUBACK..=PUBCOMP => {
                search.has_acknowledgement = true;
                passed.push(packet);
            }
            SUBSCRIBE | UNSUBSCRIBE if search.may_pass(frame, packet) => {
                moved.push(packet);
                passed_len = passed.len();
            }
            _ => break,
        }
        rest = after;
    }
    moved.extend(passed.into_iter().take(passed_len));
    (!moved.is_empty()).then(|| moved.concat())
}

struct Search<'a> {
    connected: &'a Connected,
    grammar: Option<Grammar>,
    is_refused: &'a dyn Fn(&str) -> bool,
    /// The topics of the messages so far. Like the filters, they lack a tenant's prefix.
    topics: Vec<Cow<'a, str>>,
    filters: usize,
    /// An UNSUBSCRIBE passes no acknowledgement, or a job that is done could go to another member.
    has_acknowledgement: bool,
}

impl<'a> Search<'a> {
    /// Returns false if nothing may pass this PUBLISH. An empty topic stands for an alias, and a
    /// wildcard does match a `$` topic below a tenant's prefix.
    fn add_topic(&mut self, frame: Frame, packet: &'a [u8]) -> bool {
        let topic = topic_of(frame, packet).filter(|topic| {
            !topic.is_empty() && !topic.starts_with('$') && self.topics.len() < TOPICS_MAX
        });
        let routed = topic.and_then(|topic| self.routed(topic));
        routed.map(|topic| self.topics.push(topic)).is_some()
    }

    /// The form in which a topic or filter is matched.
    fn routed<'t>(&self, text: &'t str) -> Option<Cow<'t, str>> {
        match self.grammar {
            Some(grammar) => grammar.canonical_text(text).map(Cow::Owned),
            None => Some(Cow::Borrowed(text)),
        }
    }

    /// Whether a SUBSCRIBE or UNSUBSCRIBE is valid, and concerns none of the messages so far.
    fn may_pass(&mut self, frame: Frame, packet: &[u8]) -> bool {
        let connected = self.connected;
        let protocol = Some(connected.peer.protocol);
        match codec::decode(frame, codec::copy_packet(packet), protocol) {
            Ok(Packet::Subscribe(subscribe)) => {
                let requests = &subscribe.filters;
                self.count_filters(requests.len())
                    && (subscribe.subscription_identifier.is_none()
                        || connected.settings.subscription_identifiers)
                    && requests.iter().all(|request| {
                        connected.check_request(request).is_ok()
                            && self.is_unrelated(&request.filter)
                    })
            }
            Ok(Packet::Unsubscribe(unsubscribe)) if !self.has_acknowledgement => {
                let filters = &unsubscribe.filters;
                self.count_filters(filters.len())
                    && filters.iter().all(|filter| {
                        connected
                            .settings
                            .check_text(filter, "topic filter")
                            .is_ok()
                            && self.is_unrelated(filter)
                    })
            }
            _ => false,
        }
    }

    fn count_filters(&mut self, count: usize) -> bool {
        self.filters += count;
        self.filters <= FILTERS_MAX
    }

    /// A `$` filter may get a report about a message. With KubeMQ's grammar, it gets only replies.
    fn is_unrelated(&self, written: &ByteString) -> bool {
        let parsed = self.connected.parse_filter(written).ok().and_then(|it| {
            // KubeMQ's grammar leaves the filter unparsed.
            self.grammar
                .map_or(Some(it), |_| SubscriptionFilter::parse(written).ok())
        });
        let Some(SubscriptionFilter { filter, .. }) =
            parsed.filter(|_| !(self.is_refused)(written))
        else {
            return false;
        };
        if filter.starts_with('$') {
            return self.grammar.is_some();
        }
        self.routed(&filter).is_some_and(|filter| {
            let matches = |topic: &Cow<'_, str>| topic_filter::matches(&filter, topic);
            !self.topics.iter().any(matches)
        })
    }
}

fn topic_of(frame: Frame, packet: &[u8]) -> Option<&str> {
    let (len, rest) = packet.get(frame.header_len..)?.split_first_chunk()?;
    str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*len)))?).ok()
}
