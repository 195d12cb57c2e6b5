//! The dispatcher's prefetch window: reserves entries at the shard before they are delivered, and
//! releases or expires those that no member takes.

use std::time::Duration;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};

use crate::actor::mailbox::clock;
use crate::queue::prefetch::PREFETCH_MAX;
use crate::queue::{ReserveRequest, SharedQueueView};
use crate::replica::command::QueueStep;
use crate::replica::{Command, State};

use super::read_ahead::AHEAD_MAX;
use super::{RETRY, SharedSubscription};

/// If no entry is finished for this long, unused reservations are released.
const STALL: Duration = Duration::from_millis(250);
/// Longest and shortest interval between expiry checks of the reserved entries.
const EXPIRY_CHECK: Duration = Duration::from_millis(500);
const EXPIRY_CHECK_MIN: Duration = Duration::from_millis(20);
/// Entries read per expiry check, beyond those offered. It exceeds the entries that can be reserved
/// ahead or awaiting removal.
const RESERVED_MAX: usize = 2 * (AHEAD_MAX + PREFETCH_MAX);

impl SharedSubscription {
    fn view(&self) -> Option<SharedQueueView> {
        let read = |state: &State| {
            let head = &state.group(&self.group)?.queue_head;
            Some(SharedQueueView {
                through: head.sent_seq,
                limit: head.limit as usize,
                discard_oldest: head.discard_oldest,
            })
        };
        self.node.read(self.shard, read).flatten()
    }

    /// Returns the position up to which entries may be delivered, and extends the reservation if
    /// needed.
    pub(super) fn reserve(&mut self, ctx: &mut Context<Self>) -> u64 {
        let Some(view) = self.view() else { return 0 };
        self.prefetch.observe(view);
        let mut request = self.prefetch.next_request(view, &self.dispatcher);
        if request.is_some() && self.forget_missing(self.prefetch.through(view)) {
            self.read_ahead(ctx);
            request = self.prefetch.next_request(view, &self.dispatcher);
        }
        if let Some(request) = request {
            self.request(request, ctx);
        }
        if self.prefetch.has_unused_reservation(view, &self.dispatcher) {
            self.release_if_stalled(ctx);
        }
        let has_entries = !(self.entries.is_empty() && self.parked.is_empty());
        if view.through > 0 && !self.expiry_scheduled && has_entries {
            self.expire_reserved(view.through, ctx);
        }
        self.prefetch.through(view)
    }

    fn request(&mut self, request: ReserveRequest, ctx: &mut Context<Self>) {
        self.prefetch.request_sent(request);
        let command = Command::LendShared {
            group: self.group.clone(),
            from: request.from,
            through: request.through,
        };
        ctx.spawn(
            self.cluster
                .submit(self.shard, command)
                .into_actor(self)
                .map(|outcome, actor, ctx| {
                    let view = actor.view().filter(|_| outcome.is_ok());
                    if let Some(before) = actor.prefetch.request_finished(view) {
                        actor.forget_missing(before);
                    }
                    match outcome {
                        Ok(_) => actor.advance(ctx),
                        Err(_) => actor.retry_after(RETRY, ctx),
                    }
                }),
        );
    }

    /// Forgets waiting entries after `after` that the shard discarded or expired before they were
    /// reserved. Returns true if there were any.
    fn forget_missing(&mut self, after: u64) -> bool {
        // With keys the whole queue can be waiting, and each entry is checked again when it is
        // dispatched.
        let waiting = self
            .dispatcher
            .waiting_after(after)
            .take(if self.keyed.is_some() {
                RESERVED_MAX
            } else {
                usize::MAX
            });
        let read = |state: &State| state.missing_in_group(&self.group, waiting);
        let missing = self.node.read(self.shard, read).unwrap_or_default();
        for seq in &missing {
            self.dispatcher.done(*seq);
            self.entries.remove(*seq);
        }
        !missing.is_empty()
    }

    /// More entries are reserved than members take. If none is finished within `STALL`, they are
    /// released so that the shard may discard them.
    fn release_if_stalled(&mut self, ctx: &mut Context<Self>) {
        if self.stall_from.is_some() {
            return;
        }
        self.stall_from = Some(self.finished);
        ctx.run_later(STALL, |actor, ctx| {
            if actor.stall_from.take() == Some(actor.finished) {
                actor.prefetch.stall();
            }
            actor.advance(ctx);
        });
    }

    /// Removes expired reserved entries that no member holds, because the shard leaves them alone.
    /// Repeats while entries are waiting.
    fn expire_reserved(&mut self, through: u64, ctx: &mut Context<Self>) {
        let expiring =
            |state: &State| state.reserved_expiring(&self.group, RESERVED_MAX + self.entries.len());
        let reserved = self.node.read(self.shard, expiring).unwrap_or_default();
        let now_ms = clock::wall_ms();
        let is_free = |seq| {
            seq <= through && self.prefetch.is_known(seq) && self.dispatcher.holder(seq).is_none()
        };
        let free = reserved.into_iter().filter(|(seq, _)| is_free(*seq));
        let (expired, later): (Vec<_>, Vec<_>) = free.partition(|(_, at_ms)| *at_ms <= now_ms);
        for (seq, _) in &expired {
            self.forget(*seq);
        }
        self.submit_steps(
            expired
                .into_iter()
                .map(|(seq, _)| (seq, QueueStep::Expired))
                .collect(),
        );
        let next_ms = later.into_iter().map(|(_, at_ms)| at_ms).min();
        let pause = next_ms.map_or(EXPIRY_CHECK, |at_ms| {
            Duration::from_millis(at_ms.saturating_sub(now_ms))
        });
        self.expiry_scheduled = true;
        ctx.run_later(pause.clamp(EXPIRY_CHECK_MIN, EXPIRY_CHECK), |actor, ctx| {
            actor.expiry_scheduled = false;
            actor.advance(ctx);
        });
    }
}
