//! The publish sequence of one connection, which may end early but never has gaps.
//!
//! A publisher resends a refused or timed-out message on its next connection. Later messages from
//! the old connection must not be stored meanwhile, or they would overtake it [MQTT-4.6.0-6]. So
//! after the first failure the sequence accepts nothing more, and the connection is woken so that
//! it closes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Waker;

use futures_util::task::AtomicWaker;

use crate::replica::ShardId;

/// The publish sequence of one connection.
#[derive(Debug, Default)]
pub struct PublishSequence {
    broken: AtomicBool,
    waker: AtomicWaker,
    /// One bit for each shard in which the connection has claimed its client id.
    claimed: AtomicU64,
    has_qos0: AtomicBool,
}

impl PublishSequence {
    /// Records that a message of the sequence was not stored, or may not have been.
    pub fn mark_broken(&self) {
        if !self.broken.swap(true, Ordering::AcqRel) {
            self.waker.wake();
        }
    }

    pub fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }

    /// Returns true once for each shard.
    pub fn is_first_claim(&self, shard: ShardId) -> bool {
        1_u64
            .checked_shl(shard.0.into())
            .is_none_or(|bit| self.claimed.fetch_or(bit, Ordering::Relaxed) & bit == 0)
    }

    /// Whether `mark_qos0` was called.
    pub fn has_qos0(&self) -> bool {
        self.has_qos0.load(Ordering::Relaxed)
    }

    /// Records that the connection has published a QoS 0 message.
    pub fn mark_qos0(&self) {
        self.has_qos0.store(true, Ordering::Relaxed);
    }

    /// Registers the task to wake when the sequence breaks. Check `is_broken` afterwards.
    pub fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }
}
