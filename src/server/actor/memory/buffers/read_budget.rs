//! Buffers for incomplete packets, and their node-wide memory budget.
//!
//! A buffer grows with the bytes received, never with the length that a header claims.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, Bytes, BytesMut};

use crate::actor::memory::buffers::scale::BufferScale;
use crate::mqtt::codec;
use crate::session::LazyBox;

/// Packets up to this size are copied out of the buffer instead of split off.
const COPY_BYTES_MAX: usize = 65_536;
/// Length of the longest fixed header, in bytes.
const HEADER_LEN_MAX: usize = 5;

/// The node-wide byte budget for incomplete packets.
#[derive(Debug)]
pub struct ReadBudget {
    max: usize,
    /// `max`, fitted to the available memory.
    fitted: AtomicUsize,
    used: AtomicUsize,
    /// The part of `used` that is in small buffers.
    small: AtomicUsize,
}

impl ReadBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            fitted: AtomicUsize::new(max),
            used: AtomicUsize::new(0),
            small: AtomicUsize::new(0),
        }
    }

    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The present limit.
    pub(crate) fn max(&self) -> usize {
        self.fitted.load(Ordering::Relaxed)
    }

    pub(crate) fn fit(&self, scale: &BufferScale) {
        self.fitted.store(scale.fit(self.max), Ordering::Relaxed);
    }

    /// Returns the use before.
    pub(crate) fn add(&self, bytes: usize) -> usize {
        self.used.fetch_add(bytes, Ordering::Relaxed)
    }

    /// Counts a buffer of this size, if it fits.
    fn take(&self, bytes: usize) -> bool {
        // Large packets that never end must not cost other clients their connections, even if the
        // limit has fallen below their size.
        let fits = self.count(bytes) <= self.max()
            || (self.is_small(bytes) && self.small.load(Ordering::Relaxed) <= self.max / 8);
        if !fits {
            self.release(bytes);
        }
        fits
    }

    fn is_small(&self, bytes: usize) -> bool {
        (1..=COPY_BYTES_MAX.min(self.max / 64)).contains(&bytes)
    }

    /// Counts a buffer of this size, and returns the use with it.
    fn count(&self, bytes: usize) -> usize {
        if self.is_small(bytes) {
            self.small.fetch_add(bytes, Ordering::Relaxed);
        }
        self.add(bytes).saturating_add(bytes)
    }

    /// Undoes `count`.
    fn release(&self, bytes: usize) {
        if self.is_small(bytes) {
            self.small.fetch_sub(bytes, Ordering::Relaxed);
        }
        self.give_back(bytes);
    }

    pub(crate) fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// One connection's incomplete packet. It owns no memory while empty.
#[derive(Debug)]
pub(crate) struct PartialPacket {
    budget: Arc<ReadBudget>,
    /// Allocated only while it holds bytes.
    buffer: LazyBox<Buffer>,
}

#[derive(Debug, Default)]
struct Buffer {
    bytes: BytesMut,
    /// Bytes charged to the budget.
    counted: usize,
}

impl PartialPacket {
    pub(crate) fn new(budget: Arc<ReadBudget>) -> Self {
        Self {
            budget,
            buffer: LazyBox::default(),
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.buffer
            .get()
            .map(|buffer| &*buffer.bytes)
            .unwrap_or_default()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    /// Bytes needed before decoding can progress. At least 1.
    pub(crate) fn missing(&self, max_packet_size: usize) -> usize {
        match codec::frame_of_any_version(self.bytes(), max_packet_size) {
            Ok(Some(frame)) => frame.total_len().saturating_sub(self.bytes().len()).max(1),
            Ok(None) => HEADER_LEN_MAX.saturating_sub(self.bytes().len()).max(1),
            Err(_) => usize::MAX,
        }
    }

    /// Appends bytes. Returns false and appends nothing if the budget is used up.
    pub(crate) fn append(&mut self, bytes: &[u8], max_packet_size: usize) -> bool {
        if bytes.is_empty() {
            return true;
        }
        let buffer = self.buffer.get_mut();
        let needed = buffer.bytes.len() + bytes.len();
        if needed > buffer.bytes.capacity() {
            let mut capacity = match codec::frame_of_any_version(&buffer.bytes, max_packet_size) {
                Ok(Some(frame)) => frame.total_len().max(needed),
                Ok(None) | Err(_) => needed,
            };
            // The sizes double up to the packet's length. So the old buffer and its copy together
            // take no more memory than the new one will, and only that one is counted.
            while capacity.div_ceil(2) >= needed && capacity > 1 {
                capacity = capacity.div_ceil(2);
            }
            self.budget.release(buffer.counted);
            if !self.budget.take(capacity) {
                self.budget.count(buffer.counted);
                return false;
            }
            buffer.counted = capacity;
            let mut larger = BytesMut::with_capacity(capacity);
            larger.extend_from_slice(&buffer.bytes);
            buffer.bytes = larger;
        }
        buffer.bytes.extend_from_slice(bytes);
        true
    }

    /// Replaces the first bytes with as many others.
    pub(crate) fn overwrite_start(&mut self, start: &[u8]) {
        if let Some(old) = self.buffer.get_mut().bytes.get_mut(..start.len()) {
            old.copy_from_slice(start);
        }
    }

    /// Removes a complete packet of this length.
    pub(crate) fn take(&mut self, len: usize) -> Bytes {
        let Buffer { bytes, counted } = self.buffer.get_mut();
        // A slice would keep the whole buffer alive as long as the packet's topic or client id.
        if len <= COPY_BYTES_MAX {
            let packet = Bytes::copy_from_slice(bytes.get(..len).unwrap_or_default());
            bytes.advance(packet.len());
            return packet;
        }
        let packet = bytes.split_to(len.min(bytes.len())).freeze();
        // Likewise, the remaining bytes must not keep the packet alive.
        *bytes = BytesMut::from(&bytes[..]);
        self.budget
            .release(std::mem::replace(counted, bytes.capacity()));
        self.budget.count(*counted);
        packet
    }

    /// Removes all bytes and releases the budget.
    pub(crate) fn take_all(&mut self) -> BytesMut {
        let Buffer { bytes, counted } = self.buffer.take();
        self.budget.release(counted);
        bytes
    }

    /// Frees the buffer if it is empty.
    pub(crate) fn free_if_empty(&mut self) {
        if self.is_empty() {
            self.take_all();
        }
    }
}

impl Drop for PartialPacket {
    fn drop(&mut self) {
        self.take_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 1 << 28;

    fn publish_of(len: usize) -> Vec<u8> {
        let mut packet = vec![0x30];
        let mut remaining = len;
        while remaining > 0x7F {
            packet.push(0x80 | u8::try_from(remaining & 0x7F).unwrap());
            remaining >>= 7;
        }
        packet.push(u8::try_from(remaining).unwrap());
        packet.resize(packet.len() + len, b'x');
        packet
    }

    #[test]
    fn a_buffer_grows_with_the_received_bytes_up_to_the_packet_size() {
        let budget = Arc::new(ReadBudget::new(MAX));
        for len in [100, 70_000, 3_000_000] {
            let packet = publish_of(len);
            let mut partial = PartialPacket::new(Arc::clone(&budget));
            let mut came = 0;
            let mut rest = &packet[..];
            while !rest.is_empty() {
                let (some, after) = rest.split_at(partial.missing(MAX).min(1000).min(rest.len()));
                assert!(partial.append(some, MAX));
                came += some.len();
                rest = after;
                assert!(
                    budget.used() <= 2 * came.max(1000),
                    "{} for {came} of {len}",
                    budget.used()
                );
                assert!(budget.used() <= packet.len(), "{} for {len}", budget.used());
            }
            assert_eq!(partial.take(packet.len()), packet);
            partial.free_if_empty();
            assert_eq!(budget.used(), 0);
        }
    }

    #[test]
    fn a_packet_as_large_as_the_budget_fits() {
        for len in [70_000, 700_000, 1 << 20] {
            let packet = publish_of(len);
            let budget = Arc::new(ReadBudget::new(packet.len()));
            let mut partial = PartialPacket::new(budget);
            assert!(packet.chunks(4096).all(|some| partial.append(some, MAX)));
        }
    }

    #[test]
    fn bytes_after_a_packet_are_kept_and_use_little_budget() {
        let budget = Arc::new(ReadBudget::new(MAX));
        let mut partial = PartialPacket::new(Arc::clone(&budget));
        let first = publish_of(1_000_000);
        let second = publish_of(10);
        assert!(partial.append(&[&first[..], &second[..5]].concat(), MAX));
        assert_eq!(partial.take(first.len()), first);
        assert_eq!(partial.bytes(), &second[..5]);
        assert!(budget.used() < 100, "{}", budget.used());
        assert!(partial.append(&second[5..], MAX));
        assert_eq!(partial.take(second.len()), second);
        drop(partial);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn small_packets_have_a_bounded_reserve_beside_large_ones() {
        let budget = Arc::new(ReadBudget::new(80_000));
        let packet = publish_of(100_000);
        let mut partials: Vec<_> = (0..20)
            .map(|_| PartialPacket::new(Arc::clone(&budget)))
            .collect();
        assert!(partials[0].append(&packet[..80_000], MAX));
        assert_eq!(
            partials[1..]
                .iter_mut()
                .map(|partial| usize::from(partial.append(&packet[..1_000], MAX)))
                .sum::<usize>(),
            10
        );
    }

    #[test]
    fn small_packets_pass_after_the_limit_has_fallen_below_the_large_ones() {
        let budget = Arc::new(ReadBudget::new(80_000));
        let packet = publish_of(100_000);
        let [mut first, mut second] = [(); 2].map(|()| PartialPacket::new(Arc::clone(&budget)));
        assert!(first.append(&packet[..50_000], MAX));
        let scale = BufferScale::new(240_000);
        scale.sample(0, 0);
        budget.fit(&scale);
        assert!(!second.append(&packet[..2_000], MAX));
        assert!(second.append(&packet[..1_000], MAX));
    }

    #[test]
    fn all_connections_share_the_budget() {
        let budget = Arc::new(ReadBudget::new(10_000));
        let packet = publish_of(100_000);
        let mut first = PartialPacket::new(Arc::clone(&budget));
        let mut second = PartialPacket::new(Arc::clone(&budget));
        assert!(first.append(&packet[..9_000], MAX));
        assert!(!second.append(&packet[..1_500], MAX));
        assert_eq!((second.is_empty(), budget.used()), (true, 9_000));
        assert!(second.append(&packet[..900], MAX));
        drop(first);
        assert!(second.append(&packet[900..1_500], MAX));
        drop(second);
        assert_eq!(budget.used(), 0);
    }
}
