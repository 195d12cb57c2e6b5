//! A backup file as the source of a restore.

use std::cell::RefCell;
use std::collections::HashMap;

use futures_util::{Stream, stream};
use troupemq_core::replica::backup::{Item, Part, Shared};

use super::error::BackupError;
use super::file::{Archive, Frame, Items, Origin};
use super::job::Job;
use super::large_items;
use super::model::BackupPhase;
use super::restore::Source;

/// Limit on the shared content that is kept in memory for later items.
const CACHED_BYTES_MAX: u64 = 16 * 1024 * 1024;

pub(super) struct VerifiedFile<'a> {
    job: &'a Job,
    archive: &'a Archive,
    pub origin: Origin,
    shared: Vec<Frame>,
    /// Shared content by number, and its size.
    cache: RefCell<(HashMap<u64, Shared>, u64)>,
}

impl<'a> VerifiedFile<'a> {
    pub(super) fn new(job: &'a Job, archive: &'a Archive) -> Result<Self, BackupError> {
        let progress = |fraction| job.advance(BackupPhase::Verifying, fraction);
        let outline = archive.outline(progress)?;
        job.block_on(large_items::admit(&job.node, outline.largest_item_bytes))??;
        Ok(Self {
            job,
            archive,
            origin: outline.origin,
            shared: archive.verify_items(progress)?,
            cache: RefCell::default(),
        })
    }

    /// Reads the next item when there is memory for it, and for the content that it refers to.
    async fn next(&self, items: &mut Items<'_>) -> Result<Option<Item>, BackupError> {
        let Some(frame) = items.next_frame()? else {
            return Ok(None);
        };
        large_items::admit(&self.job.node, frame.length).await?;
        let item = items.read(frame)?;
        if let Some(number) = item.reference() {
            self.admit(number).await?;
        }
        Ok(Some(item))
    }

    fn shared_frame(&self, number: u64) -> Result<Frame, BackupError> {
        usize::try_from(number)
            .ok()
            .and_then(|number| self.shared.get(number))
            .copied()
            .ok_or(BackupError::Checksum)
    }
}

impl Source for VerifiedFile<'_> {
    fn total(&self) -> u64 {
        self.archive.summary.counts.total()
    }

    fn items(&self, part: Part) -> impl Stream<Item = Result<Item, BackupError>> {
        let items = self.archive.items(Some(part));
        stream::try_unfold(items, move |mut items| async move {
            let next = self.next(&mut items).await;
            next.map(|item| item.map(|item| (item, items)))
        })
    }

    async fn admit(&self, number: u64) -> Result<(), BackupError> {
        if self.cache.borrow().0.contains_key(&number) {
            return Ok(());
        }
        large_items::admit(&self.job.node, self.shared_frame(number)?.length).await
    }

    fn shared(&self, number: u64) -> Result<Shared, BackupError> {
        let (cache, cached_bytes) = &mut *self.cache.borrow_mut();
        if let Some(shared) = cache.get(&number) {
            return Ok(shared.clone());
        }
        let frame = self.shared_frame(number)?;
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
