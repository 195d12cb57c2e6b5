//! Acknowledged means effective on every node: a SUBACK, an UNSUBACK or the acknowledgement of a retained message is held back until the
//! replica of each node that serves clients has applied the command.
//!
//! A node that applies an entry in which another node submitted such a command tells that node, once for each batch it applies
//! (`Progress::Applied`), so a storm of SUBSCRIBEs costs a few frames, and a wait about as much as a follower is behind. What is lost is
//! asked for again (`Progress::Ask`).
//!
//! Nodes that count are those that `meta` holds alive. One that is silent is waited for until `meta` says that it is dead; by then it serves
//! nobody (see `lease`). One that answers and is behind for `LEAVE_OUT_MS` is told to hold its clients, and does not count once it
//! says that it does (what it was told while it counted is void for both from then on); it counts again when it has caught up with where the others were when it was left out. An acknowledgement that
//! cannot be given within `EVERYWHERE_MAX` is not given.
//!
//! What is acknowledged while a node does not count, that node must learn before it serves: it is *level* once every other node has said
//! how far it is (after having counted it, so nothing is acknowledged without it from then on) and its own replicas are as far. It has to
//! become level after its start, after its incarnation was declared dead, after it was told to hold its clients, and after a pause longer
//! than `STALE_MS`, when it was stopped as a whole.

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

/// A peer that keeps an acknowledgement waiting for so long is to hold its clients until it has caught up.
const EXCLUDE_AFTER_MS: u64 = 2_000;
/// So old a word of a peer that it holds its clients is of no use.
const PAUSED_MS_MAX: u64 = 500;
/// What is not effective everywhere by then is not acknowledged.
pub const EVERYWHERE_MAX: Duration = Duration::from_secs(10);
/// A peer that keeps an acknowledgement waiting for so long is asked how far it is.
const ASK_MS: u64 = 100;
/// Not to have run for so long is to have been stopped.
pub const STALE_MS: u64 = 1_000;

/// The waits of this node.
pub struct Visibility {
    pub own: NodeId,
    pub transport: Option<Arc<Transport>>,
    /// How far this node has applied each shard, and told.
    pub applied: Vec<AtomicU64>,
    ledgers: Vec<Mutex<Ledger<oneshot::Sender<()>>>>,
    /// Peers that count.
    counted: RwLock<Arc<[NodeId]>>,
    /// Peers by what `meta` says.
    pub alive: RwLock<BTreeMap<NodeId, Incarnation>>,
    /// Alive, but left out until they are as far as this in each shard.
    excluded: Mutex<BTreeMap<NodeId, Vec<u64>>>,
    excluded_total: AtomicU64,
    /// Peers that hold their clients, and when they said so.
    pub paused: Mutex<PausedPeers>,
    /// The right to serve that this node has, and what it gave to others.
    pub lease: lease::Held,
    pub leases: lease::Given,
    /// The incarnation that is level, 0 = none.
    pub caught_up: AtomicU64,
    pub catch_up: Mutex<CatchUp>,
    /// When `run` looked last.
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

/// On the way to being level.
#[derive(Default)]
pub struct CatchUp {
    pub since_ms: u64,
    /// How far the peers said they are.
    pub positions: BTreeMap<NodeId, Vec<u64>>,
    /// Peers that were told that this node holds its clients, as often as they have not said that they know: what they say may be from before.
    pub unaware: BTreeMap<NodeId, u32>,
}

impl CatchUp {
    /// A peer may leave this node out from now on: where it was when it counted this node is no measure any more.
    pub fn record_pause(&mut self, by: NodeId) {
        self.positions.remove(&by);
        *self.unaware.entry(by).or_default() += 1;
    }

    /// A peer said how far it is, and whether it counted this node then.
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

    /// Resolves when all nodes that count have applied the entry; `None` where they have already. This node must have applied it.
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

    /// This node's replica has applied entries up to `index`, and told them; `origins` wait to hear of it.
    pub fn applied_here(&self, shard: ShardId, index: u64, origins: &[NodeId]) {
        if let Some(applied) = self.applied.get(usize::from(shard.0)) {
            applied.fetch_max(index, Ordering::AcqRel);
        }
        // Not sent: the origin asks.
        origins.iter().for_each(|origin| self.send_applied(*origin, Progress::Applied { shard, index }));
    }

    /// Whether an incarnation of this node knows all that was acknowledged before it counted.
    pub fn is_caught_up(&self, incarnation: Incarnation) -> bool {
        self.transport.is_none() || self.caught_up.load(Ordering::Acquire) == incarnation
    }

    /// Whether this node may have missed what was acknowledged, though it serves clients: it was stopped for a moment, is cut off, or behind.
    pub fn is_stale(&self) -> bool {
        if self.transport.is_none() {
            return false;
        }
        let now_ms = monotonic_ms();
        // In this order: `look` says first that the node is not level, then that it looked.
        let stopped = now_ms.saturating_sub(self.polled_ms.load(Ordering::Acquire)) > STALE_MS;
        stopped || self.caught_up.load(Ordering::Acquire) == 0 || !self.lease.runs(now_ms)
    }

    /// How often a peer was left out.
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

    /// Says how far this node is, unless messages to the peer may be lost now: what it acknowledges by that, publishes here must reach. It asks
    /// again.
    pub fn send_applied(&self, to: NodeId, progress: Progress) {
        if !self.transport.as_ref().is_some_and(|transport| transport.messages_are_behind(to)) {
            self.send(to, progress);
        }
    }

    /// Takes over who counts, and releases what waited for others.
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

    /// The incarnations that are alive. One that is new begins anew.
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

    /// Whether a peer, by what it said last, is of a release that knows leases.
    pub fn knows_leases(&self, peer: NodeId) -> bool {
        self.transport.as_ref().is_some_and(|transport| !(1..FEATURES).contains(&transport.version(peer)))
    }

    /// The incarnation of a peer that counts, 0 where none does. A peer that hears so may become level by it: its word that it holds its clients
    /// is used up.
    pub fn counted_incarnation(&self, peer: NodeId) -> Incarnation {
        let mut paused = self.paused.lock();
        if !self.counted.read().contains(&peer) {
            return 0;
        }
        paused.remove(&peer);
        self.alive.read().get(&peer).copied().unwrap_or(0)
    }

    /// Whether the incarnation of a peer that counts said lately that it reads from no client.
    fn is_paused(&self, paused: &PausedPeers, peer: NodeId, now_ms: u64) -> bool {
        let alive = self.alive.read().get(&peer).copied();
        let record_pause = paused.get(&peer).copied();
        record_pause
            .is_some_and(|(incarnation, at_ms)| Some(incarnation) == alive && now_ms.saturating_sub(at_ms) < PAUSED_MS_MAX)
    }

    /// A peer that is as far as it was to come counts again.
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

    /// Asks peers that keep acknowledgements waiting, and leaves out those that do so for too long.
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
            // Its process is gone: it serves nobody, whatever `meta` says yet.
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
        // Until they do not count, so that none is told meanwhile that it does.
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
                    "a node is behind: acknowledgements do not wait for it, and its clients wait until it has caught up"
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
        // Under way since before.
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
        // One that does not count keeps it.
        visibility.paused.lock().insert(2, (7, 100));
        visibility.excluded.lock().insert(2, vec![1]);
        visibility.count();
        assert_eq!(visibility.counted_incarnation(2), 0);
        assert!(is_paused(&visibility));
    }
}
