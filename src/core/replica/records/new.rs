//! Records that hold a message and are written for the first time. The store may keep them as
//! references to the log, which has the same bytes.

use smallvec::SmallVec;

/// The first byte of a summary, which is stored. No record has it as its format.
pub(crate) const SUMMARY: u8 = 0xF5;
/// The fields between the start of a value and its payload, other than the topic, rarely exceed
/// this.
const SEARCHED_BYTES: usize = 64;

/// A record that is not on disk yet.
#[derive(Debug)]
pub struct NewRecord {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub payload: Option<PayloadSpan>,
    /// What `State::load` takes in place of the value, for a state with a disk. It may be empty.
    pub summary: SmallVec<u8, 16>,
}

/// Where a value has its payload.
#[derive(Debug, Clone, Copy)]
pub struct PayloadSpan {
    pub at: usize,
    pub len: usize,
    /// The payload's address in memory, which the command that brought it normally shares.
    pub address: usize,
}

impl PayloadSpan {
    /// A shorter payload is not looked for in the log.
    pub const BYTES_MIN: usize = 16;
}

impl NewRecord {
    /// A record whose value has `payload` at or shortly after the offset `from`.
    pub(crate) fn new(key: Vec<u8>, value: Vec<u8>, payload: &[u8], from: usize) -> Self {
        let is_at = |start: &[u8; PayloadSpan::BYTES_MIN], at: usize| {
            value
                .get(at..)
                .is_some_and(|rest| rest.first_chunk() == Some(start) && rest.starts_with(payload))
        };
        let at = payload
            .first_chunk()
            .and_then(|start| (from..from + SEARCHED_BYTES).find(|at| is_at(start, *at)));
        let payload = at.map(|at| PayloadSpan {
            at,
            len: payload.len(),
            address: payload.as_ptr().addr(),
        });
        Self {
            key,
            value,
            payload,
            summary: SmallVec::new(),
        }
    }
}
