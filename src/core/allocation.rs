//! The memory that the allocator takes for a string or buffer.

/// The reference count of a shared string.
const COUNT_BYTES: u64 = 32;

/// The size class of an allocation. jemalloc has four for each doubling, at least 16 bytes apart.
pub(crate) fn allocated(len: usize) -> u64 {
    let len = len as u64;
    len.next_multiple_of((len.next_power_of_two() / 8).max(16))
}

/// A `ByteString` or `Bytes` that has been cloned, which allocates its reference count.
pub(crate) fn shared(len: usize) -> u64 {
    if len == 0 {
        0
    } else {
        allocated(len) + COUNT_BYTES
    }
}
