//! The shared subscriptions of the routing table, in the orders that their readers need.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;

use crate::mqtt::GroupId;
use crate::signal::presence_topic::is_presence;

#[derive(Debug, Default)]
pub(super) struct GroupList {
    /// With the table's generation at which each was added.
    pub(super) by_id: BTreeMap<GroupId, u64>,
    /// By full name. That order differs: `$share/a-1/t` precedes `$share/a/t`.
    pub(super) by_name: BTreeMap<ByteString, GroupId>,
    /// Those whose filter starts with `$presence`.
    pub(super) of_presence: BTreeSet<GroupId>,
}

impl GroupList {
    /// A group that is listed keeps its generation.
    pub(super) fn insert(&mut self, group: &GroupId, generation: u64) {
        if self.by_id.contains_key(group) {
            return;
        }
        self.by_id.insert(group.clone(), generation);
        self.by_name.insert(group.full(), group.clone());
        if is_presence(&group.filter) {
            self.of_presence.insert(group.clone());
        }
    }

    pub(super) fn remove(&mut self, group: &GroupId) {
        if self.by_id.remove(group).is_some() {
            self.by_name.remove(&group.full());
            self.of_presence.remove(group);
        }
    }
}
