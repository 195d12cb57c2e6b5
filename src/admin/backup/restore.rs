//! Merges a backup into the running cluster.
//!
//! The backup is read once for each `Part`, and its items go to their shards in small commands.
//! Every item gets a `Verdict`. It is skipped only if it has expired or the cluster has that very
//! item, so a restore that was interrupted can be run again.

mod backlogs;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::join_all;
use futures_util::{Stream, StreamExt};
use troupemq_cluster::SubmitError;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::backup::{
    EntryItem, Held, Item, Owner, Part, Restore, SessionItem, Shared, Step, WillItem, is_statistic,
};
use troupemq_core::replica::channel::{BackupPosition, Reader};
use troupemq_core::replica::command::{SubscriptionRecord, WillRecord};
use troupemq_core::replica::session::{QueueEntry, StoredSession};
use troupemq_core::replica::time::shifted;
use troupemq_core::replica::{Command, Outcome, ShardId, State, consumer, footprint};
use troupemq_core::signal::ConnectionFacts;
use troupemq_mqtt::{GroupId, Message, ReasonCode};
use troupemq_session::kubemq;

use self::backlogs::Unread;
use super::access::AccessImport;
use super::channels::ChannelImport;
use super::error::BackupError;
use super::job::Job;
use super::model::{BackupPhase, ItemKind, LeftOutReason};
use super::positions::{self, Stores};
use super::queued::Queued;
use super::report::Verdict;
use super::skews::Skews;

/// Limits of one command. A larger message gets a command of its own.
const COMMAND_STEPS_MAX: usize = 512;
const COMMAND_BYTES_MAX: usize = 256 * 1024;

const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

const SUPERSEDED: Verdict = Verdict::LeftOut(LeftOutReason::Superseded);

/// The items of a verified backup. Reading may block.
pub(super) trait Source {
    /// The number of items that a backup counts.
    fn total(&self) -> u64;

    fn items(&self, part: Part) -> impl Stream<Item = Result<Item, BackupError>>;

    /// The `Item::Shared` with this number.
    fn shared(&self, number: u64) -> Result<Shared, BackupError>;

    /// Waits until there is memory to read that item.
    fn admit(&self, _number: u64) -> impl Future<Output = Result<(), BackupError>> {
        std::future::ready(Ok(()))
    }
}

/// `is_repeated` means that a restore of this backup is known to have reached its end.
pub(super) async fn run(
    job: &Job,
    source: &impl Source,
    is_repeated: bool,
    with_access: bool,
) -> Result<(), BackupError> {
    job.catch_up().await?;
    job.advance(BackupPhase::Restoring, 0.0)?;
    let mut skews = Vec::new();
    for shard in (0..job.cluster.shards()).map(ShardId) {
        // While a session's old queue is being deleted, a new one cannot use its positions, and so
        // its Packet Identifiers.
        while job.read(shard, State::has_removals)? {
            tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
            job.advance(BackupPhase::Restoring, 0.0)?;
        }
        skews.push(Skews::record(job, shard, job.skew_ms(shard)).await?);
    }
    let mut restorer = Restorer {
        job,
        skews,
        source,
        total: source.total(),
        is_repeated,
        batches: (0..job.cluster.shards())
            .map(|_| Batch::default())
            .collect(),
        sessions: BTreeMap::new(),
        queue: None,
        unread: Unread::default(),
        channels: ChannelImport::default(),
        access: AccessImport::new(with_access),
        stores: Stores::default(),
        positions: Vec::new(),
        outdated: BTreeSet::new(),
    };
    for part in [
        Part::Owners,
        Part::SessionQueues,
        Part::Subscriptions,
        Part::OtherMessages,
    ] {
        restorer.restore_part(part).await?;
    }
    restorer.restore_positions().await?;
    restorer.restore_part(Part::Wills).await?;
    restorer.disconnect_outdated().await?;
    assert_eq!(
        job.status.lock().report.total(),
        source.total(),
        "every item has one verdict"
    );
    Ok(())
}

struct Restorer<'a, S> {
    job: &'a Job,
    source: &'a S,
    /// See `Source::total`.
    total: u64,
    is_repeated: bool,
    /// Of each shard.
    skews: Vec<Skews>,
    /// The next command of each shard.
    batches: Vec<Batch>,
    /// By client id. A hash table would need three times its size while it grows.
    sessions: BTreeMap<Box<str>, SavedSession>,
    queue: Option<CurrentQueue>,
    unread: Unread,
    channels: ChannelImport,
    access: AccessImport,
    stores: Stores,
    /// They wait for the events of their stores.
    positions: Vec<BackupPosition>,
    /// The clients that were connected when they got a KubeMQ subscription, which only a CONNECT
    /// loads.
    outdated: BTreeSet<ByteString>,
}

/// What the later items need to know of a session in the backup. It is small, because it is in
/// memory beside the restored session.
struct SavedSession {
    /// On the wall clock, or `u64::MAX` for never.
    expires_at_ms: u64,
    /// It had expired before the restore. A new session gets none of its items.
    is_expired: bool,
    /// This restore has created it, or an interrupted one before it.
    is_created: bool,
    /// Kept only for a mount point, or to check a Will against the built-in users.
    facts: Option<Arc<ConnectionFacts>>,
}

#[derive(Default)]
struct Batch {
    steps: Vec<Step>,
    /// The item of each step, or of each receiver of a `Step::Broadcast`.
    labels: Vec<Label>,
    bytes: usize,
    /// The queues of its shared subscriptions wait for a member.
    is_waiting: bool,
}

/// An item as the report names it.
struct Label {
    kind: ItemKind,
    name: ByteString,
}

/// What to do with an item.
enum Plan {
    Apply(Step),
    Decided(Verdict),
}

/// The queue whose entries are being restored.
struct CurrentQueue {
    owner: Owner,
    before: Queued,
    /// How many more entries of retained origin a session's queue takes.
    retained_room: usize,
}

impl<S: Source> Restorer<'_, S> {
    async fn restore_part(&mut self, part: Part) -> Result<(), BackupError> {
        let job = self.job;
        let source = self.source;
        let mut items = pin!(source.items(part));
        while let Some(item) = items.next().await {
            self.restore(item?).await?;
            if self.channels.is_full() {
                self.channels.flush(job).await?;
            }
            self.report_progress()?;
        }
        self.restore_unread().await?;
        self.channels.flush(job).await?;
        self.access.flush(job).await?;
        for shard in 0..job.cluster.shards() {
            self.flush(ShardId(shard)).await?;
        }
        Ok(())
    }

    fn report_progress(&self) -> Result<(), BackupError> {
        let done = self.job.status.lock().report.total();
        let fraction = done as f64 / self.total.max(1) as f64;
        self.job.advance(BackupPhase::Restoring, fraction)
    }

    async fn restore_positions(&mut self) -> Result<(), BackupError> {
        let job = self.job;
        for chunk in std::mem::take(&mut self.positions).chunks_mut(COMMAND_STEPS_MAX) {
            let mut names = Vec::new();
            let mut submitted = Vec::new();
            for position in chunk {
                let channel = self.stores.adjust(job, position)?;
                let (name, client) = match &position.reader {
                    Reader::Group(group) => {
                        (format!("group {group}: store/{}", position.store), None)
                    }
                    Reader::Session { client, .. } => {
                        (format!("{client}: store/{}", position.store), Some(client))
                    }
                };
                if let Some(client) = client
                    && (self.is_expired(client)
                        || self.read(client, |state| persistent(state, client).is_none())?)
                {
                    job.record(ItemKind::StorePosition, &name, self.without_session(client));
                } else {
                    names.push(name);
                    submitted.push(positions::restore(job, position.clone(), channel));
                }
            }
            for (name, verdict) in names.iter().zip(join_all(submitted).await) {
                job.record(ItemKind::StorePosition, name, verdict?);
            }
        }
        Ok(())
    }

    async fn disconnect_outdated(&self) -> Result<(), BackupError> {
        for client in &self.outdated {
            let kick = Command::Kick {
                client: client.clone(),
                reason_code: ReasonCode::AdministrativeAction as u8,
                will: false,
            };
            if let Some(connection) =
                self.read(client, |state| state.connection_identity(client, |_| true))?
            {
                let kick = connection.guard(kick);
                self.job
                    .submit(self.job.node.shard_of(client), &kick, false)
                    .await?;
            }
        }
        Ok(())
    }

    async fn restore(&mut self, item: Item) -> Result<(), BackupError> {
        if let Some(position) = positions::from_item(&item)? {
            self.positions.push(position);
            return Ok(());
        }
        if self.access.take(self.job, &item).await? {
            return Ok(());
        }
        self.stores.observe(&item);
        let with_filter =
            |client: &ByteString, filter: &str| ByteString::from(format!("{client}: {filter}"));
        let (kind, key, name, plan) = match item {
            Item::Shared(_) => return Ok(()),
            Item::Channel(channel) => return self.channels.add_channel(self.job, channel),
            Item::ChannelMessage { key, message } => {
                let skews = &self.skews[usize::from(key.shard(self.job.cluster.shards()).0)];
                return self.channels.add_message(self.job, skews, key, message);
            }
            Item::Session(session) => (
                ItemKind::Session,
                session.facts.client_id.clone(),
                None,
                self.session(&session)?,
            ),
            Item::Received { client, packet_id } => (
                ItemKind::PacketIdentifier,
                client.clone(),
                None,
                self.received(client, packet_id)?,
            ),
            Item::Subscription {
                client,
                subscription,
            } => {
                let name = with_filter(&client, &subscription.filter.full());
                (
                    ItemKind::Subscription,
                    client.clone(),
                    Some(name),
                    self.subscription(client, subscription)?,
                )
            }
            Item::AwaitsRetained { client, filter } => {
                let name = with_filter(&client, &filter);
                (
                    ItemKind::RetainedDelivery,
                    client.clone(),
                    Some(name),
                    self.awaits_retained(client, filter)?,
                )
            }
            Item::Entry(entry) => return self.restore_in_order(entry).await,
            Item::Linked {
                client,
                seq,
                was_sent,
                number,
                options,
            } => {
                let entry = self.backlog_entry(number)?.for_session(client, options);
                return (self.restore_in_order(EntryItem {
                    seq,
                    was_sent,
                    ..entry
                }))
                .await;
            }
            Item::Cursors {
                client,
                cursors,
                messages,
            } => return self.restore_cursors(client, cursors, messages).await,
            Item::Retained(held) => {
                let message = self.complete(&held)?;
                (
                    ItemKind::RetainedMessage,
                    message.topic.clone(),
                    None,
                    self.retained(message)?,
                )
            }
            Item::Will(will) => (ItemKind::Will, will.client.clone(), None, self.will(will)?),
        };
        self.carry_out(plan, kind, key, name).await
    }

    async fn restore_entry(&mut self, entry: &EntryItem) -> Result<(), BackupError> {
        let kind = if entry.message.is_some() {
            ItemKind::QueuedMessage
        } else {
            ItemKind::PacketIdentifier
        };
        let key = entry.owner.key();
        let name = consumer::name_of(&key).map(|name| format!("connector {name}").into());
        if let Some(number) = entry.message.as_ref().and_then(|held| held.shared) {
            self.source.admit(number).await?;
        }
        let plan = self.entry(entry)?;
        self.carry_out(plan, kind, key, name).await
    }

    /// `key` selects the shard, and is the name in the report unless there is another.
    async fn carry_out(
        &mut self,
        plan: Plan,
        kind: ItemKind,
        key: ByteString,
        name: Option<ByteString>,
    ) -> Result<(), BackupError> {
        let shard = self.job.node.shard_of(&key);
        let name = name.unwrap_or(key);
        match plan {
            Plan::Apply(step) => self.add(shard, step, vec![Label { kind, name }]).await?,
            Plan::Decided(verdict) => self.job.record(kind, &name, verdict),
        }
        Ok(())
    }

    /// The expiry interval of a client that was connected starts now, as after a crash.
    fn session(&mut self, session: &SessionItem) -> Result<Plan, BackupError> {
        let client = &session.facts.client_id;
        let interval_s = session.session_expiry_interval_s;
        let now_ms = wall_ms();
        let expires_at_ms = session
            .expires_at_ms
            .or_else(|| (interval_s != u32::MAX).then_some(now_ms + u64::from(interval_s) * 1000));
        let expires_in_ms = expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms));
        let needs_facts = session.facts.mount_point().is_some() || self.has_users();
        let saved = SavedSession {
            expires_at_ms: expires_at_ms.unwrap_or(u64::MAX),
            is_expired: expires_in_ms == Some(0),
            is_created: false,
            facts: needs_facts.then(|| Arc::clone(&session.facts)),
        };
        self.sessions.insert(Box::from(&**client), saved);
        if expires_in_ms == Some(0) {
            return Ok(Plan::Decided(Verdict::Skipped));
        }
        if self.has_other_mount_point(client)? {
            return Ok(Plan::Decided(SUPERSEDED));
        }
        // Every connection has a listener. So a session with these facts was restored, and its
        // client has not connected since.
        let facts = Arc::new(ConnectionFacts {
            node_ip: None,
            listener_port: None,
            ..ConnectionFacts::clone(&session.facts)
        });
        let compare =
            |present: &StoredSession| (present.session_expiry_interval_s, present.facts == facts);
        let Some((present_s, was_restored)) =
            self.read(client, |state| state.stored_session(client).map(compare))?
        else {
            self.set_created(client);
            return Ok(Plan::Apply(Step::Session {
                facts,
                session_expiry_interval_s: interval_s,
                expires_in_ms,
            }));
        };
        if was_restored && !self.is_repeated {
            self.set_created(client);
        }
        Ok(Plan::Decided(match present_s {
            0 => self.without_session(client),
            _ if present_s == interval_s => Verdict::Skipped,
            _ => SUPERSEDED,
        }))
    }

    fn set_created(&mut self, client: &str) {
        if let Some(saved) = self.sessions.get_mut(client) {
            saved.is_created = true;
        }
    }

    fn is_created(&self, client: &str) -> bool {
        self.sessions.get(client).is_some_and(|it| it.is_created)
    }

    fn is_expired(&self, client: &str) -> bool {
        self.sessions.get(client).is_some_and(|it| it.is_expired)
    }

    fn has_users(&self) -> bool {
        let service = self.job.node.auth_service();
        service.is_some_and(|it| it.built_in().is_some())
    }

    /// The verdict for an item of a client that has no persistent session.
    fn without_session(&self, client: &str) -> Verdict {
        let has_expired = self
            .sessions
            .get(client)
            .is_some_and(|it| it.expires_at_ms <= wall_ms());
        if has_expired {
            Verdict::Skipped
        } else {
            Verdict::LeftOut(LeftOutReason::NoSession)
        }
    }

    /// Where tenants share client ids, another tenant may have taken the id since the backup.
    fn has_other_mount_point(&self, client: &str) -> Result<bool, BackupError> {
        let Some(saved) = self.sessions.get(client) else {
            return Ok(false);
        };
        let mount_point = saved.facts.as_ref().and_then(|it| it.mount_point());
        self.read(client, |state| {
            state
                .stored_session(client)
                .is_some_and(|session| session.mount_point() != mount_point)
        })
    }

    /// Plans an item that needs the client's persistent session.
    fn in_session(
        &self,
        client: &str,
        plan: impl FnOnce(&State, &StoredSession) -> Plan,
    ) -> Result<Plan, BackupError> {
        Ok(self
            .with_session(client, plan)?
            .unwrap_or_else(Plan::Decided))
    }

    /// Reads the client's persistent session, or returns the verdict for its items.
    fn with_session<T>(
        &self,
        client: &str,
        plan: impl FnOnce(&State, &StoredSession) -> T,
    ) -> Result<Result<T, Verdict>, BackupError> {
        let is_current = !self.is_expired(client);
        if is_current && self.has_other_mount_point(client)? {
            return Ok(Err(SUPERSEDED));
        }
        let planned = self.read(client, |state| {
            persistent(state, client)
                .filter(|_| is_current)
                .map(|session| plan(state, session))
        })?;
        Ok(planned.ok_or_else(|| self.without_session(client)))
    }

    /// A client that has connected since may have reused the identifier. A session that this
    /// restore creates may still be in the next command.
    fn received(&self, client: ByteString, packet_id: u16) -> Result<Plan, BackupError> {
        let is_present = self.read(&client, |state| {
            persistent(state, &client).map(|session| session.received.contains(&packet_id))
        })?;
        Ok(match is_present {
            Some(true) => Plan::Decided(Verdict::Skipped),
            _ if self.is_expired(&client) => Plan::Decided(Verdict::Skipped),
            _ if self.is_created(&client) => Plan::Apply(Step::Received { client, packet_id }),
            Some(false) => Plan::Decided(SUPERSEDED),
            None => Plan::Decided(self.without_session(&client)),
        })
    }

    fn subscription(
        &self,
        client: ByteString,
        subscription: SubscriptionRecord,
    ) -> Result<Plan, BackupError> {
        self.in_session(&client.clone(), |_, session| {
            match session.subscriptions.get(&subscription.filter) {
                None => Plan::Apply(Step::Subscription {
                    client,
                    subscription,
                }),
                Some(present) => Plan::Decided(if *present == subscription {
                    Verdict::Skipped
                } else {
                    SUPERSEDED
                }),
            }
        })
    }

    fn awaits_retained(&self, client: ByteString, filter: ByteString) -> Result<Plan, BackupError> {
        self.in_session(&client.clone(), |state, _| {
            let awaits = state
                .retained_cursors(&client)
                .any(|(present, _)| *present == filter);
            match awaits {
                true => Plan::Decided(Verdict::Skipped),
                false if self.is_created(&client) => {
                    Plan::Apply(Step::AwaitsRetained { client, filter })
                }
                false => Plan::Decided(SUPERSEDED),
            }
        })
    }

    fn entry(&mut self, item: &EntryItem) -> Result<Plan, BackupError> {
        let mut queue = self.take_queue(&item.owner)?;
        let message = item
            .message
            .as_ref()
            .map(|held| self.complete(held))
            .transpose()?;
        let skews = self.skews_of(&item.owner.key());
        let is_skipped = match &message {
            Some(message) => queue.before.take(message, skews) || message.is_expired(wall_ms()),
            None => queue.before.awaits_pubcomp(item.seq),
        };
        let plan = match (&item.owner, message) {
            _ if is_skipped => Plan::Decided(Verdict::Skipped),
            (Owner::Session(client), message) => {
                self.session_entry(&mut queue, client, item, message)?
            }
            (Owner::Group(group), Some(message))
                if Self::can_wait(group) || self.has_member(group) =>
            {
                Plan::Apply(Step::GroupEntry {
                    group: group.clone(),
                    message,
                })
            }
            (Owner::Group(_), Some(_)) => Plan::Decided(Verdict::LeftOut(LeftOutReason::NoMember)),
            // It has been delivered, and a shared queue has no exchange to finish.
            (Owner::Group(_), None) => Plan::Decided(Verdict::Skipped),
        };
        self.queue = Some(queue);
        Ok(plan)
    }

    /// Takes the current queue, or reads that of another owner.
    fn take_queue(&mut self, owner: &Owner) -> Result<CurrentQueue, BackupError> {
        if let Some(queue) = self.queue.take().filter(|queue| queue.owner == *owner) {
            return Ok(queue);
        }
        let key = owner.key();
        let before = if self.unread.has(owner) {
            Queued::default()
        } else {
            Queued::read(self.job, self.job.node.shard_of(&key), owner)?
        };
        Ok(CurrentQueue {
            owner: owner.clone(),
            before,
            retained_room: self.read(&key, |state| state.retained_room(&key))?,
        })
    }

    fn session_entry(
        &self,
        queue: &mut CurrentQueue,
        client: &ByteString,
        item: &EntryItem,
        message: Option<Arc<Message>>,
    ) -> Result<Plan, BackupError> {
        // Entries of retained origin have a limit that a restore cannot exceed, and others have
        // none.
        let retained_origin = item.retained_origin && queue.retained_room > 0;
        queue.retained_room -= usize::from(retained_origin);
        let bytes = message.as_ref().map_or(0, |message| message.size_bytes());
        let entry = QueueEntry {
            // Packet Identifiers follow from positions, so two queues' positions must not mix.
            seq: if queue.before.is_empty() || self.is_created(client) {
                item.seq
            } else {
                0
            },
            qos: item.qos,
            retain: item.retain,
            retained_origin,
            subscription_ids: item.subscription_ids.clone(),
            message,
            routing_ns: item.routing_ns,
        };
        let plan = Plan::Apply(Step::Entry {
            client: client.clone(),
            entry,
            was_sent: item.was_sent,
        });
        let Some(name) = consumer::name_of(client) else {
            return self.in_session(client, |_, _| plan);
        };
        // A connector's byte limit does apply, and would drop this message or a newer one.
        let Some(present) = self.read(client, |state| state.consumer(name))? else {
            return Ok(plan);
        };
        let used = present.bytes + self.unsubmitted_bytes(client);
        let fits = used == 0 || used + bytes as u64 <= present.declaration.bytes_max;
        Ok(if fits {
            plan
        } else {
            Plan::Decided(Verdict::LeftOut(LeftOutReason::QueueFull))
        })
    }

    /// The bytes of a queue's messages in the next command.
    fn unsubmitted_bytes(&self, owner: &ByteString) -> u64 {
        let bytes = |step: &Step| match step {
            Step::Entry { client, entry, .. } if client == owner => Some(
                entry
                    .message
                    .as_ref()
                    .map_or(0, |message| message.size_bytes() as u64),
            ),
            _ => None,
        };
        self.batches[usize::from(self.job.node.shard_of(owner).0)]
            .steps
            .iter()
            .rev()
            .map_while(bytes)
            .sum()
    }

    fn has_member(&self, group: &GroupId) -> bool {
        self.job.node.routing.is_declared(group) || !self.job.node.routing.members(group).is_empty()
    }

    /// An internal group consists of streams, and no list would show its queue.
    fn can_wait(group: &GroupId) -> bool {
        !consumer::is_internal(&group.share)
    }

    /// Whether the group's queue would otherwise end with a connection, or at once.
    fn must_wait(&self, group: &GroupId) -> bool {
        let routing = &self.job.node.routing;
        Self::can_wait(group)
            && !routing.is_declared(group)
            && !routing
                .members(group)
                .iter()
                .any(|member| member.route.state().persistent)
    }

    fn retained(&self, message: Arc<Message>) -> Result<Plan, BackupError> {
        let read = |state: &State| (retained(state, &message.topic), state.local_skew_ms());
        let (present, skew_ms) = self.read(&message.topic, read)?;
        let is_not_older = |present: &Arc<Message>| {
            let stored_ms = shifted(present, skew_ms).received_at_ms;
            let mut times = self.skews_of(&message.topic).stored_times_of(&message);
            present.received_at_ms >= message.received_at_ms || times.any(|at| at == stored_ms)
        };
        Ok(match present {
            _ if message.is_expired(wall_ms()) => Plan::Decided(Verdict::Skipped),
            // The backups of older releases have them.
            _ if is_statistic(&message.topic) => Plan::Decided(Verdict::Skipped),
            Some(present) if is_not_older(&present) => {
                Plan::Decided(if has_same_content(&present, &message) {
                    Verdict::Skipped
                } else {
                    SUPERSEDED
                })
            }
            Some(_) | None => Plan::Apply(Step::Retained(message)),
        })
    }

    /// A session that the cluster already had belongs to a later connection, which has cancelled or
    /// replaced the Will. A restore that reached its end has already published it.
    fn will(
        &self,
        WillItem {
            client,
            will,
            due_at_ms,
        }: WillItem,
    ) -> Result<Plan, BackupError> {
        let compare = |session: &StoredSession| {
            let is_restored = session.connection.is_none() && session.facts.listener_port.is_none();
            (has_will(session, &will), is_restored)
        };
        let node = &self.job.node;
        // A Will without a persistent session has no known user.
        let facts = self
            .sessions
            .get(&*client)
            .and_then(|it| it.facts.as_ref())
            .filter(|_| self.has_users());
        let is_allowed = facts.is_none_or(|facts| {
            node.allows_restored_will(facts, &will.message, &self.access.left_out_users)
        });
        let is_published = self.is_repeated && !self.is_created(&client);
        Ok(
            match self.read(&client, |state| state.stored_session(&client).map(compare))? {
                Some((true, _)) => Plan::Decided(Verdict::Skipped),
                Some((false, true)) | None if is_published => Plan::Decided(Verdict::Skipped),
                Some(_) if !self.is_created(&client) => Plan::Decided(SUPERSEDED),
                _ if !is_allowed => Plan::Decided(SUPERSEDED),
                Some(_) | None => {
                    let due_in_ms = due_at_ms
                        .map_or(u64::from(will.delay_interval_s) * 1000, |at_ms| {
                            at_ms.saturating_sub(wall_ms())
                        });
                    Plan::Apply(Step::Will {
                        client,
                        will,
                        due_in_ms,
                    })
                }
            },
        )
    }

    fn read<T>(&self, key: &str, read: impl FnOnce(&State) -> T) -> Result<T, BackupError> {
        self.job.read(self.job.node.shard_of(key), read)
    }

    fn skews_of(&self, key: &str) -> &Skews {
        &self.skews[usize::from(self.job.node.shard_of(key).0)]
    }

    fn complete(&self, held: &Held) -> Result<Arc<Message>, BackupError> {
        let Some(number) = held.shared else {
            return Ok(Arc::clone(&held.message));
        };
        Ok(self.source.shared(number)?.complete(&held.message))
    }

    async fn add(
        &mut self,
        shard: ShardId,
        step: Step,
        labels: Vec<Label>,
    ) -> Result<(), BackupError> {
        let index = usize::from(shard.0);
        let bytes = step.size_bytes();
        let is_waiting = matches!(&step, Step::GroupEntry { group, .. } if self.must_wait(group));
        let batch = &self.batches[index];
        if batch.steps.len() >= COMMAND_STEPS_MAX
            || batch.bytes + bytes > COMMAND_BYTES_MAX
            || batch.is_waiting != is_waiting
        {
            self.flush(shard).await?;
        }
        let batch = &mut self.batches[index];
        batch.steps.push(step);
        batch.labels.extend(labels);
        batch.bytes += bytes;
        batch.is_waiting = is_waiting;
        if bytes > COMMAND_BYTES_MAX {
            self.flush(shard).await
        } else {
            Ok(())
        }
    }

    async fn flush(&mut self, shard: ShardId) -> Result<(), BackupError> {
        let Batch {
            steps,
            labels,
            bytes,
            is_waiting,
        } = std::mem::take(&mut self.batches[usize::from(shard.0)]);
        if steps.is_empty() {
            return Ok(());
        }
        let job = self.job;
        let limits = &self.job.node.settings.queue;
        let _charge = job
            .charge(steps.iter().map(memory_bytes).sum(), bytes)
            .await?;
        let everywhere = steps
            .iter()
            .any(|step| matches!(step, Step::Subscription { .. } | Step::Retained(_)));
        let queue_limit = if is_waiting {
            Restore::WAITING_LIMIT
        } else {
            limits.max_queue_size
        };
        let restore = Restore {
            queue_limit,
            discard_oldest: limits.discard_oldest,
            steps,
        };
        let recorded_ms = self.skews[usize::from(shard.0)].own_ms;
        let command = || {
            let mut command = Command::Restore(Box::new(restore.clone()));
            // The submission adds the node's present skew.
            command.shift_messages(|| recorded_ms.saturating_sub(job.skew_ms(shard)));
            command
        };
        if job.submit_with(shard, command, everywhere).await? != Outcome::Done {
            return Err(SubmitError::Unknown.into());
        }
        let mut verdicts = Vec::with_capacity(labels.len());
        job.read(shard, |state| {
            for step in &restore.steps {
                self.check(state, step, &mut verdicts);
            }
        })?;
        labels
            .into_iter()
            .zip(verdicts)
            .for_each(|(Label { kind, name }, verdict)| job.record(kind, &name, verdict));
        job.read(shard, |state| {
            self.outdated.extend(
                restore
                    .steps
                    .iter()
                    .filter_map(|step| outdated_by(state, step)),
            )
        })
    }

    /// Adds the verdicts for a step that was applied. A client may have connected or published since it
    /// was planned, and the shard then ignores it.
    fn check(&self, state: &State, step: &Step, verdicts: &mut Vec<Verdict>) {
        let restored_if = |has_effect: bool| {
            if has_effect {
                Verdict::Restored
            } else {
                SUPERSEDED
            }
        };
        let in_session = |client: &str, has_effect: &dyn Fn(&StoredSession) -> bool| {
            persistent(state, client).map_or_else(
                || self.without_session(client),
                |session| restored_if(has_effect(session)),
            )
        };
        let verdict = match step {
            Step::Broadcast { receivers, .. } => {
                let of_receivers = receivers.iter().map(|(it, _)| in_session(it, &|_| true));
                return verdicts.extend(of_receivers);
            }
            Step::Session { facts, .. } => in_session(&facts.client_id, &|_| true),
            Step::Received { client, packet_id } => {
                in_session(client, &|session| session.received.contains(packet_id))
            }
            Step::Subscription {
                client,
                subscription,
            } => in_session(client, &|session| {
                session.subscriptions.get(&subscription.filter) == Some(subscription)
            }),
            Step::AwaitsRetained { client, .. } => {
                in_session(client, &|session| session.connection.is_none())
            }
            Step::Entry { client, entry, .. } => in_session(client, &|_| {
                entry.message.is_some() || state.awaits_pubcomp(client, entry.seq)
            }),
            Step::GroupEntry { .. } => Verdict::Restored,
            Step::Retained(message) if message.is_expired(wall_ms()) => Verdict::Skipped,
            Step::Retained(message) => restored_if(
                retained(state, &message.topic)
                    .is_some_and(|present| has_same_content(&present, message)),
            ),
            Step::Will { client, will, .. } => {
                restored_if(state.stored_session(client).is_none_or(|session| {
                    has_will(session, will)
                        || (session.connection.is_none() && session.will.is_none())
                }))
            }
        };
        verdicts.push(verdict);
    }
}

/// The memory that a step adds. A queued message counts whole, until it is written to disk.
fn memory_bytes(step: &Step) -> u64 {
    match step {
        Step::Session { facts, .. } => footprint::session_bytes(facts),
        Step::Subscription { subscription, .. } => {
            footprint::subscription_bytes(&subscription.filter)
        }
        Step::Retained(message) => footprint::retained_bytes(message),
        Step::Will { will, .. } => footprint::message_bytes(&will.message),
        Step::Received { .. }
        | Step::AwaitsRetained { .. }
        | Step::Entry { .. }
        | Step::Broadcast { .. }
        | Step::GroupEntry { .. } => step.size_bytes() as u64,
    }
}

fn persistent<'a>(state: &'a State, client: &str) -> Option<&'a StoredSession> {
    state
        .stored_session(client)
        .filter(|session| session.is_persistent())
}

/// The client whose connection lacks the KubeMQ subscription that this step has added.
fn outdated_by(state: &State, step: &Step) -> Option<ByteString> {
    let Step::Subscription {
        client,
        subscription,
    } = step
    else {
        return None;
    };
    (kubemq::is_marker(&subscription.filter) && persistent(state, client)?.connection.is_some())
        .then(|| client.clone())
}

fn retained(state: &State, topic: &str) -> Option<Arc<Message>> {
    state.retained_matching(topic, wall_ms()).pop()
}

fn has_will(session: &StoredSession, will: &WillRecord) -> bool {
    let is_same = |own: &WillRecord| {
        own.delay_interval_s == will.delay_interval_s
            && has_same_content(&own.message, &will.message)
    };
    session.will.as_ref().is_some_and(is_same)
}

/// Whether the messages differ at most in their time of arrival.
fn has_same_content(one: &Message, other: &Message) -> bool {
    *one == Message {
        received_at_ms: one.received_at_ms,
        ..other.clone()
    }
}
