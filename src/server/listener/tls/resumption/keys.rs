//! The rotating keys that encrypt session tickets.
//!
//! A ticket is the id of its key, a nonce, and the session encrypted with ChaCha20-Poly1305. Nodes
//! send each other a sequence of ids, each followed by its key. An id is the key's time of creation
//! in Unix milliseconds and a random number, both with 64 bits and big-endian.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use parking_lot::Mutex;

/// A key is accepted for this long. It encrypts new tickets for half of that time, as in rustls.
pub(super) const LIFETIME_S: u32 = 12 * 60 * 60;
const LIFETIME_MS: u64 = LIFETIME_S as u64 * 1000;
const ROTATION_MS: u64 = LIFETIME_MS / 2;
/// Each start of a node adds a key. Beyond this number, the oldest are dropped.
const KEYS_MAX: usize = 1024;

type Key = [u8; 32];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct KeyId {
    created_ms: u64,
    number: u64,
}

impl KeyId {
    fn encode(self) -> Vec<u8> {
        [self.created_ms, self.number]
            .map(u64::to_be_bytes)
            .concat()
    }

    /// Also returns the bytes after the id.
    fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (created_ms, rest) = bytes.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let id = Self {
            created_ms: u64::from_be_bytes(*created_ms),
            number: u64::from_be_bytes(*number),
        };
        Some((id, rest))
    }

    /// A time in the future counts too, so that a wrong clock cannot make a key permanent.
    fn age_ms(self, now_ms: u64) -> u64 {
        now_ms.abs_diff(self.created_ms)
    }
}

#[derive(Default)]
pub(crate) struct TicketKeys(Mutex<State>);

#[derive(Default)]
struct State {
    /// The key for new tickets.
    own: Option<(KeyId, Key)>,
    accepted: BTreeMap<KeyId, Key>,
}

impl fmt::Debug for TicketKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TicketKeys").finish_non_exhaustive()
    }
}

impl TicketKeys {
    /// The ticket can be decrypted only with the same `context`.
    pub(super) fn encrypt(&self, session: &[u8], context: &str, now_ms: u64) -> Option<Vec<u8>> {
        let (id, key) = self.0.lock().rotate(now_ms);
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut sealed = session.to_vec();
        cipher(&key)?
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(context),
                &mut sealed,
            )
            .ok()?;
        Some([id.encode().as_slice(), &nonce, &sealed].concat())
    }

    pub(super) fn decrypt(&self, ticket: &[u8], context: &str, now_ms: u64) -> Option<Vec<u8>> {
        let (id, rest) = KeyId::decode(ticket).filter(|(id, _)| id.age_ms(now_ms) < LIFETIME_MS)?;
        let (nonce, sealed) = rest.split_first_chunk()?;
        let key = *self.0.lock().accepted.get(&id)?;
        let mut session = sealed.to_vec();
        let len = cipher(&key)?
            .open_in_place(
                Nonce::assume_unique_for_key(*nonce),
                Aad::from(context),
                &mut session,
            )
            .ok()?
            .len();
        session.truncate(len);
        Some(session)
    }

    /// Encodes all keys for a peer, including the one that the next ticket will use.
    pub(super) fn export(&self, now_ms: u64) -> Vec<u8> {
        let mut state = self.0.lock();
        state.rotate(now_ms);
        state.prune(now_ms);
        let mut bytes = Vec::new();
        for (id, key) in &state.accepted {
            bytes.extend(id.encode());
            bytes.extend(key);
        }
        bytes
    }

    /// Accepts the keys that a peer has exported.
    pub(super) fn import(&self, mut bytes: &[u8], now_ms: u64) {
        let mut state = self.0.lock();
        while let Some((id, rest)) = KeyId::decode(bytes)
            && let Some((key, rest)) = rest.split_first_chunk()
        {
            state.accepted.entry(id).or_insert(*key);
            bytes = rest;
        }
        state.prune(now_ms);
    }
}

impl State {
    /// Returns the key for new tickets, after replacing it if it is due.
    fn rotate(&mut self, now_ms: u64) -> (KeyId, Key) {
        if let Some((id, key)) = self.own
            && id.age_ms(now_ms) < ROTATION_MS
            && self.accepted.contains_key(&id)
        {
            return (id, key);
        }
        let id = KeyId {
            created_ms: now_ms,
            number: rand::random(),
        };
        let key = rand::random();
        self.accepted.insert(id, key);
        self.prune(now_ms);
        *self.own.insert((id, key))
    }

    fn prune(&mut self, now_ms: u64) {
        self.accepted
            .retain(|id, _| id.age_ms(now_ms) < LIFETIME_MS);
        while self.accepted.len() > KEYS_MAX {
            self.accepted.pop_first();
        }
    }
}

fn cipher(key: &Key) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, key)
        .ok()
        .map(LessSafeKey::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY_LEN: usize = 48;

    #[test]
    fn a_key_is_rotated_and_later_forgotten_by_all_nodes() {
        let [issuer, peer] = <[TicketKeys; 2]>::default();
        let exported = issuer.export(0);
        let last = issuer.encrypt(b"s", "", ROTATION_MS - 1).unwrap();
        let next = issuer.encrypt(b"s", "", ROTATION_MS).unwrap();
        peer.import(&exported, 0);
        assert_eq!(peer.decrypt(&next, "", ROTATION_MS), None);
        for keys in [issuer, peer] {
            assert_eq!(keys.decrypt(&last, "", LIFETIME_MS - 1).unwrap(), b"s");
            assert_eq!(keys.decrypt(&last, "", LIFETIME_MS), None);
            keys.import(&exported, LIFETIME_MS);
            assert_eq!(keys.decrypt(&last, "", 0), None);
        }
    }

    #[test]
    fn a_changed_or_truncated_ticket_is_refused() {
        let keys = TicketKeys::default();
        let ticket = keys.encrypt(b"session", "a", 0).unwrap();
        assert_eq!(keys.decrypt(&ticket, "b", 0), None);
        for at in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[at] ^= 1;
            assert_eq!(keys.decrypt(&changed, "a", 0), None);
            assert_eq!(keys.decrypt(&ticket[..at], "a", 0), None);
        }
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let keys = TicketKeys::default();
        keys.export(0);
        let restarts: Vec<u8> = (0..KEYS_MAX)
            .flat_map(|_| TicketKeys::default().export(1))
            .collect();
        keys.import(&restarts, 1);
        let ticket = keys.encrypt(b"s", "", 2).unwrap();
        assert_eq!(keys.export(2).len(), KEYS_MAX * ENTRY_LEN);
        assert!(keys.decrypt(&ticket, "", 2).is_some());
    }

    #[test]
    fn keys_and_tickets_keep_their_encoding() {
        let id: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 9];
        let entry = [id, &[7; 32]].concat();
        let keys = TicketKeys::default();
        keys.import(&entry, 6);
        assert_eq!(keys.export(6)[..ENTRY_LEN], entry);
        let sealed = b"\x98\x62\x9c\xcd\x1f\x8d\x9b\x5d\xa4\xcc\x11\x70\xf4\x6f\x18\xae\x31";
        let ticket = [id, &[3; 12], sealed].concat();
        assert_eq!(keys.decrypt(&ticket, "a", 6).unwrap(), b"s");
    }
}
