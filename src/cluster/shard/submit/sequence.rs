//! The publish sequence of one connection, which may end early but never has gaps.
//!
//! A publisher resends a refused or timed-out message on its next connection. Later messages from
//! the old connection must not be stored meanwhile, or they would overtake it [MQTT-4.6.0-6]. So
//! after the first failure the sequence accepts nothing more, and the connection is woken so that
//! it closes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use futures_util::task::AtomicWaker;

/// The publish sequence of one connection.
#[derive(Debug, Default)]
pub struct PublishSequence {
    broken: AtomicBool,
    waker: AtomicWaker,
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

    /// Registers the task to wake when the sequence breaks. Check `is_broken` afterwards.
    pub fn register(&self, waker: &Waker) {
        self.waker.register(waker);
    }
}
