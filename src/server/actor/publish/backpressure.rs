//! Makes a publisher wait before a QoS 1 or 2 message is routed, while a connected receiver that
//! makes progress has no room for it. `flow::receiver_window` has the rules.
//!
//! Most messages cost one counter per receiver. Once half of a receiver's window is used, a task
//! reads its queue, and keeps doing so while the queue is filling.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::{FULL, Next, Pace, Progress, Usage, Verdict, fraction};
use crate::actor::mailbox::clock;
use crate::mqtt::{Message, QoS};
use crate::routing::Matches;

use super::probe::{self, Probed, Watched};

/// The pause between readings doubles from the first value to the second while a receiver finishes
/// nothing.
const PAUSE_MIN_MS: u64 = 1;
const PAUSE_MAX_MS: u64 = 32;
/// The pause while no publisher waits.
const IDLE_PAUSE_MS: u64 = 100;
/// A receiver whose queue cannot be read for this long counts as stalled.
const UNREADABLE_MAX: Duration = Duration::from_secs(10);
/// How long the number of live nodes is cached.
const RECOUNT_MS: u64 = 1_000;

/// Resolves when the publisher should try again, with the number of messages that it may send ahead
/// of other waiting publishers.
pub(crate) type Turn = oneshot::Receiver<u32>;

/// How a message is offered.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Offer {
    /// The publisher has waited for its turn.
    pub(crate) has_turn: bool,
    /// The message goes through the outbox of the publisher's shard.
    pub(crate) via_outbox: bool,
}

/// Counts a message against its receivers' windows, or returns what the publisher must wait for.
pub(crate) fn admit(node: &Arc<ServerContext>, message: &Message, matches: &Matches, offer: Offer) -> Result<(), Turn> {
    if message.qos == QoS::AtMostOnce {
        return Ok(());
    }
    let (windows, limits) = (&node.windows, node.windows.limits());
    let (unit, bytes, resources) = (unit(node), message.size_bytes() as u64, node.resources());
    // Most messages are small and have one receiver with room.
    if let ([only], []) = (matches.clients.as_slice(), matches.groups.as_slice())
        && bytes * u64::from(node.settings.queue.max_queue_size)
            <= resources.queue_max_bytes.min(resources.memory_queue_max_bytes)
        && only.qos != QoS::AtMostOnce
        && Usage(only.route.routed()).has_room(unit, limits)
    {
        Usage(only.route.routed()).add(unit, offer.via_outbox);
        return Ok(());
    }
    let stored = unit.max(fraction(bytes, resources.queue_max_bytes));
    let in_memory =
        unit.max(fraction(node.memory().limits.weight(message.size_bytes()) as u64, resources.memory_queue_max_bytes));
    let clients = matches.clients.iter().filter(|found| found.qos != QoS::AtMostOnce).map(|found| {
        let weight = if stored == in_memory || found.route.state().persistent { stored } else { in_memory };
        (&found.route, weight)
    });
    let groups = matches.groups.iter().filter(|found| found.qos != QoS::AtMostOnce);
    let groups: SmallVec<[_; 2]> = groups.map(|found| (&found.group, windows.group(&found.group))).collect();

    let tight_clients = clients.clone().filter(|(route, weight)| !Usage(route.routed()).has_room(*weight, limits));
    let tight_groups = groups.iter().filter(|(_, counter)| !Usage(counter).has_room(stored, limits));
    let tight = tight_clients
        .map(|(route, weight)| (Watched::Client(Arc::clone(route)), weight))
        .chain(tight_groups.map(|(group, counter)| (Watched::Group((*group).clone(), Arc::clone(counter)), stored)));
    let (mut full, mut slow, mut lagging) = (None, None, 0);
    // Check all of them, so that their queues are read in parallel.
    for (receiver, weight) in tight {
        match verdict(node, &receiver, weight, offer.has_turn) {
            Verdict::Admit => {}
            Verdict::Wait => full = full.or(Some(receiver)),
            Verdict::WaitIfAlone => (slow, lagging) = (Some(receiver), lagging + 1),
            Verdict::Ignore => lagging += 1,
        }
    }
    if let Some(receiver) = full.or_else(|| slow.filter(|_| connected(node, matches) <= lagging)) {
        return Err(windows.wait(receiver.usage()));
    }
    clients.for_each(|(route, weight)| Usage(route.routed()).add(weight, offer.via_outbox));
    groups.iter().for_each(|(_, counter)| Usage(counter).add(stored, offer.via_outbox));
    Ok(())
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
fn verdict(node: &Arc<ServerContext>, receiver: &Watched, weight: u32, has_turn: bool) -> Verdict {
    let (windows, usage) = (&node.windows, receiver.usage());
    if let Some(verdict) = windows.verdict(usage, weight, has_turn) {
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
        tokio::spawn(monitor(Arc::clone(node), receiver.clone(), wanted));
    }
    windows.verdict(usage, weight, has_turn).unwrap_or(Verdict::Admit)
}

fn count_nodes(node: &ServerContext) {
    let (windows, now_ms) = (&node.windows, clock::now().mono_ms);
    if now_ms >= windows.counted_ms.load(Ordering::Relaxed) + RECOUNT_MS || windows.nodes.load(Ordering::Relaxed) == 0 {
        windows.counted_ms.store(now_ms, Ordering::Relaxed);
        let peers = node.cluster().map_or(0, |cluster| cluster.peers().len());
        windows.nodes.store(u32::try_from(peers + 1).unwrap_or(u32::MAX), Ordering::Relaxed);
    }
}

/// Reads a receiver's queue until it has room again.
///
/// Only the pauses between readings count as the receiver's time. A reading that is slow, for
/// example during an election, therefore does not make the receiver look stalled.
async fn monitor(node: Arc<ServerContext>, receiver: Watched, wanted: Arc<Notify>) {
    let (windows, usage, unit) = (&node.windows, receiver.usage(), unit(&node));
    let (mut progress, mut read_at) = (Progress::default(), Instant::now());
    let (mut pause_ms, mut waited_ms) = (PAUSE_MIN_MS, 0);
    loop {
        let (used, via_outbox) = usage.begin_reading();
        let is_overdue = pause_ms == PAUSE_MAX_MS;
        let catch_up = progress.pace != Pace::Stalled && (used > 0 || is_overdue);
        let next = match probe::read(&node, &receiver, catch_up, via_outbox).await {
            Probed::Gone => return windows.stop(usage),
            Probed::Reading(reading) => {
                read_at = Instant::now();
                let has_moved = progress.observe(reading, waited_ms);
                pause_ms = if has_moved { PAUSE_MIN_MS } else { (pause_ms * 2).min(PAUSE_MAX_MS) };
                windows.record(usage, used, (reading.fill, progress.pace), unit)
            }
            Probed::Failed if read_at.elapsed() >= UNREADABLE_MAX => {
                sleep(Duration::from_millis(IDLE_PAUSE_MS)).await;
                windows.record(usage, used, (FULL, Pace::Stalled), unit)
            }
            Probed::Failed => {
                usage.add(0, via_outbox);
                sleep(Duration::from_millis(PAUSE_MIN_MS)).await;
                continue;
            }
        };
        waited_ms = match next {
            Next::Stop => return,
            Next::Soon if progress.pace != Pace::Stalled && usage.used() > windows.limits().window / 2 => 0,
            Next::Soon => {
                sleep(Duration::from_millis(pause_ms)).await;
                pause_ms
            }
            Next::Later => {
                let (since, pause) = (Instant::now(), Duration::from_millis(IDLE_PAUSE_MS));
                let _ = timeout(pause, wanted.notified()).await;
                u64::try_from(since.elapsed().min(pause).as_millis()).unwrap_or(IDLE_PAUSE_MS)
            }
        };
    }
}
