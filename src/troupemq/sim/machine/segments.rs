//! The segments of a simulated disk: which records have their message in which segment, and which
//! of them are damaged.
//!
//! A damaged record keeps its true value, which stands for the checksum that a real store verifies
//! a copy with.

use std::cell::Cell;
use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::storage::StorageError;
use crate::storage::repair::DamagedKeys;
use crate::storage::state::NewRecord;

/// Far smaller than a real segment, so that a short run has many.
const SEGMENT_BYTES: u64 = 32 * 1024;

thread_local! {
    static IS_INSPECTING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a check of the simulator, which sees the true values and reports no damage to the node.
pub(crate) fn inspecting<R>(check: impl FnOnce() -> R) -> R {
    let before = IS_INSPECTING.replace(true);
    let result = check();
    IS_INSPECTING.set(before);
    result
}

/// How much of a group one fault damages.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    Record,
    Segment,
    All,
}

struct Placed {
    segment: u64,
    /// A power loss can bring back an older record with this key, which is not this one.
    value: Vec<u8>,
    summary: Vec<u8>,
    is_damaged: bool,
    /// The log entry that has the message.
    log_index: u64,
}

/// The segments of one group.
#[derive(Default)]
pub(crate) struct Segments {
    placed: BTreeMap<Vec<u8>, Placed>,
    written_bytes: u64,
    /// What the running process has found.
    pub found: std::sync::Arc<DamagedKeys>,
    pub repaired: u64,
}

impl Segments {
    pub(crate) fn add(&mut self, record: &NewRecord) {
        self.placed.remove(&record.key);
        if let Some(copy) = &record.copy {
            let segment = self.written_bytes / SEGMENT_BYTES;
            let value = record.value.clone();
            let summary = record.summary.to_vec();
            self.written_bytes += value.len() as u64;
            self.placed.insert(
                record.key.clone(),
                Placed {
                    segment,
                    value,
                    summary,
                    is_damaged: false,
                    log_index: copy.index,
                },
            );
        }
    }

    /// Forgets the records that `is_stored` denies.
    pub(crate) fn retain(&mut self, is_stored: impl Fn(&[u8], &[u8]) -> bool) {
        self.placed
            .retain(|key, placed| is_stored(key, &placed.value));
    }

    /// Damages only messages from the log entries up to `through`. Returns how many.
    pub(crate) fn damage(&mut self, rng: &mut StdRng, extent: Extent, through: u64) -> u64 {
        let held: Vec<&mut Placed> = self
            .placed
            .values_mut()
            .filter(|placed| placed.log_index <= through)
            .collect();
        if held.is_empty() {
            return 0;
        }
        let chosen = rng.random_range(0..held.len());
        let segment = held[chosen].segment;
        let hit = held
            .into_iter()
            .enumerate()
            .filter(|(at, placed)| match extent {
                Extent::Record => *at == chosen,
                Extent::Segment => placed.segment == segment,
                Extent::All => true,
            });
        hit.map(|(_, placed)| u64::from(!std::mem::replace(&mut placed.is_damaged, true)))
            .sum()
    }

    pub(crate) fn has_damage(&self) -> bool {
        self.placed.values().any(|placed| placed.is_damaged)
    }

    fn of(&self, key: &[u8], value: &[u8]) -> Option<&Placed> {
        self.placed.get(key).filter(|placed| placed.value == value)
    }

    pub(crate) fn summary(&self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        self.of(key, value)
            .map(|placed| placed.summary.clone())
            .filter(|summary| !summary.is_empty())
    }

    /// Fails for a damaged record, which the process then knows.
    pub(crate) fn verify(&self, key: &[u8], value: &[u8]) -> Result<(), StorageError> {
        let Some(placed) = self
            .of(key, value)
            .filter(|placed| placed.is_damaged && !IS_INSPECTING.get())
        else {
            return Ok(());
        };
        self.found.add(key);
        let file = format!("segment {}", placed.segment).into();
        let what = "the checksum does not match".to_owned();
        Err(StorageError::Damaged {
            file,
            offset: format!("key {}", key.escape_ascii()),
            what,
        }
        .repairable())
    }

    /// Returns whether the copy is the record's true value.
    pub(crate) fn repair(&mut self, key: &[u8], copy: &[u8]) -> bool {
        let Some(placed) = self
            .placed
            .get_mut(key)
            .filter(|placed| placed.value == copy)
        else {
            return false;
        };
        self.repaired += u64::from(std::mem::take(&mut placed.is_damaged));
        true
    }
}
