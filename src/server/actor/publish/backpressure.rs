//! Makes a publisher wait before a QoS 1 or 2 message is routed, while a connected receiver that
//! makes progress has no room for it. `flow::receiver_window` has the rules.
//!
//! Most messages cost one counter per receiver. Once half of a receiver's window is used, a task
//! reads its queue, and keeps doing so while the queue is filling.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::{FULL, Other, ReceiverKey, Usage, Verdict, Wait, fraction};
use crate::actor::mailbox::clock;
use crate::config::Backpressure;
use crate::mqtt::{Message, QoS};
use crate::routing::Matches;

use super::monitor;
use super::overflowing::Overflowing;
use super::probe::{self, Watched};

/// How long the number of live nodes is cached.
const RECOUNT_MS: u64 = 1_000;
/// The receivers of a waiting message that are watched for room. One of them may be the full one itself.
const EMPTIEST_MAX: usize = 2;

/// How a message that can wait is offered.
#[derive(Clone, Copy)]
pub(crate) struct Offer<'a> {
    pub(crate) node: &'a Arc<ServerContext>,
    /// The publisher has waited for its turn.
    pub(crate) has_turn: bool,
    /// The receivers that earlier messages of the publisher wait for.
    pub(crate) behind: &'a [ReceiverKey],
}

/// Counts a message against its receivers' windows and returns those that have no place for it, or returns what it must wait for.
pub(super) fn check(offer: Offer<'_>, message: &Message, matches: &Matches, via_outbox: bool) -> Result<Overflowing, Wait> {
    let (node, mode) = (offer.node, offer.node.resources().backpressure);
    if message.qos == QoS::AtMostOnce || mode == Backpressure::Off {
        return Ok(Overflowing::default());
    }
    let (windows, limits) = (&node.limits.windows, node.limits.windows.limits());
    let (unit, bytes, resources) = (unit(node), message.size_bytes() as u64, node.resources());
    let has_room = |usage: Usage<'_>, weight| usage.has_room(weight, limits) && !offer.behind.contains(&usage.key());
    // Most messages are small and have one receiver with room.
    if let ([only], []) = (matches.clients.as_slice(), matches.groups.as_slice())
        && bytes * u64::from(node.settings.queue.max_queue_size)
            <= resources.queue_max_bytes.min(resources.memory_queue_max_bytes)
        && only.qos != QoS::AtMostOnce
        && has_room(Usage(only.route.routed()), unit)
    {
        Usage(only.route.routed()).add(unit, via_outbox);
        return Ok(Overflowing::default());
    }
    let stored = unit.max(fraction(bytes, resources.queue_max_bytes));
    let in_memory =
        unit.max(fraction(node.memory().limits.weight(message.size_bytes()) as u64, resources.memory_queue_max_bytes));
    let clients = matches.clients.iter().filter(|found| found.qos != QoS::AtMostOnce).map(|found| {
        let weight = if stored == in_memory || found.route.state().persistent { stored } else { in_memory };
        (&found.route, weight)
    });
    if matches.groups.is_empty() && clients.clone().all(|(route, weight)| has_room(Usage(route.routed()), weight)) {
        clients.for_each(|(route, weight)| Usage(route.routed()).add(weight, via_outbox));
        return Ok(Overflowing::default());
    }
    let groups = matches.groups.iter().filter(|found| found.qos != QoS::AtMostOnce);
    let groups: SmallVec<[_; 2]> = groups.map(|found| (&found.group, windows.group(&found.group))).collect();

    let tight_clients = clients.clone().filter(|(route, weight)| !has_room(Usage(route.routed()), *weight));
    let tight_groups = groups.iter().filter(|(_, counter)| !has_room(Usage(counter), stored));
    let tight = tight_clients
        .map(|(route, weight)| (Watched::Client(Arc::clone(route)), weight))
        .chain(tight_groups.map(|(group, counter)| (Watched::Group((*group).clone(), Arc::clone(counter)), stored)));
    let (mut full, mut slow, mut lagging, mut released) = (Vec::new(), None, 0, SmallVec::<[_; 2]>::new());
    let is_shared = matches.clients.len() + matches.groups.len() > 1;
    // Check all of them, so that their queues are read in parallel.
    for (receiver, weight) in tight {
        match verdict(node, &receiver, weight, offer.has_turn, is_shared) {
            Verdict::Admit | Verdict::Wait if offer.behind.contains(&receiver.usage().key()) => full.insert(0, receiver),
            Verdict::Admit => {}
            Verdict::Wait => full.push(receiver),
            Verdict::WaitIfAlone => (slow, lagging) = (Some(receiver), lagging + 1),
            Verdict::Ignore => released.push(receiver),
        }
    }
    if let Some(receiver) =
        full.first().or_else(|| slow.as_ref().filter(|_| connected(node, matches) <= lagging + released.len()))
    {
        let others = if is_shared && mode == Backpressure::Auto { emptiest(node, matches) } else { Vec::new() };
        return Err(windows.wait(receiver.usage(), full.iter().map(|receiver| receiver.usage().key()), &others));
    }
    clients.for_each(|(route, weight)| Usage(route.routed()).add(weight, via_outbox));
    groups.iter().for_each(|(_, counter)| Usage(counter).add(stored, via_outbox));
    // The shard that consumes an outbox finds the receivers itself.
    Ok(if via_outbox { Overflowing::default() } else { Overflowing::among(node, message, &released) })
}

/// The receivers of a message that are most likely to have room while it waits.
fn emptiest(node: &ServerContext, matches: &Matches) -> Vec<Other> {
    let windows = &node.limits.windows;
    let clients = matches.clients.iter().map(|found| (Watched::Client(Arc::clone(&found.route)), found.qos));
    // A group at QoS 0 has no queue, whose removal would free a counter.
    let groups = matches.groups.iter().map(|found| {
        let counter = if found.qos == QoS::AtMostOnce { Arc::default() } else { windows.group(&found.group) };
        (Watched::Group(found.group.clone(), counter), found.qos)
    });
    let mut monitored = Vec::new();
    for (receiver, qos) in clients.chain(groups) {
        let has_room = || {
            receiver.is_connected(node)
                || (receiver.queues_offline(qos) && probe::stored(node, &receiver).is_none_or(|reading| reading.fill < FULL))
        };
        let other = (receiver.usage().key(), if let Watched::Client(route) = &receiver { Some(Arc::clone(route)) } else { None });
        match windows.status(receiver.usage()) {
            None if has_room() => return vec![other],
            Some(status) => monitored.push(((status.is_released, status.fill), other)),
            None => {}
        }
    }
    monitored.sort_by_key(|(rank, _)| *rank);
    monitored.into_iter().take(EMPTIEST_MAX).map(|(_, other)| other).collect()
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

/// The number of a message's receivers that are connected.
fn connected(node: &ServerContext, matches: &Matches) -> usize {
    let clients = matches.clients.iter().filter(|found| found.route.state().connection.is_some());
    clients.count() + matches.groups.iter().filter(|found| probe::has_connected_member(node, &found.group)).count()
}

/// Decides for a receiver that may be short of room, and starts to read its queue if needed.
fn verdict(node: &Arc<ServerContext>, receiver: &Watched, weight: u32, has_turn: bool, is_shared: bool) -> Verdict {
    let (windows, usage) = (&node.limits.windows, receiver.usage());
    if let Some(verdict) = windows.verdict(usage, weight, has_turn, is_shared) {
        return verdict;
    }
    if !receiver.is_connected(node) {
        windows.relax(usage, usage.used());
        return Verdict::Admit;
    }
    count_nodes(node);
    let limits = windows.limits();
    // A queue without a monitor was below this at its last reading, unless its client has reconnected.
    let fill = probe::stored(node, receiver).map_or(limits.relaxed(), |reading| reading.fill.max(limits.relaxed()));
    if fill == limits.relaxed() && usage.used() + weight <= limits.window / 2 {
        windows.relax(usage, 0);
        return Verdict::Admit;
    }
    if let Some(wanted) = windows.start(usage, fill) {
        tokio::spawn(monitor::run(Arc::clone(node), receiver.clone(), wanted, unit(node)));
    }
    windows.verdict(usage, weight, has_turn, is_shared).unwrap_or(Verdict::Admit)
}

fn count_nodes(node: &ServerContext) {
    let (windows, now_ms) = (&node.limits.windows, clock::now().mono_ms);
    if now_ms >= windows.counted_ms.load(Ordering::Relaxed) + RECOUNT_MS || windows.nodes.load(Ordering::Relaxed) == 0 {
        windows.counted_ms.store(now_ms, Ordering::Relaxed);
        let peers = node.cluster().map_or(0, |cluster| cluster.peers().len());
        windows.nodes.store(u32::try_from(peers + 1).unwrap_or(u32::MAX), Ordering::Relaxed);
    }
}
