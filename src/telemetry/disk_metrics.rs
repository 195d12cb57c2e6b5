//! `troupemq_disk_*` metrics of the data volume and the disk reserve.

use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry};

use super::native_metrics::{added, counter};

/// The gauges are 0 on a node without a data volume.
#[derive(Debug)]
pub struct DiskMetrics {
    pub size_bytes: IntGauge,
    pub free_bytes: IntGauge,
    pub reserve_bytes: IntGauge,
    pub available_bytes: IntGauge,
    pub low: IntGauge,
    pub full: IntGauge,
    pub refused_messages_total: IntCounter,
    pub grace_room_bytes: IntGaugeVec,
}

impl DiskMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| {
            added(
                registry,
                IntGauge::new(format!("troupemq_disk_{name}"), help)?,
            )
        };
        Ok(Self {
            size_bytes: gauge("size_bytes", "Size of the data volume.")?,
            free_bytes: gauge("free_bytes", "Free space on the data volume.")?,
            reserve_bytes: gauge("reserve_bytes", "The disk reserve.")?,
            available_bytes: gauge(
                "available_bytes",
                "Free space above the reserve and the working space of compaction.",
            )?,
            grace_room_bytes: added(
                registry,
                IntGaugeVec::new(
                    Opts::new(
                        "troupemq_grace_room_bytes",
                        "The size above which a stored queue is full, by the resource that limits it.",
                    ),
                    &["resource"],
                )?,
            )?,
            low: gauge("low", "1 if little space is available for stored messages.")?,
            full: gauge(
                "full",
                "1 if this node has reached its disk reserve, so that all nodes refuse stored messages.",
            )?,
            refused_messages_total: counter(
                registry,
                "disk_refused_messages_total",
                "Messages not stored for lack of disk space.",
            )?,
        })
    }
}
