//! Cursors. A cursor holds the last key of a page, so it is valid on every node, does not expire,
//! and costs the server nothing. An item that exists during a whole listing is returned once.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytestring::ByteString;

use crate::rest::ApiError;

/// Keys can be too long for a URL. A cursor then holds this many bytes, and a digest of the whole.
const KEY_BYTES_MAX: usize = 1280;
const DIGEST_BYTES: usize = 8;

type Digest = [u8; DIGEST_BYTES];

/// The position after an item of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The key, or its start.
    start: String,
    /// Of the whole key.
    digest: Digest,
}

fn digest_of(key: &str) -> Digest {
    digest(&SHA256, key.as_bytes())
        .as_ref()
        .first_chunk()
        .copied()
        .unwrap_or_default()
}

impl Cursor {
    pub fn after(key: &str) -> Self {
        Self {
            start: key
                .get(..key.floor_char_boundary(KEY_BYTES_MAX))
                .unwrap_or_default()
                .to_owned(),
            digest: digest_of(key),
        }
    }

    pub(crate) fn after_number(number: u64) -> Self {
        Self::after(&number.to_string())
    }

    /// The key. If it was cut, `candidates` must return the list's keys that begin with the given
    /// text, and the cursor is valid only while its item exists.
    pub fn key(
        &self,
        candidates: impl FnOnce(&str) -> Vec<ByteString>,
    ) -> Result<ByteString, ApiError> {
        if digest_of(&self.start) == self.digest {
            return Ok(self.start.as_str().into());
        }
        candidates(&self.start)
            .into_iter()
            .find(|key| digest_of(key) == self.digest)
            .ok_or_else(ApiError::cursor_gone)
    }

    /// The number of a cursor from [`Self::after_number`], or 0 without a cursor.
    pub(crate) fn number(cursor: Option<&Self>) -> Result<u64, ApiError> {
        cursor.map_or(Ok(0), |cursor| {
            cursor
                .start
                .parse()
                .map_err(|_| ApiError::invalid_query("cursor", "it belongs to another list"))
        })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode([&self.digest, self.start.as_bytes()].concat()))
    }
}

impl FromStr for Cursor {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Self, ApiError> {
        let parse = || {
            let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (digest, start) = bytes.split_first_chunk::<DIGEST_BYTES>()?;
            let start = str::from_utf8(start).ok()?;
            let may_be_cut = (KEY_BYTES_MAX - 3..=KEY_BYTES_MAX).contains(&start.len());
            (may_be_cut || digest_of(start) == *digest).then(|| Self {
                start: start.to_owned(),
                digest: *digest,
            })
        };
        parse().ok_or_else(|| {
            ApiError::invalid_query("cursor", "use the value from '_links.next' unchanged")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(key: &str) -> Cursor {
        let text = Cursor::after(key).to_string();
        assert!(
            text.len() < 1800
                && text
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)),
            "{text}"
        );
        text.parse().unwrap()
    }

    #[test]
    fn a_short_key_needs_no_lookup() {
        assert_eq!(sent("a/b é?").key(|_| Vec::new()).unwrap(), "a/b é?");
        assert_eq!(Cursor::number(Some(&sent("17"))), Ok(17));
        assert!(
            ["", "garbage", "AAAAAAAAAAAAAAAA", "%%"]
                .into_iter()
                .all(|text| text.parse::<Cursor>().is_err())
        );
    }

    #[test]
    fn a_long_key_is_found_again_while_it_exists() {
        let [one, other] = ["1", "2"].map(|end| ByteString::from("€".repeat(20_000) + end));
        assert_eq!(
            sent(&other)
                .key(|_| vec![one.clone(), other.clone()])
                .unwrap(),
            other
        );
        assert_eq!(
            sent(&other).key(|_| vec![one.clone()]),
            Err(ApiError::cursor_gone())
        );
    }
}
