//! The memory and disk space that the nodes use.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::Failure;
use crate::common::nodes::Trio;
use crate::common::proc;

/// Memory that a session needs on all three nodes together, rounded up.
const SESSION_BYTES: u64 = 3 * 4_000;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The mean of the nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Footprint {
    /// Anonymous resident memory.
    pub memory_bytes: f64,
    /// The allocated blocks of the data directory.
    pub disk_bytes: f64,
}

impl Footprint {
    pub(crate) fn read(trio: &Trio) -> Result<Self, Failure> {
        let mut memory = 0;
        let mut disk = 0;
        for node in &trio.nodes {
            memory += proc::user_bytes(node.pid().ok_or("a node is not running")?)?;
            disk += allocated_bytes(&node.data());
        }
        let mean = |sum: u64| sum as f64 / trio.nodes.len() as f64;
        Ok(Self {
            memory_bytes: mean(memory),
            disk_bytes: mean(disk),
        })
    }

    pub(crate) fn above(self, base: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes - base.memory_bytes,
            disk_bytes: self.disk_bytes - base.disk_bytes,
        }
    }
}

/// A file that the node deletes meanwhile counts as empty.
fn allocated_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    };
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(size)
        .sum()
}

/// Fails if this machine cannot hold the sessions, before the kernel has to kill a process.
pub(crate) fn check_memory(sessions: usize) -> Result<(), Failure> {
    let available_mb = proc::bytes_in("/proc/meminfo", "MemAvailable:")? / 1_000_000;
    let needed_mb = (sessions as u64).saturating_mul(SESSION_BYTES) / 1_000_000;
    if needed_mb > available_mb {
        let problem = format!(
            "{sessions} sessions need about {needed_mb} MB of memory, and {available_mb} MB are available"
        );
        return Err(format!("{problem}; choose smaller numbers with SESSIONS").into());
    }
    Ok(())
}
