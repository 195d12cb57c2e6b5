//! `troupemq_storage_*` metrics of damaged data and of the background check.

use prometheus::{IntCounter, IntGauge, Registry};

use super::native_metrics::{added, counter};

#[derive(Debug)]
pub struct DamageMetrics {
    pub damaged: IntGauge,
    pub repaired_total: IntCounter,
    pub lost_total: IntCounter,
    pub checked_bytes_total: IntCounter,
    pub checks_total: IntCounter,
}

impl DamageMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let total =
            |name: &str, help: &str| counter(registry, &format!("storage_{name}_total"), help);
        let damaged = IntGauge::new(
            "troupemq_storage_damaged",
            "Places in the stored data that are damaged and not yet repaired.",
        )?;
        Ok(Self {
            damaged: added(registry, damaged)?,
            repaired_total: total(
                "repaired",
                "Damaged records of messages that a good copy has replaced.",
            )?,
            lost_total: total(
                "lost_messages",
                "Damaged messages that this node gave up, because no good copy existed.",
            )?,
            checked_bytes_total: total(
                "checked_bytes",
                "Bytes that the background check has verified.",
            )?,
            checks_total: total(
                "checks",
                "Completed passes of the background check over all stored data.",
            )?,
        })
    }
}
