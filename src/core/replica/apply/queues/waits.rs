//! Starts and ends the waits of shared subscriptions. See `replica::queues::waits`.

use crate::fault_injection::{QueueFault, is_queue_fault};
use crate::mqtt::{GroupId, QoS, SubscriptionFilter};
use crate::replica::apply::scope::Scope;
use crate::replica::event::Event;
use crate::replica::records::WaitCause;
use crate::replica::sessions::is_internal;
use crate::replica::since;
use crate::replica::state::State;

fn group_of(filter: &SubscriptionFilter) -> Option<GroupId> {
    Some(GroupId {
        share: filter.share.clone()?,
        filter: filter.filter.clone(),
    })
}

impl State {
    /// Makes the shared subscriptions of a client wait for it, except those that queue nothing for
    /// it.
    pub(in crate::replica::apply) fn await_member(&mut self, scope: &mut Scope, client: &str) {
        let Some(session) = self.sessions.get(client).filter(|_| !is_internal(client)) else {
            return;
        };
        let groups: Vec<GroupId> = session
            .shared_subscriptions()
            .filter(|it| it.options.qos != QoS::AtMostOnce)
            .filter_map(|it| group_of(&it.filter))
            .collect();
        for group in &groups {
            self.start_wait(scope, group, WaitCause::Connection);
        }
    }

    /// Follows the removal of a subscription. If its queue is in another shard, the dispatcher
    /// submits `Command::ReviewBacklog` instead.
    pub(in crate::replica::apply) fn member_left(
        &mut self,
        scope: &mut Scope,
        filter: &SubscriptionFilter,
    ) {
        if let Some(group) = group_of(filter) {
            self.review_backlog(scope, &group, &[]);
        }
    }

    /// See `Command::ReviewBacklog`.
    pub(in crate::replica::apply) fn review_backlog(
        &mut self,
        scope: &mut Scope,
        group: &GroupId,
        finished: &[u64],
    ) {
        if !self.rules.has(since::BACKLOG_WAITS) {
            return;
        }
        let has_backlog = self.groups.get(group).is_some_and(|stored| {
            let mut slots = stored.queue.entries.iter();
            slots.any(|slot| finished.binary_search(&slot.seq()).is_err())
        });
        if has_backlog {
            self.start_wait(scope, group, WaitCause::Backlog);
        } else {
            self.end_wait(scope, group, WaitCause::Backlog);
        }
    }

    /// Whether `Command::ReviewBacklog` may be submitted, and can start a wait.
    pub fn keeps_backlogs(&self) -> bool {
        self.rules.has(since::BACKLOG_WAITS) && self.waits.seconds > Some(0)
    }

    /// Whether that command would change anything now.
    pub fn has_backlog_to_review(&self, group: &GroupId) -> bool {
        let stored = self.groups.get(group);
        (self.keeps_backlogs() && stored.is_some_and(|it| !it.queue.entries.is_empty()))
            || self.waits.has(group, WaitCause::Backlog)
    }

    fn start_wait(&mut self, scope: &mut Scope, group: &GroupId, cause: WaitCause) {
        if !is_queue_fault(QueueFault::MemberNotAwaited)
            && self
                .waits
                .start((group, cause), scope.now_ms, &mut self.due, &mut self.dirty)
        {
            scope.emit(Event::Waiting {
                group: group.clone(),
                is_waiting: true,
            });
        }
    }

    pub(in crate::replica::apply) fn end_wait(
        &mut self,
        scope: &mut Scope,
        group: &GroupId,
        cause: WaitCause,
    ) {
        if self
            .waits
            .end((group, cause), &mut self.due, &mut self.dirty)
        {
            scope.emit(Event::Waiting {
                group: group.clone(),
                is_waiting: false,
            });
        }
    }
}

#[cfg(test)]
#[path = "waits_test.rs"]
mod tests;
