//! One turn of a connection: the steps that run each time its task is woken.
//!
//! A turn writes last, so that all its output leaves in one write. No step wakes the task. A step
//! returns true if it leaves work that no socket, inbox, request or timer will wake the task for.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use actix::fut::ActorFuture;
use actix::{ActorContext, Context};

use crate::actor::mailbox::clock;

use super::close::Teardown;
use super::read::{Input, ReadOutcome};
use super::{Client, buffers};

/// The future that runs the turns of one connection.
#[derive(Default)]
pub(super) struct IoLoop {
    teardown: Teardown,
}

impl ActorFuture<Client> for IoLoop {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        client: &mut Client,
        ctx: &mut Context<Client>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        client.register_waker(cx);
        if self.teardown.yields_before_turn(client, cx) {
            return Poll::Pending;
        }
        let _span = tracing::debug_span!(
            "connection",
            client_id = client.logged_id(),
            peer = client.accepted.peer().map(tracing::field::display)
        )
        .entered();
        client.now = clock::now();
        if client.effects.capacity() == 0 {
            client.effects = buffers::effects();
        }
        let again = client.turn(&mut self.teardown, ctx, cx);
        if self.teardown.is_done() {
            ctx.stop();
            return Poll::Ready(());
        }
        if again {
            cx.waker().wake_by_ref();
        }
        if client.effects.is_empty() {
            buffers::give_back_effects(std::mem::take(&mut client.effects));
        }
        Poll::Pending
    }
}

impl Client {
    /// Returns true if another turn must follow.
    fn turn(
        &mut self,
        teardown: &mut Teardown,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) -> bool {
        // Items that arrived while the connection yielded must not overtake the client's
        // DISCONNECT.
        let mut again = teardown.take_owed_turn();
        if !again && !self.inbox.is_empty() {
            self.drive_inbox(ctx);
        }
        self.drive_earlier_requests(ctx, cx);
        let read = self.drive_read(teardown.may_yield(), ctx, cx);
        self.leave_read_queue_if_blocked();
        if read == ReadOutcome::DeferredDisconnect {
            teardown.yield_turn(self, cx);
            self.run_effects(ctx);
            return again;
        }
        let has_input = read == ReadOutcome::MoreInput;
        again |= self.drive_new_requests(has_input, teardown, ctx, cx);
        again |= self.drive_authorization(ctx, cx);
        self.finish_drain(ctx);
        again |= self.drive_write(ctx, cx);
        again |= if self.lifecycle.is_closing() {
            teardown.drive(self, ctx, cx)
        } else {
            has_input
        };
        self.schedule();
        again
    }

    /// Handles the results that have arrived since the last turn. They may allow this turn to read.
    fn drive_earlier_requests(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) {
        self.end_if_abandoned(ctx, cx);
        self.poll_deferred(ctx, cx);
        self.poll_held(ctx, cx);
        self.close_if_broken(ctx);
    }

    /// Polls the requests of this turn's packets, so that their results will wake the task. A
    /// result that is ready at once may unblock a step that has already run, which then needs
    /// another turn.
    fn drive_new_requests(
        &mut self,
        has_input: bool,
        teardown: &mut Teardown,
        ctx: &mut Context<Self>,
        cx: &mut TaskContext<'_>,
    ) -> bool {
        let is_unfinished = self.machine.closing_code().is_some()
            || ((self.waits_for_order() || self.waits_for_budget()) && !self.machine.is_closed());
        let had_unanswered = self.flush_awaits_answers();
        let delays_flush = has_input || is_unfinished || had_unanswered || self.will_resume_reads();
        let could_read = self.may_take(Input::Probe);
        // Another thread may have freed the node's budget since it blocked this turn's read.
        let was_storing = self.inbound.storing_bytes() > 0;
        self.poll_held(ctx, cx);
        self.finish_takeover_flush(delays_flush, ctx);
        let was_busy = self.holds_messages() && self.is_busy_storing();
        self.end_if_abandoned(ctx, cx);
        self.poll_deferred(ctx, cx);
        let unblocks_held = was_busy && !self.is_busy_storing();
        teardown.limit_owed_acks(self, ctx);
        let unblocks_flush = (is_unfinished && self.machine.is_closed())
            || (had_unanswered && !self.has_unanswered());
        self.check_first_window();
        let has_stored_all = was_storing && self.inbound.storing_bytes() == 0;
        let unblocks_read = (!could_read || has_stored_all) && self.may_take(Input::Probe);
        unblocks_held || unblocks_flush || unblocks_read
    }

    fn register_waker(&mut self, cx: &TaskContext<'_>) {
        if self
            .waker
            .as_ref()
            .is_none_or(|waker| !waker.will_wake(cx.waker()))
        {
            self.inbound.register(cx.waker());
            self.inbox.register(cx.waker());
            self.waker = Some(cx.waker().clone());
        }
    }
}
