//! The queue actor's part in sending ahead of the stored acknowledgements. See `flow::send_ahead`.

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};

use super::{Queue, QueueItem};
use crate::replica::{Command, Outcome};

impl Queue {
    pub(super) fn widen_stored_window(&mut self, ctx: &mut Context<Self>) {
        let node = self.local.node();
        if let Some(grant) = &self.grant
            && let Some(window) = self
                .ahead
                .widen(grant.window, node.settings.queue.max_queue_size)
        {
            self.submit_window(window, ctx);
        }
    }

    pub(super) fn narrow_stored_window(&mut self, ctx: &mut Context<Self>) {
        let Some(grant) = &self.grant else {
            return;
        };
        let unremoved = || {
            self.local
                .node()
                .read(grant.shard, |state| {
                    state.handed_out(grant.client(), self.cursor)
                })
                .unwrap_or(usize::MAX)
        };
        if let Some(window) = self.ahead.tick(grant.window, unremoved) {
            self.submit_window(window, ctx);
        }
    }

    fn submit_window(&self, window: u16, ctx: &mut Context<Self>) {
        let Some(grant) = &self.grant else {
            return;
        };
        let own = grant.window;
        let command = Command::SetWindow {
            client: grant.client().clone(),
            connection: grant.connection,
            window,
        };
        let submitted = self.local.node().submit(grant.shard, command);
        ctx.spawn(submitted.into_actor(self).map(move |outcome, queue, _| {
            let applied = matches!(outcome, Ok(Outcome::Done)).then_some(window);
            queue.ahead.finish(own, applied);
            queue.own.post(QueueItem::Queued);
        }));
    }
}
