//! Reads a connection to its end for the client's next connection, which waits in
//! `connect::takeover`.

use actix::Context;
use tokio::sync::oneshot;

use crate::actor::client::Client;
use crate::actor::client::timer::REACTOR_DELAY;

/// The reactor may not know yet of bytes that have arrived, so a flush waits for a timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushTimer {
    Unset,
    Running,
    /// The reactor has polled the socket since the first pending flush arrived.
    Fired,
}

impl Client {
    pub(in crate::actor::client) fn begin_takeover_flush(&mut self, done: oneshot::Sender<()>) {
        self.extras.get_mut().read.takeover_flushes.push(done);
    }

    pub(in crate::actor::client) fn has_takeover_flush(&self) -> bool {
        self.extras
            .get()
            .is_some_and(|extras| !extras.read.takeover_flushes.is_empty())
    }

    /// Completes the pending flushes, unless input has yet to be read or handled.
    pub(in crate::actor::client) fn finish_takeover_flush(
        &mut self,
        has_input: bool,
        ctx: &mut Context<Self>,
    ) {
        if !self.has_takeover_flush() {
            return;
        }
        if self.reader.flush_timer == FlushTimer::Fired
            || self.lifecycle.is_closing()
            || self.lifecycle.is_peer_gone()
        {
            if !has_input {
                self.pause_held(ctx);
                self.store_unconfirmed();
                self.extras.get_mut().read.takeover_flushes.clear();
                self.reader.flush_timer = FlushTimer::Unset;
            }
        } else if self.reader.flush_timer == FlushTimer::Unset {
            self.reader.flush_timer = FlushTimer::Running;
            Self::after(REACTOR_DELAY, ctx, |client, _| {
                client.reader.flush_timer = if client.has_takeover_flush() {
                    FlushTimer::Fired
                } else {
                    FlushTimer::Unset
                };
            });
        }
    }
}
