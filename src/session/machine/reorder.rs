//! Moves SUBSCRIBEs ahead of the messages that wait for an earlier SUBSCRIBE.
//!
//! A PUBLISH waits until the client's earlier subscriptions are in effect, and nothing behind it is
//! handled meanwhile. So SUBSCRIBE and PUBLISH in turn would take a commit each. But a SUBSCRIBE
//! that matches none of the messages before it has the same result ahead of them, where it shares a
//! commit with the others.
//!
//! Only the bytes that the caller has already read are reordered. Each packet then takes the usual
//! path, with all its limits.

use super::{Machine, State};
use crate::connection::connected::Connected;
use crate::mqtt::codec::{self, Frame};
use crate::mqtt::{Packet, ProtocolVersion, topic_filter};

/// Packet types, in the high bits of the first byte.
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBCOMP: u8 = 7;
const SUBSCRIBE: u8 = 8;
const PINGREQ: u8 = 12;

/// Limits of one search. Each filter is compared with each topic.
const BYTES_MAX: usize = 64 * 1024;
const TOPICS_MAX: usize = 256;
const FILTERS_MAX: usize = 256;

impl Machine {
    /// If the first packet of `input` is a PUBLISH that would wait, and later SUBSCRIBEs may pass it,
    /// returns the start of `input` with those first. The caller should overwrite that start.
    ///
    /// `is_refused` tells whether the caller would end the connection because of a filter.
    #[inline]
    pub fn subscribes_first(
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
        reorder(connected, input, &is_refused)
    }
}

#[cold]
fn reorder(
    connected: &Connected,
    input: &[u8],
    is_refused: &dyn Fn(&str) -> bool,
) -> Option<Vec<u8>> {
    // In MQTT 3.1, a refused subscription ends the connection. KubeMQ's grammar has its own rules
    // for matching, and SUBSCRIBEs wait for each other if the authorization service decides.
    if connected.peer.protocol == ProtocolVersion::V3_1
        || connected.peer.kubemq
        || connected.principal.asks_service()
    {
        return None;
    }
    let packet_bytes_max = connected.settings.max_packet_size_bytes as usize;
    let mut rest = input.get(..BYTES_MAX).unwrap_or(input);
    let mut search = Search {
        connected,
        is_refused,
        topics: Vec::new(),
        filters: 0,
    };
    let mut moved = Vec::new();
    let mut passed = Vec::new();
    let mut passed_len = 0;
    while let Ok(Some(frame)) = codec::frame_of_any_version(rest, packet_bytes_max)
        && let Some((packet, after)) = rest.split_at_checked(frame.total_len())
    {
        match frame.first_byte >> 4 {
            PUBLISH if search.add_topic(frame, packet) => passed.push(packet),
            PUBACK..=PUBCOMP | PINGREQ => passed.push(packet),
            SUBSCRIBE if search.may_pass(frame, packet) => {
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
    is_refused: &'a dyn Fn(&str) -> bool,
    /// The topics of the messages so far. Like the filters, they lack a tenant's prefix.
    topics: Vec<&'a str>,
    filters: usize,
}

impl<'a> Search<'a> {
    /// Returns false if nothing may pass this PUBLISH. An empty topic stands for an alias, and a
    /// wildcard does match a `$` topic below a tenant's prefix.
    fn add_topic(&mut self, frame: Frame, packet: &'a [u8]) -> bool {
        let topic = topic_of(frame, packet).filter(|topic| {
            !topic.is_empty() && !topic.starts_with('$') && self.topics.len() < TOPICS_MAX
        });
        self.topics.extend(topic);
        topic.is_some()
    }

    /// Whether a SUBSCRIBE is valid, and gets none of the messages so far. A `$` filter may get a
    /// report about one.
    fn may_pass(&mut self, frame: Frame, packet: &[u8]) -> bool {
        let connected = self.connected;
        let protocol = Some(connected.peer.protocol);
        let decoded = codec::decode(frame, codec::copy_packet(packet), protocol);
        let Ok(Packet::Subscribe(subscribe)) = decoded else {
            return false;
        };
        self.filters += subscribe.filters.len();
        let is_unrelated = |filter: &str| {
            let matches = |topic: &&str| topic_filter::matches(filter, topic);
            !filter.starts_with('$') && !self.topics.iter().any(matches)
        };
        self.filters <= FILTERS_MAX
            && (subscribe.subscription_identifier.is_none()
                || connected.settings.subscription_identifiers)
            && subscribe.filters.iter().all(|request| {
                !(self.is_refused)(&request.filter)
                    && connected
                        .check_request(request)
                        .is_ok_and(|(it, _)| is_unrelated(&it.filter))
            })
    }
}

fn topic_of(frame: Frame, packet: &[u8]) -> Option<&str> {
    let (len, rest) = packet.get(frame.header_len..)?.split_first_chunk()?;
    str::from_utf8(rest.get(..usize::from(u16::from_be_bytes(*len)))?).ok()
}
