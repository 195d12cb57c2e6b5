//! Reads every file that a start needs from the disk, in steps, while the node runs.
//!
//! A running node has the content of most of these files in memory, so it can replace a damaged one
//! that would keep it from starting.

use super::{Backend, Files, Storage, read_mark};
use crate::engine::live_journals::LiveJournals;
use crate::file_state::StateFile;
use crate::interface::error::StorageError;
use crate::interface::space::fits;
use crate::wal::SegmentCheck;

/// One pass over the files.
#[derive(Default)]
pub struct FileCheck {
    stage: Stage,
    /// Replacing the journals opens the database again, which other damage in it could prevent.
    is_state_damaged: bool,
}

#[derive(Default)]
enum Stage {
    #[default]
    Identity,
    FlushedMark,
    State(Vec<StateFile>),
    Journals(Option<LiveJournals>),
    Segments(Vec<SegmentCheck>),
    Done,
}

/// The result of one step.
#[derive(Debug, Default)]
pub struct CheckedFiles {
    pub bytes: u64,
    /// The number of damaged places that needed no peer.
    pub repaired: u64,
    /// The damage that remains, and the errors that kept a file from being checked.
    pub errors: Vec<StorageError>,
}

impl Storage {
    /// `None` if there are no open files.
    pub fn file_check(&self) -> Option<FileCheck> {
        matches!(self.backend, Backend::File(_)).then(FileCheck::default)
    }
}

impl FileCheck {
    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// Reads about `bytes_max`. Blocks on the disk.
    pub fn step(&mut self, storage: &Storage, bytes_max: u64) -> CheckedFiles {
        let mut checked = CheckedFiles::default();
        let (Backend::File(files), None) = (&storage.backend, storage.health.failure()) else {
            self.stage = Stage::Done;
            return checked;
        };
        let mut repaired = Vec::new();
        while checked.bytes < bytes_max && !self.is_done() {
            match self.verify_next(storage, files, &mut repaired) {
                Ok(bytes) => checked.bytes += bytes,
                Err(error) => checked.errors.push(error),
            }
        }
        for damage in repaired {
            checked.repaired += 1;
            tracing::warn!(
                damage = damage.finding(),
                "the background check found damage that this node repairs by itself; check its disk"
            );
        }
        checked
    }

    /// Returns the number of bytes read. After an error, the next call goes on with another file.
    fn verify_next(
        &mut self,
        storage: &Storage,
        files: &Files,
        repaired: &mut Vec<StorageError>,
    ) -> Result<u64, StorageError> {
        match &mut self.stage {
            Stage::Identity => {
                self.stage = Stage::FlushedMark;
                repaired.extend(files.wal.repair_summary());
                repaired.extend(repair_identity(storage, files)?);
            }
            Stage::FlushedMark => {
                self.stage = Stage::State(files.states.files_to_verify());
                // The file is written in place, so one read can see parts of two numbers.
                read_mark(&files.path).or_else(|_| read_mark(&files.path))?;
            }
            Stage::State(pending) if pending.is_empty() => self.stage = Stage::Journals(None),
            Stage::State(pending) => {
                let verified = files.states.verify_next(pending, repaired);
                self.is_state_damaged |= verified.is_err();
                return verified;
            }
            Stage::Journals(journals) => {
                let verified = files.states.verify_journals(journals);
                if let Ok(Some(bytes)) = verified {
                    return Ok(bytes);
                }
                self.stage = Stage::Segments(files.wal.segment_checks());
                if let Err(error) = verified {
                    if !error.is_damage()
                        || self.is_state_damaged
                        || !files.states.replace_journals()?
                    {
                        return Err(error);
                    }
                    repaired.push(error);
                }
            }
            Stage::Segments(pending) => match pending.pop() {
                Some(mut segment) => {
                    let bytes = segment.verify_next(&files.wal, repaired)?;
                    pending.extend((bytes > 0).then_some(segment));
                    return Ok(bytes);
                }
                None => self.stage = Stage::Done,
            },
            Stage::Done => {}
        }
        Ok(0)
    }
}

/// Writes the file `identity` and its copy again if one is damaged, and returns that damage.
fn repair_identity(storage: &Storage, files: &Files) -> Result<Option<StorageError>, StorageError> {
    let damage = match files
        .identity
        .read_existing()
        .and_then(|_| files.identity.copy().read_existing())
    {
        Ok(_) => return Ok(None),
        Err(error @ StorageError::Io { .. }) => return Err(error),
        Err(error) => error,
    };
    let _writing = storage.writing_identity.lock();
    let stored = storage.identity.lock().clone();
    files.identity.write(&stored)?;
    Ok(Some(damage))
}

impl Storage {
    /// Examines the state's files after a read or the engine's worker has failed. Returns whether a
    /// flipped bit was corrected, so that a restart may be enough.
    pub(super) fn examine_failure(&self) -> bool {
        let Backend::File(Files { states, path, .. }) = &self.backend else {
            return false;
        };
        if self.found_damage().is_some() {
            return states.correct_all_bits();
        }
        // A full volume explains the failure, and the node should exit at once.
        if !fits(path, 0) || !states.has_worker_failed() {
            return false;
        }
        // A compaction may have met damage, and would meet it again after each start.
        let mut pending = states.files_to_verify();
        let mut repaired = Vec::new();
        while !pending.is_empty() {
            if let Err(error) = states.verify_next(&mut pending, &mut repaired) {
                tracing::error!("{}", error.finding());
                self.note_damage(&error);
                return false;
            }
        }
        !repaired.is_empty()
    }
}
