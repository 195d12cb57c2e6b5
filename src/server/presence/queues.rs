//! Feeds presence into the replicated queues of one shard: those of durable consumers and shared
//! subscriptions.
//!
//! The shard's leader does this. It fills a queue to half of its limit, so a slow reader skips
//! states and loses none. A checkpoint holds the positions, so a new leader repeats at most the
//! last second for a consumer.
//!
//! Messages go into a `Take` for a source that is no shard. Its position is only a counter, which
//! makes the shard refuse the commands of a former leader. Those could otherwise put an older state
//! behind a newer one.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytestring::ByteString;
use tokio::time::{Instant, sleep, timeout_at};
use xxhash_rust::xxh3::Xxh3;

use super::feed::{Feed, Update};
use super::render;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::publish;
use crate::cluster::Cluster;
use crate::mqtt::{GroupId, Message, QoS, SubscriptionIds};
use crate::replica::command::{TakeCommand, Targets};
use crate::replica::consumer::{self, Checkpoint};
use crate::replica::ids::limit_factor;
use crate::replica::presence_read::Start;
use crate::replica::{Command, Outcome, Position, ShardId, State, Target};
use crate::routing::ClientMatch;
use crate::signal::presence_topic::{Clients, clients_of};
use crate::telemetry::RateLimited;

const FENCE: ShardId = ShardId(u16::MAX);
const CHECKPOINT: &str = "presence";
/// How often the subscriptions and the queues without room are checked.
const INTERVAL: Duration = Duration::from_millis(200);
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const PAGE_MAX: usize = 512;
/// A command ends with the page that reaches this size.
const COMMAND_BYTES_MAX: usize = 512 * 1024;
/// The most feeds in one shard, which bounds the checkpoint.
const FEEDS_MAX: usize = 1_000;

static TOO_MANY: RateLimited = RateLimited::new(Duration::from_secs(600));

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    /// Its name, and the creation time of its queue.
    Consumer(String, u64),
    Group(GroupId),
}

/// By `key`. An empty list stands for a snapshot that has begun.
type Positions = BTreeMap<u64, Vec<u64>>;
type Messages = Vec<(Arc<Message>, Targets)>;

struct Fed {
    owner: Owner,
    clients: Clients,
    feed: Feed,
    /// The generation of the group that has got the first part. A group can end and begin again
    /// between two checks. Only this node sees that, so a new leader repeats the first part too.
    generation: Option<u64>,
}

struct Leader<'a> {
    node: &'a Arc<ServerContext>,
    cluster: &'a Cluster,
    shard: ShardId,
    fence: Position,
    feeds: BTreeMap<u64, Fed>,
    /// The feed that was read last.
    turn: u64,
    saved: Positions,
    saved_at: Instant,
}

/// Never returns.
pub(super) async fn run(node: &Arc<ServerContext>, shard: ShardId) {
    let Some(cluster) = node.cluster() else {
        return;
    };
    loop {
        sleep(INTERVAL).await;
        if cluster.leads(shard) && node.knows_subscriptions() {
            let feeds = BTreeMap::new();
            let saved = Positions::new();
            let saved_at = Instant::now();
            Leader {
                node,
                cluster,
                shard,
                fence: Position::default(),
                feeds,
                turn: 0,
                saved,
                saved_at,
            }
            .lead()
            .await;
        }
    }
}

impl Leader<'_> {
    /// Returns when there is nothing to feed, after a failed command, or when the node no longer
    /// leads.
    async fn lead(&mut self) -> Option<()> {
        (self.fence, self.saved) =
            self.read(|state| (state.taken(FENCE), stored_positions(state)))?;
        if self.saved.is_empty() && self.wanted().is_empty() {
            return None;
        }
        self.take(Vec::new()).await?;
        self.saved = self.read(stored_positions)?;
        while self.cluster.leads(self.shard) && self.node.knows_subscriptions() {
            self.refresh().await?;
            let until = Instant::now() + INTERVAL;
            while !self.feeds.is_empty()
                && Instant::now() < until
                && let Ok(messages) = timeout_at(until, poll_fn(|cx| self.poll_messages(cx))).await
            {
                self.take(messages).await?;
            }
            self.feeds.first_key_value()?;
        }
        None
    }

    fn read<R>(&self, read: impl FnOnce(&State) -> R) -> Option<R> {
        self.cluster.read(self.shard, read)
    }

    /// The queues of this shard that subscribe to presence. A client that two filters of a queue
    /// match comes once.
    fn wanted(&self) -> BTreeSet<(Owner, Clients)> {
        let mut wanted = BTreeSet::new();
        if !self.node.routing.has_presence_filters() {
            return wanted;
        }
        self.read(|state| {
            for (name, queue) in state
                .consumer_names()
                .filter_map(|name| Some((name, state.consumer(name)?)))
            {
                let all: BTreeSet<Clients> = queue
                    .declaration
                    .filters
                    .iter()
                    .filter_map(|filter| clients_of(filter))
                    .collect();
                let count = if all.contains(&Clients::All) {
                    1
                } else {
                    all.len()
                };
                wanted.extend(
                    all.into_iter()
                        .take(count)
                        .map(|clients| (Owner::Consumer(name.to_owned(), queue.epoch), clients)),
                );
            }
        });
        for group in &self.node.routing.presence_groups() {
            let clients =
                clients_of(&group.filter).filter(|_| self.node.shard_of_group(group) == self.shard);
            wanted.extend(clients.map(|clients| (Owner::Group(group.clone()), clients)));
        }
        let feeds_max = FEEDS_MAX * usize::from(limit_factor(self.node.shard_count()));
        if wanted.len() > feeds_max {
            crate::warn_limited!(
                TOO_MANY,
                "more than {feeds_max} shared subscriptions of a shard have a filter for $presence; the others get nothing"
            );
        }
        wanted.into_iter().take(feeds_max).collect()
    }

    /// Follows the subscriptions, and stores the positions. A new feed is stored before its first
    /// message.
    async fn refresh(&mut self) -> Option<()> {
        let wanted: BTreeMap<u64, _> = self
            .wanted()
            .into_iter()
            .map(|wanted| (key(&wanted), wanted))
            .collect();
        self.feeds.retain(|key, _| wanted.contains_key(key));
        for (key, (owner, clients)) in wanted {
            let Entry::Vacant(place) = self.feeds.entry(key) else {
                continue;
            };
            let start = |index| match self.saved.get(&key) {
                Some(versions) => versions
                    .get(index)
                    .copied()
                    .map_or(Start::Resume, Start::After),
                None => Start::Snapshot,
            };
            place.insert(Fed {
                feed: Feed::from_starts(self.node, clients.clone(), start),
                owner,
                clients,
                generation: None,
            });
        }
        for Fed {
            owner,
            feed,
            generation,
            ..
        } in self.feeds.values_mut()
        {
            let Owner::Group(group) = owner else { continue };
            let current = self.node.routing.group_generation(group);
            if std::mem::replace(generation, current) != current {
                feed.restart();
            }
        }
        let positions: Positions = self
            .feeds
            .iter()
            .map(|(key, fed)| (*key, fed.feed.positions().unwrap_or_default()))
            .collect();
        let is_due = !positions.keys().eq(self.saved.keys())
            || (positions != self.saved && self.saved_at.elapsed() >= SAVE_INTERVAL);
        if is_due {
            let revision = self.read(|state| state.checkpoint(CHECKPOINT).revision)? + 1;
            let checkpoint = Checkpoint {
                revision,
                text: serde_json::to_string(&positions).ok()?.into(),
            };
            self.submit(checkpoint.into_command(CHECKPOINT)).await?;
            self.saved = positions;
            self.saved_at = Instant::now();
        }
        Some(())
    }

    /// Takes at most one page for each queue, in turn.
    fn poll_messages(&mut self, cx: &mut Context<'_>) -> Poll<Messages> {
        let mut messages = Messages::new();
        let mut bytes = 0;
        let mut served = BTreeSet::new();
        let now_ms = clock::wall_ms();
        let (earlier, later): (Vec<u64>, Vec<u64>) =
            self.feeds.keys().partition(|key| **key <= self.turn);
        for key in later.into_iter().chain(earlier) {
            let Some(Fed {
                owner,
                clients,
                feed,
                ..
            }) = self
                .feeds
                .get_mut(&key)
                .filter(|fed| !served.contains(&fed.owner))
            else {
                continue;
            };
            let room = self
                .cluster
                .read(self.shard, |state| room(self.node, state, owner))
                .unwrap_or(0);
            if room == 0 {
                continue;
            }
            match feed.poll_next(cx, room.min(PAGE_MAX)) {
                Poll::Pending => {}
                Poll::Ready(Update::Complete(_)) => cx.waker().wake_by_ref(),
                Poll::Ready(Update::TooFarBehind) => {
                    tracing::warn!(
                        queue = ?owner.name(),
                        "a queue has missed the end of some sessions on $presence; it gets each client's state again"
                    );
                    *feed = Feed::new(self.node, clients.clone(), Start::Resume);
                    cx.waker().wake_by_ref();
                }
                Poll::Ready(Update::Page(page)) => {
                    for message in page
                        .states
                        .iter()
                        .filter_map(|state| render::message(self.node, state, page.retain, now_ms))
                    {
                        bytes += message.size_bytes() + owner.name_bytes();
                        let targets = Vec::from_iter(owner.target(self.node, &message));
                        messages.push((message, targets.into()));
                    }
                    served.insert(owner.clone());
                    self.turn = key;
                }
            }
            if bytes >= COMMAND_BYTES_MAX {
                break;
            }
        }
        if served.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(messages)
        }
    }

    async fn take(&mut self, enqueue: Messages) -> Option<()> {
        let from = self.fence;
        let to = Position {
            index: self.fence.index + 1,
            ordinal: 0,
        };
        self.fence = to;
        self.submit(Command::Take(Box::new(TakeCommand {
            source: FENCE,
            from,
            to,
            enqueue,
            retain: Vec::new(),
            republish: Vec::new(),
        })))
        .await
    }

    fn submit(&self, command: Command) -> impl Future<Output = Option<()>> + use<> {
        let outcome = self.cluster.submit(self.shard, command);
        async { matches!(outcome.await, Ok(Outcome::Done)).then_some(()) }
    }
}

impl Owner {
    fn name(&self) -> ByteString {
        match self {
            Self::Consumer(name, _) => name.as_str().into(),
            Self::Group(group) => group.full(),
        }
    }

    fn name_bytes(&self) -> usize {
        match self {
            Self::Consumer(name, _) => name.len(),
            Self::Group(group) => group.share.len() + group.filter.len(),
        }
    }

    fn target(&self, node: &ServerContext, message: &Message) -> Option<Target> {
        match self {
            Self::Consumer(name, _) => {
                let route = node.routing.client(&consumer::client_id(name))?;
                let subscription_ids = SubscriptionIds::new();
                publish::session_target(
                    message,
                    &ClientMatch {
                        route,
                        qos: QoS::AtLeastOnce,
                        retain_as_published: true,
                        subscription_ids,
                    },
                )
            }
            Self::Group(group) => {
                let queue = &node.settings.queue;
                Some(Target::Group {
                    group: group.clone(),
                    queue_limit: queue.max_queue_size,
                    discard_oldest: queue.discard_oldest,
                })
            }
        }
    }
}

/// The messages that fit into the first half of a queue.
fn room(node: &ServerContext, state: &State, owner: &Owner) -> usize {
    /// More than a message with usual names has.
    const MESSAGE_BYTES: u64 = 1024;
    let (queue, messages_max, bytes_max) = match owner {
        Owner::Consumer(name, _) => {
            let Some(queue) = state.consumer(name) else {
                return 0;
            };
            (
                (queue.messages, queue.bytes),
                queue.declaration.messages_max,
                queue.declaration.bytes_max,
            )
        }
        Owner::Group(group) => {
            let queue = state.group(group).map_or((0, 0), |group| {
                (group.queue.entries.len(), group.queue.bytes())
            });
            (
                queue,
                node.settings.queue.max_queue_size,
                node.resources().queue_max_bytes,
            )
        }
    };
    let by_bytes = usize::try_from(
        (bytes_max / 2)
            .saturating_sub(queue.1)
            .div_ceil(MESSAGE_BYTES),
    )
    .unwrap_or(usize::MAX);
    (messages_max.div_ceil(2) as usize)
        .saturating_sub(queue.0)
        .min(by_bytes)
}

fn stored_positions(state: &State) -> Positions {
    serde_json::from_str(&state.checkpoint(CHECKPOINT).text).unwrap_or_default()
}

/// Names a feed in the checkpoint. It is part of the data format.
fn key((owner, clients): &(Owner, Clients)) -> u64 {
    let mut hash = Xxh3::new();
    let epoch = if let Owner::Consumer(_, epoch) = owner {
        *epoch
    } else {
        0
    };
    hash.update(&epoch.to_be_bytes());
    hash.update(owner.name().as_bytes());
    if let Clients::One(client) = clients {
        hash.update(&[0]);
        hash.update(client.as_bytes());
    }
    hash.digest()
}
