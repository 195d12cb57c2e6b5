//! Samples the node's overload level, from 0 to 9 as in HiveMQ, and reports it to peers.
//!
//! Each resource has a limit. The level is the number of whole ninths of its limit that the busiest
//! resource uses, so 9 means that a limit is reached. The level rises at once. After it has been
//! lower for 2 s, it falls to the highest value of that period.
//!
//! | Resource | Limit | Effect at the limit |
//! | --- | --- | --- |
//! | Items waiting for one arbiter | Up to 20,000 | Reads pause |
//! | Commands waiting for one shard | The submitter's count and byte limits | Commands are refused |
//! | Events in outboxes | 200,000 | Reads pause |
//! | Signals waiting for the add-ons | 100,000, or an eighth of the memory budget up to 64 MiB | Local signals are dropped; reads pause at 100,000 |
//! | QoS 0 memory | `restrictions/max-qos-0-memory` | Messages are dropped |
//! | All in-memory queues | A third of the memory budget | Messages are dropped |
//! | Incomplete packets | `restrictions/max-incomplete-packet-memory` | Connections are closed |
//! | Event-loop lag | A mean of 1 s over the last second | |

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::actor::context::ServerContext;
use crate::actor::context::limits::{HUB_ITEMS_MAX, OUTBOX_EVENTS_MAX};
use crate::actor::flow::credits;
use crate::actor::flow::load::{Meter, Overload, Resource, measure};
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::HubMailbox;
use crate::cluster::PeerMessage;
use crate::cluster::clock::sleep_aligned;

/// Interval between samples, as in HiveMQ.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between reports to peers while the level limits credits.
const REPORT_INTERVAL_MS: u64 = 1_000;
/// The mean lag of an event loop at which the level is 9.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Samples the load until the future is dropped.
pub async fn run(node: Arc<ServerContext>) {
    let mut work = Meter::default();
    let mut reported = (0, 0);
    loop {
        sleep_aligned(SAMPLE_INTERVAL).await;
        let now = clock::now();
        node.metrics.tick(now.mono_ms);
        let windows = &node.limits.windows;
        windows.prune_groups(|group| node.routing.group_exists(group));
        let shares = shares(&node, now.mono_ms);
        let of_work: Vec<_> = shares
            .iter()
            .copied()
            .filter(|(resource, _)| resource.is_work())
            .collect();
        work.step(measure(&of_work), now.mono_ms, now.wall_ms);
        report_to_peers(&node, work.shown.level, now.mono_ms, &mut reported);
        let credits = node.load.credits.update(work.shown.level, now.mono_ms);
        let gauges = &node.metrics.hivemq;
        let of = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
        gauges.credits_per_tick.set(i64::from(credits.per_tick));
        gauges.credits_clients.set(of(credits.clients));
        gauges.credits_average.set(of(credits.left));
        let measured = measure(&shares);
        let before = node.load.overload().level;
        if node
            .load
            .meter
            .lock()
            .step(measured, now.mono_ms, now.wall_ms)
        {
            let Overload { level, cause, .. } = node.load.overload();
            let cause = cause.map_or("", Resource::name);
            if level > before {
                tracing::warn!(level, before, cause, "the overload level rises");
            } else {
                tracing::info!(level, before, cause, "the overload level falls");
            }
        }
    }
}

/// Reports a level that limits credits to the peers: at once when it changes, and periodically
/// while it lasts.
fn report_to_peers(
    node: &ServerContext,
    level: u8,
    mono_ms: u64,
    (reported, reported_ms): &mut (u8, u64),
) {
    let level = if level >= credits::LEVEL_MIN {
        level
    } else {
        0
    };
    let is_old = level > 0 && mono_ms.saturating_sub(*reported_ms) >= REPORT_INTERVAL_MS;
    if level == *reported && !is_old {
        return;
    }
    *reported = level;
    *reported_ms = mono_ms;
    let Some(cluster) = node.cluster() else {
        return;
    };
    for peer in cluster.peers() {
        // A peer that misses the report gets the next one, or its copy expires.
        let _ = cluster.send(peer, PeerMessage::Load { level });
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "shares of limits far below 2^53"
)]
fn shares(node: &ServerContext, mono_ms: u64) -> [(Resource, f64); 7] {
    let share = |used: usize, max: usize| used as f64 / max.max(1) as f64;
    let arbiter = node
        .hubs()
        .iter()
        .map(HubMailbox::pending)
        .max()
        .unwrap_or(0);
    let cluster = node.cluster();
    let qos0 = share(
        node.qos0_bytes.load(Ordering::Relaxed),
        node.settings.qos0_total_bytes_max,
    );
    let queues = share(
        node.memory().queued_bytes(),
        node.memory().fitted_limits().node,
    );
    [
        (
            Resource::Arbiter,
            share(arbiter, node.resources().arbiter_share(HUB_ITEMS_MAX)),
        ),
        (
            Resource::Commands,
            cluster.map_or(0.0, crate::cluster::Cluster::backlog),
        ),
        (
            Resource::Events,
            share(
                cluster.map_or(0, crate::cluster::Cluster::unconsumed_events),
                OUTBOX_EVENTS_MAX,
            ),
        ),
        (Resource::Signals, node.signals.fullness()),
        (Resource::Qos0Memory, qos0.max(queues)),
        (
            Resource::IncompletePackets,
            share(node.incomplete.used(), node.incomplete.max()),
        ),
        (
            Resource::EventLoop,
            node.load.lags.worst(mono_ms).as_secs_f64() / LAG_MAX.as_secs_f64(),
        ),
    ]
}
