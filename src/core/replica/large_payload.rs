//! Payloads that are too large for one log entry.
//!
//! Log entries must stay small, so that heartbeats and other clients' commands can pass between
//! them. A payload above [`INLINE_BYTES_MAX`] is therefore uploaded in parts (`Command::Part`)
//! ahead of the command that uses it (`Command::Whole`).
//!
//! A node uploads one payload per shard at a time. Other commands may come between the parts. An
//! upload is discarded when its incarnation ends.
//!
//! A used payload is stored once, in parts, and shared by all records that refer to it. It is
//! deleted with the last of them. References are counted in `State::take_changes`, because every
//! record change passes through there.
//!
//! With a disk (see `on_disk`), a stored payload stays in memory only while a message holds it.
//! Reading a queue entry loads it again, or shares a copy that is already loaded.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use ahash::RandomState;
use bytes::Bytes;
use parking_lot::Mutex;

use super::apply::Scope;
use super::command::{Command, PartCommand, Target};
use super::event::{OutboxEvent, Outcome};
use super::ids::{Incarnation, NodeId};
use super::on_disk::{DiskReader, ReadError};
use super::record::DirtyRecords;
use super::record_key::RecordKey;
use super::session::Queue;
use super::slot::Slot;
use super::state::State;
use crate::mqtt::{Message, ReasonCode, topic_filter};

/// Payloads up to this length are sent and stored inside the message.
pub const INLINE_BYTES_MAX: usize = 1024 * 1024;
/// Length of every part except the last.
pub const PART_BYTES: usize = 512 * 1024;
/// The maximum MQTT packet size, which also bounds a payload.
pub const PAYLOAD_BYTES_MAX: usize = 268_435_460;

/// Identifies a large payload by the command that carried its first part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PayloadId {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub seq: u64,
}

impl PayloadId {
    pub(super) const BYTES: usize = 24;

    /// Big-endian, in the order of the fields.
    pub(super) fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let fields = [self.node, self.incarnation, self.seq].map(u64::to_be_bytes);
        bytes.iter_mut().zip(fields.as_flattened()).for_each(|(byte, field)| *byte = *field);
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (node, rest) = bytes.split_first_chunk()?;
        let (incarnation, seq) = rest.split_first_chunk()?;
        let seq = u64::from_be_bytes(seq.try_into().ok()?);
        Some(Self { node: u64::from_be_bytes(*node), incarnation: u64::from_be_bytes(*incarnation), seq })
    }
}

#[derive(Debug)]
struct LargePayload {
    bytes_total: usize,
    /// Length of all parts but the last.
    part_bytes: usize,
    content: Content,
    /// Address and length of the bytes when the state last held them.
    place: Option<(usize, usize)>,
    /// Its command was applied, so it is deleted once no record refers to it.
    used: bool,
    /// Records that refer to it, as of the last `take_changes`.
    references: usize,
}

#[derive(Debug)]
enum Content {
    Filling(Vec<u8>),
    Whole(Arc<Vec<u8>>),
    /// This many bytes are on disk. Any copy in memory is tracked by `LoadedPayloads`.
    Stored(usize),
}

impl Content {
    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Filling(bytes) => Some(bytes),
            Self::Whole(bytes) => Some(bytes),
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

/// Weak references to stored payloads that some message still holds in memory.
#[derive(Debug, Clone, Default)]
pub(super) struct LoadedPayloads(Arc<Mutex<Held>>);

type Held = HashMap<PayloadId, Weak<Vec<u8>>, RandomState>;

impl LoadedPayloads {
    pub(super) fn get(&self, id: PayloadId) -> Option<Bytes> {
        self.0.lock().get(&id)?.upgrade().map(shared)
    }

    /// Registers bytes read from disk, or returns the copy that another reader registered first.
    pub(super) fn share(&self, id: PayloadId, bytes: Vec<u8>) -> Bytes {
        let mut loaded = self.0.lock();
        if let Some(bytes) = loaded.get(&id).and_then(Weak::upgrade) {
            return shared(bytes);
        }
        let bytes = Arc::new(bytes);
        // Reading a payload that was deleted in the meantime leaves a stale entry.
        loaded.retain(|_, bytes| bytes.strong_count() > 0);
        loaded.insert(id, Arc::downgrade(&bytes));
        shared(bytes)
    }

    fn insert(&self, id: PayloadId, bytes: &Arc<Vec<u8>>) {
        self.0.lock().insert(id, Arc::downgrade(bytes));
    }

    fn remove(&self, id: PayloadId) {
        self.0.lock().remove(&id);
    }
}

fn shared(bytes: Arc<Vec<u8>>) -> Bytes {
    struct Shared(Arc<Vec<u8>>);
    impl AsRef<[u8]> for Shared {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Shared(bytes))
}

impl LargePayload {
    /// A part as stored, by its number.
    fn part(&self, ordinal: u32) -> Option<&[u8]> {
        let bytes = self.content.bytes()?;
        let start = usize::try_from(ordinal).ok()?.checked_mul(self.part_bytes)?;
        let end = start.saturating_add(self.part_bytes).min(bytes.len());
        bytes.get(start..end).filter(|part| !part.is_empty())
    }

    fn parts(&self) -> u32 {
        u32::try_from(self.content.len().div_ceil(self.part_bytes.max(1))).unwrap_or(u32::MAX)
    }

    /// Appends a part. Returns false if it is not the expected next part.
    fn append(&mut self, offset: usize, part: &[u8]) -> bool {
        let end = offset.saturating_add(part.len());
        let is_last = end == self.bytes_total;
        let fits = self.content.len() == offset
            && offset.is_multiple_of(self.part_bytes)
            && !part.is_empty()
            && end <= self.bytes_total
            && (is_last || part.len() == self.part_bytes)
            && part.len() <= self.part_bytes;
        match &mut self.content {
            Content::Filling(bytes) if fits => bytes.extend_from_slice(part),
            Content::Stored(length) if fits => *length = end,
            Content::Filling(_) | Content::Whole(_) | Content::Stored(_) => return false,
        }
        true
    }
}

/// All large payloads of a shard.
#[derive(Debug, Default)]
pub(super) struct LargePayloads {
    by_id: BTreeMap<PayloadId, LargePayload>,
    /// Complete payloads by address and length, to find the one that a message holds. The bytes do
    /// not move while they are held, so no other payload can share the address.
    by_place: BTreeMap<(usize, usize), PayloadId>,
    /// Payloads that are being uploaded, or are complete but unused. At most one per node.
    uploading: BTreeMap<NodeId, PayloadId>,
    /// The payload that each record referred to when it was last written.
    referring: HashMap<RecordKey, PayloadId, RandomState>,
    /// Payloads that were used, or lost a reference, since the last `take_changes`.
    touched: BTreeSet<PayloadId>,
    /// Complete payloads whose bytes are owned by `by_id`.
    whole: BTreeSet<PayloadId>,
    loaded: LoadedPayloads,
}

impl LargePayloads {
    /// Bytes received for unused payloads.
    #[cfg(test)]
    pub(super) fn uploading_bytes(&self) -> usize {
        let of = |id| self.by_id.get(id).map_or(0, |large: &LargePayload| large.content.len());
        self.uploading.values().map(of).sum()
    }

    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The large payload that a message holds, if any.
    pub(super) fn of(&self, message: &Message) -> Option<PayloadId> {
        if message.payload.len() <= INLINE_BYTES_MAX {
            return None;
        }
        let place = place(&message.payload);
        let id = *self.by_place.get(&place)?;
        let now = match &self.by_id.get(&id)?.content {
            Content::Filling(_) => return None,
            Content::Whole(bytes) => (bytes.as_ptr().addr(), bytes.len()),
            // The address of an unloaded payload may have been reused.
            Content::Stored(_) => self::place(&self.loaded.get(id)?),
        };
        (now == place).then_some(id)
    }

    pub(super) fn loaded(&self) -> LoadedPayloads {
        self.loaded.clone()
    }

    /// The bytes of a complete payload.
    pub(super) fn payload(&mut self, id: PayloadId, disk: Option<&DiskReader>) -> Result<Option<Bytes>, ReadError> {
        if !self.is_complete(id) {
            return Ok(None);
        }
        match (self.by_id.get(&id).map(|large| &large.content), disk) {
            (Some(Content::Whole(bytes)), _) => Ok(Some(shared(Arc::clone(bytes)))),
            (Some(Content::Stored(_)), Some(disk)) => {
                let bytes = disk.payload(id)?;
                self.adopt(id, &bytes);
                Ok(Some(bytes))
            }
            (Some(Content::Stored(_) | Content::Filling(_)) | None, _) => Ok(None),
        }
    }

    /// Whether all parts have arrived.
    pub(super) fn is_complete(&self, id: PayloadId) -> bool {
        let complete =
            |large: &LargePayload| large.content.len() == large.bytes_total && !matches!(large.content, Content::Filling(_));
        self.by_id.get(&id).is_some_and(complete)
    }

    /// Whether a part is on disk only.
    pub(super) fn is_stored(&self, id: PayloadId, ordinal: u32) -> bool {
        self.by_id.get(&id).is_some_and(|large| matches!(large.content, Content::Stored(_)) && ordinal < large.parts())
    }

    /// Records the address of a stored payload that was loaded for a message.
    pub(super) fn adopt(&mut self, id: PayloadId, bytes: &Bytes) {
        if self.by_id.get(&id).is_some_and(|large| matches!(large.content, Content::Stored(_))) {
            self.set_place(id, place(bytes));
        }
    }

    fn set_place(&mut self, id: PayloadId, place: (usize, usize)) {
        let Some(large) = self.by_id.get_mut(&id) else { return };
        let before = large.place.replace(place);
        if let Some(before) = before.filter(|before| *before != place && self.by_place.get(before) == Some(&id)) {
            self.by_place.remove(&before);
        }
        self.by_place.insert(place, id);
    }

    /// Releases the used payloads, which are now on disk. They stay in memory only while a message
    /// holds them.
    pub(super) fn evict(&mut self) {
        if self.whole.is_empty() {
            return;
        }
        let by_id = &mut self.by_id;
        let loaded = &self.loaded;
        self.whole.retain(|id| {
            let Some(large) = by_id.get_mut(id) else { return false };
            if !large.used {
                return true;
            }
            if let Content::Whole(bytes) = &large.content {
                loaded.insert(*id, bytes);
                large.content = Content::Stored(bytes.len());
            }
            false
        });
    }

    /// A part as it is stored: the payload's total length, and the part's bytes.
    pub(super) fn part(&self, id: PayloadId, ordinal: u32) -> Option<(u64, &[u8])> {
        let large = self.by_id.get(&id)?;
        Some((large.bytes_total as u64, large.part(ordinal)?))
    }

    /// All parts of the payloads that are being uploaded or are in `live`.
    pub(super) fn parts(&self, live: &BTreeSet<PayloadId>) -> Vec<(PayloadId, u32)> {
        let kept = self.by_id.iter().filter(|(id, _)| live.contains(id) || self.uploading.get(&id.node) == Some(id));
        kept.flat_map(|(id, large)| (0..large.parts()).map(|ordinal| (*id, ordinal))).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.referring.is_empty()
    }

    fn begin(&mut self, id: PayloadId, bytes_total: usize, part_bytes: usize) {
        self.begin_with(id, bytes_total, part_bytes, Content::Filling(Vec::with_capacity(bytes_total)));
    }

    fn begin_with(&mut self, id: PayloadId, bytes_total: usize, part_bytes: usize, content: Content) {
        self.by_id.insert(id, LargePayload { bytes_total, part_bytes, content, place: None, used: false, references: 0 });
    }

    /// Appends a part, which may complete the payload. Returns `None` if it is not the expected
    /// next part.
    fn append(&mut self, id: PayloadId, offset: usize, part: &[u8]) -> Option<()> {
        let large = self.by_id.get_mut(&id)?;
        if !large.append(offset, part) {
            return None;
        }
        if let Content::Filling(bytes) = &mut large.content
            && bytes.len() == large.bytes_total
        {
            let whole = Arc::new(std::mem::take(bytes));
            let place = (whole.as_ptr().addr(), whole.len());
            large.content = Content::Whole(whole);
            self.whole.insert(id);
            self.set_place(id, place);
        }
        Some(())
    }

    /// Loads a stored part. With a disk, only its length is kept.
    pub(super) fn load(
        &mut self,
        (id, ordinal): (PayloadId, u32),
        bytes_total: u64,
        part: &[u8],
        over_disk: bool,
    ) -> Result<(), &'static str> {
        let bytes_total =
            usize::try_from(bytes_total).ok().filter(|total| *total <= PAYLOAD_BYTES_MAX).ok_or("it is too long")?;
        if ordinal == 0 && over_disk {
            self.begin_with(id, bytes_total, part.len(), Content::Stored(0));
        } else if ordinal == 0 {
            self.begin(id, bytes_total, part.len());
        }
        let large = self.by_id.get(&id).ok_or("the parts before it are missing")?;
        if large.bytes_total != bytes_total {
            return Err("its total length differs from that of earlier parts");
        }
        let offset = usize::try_from(ordinal).unwrap_or(usize::MAX).saturating_mul(large.part_bytes);
        self.append(id, offset, part).ok_or("it is not the next part")
    }

    /// Counts a reference from a stored record.
    pub(super) fn load_reference(&mut self, key: RecordKey, id: PayloadId) {
        if let Some(large) = self.by_id.get_mut(&id) {
            large.used = true;
            large.references += 1;
            self.referring.insert(key, id);
        }
    }

    /// Treats unreferenced payloads as unfinished uploads, and loads their bytes.
    pub(super) fn finish_load(&mut self, disk: Option<&DiskReader>) -> Result<(), ReadError> {
        let unused = self.by_id.iter().filter(|(_, large)| !large.used);
        self.uploading = unused.map(|(id, _)| (id.node, *id)).collect();
        let Some(disk) = disk else { return Ok(()) };
        for id in self.uploading.clone().into_values() {
            let Some(large) = self.by_id.get(&id) else { continue };
            let (bytes_total, part_bytes, length) = (large.bytes_total, large.part_bytes, large.content.len());
            let (bytes, _) = disk.parts(id)?;
            if bytes.len() != length {
                return Err(ReadError(format!(
                    "incomplete payload changed on disk: expected {length} bytes, read {}",
                    bytes.len()
                )));
            }
            self.begin(id, bytes_total, part_bytes);
            for (at, part) in bytes.chunks(part_bytes.max(1)).enumerate() {
                self.append(id, at * part_bytes, part);
            }
        }
        Ok(())
    }

    /// Updates the reference counts for a record that is being written and now refers to `now`.
    fn refer(&mut self, key: &RecordKey, now: Option<PayloadId>) {
        let before = match now {
            Some(id) => self.referring.insert(key.clone(), id),
            None => self.referring.remove(key),
        };
        if before == now {
            return;
        }
        if let Some(large) = now.and_then(|id| self.by_id.get_mut(&id)) {
            large.references += 1;
        }
        if let Some(before) = before {
            if let Some(large) = self.by_id.get_mut(&before) {
                large.references = large.references.saturating_sub(1);
            }
            self.touched.insert(before);
        }
    }

    /// Removes a payload and marks its records for deletion.
    fn remove(&mut self, id: PayloadId, dirty: &mut DirtyRecords) {
        let Some(large) = self.by_id.remove(&id) else { return };
        self.whole.remove(&id);
        self.loaded.remove(id);
        if let Some(place) = large.place.filter(|place| self.by_place.get(place) == Some(&id)) {
            self.by_place.remove(&place);
        }
        (0..large.parts()).for_each(|ordinal| dirty.gone(RecordKey::PayloadPart(id, ordinal)));
    }
}

impl State {
    /// Appends a part to the submitter's upload. A first part, even an empty one, discards any
    /// earlier upload.
    pub(super) fn take_part(&mut self, scope: &Scope, part: &PartCommand) {
        let (node, incarnation, seq) = scope.origin;
        let sizes = (usize::try_from(part.bytes_total).ok(), usize::try_from(part.offset).ok());
        let (Some(bytes_total), Some(offset)) = sizes else { return };
        if offset == 0 {
            self.discard_upload(node, Incarnation::MAX);
            if part.bytes.is_empty() || part.bytes.len() > bytes_total || bytes_total > PAYLOAD_BYTES_MAX {
                return;
            }
            let id = PayloadId { node, incarnation, seq };
            self.payloads.begin(id, bytes_total, part.bytes.len());
            self.payloads.uploading.insert(node, id);
        }
        let Some(&id) = self.payloads.uploading.get(&node) else { return };
        let ordinal = self.payloads.by_id.get(&id).map_or(0, LargePayload::parts);
        if id.incarnation == incarnation && self.payloads.append(id, offset, &part.bytes).is_some() {
            self.dirty.created(RecordKey::PayloadPart(id, ordinal));
        }
    }

    /// Applies a command with the uploaded payload. The command is refused if the upload is missing
    /// or incomplete.
    pub(super) fn apply_whole(&mut self, scope: &mut Scope, command: &Command, cut: &[u32]) -> Outcome {
        let (node, incarnation, _) = scope.origin;
        let ready = self.payloads.uploading.get(&node).copied().filter(|id| id.incarnation == incarnation);
        // An upload is always in memory.
        let payload = ready.and_then(|id| self.payloads.payload(id, None).ok().flatten().map(|payload| (id, payload)));
        let Some((id, payload)) = payload else {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        };
        self.payloads.uploading.remove(&node);
        if let Some(large) = self.payloads.by_id.get_mut(&id) {
            large.used = true;
        }
        self.payloads.touched.insert(id);
        let mut command = command.clone();
        for (at, message) in messages_mut(&mut command).into_iter().enumerate() {
            if cut.iter().any(|cut| usize::try_from(*cut) == Ok(at)) {
                *message = with_payload(message, payload.clone());
            }
        }
        if let Command::Enqueue { message, targets } = &mut command {
            // Subscriptions may have changed during the upload.
            targets.retain(|target| self.still_subscribed(target, message));
        }
        if matches!(command, Command::Part(_) | Command::Whole { .. }) {
            return Outcome::Refused(ReasonCode::UnspecifiedError);
        }
        self.apply_command(scope, &command)
    }

    /// Whether a session target still has a matching subscription, regardless of its options.
    fn still_subscribed(&self, target: &Target, message: &Message) -> bool {
        let Target::Session { client, .. } = target else { return true };
        let Some(session) = self.sessions.get(client) else { return false };
        session.subscriptions.keys().any(|filter| topic_filter::matches(&filter.filter, &message.topic))
    }

    /// Discards a node's upload if it belongs to incarnation `through` or an older one.
    pub(super) fn discard_upload(&mut self, node: NodeId, through: Incarnation) {
        let Some(id) = self.payloads.uploading.get(&node).copied().filter(|id| id.incarnation <= through) else { return };
        self.payloads.uploading.remove(&node);
        self.payloads.remove(id, &mut self.dirty);
    }

    /// Updates reference counts from the dirty records, and removes unreferenced payloads.
    pub(super) fn collect_unreferenced_payloads(&mut self) {
        if self.payloads.is_empty() {
            return;
        }
        let mut payloads = std::mem::take(&mut self.payloads);
        for key in self.dirty.keys() {
            if self.is_stub(key) {
                // The stored record, and so its reference, is unchanged.
                continue;
            }
            let message = self.message_of(key);
            payloads.refer(key, message.and_then(|message| payloads.of(message)));
        }
        for id in std::mem::take(&mut payloads.touched) {
            if payloads.by_id.get(&id).is_some_and(|large| large.used && large.references == 0) {
                payloads.remove(id, &mut self.dirty);
            }
        }
        self.payloads = payloads;
    }

    /// The payloads that records would refer to if all were written now.
    pub(super) fn referenced_payloads(&self) -> BTreeSet<PayloadId> {
        if self.payloads.by_id.is_empty() {
            return BTreeSet::new();
        }
        let of_queue = |queue: &Queue| {
            let messages = queue.entries.iter().filter_map(Slot::message);
            messages.filter_map(|message| self.payloads.of(message)).collect::<Vec<_>>()
        };
        let sessions = self.sessions.in_order().into_iter().flat_map(|session| of_queue(&session.queue));
        let groups = self.groups.values().flat_map(|group| of_queue(&group.queue));
        let retained = self.retained.iter().filter_map(|message| self.payloads.of(message));
        let events = self.outbox.iter().filter_map(|(_, event)| self.payloads.of(message_of_event(event)?));
        let stubs = self.payloads.referring.iter().filter(|(key, _)| self.is_stub(key)).map(|(_, id)| *id);
        sessions.chain(groups).chain(retained).chain(events).chain(stubs).collect()
    }

    /// Whether a record is an entry whose message is on disk only.
    fn is_stub(&self, key: &RecordKey) -> bool {
        let RecordKey::Entry(owner, seq) = key else { return false };
        let slot = self.queue_of(owner).and_then(|queue| queue.entries.get(queue.find(*seq)?));
        slot.is_some_and(Slot::is_stub)
    }

    /// The message that a record holds.
    fn message_of(&self, key: &RecordKey) -> Option<&Message> {
        let queue = match key {
            RecordKey::Entry(owner, _) => self.queue_of(owner)?,
            RecordKey::Retained(topic) => return self.retained.get(topic).map(|message| &**message),
            RecordKey::Outbox(position) => {
                let index = self.outbox.binary_search_by_key(position, |(position, _)| *position).ok()?;
                return message_of_event(&self.outbox.get(index)?.1).map(|message| &**message);
            }
            RecordKey::Head
            | RecordKey::PayloadPart(..)
            | RecordKey::Session(_)
            | RecordKey::QueueHead(_)
            | RecordKey::Subscription(..)
            | RecordKey::Received(..)
            | RecordKey::Assigned(..)
            | RecordKey::Window(_)
            | RecordKey::ClockSkew(_)
            | RecordKey::Declared(_)
            | RecordKey::Group(_) => return None,
        };
        let RecordKey::Entry(_, seq) = key else { return None };
        queue.entries.get(queue.find(*seq)?)?.message().map(|message| &**message)
    }
}

/// A command prepared for submission.
#[derive(Debug, PartialEq)]
pub enum Cut {
    /// The command has no large payload and is unchanged.
    Small(Command),
    /// Submit the payload `body` in parts, then `command`.
    Large { command: Command, body: Bytes },
}

/// Separates a large payload from a command. Several of the command's messages may share it.
pub fn cut(mut command: Command) -> Cut {
    let mut body: Option<Bytes> = None;
    let mut cut = Vec::new();
    for (at, message) in (0_u32..).zip(messages_mut(&mut command)) {
        if message.payload.len() <= INLINE_BYTES_MAX || body.as_ref().is_some_and(|body| place(body) != place(&message.payload)) {
            continue;
        }
        body = Some(message.payload.clone());
        *message = with_payload(message, Bytes::new());
        cut.push(at);
    }
    match body {
        Some(body) => Cut::Large { command: Command::Whole { command: Box::new(command), cut }, body },
        None => Cut::Small(command),
    }
}

/// The messages of a command that may have a large payload. Their order is part of the format.
pub(super) fn messages_mut(command: &mut Command) -> Vec<&mut Arc<Message>> {
    match command {
        Command::Enqueue { message, .. } | Command::Receive { message, .. } | Command::Retain { message } => vec![message],
        Command::Take(take) => {
            let enqueued = take.enqueue.iter_mut().map(|(message, _)| message);
            enqueued.chain(&mut take.retain).chain(&mut take.republish).collect()
        }
        Command::Connect(_)
        | Command::Disconnect { .. }
        | Command::NodeDown { .. }
        | Command::Subscribe { .. }
        | Command::Unsubscribe { .. }
        | Command::Release { .. }
        | Command::Acknowledge { .. }
        | Command::AcknowledgeShared { .. }
        | Command::AssignShared { .. }
        | Command::AssignSharedFrom { .. }
        | Command::LendShared { .. }
        | Command::ConnectWithin { .. }
        | Command::RemoveGroup { .. }
        | Command::TrimOutbox { .. }
        | Command::Expire { .. }
        | Command::RemoveSession { .. }
        | Command::Kick { .. }
        | Command::Part(_)
        | Command::Declare(_)
        | Command::Unheard(_)
        | Command::ClockSkew { .. }
        | Command::Whole { .. } => Vec::new(),
    }
}

/// The same message with another payload.
pub fn with_payload(message: &Message, payload: Bytes) -> Arc<Message> {
    Arc::new(Message {
        topic: message.topic.clone(),
        payload,
        qos: message.qos,
        retain: message.retain,
        payload_format_indicator: message.payload_format_indicator,
        content_type: message.content_type.clone(),
        response_topic: message.response_topic.clone(),
        correlation_data: message.correlation_data.clone(),
        user_properties: message.user_properties.clone(),
        message_expiry_interval: message.message_expiry_interval,
        received_at_ms: message.received_at_ms,
        origin: message.origin.clone(),
    })
}

/// The message of an outbox event, if it has one.
pub(super) fn message_of_event(event: &OutboxEvent) -> Option<&Arc<Message>> {
    match event {
        OutboxEvent::Lifecycle(_) => None,
        OutboxEvent::Dropped(dropped) => Some(&dropped.message),
        OutboxEvent::Expired(expired) => Some(&expired.message),
        OutboxEvent::Assigned { message, .. }
        | OutboxEvent::AssignedFrom { message, .. }
        | OutboxEvent::Publish { message, .. }
        | OutboxEvent::Returned { message, .. } => Some(message),
    }
}

/// Mutable version of `message_of_event`.
pub(super) fn message_of_event_mut(event: &mut OutboxEvent) -> Option<&mut Arc<Message>> {
    match event {
        OutboxEvent::Lifecycle(_) => None,
        OutboxEvent::Dropped(dropped) => Some(&mut dropped.message),
        OutboxEvent::Expired(expired) => Some(&mut expired.message),
        OutboxEvent::Assigned { message, .. }
        | OutboxEvent::AssignedFrom { message, .. }
        | OutboxEvent::Publish { message, .. }
        | OutboxEvent::Returned { message, .. } => Some(message),
    }
}

fn place(bytes: &Bytes) -> (usize, usize) {
    (bytes.as_ptr().addr(), bytes.len())
}
