//! Gives each message of a group to a member whose Mosquitto ACL allows it, so that a member with
//! fewer permissions does not use up the messages of the others.
//!
//! The dispatcher skips an entry that no member with free capacity may read, and continues with the
//! next. The entry waits for a member that may read it, or is dropped if the group has none. The
//! client actor checks each delivery again, and drops what it must not send.

use std::sync::Arc;

use crate::actor::publish::Readers;
use crate::queue::Dispatched;
use crate::replica::State;

use super::SharedSubscription;
use super::reports::withholding;

/// With this many skipped entries, the dispatcher reads no further ones.
pub(super) const SKIPPED_MAX: usize = 1024;

impl SharedSubscription {
    /// Assigns the entries up to `through` to members that may read them.
    pub(super) fn choose_members(&mut self, through: u64) -> Vec<Dispatched> {
        let node = Arc::clone(&self.node);
        let Some(mut readers) = Readers::of(&node) else {
            return if self.keyed.is_some() {
                self.choose_by_key(through, None)
            } else {
                self.dispatcher.dispatch(through)
            };
        };
        self.forget_purged();
        let skipped_before = self.dispatcher.skipped().len();
        let dispatched = if self.keyed.is_some() {
            self.choose_by_key(through, Some(&mut readers))
        } else {
            let entries = &self.entries;
            let members = &self.members;
            let parked = &self.parked;
            self.dispatcher.dispatch_if(through, |seq, key| {
                let message = entries.message(seq).filter(|_| members.contains_key(&key));
                message.is_none_or(|it| parked.may_take(members, &mut readers, key, seq, &it))
            })
        };
        let skipped = self.dispatcher.skipped().len();
        let unreadable = self.limit_skipped(&mut readers);
        let has_parked = self.dispatcher.skipped().len() < skipped;
        if skipped > skipped_before || has_parked || !unreadable.is_empty() {
            // No member acknowledges these entries, so nothing else starts the next read and
            // reservation.
            self.schedule_turn();
        }
        unreadable.iter().for_each(|seq| self.forget(*seq));
        if !unreadable.is_empty() {
            self.submit_or_postpone(withholding(&self.group, unreadable), 0);
        }
        dispatched
    }

    /// Forgets skipped entries that have left the queue.
    fn forget_purged(&mut self) {
        if self.dispatcher.skipped().len() == 0 {
            return;
        }
        let read = |state: &State| {
            state.missing_in_group(&self.group, self.dispatcher.skipped().map(|(seq, _)| seq))
        };
        let missing = self.cluster.read(self.shard, read).unwrap_or_default();
        missing.into_iter().for_each(|seq| self.forget(seq));
    }

    /// Limits the skipped entries that wait for an offline member to half of each limit, so that
    /// they never stop the group. An unlimited queue parks the newest, and any other drops the
    /// oldest. Returns the entries to drop, which include those that no member may read.
    fn limit_skipped(&mut self, readers: &mut Readers<'_>) -> Vec<u64> {
        // A routing table that lags may lack the member that can read an entry.
        if self.dispatcher.skipped().len() == 0 || !self.node.knows_subscriptions() {
            return Vec::new();
        }
        let all = self.node.routing.members(&self.group);
        let is_unlimited = self.node.read(self.shard, State::has_unlimited_queues) != Some(false);
        let count_max = (self.node.settings.queue.max_queue_size as usize).min(SKIPPED_MAX) / 2;
        let bytes_max = self.offered_bytes_max() / 2;
        let mut skipped = Vec::from_iter(self.dispatcher.skipped());
        if !is_unlimited {
            skipped.reverse();
        }
        let mut kept = 0;
        let mut kept_bytes = 0;
        let mut unreadable = Vec::new();
        for (seq, bytes) in skipped {
            let Some(message) = self.entries.message(seq) else {
                continue;
            };
            if (self.parked).is_released(&self.members, readers, seq, &message) {
                continue;
            }
            let has_reader = all.iter().any(|member| readers.may_read(member, &message));
            if has_reader && kept < count_max && kept_bytes + bytes <= bytes_max {
                kept += 1;
                kept_bytes += bytes;
            } else if !(has_reader && is_unlimited) {
                unreadable.push(seq);
            } else if seq <= self.dispatcher.offered() {
                // A keyed group offers returned entries before the read has reached them.
                self.park(seq);
            }
        }
        unreadable.sort_unstable();
        unreadable
    }
}
