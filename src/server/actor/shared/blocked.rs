//! Keeps entries away from members whose connection cannot send them.
//!
//! All subscriptions of a connection share one send window. If the messages of its other
//! subscriptions fill that window, the member is *blocked*, although it seems idle to this
//! dispatcher. Its entries would wait there while other members have nothing to do.
//!
//! Only the connection knows that it is blocked, so the dispatcher asks it for its [`SendState`].
//! The question can also *recall* entries: a blocked connection then gives back those that it has
//! not sent. The dispatcher asks in three cases:
//!
//! | Function | When | Result |
//! | --- | --- | --- |
//! | `recall_unsent` | A member has finished no entry since the last check. | Its unsent QoS 1 entries go to other members. |
//! | `recall_assigned` | A member's first unsent QoS 2 entry is the same as at the last check. | Its unsent QoS 2 entries return to the end of the group's queue. |
//! | `probe` | A member with several subscriptions is chosen for a QoS 2 entry. | The entry is assigned only if the member is not blocked, so few lose their place by a recall. |
//!
//! The timer of `held.rs` runs the checks. A keyed group needs none of this, because no other member
//! may take the entries.

use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use tokio::time::Instant;

use super::queries::{self, Query};
use super::{BUSY_RETRY, RETRY, SharedSubscription};
use crate::actor::worker::inspection::SendState;
use crate::mqtt::QoS;
use crate::queue::Dispatched;
use crate::queue::dispatch::MemberKey;
use crate::replica::{ConnectionRef, ShardId, State};
use crate::routing::Member;

/// What the dispatcher knows about whether a member can send QoS 2 entries.
#[derive(Debug, Default)]
pub(super) struct SendCheck {
    /// The entries that wait for the answer to a probe. It is empty while no probe runs.
    awaiting_answer: Vec<u64>,
    /// `SendState::deliveries` of the last probe, if the connection's window was full.
    deliveries_when_full: Option<u32>,
    /// When the last probe ended, if it found the member blocked.
    blocked_at: Option<Instant>,
    /// The group's first unsent entry in the member's own queue, at the last check.
    first_unsent: Option<u64>,
}

impl SharedSubscription {
    /// Asks the members that the `Dispatcher` names (see `queue::dispatch::recall`), and gives it
    /// their answers.
    pub(super) fn recall_unsent(&mut self, ctx: &mut Context<Self>) {
        if self.keyed.is_some() {
            return;
        }
        for (member, recalls) in self.dispatcher.end_interval() {
            self.ask_send_state(member, recalls, ctx, move |actor, state, _| {
                actor
                    .dispatcher
                    .set_blocked(member, state.map(|it| it.is_blocked));
            });
        }
    }

    /// Recalls the QoS 2 entries of members that have sent none since the last check, if another
    /// member has nothing to do. Returns whether any member has unsent ones.
    pub(super) fn recall_assigned(&mut self, ctx: &mut Context<Self>) -> bool {
        if self.keyed.is_some() {
            return false;
        }
        let mut stalled = Vec::new();
        let mut has_unsent = false;
        for (id, member) in &self.members {
            if member.options.qos != QoS::ExactlyOnce {
                continue;
            }
            let first = self.first_unsent_assigned(member);
            let check = self.send_checks.entry(*id).or_default();
            let first_before = std::mem::replace(&mut check.first_unsent, first);
            has_unsent |= first.is_some();
            if first.is_some() && first == first_before {
                stalled.push(*id);
            }
        }
        let is_idle = |(id, member): (&MemberKey, &Member)| {
            let check = self.send_checks.get(id);
            check.is_none_or(|it| it.first_unsent.is_none()) && !self.is_busy(*id, member)
        };
        // A recalled entry goes to the end of the queue, which helps only if no other entry waits.
        if !stalled.is_empty() && self.dispatcher.waiting() == 0 && self.members.iter().any(is_idle)
        {
            for member in stalled {
                self.ask_send_state(member, true, ctx, |_, _, _| {});
            }
        }
        has_unsent
    }

    /// The position, in the member's own queue, of its first unsent entry of this group.
    fn first_unsent_assigned(&self, member: &Member) -> Option<u64> {
        let first = |state: &State| {
            let mut assigned = state.unsent_assigned(&member.route.client, 0);
            let (seq, _) = assigned.find(|(_, group)| **group == self.group)?;
            Some(seq)
        };
        self.cluster.read(ShardId(member.route.shard), first)?
    }

    /// Whether the member must be asked before it is assigned a QoS 2 entry.
    pub(super) fn needs_probe(&self, id: MemberKey, member: &Member) -> bool {
        // The entry must not overtake those that wait for a running probe.
        let check = self.send_checks.get(&id);
        if check.is_some_and(|it| !it.awaiting_answer.is_empty()) {
            return true;
        }
        let count = |state: &State| {
            let session = state.stored_session(&member.route.client)?;
            Some(session.subscriptions.len())
        };
        self.keyed.is_none()
            && self.members.len() > 1
            && self.node.read(ShardId(member.route.shard), count).flatten() > Some(1)
    }

    /// Whether a probe has just found the member blocked, so that another one would be wasted.
    pub(super) fn was_blocked(&self, member: MemberKey) -> bool {
        let blocked_at = self.send_checks.get(&member).and_then(|it| it.blocked_at);
        blocked_at.is_some_and(|at| at.elapsed() < RETRY)
    }

    /// Keeps a QoS 2 entry for its member until that has answered. One probe serves all entries that
    /// are chosen for the member meanwhile.
    pub(super) fn probe(
        &mut self,
        Dispatched { seq, member }: Dispatched,
        ctx: &mut Context<Self>,
    ) {
        let seqs = &mut self.send_checks.entry(member).or_default().awaiting_answer;
        seqs.push(seq);
        if seqs.len() == 1 {
            self.ask_send_state(member, false, ctx, move |actor, state, ctx| {
                actor.end_probe(member, state, ctx)
            });
        }
    }

    /// Assigns the entries that have waited for the answer, or lets them wait for another member.
    fn end_probe(&mut self, member: MemberKey, state: Option<SendState>, ctx: &mut Context<Self>) {
        let Some(check) = self.send_checks.get_mut(&member) else {
            return;
        };
        // A connection whose window is always full is not blocked if it has got messages since the
        // last probe.
        let deliveries = state.filter(|it| it.is_blocked).map(|it| it.deliveries);
        let before = std::mem::replace(&mut check.deliveries_when_full, deliveries);
        let is_blocked = deliveries.is_some() && (before.is_none() || before == deliveries);
        check.blocked_at = is_blocked.then(Instant::now);
        let mut seqs = std::mem::take(&mut check.awaiting_answer);
        seqs.retain(|seq| self.dispatcher.holder(*seq) == Some(member));
        if !is_blocked
            && self.members.contains_key(&member)
            && seqs.iter().all(|seq| self.entries.contains(*seq))
        {
            let handed = seqs.into_iter().map(|seq| Dispatched { seq, member });
            self.hand_over(handed.collect(), true, ctx);
        } else {
            seqs.into_iter()
                .for_each(|seq| self.dispatcher.give_back(seq));
            self.retry_after(BUSY_RETRY, ctx);
        }
    }

    /// Asks the member's connection, and recalls its unsent entries if `recalls` is set. `then` gets
    /// `None` if the query fails.
    fn ask_send_state(
        &self,
        member: MemberKey,
        recalls: bool,
        ctx: &mut Context<Self>,
        then: impl FnOnce(&mut Self, Option<SendState>, &mut Context<Self>) + 'static,
    ) {
        let connection = ConnectionRef::from_key(member);
        let query = Query::SendState {
            group: self.group.clone(),
            connection,
            recalls,
        };
        let asking = queries::ask(Arc::clone(&self.node), connection.node, query);
        ctx.spawn(asking.into_actor(self).map(|state, actor, ctx| {
            then(actor, state.ok(), ctx);
            actor.schedule_turn();
        }));
    }
}
