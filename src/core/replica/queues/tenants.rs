//! The queued bytes of each tenant.
//!
//! An entry counts for the tenant of its session. In any other queue, it counts for the tenant that
//! published it. A load reads no messages, so those entries count for no tenant after it. Replicas
//! can therefore differ, and nothing in `apply` may depend on these counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::slot::Slot;

/// Each tenant with queued bytes has a small number, which its entries hold. 0 is no tenant.
#[derive(Debug, Default)]
pub(crate) struct TenantEntries {
    numbers: BTreeMap<Arc<str>, u32>,
    /// The prefix and the bytes of each number.
    by_number: BTreeMap<u32, (Arc<str>, u64)>,
    free: Vec<u32>,
}

impl TenantEntries {
    pub(crate) fn bytes(&self, tenant: &str) -> u64 {
        let number = self.numbers.get(tenant);
        let found = number.and_then(|number| self.by_number.get(number));
        found.map_or(0, |(_, bytes)| *bytes)
    }

    /// Counts an entry that counts for no tenant yet.
    pub(crate) fn charge(&mut self, tenant: &str, slot: &mut Slot) {
        let bytes = slot.stored().bytes;
        if bytes == 0 {
            return;
        }
        let known = self.numbers.get(tenant).copied();
        slot.tenant = known.unwrap_or_else(|| self.add(tenant.into()));
        if let Some((_, total)) = self.by_number.get_mut(&slot.tenant) {
            *total += bytes;
        }
    }

    fn add(&mut self, tenant: Arc<str>) -> u32 {
        let next = || u32::try_from(self.numbers.len() + 1).unwrap_or(u32::MAX);
        let number = self.free.pop().unwrap_or_else(next);
        self.numbers.insert(Arc::clone(&tenant), number);
        self.by_number.insert(number, (tenant, 0));
        number
    }

    /// Stops counting an entry that leaves its queue or loses its message.
    #[inline]
    pub(super) fn release(&mut self, slot: &Slot) {
        let Some((tenant, total)) = self.by_number.get_mut(&slot.tenant) else {
            return;
        };
        *total -= slot.stored().bytes;
        if *total == 0 {
            self.numbers.remove(tenant);
            self.by_number.remove(&slot.tenant);
            self.free.push(slot.tenant);
        }
    }
}
