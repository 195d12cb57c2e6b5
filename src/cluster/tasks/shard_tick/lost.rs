//! Ends the connections of the incarnations that `meta` has declared dead.
//!
//! A leader does that in steps, each of which waits for the one before it. So the commands of other
//! clients pass between them, and the Wills and events enter the outbox no faster than they leave.
//!
//! The work of a step competes with messages, and with the clients that return. So while messages are
//! being stored, the steps are small, and a slow one is followed by a pause.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{EXPIRE_OUTBOX_FRACTION, InFlight, TICK};
use crate::env::clock::sleep_aligned;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::replica::{Command, Incarnation, LostScan, NodeId};
use crate::shard::Shard;
use crate::state::ClusterState;

/// The clients of the first steps, while messages are being stored.
const FIRST_CLIENTS: usize = 16;
/// Their number doubles after each such time, so that the Wills of a large fleet do not take minutes.
const DOUBLE_AFTER: Duration = Duration::from_secs(5);
/// A step is followed by a pause of this many times its delay.
const PAUSE_RATIO: u32 = 2;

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
    let mut scan = LostScan::new(of, incarnation);
    let mut is_first = true;
    let began = Instant::now();
    let mut fastest = Duration::MAX;
    while !scan.is_done() && shard.leads() {
        let has_messages = node.shards.iter().any(|shard| shard.has_recent_message());
        let wanted = if has_messages {
            clients_beside_messages(began.elapsed())
        } else {
            usize::MAX
        };
        let clients = scan.next_clients(&shard.state.read(), wanted);
        // The first step also ends the incarnation's leases, so it is needed without clients.
        if !std::mem::take(&mut is_first) && clients.is_empty() {
            tokio::task::yield_now().await;
            continue;
        }
        let step = Command::EndLost {
            node: of,
            incarnation,
            clients,
        };
        let submitted = Instant::now();
        apply(node, shard, step).await?;
        let pause = pause_after(submitted.elapsed(), &mut fastest);
        if shard.outbox_bytes() >= shard.outbox_bytes_max() / EXPIRE_OUTBOX_FRACTION {
            sleep_aligned(TICK).await;
        } else if has_messages && !pause.is_zero() {
            sleep(pause).await;
        }
    }
    Some(())
}

fn clients_beside_messages(elapsed: Duration) -> usize {
    let doublings = elapsed.as_secs() / DOUBLE_AFTER.as_secs();
    FIRST_CLIENTS << doublings.min(8)
}

/// Only the time beyond that of the fastest step is a delay, so a slow disk alone causes no pause.
fn pause_after(took: Duration, fastest: &mut Duration) -> Duration {
    *fastest = took.min(*fastest);
    (took.saturating_sub(*fastest) * PAUSE_RATIO).min(TICK)
}

async fn apply(node: &ClusterState, shard: &Shard, command: Command) -> Option<()> {
    let view = node.group_of(shard.id)?.view();
    let outcome = shard.submitter.submit(command, &view, None).ok()?;
    outcome.await.ok().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_grow_with_time_and_only_a_delay_causes_a_pause() {
        let clients =
            [0, 4, 5, 20, 86_400].map(|s| clients_beside_messages(Duration::from_secs(s)));
        assert_eq!(clients, [16, 16, 32, 256, 4_096]);
        let mut fastest = Duration::MAX;
        let pauses = [50, 50, 40, 60, 900]
            .map(|ms| pause_after(Duration::from_millis(ms), &mut fastest).as_millis());
        assert_eq!(pauses, [0, 0, 0, 40, 100]);
    }
}
