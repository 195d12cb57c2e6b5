//! Live subscriptions. The node's one live session subscribes to each filter while a subscriber
//! needs it, so further subscribers of a filter cost the cluster nothing.

mod barrier;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytestring::ByteString;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;

use crate::actor::context::ServerContext;
use crate::actor::context::live::{LIVE_ARBITER, LiveEnd, LiveLimits, LiveQueue, options_for};
use crate::actor::mailbox::clock;
use crate::actor::memory::charge::Cost;
use crate::actor::memory::state::Need;
use crate::cluster::Cluster;
use crate::internal_client::InternalClient;
use crate::mqtt::{Message, SubscriptionFilter};
use crate::replica::command::{SubscriptionRecord, TakeOver};
use crate::replica::footprint::subscription_bytes;
use crate::replica::{Command, ConnectCommand, ConnectionRef, Outcome, ShardId, consumer};

/// Why a live subscription was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeError {
    #[error("{0:?} is not a topic filter; `+` must be a whole level, and `#` the whole last level")]
    InvalidFilter(String),
    #[error("the node is starting, or cannot reach a majority of its cluster; try again")]
    Unavailable,
}

/// A filter of the live session.
struct Wanted {
    subscribers: usize,
    /// Resolves to true when every node has applied the subscription.
    in_effect: Shared<BoxFuture<'static, bool>>,
}

#[derive(Default)]
struct Session {
    connection: Option<ConnectionRef>,
    filters: BTreeMap<SubscriptionFilter, Wanted>,
}

impl Session {
    /// Counts a subscriber of a filter, and subscribes if it is the first.
    fn want(
        &mut self,
        node: &Arc<ServerContext>,
        cluster: &Cluster,
        connection: ConnectionRef,
        filter: &SubscriptionFilter,
    ) -> Shared<BoxFuture<'static, bool>> {
        let wanted = self.filters.entry(filter.clone()).or_insert_with(|| {
            // Like the first filters of a clean session.
            let Ok(charge) = node.charge(Cost::item(Need::Work, subscription_bytes(filter))) else {
                return Wanted {
                    subscribers: 0,
                    in_effect: std::future::ready(false).boxed().shared(),
                };
            };
            let (shard, client) = session_of(cluster);
            let subscriptions = vec![SubscriptionRecord {
                filter: filter.clone(),
                options: options_for(filter),
                identifier: None,
            }];
            let outcome = cluster.submit_everywhere(
                shard,
                Command::Subscribe {
                    client,
                    connection,
                    subscriptions,
                },
            );
            let node = Arc::clone(node);
            let in_effect = outcome.map(move |outcome| {
                drop(charge);
                if matches!(outcome, Ok(Outcome::Refused(_))) {
                    node.live.interrupt(Some(connection.connection));
                }
                matches!(outcome, Ok(Outcome::Subscribed(_)))
            });
            Wanted {
                subscribers: 0,
                in_effect: in_effect.boxed().shared(),
            }
        });
        wanted.subscribers += 1;
        wanted.in_effect.clone()
    }
}

/// Commands are submitted under this lock, so they apply in the order of the changes.
#[derive(Default)]
pub(super) struct LiveSession(Mutex<Session>);

/// Receives the matching messages of the whole cluster, each once, until it is dropped. Retained
/// messages from before the subscription are not sent.
pub struct LiveSubscription {
    client: InternalClient,
    id: ByteString,
    queue: Arc<LiveQueue>,
    connection: ConnectionRef,
    filters: BTreeSet<SubscriptionFilter>,
}

impl InternalClient {
    /// Subscribes to topic filters. On return, a message that is published on any node reaches the
    /// subscription.
    ///
    /// With `$share/<group>/<filter>`, one live subscriber of the group gets each message. These
    /// groups are separate from those of MQTT clients.
    pub async fn subscribe(
        &self,
        filters: &[impl AsRef<str> + Sync],
        limits: LiveLimits,
    ) -> Result<LiveSubscription, SubscribeError> {
        let mut filters = filters
            .iter()
            .map(|filter| parse(filter.as_ref()))
            .collect::<Result<Vec<_>, _>>()?;
        filters.sort_unstable();
        filters.dedup();
        let cluster = self
            .node()
            .cluster()
            .filter(|cluster| cluster.accepts_clients())
            .ok_or(SubscribeError::Unavailable)?;
        let (subscription, pending) = self.add_subscriber(cluster, filters, limits);
        for in_effect in pending {
            if !in_effect.await {
                return Err(SubscribeError::Unavailable);
            }
        }
        Ok(subscription)
    }

    /// The number of live subscriptions on this node.
    pub fn live_subscriptions(&self) -> usize {
        self.node().live.count()
    }

    fn add_subscriber(
        &self,
        cluster: &Cluster,
        filters: Vec<SubscriptionFilter>,
        limits: LiveLimits,
    ) -> (LiveSubscription, Vec<Shared<BoxFuture<'static, bool>>>) {
        let node = self.node();
        let (shard, client) = session_of(cluster);
        let mut session = self.registry.live.0.lock();
        // An interruption also takes this lock, so it cannot miss the new subscriber.
        let mut current = node.live.connection.lock();
        let connection = match session.connection {
            Some(known)
                if known.connection == *current && known.incarnation == cluster.incarnation() =>
            {
                known
            }
            _ => {
                let connection = node.new_connection(LIVE_ARBITER);
                *session = Session {
                    connection: Some(connection),
                    filters: BTreeMap::new(),
                };
                *current = connection.connection;
                // If this fails, the subscription that follows is refused.
                let _ = cluster.submit_nowait(shard, connect(&client, connection));
                connection
            }
        };
        let (id, queue) = node.live.add(&filters, limits);
        drop(current);
        let pending = filters
            .iter()
            .map(|filter| session.want(node, cluster, connection, filter))
            .collect();
        (
            LiveSubscription {
                client: self.clone(),
                id,
                queue,
                connection,
                filters: filters.into_iter().collect(),
            },
            pending,
        )
    }

    /// Repeats the unsubscriptions that were lost while the shard had no leader.
    pub(super) fn remove_stale_live_filters(&self) {
        let session = self.registry.live.0.lock();
        let (Some(cluster), Some(connection)) = (self.node().cluster(), session.connection) else {
            return;
        };
        let subscribed = self.node().routing.subscriptions_of(&session_of(cluster).1);
        let stale = subscribed
            .into_iter()
            .map(|(filter, _, _)| filter)
            .filter(|filter| !session.filters.contains_key(filter));
        unsubscribe(cluster, connection, stale.collect());
    }
}

impl LiveSubscription {
    /// Waits for the next message. Cancelling the future loses none.
    pub async fn recv(&mut self) -> Result<Arc<Message>, LiveEnd> {
        std::future::poll_fn(|context| self.poll_recv(context)).await
    }

    pub fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<Arc<Message>, LiveEnd>> {
        self.queue.waker.register(context.waker());
        self.try_recv().map_or(Poll::Pending, Poll::Ready)
    }

    /// `None` if no message is waiting.
    pub fn try_recv(&mut self) -> Option<Result<Arc<Message>, LiveEnd>> {
        let mut waiting = self.queue.waiting.lock();
        waiting.pop().map(Ok).or_else(|| waiting.end.map(Err))
    }

    /// The number of waiting messages.
    pub fn queued(&self) -> usize {
        self.queue.waiting.lock().len()
    }

    /// Also sends a topic's retained message when the subscription's last one differs from it. Only
    /// one subscription of a node may ask for this at a time.
    pub fn correct_retained(&self) {
        self.client.node().live.correct(&self.id);
    }

    /// The messages that the full queue has dropped since the last call.
    pub fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.queue.waiting.lock().dropped)
    }
}

impl LiveSubscription {
    /// Adds a filter. The future resolves to true once a message that is published on any node
    /// reaches the subscription. After false, remove the filter before adding it again.
    ///
    /// # Errors
    /// The filter is invalid, or the subscription was interrupted.
    pub fn add_filter(&mut self, filter: &str) -> Result<BoxFuture<'static, bool>, SubscribeError> {
        let node = self.client.node();
        let filter = parse(filter)?;
        let mut session = self.client.registry.live.0.lock();
        let cluster = node
            .cluster()
            .filter(|_| session.connection == Some(self.connection))
            .ok_or(SubscribeError::Unavailable)?;
        if let Some(wanted) = session
            .filters
            .get(&filter)
            .filter(|_| self.filters.contains(&filter))
        {
            return Ok(wanted.in_effect.clone().boxed());
        }
        node.live.add_filter(&self.id, &filter);
        let in_effect = session.want(node, cluster, self.connection, &filter);
        self.filters.insert(filter);
        Ok(in_effect.boxed())
    }

    /// Removes filters. Those that the subscription does not have are ignored.
    pub fn remove_filters(&mut self, filters: &[impl AsRef<str>]) {
        let removed: Vec<_> = filters
            .iter()
            .filter_map(|filter| self.filters.take(&parse(filter.as_ref()).ok()?))
            .collect();
        removed
            .iter()
            .for_each(|filter| self.client.node().live.remove_filter(&self.id, filter));
        self.release(removed);
    }

    /// Unsubscribes the live session from those filters that no other subscriber needs.
    fn release(&self, mut filters: Vec<SubscriptionFilter>) {
        let mut session = self.client.registry.live.0.lock();
        let Some(cluster) = self
            .client
            .node()
            .cluster()
            .filter(|_| session.connection == Some(self.connection))
        else {
            return;
        };
        filters.retain(|filter| {
            let Some(wanted) = session.filters.get_mut(filter) else {
                return false;
            };
            wanted.subscribers -= 1;
            wanted.subscribers == 0 && session.filters.remove(filter).is_some()
        });
        unsubscribe(cluster, self.connection, filters);
    }
}

impl Drop for LiveSubscription {
    fn drop(&mut self) {
        self.client.node().live.remove(&self.id);
        let filters = std::mem::take(&mut self.filters);
        self.release(filters.into_iter().collect());
    }
}

fn parse(text: &str) -> Result<SubscriptionFilter, SubscribeError> {
    let parsed = SubscriptionFilter::parse(&text.into())
        .ok()
        .filter(|_| !text.contains('\0'));
    let SubscriptionFilter { share, filter } =
        parsed.ok_or_else(|| SubscribeError::InvalidFilter(text.to_owned()))?;
    Ok(SubscriptionFilter {
        share: share.map(|name| format!("\0{name}").into()),
        filter,
    })
}

fn session_of(cluster: &Cluster) -> (ShardId, ByteString) {
    let client = consumer::live_client_id(cluster.node());
    (ShardId::of(&client, cluster.shards()), client)
}

fn connect(client: &ByteString, connection: ConnectionRef) -> Command {
    Command::Connect(Arc::new(ConnectCommand {
        connection,
        clean_start: true,
        session_expiry_interval_s: 0,
        will: None,
        facts: consumer::internal_facts(client, clock::wall_ms()),
        user_properties: Vec::new(),
        queue_limit: 0,
        discard_oldest: false,
        lifecycle: false,
        take_over: TakeOver::Any,
        is_for_owner: false,
    }))
}

fn unsubscribe(cluster: &Cluster, connection: ConnectionRef, filters: Vec<SubscriptionFilter>) {
    if !filters.is_empty() {
        let (shard, client) = session_of(cluster);
        // `remove_stale_live_filters` repeats a refused command.
        let _ = cluster.submit_nowait(
            shard,
            Command::Unsubscribe {
                client,
                connection,
                filters,
            },
        );
    }
}
