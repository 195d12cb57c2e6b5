//! The `troupemq_*` metric by which the members of a shared subscription can be autoscaled.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};

use super::native_metrics::added;

/// Only declared shared subscriptions have a series, so clients cannot add any.
#[derive(Debug)]
pub(super) struct BacklogMetrics {
    messages: IntGaugeVec,
    last: Mutex<BTreeMap<String, i64>>,
}

impl BacklogMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let messages = Opts::new(
            "troupemq_shared_subscription_backlog_messages",
            "Queued and in-flight messages of a declared shared subscription. Every node that accepts clients reports the whole backlog.",
        );
        Ok(Self {
            messages: added(registry, IntGaugeVec::new(messages, &["subscription"])?)?,
            last: Mutex::default(),
        })
    }

    pub(super) fn set(&self, backlogs: BTreeMap<String, i64>) {
        let mut last = self.last.lock();
        for gone in last.keys().filter(|name| !backlogs.contains_key(*name)) {
            let _absent = self.messages.remove_label_values(&[gone]);
        }
        for (name, messages) in &backlogs {
            self.messages.with_label_values(&[name]).set(*messages);
        }
        *last = backlogs;
    }
}
