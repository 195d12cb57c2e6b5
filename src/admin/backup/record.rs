//! The facts that a backup's file lacks: the result of its last restore, its number of access
//! items, and whose schedule took it. They are kept in the data directory, so that they outlive the
//! process.
//!
//! A restore stores the result "interrupted" before it changes anything, and replaces it at its
//! end. The backup folder is not used, because it may be read-only or outlive the cluster. All
//! methods block on the disk.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::model::{BackupCounts, LeftOut, RestoredUsers};

const INTERRUPTED: &str = "the restore was interrupted because its node stopped; the cluster may hold a part of the backup, and \
                           restoring again adds the rest";

/// The JSON of this type is a data format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RestoreRecord {
    /// The cluster that it was restored into.
    pub cluster_id: Option<String>,
    /// Of the backup, because its id can be reused.
    pub created_at_ms: u64,
    /// This restore or an earlier one has reached the end of the backup, and so published its
    /// Wills.
    pub has_finished: bool,
    pub fail_reason: Option<String>,
    pub restored: Option<BackupCounts>,
    pub skipped: Option<BackupCounts>,
    pub left_out: Vec<LeftOut>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_users: Option<RestoredUsers>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub access_withheld: bool,
}

impl RestoreRecord {
    pub(super) fn interrupted(
        cluster_id: Option<String>,
        created_at_ms: u64,
        has_finished: bool,
    ) -> Self {
        Self {
            cluster_id,
            created_at_ms,
            has_finished,
            fail_reason: Some(INTERRUPTED.to_owned()),
            ..Self::default()
        }
    }
}

/// The JSON of this type is a data format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContentsRecord {
    created_at_ms: u64,
    access_items: u64,
}

/// The schedule's history at this node's last scheduled backup. The JSON of this type is a data
/// format.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ScheduleRecord {
    cluster_id: String,
    first_attempt_ms: u64,
    last_good_ms: u64,
}

/// One file per backup id and kind of record, and one for the schedule. The caller has checked the
/// ids.
pub(super) struct Records {
    folder: PathBuf,
}

impl Records {
    pub(super) fn new(data: &Path) -> Self {
        Self {
            folder: data.join("backup"),
        }
    }

    /// A record that cannot be decoded counts as that of an interrupted restore.
    pub(super) fn read(&self, id: &str, created_at_ms: u64) -> Option<RestoreRecord> {
        let record = serde_json::from_slice(&fs::read(self.path_of(id)).ok()?);
        Some(record.unwrap_or_else(|_| RestoreRecord::interrupted(None, created_at_ms, false)))
            .filter(|record| record.created_at_ms == created_at_ms)
    }

    /// Does nothing on a node without a data directory, whose replicas end with its process too.
    pub(super) fn write(&self, id: &str, record: &RestoreRecord) -> io::Result<()> {
        let Some(data) = self.folder.parent().filter(|data| data.exists()) else {
            return Ok(());
        };
        let write = || {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&self.folder)?;
            let next = self.folder.join("restore.next");
            let mut file = File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&next)?;
            file.write_all(&serde_json::to_vec(record)?)?;
            file.sync_all()?;
            fs::rename(&next, self.path_of(id))?;
            File::open(&self.folder)?.sync_all()?;
            File::open(data)?.sync_all()
        };
        write().map_err(|error| {
            io::Error::other(format!(
                "cannot record the restore in {}: {error}",
                self.folder.display()
            ))
        })
    }

    pub(super) fn access_items(&self, id: &str, created_at_ms: u64) -> Option<u64> {
        let record: ContentsRecord =
            serde_json::from_slice(&fs::read(self.contents_path_of(id)).ok()?).ok()?;
        (record.created_at_ms == created_at_ms).then_some(record.access_items)
    }

    /// The file is not flushed, because the number is only displayed.
    pub(super) fn write_access_items(
        &self,
        id: &str,
        created_at_ms: u64,
        access_items: u64,
    ) -> io::Result<()> {
        if access_items == 0 || !self.folder.parent().is_some_and(Path::exists) {
            return Ok(());
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)?;
        fs::write(
            self.contents_path_of(id),
            serde_json::to_vec(&ContentsRecord {
                created_at_ms,
                access_items,
            })?,
        )
    }

    /// The times of a cluster's first scheduled attempt and of this node's last good backup in it.
    pub(super) fn schedule_times(&self, cluster_id: &str) -> Option<(u64, u64)> {
        let record: ScheduleRecord =
            serde_json::from_slice(&fs::read(self.schedule_path()).ok()?).ok()?;
        (record.cluster_id == cluster_id).then_some((record.first_attempt_ms, record.last_good_ms))
    }

    /// The write is not atomic, because an unreadable record only keeps old backups.
    pub(super) fn write_schedule_times(
        &self,
        cluster_id: String,
        first_attempt_ms: u64,
        last_good_ms: u64,
    ) -> io::Result<()> {
        if !self.folder.parent().is_some_and(Path::exists) {
            return Ok(());
        }
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)?;
        let json = serde_json::to_vec(&ScheduleRecord {
            cluster_id,
            first_attempt_ms,
            last_good_ms,
        })?;
        let mut file = File::create(self.schedule_path())?;
        file.write_all(&json)?;
        file.sync_all()
    }

    pub(super) fn delete(&self, id: &str) {
        // Most backups have none, and `read` ignores that of another backup.
        let _ = fs::remove_file(self.path_of(id));
        let _ = fs::remove_file(self.contents_path_of(id));
    }

    fn schedule_path(&self) -> PathBuf {
        self.folder.join("schedule.json")
    }

    fn contents_path_of(&self, id: &str) -> PathBuf {
        self.folder.join(format!("{id}.contents"))
    }

    fn path_of(&self, id: &str) -> PathBuf {
        self.folder.join(format!("{id}.restore"))
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::{ItemKind, LeftOutReason};
    use super::*;

    #[test]
    fn the_schedule_record_keeps_its_format_and_applies_to_one_cluster() {
        let data = tempfile::tempdir().unwrap();
        let records = Records::new(data.path());
        records.write_schedule_times("x".into(), 1, 2).unwrap();
        assert_eq!(
            fs::read_to_string(data.path().join("backup/schedule.json")).unwrap(),
            r#"{"clusterId":"x","firstAttemptMs":1,"lastGoodMs":2}"#
        );
        assert_eq!(records.schedule_times("x"), Some((1, 2)));
        assert_eq!(records.schedule_times("y"), None);
    }

    #[test]
    fn the_format_of_a_record_never_changes() {
        let data = tempfile::tempdir().unwrap();
        let records = Records::new(data.path());
        let kind = ItemKind::Will;
        let reason = LeftOutReason::Superseded;
        let left_out = vec![LeftOut {
            kind,
            reason,
            detail: "d".into(),
            count: 1,
            names: vec!["c".into()],
        }];
        let record = RestoreRecord {
            cluster_id: Some("x".into()),
            created_at_ms: 7,
            left_out,
            ..RestoreRecord::default()
        };
        records.write("a", &record).unwrap();
        assert_eq!(
            fs::read_to_string(records.path_of("a")).unwrap(),
            r#"{"clusterId":"x","createdAtMs":7,"hasFinished":false,"failReason":null,"restored":null,"skipped":null,"leftOut":[{"kind":"WILL","reason":"SUPERSEDED","detail":"d","count":1,"names":["c"]}]}"#
        );
        assert_eq!(
            (records.read("a", 7), records.read("a", 8)),
            (Some(record), None)
        );
        fs::write(records.path_of("a"), "{").unwrap();
        assert_eq!(
            records.read("a", 7).unwrap().fail_reason.unwrap(),
            INTERRUPTED
        );
    }
}
