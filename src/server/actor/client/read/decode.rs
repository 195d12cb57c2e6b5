//! Decodes incoming bytes into packets for the session machine.

use std::time::Duration;

use actix::Context;

use crate::actor::client::Client;
use crate::actor::client::assigned_id::assigned_client_id;
use crate::actor::client::connect::TOO_MANY_LEVELS;
use crate::actor::findings::Kind;
use crate::mqtt::{Packet, PublishRefusal, ReasonCode, codec};
use crate::telemetry::RateLimited;

use super::{Input, TURN_PACKETS_MAX};

/// The first byte of the packet.
const DISCONNECT: u8 = 0xE0;
/// The packet type, in the high bits of the first byte.
const PUBLISH: u8 = 3;
/// The limit on every packet but PUBLISH. A list of short filters takes 40 times its size once it
/// is decoded.
const CONTROL_PACKET_BYTES_MAX: usize = 1024 * 1024;

static BUDGET_EXCEEDED: RateLimited = RateLimited::new(Duration::from_secs(10));

impl Client {
    /// Handles the complete packets in `bytes` and buffers the rest.
    pub(in crate::actor::client) fn on_bytes(&mut self, bytes: &[u8], ctx: &mut Context<Self>) {
        self.local.node().metrics.transferred(bytes.len(), 0);
        self.machine.handle_bytes(self.now);
        // Checked after the read, because the thread may have been suspended since the last check.
        // These bytes may then follow a SUBACK that did not wait for this node.
        self.reader.awaits_lease = self.local.node().is_stale();
        self.reader.defers_disconnect = self.reader.may_defer_disconnect
            && self.reader.partial.is_empty()
            && bytes.first() == Some(&DISCONNECT);
        let mut rest = bytes;
        while !self.reader.partial.is_empty() && !rest.is_empty() && !self.has_ended() {
            // Copy only the bytes that complete the buffered packet.
            let wanted = if self.may_take(Input::Packet) {
                self.reader
                    .partial
                    .missing(self.machine.max_packet_size_bytes())
            } else {
                usize::MAX
            };
            let (some, after) = rest.split_at(wanted.min(rest.len()));
            rest = after;
            self.keep(some, ctx);
            self.on_partial(ctx);
        }
        let used = self.on_slice(rest, ctx);
        if !self.has_ended() {
            self.keep(rest.get(used..).unwrap_or_default(), ctx);
        }
        if self.has_packet_to_take() {
            self.on_partial(ctx);
        }
        if self.reader.partial.is_empty() {
            return;
        }
        if self.may_take(Input::Packet) {
            self.machine.handle_partial_packet(
                self.reader
                    .partial
                    .missing(self.machine.max_packet_size_bytes()),
                self.now,
            );
        } else {
            // The kept bytes may be whole packets that the broker has not taken yet.
            self.machine.restart_keep_alive(self.now);
        }
    }

    /// Buffers bytes of an incomplete packet, or disconnects if the node's read budget is used up.
    fn keep(&mut self, bytes: &[u8], ctx: &mut Context<Self>) {
        let first_byte = self
            .reader
            .partial
            .bytes()
            .first()
            .or(bytes.first())
            .copied();
        if self
            .reader
            .partial
            .append(bytes, self.machine.max_packet_size_bytes())
        {
            return;
        }
        self.count_if_publish(first_byte, PublishRefusal::IncompletePacketMemory);
        crate::warn_limited!(
            BUDGET_EXCEEDED,
            peer = ?self.accepted.peer(),
            "disconnecting a client: incomplete packets exceed restrictions/max-incomplete-packet-memory, or their share of the free memory"
        );
        self.reader.partial.take_all();
        let reason = "the node's memory limit for incomplete packets is reached";
        self.disconnect(Kind::ClosedAtLimit, ReasonCode::QuotaExceeded, reason);
        self.run_effects(ctx);
    }

    /// Reads a fixed header. A packet that is too large is refused before its body arrives.
    #[inline]
    fn frame(&self, bytes: &[u8]) -> Result<Option<codec::Frame>, codec::DecodeError> {
        let mut max = self.machine.max_packet_size_bytes();
        if bytes.first().is_some_and(|byte| byte >> 4 != PUBLISH) {
            max = max.min(CONTROL_PACKET_BYTES_MAX);
        }
        codec::frame_of_any_version(bytes, max)
    }

    /// See `Machine::subscriptions_first`.
    #[inline]
    fn subscriptions_first(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let is_refused = |filter: &str| self.rules().limits.has_too_many_levels(filter);
        self.machine.subscriptions_first(bytes, is_refused)
    }

    /// Handles packets directly from the thread's read buffer. Returns the bytes consumed. Packets
    /// that are to be reordered are left for the connection's own buffer.
    fn on_slice(&mut self, bytes: &[u8], ctx: &mut Context<Self>) -> usize {
        let mut used = 0;
        while self.may_take(Input::Packet) {
            let rest = bytes.get(used..).unwrap_or_default();
            if self.subscriptions_first(rest).is_some() {
                break;
            }
            match self.frame(rest) {
                Ok(Some(frame)) if rest.len() >= frame.total_len() => {
                    let packet = rest.get(..frame.total_len()).unwrap_or_default();
                    used += frame.total_len();
                    match self
                        .machine
                        .protocol()
                        .and_then(|_| codec::decode_bare_ack(packet))
                    {
                        Some(ack) => self.on_decoded(ack, packet.len(), ctx),
                        None => self.on_packet(frame, codec::copy_packet(packet), ctx),
                    }
                }
                Ok(_) => break,
                Err(error) => {
                    self.on_decode_error(&error, rest, ctx);
                    break;
                }
            }
        }
        self.report_progress(ctx);
        used
    }

    /// Handles the complete packets in the connection's own buffer.
    pub(super) fn on_partial(&mut self, ctx: &mut Context<Self>) {
        while self.may_take(Input::Packet) && !self.reader.partial.is_empty() {
            if let Some(start) = self.subscriptions_first(self.reader.partial.bytes()) {
                self.reader.partial.overwrite_start(&start);
            }
            match self.frame(self.reader.partial.bytes()) {
                Ok(Some(frame)) if self.reader.partial.bytes().len() >= frame.total_len() => {
                    let packet = self.reader.partial.take(frame.total_len());
                    self.on_packet(frame, packet, ctx);
                }
                Ok(_) => break,
                Err(error) => {
                    let bytes = self.reader.partial.take_all();
                    self.on_decode_error(&error, &bytes, ctx);
                    break;
                }
            }
        }
        self.report_progress(ctx);
        self.reader.partial.free_if_empty();
    }

    /// Whether a complete packet is buffered and can be handled now.
    pub(super) fn has_packet_to_take(&self) -> bool {
        let kept = self.reader.partial.bytes();
        let is_whole = || {
            codec::frame_of_any_version(kept, codec::MAX_PACKET_SIZE)
                .ok()
                .flatten()
                .is_some_and(|frame| kept.len() >= frame.total_len())
        };
        !kept.is_empty()
            && !self.lifecycle.is_peer_gone()
            && self.may_take(Input::Packet)
            && is_whole()
    }

    fn on_packet(&mut self, frame: codec::Frame, packet: bytes::Bytes, ctx: &mut Context<Self>) {
        let size_bytes = packet.len();
        // If the first packet is malformed, its bytes give the protocol version for the response.
        let first = self.machine.protocol().is_none().then(|| packet.clone());
        let first_byte = [frame.first_byte];
        match codec::decode(frame, packet, self.machine.protocol()) {
            Ok(decoded) => self.on_decoded(decoded, size_bytes, ctx),
            Err(error) => {
                self.on_decode_error(&error, first.as_deref().unwrap_or(&first_byte), ctx)
            }
        }
    }

    /// Handles one packet. Consecutive acknowledgements and stored messages are batched, and the
    /// caller reports them after the last packet.
    fn on_decoded(&mut self, packet: Packet, size_bytes: usize, ctx: &mut Context<Self>) {
        debug_assert!(
            !self.awaits_lease(),
            "a packet that was read without a lease waits for the catch-up"
        );
        self.reader.turn_packets += 1;
        if matches!(packet, Packet::Publish(_))
            && self.local.node().memory().hub_inboxes.is_exceeded()
        {
            // One read can hold hundreds of broadcasts, each with thousands of deliveries.
            self.reader.turn_packets = TURN_PACKETS_MAX;
        }
        if !matches!(
            packet,
            Packet::Puback(_) | Packet::Pubrec(_) | Packet::Pubcomp(_)
        ) {
            // Commands keep packet order: a message may need the queue slot that an earlier
            // acknowledgement frees.
            self.report_deliveries(ctx);
        }
        self.local.node().metrics.received(&packet);
        self.local
            .node()
            .metrics
            .received_bytes(matches!(packet, Packet::Publish(_)), size_bytes);
        self.record_received(&packet);
        self.spend(&packet);
        self.charge_rate(&packet, size_bytes);
        if self.refuse_deep_topic(&packet) {
            return self.run_pending_effects(ctx);
        }
        let connect = self.unchecked_connect(&packet);
        let assigned = || assigned_client_id(self.connection);
        let is_bridged = self.local.node().bridged_topics.contains_topic_of(&packet);
        self.machine.handle_classified_packet(
            packet,
            is_bridged,
            &assigned,
            self.now,
            &mut self.effects,
        );
        self.skip_answered_ping();
        if let Some(connect) = connect {
            self.record_if_invalid(&connect);
        }
        self.run_pending_effects(ctx);
    }

    fn on_decode_error(
        &mut self,
        error: &codec::DecodeError,
        bytes: &[u8],
        ctx: &mut Context<Self>,
    ) {
        tracing::debug!(peer = ?self.accepted.peer(), %error, "received an invalid packet");
        self.count_if_publish(
            bytes.first().copied(),
            error
                .reason_code()
                .map_or(PublishRefusal::Malformed, PublishRefusal::of),
        );
        let version = if self.machine.protocol().is_none() {
            codec::connect_version(bytes)
        } else {
            None
        };
        self.note_decode_error(error, bytes);
        self.machine
            .handle_decode_error(error, version, self.now, &mut self.effects);
        self.run_effects(ctx);
    }

    /// Counts the refusal of a packet that was not decoded, if its first byte is that of a PUBLISH.
    fn count_if_publish(&self, first_byte: Option<u8>, refusal: PublishRefusal) {
        if self.acceptance.is_accepted() && first_byte.is_some_and(|byte| byte >> 4 == PUBLISH) {
            self.local.node().metrics.own.publish_refused(refusal);
        }
    }

    /// The transport framing is invalid, and the transport has already notified the peer. This
    /// counts as a disconnect by the broker.
    pub(super) fn on_bad_frame(&mut self, ctx: &mut Context<Self>) {
        if !self.lifecycle.is_closing() {
            self.note_decode_error(&codec::DecodeError::Carrier, &[]);
            self.machine.handle_decode_error(
                &codec::DecodeError::Carrier,
                None,
                self.now,
                &mut self.effects,
            );
            self.run_effects(ctx);
        }
    }

    /// Ends the connection, and returns true, if a topic or filter of the packet has too many
    /// levels.
    fn refuse_deep_topic(&mut self, packet: &Packet) -> bool {
        let limits = self.rules().limits;
        let code = match packet {
            Packet::Publish(publish) if limits.has_too_many_levels(&publish.topic) => {
                self.local
                    .node()
                    .metrics
                    .own
                    .publish_refused(PublishRefusal::TopicInvalid);
                ReasonCode::TopicNameInvalid
            }
            Packet::Subscribe(subscribe)
                if subscribe
                    .filters
                    .iter()
                    .any(|it| limits.has_too_many_levels(&it.filter)) =>
            {
                ReasonCode::TopicFilterInvalid
            }
            _ => return false,
        };
        self.disconnect(Kind::ClosedAtLimit, code, TOO_MANY_LEVELS);
        true
    }
}
