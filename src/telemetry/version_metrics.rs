//! `troupemq_*` metrics of the cluster version and of an unfinished upgrade.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use prometheus::{IntGauge, IntGaugeVec, Opts, Registry};

use super::native_metrics::added;

#[derive(Debug)]
pub(super) struct VersionMetrics {
    version: IntGauge,
    unfinished: IntGauge,
    awaited: IntGaugeVec,
    /// The members that have a series.
    members: Mutex<BTreeSet<String>>,
}

impl VersionMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let version = IntGauge::new(
            "troupemq_cluster_version",
            "The version of the data formats and features that the cluster uses.",
        )?;
        let unfinished = IntGauge::new(
            "troupemq_cluster_upgrade_unfinished",
            "Whether the cluster version is below that of this node's program.",
        )?;
        let awaited = Opts::new(
            "troupemq_cluster_upgrade_awaited",
            "Whether an unfinished upgrade waits for this member.",
        );
        Ok(Self {
            version: added(registry, version)?,
            unfinished: added(registry, unfinished)?,
            awaited: added(registry, IntGaugeVec::new(awaited, &["member"])?)?,
            members: Mutex::default(),
        })
    }

    pub(super) fn set(
        &self,
        version: u16,
        mut members: BTreeSet<String>,
        awaited: Option<&[String]>,
    ) {
        self.version.set(version.into());
        self.unfinished.set(awaited.is_some().into());
        let awaited = awaited.unwrap_or_default();
        members.extend(awaited.iter().cloned());
        let mut known = self.members.lock();
        for gone in known.difference(&members) {
            let _absent = self.awaited.remove_label_values(&[gone]);
        }
        for member in &members {
            self.awaited
                .with_label_values(&[member])
                .set(awaited.contains(member).into());
        }
        *known = members;
    }
}
