//! Makes a publisher wait before a QoS 1 or 2 message is routed, while a connected receiver that
//! makes progress has no room for it. `troupemq_core::backpressure` has the rules.
//!
//! An unlimited stored queue always has room for half a window, unless `backpressure` is `always`.
//! So its publishers wait only for commits. Without that wait, a flood would make each commit much
//! larger than the window that the subscriber gets from it, and deliveries would nearly stop.
//!
//! Most messages cost one counter per receiver. Once half of a receiver's window is used, a task
//! reads its queue, and keeps doing so while the queue is filling.

use std::cell::LazyCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;
use troupemq_core::backpressure::{FULL, Monitor, Verdict, fraction};

use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::{Delayed, Other, ReceiverKey, Usage, Wait};
use crate::actor::mailbox::clock;
use crate::config::Backpressure;
use crate::mqtt::{Message, QoS};
use crate::routing::{ClientMatch, Matches};

use super::early_drops::{EarlyDrops, has_report_subscriber};
use super::monitor;
use super::probe::{self, Watched};

/// How long the number of live nodes is cached.
const RECOUNT_MS: u64 = 1_000;
/// The receivers of a waiting message that are watched for room. One of them may be the full one
/// itself.
const EMPTIEST_MAX: usize = 2;

/// How a message that can wait is offered.
#[derive(Clone, Copy)]
pub(crate) struct Offer<'a> {
    pub(crate) node: &'a Arc<ServerContext>,
    /// The publisher has waited for its turn.
    pub(crate) has_turn: bool,
    /// The receivers that earlier messages of the publisher wait for.
    pub(crate) behind: &'a [ReceiverKey],
    /// The wall clock.
    pub(crate) now_ms: u64,
}

/// Counts a message against its receivers' windows and returns those that have no place for it, or
/// returns what it must wait for.
pub(super) fn check(
    offer: Offer<'_>,
    message: &Message,
    matches: &Matches,
    via_outbox: bool,
) -> Result<EarlyDrops, Wait> {
    let node = offer.node;
    let resources = node.resources();
    let mode = resources.backpressure;
    if message.qos == QoS::AtMostOnce || mode == Backpressure::Off {
        return Ok(EarlyDrops::default());
    }
    let windows = &node.limits.windows;
    let window = windows.window();
    let unit = unit(node);
    let bytes = message.size_bytes() as u64;
    let memory_bytes = message.memory_bytes();
    let has_room = |usage: Usage<'_>, weight| {
        usage.has_room(weight, window) && !offer.behind.contains(&usage.key())
    };
    // Most messages are small and have one receiver with room.
    if let ([only], []) = (matches.clients.as_slice(), matches.groups.as_slice())
        && memory_bytes as u64 * u64::from(node.settings.queue.max_queue_size)
            <= resources
                .queue_max_bytes
                .min(resources.memory_queue_max_bytes)
        && only.qos != QoS::AtMostOnce
        && has_room(Usage(only.route.routed()), unit)
    {
        Usage(only.route.routed()).add(unit, via_outbox);
        return Ok(EarlyDrops::default());
    }
    let stored = unit.max(fraction(bytes, resources.queue_max_bytes));
    let in_memory = unit.max(fraction(
        node.memory().limits.weight(memory_bytes) as u64,
        resources.memory_queue_max_bytes,
    ));
    // Each receiver with a queue, by its index for `Watched::at`.
    let clients = matches.by_client().filter_map(|(index, copies)| {
        let route = &copies.first().filter(|it| it.qos != QoS::AtMostOnce)?.route;
        let weight = if stored == in_memory || route.state().persistent {
            stored
        } else {
            in_memory
        };
        // Like a large message, many copies take at most the whole queue.
        let count = u32::try_from(queued_copies(copies)).unwrap_or(u32::MAX);
        let weight = weight.saturating_mul(count).min(FULL);
        Some((index, Usage(route.routed()), weight))
    });
    let groups = (matches.clients.len()..)
        .zip(&matches.groups)
        .filter(|(_, found)| found.qos != QoS::AtMostOnce);
    let groups: SmallVec<_, 2> = groups
        .map(|(index, found)| (index, windows.group(&found.group)))
        .collect();
    let receivers = clients.chain(
        groups
            .iter()
            .map(|(index, counter)| (*index, Usage(counter), stored)),
    );

    let without_room = receivers
        .clone()
        .filter(|(_, usage, weight)| !has_room(*usage, *weight));
    let early_drops = wait_or_drop(offer, message, matches, via_outbox, mode, without_room)?;
    receivers
        .filter(|(index, ..)| !early_drops.has(*index))
        .for_each(|(_, usage, weight)| usage.add(weight, via_outbox));
    Ok(early_drops)
}

/// How many copies of the first client in `copies` count towards the limits of its queue.
fn queued_copies(copies: &[ClientMatch]) -> usize {
    let is_queued = |copy: &&ClientMatch| {
        Arc::ptr_eq(&copy.route, &copies[0].route) && copy.qos != QoS::AtMostOnce
    };
    copies.iter().take_while(is_queued).count()
}

/// Asks the monitor of each receiver whose window is full whether the message waits, passes or is
/// dropped. `without_room` has each one's index, its usage and the message's weight for it.
fn wait_or_drop<'a>(
    offer: Offer<'_>,
    message: &Message,
    matches: &Matches,
    via_outbox: bool,
    mode: Backpressure,
    without_room: impl Iterator<Item = (usize, Usage<'a>, u32)>,
) -> Result<EarlyDrops, Wait> {
    let node = offer.node;
    let windows = &node.limits.windows;
    let needs_shard = LazyCell::new(|| has_report_subscriber(node, message));
    let droppable = |index: usize| {
        let client = matches.clients.get(index).map(|found| found.route.state());
        // The shard that consumes an outbox finds the receivers itself. And only a shard's report
        // survives the loss of this node, so a subscriber of the report needs that.
        let must_send = via_outbox || (client.is_none_or(|state| state.persistent) && *needs_shard);
        (!must_send).then(|| (client.unwrap_or_default(), offer.now_ms))
    };
    let mut full = Vec::new();
    let mut slow = None;
    let mut lagging = 0;
    let mut early_drops = EarlyDrops::default();
    let is_shared = receivers(matches).nth(1).is_some();
    // Check all of them, so that their queues are read in parallel.
    without_room.for_each(|(index, usage, mut weight)| {
        let receiver = || Watched::at(node, matches, index).map(|(receiver, _)| receiver);
        // A heavier message would wait until the subscriber has emptied the queue.
        if weight > FULL / 4 && receiver().is_some_and(|it| it.paces_by_commits(node)) {
            weight = FULL / 4;
        }
        let ask = || {
            windows.verdict(usage, weight, offer.has_turn, is_shared, || {
                droppable(index)
            })
        };
        let watch_and_ask = || watch(node, receiver()?, weight, is_shared).then(ask)?;
        match ask().or_else(watch_and_ask).unwrap_or(Verdict::Admit) {
            Verdict::Admit | Verdict::Wait if offer.behind.contains(&usage.key()) => {
                full.insert(0, usage)
            }
            Verdict::Admit => {}
            Verdict::Wait => full.push(usage),
            Verdict::WaitIfAlone => {
                lagging += 1;
                slow = Some(usage);
            }
            Verdict::Ignore => lagging += 1,
            Verdict::Drop => {
                lagging += 1;
                let copies = queued_copies(matches.clients.get(index..).unwrap_or_default());
                for index in index..index + copies.max(1) {
                    early_drops.push(index, offer.now_ms);
                }
            }
        }
    });
    let connected = || {
        all(node, matches)
            .filter(|(receiver, _)| receiver.is_connected(node))
            .count()
    };
    if let Some(usage) = full
        .first()
        .copied()
        .or_else(|| slow.filter(|_| connected() <= lagging))
    {
        let others = if is_shared && mode == Backpressure::Auto {
            emptiest(node, matches)
        } else {
            Vec::new()
        };
        return Err(windows.wait(usage, full.iter().map(|usage| usage.key()), &others));
    }
    Ok(early_drops)
}

/// Makes `full` use its wait allowance while a message waits behind an earlier one for it.
pub(crate) fn delay(node: &ServerContext, full: ReceiverKey, matches: &Matches) -> Delayed {
    if node.resources().backpressure != Backpressure::Auto {
        return Delayed::new();
    }
    node.limits.windows.delay(full, &emptiest(node, matches))
}

/// The index of each receiver for `Watched::at`. A client with several copies is one receiver.
fn receivers(matches: &Matches) -> impl Iterator<Item = usize> {
    let groups = (matches.clients.len()..).take(matches.groups.len());
    matches.by_client().map(|(index, _)| index).chain(groups)
}

fn all(node: &ServerContext, matches: &Matches) -> impl Iterator<Item = (Watched, QoS)> {
    receivers(matches).filter_map(|index| Watched::at(node, matches, index))
}

/// The receivers of a message that are most likely to have room while it waits.
fn emptiest(node: &ServerContext, matches: &Matches) -> Vec<Other> {
    let mut monitored = Vec::new();
    for (receiver, qos) in all(node, matches) {
        let has_room = || {
            receiver.is_connected(node)
                || (receiver.queues_offline(qos)
                    && (receiver.is_unlimited(node)
                        || probe::stored(node, &receiver).is_none_or(|it| it.fill < FULL)))
        };
        let route = if let Watched::Client(route) = &receiver {
            Some(Arc::clone(route))
        } else {
            None
        };
        let other = Other {
            key: receiver.usage().key(),
            route,
        };
        match node.limits.windows.status(receiver.usage()) {
            None if has_room() => return vec![other],
            Some(status) => monitored.push(((status.is_released, status.fill), other)),
            None => {}
        }
    }
    monitored.sort_by_key(|(rank, _)| *rank);
    monitored
        .into_iter()
        .take(EMPTIEST_MAX)
        .map(|(_, other)| other)
        .collect()
}

/// Makes the next message for a persistent session check its queue, which may have filled while the
/// client was away.
pub(crate) fn reconnected(node: &ServerContext, client: &str) {
    if let Some(route) = node.routing.client(client) {
        Usage(route.routed()).restrict();
    }
}

/// The weight of a small message.
fn unit(node: &ServerContext) -> u32 {
    (FULL / node.settings.queue.max_queue_size.max(1)).max(1)
}

/// Starts to read the queue of a receiver that may be short of room. Returns false if that is not
/// needed. A message `is_shared` if it has other receivers.
fn watch(node: &Arc<ServerContext>, receiver: Watched, weight: u32, is_shared: bool) -> bool {
    let windows = &node.limits.windows;
    let usage = receiver.usage();
    if !receiver.is_connected(node) || (is_shared && receiver.paces_by_commits(node)) {
        windows.relax(usage, usage.used());
        return false;
    }
    count_nodes(node);
    let stored = probe::stored(node, &receiver).map(|reading| reading.fill);
    let Some(fill) = windows
        .window()
        .fill_to_monitor(stored, usage.used() + weight)
    else {
        windows.relax(usage, 0);
        return false;
    };
    let is_auto = node.resources().backpressure == Backpressure::Auto;
    if let Some(wanted) = windows.start(usage, Monitor::new(fill, unit(node), is_auto)) {
        tokio::spawn(monitor::run(Arc::clone(node), receiver, wanted));
    }
    true
}

fn count_nodes(node: &ServerContext) {
    let windows = &node.limits.windows;
    let now_ms = clock::now().mono_ms;
    if now_ms >= windows.counted_ms.load(Ordering::Relaxed) + RECOUNT_MS
        || windows.nodes.load(Ordering::Relaxed) == 0
    {
        windows.counted_ms.store(now_ms, Ordering::Relaxed);
        let peers = node.cluster().map_or(0, |cluster| cluster.peers().len());
        windows.nodes.store(
            u32::try_from(peers + 1).unwrap_or(u32::MAX),
            Ordering::Relaxed,
        );
    }
}

#[cfg(test)]
#[path = "backpressure_test.rs"]
mod tests;
