//! The payload store of a shard: payloads that are stored apart from the records that refer to
//! them.
//!
//! A payload gets here by upload (see `large_payload`) or when its records are written (see
//! `state::sharing`). It is stored in parts, and deleted in the same batch as the last record that
//! refers to it. A queue entry holds its reference in its `Slot`. Those of retained messages and
//! outbox events are in a table here. A pinned payload stays without references (see
//! `retained::copies`).
//!
//! With a disk, a written payload stays in memory only while a message holds it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use ahash::RandomState;
use bytes::Bytes;

use super::limits::{PART_BYTES, PAYLOAD_BYTES_MAX};
use super::loaded::{Buffer, Loaded};
use super::ranges::StoredPayload;
use super::reader::DiskReader;
use crate::mqtt::Message;
use crate::replica::ids::{Incarnation, NodeId};
use crate::replica::message::{Place, place};
use crate::replica::records::{
    DirtyRecords, MESSAGE, NUMBERED, PayloadDigest, PayloadId, ReadError, RecordKey,
};

pub(crate) const PAYLOAD_MISSING: &str = "its payload is missing or incomplete";

/// The stored size of a queue entry without its message, approximately.
pub(crate) const ENTRY_BYTES: u64 = 160;

/// How this replica stores an entry's message: not yet, inline, or through a handle of the payload
/// store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct StoredAs(pub u32);

impl StoredAs {
    pub(crate) const UNWRITTEN: Self = Self(0);
    pub(crate) const INLINE: Self = Self(1);

    pub(super) fn is_handle(self) -> bool {
        self.0 > Self::INLINE.0
    }

    pub(super) fn next_handle(self) -> Self {
        Self(self.0.wrapping_add(1).max(Self::INLINE.0 + 1))
    }
}

/// A queue entry as the store counts it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoredEntry {
    /// The size of its whole message.
    pub bytes: u64,
    pub stored_as: StoredAs,
}

#[derive(Debug)]
struct Payload {
    bytes_total: usize,
    /// Length of all parts but the last.
    part_bytes: usize,
    content: Content,
    /// Where the bytes were when the state last held them.
    place: Option<Place>,
    /// False for an upload whose command is still to come. A used payload is deleted once no record
    /// refers to it.
    used: bool,
    /// Written records that refer to it.
    references: usize,
    /// How slots refer to it, once one does.
    handle: Option<StoredAs>,
}

#[derive(Debug)]
enum Content {
    Filling(Vec<u8>),
    Whole(Arc<Buffer>),
    /// This many bytes are on disk. Any copy in memory is tracked by `Loaded`.
    Stored(usize),
}

impl Content {
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Filling(bytes) => Some(bytes),
            Self::Whole(buffer) => Some(&buffer.bytes),
            Self::Stored(_) => None,
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Stored(length) => *length,
            Self::Filling(_) | Self::Whole(_) => self.bytes().map_or(0, <[u8]>::len),
        }
    }
}

impl Payload {
    /// A part as stored, by its number.
    fn part(&self, ordinal: u32) -> Option<&[u8]> {
        let bytes = self.content.bytes()?;
        let start = usize::try_from(ordinal)
            .ok()?
            .checked_mul(self.part_bytes)?;
        let end = start.saturating_add(self.part_bytes).min(bytes.len());
        bytes.get(start..end).filter(|part| !part.is_empty())
    }

    fn parts(&self) -> u32 {
        u32::try_from(self.content.len().div_ceil(self.part_bytes.max(1))).unwrap_or(u32::MAX)
    }

    /// Appends a part. Returns false if it is not the expected next part.
    fn append(&mut self, offset: usize, part: &[u8]) -> bool {
        let end = offset.saturating_add(part.len());
        let fits = self.is_next_part(offset, part.len());
        match &mut self.content {
            Content::Filling(bytes) if fits => bytes.extend_from_slice(part),
            Content::Stored(length) if fits => *length = end,
            Content::Filling(_) | Content::Whole(_) | Content::Stored(_) => return false,
        }
        true
    }

    fn is_next_part(&self, offset: usize, len: usize) -> bool {
        let end = offset.saturating_add(len);
        self.content.len() == offset
            && offset.is_multiple_of(self.part_bytes)
            && (1..=self.part_bytes).contains(&len)
            && end <= self.bytes_total
            && (end == self.bytes_total || len == self.part_bytes)
    }
}

const NOT_NEXT_PART: &str = "it is not the next part";

/// The payloads of a shard, and the byte counts of its queues.
#[derive(Debug, Default)]
pub(crate) struct PayloadStore {
    by_id: BTreeMap<PayloadId, Payload>,
    /// Finds the payload that a message holds.
    by_place: BTreeMap<Place, PayloadId>,
    by_handle: HashMap<StoredAs, PayloadId, RandomState>,
    last_handle: StoredAs,
    last_serial: u64,
    /// Payloads that are being uploaded, or are complete but unused. At most one per node.
    uploading: BTreeMap<NodeId, PayloadId>,
    /// Those of them that a part of a broadcast has used, and that wait for its next part.
    pub kept_uploads: BTreeMap<NodeId, PayloadId>,
    /// The payload that a retained message or outbox event referred to when it was last written.
    referring: HashMap<RecordKey, PayloadId, RandomState>,
    /// The payloads of the retained copies.
    pinned: BTreeMap<PayloadId, PayloadDigest>,
    /// See `first_equal`.
    restored: BTreeMap<PayloadDigest, PayloadId>,
    /// Payloads that were used, or lost a reference, since the last write.
    touched: BTreeSet<PayloadId>,
    /// Complete payloads whose bytes are owned by `by_id`.
    whole: BTreeSet<PayloadId>,
    loaded: Loaded,
    /// The lengths of all payloads.
    payload_bytes: u64,
    /// The written queue entries, without what they refer to.
    written_bytes: u64,
    /// The unwritten queue entries, each with its whole message.
    unwritten_bytes: u64,
    /// What was queued since the last write, with each message counted once.
    arrived_bytes: u64,
}

impl PayloadStore {
    /// Bytes received for unused payloads.
    #[cfg(test)]
    pub(crate) fn uploading_bytes(&self) -> usize {
        let of = |id| {
            self.by_id
                .get(id)
                .map_or(0, |payload: &Payload| payload.content.len())
        };
        self.uploading.values().map(of).sum()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.referring.is_empty() && self.by_handle.is_empty()
    }

    /// See `State::stored_bytes`. Both counts of the unwritten entries are upper bounds.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.payload_bytes + self.written_bytes + self.unwritten_bytes.min(self.arrived_bytes)
    }

    pub(crate) fn loaded(&self) -> Loaded {
        self.loaded.clone()
    }

    /// The stored payload that a message holds, if any.
    pub(crate) fn of(&self, message: &Message) -> Option<PayloadId> {
        let held = place(&message.payload);
        let id = *self.by_place.get(&held)?;
        let now = match &self.by_id.get(&id)?.content {
            Content::Filling(_) => return None,
            Content::Whole(buffer) => place(&buffer.bytes),
            // The address of an unloaded payload may have been reused.
            Content::Stored(_) => place(&self.loaded.payloads.get(id)?.bytes),
        };
        (now == held).then_some(id)
    }

    /// The bytes of a complete payload.
    pub(crate) fn read(
        &self,
        id: PayloadId,
        disk: Option<&DiskReader>,
    ) -> Result<Option<Bytes>, ReadError> {
        match (
            self.by_id
                .get(&id)
                .filter(|_| self.is_complete(id))
                .map(|payload| &payload.content),
            disk,
        ) {
            (Some(Content::Whole(buffer)), _) => Ok(Some(Arc::clone(buffer).share())),
            (Some(Content::Stored(_)), Some(disk)) => disk.payload(id, false),
            (Some(Content::Stored(_) | Content::Filling(_)) | None, _) => Ok(None),
        }
    }

    /// Completes the message of a record that refers to `id`.
    pub(crate) fn resolve(
        &self,
        stored: &Message,
        id: PayloadId,
        disk: Option<&DiskReader>,
    ) -> Result<Arc<Message>, ReadError> {
        self.loaded
            .resolve(stored, id, || self.read(id, disk))?
            .ok_or_else(|| ReadError(PAYLOAD_MISSING.to_owned()))
    }

    /// Whether all parts have arrived.
    pub(crate) fn is_complete(&self, id: PayloadId) -> bool {
        let complete = |payload: &Payload| {
            payload.content.len() == payload.bytes_total
                && !matches!(payload.content, Content::Filling(_))
        };
        self.by_id.get(&id).is_some_and(complete)
    }

    pub(crate) fn length(&self, id: PayloadId) -> usize {
        self.by_id.get(&id).map_or(0, |payload| payload.bytes_total)
    }

    /// Whether a part is on disk only.
    pub(crate) fn is_stored(&self, id: PayloadId, ordinal: u32) -> bool {
        self.by_id.get(&id).is_some_and(|payload| {
            matches!(payload.content, Content::Stored(_)) && ordinal < payload.parts()
        })
    }

    /// The payload of an entry, if it is on disk and apart from the rest of the message.
    pub(crate) fn on_disk(&self, entry: StoredEntry, disk: &DiskReader) -> Option<StoredPayload> {
        let id = self.id_of(entry).filter(|id| !id.is_message())?;
        let payload = self.by_id.get(&id)?;
        matches!(payload.content, Content::Stored(_)).then(|| StoredPayload {
            disk: disk.clone(),
            id,
            bytes_total: payload.bytes_total,
            part_bytes: payload.part_bytes,
        })
    }

    /// Records where a payload was loaded for a message, so that `of` finds it.
    pub(crate) fn adopt(&mut self, id: PayloadId, message: &Message) {
        if !id.is_message() {
            self.set_place(id, place(&message.payload));
        }
    }

    fn set_place(&mut self, id: PayloadId, place: Place) {
        let Some(payload) = self.by_id.get_mut(&id) else {
            return;
        };
        let before = payload.place.replace(place);
        if let Some(before) =
            before.filter(|before| *before != place && self.by_place.get(before) == Some(&id))
        {
            self.by_place.remove(&before);
        }
        self.by_place.insert(place, id);
    }

    /// Releases the used payloads, which are now on disk. They stay in memory only while a message
    /// holds them.
    pub(crate) fn evict(&mut self) {
        self.whole.retain(|id| {
            let Some(payload) = self.by_id.get_mut(id) else {
                return false;
            };
            if !payload.used || self.uploading.get(&id.node) == Some(id) {
                return true;
            }
            if let Content::Whole(buffer) =
                std::mem::replace(&mut payload.content, Content::Stored(payload.bytes_total))
            {
                self.loaded.payloads.share(*id, buffer);
            }
            false
        });
    }

    /// A part as it is stored: the payload's total length, and the part's bytes.
    pub(crate) fn part(&self, id: PayloadId, ordinal: u32) -> Option<(u64, &[u8])> {
        let payload = self.by_id.get(&id)?;
        Some((payload.bytes_total as u64, payload.part(ordinal)?))
    }

    /// All parts of the payloads that are being uploaded, pinned or `live`.
    pub(crate) fn parts(&self, live: impl Fn(&PayloadId) -> bool) -> Vec<(PayloadId, u32)> {
        let kept = self
            .by_id
            .iter()
            .filter(|(id, _)| live(id) || self.is_uploading(**id) || self.pinned.contains_key(id));
        kept.flat_map(|(id, payload)| (0..payload.parts()).map(|ordinal| (*id, ordinal)))
            .collect()
    }

    fn begin(&mut self, id: PayloadId, bytes_total: usize, part_bytes: usize, content: Content) {
        let payload = Payload {
            bytes_total,
            part_bytes,
            content,
            place: None,
            used: false,
            references: 0,
            handle: None,
        };
        let replaced = self
            .by_id
            .insert(id, payload)
            .map_or(0, |replaced| replaced.bytes_total);
        self.payload_bytes = self.payload_bytes + bytes_total as u64 - replaced as u64;
    }

    fn begin_filling(&mut self, id: PayloadId, bytes_total: usize, part_bytes: usize) {
        self.begin(
            id,
            bytes_total,
            part_bytes,
            Content::Filling(Vec::with_capacity(bytes_total)),
        );
    }

    /// Appends a part, which may complete the payload. Returns `None` if it is not the expected
    /// next part.
    fn append(&mut self, id: PayloadId, offset: usize, part: &[u8]) -> Option<()> {
        let is_next = self.by_id.get_mut(&id)?.append(offset, part);
        is_next.then(|| self.complete_if_full(id))
    }

    fn complete_if_full(&mut self, id: PayloadId) {
        if let Some(payload) = self.by_id.get_mut(&id)
            && let Content::Filling(bytes) = &mut payload.content
            && bytes.len() == payload.bytes_total
        {
            let buffer = Buffer::new(std::mem::take(bytes).into(), None);
            let place = place(&buffer.bytes);
            payload.content = Content::Whole(buffer);
            self.whole.insert(id);
            self.set_place(id, place);
        }
    }

    /// Removes a payload and marks its records for deletion.
    fn remove(&mut self, id: PayloadId, dirty: &mut DirtyRecords) {
        let Some(payload) = self.by_id.remove(&id) else {
            return;
        };
        self.payload_bytes -= payload.bytes_total as u64;
        self.whole.remove(&id);
        if let Some(handle) = payload.handle {
            self.by_handle.remove(&handle);
        }
        if let Some(place) = payload
            .place
            .filter(|place| self.by_place.get(place) == Some(&id))
        {
            self.by_place.remove(&place);
        }
        (0..payload.parts()).for_each(|ordinal| dirty.gone(RecordKey::PayloadPart(id, ordinal)));
    }
}

/// Uploads.
impl PayloadStore {
    pub(crate) fn is_uploading(&self, id: PayloadId) -> bool {
        self.uploading.get(&id.node) == Some(&id)
    }

    pub(crate) fn begin_upload(&mut self, id: PayloadId, bytes_total: usize, part_bytes: usize) {
        self.begin_filling(id, bytes_total, part_bytes);
        self.uploading.insert(id.node, id);
    }

    pub(crate) fn upload_of(&self, node: NodeId, incarnation: Incarnation) -> Option<PayloadId> {
        self.uploading
            .get(&node)
            .copied()
            .filter(|id| id.incarnation == incarnation)
    }

    /// Appends a part to an upload, and returns the key of its record.
    pub(crate) fn upload(
        &mut self,
        (node, incarnation): (NodeId, Incarnation),
        offset: usize,
        part: &[u8],
    ) -> Option<RecordKey> {
        let id = self.upload_of(node, incarnation)?;
        let ordinal = self.by_id.get(&id)?.parts();
        self.append(id, offset, part)
            .map(|()| RecordKey::PayloadPart(id, ordinal))
    }

    /// Ends an upload and returns its bytes, if it is complete.
    pub(crate) fn finish_upload(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        dirty: &mut DirtyRecords,
    ) -> Option<Bytes> {
        let id = self.upload_of(node, incarnation)?;
        // An upload is always in memory.
        let bytes = self.read(id, None).ok()??;
        self.end_used_upload(id, dirty);
        Some(bytes)
    }

    /// Like `finish_upload`, but the upload stays for another command.
    pub(crate) fn keep_upload(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        dirty: &mut DirtyRecords,
    ) -> Option<Bytes> {
        let id = self.upload_of(node, incarnation)?;
        let bytes = self.read(id, None).ok()??;
        if self.kept_uploads.insert(node, id).is_none() {
            dirty.created(RecordKey::KeptUpload(node));
        }
        Some(bytes)
    }

    /// From now on, the payload stays only while records refer to it.
    fn end_used_upload(&mut self, id: PayloadId, dirty: &mut DirtyRecords) {
        self.uploading.remove(&id.node);
        if self.kept_uploads.remove(&id.node).is_some() {
            dirty.gone(RecordKey::KeptUpload(id.node));
        }
        if let Some(payload) = self.by_id.get_mut(&id) {
            payload.used = true;
            self.touched.insert(id);
        }
    }

    /// Discards a node's upload if it belongs to incarnation `through` or an older one.
    pub(crate) fn discard_upload(
        &mut self,
        node: NodeId,
        through: Incarnation,
        dirty: &mut DirtyRecords,
    ) {
        let Some(id) = self
            .uploading
            .get(&node)
            .copied()
            .filter(|id| id.incarnation <= through)
        else {
            return;
        };
        if self.kept_uploads.contains_key(&node) {
            return self.end_used_upload(id, dirty);
        }
        self.uploading.remove(&node);
        self.remove(id, dirty);
    }
}

/// The payloads of retained copies.
impl PayloadStore {
    /// Adds a payload that came inside its command.
    pub(crate) fn add_as(&mut self, id: PayloadId, payload: &Bytes, dirty: &mut DirtyRecords) {
        self.insert(id, payload.clone(), dirty);
        self.set_place(id, place(payload));
    }

    pub(crate) fn pin(&mut self, id: PayloadId, digest: PayloadDigest) {
        if let Some(payload) = self.by_id.get_mut(&id) {
            payload.used = true;
            self.pinned.insert(id, digest);
            self.touch(id);
        }
    }

    pub(crate) fn unpin(&mut self, id: PayloadId) {
        self.pinned.remove(&id);
        self.touch(id);
    }

    pub(crate) fn pinned_as(&self, id: PayloadId) -> Option<PayloadDigest> {
        self.pinned.get(&id).copied()
    }

    /// Makes the next `collect` check the references of a payload.
    pub(crate) fn touch(&mut self, id: PayloadId) {
        self.touched.insert(id);
    }

    /// The pinned payloads that the next `collect` will find without references.
    pub(crate) fn newly_unused(&self) -> impl Iterator<Item = PayloadDigest> {
        self.touched
            .iter()
            .filter(|id| self.by_id.get(id).is_some_and(|it| it.references == 0))
            .filter_map(|id| self.pinned_as(*id))
    }
}

/// Payloads that are added at a write.
impl PayloadStore {
    pub(crate) fn add(&mut self, payload: &Bytes, dirty: &mut DirtyRecords) -> PayloadId {
        let id = self.next_id(NUMBERED);
        self.insert(id, payload.clone(), dirty)
    }

    /// Like `add`, but returns an equal payload that was added in the same way, if there is one.
    pub(crate) fn add_by_content(
        &mut self,
        payload: &Bytes,
        dirty: &mut DirtyRecords,
    ) -> PayloadId {
        let id = PayloadId::of_content(payload);
        if self.by_id.contains_key(&id) {
            id
        } else {
            self.insert(id, payload.clone(), dirty)
        }
    }

    /// Returns the first payload with the bytes of `id` that was passed here since the load. Unlike
    /// `add_by_content`, it does not write a large upload again.
    pub(crate) fn first_equal(&mut self, id: PayloadId, payload: &Bytes) -> PayloadId {
        if !id.is_unique() || self.is_stored(id, 0) {
            return id;
        }
        self.restored.retain(|_, it| self.by_id.contains_key(it));
        let digest = PayloadDigest::of(payload);
        *self.restored.entry(digest).or_insert(id)
    }

    pub(crate) fn add_message(&mut self, encoded: Vec<u8>, dirty: &mut DirtyRecords) -> PayloadId {
        let id = self.next_id(MESSAGE);
        self.insert(id, encoded.into(), dirty)
    }

    fn next_id(&mut self, kind: NodeId) -> PayloadId {
        self.last_serial = self.last_serial.wrapping_add(1);
        PayloadId {
            node: kind,
            incarnation: 0,
            seq: self.last_serial,
        }
    }

    fn insert(&mut self, id: PayloadId, bytes: Bytes, dirty: &mut DirtyRecords) -> PayloadId {
        self.begin(
            id,
            bytes.len(),
            bytes.len().min(PART_BYTES),
            Content::Whole(Buffer::new(bytes, None)),
        );
        self.whole.insert(id);
        let parts = self.by_id.get(&id).map_or(0, Payload::parts);
        (0..parts).for_each(|ordinal| dirty.created(RecordKey::PayloadPart(id, ordinal)));
        id
    }
}

/// References and byte counts.
impl PayloadStore {
    /// Counts a message that is about to be queued for some receivers.
    pub(crate) fn message_arrived(&mut self, message: &Message, receivers: usize) {
        self.arrived_bytes += message.size_bytes() as u64 + receivers as u64 * ENTRY_BYTES;
    }

    /// Counts a new, unwritten queue entry.
    pub(crate) fn entry_added(&mut self, bytes: u64) {
        self.unwritten_bytes += bytes;
    }

    /// Counts an entry as written, with a reference to a payload or with its whole message.
    pub(crate) fn entry_written(&mut self, bytes: u64, id: Option<PayloadId>) -> StoredAs {
        self.unwritten_bytes -= bytes;
        let stored_as = id
            .and_then(|id| self.acquire(id))
            .unwrap_or(StoredAs::INLINE);
        self.written_bytes += self.own_bytes(StoredEntry { bytes, stored_as });
        stored_as
    }

    /// Stops counting an entry that leaves its queue or loses its message. Its payload stays
    /// readable until the next write.
    pub(crate) fn release(&mut self, entry: StoredEntry) {
        if entry.stored_as == StoredAs::UNWRITTEN {
            self.unwritten_bytes -= entry.bytes;
            return;
        }
        self.written_bytes -= self.own_bytes(entry);
        if let Some(id) = self.id_of(entry) {
            self.remove_reference(id);
        }
    }

    /// The payload that a written entry refers to.
    pub(crate) fn id_of(&self, entry: StoredEntry) -> Option<PayloadId> {
        Some(entry.stored_as)
            .filter(|stored| stored.is_handle())
            .and_then(|handle| self.by_handle.get(&handle).copied())
    }

    /// The bytes of an entry's own record.
    pub(crate) fn own_bytes(&self, entry: StoredEntry) -> u64 {
        match self.id_of(entry) {
            Some(id) if id.is_message() => ENTRY_BYTES,
            Some(id) => entry.bytes.saturating_sub(self.length(id) as u64),
            None => entry.bytes,
        }
    }

    /// Adds a reference from a slot.
    fn acquire(&mut self, id: PayloadId) -> Option<StoredAs> {
        self.add_reference(id);
        let payload = self.by_id.get_mut(&id)?;
        while payload.handle.is_none() {
            self.last_handle = self.last_handle.next_handle();
            if *self.by_handle.entry(self.last_handle).or_insert(id) == id {
                payload.handle = Some(self.last_handle);
            }
        }
        payload.handle
    }

    /// Sets the reference of a retained message or outbox event that is written or loaded.
    pub(crate) fn refer(&mut self, key: &RecordKey, now: Option<PayloadId>) {
        let before = match now {
            Some(id) => self.referring.insert(key.clone(), id),
            None if self.referring.is_empty() => None,
            None => self.referring.remove(key),
        };
        now.into_iter().for_each(|id| self.add_reference(id));
        before.into_iter().for_each(|id| self.remove_reference(id));
    }

    pub(crate) fn referred_by(&self, key: &RecordKey) -> Option<PayloadId> {
        self.referring.get(key).copied()
    }

    pub(crate) fn referring(&self) -> impl Iterator<Item = (&RecordKey, PayloadId)> {
        self.referring.iter().map(|(key, id)| (key, *id))
    }

    fn add_reference(&mut self, id: PayloadId) {
        if let Some(payload) = self.by_id.get_mut(&id) {
            payload.used = true;
            payload.references += 1;
        }
    }

    fn remove_reference(&mut self, id: PayloadId) {
        let Some(payload) = self.by_id.get_mut(&id) else {
            return;
        };
        payload.references = payload.references.saturating_sub(1);
        if payload.references == 0 {
            self.touched.insert(id);
        }
    }

    /// Removes the payloads without references. Call it once all changed records have theirs.
    pub(crate) fn collect(&mut self, dirty: &mut DirtyRecords) {
        self.arrived_bytes = 0;
        for id in std::mem::take(&mut self.touched) {
            if self
                .by_id
                .get(&id)
                .is_some_and(|payload| payload.used && payload.references == 0)
                && !self.pinned.contains_key(&id)
                && !self.is_uploading(id)
            {
                self.remove(id, dirty);
            }
        }
    }

    /// Compares the counts with those of all queue entries of the shard, given with their `seq`.
    pub(crate) fn check(
        &self,
        entries: impl Iterator<Item = (u64, StoredEntry)>,
    ) -> Result<(), String> {
        let mut references: BTreeMap<PayloadId, usize> = BTreeMap::new();
        let mut written = 0;
        let mut unwritten = 0;
        for (seq, entry) in entries {
            *(if entry.stored_as == StoredAs::UNWRITTEN {
                &mut unwritten
            } else {
                &mut written
            }) += self.own_bytes(entry);
            if entry.stored_as.is_handle() {
                let id = self
                    .id_of(entry)
                    .ok_or_else(|| format!("entry {seq} refers to a freed payload"))?;
                *references.entry(id).or_default() += 1;
            }
        }
        self.referring
            .values()
            .for_each(|id| *references.entry(*id).or_default() += 1);
        let mut needed = references.keys().chain(self.pinned.keys());
        if let Some(id) = needed.find(|id| !self.is_complete(**id)) {
            return Err(format!("{id:?} is referenced, but freed or incomplete"));
        }
        for (id, payload) in &self.by_id {
            let found = references.get(id).copied().unwrap_or(0);
            if found != payload.references {
                return Err(format!(
                    "{id:?} has {found} references, but a count of {}",
                    payload.references
                ));
            }
            let is_held = self.is_uploading(*id) || self.pinned.contains_key(id);
            if found == 0 && !self.touched.contains(id) && !is_held {
                return Err(format!("{id:?} has no references and will not be freed"));
            }
        }
        let found = (
            self.by_id
                .values()
                .map(|payload| payload.bytes_total as u64)
                .sum::<u64>(),
            written,
            unwritten,
        );
        let counted = (self.payload_bytes, self.written_bytes, self.unwritten_bytes);
        if found == counted {
            Ok(())
        } else {
            Err(format!(
                "payload, written and unwritten bytes are {found:?}, not {counted:?}"
            ))
        }
    }
}

/// Loading.
impl PayloadStore {
    /// Loads a stored part. With a disk, only its length is kept.
    pub(crate) fn load(
        &mut self,
        (id, ordinal): (PayloadId, u32),
        bytes_total: u64,
        part: &[u8],
        over_disk: bool,
    ) -> Result<(), &'static str> {
        let offset = self.begin_load((id, ordinal), bytes_total, part.len(), over_disk)?;
        self.append(id, offset, part).ok_or(NOT_NEXT_PART)
    }

    /// Like `load` over a disk, given only the length of the part.
    pub(crate) fn load_length(
        &mut self,
        (id, ordinal): (PayloadId, u32),
        bytes_total: u64,
        len: usize,
    ) -> Result<(), &'static str> {
        let offset = self.begin_load((id, ordinal), bytes_total, len, true)?;
        let payload = self
            .by_id
            .get_mut(&id)
            .filter(|it| it.is_next_part(offset, len));
        payload.ok_or(NOT_NEXT_PART)?.content = Content::Stored(offset + len);
        Ok(())
    }

    /// Creates the payload for its first part. Returns the offset of the part.
    fn begin_load(
        &mut self,
        (id, ordinal): (PayloadId, u32),
        bytes_total: u64,
        len: usize,
        over_disk: bool,
    ) -> Result<usize, &'static str> {
        let bytes_total = usize::try_from(bytes_total)
            .ok()
            .filter(|total| *total <= PAYLOAD_BYTES_MAX)
            .ok_or("it is too long")?;
        if ordinal == 0 && self.by_id.contains_key(&id) {
            return Err("it occurs twice");
        }
        if ordinal == 0 && over_disk {
            self.begin(id, bytes_total, len, Content::Stored(0));
        } else if ordinal == 0 {
            self.begin_filling(id, bytes_total, len);
        }
        if matches!(id.node, NUMBERED | MESSAGE) {
            self.last_serial = self.last_serial.max(id.seq);
        }
        let payload = self
            .by_id
            .get(&id)
            .ok_or("the parts before it are missing")?;
        if payload.bytes_total != bytes_total {
            return Err("its total length differs from that of earlier parts");
        }
        let offset = usize::try_from(ordinal)
            .unwrap_or(usize::MAX)
            .saturating_mul(payload.part_bytes);
        Ok(offset)
    }

    /// Treats unreferenced payloads as unfinished uploads, and returns them with the kept ones.
    pub(crate) fn find_uploads(&mut self) -> Vec<PayloadId> {
        let unused = self.by_id.iter().filter(|(_, payload)| !payload.used);
        self.uploading = unused.map(|(id, _)| (id.node, *id)).collect();
        self.uploading.extend(&self.kept_uploads);
        self.uploading.values().copied().collect()
    }

    /// Loads the bytes of an unfinished upload.
    pub(crate) fn load_upload(
        &mut self,
        id: PayloadId,
        disk: &DiskReader,
    ) -> Result<(), ReadError> {
        let Some(payload) = self.by_id.get_mut(&id) else {
            return Ok(());
        };
        let length = payload.content.len();
        let (bytes, _) = disk.parts(id)?;
        if bytes.len() != length {
            return Err(ReadError(format!(
                "incomplete payload changed on disk: expected {length} bytes, read {}",
                bytes.len()
            )));
        }
        // `DiskReader::parts` has reserved room for the whole payload.
        payload.content = Content::Filling(bytes);
        self.complete_if_full(id);
        Ok(())
    }
}
