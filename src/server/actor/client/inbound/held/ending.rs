//! Decides what happens to held messages when their connection ends or is taken over.
//!
//! They cannot wait any longer, because they would follow the client's Will or the messages of its
//! next connection. Those that backpressure admits are routed as usual. No other is acknowledged,
//! or has its QoS 2 identifier stored, and none is routed to a full stored queue.

use std::time::Duration;

use actix::Context;
use troupemq_core::fault_injection::{QueueFault, is_queue_fault};

use crate::actor::client::Client;
use crate::actor::findings::Kind;
use crate::actor::flow::receiver_window::fraction;
use crate::mqtt::{Message, PublishRefusal, QoS, ReasonCode};
use crate::session::End;
use crate::signal::Initiator;

use super::{Held, PublishRequest};

/// A connection that still exists this long after a takeover flush routes its messages again. The
/// other CONNECT may have been refused.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);

impl Client {
    /// Routes what may precede the client's next connection. The rest waits for the close.
    pub(in crate::actor::client) fn pause_held(&mut self, ctx: &mut Context<Self>) {
        if !self.holds_messages() || self.has_ended() {
            return;
        }
        let since_ms = self.now.mono_ms;
        self.with_held(|client, held| {
            client.offer_last(held, false);
            held.paused_since_ms = Some(since_ms);
        });
        Self::after(TAKEOVER_WAIT, ctx, move |client, _| {
            client.with_held(|_, held| _ = held.paused_since_ms.take_if(|ms| *ms == since_ms));
        });
        self.run_effects(ctx);
    }

    /// Routes what may precede the client's Will. A client that publishes and closes at once may
    /// never resend, so its messages bypass backpressure, and a queue that drops one reports that.
    /// A persistent session that lost its connection must resend. Its messages never bypass, because
    /// they would take the places of acknowledged messages that are still on their way to the queue.
    pub(in crate::actor::client) fn route_held_before(&mut self, end: &End) {
        if !self.holds_messages() {
            return;
        }
        debug_assert!(self.machine.is_closed(), "no acknowledgement can follow");
        let will_resend = end.initiator != Initiator::Client
            && self.identity.as_ref().is_some_and(|it| it.persistent);
        self.with_held(|client, held| client.offer_last(held, !will_resend));
    }

    /// Ends the connection without acknowledging its held messages, to free their memory.
    pub(super) fn close_as_largest_holder(&mut self, ctx: &mut Context<Self>) {
        if !self.has_ended() {
            let reason = "too many of the client's messages wait for room in the stored queues";
            self.disconnect(Kind::ClosedAtLimit, ReasonCode::QuotaExceeded, reason);
        }
        self.machine.close_now(&mut self.effects);
        self.run_effects(ctx);
    }

    /// Counts the messages that are still held at the close as refused.
    pub(in crate::actor::client) fn refuse_held(&mut self) {
        if !self.holds_messages() {
            return;
        }
        self.with_held(|client, held| {
            let backlogs = std::mem::take(held).backlogs;
            for _ in backlogs.iter().flat_map(|backlog| &backlog.messages) {
                client.count_refusal(PublishRefusal::NotStored);
            }
        });
    }

    /// Routes each backlog ahead of other publishers, until a message must wait. Of the rest, it
    /// routes those with QoS 0, and if the backlog `bypasses`, all that store no identifier. A
    /// wait for room is never bypassed, and `admit` refuses a later message that would need one.
    fn offer_last(&mut self, held: &mut Held, bypasses: bool) {
        if held.paused_since_ms.is_some() {
            // The client's next connection may have published already.
            return;
        }
        for mut backlog in std::mem::take(&mut held.backlogs) {
            let (mut waits, mut bypasses) = (false, bypasses);
            backlog.messages.retain(|(request, bytes, _)| {
                if !waits && let Some(blocked) = self.route_alone(request, Some((true, &[]))) {
                    waits = true;
                    bypasses &= !blocked.is_for_room;
                }
                if waits {
                    if request.message.qos == QoS::AtMostOnce {
                        self.route_alone(request, None);
                    } else if (bypasses && request.receive.is_none())
                        || is_queue_fault(QueueFault::HeldMessagesRouted)
                    {
                        self.bypass(request);
                    } else {
                        return true;
                    }
                }
                held.remove(request, *bytes);
                false
            });
            if !backlog.messages.is_empty() {
                held.backlogs.push(backlog);
            }
        }
    }

    /// Routes a message without room. It counts against the windows, so that this node's other
    /// publishers do not rely on the space that it takes.
    fn bypass(&mut self, request: &PublishRequest) {
        self.route_alone(request, None);
        let message: &Message = &request.message;
        let node = self.local.node();
        let resources = node.resources();
        let bytes_max = resources
            .queue_max_bytes
            .min(resources.memory_queue_max_bytes);
        let weight = fraction(1, node.settings.queue.max_queue_size.into())
            .max(fraction(message.memory_bytes() as u64, bytes_max));
        let matches = self.local.matches(self.connection.connection, message);
        node.limits.windows.count(&matches, weight.max(1));
    }
}
