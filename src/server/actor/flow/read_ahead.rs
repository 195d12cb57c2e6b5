//! Input that was read from a rate-limited client in order to find its pings.
//!
//! A PINGREQ waits behind the client's earlier messages, so the client would close its connection
//! for lack of an answer. An unsolicited PINGRESP is no remedy, because MQTT does not provide for
//! one.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use smallvec::SmallVec;

use crate::actor::memory::buffers::read_budget::ReadBudget;
use crate::mqtt::codec;

const BYTES_MAX: usize = 16 * 1024 * 1024;
/// All connections together read ahead within one of this many parts of the read budget.
const BUDGET_PARTS: usize = 4;
/// The memory of a chunk beyond its content.
const OVERHEAD_BYTES: usize = 64;
const PINGREQ: &[u8] = &[0xC0, 0];

#[derive(Debug)]
pub(crate) struct ReadAhead {
    budget: Arc<ReadBudget>,
    chunks: VecDeque<Bytes>,
    /// Bytes charged to the budget.
    counted: usize,
    /// The incomplete fixed header at the end of the input, or the rest of the last packet's body.
    header: SmallVec<u8, 5>,
    body_bytes: usize,
    /// Pings that were found, and that the session machine has not reached.
    pub(crate) pings: usize,
    /// The result of the read that found the end of the stream.
    pub(crate) end: Option<std::io::Result<usize>>,
}

impl ReadAhead {
    /// Starts behind `buffered`, which begins at a packet.
    pub(crate) fn new(budget: Arc<ReadBudget>, buffered: &[u8]) -> Self {
        let mut ahead = Self {
            budget,
            chunks: VecDeque::new(),
            counted: 0,
            header: SmallVec::new(),
            body_bytes: 0,
            pings: 0,
            end: None,
        };
        ahead.scan(buffered);
        ahead
    }

    /// A connection may hold no more than is still free, so that some room stays for the others.
    pub(crate) fn has_room(&self) -> bool {
        self.end.is_none()
            && self.counted
                < BYTES_MAX
                    .min((self.budget.max() / BUDGET_PARTS).saturating_sub(self.budget.used()))
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.scan(bytes);
        self.budget.add(bytes.len() + OVERHEAD_BYTES);
        self.counted += bytes.len() + OVERHEAD_BYTES;
        self.chunks.push_back(Bytes::copy_from_slice(bytes));
    }

    /// Moves the oldest bytes into `buffer`, and returns their number.
    pub(crate) fn pop(&mut self, buffer: &mut [u8]) -> Option<usize> {
        let chunk = self.chunks.front_mut()?;
        let count = chunk.len().min(buffer.len());
        chunk.copy_to_slice(buffer.get_mut(..count)?);
        let freed = if chunk.is_empty() {
            self.chunks
                .pop_front()
                .map_or(0, |_| count + OVERHEAD_BYTES)
        } else {
            count
        };
        self.budget.give_back(freed);
        self.counted -= freed;
        Some(count)
    }

    fn scan(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.body_bytes.min(bytes.len());
            self.body_bytes -= skipped;
            bytes.advance(skipped);
            let Some(byte) = bytes.split_off_first() else {
                return;
            };
            self.header.push(*byte);
            self.body_bytes =
                match codec::frame_of_any_version(&self.header, codec::MAX_PACKET_SIZE) {
                    Ok(None) => continue,
                    Ok(Some(frame)) => frame.total_len() - self.header.len(),
                    // The connection ends at this packet.
                    Err(_) => usize::MAX,
                };
            self.pings += usize::from(std::mem::take(&mut self.header).as_slice() == PINGREQ);
        }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.budget.give_back(self.counted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_are_found_between_packets_however_the_input_is_split() {
        let publish = [&[0x30, 0xC8, 0x01], &PINGREQ.repeat(100)[..]].concat();
        let input = [PINGREQ, &publish, PINGREQ, &publish, PINGREQ].concat();
        for size in 1..input.len() {
            let budget = Arc::new(ReadBudget::new(1 << 20));
            let (buffered, rest) = input.split_at(size);
            let mut ahead = ReadAhead::new(Arc::clone(&budget), buffered);
            rest.chunks(size).for_each(|chunk| ahead.push(chunk));
            let mut buffer = [0; 7];
            let mut read = Vec::new();
            while let Some(count) = ahead.pop(&mut buffer) {
                read.extend_from_slice(&buffer[..count]);
            }
            assert_eq!((ahead.pings, &read[..], budget.used()), (3, rest, 0));
        }
    }

    #[test]
    fn one_connection_leaves_budget_for_the_next() {
        let budget = Arc::new(ReadBudget::new(1 << 20));
        let [mut one, next] = [(); 2].map(|()| ReadAhead::new(Arc::clone(&budget), &[]));
        while one.has_room() {
            one.push(&[0x30; 1024 - OVERHEAD_BYTES]);
        }
        assert!(next.has_room() && budget.used() == 1 << 17);
        drop(one);
        assert_eq!(budget.used(), 0);
    }
}
