//! Passes each item of the actor's inbox to the part that handles it.

use std::cell::RefCell;

use actix::Context;

use crate::actor::findings::Kind;
use crate::actor::mailbox::messages::ClientItem;
use crate::actor::queue::QueueItem;
use crate::mqtt::{ReasonCode, Source};

use super::Client;

/// Effects that may accumulate before they are run.
const EFFECTS_MAX: usize = 32;

thread_local! {
    /// Reusable buffer for the inbox items of the client that is running.
    static BATCH: RefCell<Vec<ClientItem>> = const { RefCell::new(Vec::new()) };
}

impl Client {
    /// Handles all items in the inbox.
    pub(super) fn drive_inbox(&mut self, ctx: &mut Context<Self>) {
        let mut batch = BATCH.take();
        self.inbox.take(&mut batch);
        let effects_max = if self.may_copy_batch() {
            EFFECTS_MAX
        } else {
            1
        };
        for item in batch.drain(..) {
            self.handle_item(item, ctx);
            // Written packets can make the socket unwritable, which affects later items.
            if self.effects.len() >= effects_max {
                self.run_effects(ctx);
            }
        }
        if batch.capacity() <= 64 {
            BATCH.set(batch);
        }
        self.run_effects(ctx);
    }

    fn handle_item(&mut self, item: ClientItem, ctx: &mut Context<Self>) {
        match item {
            ClientItem::Leave => self.leave(ctx),
            ClientItem::Overflowed => self.disconnect(
                Kind::ClosedAtLimit,
                ReasonCode::QuotaExceeded,
                "the client read too slowly, and its queue in memory has dropped a message",
            ),
            ClientItem::Deliver(delivery) if matches!(delivery.source, Source::Pattern(_)) => {
                self.deliver_from_pattern(*delivery)
            }
            ClientItem::Deliver(delivery) => self.deliver(*delivery),
            ClientItem::ResumeRelease { seq } => self.resume_release(seq),
            // The end of the connection is already reported.
            ClientItem::Close { .. } if self.lifecycle.is_closing() => {}
            ClientItem::Close {
                reason_code,
                tell_shard,
            } => self.close(reason_code, tell_shard, ctx),
            ClientItem::Banned { reason } if self.acceptance.is_accepted() => self.ban(&reason),
            // The CONNECT has taken effect and produced an event, so the client is accepted first
            // and then disconnected.
            ClientItem::Banned { reason } => {
                self.defer(std::future::ready(reason), |reason, client, ctx| {
                    client.ban(&reason);
                    client.run_effects(ctx);
                })
            }
            ClientItem::Settle { done } => self.begin_takeover_flush(done),
            ClientItem::Timeout => {
                // This is also `ClientItem::RECHECK`.
                self.close_for_memory(ctx);
                self.refresh_permissions();
                self.recheck_grammar_permissions();
                self.serve_inspections();
                self.serve_dispatchers();
                self.on_timer();
            }
            ClientItem::Read => self.resume_reads(),
            ClientItem::Sip => self.reader.allow_probe(),
            // If the socket is not writable, `QueueItem::Writable` resumes the queue later.
            ClientItem::HandMore if self.writer.is_writable() => {
                self.local
                    .post_existing(self.connection.connection, QueueItem::HandMore);
            }
            ClientItem::HandMore => {}
        }
    }
}
