//! The key-value records in which a shard is stored: their keys, the encoding of their values, and
//! `DirtyRecords`, which tracks the changed ones.

mod codec;
mod dirty;
mod key;
mod new;
mod payload_id;
mod stored;

pub use codec::{Record, RecordError};
pub use dirty::Unwritten;
pub use key::{ChannelId, Position, QueueOwner, is_queue_entry};
pub use new::{NewRecord, PayloadSpan};
pub use payload_id::PayloadDigest;
pub use stored::{ReadError, StoredRecords};

pub(super) use codec::{
    PART_HEAD_BYTES, RecordEncoder, Reference, damaged, decode, decode_inline, decode_linked,
    decode_part, decode_versioned, decode_with_reference, encode, encode_linked, encode_part,
    encode_referring, encoded_len, is_linked, split_prefix,
};
pub(super) use dirty::DirtyRecords;
pub(super) use key::{
    AccessRecord, ChannelRecord, ConsumerRecord, CutOffRecord, RecordKey, WaitCause,
};
pub(super) use new::SUMMARY;
pub(super) use payload_id::{MESSAGE, NUMBERED, PayloadId};
pub(super) use stored::missing;
