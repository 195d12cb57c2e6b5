//! Recognises the messages among a snapshot's records, so that the receiver stores them as `write`
//! does.

use smallvec::SmallVec;

use crate::replica::channel::summary_of_record;
use crate::replica::queues::{Slot, decode_entry};
use crate::replica::records::{ChannelRecord, RecordKey, decode_part, is_linked};

/// How a record with a message is stored.
#[derive(Debug, PartialEq, Eq)]
pub struct MessageLayout {
    /// The bytes at the start of the value that stay in the state's own records.
    pub head_bytes: usize,
    /// See `NewRecord::summary`.
    pub summary: SmallVec<u8, 16>,
}

impl MessageLayout {
    /// `None` unless the record is a queue entry, a part of a payload or a channel's message.
    /// `State::load` reports a malformed one.
    pub fn of(key: &[u8], value: &[u8]) -> Option<Self> {
        let parsed = RecordKey::decode(key).ok()?;
        let (head_bytes, summary) = if matches!(parsed, RecordKey::Entry(..)) && is_linked(value) {
            (value.len(), SmallVec::new())
        } else if let RecordKey::Entry(..) = parsed {
            match decode_entry(key, value).ok()? {
                (entry, None) if entry.message.is_some() => {
                    (0, Slot::stub_of(&entry, entry.size_bytes()).summary())
                }
                _ => (value.len(), SmallVec::new()),
            }
        } else if let RecordKey::PayloadPart(..) = parsed {
            (
                value.len() - decode_part(key, value).ok()?.1.len(),
                SmallVec::new(),
            )
        } else if let RecordKey::Channel(ChannelRecord::Message(..)) = parsed {
            (0, summary_of_record(key, value)?)
        } else {
            return None;
        };
        Some(Self {
            head_bytes,
            summary,
        })
    }
}
