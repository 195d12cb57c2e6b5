//! The append-only log of an events-store channel, and its retention.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::command::{ChannelOutcome, Retention, Start};
use super::maintenance::STEP_MESSAGES;
use super::message::{Content, Header, StoredMessage};
use super::table::{ChannelHead, Edit};

/// A page of events ends before it exceeds this size, unless it is one event.
pub(crate) const PAGE_BYTES: u64 = 256 * 1024;
const PAGE_MESSAGES: usize = 1024;

/// The memory of an event's slot.
pub(super) const SLOT_BYTES: u64 = 16;

/// Events are removed for their age at most this often.
const AGE_INTERVAL_MS: u64 = 500;

/// The index of a store: one slot for each event from `ChannelHead::first_sequence` on.
#[derive(Debug, Default)]
pub(crate) struct Log {
    slots: VecDeque<Slot>,
    pub bytes: u64,
}

#[derive(Debug, Clone, Copy)]
struct Slot {
    at_ms: u64,
    bytes: u32,
}

impl Log {
    pub(super) fn len(&self) -> u64 {
        self.slots.len() as u64
    }

    pub(super) fn push(&mut self, at_ms: u64, bytes: u32) {
        self.slots.push_back(Slot { at_ms, bytes });
        self.bytes += u64::from(bytes);
    }

    /// The sequence of the first event to read.
    pub(crate) fn position(&self, head: &ChannelHead, start: Start, now_ms: u64) -> u64 {
        let from = |at_ms: u64| {
            head.first_sequence + self.slots.partition_point(|slot| slot.at_ms < at_ms) as u64
        };
        let sequence = match start {
            Start::New => head.next_sequence,
            Start::First => 0,
            Start::Last => head.next_sequence - 1,
            Start::Sequence(sequence) => sequence,
            Start::TimeMs(at_ms) => from(at_ms),
            Start::AgoMs(ms) => from(now_ms.saturating_sub(ms)),
        };
        sequence.max(head.first_sequence).min(head.next_sequence)
    }

    /// The first page of the stored events among `sequences`.
    pub(crate) fn page(&self, head: &ChannelHead, sequences: Range<u64>) -> Range<u64> {
        let start = sequences.start.max(head.first_sequence);
        let skipped = usize::try_from(start - head.first_sequence)
            .unwrap_or(usize::MAX)
            .min(self.slots.len());
        let mut end = start;
        let mut bytes = 0;
        for slot in self.slots.range(skipped..).take(PAGE_MESSAGES) {
            bytes += u64::from(slot.bytes);
            if end >= sequences.end || (end > start && bytes > PAGE_BYTES) {
                break;
            }
            end += 1;
        }
        start..end
    }

    /// When the oldest event is to be removed.
    pub(super) fn next_due_ms(&self, retention: Retention) -> Option<u64> {
        if self.is_over(retention) {
            return Some(0);
        }
        self.oldest_ends_ms(retention)?
            .checked_next_multiple_of(AGE_INTERVAL_MS)
    }

    /// The newest event stays, even if it alone exceeds the bytes.
    fn is_over(
        &self,
        Retention {
            messages, bytes, ..
        }: Retention,
    ) -> bool {
        (messages > 0 && self.len() > messages)
            || (bytes > 0 && self.bytes > bytes && self.len() > 1)
    }

    fn oldest_ends_ms(&self, retention: Retention) -> Option<u64> {
        let oldest = self.slots.front().filter(|_| retention.age_s > 0)?;
        Some(
            oldest
                .at_ms
                .saturating_add(retention.age_s.saturating_mul(1000)),
        )
    }
}

impl Edit<'_> {
    pub(super) fn append(&mut self, content: &Arc<Content>, at_ms: u64) -> ChannelOutcome {
        let at_ms = self
            .log
            .slots
            .back()
            .map_or(at_ms, |last| last.at_ms.max(at_ms));
        let sequence = self.take_sequence();
        self.log.push(at_ms, content.indexed_bytes());
        let header = Header {
            sequence,
            at_ms,
            ..Header::default()
        };
        self.write_message(
            sequence,
            StoredMessage {
                header,
                content: Arc::clone(content),
            },
        );
        self.trim_log();
        ChannelOutcome::Stored { sequence, at_ms }
    }

    /// Removes one step of the events that are no longer retained.
    pub(super) fn trim_log(&mut self) {
        let retention = self.head.retention;
        for _ in 0..STEP_MESSAGES {
            let is_old = self
                .log
                .oldest_ends_ms(retention)
                .is_some_and(|at_ms| at_ms <= self.now_ms);
            if !(is_old || self.head.is_deleted || self.log.is_over(retention)) {
                break;
            }
            let Some(slot) = self.log.slots.pop_front() else {
                break;
            };
            self.log.bytes -= u64::from(slot.bytes);
            self.delete_message(self.head.first_sequence);
            self.head.first_sequence += 1;
        }
        let slots = &mut self.log.slots;
        if slots.capacity() > 4 * slots.len().max(4) {
            slots.shrink_to(2 * slots.len());
        }
    }
}
