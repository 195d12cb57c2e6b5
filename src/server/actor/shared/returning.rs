//! Finds the groups with a message that keeps returning, because its members leave without
//! acknowledging it. Such a message probably crashes them.

use std::time::Duration;

use crate::actor::context::ServerContext;
use crate::actor::context::state::Groups;
use crate::mqtt::GroupId;
use crate::replica::State;
use crate::telemetry::RateLimited;

use super::SharedSubscription;

/// A restart of all members can explain fewer returns.
const RETURNS_MIN: u32 = 3;

static RETURNING: RateLimited = RateLimited::new(Duration::from_secs(10));

impl SharedSubscription {
    /// Takes the entries of the members that have just left, in order.
    pub(super) fn note_returned(&self, seqs: &[u64]) {
        let counted = |seq: &u64| (*seq, self.dispatcher.earlier_deliveries(*seq));
        let mut counted = seqs.iter().map(counted);
        let Some((seq, deliveries)) = counted.find(|(_, count)| *count >= RETURNS_MIN) else {
            return;
        };
        let returning = &self.node.groups.returning;
        returning.lock().insert(self.group.clone(), seq);
        let message = self.entries.message(seq);
        crate::warn_limited!(
            RETURNING,
            group = ?self.group.full(),
            topic = ?message.as_ref().map_or("", |message| &message.topic),
            deliveries,
            "a message keeps returning to its shared subscription, because members disconnect \
             before they acknowledge it. Make them refuse a message with a high \
             troupemq-delivery-count."
        );
    }
}

impl Groups {
    /// Those groups among this node's dispatchers, while the message is queued.
    pub fn with_returning_message(&self, node: &ServerContext) -> Vec<GroupId> {
        let is_queued = |(group, seq): &(GroupId, u64)| {
            let read = |state: &State| state.missing_in_group(group, [*seq].into_iter());
            let missing = node.read(node.shard_of_group(group), read);
            missing.is_some_and(|missing| missing.is_empty())
        };
        let noted = self.returning.lock().clone();
        let queued = noted.into_iter().filter(is_queued);
        queued.map(|(group, _)| group).collect()
    }
}
