//! The state that the clients of one worker thread share. It never leaves that thread.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use super::clock::Clock;
use super::control::Control;
use super::counters::Counters;

/// Interval of the keep-alive and write-off timers.
const TICK: Duration = Duration::from_secs(1);

pub(super) struct Thread {
    pub(super) index: usize,
    pub(super) threads: usize,
    /// Identifies the run in payloads.
    pub(super) run: u32,
    pub(super) keep_alive_s: u16,
    /// A larger packet cannot belong to this run and is an error.
    pub(super) packet_bytes_max: usize,
    pub(super) clock: Arc<Clock>,
    pub(super) counters: Arc<Counters>,
    /// The read buffer that all connections of the thread borrow.
    pub(super) scratch: RefCell<Vec<u8>>,
    /// Latencies of the current read, batched so that recording them takes one lock.
    pub(super) latencies: RefCell<Vec<u64>>,
    controls: RefCell<Vec<Arc<Control>>>,
    phase: Cell<Phase>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Preparing,
    /// Publishers send messages.
    Publishing,
    /// Publishers start no new messages.
    Stopping,
    /// Clients disconnect.
    Finishing,
}

impl Thread {
    pub(super) fn new(
        index: usize,
        threads: usize,
        run: u32,
        keep_alive_s: u16,
        packet_bytes_max: usize,
        clock: Arc<Clock>,
        counters: Arc<Counters>,
    ) -> Self {
        Self {
            index,
            threads,
            run,
            keep_alive_s,
            packet_bytes_max,
            clock,
            counters,
            scratch: RefCell::default(),
            latencies: RefCell::default(),
            controls: RefCell::default(),
            phase: Cell::new(Phase::Preparing),
        }
    }

    pub(super) fn new_control(&self) -> Arc<Control> {
        let control = Arc::new(Control::default());
        self.controls.borrow_mut().push(Arc::clone(&control));
        control
    }

    /// Registers a control that was created on another thread.
    pub(super) fn adopt(&self, control: &Arc<Control>) {
        self.controls.borrow_mut().push(Arc::clone(control));
    }

    pub(super) fn is_publishing(&self) -> bool {
        self.phase.get() == Phase::Publishing
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.phase.get() == Phase::Finishing
    }

    /// Advances the phase and wakes all clients.
    pub(super) fn enter(&self, phase: Phase) {
        if phase > self.phase.get() {
            self.phase.set(phase);
            self.controls.borrow().iter().for_each(|control| control.wake());
        }
    }

    /// Advances the timers of all clients once per second. Never returns.
    pub(super) async fn tick(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.controls.borrow().iter().for_each(|control| control.tick(self.keep_alive_s));
        }
    }
}
