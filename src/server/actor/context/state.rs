//! State that `ServerContext` holds for the layers above it: the dispatchers of shared
//! subscriptions, and pending takeover flushes.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ahash::AHashMap;
use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::actor::mailbox::member_backlog::Backlogs;
use crate::actor::mailbox::messages::{GroupItem, GroupMailbox};
use crate::actor::mailbox::shared_in_flight::SharedInFlight;
use crate::mqtt::{GroupId, SubscriptionFilter};
use crate::replica::ShardId;

use super::ServerContext;

/// This node's dispatchers, by group.
#[derive(Default)]
pub struct Groups {
    pub(crate) actors: Mutex<AHashMap<GroupId, GroupMailbox>>,
    /// Entries from other nodes' dispatchers that wait for local members.
    pub(crate) backlogs: Backlogs,
    /// The entries that local members have, from any dispatcher.
    pub(crate) in_flight: Mutex<AHashMap<GroupId, SharedInFlight>>,
    /// For each dispatcher that has had one, the last entry that kept returning.
    pub(crate) returning: Mutex<BTreeMap<GroupId, u64>>,
    /// When this node became the leader of each shard that it leads.
    pub(crate) led_since: Mutex<AHashMap<ShardId, Instant>>,
    /// Set once this node answers the queries of dispatchers.
    pub(crate) serving: OnceLock<()>,
}

impl Groups {
    /// Chooses the arbiter of a group's dispatcher. A hash keeps a group's successive dispatchers
    /// on one thread. It is independent of the shard, because a node leads only some shards.
    pub(crate) fn arbiter_number(group: &GroupId) -> usize {
        (xxhash_rust::xxh3::xxh3_64_with_seed(group.full().as_bytes(), 1) >> 32) as usize
    }

    pub(crate) fn get(&self, group: &GroupId) -> Option<GroupMailbox> {
        self.actors.lock().get(group).cloned()
    }

    pub(crate) fn remove(&self, group: &GroupId) {
        self.returning.lock().remove(group);
        if let Some(mailbox) = self.actors.lock().remove(group) {
            mailbox.post(GroupItem::Stop);
        }
    }

    pub(crate) fn notify_all(&self) {
        for mailbox in self.actors.lock().values() {
            mailbox.post(GroupItem::Look);
        }
    }

    pub(crate) fn notify(&self, groups: &[GroupId]) {
        for group in groups {
            if let Some(mailbox) = self.get(group) {
                mailbox.post(GroupItem::Look);
            }
        }
    }

    /// A client's shared subscriptions. Empty if this node runs no dispatchers.
    pub(crate) fn of_client(&self, node: &ServerContext, client: &ByteString) -> Vec<GroupId> {
        if self.actors.lock().is_empty() {
            return Vec::new();
        }
        node.routing.groups_of(client)
    }

    /// Notifies the dispatcher of the group that a filter names, if there is one.
    pub(crate) fn subscription_changed(&self, filter: &SubscriptionFilter) {
        if let Some(share) = &filter.share {
            self.notify(&[GroupId {
                share: share.clone(),
                filter: filter.filter.clone(),
            }]);
        }
    }

    pub(crate) fn member_changed(&self, node: &ServerContext, client: &ByteString) {
        let groups = self.of_client(node, client);
        self.notify(&groups);
    }
}

/// The most pending requests to peers. Further CONNECTs skip the flush.
const PENDING_TAKEOVERS_MAX: usize = 10_000;

/// Flush requests to peers that have not been answered.
#[derive(Debug, Default)]
pub struct PendingTakeovers {
    next: AtomicU64,
    /// Each request's sender, and whether the peer needs more time.
    waiting: Mutex<HashMap<u64, (oneshot::Sender<()>, bool)>>,
}

impl PendingTakeovers {
    pub(crate) fn add(&self) -> Option<(u64, oneshot::Receiver<()>)> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        if waiting.len() >= PENDING_TAKEOVERS_MAX {
            return None;
        }
        let ticket = self.next.fetch_add(1, Ordering::Relaxed);
        waiting.insert(ticket, (sender, false));
        Some((ticket, receiver))
    }

    pub(crate) fn prolong(&self, ticket: u64) {
        if let Some((_, is_prolonged)) = self.waiting.lock().get_mut(&ticket) {
            *is_prolonged = true;
        }
    }

    pub(crate) fn is_prolonged(&self, ticket: u64) -> bool {
        let waiting = self.waiting.lock();
        waiting
            .get(&ticket)
            .is_some_and(|(_, is_prolonged)| *is_prolonged)
    }

    /// Completes a request, after its response or a timeout.
    pub(crate) fn remove(&self, ticket: u64) {
        self.waiting.lock().remove(&ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dispatchers_of_one_shard_spread_over_all_arbiters() {
        for arbiters in [2, 3, 12, 32] {
            let mut counts = vec![0; arbiters];
            (0..)
                .map(|number| GroupId {
                    share: "workers".into(),
                    filter: format!("jobs/{number}").into(),
                })
                .filter(|group| ShardId::of(&group.full(), 3) == ShardId(0))
                .take(100 * arbiters)
                .for_each(|group| counts[Groups::arbiter_number(&group) % arbiters] += 1);
            assert!(
                counts.iter().all(|count| (50..150).contains(count)),
                "{counts:?}"
            );
        }
    }
}
