//! Memory is short for some seconds. This has its own schedule, so that it overlaps with the other
//! faults.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::sim::machine::memory::Pressure;
use crate::sim::plan::{Feature, one_of};
use crate::sim::world::World;

pub(crate) struct LowMemory {
    rng: StdRng,
    is_short: bool,
    /// When the memory next gets short, or has room again.
    next_ms: Option<u64>,
}

impl LowMemory {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed.rotate_left(16)),
            is_short: false,
            next_ms: None,
        }
    }
}

impl World {
    pub(super) fn low_memory_due(&mut self) {
        let now_ms = self.now_ms;
        let state = &mut self.low_memory;
        if !self.plan.has(Feature::LowMemory) || state.next_ms.is_some_and(|at_ms| now_ms < at_ms) {
            return;
        }
        if state.next_ms.is_none() || state.is_short {
            state.next_ms = Some(now_ms + state.rng.random_range(4_000..10_000));
            return self.free_memory();
        }
        let node = state.rng.random_range(0..self.nodes.len());
        let pressures = [
            Pressure::AtMark,
            Pressure::AboveMark,
            Pressure::OnNode(node),
        ];
        let pressure = one_of(&mut state.rng, &pressures);
        state.next_ms = Some(now_ms + state.rng.random_range(3_000..15_000));
        self.take_memory(pressure);
    }

    pub(in crate::sim) fn take_memory(&mut self, pressure: Pressure) {
        self.fault("times of low memory", format_args!("{pressure:?}"));
        self.set_pressure(Some(pressure));
        self.low_memory.is_short = true;
        self.oracle.memory_taken(pressure, self.now_ms);
    }

    pub(in crate::sim) fn free_memory(&mut self) {
        if std::mem::take(&mut self.low_memory.is_short) {
            let trace = &mut self.oracle.trace;
            trace.record(self.now_ms, format_args!("the memory has room again"));
            self.set_pressure(None);
            self.oracle.memory_freed(self.now_ms);
        }
    }

    pub(in crate::sim) fn set_pressure(&self, pressure: Option<Pressure>) {
        for memory in self.nodes.iter().filter_map(|node| node.memory.as_ref()) {
            memory.set_pressure(pressure);
        }
    }
}
