//! The identity file, which ties a data directory to one node and cluster.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::required_release::RequiredRelease;
use crate::engine::folder;
use crate::interface::damage::Damage;
use crate::interface::error::StorageError;

/// The format version of the whole directory. A newer version is refused.
///
/// Only a directory with `Stored::requires` has this version. So the releases that would ignore that
/// key refuse the directory too.
pub(crate) const FORMAT_VERSION: u32 = 3;
/// The version of any other directory that may have a write-ahead log.
const FORMAT_WITH_WAL: u32 = 2;
/// The version of a directory without a write-ahead log, which all releases read.
const FORMAT_WITHOUT_WAL: u32 = 1;

pub(crate) const FILE_NAME: &str = "identity";
/// The same bytes again. Releases before cluster version 9 neither read nor update this file.
pub(super) const COPY_NAME: &str = "identity-copy";
const MAGIC: &str = "troupemq-data";

/// The owner of a data directory. It is checked at every start, which also increases the
/// incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub node_name: String,
    /// `None` until the node has bootstrapped or joined a cluster.
    pub cluster_id: Option<String>,
    pub shards: u16,
    /// The incarnation of this start: `max(stored + 1, wall clock ms)`.
    pub incarnation: u64,
    /// This node's bootstrap vote: the node that it chose to create the cluster.
    pub promised_to: Option<String>,
}

/// The contents of the file: the identity, membership state, and markers that reveal data loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored {
    #[serde(flatten)]
    pub(crate) identity: Identity,
    /// The log and the state were once complete, so a missing part is damage and not a first start.
    pub(crate) initialised: bool,
    /// The node joined its cluster as an empty replica, and must not vote until it has caught up.
    /// This is stored so that a crash cannot restore its vote.
    #[serde(default, rename = "voteless")]
    pub(crate) empty_replica: bool,
    /// The groups in which an empty replica may already vote again.
    #[serde(default)]
    pub(crate) voting: Vec<u16>,
    /// The last known names of the other members, which can refill this node. `None` if an older
    /// release wrote the file.
    #[serde(default)]
    pub(crate) others: Option<Vec<String>>,
    /// The node left its cluster permanently, so the data is unusable.
    #[serde(default)]
    pub(crate) left: bool,
    /// The positions of log and state at a clean close, which reveal even a truncation between
    /// batches. `None` while open and after a crash.
    pub(crate) closed_at: Option<ClosedAt>,
    /// The file `flushed` must exist. False in directories from the earliest versions.
    #[serde(default)]
    pub(crate) marked: bool,
    /// The directory may have a write-ahead log. It is stored as the format version.
    #[serde(skip)]
    pub(crate) allows_wal: bool,
    #[serde(default, skip_serializing_if = "Repair::is_empty")]
    pub(crate) repair: Repair,
    /// Set from cluster version 12 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) requires: Option<RequiredRelease>,
}

/// The part of `Stored` that every later format keeps.
#[derive(Deserialize)]
struct Requirement {
    requires: RequiredRelease,
}

/// A node's incarnation and the number of its last flushed log batch. It never decreases, unless
/// the data is replaced by an older copy.
pub type DataVersion = (u64, u64);

/// What a member must remember in order to be refilled after damage or the return of older data.
/// Releases before cluster version 8 ignore it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Repair {
    /// Damage that a start puts in quarantine, because it might not find it by itself.
    pub(crate) damage: Option<Damage>,
    /// The groups whose log and state are given up, and not yet emptied.
    pub(crate) discarded: BTreeSet<u16>,
    pub(crate) refills: u64,
    /// See `Storage::unconfirmed_data`. It is stored because each start raises the incarnation.
    pub(crate) unconfirmed: Option<DataVersion>,
    /// The versions that the peers had reported at the last clean stop, by node id.
    pub(crate) peers: Vec<(u64, DataVersion)>,
}

impl Repair {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Stored {
    fn format_version(&self) -> u32 {
        match (&self.requires, self.allows_wal) {
            (Some(_), _) => FORMAT_VERSION,
            (None, true) => FORMAT_WITH_WAL,
            (None, false) => FORMAT_WITHOUT_WAL,
        }
    }

    /// Whether the node is known to be its cluster's only member.
    pub(crate) fn is_alone(&self) -> bool {
        self.others.as_ref().is_some_and(Vec::is_empty)
    }

    /// Whether the node is known to belong to a cluster with other members.
    pub(crate) fn has_peers(&self) -> bool {
        self.identity.cluster_id.is_some()
            && self
                .others
                .as_ref()
                .is_some_and(|others| !others.is_empty())
    }

    pub(crate) fn votes_in(&self, group: u16) -> bool {
        !self.empty_replica || self.voting.contains(&group)
    }

    /// Makes the replicas that have `lost` data empty replicas, and counts the refill.
    pub(crate) fn withhold_votes(&mut self, lost: impl Fn(u16) -> bool) {
        self.voting = (0..=self.identity.shards)
            .filter(|group| self.votes_in(*group) && !lost(*group))
            .collect();
        self.empty_replica = true;
        self.identity.promised_to = None;
        self.repair.refills += 1;
    }

    /// Keeps the version of the data for the peers' check. Call it before the incarnation is
    /// raised. `batch` is the last one of the log, or `None` if the log is unreadable. A node
    /// without votes needs no check.
    pub(crate) fn note_start(&mut self, batch: Option<u64>) {
        let votes =
            self.has_peers() && (0..=self.identity.shards).any(|group| self.votes_in(group));
        let version = (self.identity.incarnation, batch.unwrap_or(u64::MAX));
        self.repair.unconfirmed = votes.then(|| self.repair.unconfirmed.unwrap_or(version));
    }
}

/// The last positions written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClosedAt {
    /// The log's batch number.
    pub(crate) log: u64,
    /// The state's flush number.
    pub(crate) state: u64,
}

/// The file `identity`: one line `troupemq-data <format version> <crc32 hex>`, then JSON.
#[derive(Debug)]
pub(crate) struct IdentityFile {
    path: PathBuf,
}

impl IdentityFile {
    pub(crate) fn in_directory(dir: &Path) -> Self {
        Self {
            path: dir.join(FILE_NAME),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// `None` if there is no such file. Refuses the data of a newer release, also if only the copy
    /// tells of it.
    pub(crate) fn read(&self) -> Result<Option<Stored>, StorageError> {
        let read = self.read_file();
        if !matches!(read, Ok(Some(_)))
            && self.has_state()
            && let Err(newer @ StorageError::NewerClusterVersion { .. }) = self.copy().read_file()
        {
            return Err(newer);
        }
        read
    }

    /// Without a state, the operator has removed the data and the identity, but not the copy.
    fn has_state(&self) -> bool {
        self.path.with_file_name("state").exists()
    }

    fn read_file(&self) -> Result<Option<Stored>, StorageError> {
        let text = match crate::engine::disk::read(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StorageError::unreadable(&self.path, "byte 0", error)),
        };
        self.parse(&text).map(Some)
    }

    /// Like `read`, but a missing file is damaged.
    pub(crate) fn read_existing(&self) -> Result<Stored, StorageError> {
        self.read()?
            .ok_or_else(|| StorageError::damaged(&self.path, "byte 0", "it is missing"))
    }

    /// The copy, for reading.
    pub(crate) fn copy(&self) -> Self {
        Self {
            path: self.path.with_file_name(COPY_NAME),
        }
    }

    /// The content of the copy and the damage, if this file is damaged and the copy can replace it.
    ///
    /// The copy is outdated if an older release has run since. So it must not make a start delete
    /// data. Its outdated incarnation makes the peers treat the node as one with old data.
    pub(crate) fn replacement(&self) -> Option<(Stored, StorageError)> {
        let damage = match self.read_existing().err()? {
            StorageError::NewerFormat { .. } if self.differs_from_copy_in_one_byte() => {
                StorageError::damaged(&self.path, "byte 0", "its format version is wrong")
            }
            error => error,
        };
        let stored = self.copy().read_existing().ok()?;
        let keeps_data = stored.initialised && stored.repair.discarded.is_empty();
        (damage.is_damage() && keeps_data && self.has_state()).then_some((stored, damage))
    }

    /// The checksum does not cover the format version.
    fn differs_from_copy_in_one_byte(&self) -> bool {
        let (Ok(own), Ok(copy)) = (fs::read(&self.path), fs::read(self.copy().path)) else {
            return false;
        };
        own.len() == copy.len()
            && own
                .iter()
                .zip(&copy)
                .filter(|(own, copy)| own != copy)
                .count()
                == 1
    }

    /// Replaces the copy and then the file, each atomically. Durable on return.
    pub(crate) fn write(&self, stored: &Stored) -> Result<(), StorageError> {
        let json = serde_json::to_vec_pretty(stored)
            .map_err(|error| StorageError::Engine(error.to_string()))?;
        let version = stored.format_version();
        let mut text = format!("{MAGIC} {version} {:08x}\n", crc32fast::hash(&json)).into_bytes();
        text.extend_from_slice(&json);
        [&self.copy().path, &self.path]
            .into_iter()
            .try_for_each(|path| folder::replace_file(path, &text))
            .and_then(|()| self.path.parent().into_iter().try_for_each(folder::flush))
            .map_err(|error| StorageError::io(&self.path, error))
    }

    fn parse(&self, text: &[u8]) -> Result<Stored, StorageError> {
        let damaged = |what: &str| StorageError::damaged(&self.path, "byte 0", what);
        let end = text
            .iter()
            .position(|byte| *byte == b'\n')
            .ok_or_else(|| damaged("no header line"))?;
        let header = &text[..end];
        let json = &text[end + 1..];
        let header = std::str::from_utf8(header).map_err(|_| damaged("header line is not text"))?;
        let mut words = header.split(' ');
        let (Some(MAGIC), Some(version), Some(crc), None) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            return Err(damaged("not an identity file"));
        };
        let found: u32 = version
            .parse()
            .map_err(|_| damaged("format version is not a number"))?;
        let is_intact = crc == format!("{:08x}", crc32fast::hash(json));
        if is_intact
            && let Ok(Requirement { requires }) = serde_json::from_slice(json)
            && requires.is_newer()
        {
            return Err(StorageError::NewerClusterVersion {
                path: self.path.parent().unwrap_or(&self.path).to_owned(),
                cluster_version: requires.cluster_version,
                release: Some(requires.release),
            });
        }
        if found > FORMAT_VERSION {
            return Err(StorageError::NewerFormat {
                path: self.path.clone(),
                found,
                known: FORMAT_VERSION,
            });
        }
        if !is_intact {
            return Err(damaged("checksum does not match"));
        }
        let stored = serde_json::from_slice(json).map_err(|error| damaged(&error.to_string()))?;
        let stored = Stored {
            allows_wal: found > FORMAT_WITHOUT_WAL,
            ..stored
        };
        if stored.format_version() != found {
            return Err(damaged("its format version is wrong"));
        }
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn stored() -> Stored {
        let identity = Identity {
            node_name: "node-1".into(),
            cluster_id: Some("c".into()),
            shards: 16,
            incarnation: 1_700_000_000_000,
            promised_to: None,
        };
        Stored {
            identity,
            initialised: true,
            empty_replica: true,
            voting: vec![0, 3],
            others: Some(vec!["node-2".into()]),
            left: false,
            closed_at: Some(ClosedAt { log: 7, state: 3 }),
            marked: true,
            allows_wal: false,
            repair: Repair::default(),
            requires: None,
        }
    }

    #[test]
    fn an_identity_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::in_directory(dir.path());
        assert_eq!(file.read().unwrap(), None);
        file.write(&stored()).unwrap();
        assert_eq!(file.read().unwrap(), Some(stored()));
    }

    #[test]
    fn the_json_keys_never_change() {
        let json = serde_json::json!({
            "node_name": "node-1", "cluster_id": "c", "shards": 16, "incarnation": 1_700_000_000_000_u64, "promised_to": null,
            "initialised": true, "voteless": true, "voting": [0, 3], "others": ["node-2"], "left": false,
            "closed_at": { "log": 7, "state": 3 }, "marked": true,
        });
        assert_eq!(serde_json::to_value(stored()).unwrap(), json);
        assert_eq!(serde_json::from_value::<Stored>(json).unwrap(), stored());
    }

    #[test]
    fn the_required_release_keeps_its_keys_and_raises_the_format_version() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::in_directory(dir.path());
        let stored = Stored {
            requires: RequiredRelease::of(12),
            allows_wal: true,
            ..stored()
        };
        file.write(&stored).unwrap();
        assert_eq!(file.read().unwrap(), Some(stored));
        let text = fs::read_to_string(file.path()).unwrap();
        let (header, json) = text.split_once('\n').unwrap();
        assert!(header.starts_with("troupemq-data 3 "), "{header}");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(json).unwrap()["requires"],
            serde_json::json!({ "cluster_version": 12, "release": "0.7.0" })
        );
    }

    #[test]
    fn a_later_format_or_the_copy_alone_names_the_release() {
        let json = r#"{"requires":{"cluster_version":99,"release":"9.1.0"}}"#;
        let crc = crc32fast::hash(json.as_bytes());
        for (name, format) in [(FILE_NAME, 3), (FILE_NAME, 9), (COPY_NAME, 3)] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("state")).unwrap();
            let text = format!("{MAGIC} {format} {crc:08x}\n{json}");
            fs::write(dir.path().join(name), text).unwrap();
            let file = IdentityFile::in_directory(dir.path());
            let error = file.read().unwrap_err().to_string();
            assert!(
                error.ends_with("run release 9.1.0 or a later one"),
                "{error}"
            );
            assert!(file.replacement().is_none());
        }
    }

    #[test]
    fn the_keys_of_a_repair_do_not_change() {
        let json = serde_json::json!({
            "damage": { "groups": [2], "reason": "why" }, "discarded": [1], "refills": 3, "unconfirmed": [4, 5],
            "peers": [[u64::MAX, [6, 7]]],
        });
        let mut whole = serde_json::to_value(stored()).unwrap();
        whole["repair"] = json;
        let read: Stored = serde_json::from_str(&whole.to_string()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), whole);
    }

    #[test]
    fn further_starts_do_not_hide_the_version_that_the_peers_have_yet_to_check() {
        let mut stored = stored();
        stored.note_start(Some(7));
        stored.identity.incarnation += 1;
        stored.note_start(Some(9));
        assert_eq!(stored.repair.unconfirmed, Some((1_700_000_000_000, 7)));
        stored.withhold_votes(|group| group == 3);
        assert_eq!(stored.voting, [0]);
        stored.withhold_votes(|_| true);
        stored.note_start(Some(9));
        assert_eq!(
            (stored.repair.unconfirmed, stored.repair.refills),
            (None, 2)
        );
    }

    #[test]
    fn any_flipped_byte_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::in_directory(dir.path());
        file.write(&stored()).unwrap();
        let good = fs::read(file.path()).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x04;
            fs::write(file.path(), &bad).unwrap();
            assert!(file.read().is_err(), "byte {at}");
        }
    }

    #[test]
    fn the_copy_replaces_a_file_with_any_flipped_bit_in_its_header_but_not_a_newer_one() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        let file = IdentityFile::in_directory(dir.path());
        let replacement = || file.replacement().map(|(stored, _)| stored);
        file.write(&stored()).unwrap();
        assert_eq!(replacement(), None);
        let good = fs::read(file.path()).unwrap();
        for bit in 0..30 * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            fs::write(file.path(), bad).unwrap();
            assert_eq!(replacement(), Some(stored()), "bit {bit}");
        }
        fs::write(file.path(), "troupemq-data 9 00000000\nwhatever").unwrap();
        assert_eq!(replacement(), None);
    }

    #[test]
    fn the_copy_neither_deletes_data_nor_outlives_it() {
        for (has_state, initialised, discarded, is_used) in [
            (true, true, None, true),
            (false, true, None, false),
            (true, false, None, false),
            (true, true, Some(1), false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            if has_state {
                fs::create_dir(dir.path().join("state")).unwrap();
            }
            let mut stored = Stored {
                initialised,
                ..stored()
            };
            stored.repair.discarded.extend(discarded);
            let file = IdentityFile::in_directory(dir.path());
            file.write(&stored).unwrap();
            fs::remove_file(file.path()).unwrap();
            assert_eq!(file.replacement().is_some(), is_used, "{stored:?}");
        }
    }

    #[test]
    fn a_newer_format_is_refused_before_its_content_is_parsed() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::in_directory(dir.path());
        fs::write(file.path(), "troupemq-data 9 00000000\nwhatever").unwrap();
        assert_matches!(
            file.read(),
            Err(StorageError::NewerFormat {
                found: 9,
                known: FORMAT_VERSION,
                ..
            })
        );
    }
}
