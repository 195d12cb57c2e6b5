//! The task that drives [`crate::visibility`]: it renews the serving lease, handles progress
//! messages from peers, and decides when this node has caught up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::env::clock::monotonic_ms;
use crate::leadership::fast_election;
use crate::protocol::control::Progress;
use crate::replica::{Incarnation, NodeId, ShardId};
use crate::state::ClusterState;
use crate::visibility::{CatchUp, STALE_MS, Warning};

/// A node that is catching up waits at most this long for a peer to report its position.
const CATCH_UP_MS_MAX: u64 = 5_000;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Polls the lease, the peers and the catch-up until the node stops.
pub async fn run(node: Arc<ClusterState>) {
    let mut meta_changed = node.meta.watch();
    loop {
        meta_changed.borrow_and_update();
        poll(&node);
        let caught_up = node.visibility.is_caught_up(node.incarnation());
        let pause = if caught_up { POLL_INTERVAL } else { CATCH_UP_POLL_INTERVAL };
        tokio::select! {
            biased;
            () = tokio::time::sleep(pause) => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
        }
    }
}

/// Handles a progress message from a peer.
pub fn on_progress(node: &ClusterState, from: NodeId, progress: Progress) {
    let visibility = &node.visibility;
    match progress {
        Progress::Applied { shard, index } => visibility.peer_applied(from, shard, index),
        Progress::Ask => {
            // The order matters: the positions must include everything acknowledged without the
            // peer.
            let counts = visibility.counted_incarnation(from);
            visibility.send_applied(from, Progress::Positions { counts, applied: positions(node) });
        }
        Progress::Positions { counts, applied } => {
            for (shard, index) in (0..).zip(&applied) {
                visibility.peer_applied(from, ShardId(shard), *index);
            }
            visibility.readmit(from, &applied);
            visibility.catch_up.lock().record_position(from, counts == node.incarnation(), applied);
        }
        Progress::Renew { sent_ms } => {
            let alive = node.meta.member(from).filter(|member| member.alive);
            // A caught-up leader has applied all deaths that earlier leaders declared.
            let leads = node.meta_group().led_until_ms() > monotonic_ms() && node.meta_group().view().leads;
            if let Some(member) = alive.filter(|_| leads)
                && visibility.leases.give(from, member.incarnation, monotonic_ms())
            {
                visibility.send(from, Progress::Renewed { sent_ms, incarnation: member.incarnation });
            }
        }
        Progress::Renewed { sent_ms, incarnation } => {
            if incarnation == node.incarnation() {
                visibility.lease.renew(sent_ms);
            }
        }
        Progress::Hold => {
            let incarnation = node.incarnation();
            // Confirm only on a repeated `Hold`, when reads that were in progress have finished.
            let mut catch_up = visibility.catch_up.lock();
            if visibility.caught_up.swap(0, Ordering::AcqRel) == 0 {
                catch_up.record_pause(from);
                visibility.send(from, Progress::Held { incarnation });
            } else {
                tracing::warn!(from = node.name_of(from), "this node is lagging; pausing its clients until it catches up");
                *catch_up = CatchUp::default();
            }
        }
        Progress::Held { incarnation } => {
            visibility.paused.lock().insert(from, (incarnation, monotonic_ms()));
            // This voids all earlier reports to the peer, which waits for this message.
            visibility.send(from, Progress::Positions { counts: 0, applied: positions(node) });
        }
    }
}

fn poll(node: &ClusterState) {
    let visibility = &node.visibility;
    if visibility.transport.is_none() {
        return;
    }
    let now_ms = monotonic_ms();
    let stopped_ms = now_ms.saturating_sub(visibility.polled_ms.load(Ordering::Acquire));
    if stopped_ms > STALE_MS {
        tracing::warn!(stopped_ms, "this process was paused; pausing its clients until it catches up");
        visibility.caught_up.store(0, Ordering::Release);
    }
    if !visibility.is_caught_up(node.incarnation()) {
        // The mark of an earlier incarnation must go before the new one gets a lease.
        visibility.caught_up.store(0, Ordering::Release);
    }
    visibility.polled_ms.store(now_ms, Ordering::Release);
    let meta = node.meta_group();
    visibility.lease.lead(if meta.view().leads { meta.led_until_ms() } else { 0 });
    if visibility.lease.is_due(now_ms)
        && let Some(leader) = meta.view().leader.filter(|leader| *leader != visibility.own)
    {
        if visibility.knows_leases(leader) {
            visibility.send(leader, Progress::Renew { sent_ms: now_ms });
        } else if meta.view().reachable {
            // A leader of an older release grants no leases and declares deaths without them.
            visibility.lease.renew(now_ms);
        }
    }
    let members = node.meta.members().into_iter();
    let alive: BTreeMap<NodeId, Incarnation> = members
        .filter(|(id, member)| *id != visibility.own && member.alive)
        .map(|(id, member)| (id, member.incarnation))
        .collect();
    if *visibility.alive.read() != alive {
        visibility.set_members(alive);
    }
    visibility.check_lagging(now_ms, |peer| fast_election::is_gone(node, peer), || positions(node));
    if !visibility.is_caught_up(node.incarnation()) {
        check_caught_up(node, now_ms);
    }
}

fn check_caught_up(node: &ClusterState, now_ms: u64) {
    let visibility = &node.visibility;
    let incarnation = node.incarnation();
    let mut catch_up = visibility.catch_up.lock();
    if catch_up.since_ms == 0 || !node.is_established() {
        let unaware = std::mem::take(&mut catch_up.unaware);
        *catch_up = CatchUp { since_ms: now_ms, unaware, ..CatchUp::default() };
        if !node.is_established() {
            return;
        }
    }
    let mut late = now_ms.saturating_sub(catch_up.since_ms) > CATCH_UP_MS_MAX;
    if late && !catch_up.unaware.is_empty() {
        // The confirmations were lost with a link. By now the peers' records of the pause have
        // expired.
        catch_up.unaware.clear();
        catch_up.since_ms = now_ms;
        late = false;
    }
    let own = positions(node);
    let mut caught_up = true;
    for peer in visibility.alive.read().keys() {
        match catch_up.positions.get(peer) {
            Some(applied) => caught_up &= own.iter().zip(applied).all(|(own, applied)| own >= applied),
            None => {
                caught_up &= late;
                visibility.send(*peer, Progress::Ask);
                if late && visibility.may_warn(Warning::NoPosition, *peer) {
                    tracing::warn!(
                        peer = node.name_of(*peer),
                        "peer did not report its applied index; serving clients without waiting for it"
                    );
                }
            }
        }
    }
    if caught_up {
        *catch_up = CatchUp::default();
        visibility.caught_up.store(incarnation, Ordering::Release);
    }
}

/// This node's applied index per shard. Uses openraft's index if that is higher, as after a
/// snapshot or restart.
fn positions(node: &ClusterState) -> Vec<u64> {
    let of = |(shard, counted): (u16, &AtomicU64)| {
        let counted = counted.load(Ordering::Acquire);
        let group = node.group_of(ShardId(shard));
        group.and_then(|group| group.metrics().last_applied).map_or(0, |id| id.index()).max(counted)
    };
    (0..).zip(&node.visibility.applied).map(of).collect()
}
