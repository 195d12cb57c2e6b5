//! Deletes old files when messages, a snapshot or a new backup need their space.
//!
//! Rotated event logs go first, then scheduled backups, each from the oldest, and last the current
//! event log. The audit log and the files that an operator has asked for stay. So does set-aside
//! data, which may be the last copy of a message.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use troupemq_telemetry::{RateLimited, warn_limited};

use super::error::BackupError;
use super::schedule;
use super::service::Backups;
use crate::data_volume::DataVolume;

/// A writer calls `Backups::make_room` for at least this many bytes at a time.
pub(super) const STEP_BYTES: u64 = 256 * 1024;
/// The current event log explains the shortage, so it stays unless it is larger than this.
const CURRENT_LOG_KEPT_BYTES: u64 = 4 * 1024 * 1024;

static CANNOT_DELETE: RateLimited = RateLimited::new(Duration::from_secs(60));
static FILES_STAY: RateLimited = RateLimited::new(Duration::from_secs(3600));

impl Backups {
    /// Deletes old files whenever a sample of the volume is short of space.
    pub(super) async fn keep_headroom(self: Arc<Self>) {
        let mut shortages = self.context.node().disk.headroom();
        while shortages.changed().await.is_ok() {
            let deleting = self.blocking(|backups| {
                if !backups.delete_old_files(0) {
                    backups.warn_of_remaining_files();
                }
                Ok(())
            });
            if let Err(error) = deleting.await {
                warn_limited!(CANNOT_DELETE, %error, "cannot delete old files");
            }
        }
    }

    /// Fails if `bytes` more of a backup would take the space that messages need. Blocks on the
    /// disk.
    pub(super) fn make_room(&self, bytes: u64) -> Result<(), BackupError> {
        let volume = self.volume();
        if !volume.holds(self.folder.path()) || self.delete_old_files(bytes) || volume.fits(bytes) {
            Ok(())
        } else {
            Err(BackupError::NoSpace)
        }
    }

    /// Deletes old scheduled backups of at least `bytes`, and returns the bytes that it could not
    /// free. Blocks on the disk.
    pub(super) fn delete_old_backups(&self, mut bytes: u64) -> u64 {
        for id in schedule::superseded(self) {
            if bytes == 0 {
                break;
            }
            let file_bytes = self.folder.path_of(&id).map_or(0, |path| size(&path));
            match self.delete_here(&id) {
                Ok(()) => {
                    bytes = bytes.saturating_sub(file_bytes);
                    tracing::warn!(
                        id,
                        "deleted an old scheduled backup for lack of disk space; enlarge the volume or lower scheduled-backups/keep"
                    );
                }
                Err(error) => {
                    warn_limited!(CANNOT_DELETE, id, %error, "cannot delete an old scheduled backup");
                }
            }
        }
        bytes
    }

    /// Returns whether the whole headroom remains after `bytes` are written.
    fn delete_old_files(&self, bytes: u64) -> bool {
        let _alone = self.deleting.lock();
        let volume = self.volume();
        let mut missing = volume.bytes_to_delete(bytes);
        if missing == 0 {
            return true;
        }
        let log_folder = self
            .event_log_folder()
            .filter(|folder| volume.holds(folder));
        for path in log_folder.iter().flat_map(|folder| rotated_logs(folder)) {
            if missing > 0 {
                missing = missing.saturating_sub(discard_log(&path, |path| fs::remove_file(path)));
            }
        }
        if missing > 0 && volume.holds(self.folder.path()) {
            missing = self.delete_old_backups(missing);
        }
        if missing > 0
            && let Some(path) = log_folder.map(|folder| folder.join("event.log"))
            && size(&path) > CURRENT_LOG_KEPT_BYTES
        {
            // The writer has this file open, so removing it would free nothing.
            let truncate = |path: &Path| File::options().write(true).open(path)?.set_len(0);
            missing = missing.saturating_sub(discard_log(&path, truncate));
        }
        missing == 0
    }

    fn warn_of_remaining_files(&self) {
        let data = self.context.data();
        let folders: Vec<PathBuf> = children(data)
            .filter(|path| name_of(path).starts_with("set-aside-"))
            .chain([self.folder.path().to_owned(), data.join("admin/traces")])
            .filter(|folder| self.volume().holds(folder) && children(folder).next().is_some())
            .collect();
        if !folders.is_empty() {
            warn_limited!(
                FILES_STAY,
                ?folders,
                "disk space is short; delete the backups, trace recordings or set-aside data that you no longer need"
            );
        }
    }

    fn event_log_folder(&self) -> Option<PathBuf> {
        let log = &self.context.config().loaded.settings.event_log;
        log.enabled.then(|| log.folder_in(self.context.data()))
    }

    fn volume(&self) -> DataVolume<'_> {
        DataVolume {
            node: self.context.node(),
            path: self.context.data(),
        }
    }
}

/// The files `event-N.log`, oldest first.
fn rotated_logs(folder: &Path) -> Vec<PathBuf> {
    let number = |path: &Path| {
        name_of(path)
            .strip_prefix("event-")?
            .strip_suffix(".log")?
            .parse::<u16>()
            .ok()
    };
    let mut paths: Vec<PathBuf> = children(folder)
        .filter(|path| number(path).is_some())
        .collect();
    paths.sort_by_key(|path| Reverse(number(path)));
    paths
}

/// Returns the bytes that were freed.
fn discard_log(path: &Path, discard: impl FnOnce(&Path) -> io::Result<()>) -> u64 {
    let bytes = size(path);
    let file = path.display();
    if let Err(error) = discard(path) {
        warn_limited!(CANNOT_DELETE, %file, %error, "cannot delete an event log");
        return 0;
    }
    tracing::warn!(
        %file,
        "deleted an event log for lack of disk space; enlarge the volume or set event-log/folder"
    );
    bytes
}

fn size(path: &Path) -> u64 {
    fs::symlink_metadata(path).map_or(0, |metadata| metadata.len())
}

fn name_of(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

fn children(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}
