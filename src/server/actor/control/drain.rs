//! Disconnects clients gracefully when the node stops, drains or rebalances. The rate is limited,
//! so that the other nodes do not get a connect storm.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::HubItem;

const TICK: Duration = Duration::from_millis(50);
/// A rebalance ends after this many consecutive ticks without a client to disconnect.
const IDLE_TICKS_MAX: u32 = 20;

/// The connections to disconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    /// All connections, including unregistered ones.
    All,
    /// This many registered clients.
    Some(u64),
}

/// Asks clients to disconnect at `clients_per_second`, or faster if needed to reach all of them by
/// the deadline `by`. Stops when none are left or `goes_on` returns false. Returns how many were
/// asked.
pub async fn disconnect_clients(
    node: &ServerContext,
    selection: Selection,
    by: Option<Instant>,
    goes_on: impl Fn() -> bool,
) -> u64 {
    let drained = Arc::new(AtomicU64::new(0));
    let (registered, max) = match selection {
        Selection::All => (false, u64::MAX),
        Selection::Some(count) => (true, count),
    };
    let begun = Instant::now();
    let mut idle = 0;
    let mut asked_before = 0;
    let mut turn = 0;
    loop {
        let asked = drained.load(Ordering::Relaxed);
        let open = node.connections.load(Ordering::Relaxed);
        idle = if asked == asked_before { idle + 1 } else { 0 };
        asked_before = asked;
        if asked >= max || open == 0 || !goes_on() || (registered && idle > IDLE_TICKS_MAX) {
            return asked;
        }
        let left = by.map(|by| by.saturating_duration_since(Instant::now()));
        let step = step(
            node.settings.clients_per_second,
            begun.elapsed(),
            asked,
            open,
            left,
        )
        .min(max - asked);
        turn += 1;
        for (hub, count) in node
            .hubs()
            .iter()
            .zip(shares(step, node.hubs().len(), turn))
        {
            if count > 0 {
                hub.post(HubItem::Drain {
                    count,
                    registered,
                    drained: Arc::clone(&drained),
                    max,
                });
            }
        }
        tokio::time::sleep(TICK).await;
    }
}

/// How many clients to ask in this tick: what the rate allows, or more if the time `left` is too
/// short for the `open` ones.
fn step(per_second: u32, elapsed: Duration, asked: u64, open: u64, left: Option<Duration>) -> u64 {
    let due = u64::from(per_second)
        .saturating_mul(to_ms(elapsed + TICK))
        .div_ceil(1000);
    let in_time = left.map_or(0, |left| open.div_ceil((to_ms(left) / to_ms(TICK)).max(1)));
    due.saturating_sub(asked).max(in_time)
}

fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Splits `count` among the arbiters. The remainder goes to different ones in each turn.
fn shares(count: u64, parts: usize, turn: usize) -> impl Iterator<Item = usize> {
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let each = count / parts.max(1);
    let odd = count % parts.max(1);
    (0..parts).map(move |part| each + usize::from((part + turn) % parts < odd))
}

/// Disconnects all clients for as long as the node is draining.
pub async fn drain(node: Arc<ServerContext>) {
    let drains = || {
        node.cluster()
            .is_some_and(crate::cluster::Cluster::is_draining)
    };
    let disconnected = disconnect_clients(&node, Selection::All, None, drains).await;
    tracing::info!(
        clients = disconnected,
        drained = drains(),
        "disconnected clients for a drain"
    );
}

/// Disconnects the clients that exceed this node's equal share of the cluster's clients.
pub(crate) async fn rebalance(node: Arc<ServerContext>) {
    let Some(cluster) = node.cluster().cloned() else {
        return;
    };
    let excess = excess(
        &cluster.clients_by_node().into_iter().collect::<Vec<_>>(),
        cluster.node(),
    );
    if excess == 0 || node.rebalancing.swap(true, Ordering::AcqRel) {
        return;
    }
    let disconnected = disconnect_clients(&node, Selection::Some(excess), None, || {
        !cluster.is_draining()
    })
    .await;
    node.rebalancing.store(false, Ordering::Release);
    tracing::info!(
        clients = disconnected,
        excess,
        "disconnected clients to rebalance the cluster"
    );
}

/// How many clients a node has above an equal share, which is rounded up.
fn excess(clients_by_node: &[(u64, u64)], own: u64) -> u64 {
    let total: u64 = clients_by_node.iter().map(|(_, clients)| clients).sum();
    let share = total.div_ceil((clients_by_node.len() as u64).max(1));
    clients_by_node
        .iter()
        .find(|(node, _)| *node == own)
        .map_or(0, |(_, clients)| clients.saturating_sub(share))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_drained_at_the_rate_and_faster_near_the_deadline() {
        let ms = Duration::from_millis;
        // (clients per second, elapsed, asked, open, time left, expected)
        let cases = [
            (1000, ms(0), 0, 10_000, None, 50),
            (1000, ms(50), 50, 9_950, None, 50),
            (1000, ms(1_000), 900, 9_100, None, 150),
            (1000, ms(50), 200, 100, None, 0),
            (1, ms(0), 0, 5, None, 1),
            (1, ms(500), 1, 5, None, 0),
            (1000, ms(0), 0, 10_000, Some(ms(10_000)), 50),
            (1000, ms(0), 0, 10_000, Some(ms(1_000)), 500),
            (1000, ms(0), 0, 10_000, Some(ms(0)), 10_000),
        ];
        for (rate, elapsed, asked, open, left, expected) in cases {
            assert_eq!(
                step(rate, elapsed, asked, open, left),
                expected,
                "{rate} {elapsed:?} {asked} {open} {left:?}"
            );
        }
    }

    #[test]
    fn arbiters_get_equal_shares_and_the_remainder_rotates() {
        assert_eq!(shares(7, 3, 0).collect::<Vec<_>>(), [3, 2, 2]);
        assert_eq!(shares(1, 2, 0).collect::<Vec<_>>(), [1, 0]);
        assert_eq!(shares(1, 2, 1).collect::<Vec<_>>(), [0, 1]);
        assert_eq!(shares(1, 0, 1).count(), 0);
    }

    #[test]
    fn the_excess_is_the_number_of_clients_above_the_nodes_share() {
        assert_eq!(excess(&[(1, 90), (2, 0), (3, 0)], 1), 60);
        assert_eq!(excess(&[(1, 31), (2, 30), (3, 30)], 1), 0);
        assert_eq!(excess(&[(1, 32), (2, 30), (3, 29)], 1), 1);
        assert_eq!(excess(&[(2, 30), (3, 29)], 1), 0);
        assert_eq!(excess(&[], 1), 0);
    }
}
