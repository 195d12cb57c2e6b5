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
use crate::state::Node;
use crate::visibility::{Becoming, STALE_MS, Warning};

/// A node becomes level without the word of peers that do not answer for so long.
const LEVEL_MS_MAX: u64 = 5_000;

const LOOK: Duration = Duration::from_millis(100);

const LOOK_UNTIL_LEVEL: Duration = Duration::from_millis(20);

/// Looks after waits and peers until the node stops.
pub async fn run(node: Arc<Node>) {
    let mut meta_changed = node.meta.watch();
    loop {
        meta_changed.borrow_and_update();
        look(&node);
        let level = node.visibility.is_level(node.incarnation());
        let pause = if level { LOOK } else { LOOK_UNTIL_LEVEL };
        tokio::select! {
            biased;
            () = tokio::time::sleep(pause) => {}
            changed = meta_changed.changed() => if changed.is_err() { return },
        }
    }
}

/// A peer's word.
pub fn heard(node: &Node, from: NodeId, progress: Progress) {
    let visibility = &node.visibility;
    match progress {
        Progress::Applied { shard, index } => visibility.peer_applied(from, shard, index),
        Progress::Ask => {
            // In this order: what is acknowledged without the peer is among the positions.
            let counts = visibility.counts_for(from);
            visibility.tell_applied(from, Progress::Positions { counts, applied: positions(node) });
        }
        Progress::Positions { counts, applied } => {
            for (shard, index) in (0..).zip(&applied) {
                visibility.peer_applied(from, ShardId(shard), *index);
            }
            visibility.readmit(from, &applied);
            visibility.becoming.lock().told(from, counts == node.incarnation(), applied);
        }
        Progress::Renew { sent_ms } => {
            let alive = node.meta.member(from).filter(|member| member.alive);
            // Its log holds what earlier leaders declared.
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
            // Said when it was told before: what was being read then is done with.
            let mut becoming = visibility.becoming.lock();
            if visibility.level.swap(0, Ordering::AcqRel) == 0 {
                becoming.held(from);
                visibility.send(from, Progress::Held { incarnation });
            } else {
                tracing::warn!(from = node.name_of(from), "this node is behind: its clients wait until it has caught up");
                *becoming = Becoming::default();
            }
        }
        Progress::Held { incarnation } => {
            visibility.holding.lock().insert(from, (incarnation, monotonic_ms()));
            // Everything said to it before is void: it waits for this.
            visibility.send(from, Progress::Positions { counts: 0, applied: positions(node) });
        }
    }
}

fn look(node: &Node) {
    let visibility = &node.visibility;
    if visibility.transport.is_none() {
        return;
    }
    let now_ms = monotonic_ms();
    let stopped_ms = now_ms.saturating_sub(visibility.looked_ms.load(Ordering::Acquire));
    if stopped_ms > STALE_MS {
        tracing::warn!(stopped_ms, "this node was stopped: its clients wait until it knows what was acknowledged meanwhile");
        visibility.level.store(0, Ordering::Release);
    }
    visibility.looked_ms.store(now_ms, Ordering::Release);
    let meta = node.meta_group();
    visibility.lease.lead(if meta.view().leads { meta.led_until_ms() } else { 0 });
    if visibility.lease.is_due(now_ms)
        && let Some(leader) = meta.view().leader.filter(|leader| *leader != visibility.own)
    {
        if visibility.knows_leases(leader) {
            visibility.send(leader, Progress::Renew { sent_ms: now_ms });
        } else if meta.view().reachable {
            // One of the release before gives none, and declares dead as it always did.
            visibility.lease.renew(now_ms);
        }
    }
    let members = node.meta.members().into_iter();
    let alive: BTreeMap<NodeId, Incarnation> = members
        .filter(|(id, member)| *id != visibility.own && member.alive)
        .map(|(id, member)| (id, member.incarnation))
        .collect();
    if *visibility.alive.read() != alive {
        visibility.members_are(alive);
    }
    visibility.look_at_late(now_ms, |peer| fast_election::is_gone(node, peer), || positions(node));
    if !visibility.is_level(node.incarnation()) {
        become_level(node, now_ms);
    }
}

fn become_level(node: &Node, now_ms: u64) {
    let visibility = &node.visibility;
    let incarnation = node.incarnation();
    let mut becoming = visibility.becoming.lock();
    if becoming.since_ms == 0 || !node.is_established() {
        let unaware = std::mem::take(&mut becoming.unaware);
        *becoming = Becoming { since_ms: now_ms, unaware, ..Becoming::default() };
        if !node.is_established() {
            return;
        }
    }
    let mut late = now_ms.saturating_sub(becoming.since_ms) > LEVEL_MS_MAX;
    if late && !becoming.unaware.is_empty() {
        // Their answer was lost with a link; by now they go by no word of before.
        becoming.unaware.clear();
        becoming.since_ms = now_ms;
        late = false;
    }
    let own = positions(node);
    let mut level = true;
    for peer in visibility.alive.read().keys() {
        match becoming.positions.get(peer) {
            Some(applied) => level &= own.iter().zip(applied).all(|(own, applied)| own >= applied),
            None => {
                level &= late;
                visibility.send(*peer, Progress::Ask);
                if late && visibility.may_warn(Warning::NoPosition, *peer) {
                    tracing::warn!(
                        peer = node.name_of(*peer),
                        "a node does not say what it has applied: this node serves without its word"
                    );
                }
            }
        }
    }
    if level {
        *becoming = Becoming::default();
        visibility.level.store(incarnation, Ordering::Release);
    }
}

/// How far this node has applied each shard: by its own count, or by openraft's where a snapshot or a restart told nothing.
fn positions(node: &Node) -> Vec<u64> {
    let of = |(shard, counted): (u16, &AtomicU64)| {
        let counted = counted.load(Ordering::Acquire);
        let group = node.group_of(ShardId(shard));
        group.and_then(|group| group.metrics().last_applied).map_or(0, |id| id.index()).max(counted)
    };
    (0..).zip(&node.visibility.applied).map(of).collect()
}
