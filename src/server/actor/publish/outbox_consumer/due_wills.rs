//! Checks the due Wills of the shard that this node leads, which admits them to its outbox.
//!
//! The Wills are replicated until they are decided, so a new leader checks the rest.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, ActorStreamExt, WrapStream};
use actix::{AsyncContext, Context, WrapFuture};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use super::{OutboxConsumer, RETRY};
use crate::replica::session::DueWill;
use crate::replica::{Extension, Position, State, since};

/// The Wills of one shard that are being checked, or whose decisions are being stored.
const RUNNING_MAX: usize = 1024;
/// A Will waits at most this long for the authorization service, however many are before it.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A new ban may take a moment to reach this node, so the checks end only after this many ticks.
const NEEDLESS_TICKS_MAX: u32 = 5;

type Decided = (Position, DueWill, Result<(), &'static str>);

#[derive(Default)]
pub(super) struct WillChecks {
    /// The last Will whose check has begun.
    through: Position,
    running: usize,
    /// A decision was not stored, so the checks start again when the running ones have ended.
    has_failed: bool,
    /// Since when this node has been able to check as the leader.
    able_since: Option<Instant>,
    needless_ticks: u32,
}

impl WillChecks {
    /// Whether the shard still holds all Wills, although the last ban has ended.
    pub(super) fn is_ending(&self) -> bool {
        self.needless_ticks > 0
    }
}

impl OutboxConsumer {
    /// Call it once a second. Sets whether the shard holds the Wills that have no recorded login.
    pub(super) fn update_will_rule(&mut self) {
        let Some(cluster) = self.node.cluster().filter(|it| {
            self.leads
                && self.node.knows_subscriptions()
                && it.cluster_version() >= since::WITHDRAWALS
        }) else {
            return;
        };
        let is_needed = self.node.must_check_all_wills();
        let differs = cluster.read(self.shard, State::checks_all_wills) == Some(!is_needed);
        let ticks = &mut self.wills.needless_ticks;
        *ticks = if differs && !is_needed { *ticks + 1 } else { 0 };
        if differs && (is_needed || *ticks >= NEEDLESS_TICKS_MAX) {
            // The next tick repeats a command that fails.
            _ = cluster.submit_nowait(self.shard, Extension::CheckAllWills(is_needed).into());
        }
    }

    pub(super) fn check_wills(&mut self, ctx: &mut Context<Self>) {
        let (node, checks) = (&self.node, &mut self.wills);
        // A replica that lags may lack a user or a ban.
        let is_able = self.leads
            && node.knows_subscriptions()
            && node.authorizer().is_none_or(|it| it.is_started());
        let Some(cluster) = node.cluster().filter(|_| is_able) else {
            checks.able_since = None;
            return;
        };
        if checks.running == 0 {
            (checks.through, checks.has_failed) = Default::default();
        } else if checks.has_failed {
            return;
        }
        let now = Instant::now();
        let able_for = now - *checks.able_since.get_or_insert(now);
        let read = |state: &State| -> Vec<_> {
            let due = state
                .wills_to_check(checks.through)
                .take(RUNNING_MAX - checks.running);
            due.map(|(id, will)| {
                (
                    id,
                    will.clone(),
                    state.last_at_ms().saturating_sub(will.due_ms),
                )
            })
            .collect()
        };
        let due = cluster.read(self.shard, read).unwrap_or_default();
        let Some((last, ..)) = due.last() else {
            return;
        };
        checks.through = *last;
        checks.running += due.len();
        let check = |(id, due, waited_ms): (Position, DueWill, u64)| {
            let node = Arc::clone(node);
            let deadline =
                now + WAIT_MAX.saturating_sub(able_for.min(Duration::from_millis(waited_ms)));
            async move {
                let result = node
                    .check_will(&due.facts, &due.will.message, deadline)
                    .await;
                (id, due, result)
            }
        };
        let decided = due.into_iter().map(check).collect::<FuturesUnordered<_>>();
        ctx.spawn(
            decided
                .ready_chunks(RUNNING_MAX)
                .into_actor(self)
                .map(|decided, consumer, ctx| consumer.store_decisions(decided, ctx))
                .finish(),
        );
    }

    fn store_decisions(&self, decided: Vec<Decided>, ctx: &mut Context<Self>) {
        let Some(cluster) = self.node.cluster() else {
            return;
        };
        let decisions = decided
            .iter()
            .map(|(id, _, result)| (*id, result.is_ok()))
            .collect();
        let submitted = cluster.submit(self.shard, Extension::DecideWills(decisions).into());
        ctx.spawn(
            submitted
                .into_actor(self)
                .map(move |outcome, consumer, ctx| {
                    consumer.wills.running -= decided.len();
                    if outcome.is_err() {
                        consumer.wills.has_failed = true;
                        ctx.run_later(RETRY, Self::check_wills);
                        return;
                    }
                    for (_, due, result) in decided {
                        if let Err(reason) = result {
                            consumer.node.report_discarded_will(
                                &due.facts,
                                &due.will.message,
                                reason,
                            );
                        }
                    }
                    consumer.check_wills(ctx);
                }),
        );
    }
}
