//! Checks the due Wills of the shard that this node leads, which admits them to its outbox.
//!
//! The Wills are replicated until they are decided, so a new leader checks the rest.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, ActorStreamExt, WrapStream};
use actix::{AsyncContext, Context, WrapFuture};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{OutboxConsumer, RETRY};
use crate::replica::session::DueWill;
use crate::replica::{Command, Position, State};

/// The Wills that are read in one turn, and decided by one command.
const BATCH_MAX: usize = 1024;
/// The open questions about one tenant's Wills in a shard. Its further Wills wait, and no others.
const QUESTIONS_MAX: usize = 256;
/// A Will waits at most this long for the authorization service, however many are before it.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A new ban may take a moment to reach this node, so the checks end only after this many ticks.
const NEEDLESS_TICKS_MAX: u32 = 5;

type Decided = (Position, DueWill, Result<(), &'static str>);

#[derive(Default)]
pub(super) struct WillChecks {
    /// The last Will whose check has begun.
    through: Position,
    /// The turns at the authorization service, by mount point.
    turns: HashMap<String, Arc<Semaphore>>,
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
        self.wills
            .turns
            .retain(|_, turns| Arc::strong_count(turns) > 1);
        let Some(cluster) = self
            .node
            .cluster()
            .filter(|_| self.leads && self.node.knows_subscriptions())
        else {
            return;
        };
        let is_needed = self.node.must_check_all_wills();
        let differs = cluster.read(self.shard, State::checks_all_wills) == Some(!is_needed);
        let ticks = &mut self.wills.needless_ticks;
        *ticks = if differs && !is_needed { *ticks + 1 } else { 0 };
        if differs && (is_needed || *ticks >= NEEDLESS_TICKS_MAX) {
            // The next tick repeats a command that fails.
            _ = cluster.submit_nowait(self.shard, Command::CheckAllWills(is_needed));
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
        let now = Instant::now();
        let able_for = now - *checks.able_since.get_or_insert(now);
        let read = |state: &State| -> Vec<_> {
            let due = state.wills_to_check(checks.through).take(BATCH_MAX);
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
        if due.len() == BATCH_MAX {
            ctx.run_later(Duration::from_millis(1), Self::check_wills);
        }
        let check = |(id, due, waited_ms): (Position, DueWill, u64)| {
            let node = Arc::clone(node);
            let tenant = due.facts.mount_point().unwrap_or_default().to_owned();
            let turns = Arc::clone(
                checks
                    .turns
                    .entry(tenant)
                    .or_insert_with(|| Arc::new(Semaphore::new(QUESTIONS_MAX))),
            );
            let deadline =
                now + WAIT_MAX.saturating_sub(able_for.min(Duration::from_millis(waited_ms)));
            async move {
                let result = node
                    .check_will(&due.facts, &due.will.message, &turns, deadline)
                    .await;
                (id, due, result)
            }
        };
        let decided = due.into_iter().map(check).collect::<FuturesUnordered<_>>();
        ctx.spawn(
            decided
                .ready_chunks(BATCH_MAX)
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
        let submitted = cluster.submit(self.shard, Command::DecideWills(decisions));
        ctx.spawn(
            submitted
                .into_actor(self)
                .map(move |outcome, consumer, ctx| {
                    if outcome.is_err() {
                        // Only the first decision counts, so any node may repeat it.
                        ctx.run_later(RETRY, move |consumer, ctx| {
                            consumer.store_decisions(decided, ctx)
                        });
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
                }),
        );
    }
}
