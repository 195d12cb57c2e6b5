//! Starts the consumer, and connects it to the store.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use mongodb::bson::{RawDocumentBuf, doc};
use mongodb::options::HostInfo;
use tokio::time::timeout;
use troupemq_cluster::Cluster;
use troupemq_core::replica::{ShardId, consumer};
use troupemq_mqtt::topic_filter;
use troupemq_server::consumer::{Cause, ConsumerSpec, Failure, Item, Sink, Verdict, Written};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::database::{CONFIRMATION_WAIT, Server, WriteError, connection_string};
use super::document::{Nanos, Reception};
use super::metrics::Counters;
use super::replay::AllDeadLetters;
use super::retained::Retained;
use super::settings::{BufferStrategy, MongoSettings};
use super::store::Store;
use super::waiting::Waiting;
use super::{NAME, max_wait, queue};
use crate::local_queue::{self, skew_ms, stored_at_ms};

/// The longest pause between attempts to reach the server, unless `retry-delay-ms` is longer.
const RECONNECT_PAUSE_MAX: Duration = Duration::from_secs(5);
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Messages that stay queued make the sink fail only if no other was stored for this long.
const PROGRESS_WITHIN: Duration = Duration::from_secs(2);
/// The wait for the write concern while MongoDB has been fast, so that a lost majority is reported
/// soon.
const SHORT_CONFIRMATION_WAIT: Duration = Duration::from_secs(5);
/// A batch fits into one command.
const BATCH_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Starts the sink on this node, if it has anything to store.
pub fn start(context: &ServiceContext, settings: &MongoSettings) -> Result<(), StartError> {
    let Some(cluster) = context
        .node()
        .cluster()
        .filter(|_| settings.enabled)
        .cloned()
    else {
        return Ok(());
    };
    if settings.targets.is_empty() {
        tracing::info!("<mongodb> has no <mongo-sink>, so no message is stored");
        return Ok(());
    }
    let counters = Counters::register(&context.node().metrics)
        .map_err(|error| StartError(error.to_string()))?;
    let store = Arc::new(Store {
        settings: settings.clone(),
        counters,
        reporter: OnceLock::new(),
    });
    if let (BufferStrategy::BlockingQueue, Some(wait)) =
        (settings.buffer.strategy, settings.buffer.max_wait)
    {
        let stopping = context.stopping();
        let dropping = max_wait::run(cluster.clone(), settings.buffer, wait);
        context.spawn(stopping.run_until_cancelled_owned(dropping));
    }
    let shared = Arc::clone(&store);
    let client = context.client().clone();
    let consumer = context.consume(spec(settings), move || MongoSink {
        store: Arc::clone(&shared),
        cluster: cluster.clone(),
        server: None,
        is_slow: false,
        retained: Retained::new(client.clone(), cluster.clone(), Arc::clone(&shared)),
        nanos: Nanos::default(),
        waiting: Waiting::default(),
        cause: None,
        left_out: 0,
        stored_at: None,
    })?;
    store.reporter.get_or_init(|| consumer.reporter().clone());
    consumer.reporter().set_destination(destination(settings));
    consumer
        .reporter()
        .set_dead_letters(Arc::new(AllDeadLetters(settings.clone())));
    Ok(())
}

fn destination(settings: &MongoSettings) -> String {
    let server = match connection_string(settings.uri.expose()).map(|uri| uri.host_info) {
        Ok(HostInfo::HostIdentifiers(hosts)) => {
            format!(
                "mongodb://{}",
                hosts
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(",")
            )
        }
        Ok(HostInfo::DnsRecord(name)) => format!("mongodb+srv://{name}"),
        _ => "MongoDB".to_owned(),
    };
    settings.targets.iter().fold(server, |text, target| {
        format!(
            "{text}, collection {}.{}",
            target.database, target.collection
        )
    })
}

fn spec(settings: &MongoSettings) -> ConsumerSpec {
    let buffer = settings.buffer;
    let drain = settings.drain;
    let mut spec = ConsumerSpec::new(
        NAME,
        NAME,
        settings.targets.iter().flat_map(|target| &target.filters),
    );
    settings.queue.apply_to(&mut spec);
    if buffer.strategy != BufferStrategy::BlockingQueue {
        spec.queue_messages_max = Some(buffer.capacity);
        spec.queue_bytes_max = Some(buffer.max_bytes);
        spec.discard_oldest = buffer.strategy == BufferStrategy::RingBuffer;
    }
    // One batch is written while the next is read.
    spec.batch_messages_max = drain.batch_size.min(buffer.capacity.div_ceil(2)) as usize;
    spec.batch_bytes_max =
        usize::try_from(BATCH_BYTES_MAX.min(buffer.max_bytes / 2)).unwrap_or(usize::MAX);
    spec.linger = drain.flush_interval;
    let first_pause = drain.retry_delay.max(RECONNECT_PAUSE_MIN);
    spec.retry_pause = (first_pause, first_pause.max(RECONNECT_PAUSE_MAX));
    spec
}

/// The shard of the sink's queue.
pub(super) fn shard(cluster: &Cluster) -> ShardId {
    local_queue::shard(cluster, NAME)
}

struct MongoSink {
    store: Arc<Store>,
    cluster: Cluster,
    server: Option<Server>,
    /// A write has timed out, and none was fast since.
    is_slow: bool,
    retained: Retained,
    nanos: Nanos,
    waiting: Waiting,
    cause: Option<Cause>,
    /// The finished messages of the last write that became dead letters or had a duplicate key.
    left_out: u64,
    /// When a write last finished a message.
    stored_at: Option<Instant>,
}

impl Sink for MongoSink {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let began = Instant::now();
        let written = self.try_write(batch).await;
        self.is_slow = match &written {
            Ok(_) => self.is_slow && began.elapsed() >= SHORT_CONFIRMATION_WAIT / 2,
            Err(error) => self.is_slow || error.is_timeout(),
        };
        self.cause = match &written {
            Ok(_) => Some(Cause::Deferred),
            Err(error) if error.is_timeout() => Some(Cause::Slow),
            Err(_) => None,
        };
        written.unwrap_or_else(|error| Written::failed(Failure::new(error.to_string())))
    }

    fn take_left_out(&mut self) -> u64 {
        std::mem::take(&mut self.left_out)
    }

    async fn has_dead_letters(&mut self) -> Option<bool> {
        let server = self.server.as_ref()?;
        let settings = &self.store.settings;
        for target in &settings.targets {
            let letters = server
                .client
                .database(&target.database)
                .collection::<RawDocumentBuf>(&settings.dead_letter_collection);
            let first =
                letters.find_one(doc! { "_deadLetter.collection": target.collection.as_str() });
            if timeout(SHORT_CONFIRMATION_WAIT, first.into_future())
                .await
                .ok()?
                .ok()?
                .is_some()
            {
                return Some(true);
            }
        }
        Some(false)
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        let checked = self.try_check().await;
        self.is_slow |= checked.as_ref().is_err_and(WriteError::is_timeout);
        Some(checked.map_err(|error| Failure::new(error.to_string())))
    }
}

impl MongoSink {
    async fn server(&mut self) -> Result<Server, WriteError> {
        let mut server = match self.server.clone() {
            Some(server) => server,
            None => self
                .server
                .insert(Box::pin(Server::connect(&self.store.settings.uri)).await?)
                .clone(),
        };
        server.confirmation_wait = if self.is_slow {
            CONFIRMATION_WAIT
        } else {
            SHORT_CONFIRMATION_WAIT
        };
        Ok(server)
    }

    /// The filters in effect that only other nodes have, as during a rolling restart that adds an
    /// entry.
    fn other_filters(&self) -> Result<Vec<String>, WriteError> {
        let state = self
            .cluster
            .read(shard(&self.cluster), |state| state.consumer(NAME))
            .flatten()
            .ok_or_else(queue::unreadable)?;
        let is_local = |filter: &String| {
            self.store
                .settings
                .targets
                .iter()
                .any(|target| target.filters.contains(filter))
        };
        Ok(state
            .declaration
            .filters
            .iter()
            .map(ToString::to_string)
            .filter(|filter| !is_local(filter))
            .collect())
    }

    async fn try_check(&mut self) -> Result<(), WriteError> {
        self.retained.record().await?;
        let server = self.server().await?;
        server.ping().await?;
        Box::pin(self.retained.store_due(&server)).await
    }

    async fn try_write(&mut self, batch: &[Item]) -> Result<Written, WriteError> {
        static KEPT: RateLimited = RateLimited::new(Duration::from_secs(60));
        let server = self.server().await?;
        Box::pin(self.retained.store_due(&server)).await?;
        let skew_ms = skew_ms(&self.cluster, shard(&self.cluster));
        let other_filters = self.other_filters()?;
        let mut pending = Vec::with_capacity(batch.len());
        let routing_times = queue::routing_times(&self.cluster, batch).await?;
        for (Item { id, message }, routed_ns) in batch.iter().zip(routing_times) {
            let stored_at_ms = stored_at_ms(message, skew_ms);
            let nanos = self
                .nanos
                .of(id.position, message.received_at_ms, routed_ns);
            let lacks_entry = other_filters
                .iter()
                .any(|filter| topic_filter::matches(filter, &message.topic));
            pending.push(Reception {
                message,
                queue: &id.queue,
                position: Some(id.position),
                stored_at_ms,
                nanos,
                lacks_entry,
                precedes_sink: message.received_at_ms < self.retained.started_at_ms,
            });
        }
        let client = consumer::client_id(NAME);
        self.waiting.prune(|position| {
            self.cluster.read(shard(&self.cluster), |state| {
                state.is_queued(&client, position)
            }) != Some(false)
        });
        let stored = self
            .store
            .store(&server, &pending, None, &mut self.waiting)
            .await?;
        self.left_out = stored
            .left_out
            .iter()
            .filter(|source| stored.verdicts[**source] == Verdict::Done)
            .count() as u64;
        if stored.verdicts.contains(&Verdict::Done) {
            self.stored_at = Some(Instant::now());
        }
        let has_progress = self
            .stored_at
            .is_some_and(|at| at.elapsed() < PROGRESS_WITHIN);
        if let Some(error) = stored.kept_because.as_ref().filter(|_| has_progress) {
            warn_limited!(
                KEPT,
                connector = NAME,
                error,
                "messages stay queued while later ones are stored"
            );
        }
        Ok(Written {
            verdicts: stored.verdicts,
            failure: stored
                .kept_because
                .filter(|_| !has_progress)
                .map(Failure::new),
        })
    }
}
