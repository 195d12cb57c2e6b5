//! The failure detector: the leader of `meta` watches its links and declares incarnations dead.
//!
//! An incarnation is suspected when a majority finds its address refusing
//! (`fast_election::is_gone`), when it is silent for `ClusterSettings::silence_ms`, or when it
//! stays behind for too long. None of this proves that it has stopped serving: a firewall refuses
//! connections too. So it is declared dead only once its serving lease has ended, or a newer
//! incarnation has connected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::env::clock::{monotonic_ms, sleep_aligned};
use crate::fault_injection::{ServingFault, is_serving_fault};
use crate::leadership::fast_election;
use crate::protocol::control::LeaderId;
use crate::replica::meta::{Member, MetaCommand};
use crate::replica::{Incarnation, NodeId};
use crate::state::ClusterState;
use crate::state::queries::propose_meta;
use crate::transport::PeerView;
use crate::visibility::tracker::Tracker;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before a death that was not applied is proposed again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(node: Arc<ClusterState>) {
    // The term in which this node leads, and when it started to.
    let mut led: Option<(u64, u64)> = None;
    let mut declared: BTreeMap<(NodeId, Incarnation), Instant> = BTreeMap::new();
    let mut views = node.meta_group().watch();
    loop {
        tokio::select! {
            biased;
            () = node.link_notify.notified() => {}
            () = node.visibility.excluded.notified() => {}
            () = sleep_aligned(POLL_INTERVAL) => {}
        }
        led = led.filter(|_| node.meta_group().view().leads);
        let Ok(view) = views.wait_for(|view| view.leads).await.map(|view| *view) else {
            return;
        };
        // Another node may have led briefly between two polls.
        let (_, since_ms) = *led.insert(
            led.filter(|(term, _)| *term == view.term)
                .unwrap_or((view.term, monotonic_ms())),
        );
        declared.retain(|_, at| at.elapsed() < RETRY_INTERVAL);
        let mut dead = Vec::new();
        for (id, incarnation, liveness) in
            dead_incarnations(&node, view.term, monotonic_ms().saturating_sub(since_ms))
        {
            if declared.insert((id, incarnation), Instant::now()).is_none() {
                log_death(&node.name_of(id), incarnation, liveness);
                dead.push(MetaCommand::NodeDown {
                    node: id,
                    incarnation,
                });
            }
        }
        if !dead.is_empty() {
            propose_meta(&node, dead).await;
        }
    }
}

fn log_death(node: &str, incarnation: Incarnation, liveness: Liveness) {
    match liveness {
        Liveness::Alive => tracing::info!(
            node,
            incarnation,
            "a node has stopped serving; declaring it dead"
        ),
        Liveness::Behind => {
            tracing::warn!(node, incarnation, "a node stays behind; declaring it dead")
        }
        Liveness::Silent | Liveness::Refusing | Liveness::Restarted => {
            tracing::warn!(
                node,
                incarnation,
                "a node has crashed or is unreachable; declaring it dead"
            );
        }
    }
}

fn dead_incarnations(
    node: &ClusterState,
    term: u64,
    led_ms: u64,
) -> Vec<(NodeId, Incarnation, Liveness)> {
    let Some(transport) = &node.transport else {
        return Vec::new();
    };
    let peers: BTreeMap<NodeId, PeerView> = transport
        .peers()
        .into_iter()
        .map(|peer| (peer.id, peer))
        .collect();
    let slow: BTreeMap<NodeId, u64> = node
        .visibility
        .read(Tracker::slow_peers)
        .into_iter()
        .collect();
    let alive = node
        .meta
        .members()
        .into_iter()
        .filter(|(id, member)| *id != node.id && member.alive);
    let mut dead = Vec::new();
    for (id, Member { incarnation, .. }) in alive {
        let is_gone = || fast_election::is_gone(node, id);
        let mut liveness = classify(
            peers.get(&id),
            incarnation,
            is_gone,
            led_ms,
            node.settings.silence_ms(),
        );
        // A node that stays behind ends its incarnation itself, but its link may not carry that
        // news.
        let stays_behind = |since_ms: &u64| {
            monotonic_ms().saturating_sub(*since_ms) > node.settings.behind_ms_max()
        };
        if liveness == Liveness::Alive && slow.get(&id).is_some_and(stays_behind) {
            liveness = Liveness::Behind;
        }
        // A declaration stands until it is applied.
        let has_ended = |tracker: &Tracker| {
            tracker.has_ended(id, incarnation) || tracker.is_condemned(id, incarnation)
        };
        if liveness == Liveness::Alive && !node.visibility.read(has_ended) {
            continue;
        }
        let is_dead = node.track(|tracker| {
            let is_injected =
                liveness == Liveness::Refusing && is_serving_fault(ServingFault::RefusalEndsLease);
            if liveness == Liveness::Restarted || is_injected {
                tracker.peers.end(id, incarnation);
            }
            tracker.condemn(
                id,
                incarnation,
                LeaderId {
                    term,
                    node: node.id,
                },
            )
        });
        dead.extend(is_dead.then_some((id, incarnation, liveness)));
    }
    dead
}

/// The observed state of an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    Alive,
    Silent,
    Behind,
    /// A majority finds its address refusing connections.
    Refusing,
    /// A newer incarnation has connected.
    Restarted,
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
    let silent = |silent_ms| {
        if silent_ms > silence_ms {
            Liveness::Silent
        } else {
            Liveness::Alive
        }
    };
    let Some(peer) = peer else {
        return silent(led_ms);
    };
    let restarted = peer.connected && peer.incarnation.is_some_and(|known| known > incarnation);
    if restarted {
        return Liveness::Restarted;
    }
    if peer.refused && is_gone() {
        return Liveness::Refusing;
    }
    if peer.connected {
        Liveness::Alive
    } else {
        silent(peer.silent_ms.unwrap_or(led_ms))
    }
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
    fn refusal_silence_and_restart_make_an_incarnation_suspect() {
        let down = |refused, silent_ms| PeerView {
            connected: false,
            refused,
            silent_ms: Some(silent_ms),
            ..peer()
        };
        let cases = [
            (Some(peer()), 7, false, Liveness::Alive),
            (Some(peer()), 6, false, Liveness::Restarted),
            (Some(down(true, 10)), 7, true, Liveness::Refusing),
            // Only this node sees the refusal.
            (Some(down(true, 10)), 7, false, Liveness::Alive),
            (Some(down(true, 3001)), 7, false, Liveness::Silent),
            (Some(down(false, 10)), 7, true, Liveness::Alive),
            (Some(down(false, 3001)), 7, false, Liveness::Silent),
            (None, 7, false, Liveness::Silent),
        ];
        for (peer, incarnation, said, liveness) in cases {
            assert_eq!(
                classify(peer.as_ref(), incarnation, || said, 5000, 3000),
                liveness,
                "{peer:?} {incarnation} {said}"
            );
        }
    }

    #[test]
    fn a_new_leader_waits_for_a_peer_that_never_responded() {
        let silent = PeerView {
            connected: false,
            silent_ms: None,
            ..peer()
        };
        assert_eq!(
            classify(Some(&silent), 7, || true, 2999, 3000),
            Liveness::Alive
        );
        assert_eq!(
            classify(Some(&silent), 7, || true, 3001, 3000),
            Liveness::Silent
        );
        assert_eq!(classify(None, 7, || true, 2999, 3000), Liveness::Alive);
    }
}
