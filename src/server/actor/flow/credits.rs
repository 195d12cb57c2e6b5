//! Credits limit each client's request rate while the cluster is overloaded, as in HiveMQ.
//!
//! From level [`LEVEL_MIN`], a client may send a fixed number of PUBLISH, SUBSCRIBE and UNSUBSCRIBE
//! packets per tick. After that, its reads and its Keep Alive timer pause until the next tick. The
//! heaviest senders slow down first, and light senders are not affected. PINGREQ is free.
//!
//! The highest level of any node applies, because a publish on one node causes work on the others.
//! Only resources that measure work count (`Resource::is_work`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::mqtt::Packet;
use crate::replica::NodeId;

use super::load::LEVEL_MAX;

/// Credits are renewed at this interval.
pub(crate) const TICK_MS: u64 = 100;
/// Credits are unlimited below this level.
pub const LEVEL_MIN: u8 = 6;
/// How long a peer's reported level stays valid. Peers repeat it every second.
const PEER_LEVEL_TTL_MS: u64 = 3_000;

/// Credits per client and tick. `None` means unlimited.
fn per_tick(level: u8) -> Option<u32> {
    // 1,024, 256, 64 and 16.
    (level >= LEVEL_MIN).then(|| 1_024 >> (2 * (level.min(LEVEL_MAX) - LEVEL_MIN)))
}

/// Whether a packet costs a credit, because it causes work beyond the client's own thread.
pub(crate) fn costs(packet: &Packet) -> bool {
    matches!(
        packet,
        Packet::Publish(_) | Packet::Subscribe(_) | Packet::Unsubscribe(_)
    )
}

/// The credits that one client has used in a tick.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Spent {
    tick: u64,
    packets: u32,
}

/// How many clients used credits in a tick, and the mean number they had left.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct CreditUsage {
    pub per_tick: u32,
    pub clients: u64,
    pub left: u64,
}

/// The node's credit limit and usage.
#[derive(Debug, Default)]
pub struct Credits {
    /// 0 = no limit.
    per_tick: AtomicU32,
    /// Each peer's reported level, and when it arrived in monotonic ms.
    peers: Mutex<HashMap<NodeId, (u8, u64)>>,
    clients: AtomicU64,
    packets: AtomicU64,
}

impl Credits {
    /// Records the level that a peer reported.
    pub(crate) fn set_peer_level(&self, node: NodeId, level: u8, mono_ms: u64) {
        self.peers.lock().insert(node, (level, mono_ms));
    }

    /// Sets the limit from the current levels, and returns the usage since the last call. Call it
    /// once per tick.
    pub(crate) fn update(&self, own_level: u8, mono_ms: u64) -> CreditUsage {
        let highest = {
            let mut peers = self.peers.lock();
            peers.retain(|_, (_, received_ms)| {
                mono_ms.saturating_sub(*received_ms) < PEER_LEVEL_TTL_MS
            });
            peers
                .values()
                .map(|(level, _)| *level)
                .fold(own_level, u8::max)
        };
        let before = self
            .per_tick
            .swap(per_tick(highest).unwrap_or(0), Ordering::Relaxed);
        let clients = self.clients.swap(0, Ordering::Relaxed);
        let packets = self.packets.swap(0, Ordering::Relaxed);
        let left = u64::from(before).saturating_sub(packets.checked_div(clients).unwrap_or(0));
        CreditUsage {
            per_tick: self.per_tick.load(Ordering::Relaxed),
            clients,
            left: if clients == 0 { 0 } else { left },
        }
    }

    /// Whether credits are limited.
    pub(crate) fn is_limited(&self) -> bool {
        self.per_tick.load(Ordering::Relaxed) > 0
    }

    /// Charges a client one credit.
    pub(crate) fn spend(&self, spent: &mut Spent, mono_ms: u64) {
        let tick = mono_ms / TICK_MS;
        if spent.tick != tick {
            *spent = Spent { tick, packets: 0 };
            self.clients.fetch_add(1, Ordering::Relaxed);
        }
        spent.packets = spent.packets.saturating_add(1);
        self.packets.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether a client has no credits left in this tick.
    pub(crate) fn are_spent(&self, spent: Spent, mono_ms: u64) -> bool {
        let limit = self.per_tick.load(Ordering::Relaxed);
        limit > 0 && spent.tick == mono_ms / TICK_MS && spent.packets >= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_higher_the_level_the_fewer_the_credits() {
        let all: Vec<Option<u32>> = (0..=LEVEL_MAX + 1).map(per_tick).collect();
        assert_eq!(all[..6], [None; 6]);
        assert_eq!(
            all[6..],
            [Some(1_024), Some(256), Some(64), Some(16), Some(16)]
        );
    }

    #[test]
    fn spent_credits_are_renewed_in_the_next_tick() {
        let credits = Credits::default();
        let mut busy = Spent::default();
        let mut quiet = Spent::default();
        for _ in 0..5_000 {
            credits.spend(&mut busy, 1_000);
        }
        assert!(
            !credits.are_spent(busy, 1_000),
            "nobody is held back without need"
        );
        assert_eq!(
            credits.update(LEVEL_MAX, 1_000),
            CreditUsage {
                per_tick: 16,
                clients: 1,
                left: 0
            }
        );
        assert!(credits.are_spent(busy, 1_099) && !credits.are_spent(busy, 1_100));
        for sent in 1..=16 {
            assert!(!credits.are_spent(busy, 1_100), "{sent}");
            credits.spend(&mut busy, 1_100);
        }
        credits.spend(&mut quiet, 1_150);
        assert!(credits.are_spent(busy, 1_199) && !credits.are_spent(quiet, 1_199));
        assert_eq!(
            credits.update(0, 1_199),
            CreditUsage {
                per_tick: 0,
                clients: 2,
                left: 8
            }
        );
        assert!(!credits.are_spent(busy, 1_199), "it is over");
    }

    #[test]
    fn the_highest_level_of_all_nodes_counts_while_they_report_it() {
        let credits = Credits::default();
        credits.set_peer_level(2, 7, 1_000);
        credits.set_peer_level(3, 6, 1_000);
        assert_eq!(credits.update(0, 1_100).per_tick, 256);
        assert_eq!(credits.update(8, 1_200).per_tick, 64);
        credits.set_peer_level(2, 0, 1_300);
        assert_eq!(credits.update(0, 1_300).per_tick, 1_024);
        assert_eq!(
            credits.update(0, 4_000).per_tick,
            0,
            "one that says nothing any more"
        );
        assert!(!credits.is_limited());
    }
}
