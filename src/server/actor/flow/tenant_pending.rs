//! The messages of each tenant that this node has admitted, and that no replica shows yet.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use troupemq_core::tenant::{Usage, UsageByTenant};

/// The standard mutex keeps the public types that hold a charge unwind safe.
#[derive(Debug, Default, Clone)]
pub(crate) struct TenantPending(Arc<Mutex<UsageByTenant>>);

/// Drop it once the message is stored or has failed.
#[derive(Debug)]
pub(crate) struct TenantCharge {
    pending: TenantPending,
    tenant: Arc<str>,
    amount: Usage,
}

impl TenantPending {
    /// Also returns what was pending for the tenant before.
    pub(crate) fn charge(&self, tenant: &str, amount: Usage) -> (Box<TenantCharge>, Usage) {
        let mut all = self.lock();
        let before = all.get(tenant);
        all.charge(tenant, amount);
        let charge = TenantCharge {
            pending: self.clone(),
            tenant: all.name(tenant),
            amount,
        };
        (Box::new(charge), before)
    }

    fn lock(&self) -> MutexGuard<'_, UsageByTenant> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for TenantCharge {
    fn drop(&mut self) {
        self.pending.lock().release(&self.tenant, self.amount);
    }
}
