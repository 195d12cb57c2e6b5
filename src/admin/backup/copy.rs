//! Checks a backup while it is downloaded, because a pipe cannot be read a second time.

use std::io::{self, Read, Write};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use super::error::BackupError;
use super::file::{END, HEADER_BYTES, read_header};

/// The end of the file, which its checksum does not cover.
const TAIL_BYTES: usize = SHA256_OUTPUT_LEN + END.len();
const CHUNK_BYTES: u64 = 256 * 1024;

/// Copies a backup, and returns its size. A damaged one is an error, and its copy has no end. The
/// cluster may run a later release, so items and other format versions are not checked.
pub fn copy_verified(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<u64> {
    copy(from, to).map_err(|error| match error {
        BackupError::Io(error) => error,
        other => io::Error::other(other.to_string()),
    })
}

fn copy(mut from: impl Read, mut to: impl Write) -> Result<u64, BackupError> {
    let mut held = Vec::new();
    from.by_ref().take(HEADER_BYTES).read_to_end(&mut held)?;
    match read_header(&held) {
        Err(BackupError::OtherVersion { .. }) => {
            return Ok(io::copy(&mut held.as_slice().chain(from), &mut to)?);
        }
        header => header?,
    };
    let mut digest = Context::new(&SHA256);
    let mut bytes = 0;
    while from.by_ref().take(CHUNK_BYTES).read_to_end(&mut held)? > 0 {
        let covered = held.len().saturating_sub(TAIL_BYTES);
        digest.update(&held[..covered]);
        to.write_all(&held[..covered])?;
        held.drain(..covered);
        bytes += covered as u64;
    }
    if held.strip_suffix(END).ok_or(BackupError::Incomplete)? != digest.finish().as_ref() {
        return Err(BackupError::Checksum);
    }
    to.write_all(&held)?;
    Ok(bytes + held.len() as u64)
}

#[cfg(test)]
mod tests {
    use troupemq_core::replica::backup::{Item, Shared};

    use super::super::file::{Origin, Writer};
    use super::*;

    fn backup(payload_bytes: usize) -> Vec<u8> {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut writer = Writer::new(file.reopen().unwrap(), 1).unwrap();
        let payload = Shared::Payload(vec![7; payload_bytes].into());
        writer.write(&Item::Shared(payload)).unwrap();
        writer.finish(&Origin::default()).unwrap();
        std::fs::read(file.path()).unwrap()
    }

    fn copied(mut content: &[u8]) -> io::Result<Vec<u8>> {
        let mut copy = Vec::new();
        let bytes = copy_verified(&mut content, &mut copy)?;
        assert_eq!(bytes, copy.len() as u64);
        Ok(copy)
    }

    #[test]
    fn a_backup_is_copied_wherever_its_last_chunk_ends() {
        let one_chunk = usize::try_from(HEADER_BYTES + CHUNK_BYTES).unwrap() - backup(0).len();
        for payload_bytes in (0..64).step_by(7).map(|more| one_chunk - 8 + more) {
            let content = backup(payload_bytes);
            assert!(copied(&content).unwrap() == content, "{payload_bytes}");
        }
    }

    #[test]
    fn a_cut_or_changed_backup_is_refused_unless_it_has_another_format_version() {
        let content = backup(10);
        for at in 0..content.len() {
            assert!(copied(&content[..at]).is_err(), "cut at {at}");
            let mut changed = content.clone();
            changed[at] ^= 1;
            let is_version = (16..18).contains(&at);
            assert_eq!(copied(&changed).ok(), is_version.then_some(changed), "{at}");
        }
    }
}
