//! The periodic tick of the shards. A shard's leader submits expiry, outbox trimming, the queue
//! limits and the end of dead incarnations. Every node updates its readiness, flushes its state and
//! takes snapshots by log size.

pub(super) mod clock_sync;
mod lost;
mod outage;
pub(crate) mod peer_time;
mod unlimited;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, join3, try_join_all};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::outage::Outage;
use crate::env::blocking::spawn_write;
use crate::env::clock::{aligned_deadline, sleep_aligned};
use crate::group::{Group, SNAPSHOT_LOG_BYTES};
use crate::replica::{Command, ExpiryBatch, Incarnation, NodeId, Position, ShardId};
use crate::shard::Shard;
use crate::state::ClusterState;

const TICK: Duration = Duration::from_millis(100);
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// A state flush blocks writes to the state, so frequent flushes keep each one short. Commands are
/// acknowledged when applied and do not wait for it.
const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// The same for volatile entries, such as retained QoS 0 messages on a single node. Their write
/// takes three flushes: of the log, its mark and the state. It must be less than `storage::log::SOON`.
const VOLATILE_FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum items that one `Expire` command handles. Further commands follow at once.
const EXPIRE_LIMIT: u32 = 1_000;
/// Maximum queue entries that one `Expire` deletes with their sessions. They go into one write,
/// which takes memory.
const EXPIRE_ENTRIES: usize = 10_000;
/// Message expiry waits while the outbox holds this fraction of its limit, and one command adds at
/// most as much again. So it goes on at the pace of the outbox consumers, and never pauses clients.
const EXPIRE_OUTBOX_FRACTION: usize = 8;
/// An outbox with this many bytes is trimmed on every tick.
const TRIM_BYTES: usize = 1024 * 1024;

/// The tick's commands for one shard that have no outcome yet.
#[derive(Default)]
struct InFlight {
    expire: bool,
    trim: bool,
    limits: bool,
    member_wait: bool,
    rules: bool,
    unlimited: bool,
    shortage: bool,
    restart_waits: bool,
    dead: HashSet<(NodeId, Incarnation)>,
}

pub(crate) async fn run(node: Arc<ClusterState>) {
    let clocks = join_all(
        node.shards
            .iter()
            .map(|shard| clock_sync::run(&node, shard)),
    );
    join3(peer_time::run(&node), clocks, tick(Arc::clone(&node))).await;
}

async fn tick(node: Arc<ClusterState>) {
    let in_flight: Vec<Arc<Mutex<InFlight>>> = node.shards.iter().map(|_| Arc::default()).collect();
    let outages: Vec<Outage> = node.shards.iter().map(|_| Outage::default()).collect();
    let mut trim_at = aligned_deadline(TRIM_INTERVAL);
    let mut flush_at = aligned_deadline(FLUSH_INTERVAL);
    let mut volatile_at = Instant::now() + VOLATILE_FLUSH_INTERVAL;
    let flushing = Arc::new(AtomicBool::new(false));
    let mut logged: Vec<Logged> = node.groups.iter().map(|_| Logged::default()).collect();
    let mut meta_changed = node.meta.watch();
    loop {
        tokio::select! {
            biased;
            () = sleep_aligned(TICK) => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
        }
        node.waiting();
        let trim = Instant::now() >= trim_at;
        if trim {
            trim_at = aligned_deadline(TRIM_INTERVAL);
        }
        if Instant::now() >= flush_at {
            flush_at = aligned_deadline(FLUSH_INTERVAL);
            let are_volatile_due = flush_at > volatile_at;
            if are_volatile_due {
                volatile_at = Instant::now() + VOLATILE_FLUSH_INTERVAL;
            }
            flush_state(&node, &flushing, are_volatile_due);
        }
        node.unconsumed.store(unconsumed(&node), Ordering::Relaxed);
        let has_version = node.has_supported_version();
        let shards = node.shards.iter().filter(|_| has_version);
        for ((shard, in_flight), outage) in shards.zip(&in_flight).zip(&outages) {
            // It precedes the limits, because it depends on the strategy that they replace.
            unlimited::set(&node, shard, in_flight);
            set_limits(&node, shard, in_flight);
            configure(&node, shard, in_flight);
            set_member_wait(&node, shard, in_flight);
            restart_waits(&node, shard, in_flight);
            outage.tick(&node, shard);
            if shard.leads() {
                clear_shortage(&node, shard, in_flight);
                expire(&node, shard, in_flight, outage);
                lost::end_dead(&node, shard, in_flight);
                if trim || shard.outbox_bytes() >= TRIM_BYTES {
                    trim_outbox(&node, shard, in_flight);
                }
            }
        }
        for (group, logged) in node.groups.iter().zip(&mut logged) {
            snapshot_by_bytes(group, logged, node.settings.log_factor()).await;
        }
    }
}

fn expire(
    node: &Arc<ClusterState>,
    shard: &Arc<Shard>,
    in_flight: &Arc<Mutex<InFlight>>,
    outage: &Outage,
) {
    let mut next = next_removals(node, shard, outage, true);
    if next.is_empty() {
        return;
    }
    if std::mem::replace(&mut in_flight.lock().expire, true) {
        return;
    }
    let node = Arc::clone(node);
    let shard = Arc::clone(shard);
    let in_flight = Arc::clone(in_flight);
    let outage = outage.clone();
    // Continue without waiting for the next tick, because many messages may expire at once.
    tokio::spawn(async move {
        while let Some(group) = node.group_of(shard.id).filter(|_| !next.is_empty()) {
            let submit = |command| shard.submitter.submit(command, &group.view(), None);
            let Ok(submitted) = next.into_iter().map(submit).collect::<Result<Vec<_>, _>>() else {
                break;
            };
            if try_join_all(submitted).await.is_err() || !shard.leads() {
                break;
            }
            next = next_removals(&node, &shard, &outage, false);
        }
        in_flight.lock().expire = false;
    });
}

/// The next batch of what is due, and of unused retained copies.
fn next_removals(
    node: &ClusterState,
    shard: &Shard,
    outage: &Outage,
    is_first_of_tick: bool,
) -> Vec<Command> {
    let mut commands = Vec::from_iter(due(node, shard, outage, is_first_of_tick));
    let now_ms = shard.clock.measured_ms().unwrap_or(0);
    let max = EXPIRE_LIMIT as usize;
    commands.extend(shard.state.read().forget_unused_copies(now_ms, max));
    commands.extend(shard.state.read().removal_commands());
    commands
}

/// The command for the next batch of what is due by the shard's clock.
fn due(
    node: &ClusterState,
    shard: &Shard,
    outage: &Outage,
    is_first_of_tick: bool,
) -> Option<Command> {
    let now_ms = shard.clock.may_lead().then(|| shard.clock.now_ms())?;
    shard
        .state
        .read()
        .next_expiry_ms()
        .filter(|at_ms| *at_ms <= now_ms)?;
    if outage.delays_expiry(node, shard) {
        return None;
    }
    let share = shard.outbox_bytes_max() / EXPIRE_OUTBOX_FRACTION;
    // One message per tick expires even behind a busy outbox, because wills and sessions wait in
    // the same order.
    let bytes_max = if shard.outbox_bytes() < share {
        share
    } else {
        usize::from(is_first_of_tick && !shard.is_outbox_full())
    };
    let is_heard = node.hooks.reports_expiry();
    let batch = ExpiryBatch {
        items_max: EXPIRE_LIMIT,
        entries_max: EXPIRE_ENTRIES,
        bytes_max: bytes_max as u64,
        is_heard,
    };
    let limit = shard.state.read().due_within(now_ms, batch);
    (limit > 0).then_some(if is_heard {
        Command::Expire { limit }
    } else {
        Command::ExpireUnheard { limit }
    })
}

/// Gives the shard its leader's queue limits. Any node sets the first ones, so that they precede
/// its clients' commands.
fn set_limits(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let Some(wanted) = node.hooks.stored_limits() else {
        return;
    };
    let is_due = shard
        .state
        .read()
        .limits()
        .is_none_or(|present| present != wanted && shard.leads());
    if is_due && !std::mem::replace(&mut in_flight.lock().limits, true) {
        submit(
            node,
            shard,
            Command::SetLimits(wanted),
            in_flight,
            |in_flight| in_flight.limits = false,
        );
    }
}

/// Like `set_limits`, for the shard's rules and the grace period.
fn configure(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let version = node.cluster_version();
    let Some(grace_s) = node.hooks.grace_period_s() else {
        return;
    };
    let (present_version, present_grace_s) = shard.state.read().configured();
    let is_due = present_version < version || (present_grace_s != grace_s && shard.leads());
    if is_due && !std::mem::replace(&mut in_flight.lock().rules, true) {
        let command = Command::Configure { version, grace_s };
        submit(node, shard, command, in_flight, |in_flight| {
            in_flight.rules = false
        });
    }
}

/// The publisher's node decides about room, so a shortage of an earlier release would never end.
fn clear_shortage(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let command = shard.state.read().clear_shortage_command();
    if let Some(command) = command
        && !std::mem::replace(&mut in_flight.lock().shortage, true)
    {
        submit(node, shard, command, in_flight, |in_flight| {
            in_flight.shortage = false
        });
    }
}

/// Like `set_limits`, for the time that shared subscriptions wait for their members.
fn set_member_wait(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let Some(seconds) = node.hooks.member_wait_s() else {
        return;
    };
    let is_due = shard
        .state
        .read()
        .member_wait_s()
        .is_none_or(|present| present != seconds && shard.leads());
    if is_due && !std::mem::replace(&mut in_flight.lock().member_wait, true) {
        submit(
            node,
            shard,
            Command::SetMemberWait { seconds },
            in_flight,
            |in_flight| in_flight.member_wait = false,
        );
    }
}

/// An incarnation's first command in a shard restarts the waits for members. In an idle shard that
/// would be the command that ends a wait, so this submits one at once.
fn restart_waits(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let state = shard.state.read();
    let is_due = state.waiting_groups().next().is_some()
        && state.newest_incarnation(node.id) < node.incarnation();
    drop(state);
    if is_due && !std::mem::replace(&mut in_flight.lock().restart_waits, true) {
        submit(node, shard, Command::no_op(), in_flight, |in_flight| {
            in_flight.restart_waits = false
        });
    }
}

fn trim_outbox(node: &Arc<ClusterState>, shard: &Arc<Shard>, in_flight: &Arc<Mutex<InFlight>>) {
    let through = consumed_by_all(node, shard.id);
    let (last, trimmed) = shard.state.read().outbox_bounds();
    let through = through.min(last);
    if through > trimmed && !std::mem::replace(&mut in_flight.lock().trim, true) {
        submit(
            node,
            shard,
            Command::TrimOutbox { through },
            in_flight,
            |in_flight| in_flight.trim = false,
        );
    }
}

/// The number of outbox events that some shard has not consumed.
fn unconsumed(node: &ClusterState) -> usize {
    let of = |shard: &Arc<Shard>| {
        // Computed before taking the lock, because it locks every shard's state.
        let through = consumed_by_all(node, shard.id);
        shard.state.read().outbox_len_after(through)
    };
    node.shards.iter().map(of).sum()
}

/// The position up to which all shards have consumed an outbox. A lagging local replica makes it
/// lower, never higher.
fn consumed_by_all(node: &ClusterState, source: ShardId) -> Position {
    node.shards
        .iter()
        .map(|shard| shard.state.read().taken(source))
        .min()
        .unwrap_or_default()
}

fn submit(
    node: &Arc<ClusterState>,
    shard: &Arc<Shard>,
    command: Command,
    in_flight: &Arc<Mutex<InFlight>>,
    done: impl FnOnce(&mut InFlight) + Send + 'static,
) {
    let Some(group) = node.group_of(shard.id) else {
        return;
    };
    let submitted = shard.submitter.submit(command, &group.view(), None);
    let in_flight = Arc::clone(in_flight);
    tokio::spawn(async move {
        if let Ok(outcome) = submitted {
            let _ = outcome.await;
        }
        done(&mut in_flight.lock());
    });
}

/// Writes and flushes the applied state of all groups, unless a flush is in progress. A failure
/// stops the storage, which is reported elsewhere.
fn flush_state(node: &Arc<ClusterState>, flushing: &Arc<AtomicBool>, are_volatile_due: bool) {
    let state = node.meta_group().applied_state().store();
    if flushing.swap(true, Ordering::AcqRel) {
        return;
    }
    let node = Arc::clone(node);
    let flushing = Arc::clone(flushing);
    spawn_write(Arc::clone(&node.storage), move || {
        let written = node
            .groups
            .iter()
            .try_for_each(|group| group.applied_state().write_periodically(are_volatile_due));
        if let Err(error) = written.and_then(|()| state.flush().map_err(std::io::Error::other)) {
            tracing::debug!(%error, "cannot flush the state");
        }
        if let Err(error) = node.storage.flush_idle_memtables() {
            tracing::debug!(%error, "cannot write out in-memory storage data");
        }
        flushing.store(false, Ordering::Release);
    });
}

/// A group's log position at its last snapshot by size.
#[derive(Debug, Clone, Copy, Default)]
struct Logged {
    /// `Group::appended_bytes` at the last snapshot by size.
    bytes: u64,
    /// Index of the last entry then.
    index: u64,
}

/// Takes a snapshot by log size. openraft's limits count entries, and a few thousand entries may
/// hold gigabytes. `factor` multiplies the sizes at which the log is purged and no longer held.
async fn snapshot_by_bytes(group: &Group, logged: &mut Logged, factor: u64) {
    let appended = group.appended_bytes();
    let grown = appended.saturating_sub(logged.bytes) / factor;
    if grown < SNAPSHOT_LOG_BYTES {
        return;
    }
    group.applied_state().log_hold().record_growth(grown);
    let purge_through = logged.index;
    *logged = Logged {
        bytes: appended,
        index: group.metrics().last_applied.map_or(0, |id| id.index()),
    };
    let trigger = group.raft.trigger();
    let snapshot = trigger.snapshot().await;
    // Purge only up to the previous snapshot, so that slightly lagging followers still find their
    // entries.
    let purge = if purge_through > 0 {
        trigger.purge_log(purge_through).await
    } else {
        Ok(())
    };
    if let Err(error) = snapshot.and(purge) {
        tracing::debug!(group = group.name(), %error, "cannot purge the log by size");
    }
}
