//! Other files take the free space of one node's volume for a few seconds. This has its own
//! schedule, so that it overlaps with the other faults.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::sim::plan::{Feature, MIB};
use crate::sim::world::World;

/// What stays free above the disk reserve. With 0, the volume is just within its reserve.
const SPARE_BYTES: &[u64] = &[0, 0, MIB, 300 * MIB, 600 * MIB];

pub(crate) struct LowSpace {
    rng: StdRng,
    /// The node whose volume has the files.
    node: Option<usize>,
    /// When the files are next written or deleted.
    next_ms: Option<u64>,
}

impl LowSpace {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed.rotate_left(32)),
            node: None,
            next_ms: None,
        }
    }
}

impl World {
    pub(super) fn low_space_due(&mut self) {
        let now_ms = self.now_ms;
        let state = &mut self.low_space;
        if !self.plan.has(Feature::LowSpace) || state.next_ms.is_some_and(|at_ms| now_ms < at_ms) {
            return;
        }
        if state.next_ms.is_none() || state.node.is_some() {
            state.next_ms = Some(now_ms + state.rng.random_range(4_000..20_000));
            return self.free_space();
        }
        let node = state.rng.random_range(0..self.nodes.len());
        let spare_bytes = SPARE_BYTES.choose(&mut state.rng).copied().unwrap_or(0);
        state.next_ms = Some(now_ms + state.rng.random_range(1_000..8_000));
        self.take_space(node, spare_bytes);
    }

    pub(in crate::sim) fn take_space(&mut self, node: usize, spare_bytes: u64) {
        self.fault(
            "volumes with low space",
            format_args!("node {node} has {spare_bytes} bytes above its reserve"),
        );
        let reserve_bytes = self.plan.disk_reserve_bytes().unwrap_or(0);
        let free_bytes = (reserve_bytes + spare_bytes).saturating_sub(1);
        self.nodes[node].disk.fill_until(free_bytes);
        self.low_space.node = Some(node);
        self.oracle.space_taken(spare_bytes, self.now_ms);
    }

    pub(in crate::sim) fn free_space(&mut self) {
        if let Some(node) = self.low_space.node.take() {
            let trace = &mut self.oracle.trace;
            trace.record(self.now_ms, format_args!("node {node} has space again"));
            self.nodes[node].disk.delete_other_files();
            self.oracle.space_freed(self.now_ms);
        }
    }
}
