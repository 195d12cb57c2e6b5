//! Measures this node's flush time and its other delays, and exchanges them with the other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::actor::context::ServerContext;
use crate::actor::flow::delays::{Delays, ThrottlingMeter};
use crate::actor::flow::flush_time::{FlushMeter, FlushTime, Reports};
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::cluster::clock::sleep_aligned;
use crate::replica::NodeId;
use crate::telemetry::cpu_throttling::CpuThrottling;

/// A release without this service ignores its messages.
const SERVICE: &str = "flush-time";
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Report {
    /// `None` until the first flush. Older releases read and send only this part.
    #[serde(flatten)]
    flushes: Option<FlushTime>,
    delays: Option<Delays>,
}

impl Report {
    fn store(self, node: &ServerContext, from: NodeId) {
        let mono_ms = clock::now().mono_ms;
        if let Some(time) = self.flushes {
            node.load.flushes.insert(from, time, mono_ms);
        }
        if let Some(delays) = self.delays {
            node.load.delays.insert(from, delays, mono_ms);
        }
    }
}

/// Runs until it is dropped. `totals` returns the number of the log's flushes and their seconds.
/// `cpu` is `CpuThrottling::current`, except in the simulator.
pub async fn run(
    node: &Arc<ServerContext>,
    totals: impl Fn() -> (u64, f64),
    cpu: fn() -> Option<CpuThrottling>,
) {
    let receiver = Arc::downgrade(node);
    node.serve_calls(SERVICE, move |from, body| {
        if let (Some(node), Ok(report)) = (receiver.upgrade(), serde_json::from_slice(&body)) {
            Report::store(report, &node, from);
        }
        std::future::ready(Ok(Bytes::new()))
    });
    let mut meter = FlushMeter::default();
    let mut throttling = ThrottlingMeter::default();
    loop {
        let (flushes, seconds) = totals();
        let mono_ms = clock::now().mono_ms;
        let was_saturated = meter.is_saturated();
        let holds_back = node.metrics.hivemq.backpressure_active.get() > 0;
        let flushes = meter.sample(mono_ms, flushes, seconds, holds_back);
        if let Some(time) = flushes {
            match (was_saturated, time.warning("this node")) {
                (false, Some(warning)) => tracing::warn!("{warning}"),
                (true, None) => tracing::info!("this node is no longer limited by its data volume"),
                _ => {}
            }
        }
        let throttled_percent =
            cpu().map(|it| throttling.sample(mono_ms, it.periods, it.throttled_periods));
        let delays = Some(own_delays(node, throttled_percent));
        let report = Report { flushes, delays };
        let body = Bytes::from(serde_json::to_vec(&report).unwrap_or_default());
        report.store(node, node.id());
        for peer in node.cluster().map(Cluster::peers).unwrap_or_default() {
            // A peer that misses the report gets the next one.
            let _ = node.notify(peer, SERVICE, body.clone());
        }
        sleep_aligned(INTERVAL).await;
    }
}

fn own_delays(node: &ServerContext, throttled_percent: Option<u64>) -> Delays {
    let round_trips = node.cluster().map(Cluster::round_trips).unwrap_or_default();
    Delays {
        throttled_percent,
        round_trips_us: round_trips
            .into_iter()
            .map(|(peer, time)| (peer, u64::try_from(time.as_micros()).unwrap_or(u64::MAX)))
            .collect(),
    }
}

/// The name and flush time of each reachable member that reports one.
pub fn of_members(node: &ServerContext) -> impl Iterator<Item = (String, FlushTime)> {
    by_member(node, &node.load.flushes)
}

/// Likewise for the other delays.
pub fn delays_of_members(node: &ServerContext) -> impl Iterator<Item = (String, Delays)> {
    by_member(node, &node.load.delays)
}

fn by_member<T: Clone>(
    node: &ServerContext,
    reports: &Reports<T>,
) -> impl Iterator<Item = (String, T)> {
    let mono_ms = clock::now().mono_ms;
    let mut members = node.cluster().map(Cluster::members).unwrap_or_default();
    members.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    members
        .into_iter()
        .filter(|member| member.connected)
        .filter_map(move |member| Some((member.name, reports.get(member.id, mono_ms)?)))
}

/// A warning for each member that its volume limits.
pub fn warnings(node: &ServerContext) -> impl Iterator<Item = String> {
    of_members(node).filter_map(|(name, time)| time.warning(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_keeps_its_encoding_and_both_parts_are_optional() {
        let old = r#"{"milliseconds":4.5,"utilization":9.0,"saturated":false}"#;
        let delays = r#""delays":{"throttled_percent":90,"round_trips_us":{"b":300}}"#;
        let new = format!("{},{delays}}}", old.trim_end_matches('}'));
        let read = |text: &str| serde_json::from_str::<Report>(text).unwrap();
        for text in [&new, &format!("{{{delays}}}")] {
            assert_eq!(&serde_json::to_string(&read(text)).unwrap(), text);
        }
        let seen_by_old: FlushTime = serde_json::from_str(&new).unwrap();
        assert_eq!(read(old).flushes, Some(seen_by_old));
    }
}
