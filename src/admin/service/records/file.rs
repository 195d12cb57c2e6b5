//! The file of the records: a JSON object of the entries by key.
//!
//! Its first member is named `sha256/<digest of all bytes after that member>`. Older releases take
//! it for an entry that has expired, so they can still read the file. Their own files lack it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::Entry;

const START: &str = r#"{"sha256/"#;
const EXPIRED: &str = r#"":{"version":[0,0],"keep_until_ms":0,"record":null}"#;

type Entries = BTreeMap<String, Entry>;

/// The start of the file that ends with `rest`.
fn head(rest: &[u8]) -> String {
    [START, &STANDARD.encode(digest(&SHA256, rest)), EXPIRED].concat()
}

pub(super) fn encode(entries: &Entries) -> io::Result<Vec<u8>> {
    let separator = if entries.is_empty() { "" } else { "," };
    let rest = serde_json::to_string(entries)?.replacen('{', separator, 1);
    Ok((head(rest.as_bytes()) + &rest).into_bytes())
}

fn decode(bytes: &[u8]) -> Result<Entries, String> {
    let mut entries: Entries = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let is_intact = bytes
        .split_at_checked(head(&[]).len())
        .is_some_and(|(found, rest)| found == head(rest).as_bytes());
    // No other entry has this end, so the checksum is found even if its name is damaged.
    let count = entries.len();
    entries.retain(|_, entry| entry.keep_until_ms > 0);
    if !is_intact && (entries.len() < count || bytes.starts_with(START.as_bytes())) {
        return Err("the checksum does not match".to_owned());
    }
    Ok(entries)
}

/// A ban shows in its key and in its value, so damage to one of them does not hide it.
fn has_bans(bytes: &[u8]) -> bool {
    bytes
        .windows(5)
        .any(|part| part == b"\"ban/" || part == b"\"Ban\"")
}

/// Sets a damaged file aside, unless it has the only copy of bans. The peers then send their entries.
pub(super) fn read(path: &Path, has_peers: bool) -> Result<Entries, String> {
    let failed = |error: io::Error| {
        format!(
            "cannot use {}: {error}; correct its permissions, or remove the file",
            path.display()
        )
    };
    let decoded = match std::fs::read(path) {
        Ok(bytes) => match decode(&bytes) {
            Err(error) if !has_peers && has_bans(&bytes) => {
                return Err(format!(
                    "{} is damaged ({error}), and has the only copy of bans; move the file away, and add those bans again",
                    path.display()
                ));
            }
            decoded => decoded,
        },
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Entries::new()),
        Err(error) if troupemq_storage::error::is_damage(&error) => Err(error.to_string()),
        Err(error) => return Err(failed(error)),
    };
    decoded.or_else(|error| {
        let aside = path.with_extension("json.damaged");
        std::fs::rename(path, &aside).map_err(failed)?;
        tracing::warn!(
            path = %aside.display(),
            %error,
            "set a damaged file aside; its traces and API logins, and any bans of an older release, return only if another node has them"
        );
        Ok(Entries::new())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &[u8] = br#"{"a":{"version":[5,1],"keep_until_ms":8,"record":null}}"#;

    #[test]
    fn the_only_copy_of_a_ban_is_not_set_aside() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("records.json");
        std::fs::write(&path, r#"z"ban/client/a":"#).unwrap();
        assert!(read(&path, false).unwrap_err().contains("only copy"));
        assert_eq!(read(&path, true), Ok(Entries::new()));
    }

    #[test]
    fn the_format_is_fixed_and_older_releases_can_parse_it() {
        let entries = decode(RELEASED).unwrap();
        let bytes = encode(&entries).unwrap();
        let expected = concat!(
            r#"{"sha256/8KjOPTgsTZXU23rkTFHpzb4RmfDKdBb9HMPJA6WTW0I=":"#,
            r#"{"version":[0,0],"keep_until_ms":0,"record":null},"#,
            r#""a":{"version":[5,1],"keep_until_ms":8,"record":null}}"#
        );
        assert_eq!(bytes, expected.as_bytes());
        assert_eq!(
            serde_json::from_slice::<Entries>(&bytes).unwrap()["a"],
            entries["a"]
        );
        for entries in [entries, Entries::new()] {
            assert_eq!(decode(&encode(&entries).unwrap()), Ok(entries));
        }
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let bytes = encode(&decode(RELEASED).unwrap()).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode(&damaged).is_err() && decode(&bytes[..bit / 8]).is_err(),
                "{bit}"
            );
        }
    }
}
