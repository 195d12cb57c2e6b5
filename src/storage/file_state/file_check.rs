//! Verifies the files of the open database on the disk, and repairs those that need no peer.

use std::path::{Path, PathBuf};

use super::{Engine, FileStates, Shared, place};
use crate::engine::live_journals::LiveJournals;
use crate::engine::manifest::{ListedFile, listed_files};
use crate::engine::{self, bit_flips, files};
use crate::interface::error::{StorageError, closed};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BitCorrection {
    /// The files must not change, as in a scratch copy that links to them.
    Forbidden,
    Allowed,
    /// A bit was corrected since the database was opened.
    Done,
}

/// A file that is yet to be verified.
pub(crate) enum StateFile {
    Version,
    /// The manifest of the keyspace in this folder.
    Manifest(PathBuf),
    Listed {
        keyspace: PathBuf,
        file: ListedFile,
    },
}

impl FileStates {
    /// Lets a failed read start the search for flipped bits.
    pub(crate) fn allow_bit_correction(&self) {
        *self.shared.bit_correction.lock() = BitCorrection::Allowed;
    }

    /// See `Shared::correct_all_bits`.
    pub(crate) fn correct_all_bits(&self) -> bool {
        self.shared.correct_all_bits()
    }

    /// Whether a flush or compaction in the background has failed. The engine does not say why.
    pub(crate) fn has_worker_failed(&self) -> bool {
        let engine = self.shared.engine.read().clone();
        engine.is_some_and(|engine| {
            matches!(
                engine::check_worker(&engine.db),
                Err(fjall::Error::Poisoned)
            )
        })
    }

    /// The files with which a check begins.
    pub(crate) fn files_to_verify(&self) -> Vec<StateFile> {
        let keyspaces = self.shared.keyspaces().unwrap_or_default().into_iter();
        let manifests = keyspaces.map(|(folder, _)| StateFile::Manifest(folder));
        manifests.chain([StateFile::Version]).collect()
    }

    /// Verifies a part of the last of `pending`, and returns its length. `repaired` gets the damage
    /// that needs no peer. It also works after the storage has stopped.
    pub(crate) fn verify_next(
        &self,
        pending: &mut Vec<StateFile>,
        repaired: &mut Vec<StorageError>,
    ) -> Result<u64, StorageError> {
        let (keyspace, file, error) = match pending.pop() {
            None => return Ok(0),
            Some(StateFile::Version) => {
                repaired.extend(files::repair_version(&self.shared.dir)?);
                return Ok(0);
            }
            Some(StateFile::Manifest(keyspace)) => match listed_files(&keyspace) {
                Ok(files) => {
                    pending.extend(files.into_iter().map(|file| StateFile::Listed {
                        keyspace: keyspace.clone(),
                        file,
                    }));
                    return Ok(0);
                }
                Err(error) => (keyspace, None, error),
            },
            Some(StateFile::Listed { keyspace, mut file }) => match file.verify_next() {
                Ok(bytes) => {
                    pending.extend((bytes > 0).then_some(StateFile::Listed { keyspace, file }));
                    return Ok(bytes);
                }
                Err(error) => (keyspace, Some(file.path), error),
            },
        };
        repaired.extend(self.shared.repair_file(&keyspace, file.as_deref(), error)?);
        Ok(0)
    }

    /// See `LiveJournals::verify_next`. `journals` is `None` at first.
    pub(crate) fn verify_journals(
        &self,
        journals: &mut Option<LiveJournals>,
    ) -> Result<Option<u64>, StorageError> {
        let engine = self.shared.engine()?;
        let journals = match journals {
            Some(journals) => journals,
            None => journals.insert(LiveJournals::of(&engine.db, &self.shared.dir)?),
        };
        journals.verify_next(&engine.db)
    }

    /// Replaces the journals, whose records are all in memtables or tables. Returns whether it could.
    pub(crate) fn replace_journals(&self) -> Result<bool, StorageError> {
        self.shared.reset_journal()
    }
}

impl Shared {
    /// Searches all tables for flipped bits. Returns whether this or an earlier search has corrected
    /// one, so that a failed read is worth another attempt.
    pub(super) fn correct_all_bits(&self) -> bool {
        self.correct_bits(|| bit_flips::correct_tables(&self.dir))
    }

    fn correct_bits(&self, correct: impl FnOnce() -> bool) -> bool {
        let mut correction = self.bit_correction.lock();
        if *correction != BitCorrection::Forbidden && correct() {
            *correction = BitCorrection::Done;
        }
        *correction == BitCorrection::Done
    }

    /// The folders of the keyspaces that a start needs, each with its group.
    fn keyspaces(&self) -> Result<Vec<(PathBuf, Option<u16>)>, StorageError> {
        let engine = self.engine.read();
        let Engine {
            control, groups, ..
        } = engine.as_ref().ok_or_else(closed)?;
        let of_groups = (0..)
            .zip(groups.iter())
            .map(|(group, it)| (it.keyspace.path().to_owned(), Some(group)));
        let common = [files::catalog(&self.dir), control.path().to_owned()];
        Ok(of_groups
            .chain(common.map(|folder| (folder, None)))
            .collect())
    }

    /// Handles the `error` of a listed `file`, or else of the manifest. Returns it if the file is
    /// corrected, and `None` if the engine has deleted the file meanwhile.
    fn repair_file(
        &self,
        keyspace: &Path,
        file: Option<&Path>,
        mut error: StorageError,
    ) -> Result<Option<StorageError>, StorageError> {
        let listed =
            listed_files(keyspace).map(|all| all.into_iter().find(|it| Some(&*it.path) == file));
        let Some((_, group)) = self.keyspaces()?.into_iter().find(|(it, _)| it == keyspace) else {
            return Ok(None);
        };
        let is_corrected = match listed {
            Ok(None) => return Ok(None),
            Ok(Some(file)) => {
                self.correct_bits(|| bit_flips::correct_file(&file.path)) && file.verify().is_ok()
            }
            Err(_) => {
                file.is_none()
                    && self.correct_bits(|| bit_flips::correct_manifest(keyspace))
                    && listed_files(keyspace).is_ok()
            }
        };
        if let (StorageError::Damaged { offset, .. }, Some(group)) = (&mut error, group) {
            *offset = place(group, &format!("({offset})"));
        }
        if is_corrected {
            Ok(Some(error))
        } else {
            Err(error)
        }
    }
}
