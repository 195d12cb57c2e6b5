//! The compact form of a signed token (RFC 7515 section 3.1), and its signature.
//!
//! jsonwebtoken verifies the signature. Its `decode` would read the clock, which this crate must
//! not do. Its `decode_header` fails for an unknown algorithm such as `none`, but such a text must
//! still count as a token, so that it is neither logged nor tried as a password.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use jsonwebtoken::{DecodingKey, crypto};
use serde_json::{Map, Value};

use crate::config::jwt::{Algorithm, Key, Material, algorithm_named};

/// Maximum length of a token in bytes.
pub(super) const TOKEN_LEN_MAX: usize = 16 * 1024;

/// Whether a text begins like a token, with `{"` in base64, but exceeds the limit.
pub(super) fn is_too_long(text: &[u8]) -> bool {
    text.len() > TOKEN_LEN_MAX && text.starts_with(b"eyJ")
}

/// A parsed token whose signature is not yet verified.
pub(super) struct Token {
    header: Map<String, Value>,
    /// `header.payload`, exactly as received.
    signed: Bytes,
    /// Where in `signed` the payload begins.
    payload_at: usize,
    /// In base64.
    signature: String,
}

impl Token {
    /// Returns `None` if the text is not a token.
    pub(super) fn parse(text: &Bytes) -> Option<Self> {
        if text.len() > TOKEN_LEN_MAX {
            return None;
        }
        let mut dots = text
            .iter()
            .enumerate()
            .filter(|(_, byte)| **byte == b'.')
            .map(|(at, _)| at);
        let first = dots.next()?;
        let second = dots.next()?;
        if dots.next().is_some() {
            return None;
        }
        let header = object(text.get(..first)?)?;
        let signature = str::from_utf8(text.get(second + 1..)?).ok()?.to_owned();
        URL_SAFE_NO_PAD.decode(&signature).ok()?;
        // The payload is decoded only after the signature is verified.
        let payload = text.get(first + 1..second)?;
        if payload.is_empty()
            || !payload
                .iter()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
        {
            return None;
        }
        Some(Self {
            header,
            signed: text.slice(..second),
            payload_at: first + 1,
            signature,
        })
    }

    /// Whether a key could have signed the token, by its id and algorithm. `None` if the token is
    /// unacceptable with any key.
    pub(super) fn has_key(&self, keys: &[Key], allowed: &[Algorithm]) -> Option<bool> {
        let (algorithm, id) = self.signer(allowed)?;
        Some(keys.iter().any(|key| may_fit(key, algorithm, id)))
    }

    /// Returns the claims if one of the keys signed them, with an algorithm that is allowed and
    /// matches that key.
    pub(super) fn claims(&self, keys: &[Key], allowed: &[Algorithm]) -> Option<Map<String, Value>> {
        let (algorithm, id) = self.signer(allowed)?;
        keys.iter()
            .filter(|key| may_fit(key, algorithm, id))
            .any(|key| verify(&key.material, algorithm, &self.signed, &self.signature))
            .then(|| object(self.signed.get(self.payload_at..)?))
            .flatten()
    }

    /// The algorithm and the key id in the header, if the header is acceptable.
    fn signer(&self, allowed: &[Algorithm]) -> Option<(Algorithm, Option<&str>)> {
        // RFC 7515 section 4.1.11: no critical extension is supported.
        if self.header.contains_key("crit") {
            return None;
        }
        let algorithm = algorithm_named(self.header.get("alg")?.as_str()?)
            .filter(|algorithm| allowed.contains(algorithm))?;
        let id = match self.header.get("kid") {
            None => None,
            Some(id) => Some(id.as_str()?),
        };
        Some((algorithm, id))
    }
}

fn may_fit(key: &Key, algorithm: Algorithm, id: Option<&str>) -> bool {
    key.serves(algorithm)
        && id
            .zip(key.id.as_deref())
            .is_none_or(|(asked, own)| asked == own)
}

fn object(text: &[u8]) -> Option<Map<String, Value>> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

fn verify(key: &Material, algorithm: Algorithm, signed: &[u8], signature: &str) -> bool {
    let key = match key {
        Material::Secret(secret) => DecodingKey::from_secret(secret),
        Material::Rsa { n, e } => Ok(DecodingKey::from_rsa_raw_components(n, e)),
        Material::P256(point) | Material::P384(point) => Ok(DecodingKey::from_ec_der(point)),
        Material::Ed25519(key) => Ok(DecodingKey::from_ed_der(key)),
    };
    key.and_then(|key| crypto::verify(signature, signed, &key, algorithm))
        .unwrap_or(false)
}
