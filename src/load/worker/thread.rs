//! The state that the clients of one worker thread share. It never leaves that thread.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use super::control::Control;
use super::turns::Turns;
use crate::measure::clock::Clock;
use crate::measure::counters::Counters;

/// Interval of the keep-alive and write-off timers.
const TICK: Duration = Duration::from_secs(1);

pub(crate) struct Thread {
    pub(crate) index: usize,
    pub(crate) threads: usize,
    /// Identifies the run in payloads.
    pub(crate) run: u32,
    pub(crate) keep_alive_s: u16,
    /// A larger packet cannot belong to this run and is an error.
    pub(crate) packet_bytes_max: usize,
    pub(crate) clock: Arc<Clock>,
    pub(crate) counters: Arc<Counters>,
    /// The read buffer that all connections of the thread borrow.
    pub(crate) scratch: RefCell<Vec<u8>>,
    /// Latencies of the current read, batched so that recording them takes one lock.
    pub(crate) latencies: RefCell<Vec<u64>>,
    pub(crate) reconnects: Turns,
    controls: RefCell<Vec<Arc<Control>>>,
    phase: Cell<Phase>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Preparing,
    /// Publishers send messages.
    Publishing,
    /// Publishers start no new messages.
    Stopping,
    /// Clients disconnect.
    Finishing,
}

impl Thread {
    pub(crate) fn new(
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
            reconnects: Turns::default(),
            controls: RefCell::default(),
            phase: Cell::new(Phase::Preparing),
        }
    }

    pub(crate) fn new_control(&self) -> Arc<Control> {
        let control = Arc::new(Control::default());
        self.controls.borrow_mut().push(Arc::clone(&control));
        control
    }

    /// Registers a control that was created on another thread.
    pub(crate) fn adopt(&self, control: &Arc<Control>) {
        self.controls.borrow_mut().push(Arc::clone(control));
    }

    pub(crate) fn is_publishing(&self) -> bool {
        self.phase.get() == Phase::Publishing
    }

    pub(crate) fn is_finishing(&self) -> bool {
        self.phase.get() == Phase::Finishing
    }

    /// Advances the phase and wakes all clients.
    pub(crate) fn enter(&self, phase: Phase) {
        if phase > self.phase.get() {
            self.phase.set(phase);
            self.controls
                .borrow()
                .iter()
                .for_each(|control| control.wake());
        }
    }

    /// Advances the timers of all clients once per second. Never returns.
    pub(crate) async fn tick(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.controls
                .borrow()
                .iter()
                .for_each(|control| control.tick(self.keep_alive_s));
        }
    }
}
