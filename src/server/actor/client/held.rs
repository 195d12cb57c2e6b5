//! Holds a client's messages, in order, while a receiver has no room for the first of them. They are
//! not acknowledged meanwhile, so a client with a bounded window stops sending. Reading continues up
//! to `STORING_BYTES_MAX`, so that the client can ping and acknowledge its own deliveries.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use actix::Context;

use crate::actor::mailbox::byte_budget::Charge;
use crate::actor::publish;
use crate::actor::publish::backpressure::{self, Offer, Turn};

use super::Client;
use super::publishes::{PublishRequest, STORING_BYTES_MAX, STORING_BYTES_MIN};

/// The memory that a held message takes beyond its content. With it, no message is too small to count
/// against the memory budget.
const OVERHEAD_BYTES: usize = 512;

fn bytes_of(request: &PublishRequest) -> usize {
    request.message.size_bytes() + OVERHEAD_BYTES
}

/// The messages of a client that is waiting for its turn.
#[derive(Debug)]
pub(super) struct Held {
    /// Each counts against the memory budget for messages that are not stored yet.
    messages: VecDeque<(PublishRequest, Option<Charge>)>,
    bytes: usize,
    turn: Turn,
}

impl Client {
    /// Routes a message, or holds it.
    pub(super) fn offer(&mut self, request: PublishRequest) {
        if let Some(held) = self.extras.existing().and_then(|extras| extras.held.as_mut()) {
            let charge = self.local.node().memory().storing.charge(bytes_of(&request));
            held.bytes += bytes_of(&request);
            held.messages.push_back((request, charge));
        } else if let Err((request, turn)) = self.try_route(request, false) {
            self.local.node().metrics.hivemq.backpressure_active.inc();
            let charge = self.local.node().memory().storing.charge(bytes_of(&request));
            let held = Held { bytes: bytes_of(&request), messages: VecDeque::from([(request, charge)]), turn };
            self.extras.get_mut().held = Some(Box::new(held));
        }
    }

    fn try_route(&mut self, request: PublishRequest, has_turn: bool) -> Result<(), (PublishRequest, Turn)> {
        let (node, message) = (self.local.node(), &request.message);
        let matches = publish::matches(node, message);
        if let Err(turn) = backpressure::admit(node, message, &matches, Offer { has_turn, via_outbox: request.receive.is_some() })
        {
            return Err((request, turn));
        }
        self.route(request, &matches);
        Ok(())
    }

    /// Routes held messages when it is this client's turn.
    pub(super) fn poll_held(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) {
        // After a takeover, the messages would follow those of the next connection.
        while !self.has_ended()
            && let Some(extras) = self.extras.existing()
            && let Some(held) = extras.held.as_mut()
        {
            if !extras.takeover_flushes.is_empty() {
                // The client's next connection must not overtake these messages.
                self.route_held();
            } else {
                let Poll::Ready(turn) = Pin::new(&mut held.turn).poll(cx) else { return };
                self.take_turn(turn.unwrap_or(0));
            }
            self.run_effects(ctx);
        }
    }

    /// Routes held messages until one must wait. The first `ahead` of them go before those of other
    /// waiting publishers.
    fn take_turn(&mut self, mut ahead: u32) {
        let Some(mut held) = self.extras.existing().and_then(|extras| extras.held.take()) else { return };
        while let Some((request, charge)) = held.messages.pop_front() {
            let bytes = bytes_of(&request);
            if let Err((request, turn)) = self.try_route(request, ahead > 0) {
                held.messages.push_front((request, charge));
                held.turn = turn;
                self.extras.get_mut().held = Some(held);
                return;
            }
            (held.bytes, ahead) = (held.bytes - bytes, ahead.saturating_sub(1));
        }
        self.local.node().metrics.hivemq.backpressure_active.dec();
    }

    /// Routes all held messages without waiting, because the client's Will or its next connection
    /// must not overtake them.
    pub(super) fn route_held(&mut self) {
        let Some(held) = self.extras.existing().and_then(|extras| extras.held.take()) else { return };
        self.local.node().metrics.hivemq.backpressure_active.dec();
        for (request, _) in held.messages {
            let matches = publish::matches(self.local.node(), &request.message);
            self.route(request, &matches);
        }
    }

    /// Whether the session machine takes another packet. Held messages do not count towards its limit
    /// on pending requests: the acknowledgements that make room for them may be behind them in the socket.
    pub(super) fn wants_input(&self) -> bool {
        let held = self.extras.get().and_then(|extras| extras.held.as_ref()).map_or(0, |held| held.messages.len());
        self.machine.wants_input_besides(held)
    }

    pub(super) fn holds_messages(&self) -> bool {
        self.extras.get().is_some_and(|extras| extras.held.is_some())
    }

    /// Whether reading must wait until held messages are routed.
    pub(super) fn holds_too_much(&self) -> bool {
        self.extras.get().and_then(|extras| extras.held.as_ref()).is_some_and(|held| {
            held.bytes > STORING_BYTES_MAX || (held.bytes > STORING_BYTES_MIN && self.local.node().memory().storing.is_exceeded())
        })
    }
}
