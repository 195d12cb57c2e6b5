//! The file `state/history`: a sealed record (`engine::record`) in which the cluster notes the log
//! entries that led to the states.
//!
//! It is in their folder, so that every release moves and deletes it with them. A start does not
//! need it.

use std::fs;

use super::{Backend, Storage};
use crate::engine::folder;
use crate::engine::record::{seal, unseal};
use crate::interface::error::StorageError;

const PATH: &str = "state/history";

impl Storage {
    /// The bytes of `set_history`. `None` if they are missing or damaged. Blocks on the disk.
    pub fn history(&self) -> Option<Vec<u8>> {
        let Backend::File(files) = &self.backend else {
            return None;
        };
        let stored = fs::read(files.path.join(PATH)).ok()?;
        unseal(PATH.as_bytes(), &stored).ok().map(<[u8]>::to_vec)
    }

    /// Durable on return. Does nothing without files.
    pub fn set_history(&self, bytes: &[u8]) -> Result<(), StorageError> {
        let Backend::File(files) = &self.backend else {
            return Ok(());
        };
        let _writing = files.writing_history.lock();
        let path = files.path.join(PATH);
        folder::replace_file(&path, &seal(PATH.as_bytes(), bytes))
            .and_then(|()| path.parent().into_iter().try_for_each(folder::flush))
            .map_err(|error| StorageError::io(&path, error))
    }
}
