//! A compact form of the receivers of messages that wait for a hub.
//!
//! Wills, other outbox events and peers' messages keep coming while reads are paused. Their
//! receivers are stored once, in a table, and each message has a run-length encoded bitmap of the
//! table's rows. That is a few words if the messages have nearly the same receivers.

use std::ops::Range;
use std::sync::{Arc, Weak};

use ahash::AHashMap;
use parking_lot::Mutex;

use super::messages::{LocalTarget, LocalTargets};
use crate::cluster::random;

const WORD_BITS: usize = 64;
/// This many runs are smaller than their message, and do not count towards the limit.
const UNCOUNTED_RUNS: usize = 8;

/// Packs the receivers for one hub.
#[derive(Default)]
pub(crate) struct TargetPacker {
    /// The waiting messages own the table.
    table: Mutex<Weak<Mutex<Table>>>,
}

#[derive(Debug)]
struct Table {
    rows: Vec<LocalTarget>,
    row_of: AHashMap<LocalTarget, usize>,
    /// The memory that neither the number of messages nor that of subscriptions bounds.
    excess_bytes: usize,
    /// The hub has reached the table's first message. Later messages get a new table, so that none
    /// collects ended connections for long.
    is_reached: bool,
}

/// Consecutive words of a bitmap that have the same bits.
#[derive(Debug)]
struct Run {
    words: Range<usize>,
    bits: u64,
}

/// A message's receivers on one arbiter.
#[derive(Debug)]
pub struct PackedTargets {
    table: Arc<Mutex<Table>>,
    runs: Box<[Run]>,
}

impl TargetPacker {
    /// Returns `None` if the receivers of the waiting messages differ so much that they take more
    /// than `bytes_max` even in this form.
    pub(crate) fn pack(&self, targets: &[LocalTarget], bytes_max: usize) -> Option<PackedTargets> {
        let shared = self.current_table();
        let mut table = shared.lock();
        if table.excess_bytes > bytes_max {
            return None;
        }
        let mut rows: Vec<usize> = targets.iter().map(|target| table.row(target)).collect();
        rows.sort_unstable();
        let runs = runs_of(&rows);
        table.excess_bytes += runs.len().saturating_sub(UNCOUNTED_RUNS) * size_of::<Run>();
        drop(table);
        Some(PackedTargets {
            table: shared,
            runs,
        })
    }

    fn current_table(&self) -> Arc<Mutex<Table>> {
        let mut current = self.table.lock();
        if let Some(table) = current.upgrade().filter(|table| !table.lock().is_reached) {
            return table;
        }
        let table = Arc::new(Mutex::new(Table {
            rows: Vec::new(),
            row_of: AHashMap::with_hasher(random::hasher()),
            excess_bytes: 0,
            is_reached: false,
        }));
        *current = Arc::downgrade(&table);
        table
    }
}

impl Table {
    /// Finds or adds the target's row.
    fn row(&mut self, target: &LocalTarget) -> usize {
        if let Some(row) = self.row_of.get(target) {
            return *row;
        }
        // Each combination of a connection's subscriptions takes a row.
        let ids = target.subscription_ids.as_slice();
        if ids.len() > 1 {
            self.excess_bytes += 2 * (size_of::<LocalTarget>() + size_of_val(ids));
        }
        let row = self.rows.len();
        self.rows.push(target.clone());
        self.row_of.insert(target.clone(), row);
        row
    }
}

/// `rows` must be sorted.
fn runs_of(rows: &[usize]) -> Box<[Run]> {
    let mut runs: Vec<Run> = Vec::new();
    for in_word in rows.chunk_by(|a, b| a / WORD_BITS == b / WORD_BITS) {
        let word = in_word[0] / WORD_BITS;
        let bits = in_word
            .iter()
            .fold(0_u64, |bits, row| bits | (1_u64 << (row % WORD_BITS)));
        match runs.last_mut() {
            Some(last) if last.words.end == word && last.bits == bits => last.words.end += 1,
            _ => runs.push(Run {
                words: word..word + 1,
                bits,
            }),
        }
    }
    runs.into_boxed_slice()
}

impl PackedTargets {
    /// The size without the table.
    pub(crate) fn size_bytes(&self) -> usize {
        self.runs.len() * size_of::<Run>()
    }

    pub(crate) fn unpack(&self) -> LocalTargets {
        let mut table = self.table.lock();
        table.is_reached = true;
        let mut targets = LocalTargets::new();
        for run in &self.runs {
            let rows = run.words.start * WORD_BITS..run.words.end * WORD_BITS;
            for row in rows.filter(|row| run.bits & (1_u64 << (row % WORD_BITS)) != 0) {
                targets.push(table.rows[row].clone());
            }
        }
        targets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::{QoS, SubscriptionIds};

    fn targets(connections: impl Iterator<Item = u64>) -> Vec<LocalTarget> {
        let target = |connection| LocalTarget {
            connection,
            qos: QoS::AtMostOnce,
            retain: false,
            subscription_ids: SubscriptionIds::new(),
        };
        connections.map(target).collect()
    }

    #[test]
    fn similar_lists_take_a_few_runs_and_keep_their_own_receivers() {
        let packer = TargetPacker::default();
        let mut other_qos = targets(0..1_000);
        other_qos[999].qos = QoS::AtLeastOnce;
        let lists = [
            targets(0..1_000),
            targets((0..1_000).chain([5_000])),
            targets((0..1_000).filter(|connection| *connection != 500)),
            targets(2_000..3_000),
            targets((0..1_000).step_by(2)),
            other_qos,
        ];
        let packed = lists.each_ref().map(|list| packer.pack(list, 0).unwrap());
        for (list, packed) in lists.iter().zip(&packed) {
            assert!(packed.runs.len() <= 4, "{:?}", packed.runs);
            assert_eq!(packed.unpack().as_slice(), list.as_slice());
        }
    }

    #[test]
    fn irregular_lists_are_refused_at_the_limit_until_the_hub_reaches_them() {
        let packer = TargetPacker::default();
        let first = packer.pack(&targets(0..2_000), 0).unwrap();
        let irregular = targets((0..2_000).step_by(7));
        assert!(packer.pack(&irregular, 0).is_some());
        assert!(packer.pack(&irregular, 0).is_none());
        assert_eq!(first.unpack().len(), 2_000);
        let later = packer.pack(&irregular, 0).unwrap();
        assert_eq!(later.unpack().as_slice(), irregular.as_slice());
    }
}
