//! Detects that a group lacks a write although it has later ones.
//!
//! The engine reports nothing if its oldest journal is missing, if a sealed journal is cut between
//! two batches, or if a wrong sequence number makes it skip a batch. So each write adds a key with
//! its number, and deletes that of the write before. A missing write leaves two such keys. The first
//! write also adds a key without a number, which stays.

use fjall::{Keyspace, OwnedWriteBatch};

use super::put;

/// Sorts after the other reserved keys, so that a search for a record passes none of the tombstones.
const PREFIX: &[u8] = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFFwrite";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WriteChain {
    /// The group is new, or only older releases have written it.
    #[default]
    Empty,
    /// Only the key without a number has been read.
    Begun,
    /// The number of the last write. It wraps around, which bounds the tombstones.
    At(u16),
    Broken,
}

impl WriteChain {
    /// Takes the next of a group's reserved keys, which must come in order.
    pub(super) fn read(self, key: &[u8]) -> Self {
        match (self, key.strip_prefix(PREFIX)) {
            (_, None) => self,
            (Self::Empty, Some([])) => Self::Begun,
            (Self::Begun, Some(&[high, low])) => Self::At(u16::from_be_bytes([high, low])),
            _ => Self::Broken,
        }
    }

    pub(super) fn is_complete(self) -> bool {
        matches!(self, Self::Empty | Self::At(_))
    }

    /// Makes `batch` the next write. A chain that is not complete stays so.
    pub(super) fn extend(self, batch: &mut OwnedWriteBatch, keyspace: &Keyspace) -> Self {
        let next = match self {
            Self::Empty => {
                put(batch, keyspace, PREFIX, &[]);
                0
            }
            Self::At(last) => {
                batch.remove(keyspace, key_of(last));
                last.wrapping_add(1)
            }
            Self::Begun | Self::Broken => return self,
        };
        put(batch, keyspace, &key_of(next), &[]);
        Self::At(next)
    }
}

fn key_of(number: u16) -> Vec<u8> {
    [PREFIX, &number.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(names: &[&str]) -> WriteChain {
        names.iter().fold(WriteChain::default(), |chain, name| {
            chain.read(&[&[0xFF; 8], name.as_bytes()].concat())
        })
    }

    #[test]
    fn the_stored_keys_are_complete_with_the_first_key_and_one_number() {
        assert!(read(&["applied"]).is_complete());
        assert_eq!(
            read(&["applied", "write", "write\x01\x02"]),
            WriteChain::At(0x0102)
        );
        assert!(!read(&["write"]).is_complete());
        assert!(!read(&["write\x01\x02"]).is_complete());
        assert!(!read(&["write", "write\x01\x00", "write\x01\x02"]).is_complete());
    }
}
