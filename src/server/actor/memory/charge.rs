//! The one place that charges commands for disk space and memory.
//!
//! The commands of one request are charged together and before the first is submitted, so a refused
//! message reaches nobody.
//!
//! These commands are not charged, and never wait:
//!
//! - Acknowledgements, deletions, expiry and disconnects, which make room.
//! - Wills and events, which have no sender to refuse. `room` leaves out the queues that have no
//!   space for them, and `messages` bounds the reports of that.
//! - Commands that move a stored message, such as its assignment to a member of a group.
//! - Settings, and the small tables that have a limit of their own.

use std::time::Duration;

use super::state::Need;
use crate::actor::context::ServerContext;
use crate::actor::memory::state::disk_budget::{Retention, StoredCharge};
use crate::replica::footprint::ENTRY_BYTES;
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::retained_cursor::RetainedPage;
use crate::signal::shortage::Shortage;
use crate::telemetry::RateLimited;

/// Until garbage is collected, data is in the journal and in a table of both the log and the state.
const WRITES: u64 = 4;
/// Disk space for one queue entry, without its payload.
const ENTRY_DISK_BYTES: u64 = 256;
/// The interval of the samples of disk space and memory.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// After this long without room, a page causes a warning, and a copy that is too large is given up.
pub(crate) const PAGE_WAIT: Duration = Duration::from_secs(10);

static PAGE_WAITS: RateLimited = RateLimited::new(PAGE_WAIT);

/// What the commands of one request take on every node.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cost {
    /// The memory of sessions, subscriptions, retained values, users or channels.
    item: Option<(Need, u64)>,
    /// The memory of queue entries, without their messages.
    entries: Option<(Need, u64)>,
    /// The messages, once for each shard that stores them.
    message_bytes: u64,
    /// The part of that in large payloads, which a shard assembles in memory.
    upload_bytes: u64,
    disk: Option<(DiskUse, u64)>,
}

/// How far data may reach into the disk reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DiskUse {
    /// Not at all, or to its end if the message only passes through the log.
    Message(Retention),
    /// To its middle, so that clients can connect and subscribe to drain a full disk.
    Item,
    /// Likewise, so that those clients get their retained messages.
    Page,
}

/// The resource that a request lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    Disk,
    /// For `Cost::item`.
    ItemMemory,
    /// For queue entries or a large payload.
    MessageMemory,
}

impl Lack {
    /// The cause and its remedy, for clients and operators.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Disk => "a node has reached its disk reserve",
            Self::ItemMemory | Self::MessageMemory => {
                "the cluster's memory is full; delete abandoned sessions or retained messages, or \
                 give the nodes more memory"
            }
        }
    }
}

impl Cost {
    /// An item that takes `bytes` of memory. Its record is smaller than that. Only an item that
    /// makes the lasting state grow needs disk space.
    pub fn item(need: Need, bytes: u64) -> Self {
        Self {
            item: Some((need, bytes)),
            disk: matches!(need, Need::New | Need::Growth).then_some((DiskUse::Item, bytes)),
            ..Self::default()
        }
    }

    /// The items of a backup or an import, whose records take `record_bytes`. They may pass the mark,
    /// so that the backup of a full cluster fits into an equal one.
    pub fn bulk(memory_bytes: u64, record_bytes: usize) -> Self {
        Self {
            item: Some((Need::Spare, memory_bytes)),
            disk: Some((DiskUse::Message(Retention::Stored), record_bytes as u64)),
            ..Self::default()
        }
    }

    /// A message of `bytes` that this many commands carry.
    pub fn message(bytes: usize, commands: u64, retention: Retention) -> Self {
        let message_bytes = (bytes as u64).saturating_mul(commands);
        Self {
            message_bytes,
            upload_bytes: if is_uploaded(bytes) { message_bytes } else { 0 },
            disk: Some((
                DiskUse::Message(retention),
                message_bytes + ENTRY_DISK_BYTES / WRITES,
            )),
            ..Self::default()
        }
    }

    /// A page of retained messages for a connected subscriber.
    fn page(page: &RetainedPage) -> Self {
        let (bytes, count) = (page.size_bytes(), page.entries.len() as u64);
        let cost = Self::message(bytes, 1, Retention::Stored)
            .with_entries(count, Some((Need::Work, count * ENTRY_BYTES)));
        Self {
            disk: cost.disk.map(|(_, bytes)| (DiskUse::Page, bytes)),
            ..cost
        }
    }

    /// Adds a retained value or another item to a message.
    #[must_use]
    pub(crate) fn with_item(self, item: Option<(Need, u64)>) -> Self {
        Self { item, ..self }
    }

    /// Adds `count` queue entries to a message, and the memory that they take together.
    #[must_use]
    pub fn with_entries(self, count: u64, entries: Option<(Need, u64)>) -> Self {
        let record_bytes = count * (ENTRY_DISK_BYTES / WRITES);
        Self {
            entries,
            disk: self.disk.map(|(kind, bytes)| (kind, bytes + record_bytes)),
            ..self
        }
    }

    /// The need of the item, if there is one.
    pub fn need(&self) -> Option<Need> {
        self.item.map(|(need, _)| need)
    }
}

/// Whether a message of this size is sent to its shards in parts.
pub(crate) fn is_uploaded(bytes: usize) -> bool {
    bytes > INLINE_BYTES_MAX
}

impl ServerContext {
    /// Charges a request, or counts its refusal. Keep the charge until its commands are applied.
    pub fn charge(&self, cost: Cost) -> Result<StoredCharge, Lack> {
        self.try_charge(cost).inspect_err(|lack| {
            if *lack != Lack::Disk {
                self.metrics.memory.refusals_total.inc();
            }
        })
    }

    /// Like `charge`, but it counts no refusal.
    pub fn try_charge(&self, cost: Cost) -> Result<StoredCharge, Lack> {
        let memory = self.memory_admission();
        let mut charge = StoredCharge::default();
        if let Some((need, bytes)) = cost.item {
            charge.include(memory.admit(need, bytes).ok_or(Lack::ItemMemory)?);
        }
        if let Some((need, bytes)) = cost.entries {
            let bytes = bytes + self.resident_bytes(cost.message_bytes);
            let entries = memory.admit_entries(need, bytes);
            charge.include(entries.ok_or(Lack::MessageMemory)?);
        }
        // `Share::Uploads` limits how many uploads are on their way. So each must only fit alone.
        if cost.upload_bytes > memory.transit_bytes_max() {
            return Err(Lack::MessageMemory);
        }
        if let Some((kind, bytes)) = cost.disk {
            let bytes = bytes.saturating_mul(WRITES);
            let on_disk = match kind {
                DiskUse::Message(retention) => self.disk.admit(retention, bytes),
                DiskUse::Page => self.disk.admit_within_reserve(bytes),
                // Messages that were just admitted must not keep their subscriber out. The charge
                // for memory bounds the items between two samples.
                DiskUse::Item => {
                    (bytes <= self.disk.bytes_within_reserve()).then(StoredCharge::default)
                }
            };
            charge.include(on_disk.ok_or(Lack::Disk)?);
        }
        Ok(charge)
    }

    /// Waits until a page of retained messages can be charged. One that only has cursors is free.
    pub(crate) async fn charge_page(&self, page: &RetainedPage) -> StoredCharge {
        if page.entries.is_empty() {
            return StoredCharge::default();
        }
        let cost = Cost::page(page);
        let mut waited = Duration::ZERO;
        loop {
            let mut permit = None;
            if cost.upload_bytes > 0 {
                permit = Some(self.limits.uploads.turn(page.size_bytes()).await);
            }
            match self.try_charge(cost) {
                Ok(mut charge) => {
                    charge.permit = permit.map(Box::new);
                    return charge;
                }
                Err(lack) if waited >= PAGE_WAIT => crate::warn_limited!(
                    PAGE_WAITS,
                    cause = lack.text(),
                    "retained messages for a new subscription wait for room"
                ),
                Err(_) => {}
            }
            drop(permit);
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            waited += SAMPLE_INTERVAL;
        }
    }

    /// The resource of which a page needs more than this node's whole share. A node in its reserve is
    /// no such cause: the operator is warned of that, and pages wait for its end.
    pub(crate) fn exceeded_share(&self, page: &RetainedPage) -> Option<Shortage> {
        let cost = Cost::page(page);
        let memory = self.memory_admission();
        let disk_bytes = cost.disk.map_or(0, |(_, bytes)| bytes * WRITES);
        if cost.upload_bytes > memory.transit_bytes_max() && memory.all_have_spare_memory() {
            Some(Shortage::Memory)
        } else if disk_bytes > self.disk.bytes_within_reserve() && self.disk.full_nodes().is_empty()
        {
            Some(Shortage::Disk)
        } else {
            None
        }
    }

    /// The size of a page that would wait for other charges at most, and not for room. It leaves half
    /// of the room for the page's entries.
    pub(crate) fn page_bytes_max(&self) -> usize {
        let on_disk = self.disk.bytes_within_reserve() / WRITES;
        let bytes = on_disk.min(self.memory_admission().transit_bytes_max()) / 2;
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// The part of `message_bytes` that stays in memory.
    pub(super) fn resident_bytes(&self, message_bytes: u64) -> u64 {
        if self.disk.is_absent() {
            message_bytes
        } else {
            0
        }
    }
}
