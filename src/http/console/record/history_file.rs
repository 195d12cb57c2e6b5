//! The file that keeps a node's own timeline entries and loss counts across a stop of all nodes.
//!
//! Its first line has a magic word, the format version and the CRC-32 of the rest, which is JSON.
//! Its modification time says when the node last ran. The file is only informative, so no error
//! here stops the node.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use troupemq_core::replica::{Incarnation, NodeId};

use super::timeline::Failover;
use super::undelivered::UndeliveredReason;
use troupemq_admin::service::replace_file;

const MAGIC: &str = "troupemq-console-history";
const VERSION: u32 = 1;
/// The oldest failovers are left out to stay within this size.
const BYTES_MAX: usize = 256 * 1024;

/// The JSON of this type is a data format. A later release may add fields that have a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct History {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// Whether the node wrote this while it shut down.
    pub has_stopped: bool,
    /// Oldest first.
    pub failovers: Vec<Failover>,
    /// Without examples, so that the file holds no payloads.
    pub local_losses: Vec<UndeliveredReason>,
    pub replicated_losses: Vec<UndeliveredReason>,
}

/// All methods block on the disk.
#[derive(Debug, Clone)]
pub(super) struct HistoryFile(PathBuf);

impl HistoryFile {
    pub(super) fn new(data: &Path) -> Self {
        Self(data.join("admin").join("console-history"))
    }

    /// Returns the history and when the node last ran, in Unix ms. Logs why a file is unusable.
    pub(super) fn load(&self) -> Option<(History, u64)> {
        let read = || {
            let file = File::open(&self.0)?;
            let mut bytes = Vec::new();
            let modified = file
                .metadata()?
                .modified()?
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default();
            file.take(BYTES_MAX as u64).read_to_end(&mut bytes)?;
            io::Result::Ok((
                decode(&bytes).map_err(io::Error::other)?,
                u64::try_from(modified.as_millis()).unwrap_or(u64::MAX),
            ))
        };
        let loaded = read();
        if let Some(error) = loaded
            .as_ref()
            .err()
            .filter(|error| error.kind() != io::ErrorKind::NotFound)
        {
            tracing::warn!(
                file = %self.0.display(),
                %error,
                "cannot read the console's history; starting a new one"
            );
        }
        loaded.ok()
    }

    /// Replaces the file atomically.
    pub(super) fn save(&self, history: History) -> io::Result<()> {
        replace_file(&self.0, &encode(history)?)
    }

    /// Records that the node still runs. It does not flush, so an idle node causes no fsync.
    pub(super) fn touch(&self, now_ms: u64) -> io::Result<()> {
        File::options()
            .write(true)
            .open(&self.0)?
            .set_modified(UNIX_EPOCH + Duration::from_millis(now_ms))
    }
}

pub(super) fn header(magic: &str, json: &[u8]) -> String {
    let mut crc = flate2::Crc::new();
    crc.update(json);
    format!("{magic} {VERSION} {:08x}\n", crc.sum())
}

fn encode(mut history: History) -> io::Result<Vec<u8>> {
    loop {
        let json = serde_json::to_vec(&history)?;
        let bytes = [header(MAGIC, &json).into_bytes(), json].concat();
        if bytes.len() <= BYTES_MAX {
            return Ok(bytes);
        }
        if history.failovers.is_empty() {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        history
            .failovers
            .drain(..history.failovers.len().div_ceil(10));
    }
}

fn decode(bytes: &[u8]) -> Result<History, &'static str> {
    decode_as(MAGIC, bytes)
}

/// Checks the first line, and parses the rest.
pub(super) fn decode_as<T: DeserializeOwned>(magic: &str, bytes: &[u8]) -> Result<T, &'static str> {
    const DAMAGED: &str = "the file is damaged";
    let (first, json) = str::from_utf8(bytes)
        .ok()
        .and_then(|text| text.split_once('\n'))
        .ok_or(DAMAGED)?;
    let version = first
        .strip_prefix(magic)
        .and_then(|rest| rest.split_whitespace().next()?.parse::<u32>().ok());
    if version.is_some_and(|version| version > VERSION) {
        return Err("a newer release wrote the file");
    }
    if header(magic, json.as_bytes()).trim_end() != first {
        return Err(DAMAGED);
    }
    serde_json::from_str(json).map_err(|_| DAMAGED)
}

#[cfg(test)]
mod tests {
    use super::super::Timestamp;
    use super::*;

    /// Never change this file. Every later release must read it.
    const VERSION_1: &[u8] = include_bytes!("fixtures/console-history-1");

    #[test]
    fn the_first_format_is_read_and_written_unchanged() {
        let history = decode(VERSION_1).unwrap();
        let failover = &history.failovers[0];
        let loss = &history.replicated_losses[0];
        assert_eq!(
            (&*failover.node, failover.clients.reconnected, loss.count),
            ("node3", 8, 7)
        );
        assert_eq!(encode(history).unwrap(), VERSION_1);
    }

    #[test]
    fn every_cut_and_every_changed_byte_is_noticed() {
        for index in 0..VERSION_1.len() {
            let mut changed = VERSION_1.to_vec();
            changed[index] ^= 1;
            assert!(
                decode(&changed).is_err() && decode(&VERSION_1[..index]).is_err(),
                "{index}"
            );
        }
        assert_eq!(
            decode(b"troupemq-console-history 2 0\n{}"),
            Err("a newer release wrote the file")
        );
    }

    #[test]
    fn the_newest_failovers_are_kept_within_the_byte_limit() {
        let mut history = decode(VERSION_1).unwrap();
        let data = tempfile::tempdir().unwrap();
        let large = Failover {
            node: "n".repeat(10_000),
            ..history.failovers[0].clone()
        };
        history.failovers = (0..100)
            .map(|number| Failover {
                started_at: Timestamp(number),
                ..large.clone()
            })
            .collect();
        let file = HistoryFile::new(data.path());
        assert_eq!(file.load(), None);
        file.save(history.clone()).unwrap();
        file.touch(1_234_000).unwrap();
        let (loaded, ran_ms) = file.load().unwrap();
        assert!(loaded.failovers.len() >= 20 && history.failovers.ends_with(&loaded.failovers));
        assert!(ran_ms == 1_234_000 && file.0.metadata().unwrap().len() <= BYTES_MAX as u64);
    }
}
