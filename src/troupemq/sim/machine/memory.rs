//! The memory of a simulated machine, as its node measures it.

use parking_lot::Mutex;

use crate::replica::footprint::Footprint;
use crate::sim::plan::MIB;
use crate::telemetry::MemoryUse;

/// A run must not depend on the memory of the real machine.
pub(crate) const LIMIT_BYTES: u64 = 1024 * MIB;
const MARK_BYTES: u64 = LIMIT_BYTES / 2;
/// What a node uses without any state.
const IDLE_BYTES: u64 = 40 * MIB;

/// A way in which memory is short. The clients of a run store too little to fill it, so the
/// simulator adds to the count or to the measured use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pressure {
    /// Sessions fill all nodes to the mark.
    AtMark,
    /// Queues have also taken all the room above the mark.
    AboveMark,
    /// Something that is not counted leaves this node 2 % of its memory.
    OnNode(usize),
}

#[derive(Default)]
pub(crate) struct Memory(Mutex<Option<Pressure>>);

impl Memory {
    pub(crate) fn set_pressure(&self, pressure: Option<Pressure>) {
        *self.0.lock() = pressure;
    }

    pub(crate) fn measure(&self, node: usize, stored: &mut Footprint) -> MemoryUse {
        let mut other_bytes = IDLE_BYTES;
        match *self.0.lock() {
            Some(Pressure::AtMark) => stored.sessions += MARK_BYTES,
            Some(Pressure::AboveMark) => {
                stored.queues += LIMIT_BYTES / 8;
                stored.sessions += MARK_BYTES;
            }
            Some(Pressure::OnNode(short)) if short == node => other_bytes = LIMIT_BYTES / 100 * 98,
            Some(Pressure::OnNode(_)) | None => {}
        }
        MemoryUse {
            limit_bytes: LIMIT_BYTES,
            used_bytes: stored.total() + other_bytes,
            ..MemoryUse::default()
        }
    }
}
