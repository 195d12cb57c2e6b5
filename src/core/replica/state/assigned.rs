//! Reads which shared subscriptions have QoS 2 messages in their members' queues.

use super::State;
use crate::mqtt::GroupId;

impl State {
    /// The group of each message that was assigned to a session of this shard, and that its client
    /// has not received yet.
    pub fn assigned_groups(&self) -> impl Iterator<Item = &GroupId> {
        self.sessions.assigned.values().flat_map(|it| it.values())
    }
}
