//! Copies a packet out of a read buffer, so that its topic and payload do not keep the buffer in
//! memory.

use bytes::Bytes;

/// Like `Bytes::copy_from_slice`, which allocates a reference count when the copy is first sliced.
/// A small packet shares one allocation with its count instead.
///
/// With the count, each array fills an allocator size class. Its unused bytes are fewer than the 32
/// that a separate count takes.
pub fn copy_packet(packet: &[u8]) -> Bytes {
    match packet.len() {
        0..=24 => in_array::<24>(packet),
        25..=56 => in_array::<56>(packet),
        57..=88 => in_array::<88>(packet),
        89..=120 => in_array::<120>(packet),
        121..=152 => in_array::<152>(packet),
        153..=184 => in_array::<184>(packet),
        185..=216 => in_array::<216>(packet),
        217..=248 => in_array::<248>(packet),
        _ => Bytes::copy_from_slice(packet),
    }
}

fn in_array<const N: usize>(packet: &[u8]) -> Bytes {
    let mut array = [0_u8; N];
    array[..packet.len()].copy_from_slice(packet);
    let mut copy = Bytes::from_owner(array);
    copy.truncate(packet.len());
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_any_length_is_equal_and_outside_the_read_buffer() {
        let buffer: Vec<u8> = (1..=255).cycle().take(300).collect();
        for len in 0..=buffer.len() {
            let copy = copy_packet(&buffer[..len]);
            assert_eq!(copy, buffer[..len]);
            assert!(!buffer.as_ptr_range().contains(&copy.as_ptr()));
        }
    }
}
