//! Measures this node's flush time, and exchanges it with the other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::actor::context::ServerContext;
use crate::actor::flow::flush_time::{FlushMeter, FlushTime};
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::cluster::clock::sleep_aligned;

/// A release without this service ignores its messages.
const SERVICE: &str = "flush-time";
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped. `totals` returns the number of the log's flushes and their seconds.
pub async fn run(node: &Arc<ServerContext>, totals: impl Fn() -> (u64, f64)) {
    let receiver = Arc::downgrade(node);
    node.serve_calls(SERVICE, move |from, body| {
        if let (Some(node), Ok(time)) = (receiver.upgrade(), serde_json::from_slice(&body)) {
            node.load.flushes.insert(from, time, clock::now().mono_ms);
        }
        std::future::ready(Ok(Bytes::new()))
    });
    let mut meter = FlushMeter::default();
    loop {
        let (flushes, seconds) = totals();
        let mono_ms = clock::now().mono_ms;
        let was_saturated = meter.is_saturated();
        let holds_back = node.metrics.hivemq.backpressure_active.get() > 0;
        if let Some(time) = meter.sample(mono_ms, flushes, seconds, holds_back) {
            match (was_saturated, time.warning("this node")) {
                (false, Some(warning)) => tracing::warn!("{warning}"),
                (true, None) => tracing::info!("this node is no longer limited by its data volume"),
                _ => {}
            }
            node.load.flushes.insert(node.id(), time, mono_ms);
            let body = Bytes::from(serde_json::to_vec(&time).unwrap_or_default());
            for peer in node.cluster().map(Cluster::peers).unwrap_or_default() {
                // A peer that misses the report gets the next one.
                let _ = node.notify(peer, SERVICE, body.clone());
            }
        }
        sleep_aligned(INTERVAL).await;
    }
}

/// The name and flush time of each reachable member that reports one.
pub fn of_members(node: &ServerContext) -> impl Iterator<Item = (String, FlushTime)> {
    let mono_ms = clock::now().mono_ms;
    let mut members = node.cluster().map(Cluster::members).unwrap_or_default();
    members.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    members
        .into_iter()
        .filter(|member| member.connected)
        .filter_map(move |member| Some((member.name, node.load.flushes.get(member.id, mono_ms)?)))
}

/// A warning for each member that its volume limits.
pub fn warnings(node: &ServerContext) -> impl Iterator<Item = String> {
    of_members(node).filter_map(|(name, time)| time.warning(&name))
}
