//! The queued bytes of each tenant.
//!
//! An entry counts for the tenant of its session. In any other queue, it counts for the tenant that
//! published it. A load reads no messages, so those entries count for no tenant after it. Replicas
//! can therefore differ, and nothing in `apply` may depend on these counts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::queue::Queue;
use super::slot::Slot;
use crate::replica::records::QueueOwner;
use crate::tenant::{self, Usage, UsageByTenant};

/// The `seq` and the tenant of entries, in `seq` order.
type Publishers = VecDeque<(u64, Arc<str>)>;

#[derive(Debug, Default)]
pub(crate) struct TenantEntries {
    pub usage: UsageByTenant,
    /// The entries that count for their publishers.
    published: BTreeMap<QueueOwner, Publishers>,
}

fn tenant_of(owner: &QueueOwner) -> Option<&str> {
    match owner {
        QueueOwner::Session(client) => tenant::of_key(client),
        QueueOwner::Group(_) => None,
    }
}

impl TenantEntries {
    /// Counts the newest entry of a queue.
    pub(crate) fn charge(&mut self, tenant: &str, owner: QueueOwner, seq: u64, bytes: u64) {
        self.usage.charge(tenant, Usage::stored(bytes));
        if tenant_of(&owner).is_none() {
            let entries = self.published.entry(owner).or_default();
            entries.push_back((seq, self.usage.name(tenant)));
        }
    }

    /// Stops counting an entry that leaves its queue or loses its message.
    #[inline]
    pub(super) fn release(&mut self, owner: &QueueOwner, slot: &Slot) {
        if !self.usage.is_empty() {
            self.release_counted(owner, slot);
        }
    }

    fn release_counted(&mut self, owner: &QueueOwner, slot: &Slot) {
        let amount = Usage::stored(slot.bytes());
        if let Some(tenant) = tenant_of(owner) {
            self.usage.release(tenant, amount);
        } else if let Some(entries) = self.published.get_mut(owner)
            && let Ok(index) = entries.binary_search_by_key(&slot.seq(), |(seq, _)| *seq)
            && let Some((_, tenant)) = entries.remove(index)
        {
            self.usage.release(&tenant, amount);
            if entries.is_empty() {
                self.published.remove(owner);
            } else if entries.len() * 4 < entries.capacity() {
                entries.shrink_to(entries.len() * 2);
            }
        }
    }

    pub(super) fn load(&mut self, owner: &QueueOwner, queue: &Queue) {
        if let Some(tenant) = tenant_of(owner) {
            let bytes = queue.entries.iter().map(Slot::bytes).sum();
            self.usage.charge(tenant, Usage::stored(bytes));
        }
    }
}
