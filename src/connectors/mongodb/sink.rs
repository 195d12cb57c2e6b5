//! Starts the consumer, and connects it to the store.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use troupemq_cluster::Cluster;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::{ShardId, consumer};
use troupemq_mqtt::{Message, topic_filter};
use troupemq_server::consumer::{Cause, ConsumerSpec, Failure, Item, LeftOut, Sink, Verdict, Written};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::database::{Server, Unavailable};
use super::document::{Nanos, Reception};
use super::metrics::Counters;
use super::settings::{BufferStrategy, MongoSettings};
use super::store::Store;
use super::waiting::Waiting;
use super::{NAME, max_wait};

/// The longest pause between attempts to reach the server, unless `retry-delay-ms` is longer.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(5);
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Messages that stay queued make the sink fail only if no other was stored for this long.
const PROGRESS_WITHIN: Duration = Duration::from_secs(2);
/// A batch fits into one command.
const BATCH_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Starts the sink on this node, if it has anything to store.
pub fn start(context: &ServiceContext, settings: &MongoSettings) -> Result<(), StartError> {
    let Some(cluster) = context.node().cluster().filter(|_| settings.enabled).cloned() else { return Ok(()) };
    if settings.targets.is_empty() {
        tracing::info!("<mongodb> has no <mongo-sink>, so no message is stored");
        return Ok(());
    }
    let counters = Counters::register(&context.node().metrics).map_err(|error| StartError(error.to_string()))?;
    let store = Arc::new(Store { settings: settings.clone(), counters, reporter: OnceLock::new() });
    if let (BufferStrategy::BlockingQueue, Some(wait)) = (settings.buffer.strategy, settings.buffer.max_wait) {
        let (stopping, dropping) = (context.stopping(), max_wait::run(cluster.clone(), settings.buffer, wait));
        context.spawn(stopping.run_until_cancelled_owned(dropping));
    }
    let shared = Arc::clone(&store);
    let consumer = context.consume(spec(settings), move || MongoSink {
        store: Arc::clone(&shared),
        cluster: cluster.clone(),
        server: None,
        has_stored_retained: false,
        nanos: Nanos::default(),
        waiting: Waiting::default(),
        cause: None,
        stored_at: None,
    })?;
    store.reporter.get_or_init(|| consumer.reporter().clone());
    Ok(())
}

fn spec(settings: &MongoSettings) -> ConsumerSpec {
    let (buffer, drain) = (settings.buffer, settings.drain);
    let mut spec = ConsumerSpec::new(NAME, NAME, settings.targets.iter().flat_map(|target| &target.filters));
    settings.queue.apply_to(&mut spec);
    if buffer.strategy != BufferStrategy::BlockingQueue {
        (spec.queue_messages_max, spec.queue_bytes_max) = (buffer.capacity, Some(buffer.max_bytes));
        spec.discard_oldest = buffer.strategy == BufferStrategy::RingBuffer;
    }
    // One batch is written while the next is read.
    spec.batch_messages_max = drain.batch_size.min(buffer.capacity.div_ceil(2)) as usize;
    spec.batch_bytes_max = usize::try_from(BATCH_BYTES_MAX.min(buffer.max_bytes / 2)).unwrap_or(usize::MAX);
    spec.linger = drain.flush_interval;
    let first_pause = drain.retry_delay.max(RECONNECT_PAUSE_MIN);
    spec.retry_pause = (first_pause, first_pause.max(RECONNECT_PAUSE_MAX));
    spec
}

/// The shard of the sink's queue.
pub(super) fn shard(cluster: &Cluster) -> ShardId {
    ShardId::of(&consumer::client_id(NAME), cluster.shards())
}

struct MongoSink {
    store: Arc<Store>,
    cluster: Cluster,
    server: Option<Server>,
    /// Whether the retained messages from before the queue existed are stored.
    has_stored_retained: bool,
    nanos: Nanos,
    waiting: Waiting,
    cause: Option<Cause>,
    /// When a write last finished a message.
    stored_at: Option<Instant>,
}

impl Sink for MongoSink {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let written = self.try_write(batch).await;
        self.cause = match &written {
            Ok(_) => Some(Cause::Deferred),
            Err(error) if error.is_timeout() => Some(Cause::Slow),
            Err(_) => None,
        };
        written.unwrap_or_else(|Unavailable(text)| Written::failed(Failure::new(text)))
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        Some(self.try_check().await.map_err(|Unavailable(text)| Failure::new(text)))
    }
}

impl MongoSink {
    async fn server(&mut self) -> Result<Server, Unavailable> {
        if let Some(server) = &self.server {
            return Ok(server.clone());
        }
        Ok(self.server.insert(Box::pin(Server::connect(&self.store.settings.uri)).await?).clone())
    }

    async fn try_check(&mut self) -> Result<(), Unavailable> {
        let server = self.server().await?;
        server.ping().await?;
        if !self.has_stored_retained {
            Box::pin(self.store_retained(&server)).await?;
            self.has_stored_retained = true;
        }
        Ok(())
    }

    async fn try_write(&mut self, batch: &[Item]) -> Result<Written, Unavailable> {
        static KEPT: RateLimited = RateLimited::new(Duration::from_secs(60));
        let server = self.server().await?;
        let skew_ms = self.skew_ms(shard(&self.cluster));
        let mut pending = Vec::with_capacity(batch.len());
        for Item { id, message } in batch {
            let (stored_at_ms, nanos) = (stored_at_ms(message, skew_ms), self.nanos.of(id.position, message.received_at_ms));
            pending.push(Reception { message, queue: &id.queue, position: Some(id.position), stored_at_ms, nanos });
        }
        let client = consumer::client_id(NAME);
        self.waiting
            .prune(|position| self.cluster.read(shard(&self.cluster), |state| state.is_queued(&client, position)) != Some(false));
        let stored = self.store.store(&server, &pending, &mut self.waiting).await?;
        if stored.verdicts.contains(&Verdict::Done) {
            self.stored_at = Some(Instant::now());
        }
        let has_progress = self.stored_at.is_some_and(|at| at.elapsed() < PROGRESS_WITHIN);
        if let Some(error) = stored.kept_because.as_ref().filter(|_| has_progress) {
            warn_limited!(KEPT, connector = NAME, error, "messages stay queued while later ones are stored");
        }
        Ok(Written { verdicts: stored.verdicts, failure: stored.kept_because.filter(|_| !has_progress).map(Failure::new) })
    }

    /// Stores the messages that were retained before the queue existed, as a new subscriber would
    /// receive them. No message leaves the queue before this is done, so a queue that has lost one
    /// needs it no more.
    async fn store_retained(&self, server: &Server) -> Result<(), Unavailable> {
        let client = consumer::client_id(NAME);
        let untouched_since = self.cluster.read(shard(&self.cluster), |state| {
            let (queue, next_seq) = (state.consumer(NAME)?, state.session(&client)?.queue_head.next_seq);
            (queue.messages as u64 + 1 == next_seq).then_some(queue.epoch)
        });
        let Some(epoch) = untouched_since.flatten() else { return Ok(()) };
        let created_at_ms = epoch.saturating_add_signed(-self.skew_ms(shard(&self.cluster)));
        let queue = format!("{}/{NAME}/{epoch}", self.cluster.status().cluster_id.unwrap_or_default());
        let filters: Vec<&String> = self.store.settings.targets.iter().flat_map(|target| &target.filters).collect();
        for (index, filter) in filters.iter().enumerate() {
            let is_new = |message: &&Arc<Message>| {
                message.received_at_ms < created_at_ms
                    && !filters[..index].iter().any(|earlier| topic_filter::matches(earlier, &message.topic))
            };
            for shard in (0..self.cluster.shards()).map(ShardId) {
                let mut after = None;
                loop {
                    let page_max = self.store.settings.drain.batch_size as usize;
                    let page =
                        self.cluster.read(shard, |state| state.retained_range(filter, after.as_deref(), page_max, wall_ms()));
                    let page = page.unwrap_or_default();
                    let mut pending = Vec::new();
                    for message in page.messages.iter().filter(is_new) {
                        let stored_at_ms = stored_at_ms(message, self.skew_ms(shard));
                        pending.push(Reception { message, queue: &queue, position: None, stored_at_ms, nanos: 0 });
                    }
                    // The broker still has these messages, so one that is refused is not written again.
                    let stored = self.store.store(server, &pending, &mut Waiting::default()).await?;
                    for (pending, verdict) in pending.iter().zip(&stored.verdicts) {
                        match verdict {
                            Verdict::Done => {}
                            Verdict::Rejected { reason, detail } => {
                                self.store.left_out(LeftOut::of_rejection(*reason), detail, pending)
                            }
                            Verdict::Retry => self.store.left_out(
                                LeftOut::Refused,
                                "MongoDB stored neither a retained message nor a dead letter for it",
                                pending,
                            ),
                        }
                    }
                    after = page.through;
                    if after.is_none() {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    fn skew_ms(&self, shard: ShardId) -> i64 {
        self.cluster.local_shards().get(usize::from(shard.0)).map_or(0, |shard| shard.clock.skew_ms())
    }
}

/// Undoes the shift to this node's clock, which only messages that can expire have.
fn stored_at_ms(message: &Message, skew_ms: i64) -> u64 {
    message.received_at_ms.saturating_add_signed(if message.message_expiry_interval.is_some() { skew_ms } else { 0 })
}
