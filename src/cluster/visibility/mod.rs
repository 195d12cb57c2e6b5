//! Makes acknowledgements wait until a command is visible on every node.
//!
//! A SUBACK, an UNSUBACK or the acknowledgement of a retained message is held back until every node
//! that serves clients has applied the command. A node that applies such a command notifies its
//! origin once per batch (`Progress::Applied`), so a storm of SUBSCRIBEs costs few frames. The
//! origin asks again if a notification is lost (`Progress::Ask`). The acknowledgement fails after
//! `EVERYWHERE_MAX`.
//!
//! The origin waits for the *counted* peers, which are those alive in `meta`. It waits for a silent
//! peer until that peer is declared dead, by when its `lease` has expired. A peer that responds but
//! lags for `EXCLUDE_AFTER_MS` is told to pause its clients, and is excluded once it confirms. That
//! voids the positions reported to it earlier. It is counted again when it reaches the position at
//! which it was excluded.
//!
//! Before a node serves clients, it must *catch up* with everything acknowledged without it. Every
//! other node must count it and then report its position, and the local replicas must reach those
//! positions. A node catches up after a start, after being declared dead, after being told to pause
//! its clients, and after a process pause longer than `STALE_MS`.

pub mod lease;
mod ledger;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use crate::env::clock::monotonic_ms;
use crate::protocol::control::{FEATURES, Progress};
use crate::replica::{Incarnation, NodeId, ShardId};
use crate::telemetry::RateLimited;
use crate::transport::Transport;

use ledger::Ledger;

/// A peer that delays an acknowledgement for this long must pause its clients until it has caught
/// up.
const EXCLUDE_AFTER_MS: u64 = 2_000;
/// A peer's confirmation that its clients are paused is valid for this long.
const PAUSED_MS_MAX: u64 = 500;
/// A command that is not applied everywhere within this time is not acknowledged.
pub const EVERYWHERE_MAX: Duration = Duration::from_secs(10);
/// A peer that delays an acknowledgement for this long is asked for its position.
const ASK_MS: u64 = 100;
/// A longer gap between two polls means that the process was paused.
pub const STALE_MS: u64 = 1_000;

/// Tracks what peers have applied, and the acknowledgements that wait for them.
pub struct Visibility {
    pub own: NodeId,
    pub transport: Option<Arc<Transport>>,
    /// The index that this node has applied and published, per shard.
    pub applied: Vec<AtomicU64>,
    ledgers: Vec<Mutex<Ledger<oneshot::Sender<()>>>>,
    /// The peers that acknowledgements wait for.
    counted: RwLock<Arc<[NodeId]>>,
    /// The peers that are alive according to `meta`.
    pub alive: RwLock<BTreeMap<NodeId, Incarnation>>,
    /// Live peers that are excluded until they reach these shard positions.
    excluded: Mutex<BTreeMap<NodeId, Vec<u64>>>,
    excluded_total: AtomicU64,
    /// Peers that have paused their clients, and when they confirmed it.
    pub paused: Mutex<PausedPeers>,
    /// The serving lease that this node holds and, below, those it has granted.
    pub lease: lease::Held,
    pub leases: lease::Given,
    /// The incarnation that has caught up, or 0.
    pub caught_up: AtomicU64,
    pub catch_up: Mutex<CatchUp>,
    /// When the visibility task last polled.
    pub polled_ms: AtomicU64,
    /// Limits each kind of warning per peer.
    warned: Mutex<BTreeMap<(Warning, NodeId), RateLimited>>,
}

/// Minimum time between two warnings of one kind about one peer.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// A kind of warning about a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Warning {
    Lagging,
    NoPosition,
}

type PausedPeers = BTreeMap<NodeId, (Incarnation, u64)>;

/// The state of a catch-up in progress.
#[derive(Default)]
pub struct CatchUp {
    pub since_ms: u64,
    /// The positions that peers have reported.
    pub positions: BTreeMap<NodeId, Vec<u64>>,
    /// Per peer, the `Held` messages that it has not confirmed. Until it does, its reports may
    /// predate them.
    pub unaware: BTreeMap<NodeId, u32>,
}

impl CatchUp {
    /// The peer may exclude this node from now on, so its earlier position is no longer a valid
    /// target.
    pub fn record_pause(&mut self, by: NodeId) {
        self.positions.remove(&by);
        *self.unaware.entry(by).or_default() += 1;
    }

    /// Records a peer's position, and whether the peer counted this node at that time.
    pub fn record_position(&mut self, by: NodeId, counts: bool, applied: Vec<u64>) {
        let unaware = self.unaware.get(&by).copied().unwrap_or(0);
        if counts && unaware == 0 {
            self.positions.insert(by, applied);
        } else if !counts && unaware > 1 {
            self.unaware.insert(by, unaware - 1);
        } else if !counts {
            self.unaware.remove(&by);
        }
    }
}

impl Visibility {
    pub fn new(own: NodeId, shards: u16, transport: Option<Arc<Transport>>) -> Self {
        Self {
            own,
            transport,
            applied: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            ledgers: (0..shards).map(|_| Mutex::default()).collect(),
            counted: RwLock::new(Arc::new([])),
            alive: RwLock::default(),
            excluded: Mutex::default(),
            excluded_total: AtomicU64::new(0),
            paused: Mutex::default(),
            lease: lease::Held::default(),
            leases: lease::Given::default(),
            caught_up: AtomicU64::new(0),
            catch_up: Mutex::default(),
            polled_ms: AtomicU64::new(monotonic_ms()),
            warned: Mutex::default(),
        }
    }

    /// Resolves when all counted peers have applied the entry. `None` if they already have. This
    /// node must have applied it.
    pub fn everywhere(&self, shard: ShardId, index: u64) -> Option<oneshot::Receiver<()>> {
        let mut ledger = self.ledgers.get(usize::from(shard.0))?.lock();
        let counted = Arc::clone(&self.counted.read());
        let mut applied = None;
        let waiter = || {
            let (sender, receiver) = oneshot::channel();
            applied = Some(receiver);
            sender
        };
        ledger.wait(index, &counted, monotonic_ms(), waiter);
        applied
    }

    /// Records that the local replica has applied and published entries up to `index`, and notifies
    /// `origins`.
    pub fn applied_here(&self, shard: ShardId, index: u64, origins: &[NodeId]) {
        if let Some(applied) = self.applied.get(usize::from(shard.0)) {
            applied.fetch_max(index, Ordering::AcqRel);
        }
        // If a notification is lost, the origin asks.
        origins.iter().for_each(|origin| self.send_applied(*origin, Progress::Applied { shard, index }));
    }

    /// Whether this incarnation has applied everything that was acknowledged before it was counted.
    pub fn is_caught_up(&self, incarnation: Incarnation) -> bool {
        self.transport.is_none() || self.caught_up.load(Ordering::Acquire) == incarnation
    }

    /// Whether this node may lack acknowledged commands, because it was paused, is partitioned or
    /// lags.
    pub fn is_stale(&self) -> bool {
        if self.transport.is_none() {
            return false;
        }
        let now_ms = monotonic_ms();
        // The order matters: the task clears `caught_up` before it updates `polled_ms`.
        let stopped = now_ms.saturating_sub(self.polled_ms.load(Ordering::Acquire)) > STALE_MS;
        stopped || self.caught_up.load(Ordering::Acquire) == 0 || !self.lease.runs(now_ms)
    }

    /// How often a peer was excluded.
    pub fn excluded_total(&self) -> u64 {
        self.excluded_total.load(Ordering::Relaxed)
    }

    /// Whether to log this warning now. Uses tokio's clock, which the simulator controls.
    pub fn may_warn(&self, warning: Warning, peer: NodeId) -> bool {
        let mut warned = self.warned.lock();
        let limit = warned.entry((warning, peer)).or_insert_with(|| RateLimited::new(WARNING_INTERVAL));
        limit.admit(tokio::time::Instant::now().into_std()).is_some()
    }

    pub fn send(&self, to: NodeId, progress: Progress) {
        if let Some(transport) = &self.transport {
            transport.send_progress(to, progress);
        }
    }

    /// Reports this node's position, unless messages to the peer may be getting lost. The peer
    /// would acknowledge a subscription that local publishes cannot reach. It asks again later.
    pub fn send_applied(&self, to: NodeId, progress: Progress) {
        if !self.transport.as_ref().is_some_and(|transport| transport.messages_are_behind(to)) {
            self.send(to, progress);
        }
    }

    /// Recomputes the counted peers, and releases waiters that no longer need to wait.
    fn count(&self) {
        let alive = self.alive.read().clone();
        let mut excluded = self.excluded.lock();
        excluded.retain(|peer, _| alive.contains_key(peer));
        let counted: Arc<[NodeId]> = alive.into_keys().filter(|peer| !excluded.contains_key(peer)).collect();
        drop(excluded);
        *self.counted.write() = Arc::clone(&counted);
        for ledger in &self.ledgers {
            let released = ledger.lock().release(&counted);
            wake(released);
        }
    }

    /// Sets the live incarnations. The positions of a peer with a new incarnation are reset.
    pub fn set_members(&self, alive: BTreeMap<NodeId, Incarnation>) {
        let before = std::mem::replace(&mut *self.alive.write(), alive.clone());
        for (peer, incarnation) in alive {
            if before.get(&peer) != Some(&incarnation) {
                self.ledgers.iter().for_each(|ledger| ledger.lock().forget(peer));
                self.send(peer, Progress::Ask);
            }
        }
        self.count();
    }

    fn name(&self, peer: NodeId) -> String {
        let known = self.transport.as_ref().and_then(|transport| transport.name_of(peer));
        known.unwrap_or_else(|| format!("{peer:016x}"))
    }

    pub fn peer_applied(&self, peer: NodeId, shard: ShardId, index: u64) {
        let Some(ledger) = self.ledgers.get(usize::from(shard.0)) else { return };
        let released = {
            let mut ledger = ledger.lock();
            ledger.applied(peer, index);
            let counted = Arc::clone(&self.counted.read());
            ledger.release(&counted)
        };
        wake(released);
    }

    /// Whether the peer's release supports leases, according to its last handshake.
    pub fn knows_leases(&self, peer: NodeId) -> bool {
        self.transport.as_ref().is_some_and(|transport| !(1..FEATURES).contains(&transport.version(peer)))
    }

    /// The counted incarnation of a peer, or 0. The peer may resume serving once it learns this, so
    /// its pause confirmation is discarded.
    pub fn counted_incarnation(&self, peer: NodeId) -> Incarnation {
        let mut paused = self.paused.lock();
        if !self.counted.read().contains(&peer) {
            return 0;
        }
        paused.remove(&peer);
        self.alive.read().get(&peer).copied().unwrap_or(0)
    }

    /// Whether the peer's live incarnation recently confirmed that its clients are paused.
    fn is_paused(&self, paused: &PausedPeers, peer: NodeId, now_ms: u64) -> bool {
        let alive = self.alive.read().get(&peer).copied();
        let confirmed = paused.get(&peer).copied();
        confirmed.is_some_and(|(incarnation, at_ms)| Some(incarnation) == alive && now_ms.saturating_sub(at_ms) < PAUSED_MS_MAX)
    }

    /// Counts an excluded peer again once it has reached its target positions.
    pub fn readmit(&self, peer: NodeId, applied: &[u64]) {
        let caught_up = |target: &Vec<u64>| target.iter().zip(applied).all(|(target, applied)| applied >= target);
        let readmitted = {
            let mut excluded = self.excluded.lock();
            let caught_up = excluded.get(&peer).is_some_and(caught_up);
            caught_up && excluded.remove(&peer).is_some()
        };
        if readmitted {
            self.count();
        }
    }

    /// Asks lagging peers for their positions, and excludes those that lag for too long.
    pub fn check_lagging(&self, now_ms: u64, is_gone: impl Fn(NodeId) -> bool, positions: impl FnOnce() -> Vec<u64>) {
        let counted = Arc::clone(&self.counted.read());
        let (mut late, mut too_late): (Vec<NodeId>, Vec<NodeId>) = (self.excluded.lock().keys().copied().collect(), Vec::new());
        for ledger in &self.ledgers {
            let ledger = ledger.lock();
            late.extend(ledger.late(&counted, now_ms.saturating_sub(ASK_MS)));
            too_late.extend(ledger.late(&counted, now_ms.saturating_sub(EXCLUDE_AFTER_MS)));
        }
        late.sort_unstable();
        late.dedup();
        for peer in &late {
            self.send(*peer, Progress::Ask);
            // A peer whose process is gone serves no clients, even if `meta` still lists it as
            // alive.
            if counted.contains(peer) && is_gone(*peer) {
                too_late.push(*peer);
            }
        }
        if too_late.is_empty() {
            return;
        }
        too_late.sort_unstable();
        too_late.dedup();
        too_late.iter().filter(|peer| self.knows_leases(**peer)).for_each(|peer| self.send(*peer, Progress::Hold));
        // Hold the lock until they are excluded, so that none is told meanwhile that it is counted.
        let paused = self.paused.lock();
        too_late.retain(|peer| is_gone(*peer) || !self.knows_leases(*peer) || self.is_paused(&paused, *peer, now_ms));
        if too_late.is_empty() {
            return;
        }
        let positions = positions();
        for peer in too_late {
            self.excluded.lock().insert(peer, positions.clone());
            self.excluded_total.fetch_add(1, Ordering::Relaxed);
            if self.may_warn(Warning::Lagging, peer) {
                tracing::warn!(
                    peer = self.name(peer),
                    "peer is lagging; acknowledgements skip it, and its clients are paused until it catches up"
                );
            }
        }
        self.count();
    }
}

fn wake(released: Vec<oneshot::Sender<()>>) {
    for waiter in released {
        let _ = waiter.send(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_peer_said_before_it_knew_that_this_node_holds_its_clients_makes_nobody_level() {
        let mut catch_up = CatchUp::default();
        catch_up.record_position(2, true, vec![5]);
        catch_up.record_position(3, true, vec![6]);
        catch_up.record_pause(2);
        assert_eq!(catch_up.positions.keys().copied().collect::<Vec<_>>(), [3]);
        catch_up.record_pause(2);
        // A report that was already in flight.
        catch_up.record_position(2, true, vec![5]);
        assert!(!catch_up.positions.contains_key(&2));
        catch_up.record_position(2, false, vec![7]);
        catch_up.record_position(2, true, vec![7]);
        assert!(!catch_up.positions.contains_key(&2), "it was said twice");
        catch_up.record_position(2, false, vec![7]);
        assert!(!catch_up.positions.contains_key(&2));
        catch_up.record_position(2, true, vec![8]);
        assert_eq!(catch_up.positions.get(&2), Some(&vec![8]));
    }

    #[test]
    fn a_peer_that_is_told_that_it_counts_is_not_left_out_by_what_it_said_before() {
        let visibility = Visibility::new(1, 1, None);
        visibility.alive.write().insert(2, 7);
        visibility.count();
        visibility.paused.lock().insert(2, (7, 100));
        let is_paused = |visibility: &Visibility| visibility.is_paused(&visibility.paused.lock(), 2, 200);
        assert!(is_paused(&visibility));
        assert_eq!(visibility.counted_incarnation(2), 7);
        assert!(!is_paused(&visibility));
        // An excluded peer keeps its confirmation.
        visibility.paused.lock().insert(2, (7, 100));
        visibility.excluded.lock().insert(2, vec![1]);
        visibility.count();
        assert_eq!(visibility.counted_incarnation(2), 0);
        assert!(is_paused(&visibility));
    }
}
