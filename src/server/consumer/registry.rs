//! The connectors of this node, and their status in the whole cluster.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::dead_letters::connector_of;
use super::description::Description;
use super::durable::Control;
use super::left_out::LeftOut;
use super::live::LiveSession;
use super::metrics::{ConnectorMetrics, Sample};
use super::replay;
use super::status::{ConnectorState, ConnectorStatus, Reported, Reporter};
use crate::actor::context::ServerContext;
use crate::actor::context::calls::QUERY_TIMEOUT;
use crate::actor::context::observers::{Observer, Seen};
use crate::internal_client::InternalClient;
use crate::mqtt::Message;
use crate::replica::{Event, NodeId, OutboxEvent, ShardId, State, consumer};
use crate::signal::removal::Removal;
use crate::signal::{Dropped, Expired, Receiver, Signal};

const STATUS_SERVICE: &str = "connectors";

/// The state that the clones of an `InternalClient` share.
#[derive(Default)]
pub(crate) struct Registry {
    reporters: Mutex<Vec<Weak<Mutex<Reported>>>>,
    consumers: Mutex<BTreeMap<String, Arc<Control>>>,
    is_observing: AtomicBool,
    /// All configured connectors are registered.
    pub(super) is_complete: AtomicBool,
    pub(super) live: LiveSession,
}

impl Registry {
    /// Registers a consumer, and returns the one of the same name that it replaces.
    pub(super) fn insert(&self, name: &str, control: Arc<Control>) -> Option<Arc<Control>> {
        self.consumers.lock().insert(name.to_owned(), control)
    }

    pub(super) fn remove(&self, name: &str, control: &Arc<Control>) {
        let mut consumers = self.consumers.lock();
        if consumers
            .get(name)
            .is_some_and(|current| Arc::ptr_eq(current, control))
        {
            consumers.remove(name);
        }
    }

    pub(super) fn control(&self, name: &str) -> Option<Arc<Control>> {
        self.consumers.lock().get(name).cloned()
    }

    fn wake_all(&self) {
        for control in self.consumers.lock().values() {
            control.queued.notify_one();
            control.leadership.notify_one();
        }
    }

    /// The newest reporter of this name.
    fn find(&self, name: &str) -> Option<Reporter> {
        let reporters = self.reporters.lock();
        reporters
            .iter()
            .rev()
            .filter_map(Weak::upgrade)
            .find(|reported| reported.lock().status.name == name)
            .map(Reporter)
    }

    fn dropped(&self, dropped: &Dropped) {
        if let Some(reason) = LeftOut::of_drop(dropped.reason) {
            self.lost(
                &dropped.receiver,
                &dropped.message,
                dropped.at_ms,
                reason,
                dropped.reason.text(),
            );
        }
    }

    fn expired(&self, expired: &Expired) {
        self.lost(
            &expired.receiver,
            &expired.message,
            expired.at_ms,
            LeftOut::Expired,
            "the message expired in the queue",
        );
    }

    /// Reports a loss in the broker, unless it comes from a log entry that is replayed at the
    /// start.
    fn lost(
        &self,
        receiver: &Receiver,
        message: &Message,
        at_ms: u64,
        reason: LeftOut,
        detail: &str,
    ) {
        let Receiver::Consumer(queue) = receiver else {
            return;
        };
        let (name, whose) = connector_of(queue).map_or((&**queue, ""), |it| (it, "dead letter, "));
        if let Some(reporter) = self.find(name).filter(|it| it.0.lock().started_ms <= at_ms) {
            let topic = &message.topic;
            reporter.left_out(reason, 1, format_args!("{detail} ({whose}topic {topic:?})"));
        }
    }

    fn samples(&self, node: &ServerContext) -> Vec<Sample> {
        let counts = |reporter: Reporter| {
            reporter
                .0
                .lock()
                .left_out
                .iter()
                .map(|(reason, (count, _))| (*reason, *count))
                .collect()
        };
        let sample = |status: ConnectorStatus| {
            let left_out = self.find(&status.name).map_or_else(Vec::new, counts);
            (status, left_out)
        };
        self.statuses(node).into_iter().map(sample).collect()
    }

    fn statuses(&self, node: &ServerContext) -> Vec<ConnectorStatus> {
        let mut reporters = self.reporters.lock();
        reporters.retain(|reporter| reporter.strong_count() > 0);
        let mut found = BTreeMap::new();
        for reported in reporters.iter().filter_map(Weak::upgrade) {
            let status = reported.lock().current();
            found.insert(status.name.clone(), status);
        }
        drop(reporters);
        let Some(cluster) = node.cluster() else {
            return found.into_values().collect();
        };
        let mut add_queues = |state: &State| {
            for (name, queue) in state
                .consumer_names()
                .filter_map(|name| Some((name, state.consumer(name)?)))
            {
                let connector = connector_of(name).filter(|_| queue.declaration.filters.is_empty());
                if connector.is_some() && queue.messages == 0 {
                    continue;
                }
                let name = connector.unwrap_or(name);
                let status = found.entry(name.to_owned());
                let status = status.or_insert_with(|| {
                    ConnectorStatus::new(name, "", ConnectorState::Unconfigured)
                });
                if connector.is_some() {
                    status.dead_letters = Some(queue.messages as u64);
                    continue;
                }
                status.backlog = queue.messages as u64;
                status.backlog_bytes = queue.bytes;
                let messages_max = Some(queue.declaration.messages_max).filter(|it| *it < u32::MAX);
                status.backlog_max = messages_max.map_or(0, u64::from);
                status.oldest_age_ms = status.oldest_age_ms.filter(|_| queue.messages > 0);
            }
        };
        (0..cluster.shards()).for_each(|shard| _ = cluster.read(ShardId(shard), &mut add_queues));
        let name = if found.is_empty() {
            String::new()
        } else {
            cluster.status().node_name
        };
        found
            .into_values()
            .map(|status| ConnectorStatus {
                node: name.clone(),
                ..status
            })
            .collect()
    }
}

impl Observer for Registry {
    fn applied(&self, _: ShardId, events: &[Event], leads: bool) {
        for event in events.iter().filter(|_| leads) {
            if let Event::Queued { client } = event
                && let Some(name) = consumer::name_of(client)
                && let Some(control) = self.consumers.lock().get(name)
            {
                control.queued.notify_one();
            } else if let Event::Outbox { event, .. } = event {
                match &**event {
                    OutboxEvent::Dropped(dropped) => self.dropped(dropped),
                    OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
                        self.expired(expired)
                    }
                    _ => {}
                }
            }
        }
    }

    fn local_signal(&self, signal: &Signal) {
        match signal {
            Signal::Dropped(dropped) => self.dropped(dropped),
            Signal::Expired(expired) => self.expired(expired),
            Signal::Dead(_) | Signal::Lifecycle(_) => {}
        }
    }

    fn removed(&self, removal: &Removal, seen: Seen) {
        if let Receiver::Consumer(name) = &removal.receiver
            && let Some(reporter) = self.find(name).filter(|_| seen.is_counted_here)
        {
            reporter.left_out(
                LeftOut::Discarded,
                removal.messages,
                format_args!("{}", removal.reason.text()),
            );
        }
    }

    fn not_queued(&self, consumer: &str, message: &Message) {
        if let Some(reporter) = self.find(consumer) {
            let detail = "a storage limit of the broker is reached";
            reporter.left_out(
                LeftOut::NotStored,
                1,
                format_args!("{detail} (topic {:?})", message.topic),
            );
        }
    }

    fn shard_loaded(&self, _: ShardId, _: &State) {
        self.wake_all();
    }

    fn leadership(&self, _: ShardId, _: bool) {
        self.wake_all();
    }
}

impl InternalClient {
    /// Lists a connector that has no queue, such as one that only publishes, in the status and the
    /// metrics. A durable consumer has its own reporter.
    pub fn reporter(&self, name: &str, kind: &str) -> Reporter {
        if !self.registry.is_observing.swap(true, Ordering::AcqRel) {
            self.node()
                .observers
                .add(Arc::<Registry>::clone(&self.registry));
        }
        let reporter = Reporter::new(name, kind);
        self.registry
            .reporters
            .lock()
            .push(Arc::downgrade(&reporter.0));
        reporter
    }

    /// The connectors as this node sees them, by name.
    pub fn connectors(&self) -> Vec<ConnectorStatus> {
        self.registry.statuses(self.node())
    }

    /// `None` if this node's configuration has no such connector.
    pub fn describe_connector(&self, name: &str) -> Option<Description> {
        self.registry
            .find(name)
            .map(|reporter| reporter.0.lock().description.clone())
    }

    /// One status per connector, from the node that runs it, with the counters of all reachable
    /// nodes added up.
    pub async fn cluster_connectors(&self) -> Vec<ConnectorStatus> {
        let peers = self
            .node()
            .cluster()
            .map_or_else(Vec::new, |cluster| cluster.peers());
        let of_peers = join_all(peers.into_iter().map(|peer| self.connectors_of(peer))).await;
        let mut merged: BTreeMap<String, ConnectorStatus> = BTreeMap::new();
        for mut status in self
            .connectors()
            .into_iter()
            .chain(of_peers.into_iter().flatten().flatten())
            // A node of an older release lists dead letters as a connector.
            .filter(|status| !status.kind.is_empty() || connector_of(&status.name).is_none())
        {
            if let Some(mut known) = merged.remove(&status.name) {
                if known.state >= status.state {
                    std::mem::swap(&mut known, &mut status);
                }
                status.delivered += known.delivered;
                status.rejected += known.rejected;
                status.failures += known.failures;
            }
            merged.insert(status.name.clone(), status);
        }
        merged.into_values().collect()
    }

    /// `None` if the node did not answer.
    pub(super) async fn connectors_of(&self, peer: NodeId) -> Option<Vec<ConnectorStatus>> {
        serde_json::from_slice(
            &self
                .node()
                .call(peer, STATUS_SERVICE, Bytes::new(), QUERY_TIMEOUT)
                .await
                .ok()?,
        )
        .ok()
    }

    /// Call this once, when all configured connectors are started. The returned task removes the
    /// consumers that no node has configured any more.
    pub fn finish_start(&self) -> impl Future<Output = ()> + Send + use<> {
        self.registry.is_complete.store(true, Ordering::Release);
        let node = Arc::downgrade(self.node());
        let registry = Arc::clone(&self.registry);
        let read = move || {
            node.upgrade()
                .map_or_else(Vec::new, |node| registry.samples(&node))
        };
        if let Err(error) = self
            .node()
            .metrics
            .register(Box::new(ConnectorMetrics::new(read.clone())))
        {
            tracing::error!(%error, "cannot export the metrics of connectors");
        }
        self.node().serve_calls(STATUS_SERVICE, move |_, _| {
            let statuses: Vec<ConnectorStatus> =
                read().into_iter().map(|(status, _)| status).collect();
            std::future::ready(
                serde_json::to_vec(&statuses)
                    .map(Bytes::from)
                    .map_err(|error| error.to_string()),
            )
        });
        let registry = Arc::clone(&self.registry);
        self.node().serve_calls(replay::SERVICE, move |_, body| {
            replay::serve(Arc::clone(&registry), body)
        });
        super::orphans::run(self.clone())
    }
}
