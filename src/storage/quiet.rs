//! Detects when a database has become idle.
//!
//! The engine flushes a memtable when it is full, and keeps the previous one in memory until the
//! next flush. After a burst of writes, tens of MiB stay in memory until more is written. So
//! memtables are flushed when the database is idle, but rarely enough that bursty load does not
//! create many small tables.

/// A database is idle if its buffers grew by less than this between two polls.
const GROWN_BYTES: u64 = 64 * 1024;
/// Smaller buffers are not worth a table.
const WORTH_BYTES: u64 = 1024 * 1024;
/// The minimum number of polls between two flushes.
const PAUSE_LOOKS: u32 = 20;

/// Tracks the buffer size of one database across periodic polls.
#[derive(Debug, Default)]
pub(super) struct Quiet {
    /// The size at the last poll.
    buffered_bytes: u64,
    pause: u32,
}

impl Quiet {
    /// Takes the current size of the memtables, and returns whether to flush them now.
    pub(super) fn look(&mut self, buffered_bytes: u64) -> bool {
        let before = std::mem::replace(&mut self.buffered_bytes, buffered_bytes);
        // A decrease means that a memtable just filled up, so the database is not idle.
        let is_quiet = buffered_bytes.checked_sub(before).is_some_and(|grown| grown < GROWN_BYTES);
        self.pause = self.pause.saturating_sub(1);
        let is_time = is_quiet && self.pause == 0 && buffered_bytes >= WORTH_BYTES;
        if is_time {
            self.pause = PAUSE_LOOKS;
        }
        is_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_load_left_is_written_out_once_it_ended() {
        let mut quiet = Quiet::default();
        let looks = [2, 4, 1, 3, 3, 3, 3].map(|mib| quiet.look(mib * WORTH_BYTES));
        assert_eq!(looks, [false, false, false, false, true, false, false]);
    }

    #[test]
    fn little_is_left_alone_and_a_trickle_is_no_load() {
        let mut quiet = Quiet::default();
        assert!((0..10).all(|_| !quiet.look(WORTH_BYTES - 1)));
        assert!(quiet.look(WORTH_BYTES + GROWN_BYTES / 2));
    }

    #[test]
    fn bursts_do_not_make_a_table_each() {
        let mut quiet = Quiet::default();
        let mut written = 0;
        for _ in 0..u64::from(PAUSE_LOOKS) {
            // A burst, then a pause in which the flush empties the buffers.
            for mib in [0, 4, 4, 4] {
                written += u32::from(quiet.look(mib * WORTH_BYTES));
            }
        }
        assert_eq!(written, 4, "of {PAUSE_LOOKS} bursts");
    }
}
