//! A digest of the replicated state, to compare nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::State;
use crate::mqtt::Message;
use crate::replica::format::EventReader;
use crate::replica::message::with_payload;
use crate::replica::outbox::message_of_event_mut;
use crate::replica::queues::QueueEntry;
use crate::replica::records::{
    PayloadId, ReadError, RecordKey, decode_with_reference, encode, is_linked,
};

impl State {
    /// A digest of the replicated state, equal on all nodes at the same applied index, wherever
    /// they store their payloads.
    ///
    /// It reads every record, so use it only for checks. It depends on the record formats, so it
    /// cannot compare nodes of different versions.
    pub fn digest(&self) -> u64 {
        let mut digest = Digest::new();
        let mut payloads = BTreeMap::new();
        for (key, value) in self.records() {
            let record = (&key[..], &value[..]);
            let value = match RecordKey::decode(&key) {
                Ok(RecordKey::PayloadPart(id, _)) if !self.payloads.is_uploading(id) => continue,
                Ok(RecordKey::Entry(..)) if !is_linked(&value) => self.canonical(
                    record,
                    &mut payloads,
                    |entry: &mut QueueEntry| entry.message.as_mut(),
                    |_, _| {},
                ),
                Ok(RecordKey::Retained(_)) => {
                    self.canonical(record, &mut payloads, |message| Some(message), |_, _| {})
                }
                Ok(RecordKey::Outbox(_)) => {
                    self.canonical(record, &mut payloads, message_of_event_mut, |event, id| {
                        EventReader::default().complete(event, id)
                    })
                }
                Ok(RecordKey::RetainedCopy(of)) if self.has_copy(&of) => Ok(Vec::new()),
                Ok(_) | Err(_) => Ok(value),
            };
            digest.write(&key);
            digest.write(&value.map_err(|error| self.fail(error)).unwrap_or_default());
        }
        digest.0
    }

    /// Encodes a record with the digest of its payload in place of the payload. `payloads` holds
    /// the digests of the stored payloads seen so far. `complete` follows the read of a stored message.
    fn canonical<T: Serialize + DeserializeOwned>(
        &self,
        (key, value): (&[u8], &[u8]),
        payloads: &mut BTreeMap<PayloadId, u64>,
        message: impl Fn(&mut T) -> Option<&mut Arc<Message>>,
        complete: impl FnOnce(&mut T, PayloadId),
    ) -> Result<Vec<u8>, ReadError> {
        let (mut fields, reference) =
            decode_with_reference::<T>(key, value).map_err(|error| ReadError(error.to_string()))?;
        let id = reference.map(|reference| reference.id);
        let known = id
            .filter(|id| !id.is_message())
            .and_then(|id| payloads.get(&id).copied());
        if let (Some(id), None, Some(message)) = (id, known, message(&mut fields)) {
            *message = self.payloads.resolve(message, id, self.disk.as_ref())?;
            complete(&mut fields, id);
        }
        if let Some(message) = message(&mut fields) {
            let of_payload = known.unwrap_or_else(|| Digest::of(&message.payload));
            payloads.extend(id.map(|id| (id, of_payload)));
            *message = with_payload(message, Bytes::copy_from_slice(&of_payload.to_le_bytes()));
        }
        Ok(encode(&fields))
    }
}

/// A multiply-and-shift hash over 8-byte words. It is not collision resistant.
struct Digest(u64);

impl Digest {
    fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    fn of(bytes: &[u8]) -> u64 {
        let mut digest = Self::new();
        digest.write(bytes);
        digest.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.word(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            let mut word = [0; 8];
            word[..rest.len()].copy_from_slice(rest);
            self.word(u64::from_le_bytes(word));
        }
    }

    fn word(&mut self, word: u64) {
        let mixed = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = mixed ^ (mixed >> 29);
    }
}
