//! Ends the connections of the incarnations that `meta` has declared dead.
//!
//! A leader does that in steps, each of which waits for the one before it. So the commands of other
//! clients pass between them, and the Wills and events enter the outbox no faster than they leave.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{EXPIRE_OUTBOX_FRACTION, InFlight, TICK};
use crate::env::clock::sleep_aligned;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::replica::{Command, Extension, Incarnation, LostScan, NodeId, since};
use crate::shard::Shard;
use crate::state::ClusterState;

/// Begins a pass for each dead incarnation that has something in the shard. What a pass leaves, the
/// next tick finds.
pub(super) fn end_dead(
    node: &Arc<ClusterState>,
    shard: &Arc<Shard>,
    in_flight: &Arc<Mutex<InFlight>>,
) {
    if is_injected(InjectedFault::NodeDownNotProposed) {
        return;
    }
    let known = shard.state.read().incarnations();
    for dead in known {
        if node.meta.is_dead(dead.0, dead.1) && in_flight.lock().dead.insert(dead) {
            let (node, shard) = (Arc::clone(node), Arc::clone(shard));
            let in_flight = Arc::clone(in_flight);
            tokio::spawn(async move {
                end_connections(&node, &shard, dead).await;
                in_flight.lock().dead.remove(&dead);
            });
        }
    }
}

async fn end_connections(
    node: &ClusterState,
    shard: &Shard,
    (of, incarnation): (NodeId, Incarnation),
) -> Option<()> {
    if node.cluster_version() < since::STEPWISE_ENDS {
        let all = Command::NodeDown {
            node: of,
            incarnation,
        };
        return apply(node, shard, all).await;
    }
    let mut scan = LostScan::new(of, incarnation);
    let mut is_first = true;
    while !scan.is_done() && shard.leads() {
        let clients = scan.next_clients(&shard.state.read());
        // The first step also ends the incarnation's leases, so it is needed without clients.
        if !std::mem::take(&mut is_first) && clients.is_empty() {
            tokio::task::yield_now().await;
            continue;
        }
        let step = Extension::EndLost {
            node: of,
            incarnation,
            clients,
        };
        apply(node, shard, step.into()).await?;
        if shard.outbox_bytes() >= shard.outbox_bytes_max() / EXPIRE_OUTBOX_FRACTION {
            sleep_aligned(TICK).await;
        }
    }
    Some(())
}

async fn apply(node: &ClusterState, shard: &Shard, command: Command) -> Option<()> {
    let view = node.group_of(shard.id)?.view();
    let outcome = shard.submitter.submit(command, &view, None).ok()?;
    outcome.await.ok().map(drop)
}
