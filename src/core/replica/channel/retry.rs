//! The delay of a queue message that returns again and again.
//!
//! Without it, a worker whose database is down would get and reject the same message as fast as the
//! shard can commit.

use std::collections::BTreeMap;

use super::maintenance::STEP_MESSAGES;
use super::queue::Entry;
use super::record::Place;
use super::table::Edit;
use crate::replica::since;

/// A message has this many deliveries without a delay. Changing any of these three needs a new
/// cluster version.
const IMMEDIATE_RECEIVES: u32 = 3;
const FIRST_DELAY_MS: u64 = 100;
const DELAY_MS_MAX: u64 = 30_000;

/// The messages of a queue that are in their delay, by its end and their number.
pub(super) type Retries = BTreeMap<(u64, u64), Entry>;

/// The delay after this number of deliveries, if there is one.
fn delay_ms(receives: u32) -> Option<u64> {
    let factor = 2_u64.saturating_pow(receives.checked_sub(IMMEDIATE_RECEIVES)?);
    Some(FIRST_DELAY_MS.saturating_mul(factor).min(DELAY_MS_MAX))
}

impl Edit<'_> {
    /// Like `put_back`, for a message whose delivery has failed.
    pub(super) fn retry(&mut self, mut entry: Entry) {
        let is_delayed = self.rules.has(since::RETRY_DELAYS) && !entry.is_exhausted();
        let Some(delay_ms) = delay_ms(entry.receives).filter(|_| is_delayed) else {
            return self.put_back(entry);
        };
        let at_ms = self.now_ms.saturating_add(delay_ms);
        self.write_progress(&mut entry, Place::Retrying { at_ms });
        self.queue.retries.insert((at_ms, entry.number), entry);
    }

    /// Does one step of ending the delays that are over. The messages keep their sequences.
    pub(super) fn release_retries(&mut self) {
        for _ in 0..STEP_MESSAGES {
            let first = self.queue.retries.first_entry();
            let Some(first) = first.filter(|first| first.key().0 <= self.now_ms) else {
                break;
            };
            let entry = first.remove();
            self.put_back(entry);
        }
    }

    /// Removes up to `max` messages with a sequence below `before`, and returns their number.
    pub(super) fn purge_retries(&mut self, before: u64, max: usize) -> u64 {
        let retries = &mut self.queue.retries;
        let old = retries.extract_if(.., |_, entry| entry.sequence < before);
        let entries: Vec<Entry> = old.take(max).map(|(_, entry)| entry).collect();
        for entry in &entries {
            self.remove_entry(*entry);
        }
        entries.len() as u64
    }
}
