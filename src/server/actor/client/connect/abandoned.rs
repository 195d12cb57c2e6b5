//! Ends a CONNECT whose client has closed the connection and sent nothing more.
//!
//! It would take a place of the clients that still wait, take over the connection that its own
//! client has by now, and leave a Will. Each step from CONNECT to CONNACK is a deferred request,
//! and this check runs before those are polled. So it covers every wait of the actor.

use std::task::{Context as TaskContext, Poll};

use actix::Context;

use crate::actor::client::Client;
use crate::mqtt::ReasonCode;

impl Client {
    /// The end of the stream will wake the task, if it has not come yet.
    #[inline]
    pub(in crate::actor::client) fn end_if_abandoned(
        &mut self,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) {
        let awaits_connack = !self.acceptance.is_accepted()
            && self.machine.protocol().is_some()
            && !self.has_ended();
        if awaits_connack && self.has_left(ctx, cx) {
            self.abandon(ctx);
        }
    }

    /// It reads, because TLS and WebSocket can close without closing the socket.
    fn has_left(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) -> bool {
        if self.lifecycle.is_peer_gone() {
            return true;
        }
        // Packets behind the CONNECT must still be handled.
        if !self.reader.is_empty() {
            return false;
        }
        let mut bytes = [0; 512];
        match self.transport.poll_read(cx, &mut bytes) {
            Poll::Ready(Ok(0) | Err(_)) => return true,
            Poll::Ready(Ok(count)) => self.on_bytes(bytes.get(..count).unwrap_or_default(), ctx),
            Poll::Pending => {}
        }
        false
    }

    #[cold]
    fn abandon(&mut self, ctx: &mut Context<Self>) {
        self.local.connect_window.note_abandoned();
        // This takes a login out of its queue, and withdraws or undoes a registration.
        self.deferred.clear();
        self.connecting.login = None;
        // The machine sends no CONNACK for this code.
        self.machine
            .disconnect(ReasonCode::Success, "", false, self.now, &mut self.effects);
        self.on_closed(ctx);
        self.run_effects(ctx);
    }
}
