//! Keeps this node's view of a shard's time accurate, and stores and logs its skew.

use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::sleep_aligned;
use crate::group::Group;
use crate::replica::Command;
use crate::shard::Shard;
use crate::shard::clock::PRECISE_MS;
use crate::state::ClusterState;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval while the stamps give no reason to measure earlier.
const MEASURE_INTERVAL: Duration = Duration::from_secs(600);
/// A measurement that took longer is imprecise, and is repeated after `MEASURE_RETRY`.
pub(super) const ROUND_TRIP_MAX: Duration = Duration::from_millis(PRECISE_MS.unsigned_abs());
const MEASURE_RETRY: Duration = Duration::from_secs(1);
/// A skew of at least this is logged.
const LOGGED_SKEW_MS: u64 = 5_000;

pub(super) async fn run(node: &ClusterState, shard: &Shard) {
    let Some(group) = node.group_of(shard.id) else {
        return;
    };
    node.supported_version().await;
    let mut views = group.watch();
    let mut measure_at = Instant::now();
    let mut measured_ms = 0;
    let mut logged_ms = 0;
    let mut leader = None;
    let mut measured_at = Instant::now();
    loop {
        if views.wait_for(|view| view.reachable).await.is_err() {
            return;
        }
        // A leader that has restarted may not have counted all of its downtime, so its time can be
        // behind this node's estimate.
        if std::mem::replace(&mut leader, group.view().leader) != leader {
            measure_at = Instant::now();
        }
        if shard.clock.may_be_ahead() {
            measure_at = measure_at.min(measured_at + MEASURE_RETRY);
        }
        let is_due = !shard.clock.is_measured()
            || Instant::now() >= measure_at
            || shard.clock.skew_ms() != measured_ms;
        if is_due && !group.is_leader() {
            let is_precise = measure(shard, group)
                .await
                .is_some_and(|round_trip| round_trip <= ROUND_TRIP_MAX);
            measured_at = Instant::now();
            measure_at = measured_at
                + if is_precise {
                    MEASURE_INTERVAL
                } else {
                    MEASURE_RETRY
                };
            measured_ms = shard.clock.skew_ms();
        }
        let skew_ms = shard.clock.skew_ms();
        log(shard, &mut logged_ms, skew_ms);
        let stored_ms = shard.state.read().clock_skew_ms(node.id);
        if stored_ms != skew_ms {
            // A failed command is repeated in the next round.
            let _ = submit(shard, group, Command::ClockSkew { skew_ms }).await;
        }
        sleep_aligned(POLL_INTERVAL).await;
    }
}

/// Commits a no-op and measures the shard's time with it. Returns whether it was applied here.
///
/// A node calls this before it serves again. The others may have restarted meanwhile without
/// counting all of their downtime, and its old estimate would then expire messages early.
pub(crate) async fn catch_up(shard: &Shard, group: &Group) -> bool {
    if measure(shard, group).await.is_none() {
        return false;
    }
    // The first round trip includes the entries that this node had missed, so it can be imprecise.
    !shard.clock.may_be_ahead() || measure(shard, group).await.is_some()
}

/// Bounds the shard's time from above, and returns the round trip. The leader stamps a command
/// after it is submitted, so that stamp is at most one round trip old.
async fn measure(shard: &Shard, group: &Group) -> Option<Duration> {
    let began = Instant::now();
    submit(shard, group, Command::no_op()).await?;
    let state = shard.state.read();
    let round_trip = began.elapsed();
    shard.clock.limit(
        state
            .last_at_ms()
            .saturating_add(u64::try_from(round_trip.as_millis()).ok()?),
    );
    Some(round_trip)
}

async fn submit(shard: &Shard, group: &Group, command: Command) -> Option<()> {
    let submitted = shard.submitter.submit(command, &group.view(), None).ok()?;
    submitted.await.ok()?.ok().map(drop)
}

fn log(shard: &Shard, logged_ms: &mut i64, skew_ms: i64) {
    let skew_ms = if skew_ms.unsigned_abs() >= LOGGED_SKEW_MS {
        skew_ms
    } else {
        0
    };
    if skew_ms.abs_diff(*logged_ms) < LOGGED_SKEW_MS {
        return;
    }
    *logged_ms = skew_ms;
    if skew_ms == 0 {
        tracing::info!(
            shard = shard.id.0,
            "the shard's time agrees with this node's wall clock again"
        );
    } else {
        tracing::warn!(
            shard = shard.id.0,
            skew_s = skew_ms / 1000,
            "the shard's time differs from this node's wall clock, so a clock is or was wrong; check time synchronisation \
             on all nodes. Stored messages, wills and sessions keep their intervals"
        );
    }
}
