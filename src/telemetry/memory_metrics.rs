//! Metrics of the memory budget and the memory mark.

use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry};

use super::native_metrics::added;

/// The memory budget of a node and its use, in bytes.
#[derive(Debug)]
pub struct MemoryMetrics {
    pub budget: IntGauge,
    pub queues_used: IntGauge,
    pub queues_max: IntGauge,
    pub hub_inboxes_used: IntGauge,
    pub storing_used: IntGauge,
    pub allocated: IntGauge,
    pub limit: IntGauge,
    pub mark: IntGauge,
    pub used: IntGauge,
    pub counted: IntGaugeVec,
    pub full: IntGauge,
    pub refusals_total: IntCounter,
}

impl MemoryMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| added(registry, IntGauge::new(name, help)?);
        Ok(Self {
            budget: gauge("troupemq_memory_budget_bytes", "The node's memory budget.")?,
            queues_used: gauge(
                "troupemq_memory_queues_bytes",
                "Messages in the node's in-memory queues and write buffers.",
            )?,
            queues_max: gauge(
                "troupemq_memory_queues_max_bytes",
                "The limit for all in-memory queues of the node.",
            )?,
            hub_inboxes_used: gauge(
                "troupemq_memory_routing_bytes",
                "Messages on their way to the node's in-memory queues.",
            )?,
            storing_used: gauge(
                "troupemq_memory_storing_bytes",
                "Messages from the node's clients that are not stored yet.",
            )?,
            allocated: gauge(
                "troupemq_memory_allocated_bytes",
                "The bytes that the program has allocated and not freed.",
            )?,
            limit: gauge(
                "troupemq_memory_limit_bytes",
                "The memory that the process may use.",
            )?,
            mark: gauge(
                "troupemq_memory_mark_bytes",
                "The counted memory at which the cluster refuses new items.",
            )?,
            used: gauge(
                "troupemq_memory_used_bytes",
                "The measured use of memory, without the file cache.",
            )?,
            counted: added(
                registry,
                IntGaugeVec::new(
                    Opts::new(
                        "troupemq_memory_counted_bytes",
                        "Stored data and connections, as they count towards the mark.",
                    ),
                    &["kind"],
                )?,
            )?,
            full: gauge(
                "troupemq_memory_full",
                "1 while the cluster refuses new items because of this node's memory.",
            )?,
            refusals_total: added(
                registry,
                IntCounter::new(
                    "troupemq_memory_refusals_total",
                    "Requests that the node refused for lack of memory.",
                )?,
            )?,
        })
    }
}
