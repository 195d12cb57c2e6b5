//! The failure detector: the leader of `meta` watches its links and declares incarnations dead.
//!
//! A crash is detected at once, when a majority finds the connections closed and the address
//! refusing (`fast_election::is_gone`). A refusal that only this node sees may come from a
//! firewall, and counts as silence. Silence (a cut cable, a paused process) is limited by
//! `ClusterSettings::silence_ms`. A silent node is not declared dead before its serving lease has
//! expired (`visibility::lease`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::monotonic_ms;
use crate::leadership::fast_election;
use crate::replica::meta::{Member, MetaCommand};
use crate::replica::{Incarnation, NodeId};
use crate::state::ClusterState;
use crate::state::queries::propose_meta;
use crate::transport::PeerView;
use crate::visibility::lease::GRANT_MS;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before a death that was not applied is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(node: Arc<ClusterState>) {
    // The term in which this node leads, and when it started to.
    let mut led: Option<(u64, u64)> = None;
    let mut declared: BTreeMap<(NodeId, Incarnation), Instant> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            () = node.link_notify.notified() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let view = node.meta_group().view();
        if !view.leads {
            led = None;
            continue;
        }
        // A leader grants leases only after it has committed an entry. So the last leader in the log
        // holds no lease but its own leadership, which has ended.
        let predecessor = node.meta_group().predecessor(view.term);
        let since_ms = match led {
            Some((term, since_ms)) if term == view.term => since_ms,
            // Another node may have led briefly between two polls.
            _ => {
                node.visibility.leases.start_term();
                let now_ms = monotonic_ms();
                led = Some((view.term, now_ms));
                now_ms
            }
        };
        let led_ms = monotonic_ms().saturating_sub(since_ms);
        declared.retain(|_, at| at.elapsed() < RETRY_INTERVAL);
        let dead: Vec<MetaCommand> = dead_incarnations(&node, led_ms, predecessor)
            .into_iter()
            .filter(|incarnation| declared.insert(*incarnation, Instant::now()).is_none())
            .map(|(id, incarnation)| {
                tracing::warn!(node = node.name_of(id), incarnation, "a node has crashed or is unreachable; declaring it dead");
                MetaCommand::NodeDown { node: id, incarnation }
            })
            .collect();
        if !dead.is_empty() {
            propose_meta(&node, dead).await;
        }
    }
}

fn dead_incarnations(node: &ClusterState, led_ms: u64, predecessor: Option<NodeId>) -> Vec<(NodeId, Incarnation)> {
    let Some(transport) = &node.transport else { return Vec::new() };
    let leases = &node.visibility.leases;
    leases.retain(|id, incarnation| !node.meta.is_dead(id, incarnation));
    let peers: BTreeMap<NodeId, PeerView> = transport.peers().into_iter().map(|peer| (peer.id, peer)).collect();
    let alive = node.meta.members().into_iter().filter(|(id, member)| *id != node.id && member.alive);
    let mut dead = Vec::new();
    for (id, Member { incarnation, .. }) in alive {
        let liveness =
            classify(peers.get(&id), incarnation, || fast_election::is_gone(node, id), led_ms, node.settings.silence_ms());
        let leased_by_another = led_ms <= GRANT_MS && predecessor != Some(id);
        let is_dead = match liveness {
            Liveness::Gone => leases.revoke(id, incarnation, true, monotonic_ms()),
            Liveness::Silent => !leased_by_another && leases.revoke(id, incarnation, false, monotonic_ms()),
            // A declaration stands, because the lease has not been renewed since.
            Liveness::Alive => leases.is_revoked(id, incarnation),
        };
        if is_dead {
            dead.push((id, incarnation));
        }
    }
    dead
}

/// The observed state of an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    Alive,
    Silent,
    /// Its process has ended.
    Gone,
}

/// Classifies one incarnation. Silence counts from the last contact or, if there was none, from
/// when this node became leader.
fn classify(
    peer: Option<&PeerView>,
    incarnation: Incarnation,
    is_gone: impl Fn() -> bool,
    led_ms: u64,
    silence_ms: u64,
) -> Liveness {
    let silent = |silent_ms| if silent_ms > silence_ms { Liveness::Silent } else { Liveness::Alive };
    let Some(peer) = peer else { return silent(led_ms) };
    let restarted = peer.connected && peer.incarnation.is_some_and(|known| known > incarnation);
    if restarted || (peer.refused && is_gone()) {
        return Liveness::Gone;
    }
    if peer.connected { Liveness::Alive } else { silent(peer.silent_ms.unwrap_or(led_ms)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer() -> PeerView {
        PeerView {
            id: 2,
            name: "b".into(),
            address: "b:1".into(),
            incarnation: Some(7),
            cluster_id: None,
            connected: true,
            refused: false,
            silent_ms: Some(10),
        }
    }

    #[test]
    fn deaths_are_told_by_refusal_silence_and_restart() {
        let down = |refused, silent_ms| PeerView { connected: false, refused, silent_ms: Some(silent_ms), ..peer() };
        let cases = [
            (Some(peer()), 7, false, Liveness::Alive),
            (Some(peer()), 6, false, Liveness::Gone),
            (Some(down(true, 10)), 7, true, Liveness::Gone),
            // Only this node sees the refusal.
            (Some(down(true, 10)), 7, false, Liveness::Alive),
            (Some(down(true, 3001)), 7, false, Liveness::Silent),
            (Some(down(false, 10)), 7, true, Liveness::Alive),
            (Some(down(false, 3001)), 7, false, Liveness::Silent),
            (None, 7, false, Liveness::Silent),
        ];
        for (peer, incarnation, said, liveness) in cases {
            assert_eq!(classify(peer.as_ref(), incarnation, || said, 5000, 3000), liveness, "{peer:?} {incarnation} {said}");
        }
    }

    #[test]
    fn a_new_leader_waits_for_a_peer_it_never_heard() {
        let silent = PeerView { connected: false, silent_ms: None, ..peer() };
        assert_eq!(classify(Some(&silent), 7, || true, 2999, 3000), Liveness::Alive);
        assert_eq!(classify(Some(&silent), 7, || true, 3001, 3000), Liveness::Silent);
        assert_eq!(classify(None, 7, || true, 2999, 3000), Liveness::Alive);
    }
}
