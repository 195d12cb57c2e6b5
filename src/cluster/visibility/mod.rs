//! Makes acknowledgements wait until a command is visible on every node that serves clients.
//!
//! A SUBACK, an UNSUBACK or the acknowledgement of a retained message is held back until every
//! *counted* peer has applied the command (`ledger`). A node that applies such a command notifies
//! its origin once per batch (`Progress::Applied`), so a storm of SUBSCRIBEs costs few frames. The
//! acknowledgement fails after `EVERYWHERE_MAX`.
//!
//! One rule covers nodes that crash, fall silent or lag. A node serves only under a `lease`, which
//! its peers stop renewing when it falls behind (`lag`). They exclude it once the lease has
//! provably lapsed (`peers`). After any lapse it serves again only when every live peer counts it
//! and it has caught up (`round`). `tracker` combines these parts, and this module shares its
//! results between threads.

pub(crate) mod lag;
pub(crate) mod lease;
mod ledger;
pub(crate) mod local;
mod peers;
mod round;
pub(crate) mod tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot};

use crate::env::clock::monotonic_ms;
use crate::error::{FailureCounts, SubmitError};
use crate::fault_injection::{InjectedFault, is_injected};
use crate::protocol::control::Progress;
use crate::replica::{Incarnation, NodeId, ShardId};
use crate::telemetry::RateLimited;
use crate::transport::{Transport, WARNING_INTERVAL};

use ledger::Ledger;
use tracker::Tracker;

/// A command that is not applied everywhere within this time is not acknowledged.
pub(crate) const EVERYWHERE_MAX: Duration = Duration::from_secs(10);
/// A healthy peer applies a command within this time.
const LATE_MS: u64 = 100;

/// Tracks what peers have applied, and the acknowledgements that wait for them.
pub(crate) struct Visibility {
    pub own: NodeId,
    pub transport: Option<Arc<Transport>>,
    /// The index that this node has applied and published, per shard.
    pub applied: Vec<AtomicU64>,
    ledgers: Vec<Mutex<Ledger<oneshot::Sender<()>>>>,
    tracked: Mutex<Tracked>,
    /// The tracker's results: the peers that acknowledgements wait for, the time until which this
    /// node may serve, and the incarnation that serves or else 0.
    counted: RwLock<Arc<[NodeId]>>,
    serves_until_ms: AtomicU64,
    serving: AtomicU64,
    excluded_total: AtomicU64,
    /// Commands that were not applied everywhere in time.
    pub(crate) failures: FailureCounts,
    /// Wakes the acknowledgements that wait for this node to serve.
    resumed: Notify,
    /// Notified when a peer is excluded.
    pub excluded: Notify,
    /// Notified when a catch-up begins, so that it does not wait for the next lease request.
    pub catching_up: Notify,
}

/// The tracker, and the part of its state that was last published.
struct Tracked {
    tracker: Tracker,
    incarnations: BTreeMap<NodeId, Incarnation>,
    is_catching_up: bool,
    warned: BTreeMap<NodeId, RateLimited>,
}

impl Tracked {
    /// Whether to warn about this node now. Uses tokio's clock, which the simulator controls.
    fn may_warn(&mut self, node: NodeId) -> bool {
        let limit = self
            .warned
            .entry(node)
            .or_insert_with(|| RateLimited::new(WARNING_INTERVAL));
        limit
            .admit(tokio::time::Instant::now().into_std())
            .is_some()
    }
}

impl Visibility {
    pub(crate) fn new(own: NodeId, shards: u16, transport: Option<Arc<Transport>>) -> Self {
        Self {
            own,
            transport,
            applied: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            ledgers: (0..shards).map(|_| Mutex::default()).collect(),
            tracked: Mutex::new(Tracked {
                tracker: Tracker::new(own),
                incarnations: BTreeMap::new(),
                is_catching_up: false,
                warned: BTreeMap::new(),
            }),
            counted: RwLock::new(Arc::new([])),
            serves_until_ms: AtomicU64::new(0),
            serving: AtomicU64::new(0),
            excluded_total: AtomicU64::new(0),
            failures: FailureCounts::default(),
            resumed: Notify::new(),
            excluded: Notify::new(),
            catching_up: Notify::new(),
        }
    }

    /// Resolves when all counted peers have applied the entry, which this node must have applied.
    /// Only a node that serves knows all peers that do, so it also waits for that.
    pub(crate) async fn everywhere(&self, shard: ShardId, index: u64) {
        loop {
            let resumed = self.resumed.notified();
            if self.is_stale() {
                resumed.await;
                continue;
            }
            if let Some(applied) = self.wait_for_counted(shard, index) {
                let released = applied.await;
                debug_assert!(released.is_ok(), "a ledger drops no waiter");
            }
            if !self.is_stale() {
                return;
            }
        }
    }

    /// Like `everywhere`, for at most `EVERYWHERE_MAX`. After that some node may lack the entry, so
    /// it is not acknowledged, and the caller's `commands` count as failed.
    pub(crate) async fn await_peers(
        &self,
        shard: ShardId,
        index: u64,
        commands: usize,
    ) -> Result<(), SubmitError> {
        if self.transport.is_none() || is_injected(InjectedFault::SubackNotVisible) {
            return Ok(());
        }
        // Boxed, because a single node would pay for the size of this future.
        Box::pin(tokio::time::timeout(
            EVERYWHERE_MAX,
            self.everywhere(shard, index),
        ))
        .await
        .map_err(|_| self.failures.count(SubmitError::Unknown, commands))
    }

    /// Whether `everywhere` would resolve at once.
    pub(crate) fn is_everywhere(&self, shard: ShardId, index: u64) -> bool {
        let floor = |ledger: &Mutex<Ledger<_>>| ledger.lock().floor(&self.counted.read());
        !self.is_stale()
            && self
                .ledgers
                .get(usize::from(shard.0))
                .is_some_and(|ledger| floor(ledger) >= index)
    }

    pub(crate) fn counts_disconnected_peer(&self) -> bool {
        let counted = Arc::clone(&self.counted.read());
        self.transport
            .as_ref()
            .is_some_and(|transport| counted.iter().any(|peer| !transport.connected(*peer)))
    }

    fn wait_for_counted(&self, shard: ShardId, index: u64) -> Option<oneshot::Receiver<()>> {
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
    pub(crate) fn applied_here(&self, shard: ShardId, index: u64, origins: &[NodeId]) {
        if let Some(applied) = self.applied.get(usize::from(shard.0)) {
            applied.fetch_max(index, Ordering::AcqRel);
        }
        // If a notification is lost, the next lease request has the position.
        origins
            .iter()
            .for_each(|origin| self.send_applied(*origin, Progress::Applied { shard, index }));
    }

    pub(crate) fn peer_applied(&self, peer: NodeId, shard: ShardId, index: u64) {
        let Some(ledger) = self.ledgers.get(usize::from(shard.0)) else {
            return;
        };
        let released = {
            let mut ledger = ledger.lock();
            ledger.applied(peer, index);
            let counted = Arc::clone(&self.counted.read());
            ledger.release(&counted)
        };
        wake(released);
    }

    /// The counted peers that have delayed an acknowledgement for `LATE_MS`.
    pub(crate) fn late_peers(&self, now_ms: u64) -> Vec<NodeId> {
        let counted = Arc::clone(&self.counted.read());
        let since_ms = now_ms.saturating_sub(LATE_MS);
        let late: BTreeSet<NodeId> = self
            .ledgers
            .iter()
            .flat_map(|ledger| ledger.lock().late(&counted, since_ms))
            .collect();
        late.into_iter().collect()
    }

    /// Whether this incarnation has completed the catch-up of its round.
    pub(crate) fn is_caught_up(&self, incarnation: Incarnation) -> bool {
        self.transport.is_none() || self.serving.load(Ordering::Acquire) == incarnation
    }

    /// Whether this node may lack acknowledged commands, because it was paused, is partitioned or
    /// lags.
    pub(crate) fn is_stale(&self) -> bool {
        self.transport.is_some() && monotonic_ms() > self.serves_until_ms.load(Ordering::Acquire)
    }

    /// How often a peer that had served clients was excluded.
    pub(crate) fn excluded_total(&self) -> u64 {
        self.excluded_total.load(Ordering::Relaxed)
    }

    /// Returns false if the link is down or full, or the peer's protocol lacks the message.
    pub(crate) fn send(&self, to: NodeId, progress: Progress) -> bool {
        self.transport
            .as_ref()
            .is_some_and(|transport| transport.send_progress(to, progress))
    }

    /// Whether this node's position may release a peer's acknowledgements. While messages to the
    /// peer may be getting lost, it would acknowledge a subscription that local publishes cannot
    /// reach.
    pub(crate) fn is_link_whole(&self, to: NodeId) -> bool {
        !self
            .transport
            .as_ref()
            .is_some_and(|transport| transport.messages_are_behind(to))
    }

    /// Reports this node's position, if the link is whole.
    pub(crate) fn send_applied(&self, to: NodeId, progress: Progress) {
        if self.is_link_whole(to) {
            self.send(to, progress);
        }
    }

    /// Reads the tracker as of its last update.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&Tracker) -> R) -> R {
        read(&self.tracked.lock().tracker)
    }

    /// Changes the tracker. Its new results are in force on return.
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut Tracker) -> R) -> R {
        let mut tracked = self.tracked.lock();
        let result = change(&mut tracked.tracker);
        // Peers first, because acknowledgements may rely on them as soon as this node serves.
        self.publish_peers(&mut tracked);
        self.publish_round(&mut tracked);
        result
    }

    fn publish_peers(&self, tracked: &mut Tracked) {
        for (id, peer) in &tracked.tracker.peers.all {
            if tracked
                .incarnations
                .insert(*id, peer.incarnation)
                .is_some_and(|known| known != peer.incarnation)
            {
                self.ledgers
                    .iter()
                    .for_each(|ledger| ledger.lock().forget(*id));
            }
        }
        let before = Arc::clone(&self.counted.read());
        if tracked.tracker.peers.counted().eq(before.iter().copied()) {
            return;
        }
        let counted: Arc<[NodeId]> = tracked.tracker.peers.counted().collect();
        *self.counted.write() = Arc::clone(&counted);
        for ledger in &self.ledgers {
            let released = ledger.lock().release(&counted);
            wake(released);
        }
        for id in before.iter().copied().filter(|id| !counted.contains(id)) {
            self.excluded.notify_one();
            let peer = tracked.tracker.peers.all.get(&id);
            if !peer.is_some_and(|peer| peer.has_served && !peer.has_ended) {
                continue;
            }
            self.excluded_total.fetch_add(1, Ordering::Relaxed);
            if tracked.may_warn(id) {
                let name = self
                    .transport
                    .as_ref()
                    .and_then(|transport| transport.name_of(id));
                tracing::warn!(
                    peer = name.unwrap_or_else(|| format!("{id:016x}")),
                    "peer is lagging or unreachable; its serving lease has ended, and acknowledgements skip it until it catches up"
                );
            }
        }
    }

    fn publish_round(&self, tracked: &mut Tracked) {
        let until_ms = tracked.tracker.serves_until_ms();
        let serving = if until_ms > 0 {
            tracked.tracker.incarnation()
        } else {
            0
        };
        self.serves_until_ms.store(until_ms, Ordering::Release);
        let served = self.serving.swap(serving, Ordering::AcqRel);
        let is_catching_up = tracked.tracker.is_catching_up();
        if !std::mem::replace(&mut tracked.is_catching_up, is_catching_up) && is_catching_up {
            self.catching_up.notify_one();
        }
        if serving > 0 {
            self.resumed.notify_waiters();
        } else if served > 0 && tracked.tracker.paused_ms().is_some() && tracked.may_warn(self.own)
        {
            tracing::warn!(
                "this node's serving lease has ended, because it is lagging, was paused or cannot reach a majority; \
                 pausing its clients until it catches up"
            );
        }
    }
}

fn wake(released: Vec<oneshot::Sender<()>>) {
    for waiter in released {
        let _ = waiter.send(());
    }
}
