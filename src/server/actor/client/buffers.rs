//! Per-thread buffers that a client borrows for one turn. An idle connection holds none, and a busy
//! one does not allocate.

use std::cell::RefCell;

use bytes::BytesMut;

use crate::session::Effect;

/// A turn needs two effect lists: one that is running, and one that collects new effects.
const LISTS_MAX: usize = 2;
/// Larger lists and buffers are freed. A client keeps its buffer while it has unsent bytes.
const LIST_EFFECTS_MAX: usize = 64;
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

pub(super) const READ_BUFFER_BYTES: usize = 64 * 1024;

thread_local! {
    pub(super) static READ_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BUFFER_BYTES]);
    static LISTS: RefCell<Vec<Vec<Effect>>> = const { RefCell::new(Vec::new()) };
    static OUTPUT: RefCell<Option<BytesMut>> = const { RefCell::new(None) };
}

/// Borrows an empty effect list.
pub(super) fn effects() -> Vec<Effect> {
    LISTS.with_borrow_mut(Vec::pop).unwrap_or_default()
}

pub(super) fn give_back_effects(list: Vec<Effect>) {
    LISTS.with_borrow_mut(|lists| {
        if list.is_empty() && lists.len() < LISTS_MAX && list.capacity() <= LIST_EFFECTS_MAX {
            lists.push(list);
        }
    });
}

/// Borrows an empty write buffer.
pub(super) fn output() -> BytesMut {
    OUTPUT.take().unwrap_or_default()
}

pub(super) fn give_back_output(mut buffer: BytesMut) {
    buffer.clear();
    // `capacity` would not include the part that was already written.
    if !buffer.try_reclaim(OUTPUT_BYTES_MAX + 1) {
        OUTPUT.set(Some(buffer));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;

    #[test]
    fn a_reused_buffer_keeps_its_capacity_and_is_empty() {
        give_back_output(BytesMut::from(&b"another's message"[..]));
        let lent = output();
        assert!(lent.is_empty() && lent.capacity() > 0);
        give_back_effects(vec![Effect::Close]);
        assert!(effects().is_empty());
    }

    #[test]
    fn the_buffer_of_a_large_packet_is_not_reused() {
        let mut large = BytesMut::zeroed(4 * OUTPUT_BYTES_MAX);
        large.advance(large.len() - 1);
        give_back_output(large);
        assert_eq!(output().capacity(), 0);
    }
}
