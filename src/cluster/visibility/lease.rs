//! Serving leases: a node reads from its clients only while it holds one.
//!
//! A partitioned node must not acknowledge commands, or route with an outdated table, after the
//! others have declared it dead. The leader of `meta` grants the leases, and declares no node dead
//! whose lease may be valid. The leader's own lease is its Raft leader lease.
//!
//! A lease counts from the request (`Progress::Renew`). So a slow reply shortens it, and a link
//! that works in only one direction yields none. The leader honours a lease slightly longer than
//! the holder uses it, to allow for clock drift.
//!
//! A new leader does not know its predecessor's grants. It waits one lease period before it
//! declares a silent node dead, unless that node is the predecessor. A process that is known to be
//! gone holds no lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::replica::{Incarnation, NodeId};

/// How long the holder uses a lease.
pub const LEASE_MS: u64 = 2_500;
/// How long the leader honours a lease. Shorter than any silence that counts as death.
pub const GRANT_MS: u64 = 2_900;
/// Interval of renewal requests.
pub const RENEW_MS: u64 = 200;

/// The leases that this node granted as leader of `meta`.
#[derive(Debug, Default)]
pub struct Given {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    at_ms: BTreeMap<NodeId, u64>,
    /// Incarnations that were declared dead, whether or not that is applied. They get no more
    /// leases.
    revoked: BTreeSet<(NodeId, Incarnation)>,
}

impl Given {
    /// Grants a lease from now, unless the incarnation was declared dead.
    pub fn give(&self, to: NodeId, incarnation: Incarnation, now_ms: u64) -> bool {
        let mut inner = self.inner.lock();
        let gives = !inner.revoked.contains(&(to, incarnation));
        if gives {
            inner.at_ms.insert(to, now_ms);
        }
        gives
    }

    /// Stops granting leases to an incarnation if none may still be valid, or if it is `certain`
    /// that the process is gone. Returns false if it is too early.
    pub fn revoke(&self, node: NodeId, incarnation: Incarnation, certain: bool, now_ms: u64) -> bool {
        let mut inner = self.inner.lock();
        let runs = inner.at_ms.get(&node).is_some_and(|at_ms| now_ms.saturating_sub(*at_ms) <= GRANT_MS);
        let revokes = certain || !runs;
        if revokes {
            inner.revoked.insert((node, incarnation));
        }
        revokes
    }

    /// Whether the incarnation was declared dead. The declaration is repeated until it is applied.
    pub fn is_revoked(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.inner.lock().revoked.contains(&(node, incarnation))
    }

    /// Starts a new leadership term. Unapplied declarations are void, because other leaders may
    /// have granted leases since.
    pub fn start_term(&self) {
        self.inner.lock().revoked.clear();
    }

    /// Forgets incarnations whose death has been applied.
    pub fn retain(&self, is_alive: impl Fn(NodeId, Incarnation) -> bool) {
        self.inner.lock().revoked.retain(|(node, incarnation)| is_alive(*node, *incarnation));
    }
}

/// The lease this node holds.
#[derive(Debug, Default)]
pub struct Held {
    /// The end of the lease granted by the leader, in monotonic ms.
    until_ms: AtomicU64,
    /// The end of this node's own leader lease.
    led_until_ms: AtomicU64,
    asked_ms: AtomicU64,
}

impl Held {
    /// Records that the request sent at `sent_ms` was granted.
    pub fn renew(&self, sent_ms: u64) {
        self.until_ms.fetch_max(sent_ms.saturating_add(LEASE_MS), Ordering::AcqRel);
    }

    /// Sets the end of this node's leader lease on `meta`, or does nothing for 0. A leader drops
    /// any granted lease, because its successor accounts only for the leader lease.
    pub fn lead(&self, until_ms: u64) {
        if until_ms > 0 {
            self.until_ms.store(0, Ordering::Release);
            self.led_until_ms.store(until_ms, Ordering::Release);
        }
    }

    /// Drops all leases. A new incarnation inherits none.
    pub fn drop_all(&self) {
        self.until_ms.store(0, Ordering::Release);
        self.led_until_ms.store(0, Ordering::Release);
    }

    pub fn runs(&self, now_ms: u64) -> bool {
        now_ms <= self.until_ms.load(Ordering::Acquire).max(self.led_until_ms.load(Ordering::Acquire))
    }

    /// Whether it is time to ask again.
    pub fn is_due(&self, now_ms: u64) -> bool {
        let due = now_ms.saturating_sub(self.asked_ms.load(Ordering::Relaxed)) >= RENEW_MS;
        if due {
            self.asked_ms.store(now_ms, Ordering::Relaxed);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_declared_dead_whose_lease_may_run() {
        let given = Given::default();
        assert!(given.give(2, 7, 1_000));
        assert!(!given.revoke(2, 7, false, 1_000 + GRANT_MS));
        assert!(given.give(2, 7, 2_000));
        assert!(!given.revoke(2, 7, false, 1_001 + GRANT_MS));
        assert!(given.revoke(2, 7, false, 2_001 + GRANT_MS));
        assert!(!given.give(2, 7, 9_000), "not after it was declared dead");
        assert!(given.give(2, 8, 9_000));
        assert!(given.revoke(2, 8, true, 9_000), "a process that is gone holds nothing");
        given.retain(|_, incarnation| incarnation != 7);
        assert!(!given.is_revoked(2, 7) && given.is_revoked(2, 8));
        given.start_term();
        assert!(!given.is_revoked(2, 8), "another leader may have given it a lease");
        assert!(given.give(2, 8, 9_100));
    }

    #[test]
    fn a_lease_counts_from_the_request() {
        let held = Held::default();
        assert!(!held.runs(1));
        held.renew(1_000);
        assert!(held.runs(1_000 + LEASE_MS) && !held.runs(1_001 + LEASE_MS));
        held.renew(500);
        assert!(held.runs(1_000 + LEASE_MS), "an older answer takes nothing back");
        held.lead(0);
        assert!(held.runs(1_000 + LEASE_MS));
        held.lead(1_600);
        assert!(held.runs(1_600) && !held.runs(1_601), "who leads has its own only");
        held.renew(1_700);
        held.drop_all();
        assert!(!held.runs(1));
    }

    #[test]
    fn nothing_that_is_silent_for_less_than_a_lease_is_taken_for_dead() {
        const { assert!(GRANT_MS < crate::settings::SILENCE_MS_MIN) };
    }

    #[test]
    fn a_giver_keeps_to_it_longer_than_the_holder_uses_it() {
        const { assert!(GRANT_MS > LEASE_MS && LEASE_MS > 4 * RENEW_MS) };
    }
}
