//! A backup file as the source of a restore.

use std::cell::RefCell;
use std::collections::HashMap;

use troupemq_core::replica::backup::{Item, Part, Shared};

use super::error::BackupError;
use super::file::{Archive, Frame};
use super::job::Job;
use super::model::BackupPhase;
use super::restore::Source;

/// Limit on the shared content that is kept in memory for later items.
const CACHED_BYTES_MAX: u64 = 16 * 1024 * 1024;

pub(super) struct VerifiedFile<'a> {
    archive: &'a Archive,
    shared: Vec<Frame>,
    /// Shared content by number, and its size.
    cache: RefCell<(HashMap<u64, Shared>, u64)>,
}

impl<'a> VerifiedFile<'a> {
    pub(super) fn new(job: &Job, archive: &'a Archive) -> Result<Self, BackupError> {
        let shared = archive.verify(|fraction| job.advance(BackupPhase::Verifying, fraction))?;
        Ok(Self {
            archive,
            shared,
            cache: RefCell::default(),
        })
    }
}

impl Source for VerifiedFile<'_> {
    fn total(&self) -> u64 {
        self.archive.summary.counts.total()
    }

    fn items(&self, part: Part) -> impl Iterator<Item = Result<Item, BackupError>> {
        let mut items = self.archive.items(Some(part));
        std::iter::from_fn(move || {
            items
                .next_item()
                .map(|next| next.map(|(_, item)| item))
                .transpose()
        })
    }

    fn shared(&self, number: u64) -> Result<Shared, BackupError> {
        let (cache, cached_bytes) = &mut *self.cache.borrow_mut();
        if let Some(shared) = cache.get(&number) {
            return Ok(shared.clone());
        }
        let frame = usize::try_from(number)
            .ok()
            .and_then(|number| self.shared.get(number))
            .copied()
            .ok_or(BackupError::Checksum)?;
        *cached_bytes += u64::from(frame.length);
        if *cached_bytes > CACHED_BYTES_MAX {
            cache.clear();
            *cached_bytes = u64::from(frame.length);
        }
        let Item::Shared(shared) = self.archive.item_at(frame)? else {
            return Err(BackupError::Checksum);
        };
        Ok(cache.entry(number).or_insert(shared).clone())
    }
}
