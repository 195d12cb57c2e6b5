//! Merges a backup into the running cluster.
//!
//! The whole file is verified first. Then it is read once for each `Part`, and its items go to their
//! shards in small commands. What the cluster already has is skipped, so a restore that was
//! interrupted can be run again.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytestring::ByteString;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::backup::{Counts, EntryItem, Held, Item, Owner, Part, Restore, SessionItem, Shared, Step, WillItem};
use troupemq_core::replica::session::{QueueEntry, Session};
use troupemq_core::replica::{Command, Outcome, ShardId, State, consumer};
use troupemq_core::signal::ConnectionFacts;
use troupemq_mqtt::Message;

use super::channels::ChannelImport;
use super::error::BackupError;
use super::file::{Archive, Frame};
use super::job::Job;
use super::model::BackupPhase;
use super::queued::Queued;

/// Limits of one command. A larger message gets a command of its own.
const COMMAND_STEPS_MAX: usize = 512;
const COMMAND_BYTES_MAX: usize = 256 * 1024;
/// Limit on the shared content that is kept in memory for later items.
const CACHED_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// `is_repeated` means that a restore of this backup is known to have completed.
pub(super) fn run(job: &Job, archive: &Archive, is_repeated: bool) -> Result<(), BackupError> {
    let shared = archive.verify(|fraction| job.advance(BackupPhase::Verifying, fraction))?;
    job.catch_up()?;
    let mut restorer = Restorer {
        job,
        archive,
        is_repeated,
        shared,
        cache: HashMap::new(),
        cached_bytes: 0,
        batches: (0..job.cluster.shards()).map(|_| Batch::default()).collect(),
        created: HashSet::new(),
        queue: None,
        channels: ChannelImport::default(),
        restored: Counts::default(),
        skipped: Counts::default(),
    };
    for part in [Part::Owners, Part::SessionQueues, Part::Subscriptions, Part::OtherMessages, Part::Wills] {
        restorer.restore_part(part)?;
    }
    Ok(())
}

struct Restorer<'a> {
    job: &'a Job,
    archive: &'a Archive,
    is_repeated: bool,
    shared: Vec<Frame>,
    cache: HashMap<u64, Shared>,
    cached_bytes: u64,
    /// The next command of each shard.
    batches: Vec<Batch>,
    /// The clients whose sessions this restore has created, or an interrupted one before it.
    created: HashSet<ByteString>,
    queue: Option<CurrentQueue>,
    channels: ChannelImport,
    restored: Counts,
    skipped: Counts,
}

#[derive(Default)]
struct Batch {
    steps: Vec<Step>,
    bytes: usize,
}

/// The queue whose entries are being restored.
struct CurrentQueue {
    owner: Owner,
    /// What it held before. `None` if the cluster cannot have this queue.
    before: Option<Queued>,
}

impl Restorer<'_> {
    fn restore_part(&mut self, part: Part) -> Result<(), BackupError> {
        let archive = self.archive;
        let mut items = archive.items(Some(part));
        while let Some((_, item)) = items.next_item()? {
            if matches!(item, Item::Channel(_) | Item::ChannelMessage { .. }) {
                self.add_to_channels(item)?;
            } else if let Some((key, step)) = self.step_for(&item)? {
                self.add(self.job.node.shard_of(&key), step)?;
                self.restored.count(&item);
            } else {
                self.skipped.count(&item);
            }
            self.report()?;
        }
        self.flush_channels()?;
        (0..self.job.cluster.shards()).try_for_each(|shard| self.flush(ShardId(shard)))?;
        self.report()
    }

    fn report(&self) -> Result<(), BackupError> {
        let done = self.restored.total() + self.skipped.total();
        self.job.advance(BackupPhase::Restoring, done as f64 / self.archive.summary.counts.total().max(1) as f64)?;
        let mut status = self.job.status.lock();
        (status.restored, status.skipped) = (self.restored, self.skipped);
        Ok(())
    }

    fn add_to_channels(&mut self, item: Item) -> Result<(), BackupError> {
        self.channels.add(self.job, item, &mut self.skipped)?;
        if self.channels.is_full() { self.flush_channels() } else { Ok(()) }
    }

    fn flush_channels(&mut self) -> Result<(), BackupError> {
        self.channels.flush(self.job, &mut self.restored, &mut self.skipped)
    }

    /// The step that restores an item, with the key that selects its shard. `None` skips the item.
    fn step_for(&mut self, item: &Item) -> Result<Option<(ByteString, Step)>, BackupError> {
        Ok(match item {
            Item::Shared(_) | Item::Channel(_) | Item::ChannelMessage { .. } => None,
            Item::Session(session) => self.session(session)?,
            Item::Received { client, packet_id } => self
                .created
                .contains(client)
                .then(|| (client.clone(), Step::Received { client: client.clone(), packet_id: *packet_id })),
            Item::Subscription { client, subscription } => {
                let lacks =
                    |session: &Session| session.is_persistent() && !session.subscriptions.contains_key(&subscription.filter);
                let is_missing = self.read(client, |state| state.session(client).is_some_and(lacks))?;
                is_missing
                    .then(|| (client.clone(), Step::Subscription { client: client.clone(), subscription: subscription.clone() }))
            }
            Item::AwaitsRetained { client, filter } => self
                .created
                .contains(client)
                .then(|| (client.clone(), Step::AwaitsRetained { client: client.clone(), filter: filter.clone() })),
            Item::Entry(entry) => self.entry(entry)?.map(|step| (entry.owner.key(), step)),
            Item::Retained(held) => {
                let message = self.complete(held)?;
                let is_newer = self.read(&message.topic, |state| state.would_restore_retained(&message))?;
                (is_newer && !message.is_expired(wall_ms())).then(|| (message.topic.clone(), Step::Retained(message)))
            }
            Item::Will(will) => self.will(will)?.map(|step| (will.client.clone(), step)),
        })
    }

    /// The expiry interval of a client that was connected starts now, as after a crash.
    fn session(&mut self, session: &SessionItem) -> Result<Option<(ByteString, Step)>, BackupError> {
        let (client, interval_s) = (&session.facts.client_id, session.session_expiry_interval_s);
        let expires_in_ms = match session.expires_at_ms {
            Some(at_ms) => Some(at_ms.saturating_sub(wall_ms())),
            None => (interval_s != u32::MAX).then_some(u64::from(interval_s) * 1000),
        };
        if expires_in_ms == Some(0) {
            return Ok(None);
        }
        // Every connection has a listener. So a session with these facts was restored, and its client
        // has not connected since.
        let facts = Arc::new(ConnectionFacts { node_ip: None, listener_port: None, ..ConnectionFacts::clone(&session.facts) });
        if let Some(was_restored) = self.read(client, |state| state.session(client).map(|present| present.facts == facts))? {
            if was_restored && !self.is_repeated {
                self.created.insert(client.clone());
            }
            return Ok(None);
        }
        self.created.insert(client.clone());
        Ok(Some((client.clone(), Step::Session { facts, session_expiry_interval_s: interval_s, expires_in_ms })))
    }

    fn entry(&mut self, item: &EntryItem) -> Result<Option<Step>, BackupError> {
        if self.queue.as_ref().is_none_or(|queue| queue.owner != item.owner) {
            self.queue = Some(CurrentQueue { owner: item.owner.clone(), before: self.read_queue(&item.owner)? });
        }
        let message = item.message.as_ref().map(|held| self.complete(held)).transpose()?;
        let Some(before) = self.queue.as_mut().and_then(|queue| queue.before.as_mut()) else { return Ok(None) };
        if message.as_ref().is_some_and(|message| message.is_expired(wall_ms()) || before.take(message)) {
            return Ok(None);
        }
        Ok(match &item.owner {
            Owner::Session(client) => {
                let entry = QueueEntry {
                    // Packet Identifiers follow from positions, so two queues' positions must not mix.
                    seq: if before.is_empty() || self.created.contains(client) { item.seq } else { 0 },
                    qos: item.qos,
                    retain: item.retain,
                    retained_origin: item.retained_origin,
                    subscription_ids: item.subscription_ids.clone(),
                    message,
                };
                Some(Step::Entry { client: client.clone(), entry, was_sent: item.was_sent })
            }
            Owner::Group(group) => message.map(|message| Step::GroupEntry { group: group.clone(), message }),
        })
    }

    fn read_queue(&self, owner: &Owner) -> Result<Option<Queued>, BackupError> {
        let routing = &self.job.node.routing;
        let can_exist = match owner {
            Owner::Session(client) if consumer::name_of(client).is_some() => true,
            Owner::Session(client) => self.read(client, |state| state.session(client).is_some_and(Session::is_persistent))?,
            Owner::Group(group) => routing.is_declared(group) || !routing.members(group).is_empty(),
        };
        can_exist.then(|| Queued::read(self.job, self.job.node.shard_of(&owner.key()), owner)).transpose()
    }

    /// A session that the cluster already had belongs to a later connection, which has cancelled or
    /// replaced the Will. A completed restore has already published it.
    fn will(&self, item: &WillItem) -> Result<Option<Step>, BackupError> {
        let client = &item.client;
        if !self.created.contains(client) && (self.is_repeated || self.read(client, |state| state.session(client).is_some())?) {
            return Ok(None);
        }
        let due_in_ms =
            item.due_at_ms.map_or(u64::from(item.will.delay_interval_s) * 1000, |at_ms| at_ms.saturating_sub(wall_ms()));
        Ok(Some(Step::Will { client: client.clone(), will: item.will.clone(), due_in_ms }))
    }

    fn read<T>(&self, key: &str, read: impl FnOnce(&State) -> T) -> Result<T, BackupError> {
        self.job.cluster.read(self.job.node.shard_of(key), read).ok_or(BackupError::Replicas)
    }

    fn complete(&mut self, held: &Held) -> Result<Arc<Message>, BackupError> {
        let Some(number) = held.shared else { return Ok(Arc::clone(&held.message)) };
        if let Some(shared) = self.cache.get(&number) {
            return Ok(shared.complete(&held.message));
        }
        let frame =
            usize::try_from(number).ok().and_then(|number| self.shared.get(number)).copied().ok_or(BackupError::Checksum)?;
        self.cached_bytes += u64::from(frame.length);
        if self.cached_bytes > CACHED_BYTES_MAX {
            self.cache.clear();
            self.cached_bytes = u64::from(frame.length);
        }
        let Item::Shared(shared) = self.archive.item_at(frame)? else { return Err(BackupError::Checksum) };
        Ok(self.cache.entry(number).or_insert(shared).complete(&held.message))
    }

    fn add(&mut self, shard: ShardId, step: Step) -> Result<(), BackupError> {
        let (index, bytes) = (usize::from(shard.0), step.size_bytes());
        if self.batches[index].steps.len() >= COMMAND_STEPS_MAX || self.batches[index].bytes + bytes > COMMAND_BYTES_MAX {
            self.flush(shard)?;
        }
        self.batches[index].steps.push(step);
        self.batches[index].bytes += bytes;
        if bytes > COMMAND_BYTES_MAX { self.flush(shard) } else { Ok(()) }
    }

    fn flush(&mut self, shard: ShardId) -> Result<(), BackupError> {
        let Batch { steps, bytes } = std::mem::take(&mut self.batches[usize::from(shard.0)]);
        if steps.is_empty() {
            return Ok(());
        }
        let node = &self.job.node;
        let _charge = self.job.charge_disks(bytes)?;
        let everywhere = steps.iter().any(|step| matches!(step, Step::Subscription { .. } | Step::Retained(_)));
        let (queue_limit, discard_oldest) = (node.settings.queue.max_queue_size, node.settings.queue.discard_oldest);
        let command = Command::Restore(Box::new(Restore { queue_limit, discard_oldest, steps }));
        match self.job.submit(shard, &command, everywhere)? {
            Outcome::Done => Ok(()),
            _ => Err(troupemq_cluster::SubmitError::Unknown.into()),
        }
    }
}
