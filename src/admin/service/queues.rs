//! Lists and reads the queues of sessions and shared subscriptions.
//!
//! A connected client has two queues: the stored one of its session, and one in the memory of its
//! node, for QoS 0 and for clean sessions.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use bytestring::ByteString;
use troupemq_core::replica::session::{Queue, QueueEntry, QueueHead};
use troupemq_core::replica::{self, ConnectionRef, QueueRead, ShardId, State, Subject};
use troupemq_mqtt::{GroupId, Message, QoS, SubscriptionFilter};
use troupemq_server::actor::worker::inspection;

use super::clients::{is_internal, sessions};
use super::peers::{Request, TIMEOUT};
use super::scan::{CHUNK_MAX, PAGE_BYTES_MAX, Scan};
use super::{Admin, Cursor, Listing, blocking};
use crate::rest::ApiError;
use crate::rest::model::{MessageView, Page, PayloadId, QueueItem, QueueKind, Timestamp};

/// A cursor from this number on is a position in the in-memory queue.
const IN_MEMORY: u64 = 1 << 63;
/// The size of the in-memory messages that one node sends to another.
const REMOTE_BYTES_MAX: usize = 512 * 1024;

#[derive(Debug, Clone)]
pub enum QueueOwner {
    Client(ByteString),
    Group(GroupId),
}

impl QueueOwner {
    pub(super) fn queue<'a>(&self, state: &'a State) -> Option<(&'a Queue, &'a QueueHead)> {
        match self {
            Self::Client(id) => state
                .stored_session(id)
                .map(|session| (&*session.queue, &session.queue_head)),
            Self::Group(id) => state
                .group(id)
                .map(|group| (&group.queue, &group.queue_head)),
        }
    }

    pub(super) fn subject(&self) -> Subject {
        match self {
            Self::Client(id) => Subject::Session(id.clone()),
            Self::Group(id) => Subject::Group(id.clone()),
        }
    }

    fn read(&self, state: &State, after: u64, max: usize) -> QueueRead {
        match self {
            Self::Client(id) => state.peek_session(id, after, max),
            Self::Group(id) => state.read_group_queue(id, after, max),
        }
    }
}

impl Admin {
    /// The owner's shard, and its connection if it is a connected client.
    pub(super) async fn locate(
        &self,
        owner: &QueueOwner,
    ) -> Result<(ShardId, Option<ConnectionRef>), ApiError> {
        match owner {
            QueueOwner::Client(id) => {
                Ok((self.node.shard_of(id), self.session(id).await?.connection))
            }
            QueueOwner::Group(id) => self.check_group(id).await.map(|shard| (shard, None)),
        }
    }

    /// The oldest messages of a queue. Those in memory follow the stored ones.
    pub(crate) async fn peek(
        &self,
        owner: &QueueOwner,
        cursor: Option<&Cursor>,
        limit: usize,
        payload_bytes_max: usize,
    ) -> Result<Listing<MessageView>, ApiError> {
        let after = Cursor::number(cursor)?;
        self.peek_at(
            self.locate(owner).await?,
            owner,
            after,
            limit,
            payload_bytes_max,
        )
        .await
    }

    /// Like [`Self::peek`] for a queue that is already located.
    pub(super) async fn peek_at(
        &self,
        (shard, connection): (ShardId, Option<ConnectionRef>),
        owner: &QueueOwner,
        mut after: u64,
        limit: usize,
        payload_bytes_max: usize,
    ) -> Result<Listing<MessageView>, ApiError> {
        let mut items = Vec::new();
        let mut bytes = 0;
        let now_ms = Timestamp::now().0;
        while let Some((through, entries)) = self
            .read_entries(
                shard,
                owner,
                after,
                (limit + 1 - items.len()).min(CHUNK_MAX),
            )
            .await?
        {
            for entry in entries {
                if items.len() >= limit || bytes >= PAGE_BYTES_MAX {
                    return Ok(Listing {
                        items,
                        next: Some(Cursor::after_number(after)),
                    });
                }
                after = entry.seq;
                if let Some(message) = entry.message.filter(|message| !message.is_expired(now_ms)) {
                    let item = view(
                        &message,
                        entry.seq,
                        entry.qos,
                        entry.retain,
                        payload_bytes_max,
                    );
                    bytes += item.size_bytes();
                    items.push(item);
                }
            }
            after = through;
        }
        let Some(connection) = connection else {
            return Ok(Listing { items, next: None });
        };
        let peek = async |skipped: u64, limit: usize| {
            let request = Request::PeekQueue {
                connection,
                skipped: usize::try_from(skipped).unwrap_or(usize::MAX),
                limit,
                payload_bytes_max,
            };
            // The in-memory queue ends with its node, so a node that is gone has none.
            self.ask::<Vec<MessageView>>(connection.node, &request, TIMEOUT)
                .await
                .unwrap_or_default()
        };
        let skipped = after.saturating_sub(IN_MEMORY);
        let in_memory = peek(skipped, limit - items.len()).await;
        let listed = skipped + in_memory.len() as u64;
        items.extend(in_memory);
        let has_more = self.knows_version_12(connection.node) && !peek(listed, 1).await.is_empty();
        let next = has_more.then(|| Cursor::after_number(IN_MEMORY.saturating_add(listed)));
        Ok(Listing { items, next })
    }

    /// The whole payload of a message that [`Self::peek`] has listed.
    pub(crate) async fn queued_payload(
        &self,
        owner: &QueueOwner,
        id: PayloadId,
    ) -> Result<Bytes, ApiError> {
        match self.locate(owner).await? {
            (_, Some(connection)) if id.position >= IN_MEMORY => {
                self.in_memory_payload(connection, id).await
            }
            (shard, _) => self.stored_payload(shard, owner, id).await,
        }
    }

    pub(super) async fn stored_payload(
        &self,
        shard: ShardId,
        owner: &QueueOwner,
        id: PayloadId,
    ) -> Result<Bytes, ApiError> {
        if !(1..IN_MEMORY).contains(&id.position) {
            return Err(no_longer_queued());
        }
        let read = self.read_entries(shard, owner, id.position - 1, 1).await?;
        let entry = read.and_then(|(_, mut entries)| entries.pop());
        let message = entry
            .filter(|entry| entry.seq == id.position)
            .and_then(|entry| entry.message);
        match message {
            Some(message) if id.names(&message) => Ok(message.payload.clone()),
            _ => Err(no_longer_queued()),
        }
    }

    /// Fetches a payload in parts, so that it delays nothing else on the link to its node.
    async fn in_memory_payload(
        &self,
        connection: ConnectionRef,
        id: PayloadId,
    ) -> Result<Bytes, ApiError> {
        let mut payload = Vec::new();
        loop {
            let offset = payload.len();
            let request = Request::PayloadPart {
                connection,
                id,
                offset,
            };
            let part: Option<String> = self.ask(connection.node, &request, TIMEOUT).await?;
            let part = part.ok_or_else(no_longer_queued)?;
            payload.extend(STANDARD.decode(part).map_err(ApiError::internal)?);
            if payload.len() < offset + REMOTE_BYTES_MAX {
                return Ok(payload.into());
            }
        }
    }

    /// Returns base64, or `None` if the message has left the in-memory queue.
    pub(super) async fn local_payload_part(
        &self,
        connection: ConnectionRef,
        id: PayloadId,
        offset: usize,
    ) -> Option<String> {
        if !self.is_local(connection) {
            return None;
        }
        // The message moves up as those before it are sent.
        let count = usize::try_from(id.position.checked_sub(IN_MEMORY)? + 1).ok()?;
        let deliveries = inspection::queue(&self.node, connection.connection, count)
            .await
            .first;
        let delivery = deliveries.iter().rfind(|it| id.names(&it.message))?;
        let rest = delivery.message.payload.get(offset..)?;
        Some(STANDARD.encode(rest.get(..REMOTE_BYTES_MAX).unwrap_or(rest)))
    }

    /// The next entries, and the sequence number up to which they are complete. `None` at the end.
    async fn read_entries(
        &self,
        shard: ShardId,
        owner: &QueueOwner,
        after: u64,
        max: usize,
    ) -> Result<Option<(u64, Vec<QueueEntry>)>, ApiError> {
        let QueueRead { found, fetch, .. } =
            self.read(shard, |state| owner.read(state, after, max))?;
        let Some(first) = found.first().map(|found| found.seq) else {
            return Ok(None);
        };
        let mut entries: Vec<QueueEntry> =
            found.into_iter().map_while(|found| found.entry).collect();
        if let Some(fetch) = fetch.filter(|_| entries.is_empty()) {
            let read = blocking(move || fetch.run()).await?;
            entries = read.map_err(|error| {
                ApiError::unavailable(format_args!("The queue cannot be read: {error}"))
            })?;
        }
        Ok(Some((
            entries.last().map_or(first, |entry| entry.seq),
            entries,
        )))
    }

    /// The queues that are nearest to a limit, fullest first.
    pub(crate) async fn fullest_queues(&self, limit: usize) -> Result<Page<QueueItem>, ApiError> {
        self.catch_up(self.shards()).await?;
        self.fullest_known_queues(limit).await
    }

    /// Like [`Self::fullest_queues`], from replicas that may be behind. It needs no majority.
    pub(crate) async fn fullest_known_queues(
        &self,
        limit: usize,
    ) -> Result<Page<QueueItem>, ApiError> {
        let mut page = self
            .ask_all::<Vec<QueueItem>>(&Request::FullestQueues(limit))
            .await
            .into_page(|queues| queues);
        let read = |state: &State, after: Option<&str>| {
            sessions(state, after, |session| {
                stored(
                    state,
                    &session.client,
                    QueueKind::Session,
                    &session.queue,
                    &session.queue_head,
                )
            })
        };
        let mut scan = Scan::new(self, str::cmp, None, read);
        while let Some(found) = scan.next().await? {
            let found = found.into_iter();
            page.items
                .extend(found.map(|(_, queue)| self.compared_with_room(queue)));
            if page.items.len() > limit * 2 + CHUNK_MAX {
                keep_fullest(&mut page.items, limit);
            }
        }
        for (name, id) in self.groups() {
            let read = |state: &State| {
                state.group(&id).and_then(|group| {
                    stored(
                        state,
                        &name,
                        QueueKind::SharedSubscription,
                        &group.queue,
                        &group.queue_head,
                    )
                })
            };
            let queue = self.read(self.node.shard_of(&name), read)?;
            page.items
                .extend(queue.map(|queue| self.compared_with_room(queue)));
        }
        keep_fullest(&mut page.items, limit);
        Ok(page)
    }

    /// Adds the ends of the queues' grace periods.
    pub(crate) fn with_grace_ends(&self, mut page: Page<QueueItem>) -> Page<QueueItem> {
        let end_of = |queue: &QueueItem| {
            let owner = match queue.kind {
                QueueKind::Session => replica::QueueOwner::Session(queue.owner.as_str().into()),
                QueueKind::SharedSubscription => {
                    replica::QueueOwner::Group(group_id(&queue.owner)?)
                }
                QueueKind::InMemory => return None,
            };
            self.grace_end(&owner)
        };
        for queue in &mut page.items {
            queue.grace_ends_at = end_of(queue);
        }
        page
    }

    pub(super) fn fullest_local_queues(&self, limit: usize) -> Vec<QueueItem> {
        let queues = self
            .node
            .memory()
            .queues()
            .into_iter()
            .filter(|queue| queue.messages > 0 && !is_internal(&queue.client));
        let mut items: Vec<QueueItem> = queues
            .map(|queue| QueueItem {
                owner: queue.client.to_string(),
                kind: QueueKind::InMemory,
                messages: queue.messages,
                max_messages: self.node.settings.queue.max_queue_size.into(),
                bytes: queue.bytes as u64,
                percent: queue.percent as u64,
                node: Some(self.name.clone()),
                grace_ends_at: None,
            })
            .collect();
        keep_fullest(&mut items, limit);
        items
    }

    pub(super) async fn peek_local_queue(
        &self,
        connection: ConnectionRef,
        skipped: usize,
        limit: usize,
        payload_bytes_max: usize,
    ) -> Vec<MessageView> {
        if !self.is_local(connection) {
            return Vec::new();
        }
        let count = skipped.saturating_add(limit);
        let deliveries = inspection::queue(&self.node, connection.connection, count)
            .await
            .first;
        let listed = (IN_MEMORY..).zip(&deliveries).skip(skipped);
        let views = listed.map(|(position, delivery)| {
            view(
                &delivery.message,
                position,
                delivery.qos,
                delivery.retain,
                payload_bytes_max,
            )
        });
        let mut bytes = 0;
        views
            .take_while(|view| {
                let has_room = bytes < REMOTE_BYTES_MAX;
                bytes += view.size_bytes();
                has_room
            })
            .collect()
    }
}

/// Parses `$share/<name>/<filter>`.
pub(crate) fn group_id(name: &str) -> Option<GroupId> {
    let parsed = SubscriptionFilter::parse(&name.into()).ok()?;
    Some(GroupId {
        share: parsed.share?,
        filter: parsed.filter,
    })
}

/// A message with the flags that its receiver gets.
fn view(
    message: &Message,
    position: u64,
    qos: QoS,
    retain: bool,
    payload_bytes_max: usize,
) -> MessageView {
    let is_cut = message.payload.len() > payload_bytes_max;
    MessageView {
        payload_id: is_cut.then(|| PayloadId::of(message, position).to_string()),
        qos: qos as u8,
        retain,
        ..MessageView::of(message, payload_bytes_max)
    }
}

fn no_longer_queued() -> ApiError {
    ApiError::missing("The message is no longer in the queue")
}

/// `None` if the queue is empty.
pub(super) fn stored(
    state: &State,
    owner: &str,
    kind: QueueKind,
    queue: &Queue,
    head: &QueueHead,
) -> Option<QueueItem> {
    let messages = queue.len();
    let bytes = queue.bytes();
    let max_messages = u64::from(head.limit);
    let percent = |used: u64, max: u64| used.saturating_mul(100) / max.max(1);
    let of_bytes = state
        .limits()
        .map_or(0, |limits| percent(bytes, limits.queue_bytes_max));
    let percent = percent(messages as u64, max_messages).max(of_bytes);
    (messages > 0).then(|| QueueItem {
        owner: owner.to_owned(),
        kind,
        messages,
        max_messages,
        bytes,
        percent,
        node: None,
        grace_ends_at: None,
    })
}

fn keep_fullest(queues: &mut Vec<QueueItem>, limit: usize) {
    queues.sort_by(|a, b| {
        (b.percent, b.messages)
            .cmp(&(a.percent, a.messages))
            .then_with(|| a.owner.cmp(&b.owner))
    });
    queues.truncate(limit);
}
