//! Payloads: a label that names the message, then optional padding that differs per message.

use std::sync::LazyLock;

use bytes::Bytes;
use rand::RngExt;
use rand::rngs::StdRng;

/// Starts each block of padding, so that padding can be found on a disk.
const MARKER: &str = "<padding>";
const BLOCK_BYTES: usize = 64;
/// Above the size from which a payload travels in parts.
const PADDING_BYTES_MAX: usize = 1_200_000;
/// The number of different positions in `BLOCKS` at which padding starts.
const STARTS: usize = 4_096;

/// Numbered blocks, so that a shifted or exchanged part is noticed.
static BLOCKS: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let digits = BLOCK_BYTES - MARKER.len();
    let blocks = (0..=STARTS + PADDING_BYTES_MAX / BLOCK_BYTES)
        .map(|number| format!("{MARKER}{number:0digits$}"));
    blocks.collect::<String>().into_bytes()
});

/// Draws the padding length of a large payload.
pub(crate) fn large_padding_bytes(rng: &mut StdRng) -> usize {
    match rng.random_range(0..20) {
        0..8 => rng.random_range(2 * BLOCK_BYTES..4_000),
        8..16 => rng.random_range(4_000..40_000),
        16..19 => rng.random_range(40_000..300_000),
        _ => rng.random_range(1_000_000..=PADDING_BYTES_MAX),
    }
}

/// Draws the padding length of a file. Half of them travel in parts.
pub(crate) fn file_padding_bytes(rng: &mut StdRng) -> usize {
    if rng.random() {
        rng.random_range(1_100_000..=PADDING_BYTES_MAX)
    } else {
        rng.random_range(100_000..600_000)
    }
}

pub(crate) fn padding(message: usize, bytes: usize) -> &'static [u8] {
    &BLOCKS[message % STARTS * BLOCK_BYTES..][..bytes]
}

pub(crate) fn encode(message: usize, padding_bytes: usize) -> Bytes {
    [
        format!("m{message}").as_bytes(),
        padding(message, padding_bytes),
    ]
    .concat()
    .into()
}

/// Splits a payload into its label and its padding. Wills and events are all label.
pub(crate) fn split(payload: &[u8]) -> (String, &[u8]) {
    let label_bytes = match payload {
        [b'm', rest @ ..] => 1 + rest.iter().take_while(|byte| byte.is_ascii_digit()).count(),
        _ => payload.len(),
    };
    let (label, padding) = payload.split_at(label_bytes);
    (String::from_utf8_lossy(label).into_owned(), padding)
}

/// The number of the message that has this payload.
pub(crate) fn message_of(payload: &[u8]) -> Option<usize> {
    split(payload).0.strip_prefix('m')?.parse().ok()
}

pub(crate) fn contains_padding(bytes: &[u8]) -> bool {
    bytes
        .windows(MARKER.len())
        .any(|window| window == MARKER.as_bytes())
}
