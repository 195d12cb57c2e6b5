//! Ends a connection. This file has the causes, `deregister` notifies the shard, and `teardown`
//! closes the socket.

pub(super) mod deregister;
mod teardown;

use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Context;

use crate::actor::findings::Kind;
use crate::mqtt::ReasonCode;
use crate::signal::Initiator;

use super::Client;
pub(super) use teardown::Teardown;

/// How long a client that is being drained waits for the responses to its pending requests.
const LEAVE_MAX: Duration = Duration::from_secs(5);
/// How long any other disconnect by the broker waits for the acknowledgements that are owed.
const OWED_ACKS_MAX: Duration = Duration::from_secs(2);
/// The same limit when all connections close at once, because the shutdown has run out of time or
/// the node has lost its cluster.
const OWED_ACKS_URGENT_MAX: Duration = Duration::from_millis(300);

/// Whether and why the connection is ending. It can do so before or after its CONNECT is accepted.
#[derive(Debug)]
pub(super) struct Lifecycle {
    phase: Phase,
    /// How the connection ended, for the metrics and the event log.
    ended: (Initiator, Option<ReasonCode>),
    /// The peer closed the connection, or the socket failed.
    peer_gone: bool,
    /// The node is stopping or draining, so the disconnect is reported as UNSPECIFIED.
    node_stopping: bool,
    /// The client has lost the permission to publish its Will.
    will_revoked: bool,
    /// The actor stopped normally, so a panic has nothing to clean up.
    stopped: bool,
}

/// How far the connection has moved towards its close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Packets are read and handled.
    Open,
    /// No more packets are handled. The client is disconnected once its requests are answered.
    Draining,
    /// The socket is closed once the write buffer is empty.
    Closing,
}

impl Lifecycle {
    pub(super) fn new() -> Self {
        Self {
            phase: Phase::Open,
            ended: (Initiator::Unspecified, None),
            peer_gone: false,
            node_stopping: false,
            will_revoked: false,
            stopped: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    pub(super) fn is_closing(&self) -> bool {
        self.phase == Phase::Closing
    }

    pub(super) fn is_peer_gone(&self) -> bool {
        self.peer_gone
    }

    pub(super) fn is_node_stopping(&self) -> bool {
        self.node_stopping
    }

    pub(super) fn ended(&self) -> (Initiator, Option<ReasonCode>) {
        self.ended
    }

    pub(super) fn revoke_will(&mut self) {
        self.will_revoked = true;
    }

    /// Starts to drain, unless the connection is already closing.
    fn drain(&mut self) {
        if self.is_open() {
            self.phase = Phase::Draining;
        }
    }
}

impl Client {
    /// Whether the end of the connection is decided, although acknowledgements may still be owed.
    pub(super) fn has_ended(&self) -> bool {
        self.machine.is_closed() || self.machine.closing_code().is_some()
    }

    /// Stops reading, and disconnects once all packets read so far are answered. A publisher thus
    /// gets an acknowledgement for every message that the broker accepted.
    pub(super) fn leave(&mut self, ctx: &mut Context<Self>) {
        if self.reader.awaits_first_window() {
            // The packets that have waited for it are read first. One may be a DISCONNECT.
            self.reader.set_awaits_first_window(false);
            return Self::after(super::timer::TIMEOUT_DELAY, ctx, Self::leave);
        }
        self.lifecycle.drain();
        // A CONNECT that is being registered takes effect and produces an event, so it is answered
        // like any other packet instead of refused.
        if self.acceptance.is_accepted() || self.identity.is_some() {
            Self::after(LEAVE_MAX, ctx, |client, ctx| {
                client.disconnect_for_drain();
                client.run_effects(ctx);
            });
        } else {
            self.disconnect_for_drain();
        }
    }

    /// Disconnects a draining client if all its requests are answered.
    pub(super) fn finish_drain(&mut self, ctx: &mut Context<Self>) {
        if self.lifecycle.phase == Phase::Draining
            && !self.holds_messages()
            && !self.has_unanswered()
            && self.deferred.is_empty()
        {
            self.disconnect_for_drain();
            self.run_effects(ctx);
        }
    }

    fn disconnect_for_drain(&mut self) {
        let reason_code = ReasonCode::ServerShuttingDown;
        if !self.has_ended() {
            self.note_own(Kind::ClosedByNode, "the node was drained or rebalanced");
        }
        self.lifecycle.node_stopping = true;
        if self.identity.is_some() {
            self.machine.registration_unknown(&mut self.effects);
        }
        self.machine.disconnect(
            reason_code,
            reason_code.name(),
            true,
            self.now,
            &mut self.effects,
        );
        // The drain has already waited for the owed acknowledgements.
        self.machine.close_now(&mut self.effects);
    }

    /// Ends the connection on the order of its shard or its node.
    pub(super) fn close(
        &mut self,
        reason_code: ReasonCode,
        tell_shard: bool,
        ctx: &mut Context<Self>,
    ) {
        if !self.has_ended() {
            self.note_ordered_close(reason_code);
            self.lifecycle.node_stopping = reason_code == ReasonCode::ServerShuttingDown;
            if reason_code == ReasonCode::SessionTakenOver {
                self.lifecycle.ended = (Initiator::SessionTakenOver, Some(reason_code));
            } else if !tell_shard {
                self.lifecycle.ended = (Initiator::Server, Some(reason_code));
            }
            if !tell_shard && self.identity.is_some() {
                // A pending CONNECT may have taken effect, so it must not be refused.
                self.machine.registration_unknown(&mut self.effects);
            }
            self.machine.disconnect(
                reason_code,
                reason_code.name(),
                tell_shard,
                self.now,
                &mut self.effects,
            );
        }
        if self.machine.closing_code().is_some()
            && matches!(
                reason_code,
                ReasonCode::ServerShuttingDown | ReasonCode::ServerBusy
            )
        {
            Self::close_within(OWED_ACKS_URGENT_MAX, ctx);
        }
        // Run the effects now, so that the first cause is the one reported.
        self.run_effects(ctx);
    }

    fn note_ordered_close(&self, reason_code: ReasonCode) {
        match reason_code {
            // Every node records a takeover from the log, and a node that stops forgets its
            // findings.
            ReasonCode::SessionTakenOver | ReasonCode::ServerShuttingDown => {}
            ReasonCode::AdministrativeAction => self.note_own(
                Kind::ClosedByOperator,
                "an operator disconnected, deleted or banned the client",
            ),
            ReasonCode::QuotaExceeded => {
                self.note_own(Kind::ClosedAtLimit, "the client read $presence too slowly")
            }
            ReasonCode::ServerBusy => self.note_own(
                Kind::ClosedByNode,
                "the node was overloaded, lagging or cut off from the others",
            ),
            other => self.note_own(Kind::ClosedByNode, other.name()),
        }
    }

    /// Ends the connection for a reason that this actor has found, and records it as a finding of
    /// this kind.
    pub(super) fn disconnect(&mut self, kind: Kind, code: ReasonCode, reason: &str) {
        if !self.has_ended() {
            self.note_own(kind, reason);
        }
        self.machine
            .disconnect(code, reason, true, self.now, &mut self.effects);
    }

    /// Disconnects a banned client. Banned (0x8A) is valid only in CONNACK (MQTT 5 section
    /// 3.14.2.1).
    pub(super) fn ban(&mut self, reason: &str) {
        self.disconnect(
            Kind::ClosedAtLimit,
            ReasonCode::AdministrativeAction,
            reason,
        );
    }

    /// Disconnects because the shard is unreachable. The client can resume its session on another
    /// node.
    pub(super) fn unavailable(&mut self) {
        self.disconnect(
            Kind::ClosedByNode,
            ReasonCode::ServerBusy,
            "the session's shard has no reachable leader",
        );
    }

    /// Ends the connection if the node needs the memory of its socket's buffers.
    pub(super) fn close_for_memory(&mut self, ctx: &mut Context<Self>) {
        if !self.local.node().memory().buffers.socket_excess.exists() {
            return;
        }
        let packet_bytes = self.next_packet_bytes(ctx);
        if !self.lifecycle.peer_gone && self.transport.reset_for_memory(packet_bytes) {
            self.note_own(
                Kind::ClosedAtLimit,
                "the node needed the memory of the socket's buffers",
            );
            self.on_closed(ctx);
        }
    }

    /// The peer closed the connection, or the socket failed.
    pub(super) fn on_closed(&mut self, ctx: &mut Context<Self>) {
        if self.lifecycle.peer_gone {
            return;
        }
        self.lifecycle.peer_gone = true;
        self.writer.discard();
        // The machine handles the close after the client's earlier packets, and then emits
        // `Effect::Close`.
        if !self.lifecycle.is_closing() {
            self.machine.handle_closed(self.now, &mut self.effects);
            self.machine.close_now(&mut self.effects);
            self.run_effects(ctx);
        }
    }

    /// Limits the time for which a connection that is ending waits for owed acknowledgements.
    fn close_within(limit: Duration, ctx: &mut Context<Self>) {
        Self::after(limit, ctx, |client, ctx| {
            client.machine.close_now(&mut client.effects);
            client.run_effects(ctx);
        });
    }

    /// Handles `Effect::Close`. The teardown begins at the end of the turn.
    pub(super) fn begin_closing(&mut self) {
        self.lifecycle.phase = Phase::Closing;
        self.record_end();
    }

    pub(super) fn on_stopped(&mut self) {
        self.lifecycle.stopped = true;
        self.remove_from_node(self.lifecycle.ended);
    }

    /// Closes only this connection, and updates its session.
    pub(super) fn on_panic(&mut self) {
        if self.lifecycle.stopped {
            return;
        }
        tracing::error!(
            peer = ?self.accepted.peer(),
            "client actor panicked; closing its connection"
        );
        self.remove_from_node((Initiator::Unspecified, None));
        self.fail();
    }

    /// Removes this client from the node's gauges, counters and lists, however the actor ends.
    fn remove_from_node(&mut self, (initiator, reason_code): (Initiator, Option<ReasonCode>)) {
        self.local.remove(self.connection.connection);
        self.local
            .node()
            .connections
            .fetch_sub(1, Ordering::Relaxed);
        self.local
            .node()
            .memory_admission()
            .connection_closed(self.accepted.secure);
        if self.acceptance.is_accepted() {
            self.local
                .node()
                .metrics
                .connection_closed(initiator, reason_code);
        }
        self.record_end();
        if let Some(service) = self.local.node().auth_service() {
            service.unwatch(self.connection.connection);
        }
        if self.holds_messages() {
            self.local.node().metrics.hivemq.backpressure_active.dec();
        }
        self.release_read_gauge();
        self.release_write_gauges();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_does_not_undo_a_close() {
        let drained = [Phase::Open, Phase::Draining, Phase::Closing].map(|phase| {
            let mut lifecycle = Lifecycle {
                phase,
                ..Lifecycle::new()
            };
            lifecycle.drain();
            lifecycle.phase
        });
        assert_eq!(drained, [Phase::Draining, Phase::Draining, Phase::Closing]);
    }
}
