//! Key derivation and record decryption for the AEAD cipher suites of TLS 1.2 and 1.3.

use aws_lc_rs::aead::{
    self, AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce,
    UnboundKey,
};
use aws_lc_rs::hmac::{self, HMAC_SHA256, HMAC_SHA384};

use super::key_log::{KeyLog, Label, Random};
use super::{Failure, Header};

#[derive(Debug, Clone, Copy)]
struct Suite {
    aead: &'static aead::Algorithm,
    hash: hmac::Algorithm,
}

/// Decrypts the records of one direction, in order.
#[derive(Debug)]
pub(super) struct Cipher {
    suite: Suite,
    key: LessSafeKey,
    iv: Vec<u8>,
    sequence: u64,
    /// In TLS 1.3, the secret that follows the handshake or the next KeyUpdate.
    next_secret: Option<hmac::Key>,
}

impl Cipher {
    /// Returns the client's cipher and the server's.
    pub(super) fn pair(
        suite_id: u16,
        client: Random,
        server: Random,
        keys: &KeyLog,
    ) -> Result<[Self; 2], Failure> {
        // TLS 1.3, and TLS 1.2 with the key exchanges RSA, DHE, ECDHE and PSK.
        let (aead, hash) = match suite_id {
            0x1301 | 0x009C | 0x009E | 0x00A8 | 0x00AA | 0x00AC | 0xC02B | 0xC02F => {
                (&AES_128_GCM, HMAC_SHA256)
            }
            0x1302 | 0x009D | 0x009F | 0x00A9 | 0x00AB | 0x00AD | 0xC02C | 0xC030 => {
                (&AES_256_GCM, HMAC_SHA384)
            }
            0x1303 | 0xCCA8..=0xCCAE => (&CHACHA20_POLY1305, HMAC_SHA256),
            _ => return Err(Failure::Suite(suite_id)),
        };
        let suite = Suite { aead, hash };
        let secret = |label| {
            keys.secret(label, client)
                .map(|secret| hmac::Key::new(hash, &secret))
        };
        let pair = if suite_id >> 8 == 0x13 {
            [
                (Label::ClientHandshake, Label::ClientTraffic),
                (Label::ServerHandshake, Label::ServerTraffic),
            ]
            .map(|(handshake, traffic)| Self::tls13(suite, &secret(handshake)?, secret(traffic)?))
        } else {
            [0, 1].map(|index| Self::tls12(suite, &secret(Label::Master)?, [server, client], index))
        };
        let [Some(client), Some(server)] = pair else {
            return Err(Failure::NoSecret);
        };
        Ok([client, server])
    }

    pub(super) fn is_tls13(&self) -> bool {
        self.next_secret.is_some()
    }

    /// Returns the content type and the plaintext, if the record is authentic.
    pub(super) fn decrypt(&mut self, header: Header, body: &[u8]) -> Option<(u8, Vec<u8>)> {
        if !self.is_tls13() {
            // AES-GCM sends the last 8 bytes of the nonce (RFC 5288), and ChaCha20 sends none (RFC
            // 7905).
            let (explicit, body) = body.split_at_checked(NONCE_LEN - self.iv.len())?;
            let len = u16::try_from(body.len().checked_sub(self.suite.aead.tag_len())?).ok()?;
            let aad = [
                &self.sequence.to_be_bytes()[..],
                &header[..3],
                &len.to_be_bytes(),
            ]
            .concat();
            return Some((header[0], self.open(explicit, &aad, body)?));
        }
        // The tag shows when the sender has changed its key, so the handshake messages need no
        // parsing.
        let mut plain = self.open(&[], &header, body).or_else(|| {
            let secret = self.next_secret.as_ref()?;
            let hash = self.suite.hash;
            let updated =
                expand_label(secret, "traffic upd", hash.digest_algorithm().output_len())?;
            *self = Self::tls13(self.suite, secret, hmac::Key::new(hash, &updated))?;
            self.open(&[], &header, body)
        })?;
        plain.truncate(plain.iter().rposition(|byte| *byte != 0)? + 1);
        Some((plain.pop()?, plain))
    }

    fn open(&mut self, explicit_nonce: &[u8], aad: &[u8], body: &[u8]) -> Option<Vec<u8>> {
        let mut nonce = [&self.iv, explicit_nonce].concat();
        if explicit_nonce.is_empty() {
            nonce
                .iter_mut()
                .rev()
                .zip(self.sequence.to_le_bytes())
                .for_each(|(byte, mask)| *byte ^= mask);
        }
        let mut plain = body.to_vec();
        let len = self
            .key
            .open_in_place(
                Nonce::try_assume_unique_for_key(&nonce).ok()?,
                Aad::from(aad),
                &mut plain,
            )
            .ok()?
            .len();
        plain.truncate(len);
        self.sequence += 1;
        Some(plain)
    }

    /// RFC 8446, 7.3.
    fn tls13(suite: Suite, secret: &hmac::Key, next_secret: hmac::Key) -> Option<Self> {
        let key = expand_label(secret, "key", suite.aead.key_len())?;
        Self::new(
            suite,
            &key,
            expand_label(secret, "iv", NONCE_LEN)?,
            Some(next_secret),
        )
    }

    /// RFC 5246, 5 and 6.3. `index` is 0 for the client and 1 for the server.
    fn tls12(suite: Suite, master: &hmac::Key, randoms: [Random; 2], index: usize) -> Option<Self> {
        let key_len = suite.aead.key_len();
        let iv_len = if *suite.aead == CHACHA20_POLY1305 {
            NONCE_LEN
        } else {
            4
        };
        let seed = [b"key expansion", randoms.as_flattened()].concat();
        let mut block = Vec::new();
        let mut chain = hmac::sign(master, &seed);
        while block.len() < 2 * (key_len + iv_len) {
            block.extend_from_slice(hmac::sign(master, &[chain.as_ref(), &seed].concat()).as_ref());
            chain = hmac::sign(master, chain.as_ref());
        }
        let (keys, ivs) = block.split_at(2 * key_len);
        Self::new(
            suite,
            keys.chunks(key_len).nth(index)?,
            ivs.chunks(iv_len).nth(index)?.to_vec(),
            None,
        )
    }

    fn new(suite: Suite, key: &[u8], iv: Vec<u8>, next_secret: Option<hmac::Key>) -> Option<Self> {
        Some(Self {
            suite,
            key: LessSafeKey::new(UnboundKey::new(suite.aead, key).ok()?),
            iv,
            sequence: 0,
            next_secret,
        })
    }
}

/// HKDF-Expand-Label with an empty context (RFC 8446, 7.1), for at most one block of output.
fn expand_label(secret: &hmac::Key, label: &str, len: usize) -> Option<Vec<u8>> {
    let lengths = [
        0,
        u8::try_from(len).ok()?,
        u8::try_from(6 + label.len()).ok()?,
    ];
    let input = [&lengths[..], b"tls13 ", label.as_bytes(), &[0, 1]].concat();
    hmac::sign(secret, &input)
        .as_ref()
        .get(..len)
        .map(<[u8]>::to_vec)
}
