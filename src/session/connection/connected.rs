//! The state of an established connection, and the dispatch of its packets.

use std::collections::VecDeque;
use std::sync::Arc;

use bytestring::ByteString;

use super::access::Access;
use super::authenticate::Enhanced;
use super::inbound::Inbound;
use super::subscribe::Answers;
use super::topic_alias::TopicAliases;
use crate::auth::Principal;
use crate::handshake::connect::Negotiated;
use crate::interface::activity::Counters;
use crate::interface::effect::{Effect, End, Ticket};
use crate::interface::now::Now;
use crate::lazy_box::LazyBox;
use crate::limits::error::Violation;
use crate::limits::keep_alive::KeepAlive;
use crate::limits::lifetime::Lifetime;
use crate::limits::peer::Peer;
use crate::limits::settings::SessionSettings;
use crate::mqtt::Packet;
use crate::mqtt::packet::PacketId;
use crate::outbound::Outbound;
use crate::outbound::sent_alias::SentAliases;

/// Reading stops at this many pending requests. It is enough to fill a replicated batch, and bounds
/// the memory that one client can hold.
const PENDING_REQUESTS_MAX: usize = 256;

/// A connection whose CONNACK said Success.
#[derive(Debug)]
pub(crate) struct Connected {
    pub(crate) settings: Arc<SessionSettings>,
    pub(crate) peer: Peer,
    /// The key of the session.
    pub(crate) client_id: ByteString,
    pub(crate) principal: Arc<Principal>,
    /// `None` if the credentials never expire.
    pub(crate) lifetime: Option<Box<Lifetime>>,
    /// `None` without an Authentication Method.
    pub(crate) enhanced: Option<Box<Enhanced>>,
    /// As negotiated by CONNECT; 0 ends the session with the connection.
    pub(crate) session_expiry_interval_s: u32,
    pub(crate) keep_alive: KeepAlive,
    pub(crate) inbound: Inbound,
    pub(crate) outbound: Outbound,
    /// Pending requests other than publishes, oldest first.
    pub(crate) pending: LazyBox<VecDeque<(Ticket, PendingRequest)>>,
    last_ticket: u64,
    pub(crate) counters: Counters,
    pub(crate) access: LazyBox<Access>,
}

/// A request that awaits the caller's response.
#[derive(Debug)]
pub(crate) enum PendingRequest {
    Release(PacketId),
    /// Includes the Reason String for unauthorized filters.
    Subscribe(PacketId, Answers, Option<ByteString>),
    Unsubscribe(PacketId, Answers),
}

/// Whether the connection continues after a packet.
#[derive(Debug)]
pub(crate) enum Next {
    Continue,
    /// The client sent DISCONNECT.
    End(End),
}

impl Connected {
    pub(crate) fn new(
        settings: Arc<SessionSettings>,
        negotiated: Negotiated,
        received: Vec<PacketId>,
        now: Now,
    ) -> Self {
        Self {
            peer: negotiated.peer,
            client_id: negotiated.client_id,
            lifetime: Lifetime::of(&negotiated.principal, now).map(Box::new),
            principal: negotiated.principal,
            enhanced: negotiated
                .method
                .map(|method| Box::new(Enhanced::new(method, negotiated.claimed_name))),
            session_expiry_interval_s: negotiated.session_expiry_interval_s,
            keep_alive: KeepAlive::new(
                negotiated.keep_alive_s,
                settings.keep_alive_multiplier_milli,
                settings.keep_alive_policy,
                now.mono_ms,
            ),
            inbound: Inbound::resume(
                received,
                TopicAliases::new(negotiated.topic_alias_max, &settings.alias_memory),
            ),
            outbound: Outbound::new(
                negotiated.send_window,
                SentAliases::new(negotiated.sent_topic_alias_max, &settings.alias_memory),
            ),
            pending: LazyBox::default(),
            last_ticket: 0,
            counters: Counters::new(now.mono_ms),
            access: LazyBox::default(),
            settings,
        }
    }

    /// Whether more packets are accepted: few enough requests are pending, and no refusal is about
    /// to end the connection.
    pub(crate) fn has_capacity(&self, held: usize) -> bool {
        self.inbound.awaited_len() + self.pending.len() < PENDING_REQUESTS_MAX + held
            && !self.inbound.has_fatal_verdict()
    }

    /// Whether the client still waits for the acknowledgement of a packet that was processed.
    pub(crate) fn owes_acknowledgements(&self) -> bool {
        self.inbound.awaited_len() > 0 || !self.pending.is_empty()
    }

    /// Whether a packet must wait. A client's message must see its earlier SUBSCRIBE or
    /// UNSUBSCRIBE, even if the client did not wait for the acknowledgement.
    pub(crate) fn waits_for_subscriptions(&self, packet: &Packet) -> bool {
        let is_ordered = match packet {
            Packet::Publish(_) => true,
            // This client is read ahead, so the caller cannot order these by pausing its reads.
            Packet::Subscribe(_) | Packet::Unsubscribe(_) => self.principal.asks_service(),
            _ => false,
        };
        is_ordered && self.changes_subscriptions()
    }

    /// Whether a SUBSCRIBE or UNSUBSCRIBE is pending.
    #[inline]
    pub(crate) fn changes_subscriptions(&self) -> bool {
        self.pending.iter().any(|(_, q)| {
            matches!(
                q,
                PendingRequest::Subscribe(..) | PendingRequest::Unsubscribe(..)
            )
        })
    }

    /// Handles one packet. `is_bridged`: a bridge names its `$` topic.
    ///
    /// # Errors
    /// The violation that ends the connection, and the type of the packet.
    pub(crate) fn handle(
        &mut self,
        packet: Packet,
        is_bridged: bool,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<Next, (Violation, &'static str)> {
        let of = |packet: &'static str| move |violation| (violation, packet);
        self.counters.packet(
            matches!(
                packet,
                Packet::Puback(_) | Packet::Pubrec(_) | Packet::Pubcomp(_)
            ),
            now.mono_ms,
        );
        match packet {
            Packet::Publish(publish) => {
                self.counters.received += 1;
                self.published(*publish, is_bridged, now, out)
                    .map_err(of("PUBLISH"))?;
            }
            Packet::Pubrel(ack) => self.released(ack.packet_id, out).map_err(of("PUBLISH"))?,
            Packet::Puback(ack) => self.outbound.puback(&ack, out).map_err(of("PUBACK"))?,
            Packet::Pubrec(ack) => self
                .outbound
                .pubrec(&ack, &self.peer, out)
                .map_err(of("PUBREC"))?,
            Packet::Pubcomp(ack) => self.outbound.pubcomp(&ack, out).map_err(of("PUBCOMP"))?,
            Packet::Subscribe(subscribe) => {
                self.subscribe(*subscribe, out).map_err(of("SUBSCRIBE"))?
            }
            Packet::Unsubscribe(unsubscribe) => self
                .unsubscribe(&unsubscribe, out)
                .map_err(of("UNSUBSCRIBE"))?,
            // [MQTT-3.12.4-1]
            Packet::Pingreq => _ = self.peer.send(Packet::Pingresp, out),
            Packet::Disconnect(disconnect) => {
                return self
                    .disconnected(&disconnect)
                    .map(Next::End)
                    .map_err(of("DISCONNECT"));
            }
            Packet::Auth(auth) => self.auth(*auth, now, out).map_err(of("AUTH"))?,
            // [MQTT-3.1.0-2]
            Packet::Connect(_) => return Err((Violation::SecondConnect, "CONNECT")),
            Packet::Connack(_) => return Err((Violation::ServerPacket, "CONNACK")),
            Packet::Suback(_) => return Err((Violation::ServerPacket, "SUBACK")),
            Packet::Unsuback(_) => return Err((Violation::ServerPacket, "UNSUBACK")),
            Packet::Pingresp => return Err((Violation::ServerPacket, "PINGRESP")),
        }
        Ok(Next::Continue)
    }

    pub(crate) fn next_ticket(&mut self) -> Ticket {
        self.last_ticket += 1;
        Ticket(self.last_ticket)
    }

    /// Whether this connection has issued the ticket.
    pub(crate) fn has_issued(&self, ticket: Ticket) -> bool {
        (1..=self.last_ticket).contains(&ticket.0)
    }

    pub(crate) fn add_pending(&mut self, request: PendingRequest) -> Ticket {
        let ticket = self.next_ticket();
        self.pending.push_back((ticket, request));
        ticket
    }

    /// Removes the pending request with this ticket, if it is of the given kind.
    pub(crate) fn take_pending(
        &mut self,
        ticket: Ticket,
        kind: impl Fn(&PendingRequest) -> bool,
    ) -> Option<PendingRequest> {
        let pending = self.pending.existing()?;
        let index = pending.iter().position(|(t, q)| *t == ticket && kind(q))?;
        pending.remove(index).map(|(_, request)| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_small() {
        // 256 is an allocator size class; the next is 320.
        assert!(size_of::<Connected>() <= 256, "{}", size_of::<Connected>());
    }
}
