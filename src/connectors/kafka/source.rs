//! Publishes the records of a `<kafka-to-mqtt-mapping>`.
//!
//! Each node has one member of the consumer group, on a thread of its own, because the library's
//! calls block. An offset is committed only after the record's messages are stored.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message as _};
use rdkafka::{ClientContext, Offset, Statistics, TopicPartitionList, statistics};
use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};
use troupemq_mqtt::{Message, UserProperties};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{LeftOut, PublishError, Publisher, Reporter, origin};
use troupemq_server::internal_client::InternalClient;
use troupemq_server::service::{ServiceContext, StartError};

use super::client;
use super::conversion;
use super::health::{Health, PROBE_TIMEOUT};
use super::history::SharedHistory;
use super::mappings::Current;
use super::metrics::Counters;
use super::paused::Paused;
use super::progress::{Progress, Sample};
use super::settings::{FromKafka, KafkaSettings, connector_name};
use super::starts::Starts;
use super::subscription::Subscription;
use super::template::Fields;
use crate::bridging::ingress::publish_all;

const POLL: Duration = Duration::from_millis(100);
const BATCH_RECORDS_MAX: u64 = 1_000;
const BATCH_BYTES_MAX: usize = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// If publishing a batch takes longer, as under backpressure, the consumer polls at this interval.
const WAITING_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A node that cannot store messages for this long leaves the group, so that others take its
/// partitions.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(10);
/// How long an error of the group stays visible. The library repeats it while it lasts.
const ERROR_SHOWN: Duration = Duration::from_secs(15);
/// How long a stopping mapping waits for its last batch to be stored.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// Runs the mapping until the guard is dropped or the node stops.
pub(super) fn start(
    context: &ServiceContext,
    mapping: &Arc<FromKafka>,
    current: &Current,
    counters: Arc<Counters>,
) -> Result<DropGuard, StartError> {
    let stop = context.stopping();
    let ended = CancellationToken::new();
    let history = SharedHistory::new(context.client().clone(), context.runtime(), mapping);
    let source = Source {
        mapping: Arc::clone(mapping),
        current: Arc::clone(current),
        counters,
        client: context.client().clone(),
        reporter: context
            .client()
            .reporter(&connector_name(&mapping.id), "kafka"),
        runtime: context.runtime(),
        stop: stop.clone(),
        starts: Arc::new(Starts::new(Arc::clone(mapping), history)),
        reported: None,
    };
    let topics = mapping
        .topics
        .iter()
        .map(String::as_str)
        .chain(mapping.patterns.iter().map(|pattern| pattern.text()));
    let servers = format!("this broker, from {}", mapping.cluster.bootstrap_servers);
    source
        .reporter
        .set_destination(topics.fold(servers, |text, topic| format!("{text}, topic {topic}")));
    let running = ended.clone().drop_guard();
    let thread = std::thread::Builder::new()
        .name("kafka-source".to_owned())
        .spawn(move || {
            source.run();
            drop(running);
        });
    thread.map_err(|error| {
        StartError(format!(
            "cannot start a thread for the Kafka mapping {}: {error}",
            mapping.id
        ))
    })?;
    // The shutdown waits for the last commit.
    context.spawn(ended.cancelled_owned());
    Ok(stop.drop_guard())
}

struct Source {
    mapping: Arc<FromKafka>,
    current: Current,
    counters: Arc<Counters>,
    client: InternalClient,
    reporter: Reporter,
    runtime: Handle,
    stop: CancellationToken,
    starts: Arc<Starts>,
    reported: Option<Result<(), String>>,
}

#[derive(Default)]
struct Batch {
    records: u64,
    bytes: usize,
    messages: Vec<Pending>,
}

/// A message that is not published yet.
struct Pending {
    message: Message,
    position: Position,
    /// `Revocations::count` when its record was read.
    revocations: u64,
}

/// The new owner of a revoked partition reads its unpublished records again.
#[derive(Default)]
struct Revocations {
    count: u64,
    /// The count after the last revocation of each partition.
    last: BTreeMap<(Arc<str>, i32), u64>,
}

impl Revocations {
    fn remove_revoked(&self, messages: &mut Vec<Pending>) {
        messages.retain(|pending| {
            let Position(topic, partition, _) = &pending.position;
            pending.revocations == self.count
                || self.last.get(&(Arc::clone(topic), *partition)) <= Some(&pending.revocations)
        });
    }
}

#[derive(Clone)]
struct Position(Arc<str>, i32, i64);

impl Source {
    fn run(mut self) {
        while !self.stop.is_cancelled() {
            if !self.client.node().accepts_messages() {
                self.pause(POLL);
            } else if let Err(reason) = self.consume() {
                self.report(Err(reason));
                self.pause(Duration::from_secs(2));
            }
        }
    }

    /// Joins the group and publishes records, until the mapping stops or the consumer must be
    /// replaced.
    fn consume(&mut self) -> Result<(), String> {
        let health = Arc::new(Health::new(Arc::clone(&self.counters)));
        let context = Context {
            health: Arc::clone(&health),
            counters: Arc::clone(&self.counters),
            starts: Arc::clone(&self.starts),
            reporter: self.reporter.clone(),
            progress: Mutex::default(),
            revocations: Mutex::default(),
            paused: Paused::default(),
            broken: Mutex::default(),
            refusal: Mutex::default(),
        };
        let consumer = client::consumer(&self.mapping)?
            .create_with_context(context)
            .map_err(|error| client::creation_failure(&error))?;
        let consumer: Arc<BaseConsumer<Context>> = Arc::new(consumer);
        let (stop_probes, stopped) = sync_channel::<()>(0);
        let probed = Arc::clone(&consumer);
        let mapping = Arc::clone(&self.mapping);
        let monitor = move || {
            let context = probed.context();
            let mut subscription = Subscription::default();
            context.health.monitor(&stopped, |timeout| {
                // After a failure, the lag keeps its last value.
                _ = context.paused.query_offsets(&probed, PROBE_TIMEOUT);
                subscription.refresh(&probed, &mapping, &context.starts, &context.health, timeout)
            });
        };
        let monitor = std::thread::Builder::new()
            .name("kafka-probe".to_owned())
            .spawn(monitor)
            .map_err(|error| error.to_string())?;
        let result = self.publish_records(&consumer);
        health.close();
        drop(stop_probes);
        self.starts.save(STOP_WAIT, |_| false);
        // Closing the consumer commits its stored offsets and leaves the group. It happens here,
        // unless a probe is still waiting for Kafka.
        let deadline = Instant::now() + STOP_WAIT;
        while !monitor.is_finished() && Instant::now() < deadline {
            std::thread::park_timeout(Duration::from_millis(5));
        }
        result
    }

    fn publish_records(&mut self, consumer: &BaseConsumer<Context>) -> Result<(), String> {
        let context = consumer.context();
        let mut publisher = self.client.publisher();
        while !self.stop.is_cancelled() {
            let batch = self.poll(consumer)?;
            if !self.store(consumer, &mut publisher, batch.messages)? {
                break;
            }
            self.store_offsets(consumer, &[])?;
            let resumed = context.paused.resume(consumer);
            resumed.map_err(|error| error.to_string())?;
            let refusal = context
                .refusal
                .lock()
                .clone()
                .filter(|(_, at)| at.elapsed() < ERROR_SHOWN);
            match (context.health.verdict(), refusal) {
                (Some(Ok(())) | None, Some((reason, _))) => self.report(Err(reason)),
                (Some(verdict), _) => self.report(verdict),
                (None, None) => {}
            }
        }
        Ok(())
    }

    /// Stores the offset of each partition's first unpublished record, for the next commit.
    fn store_offsets(
        &self,
        consumer: &BaseConsumer<Context>,
        unpublished: &[Pending],
    ) -> Result<(), String> {
        let mut first_unpublished = BTreeMap::new();
        for Position(topic, partition, offset) in unpublished.iter().map(|it| &it.position) {
            first_unpublished
                .entry((&**topic, *partition))
                .or_insert(*offset);
        }
        let mut offsets = TopicPartitionList::new();
        let mut progress = consumer.context().progress.lock();
        for (topic, partition, mut next) in progress.take_moved() {
            if let Some(first) = first_unpublished.get(&(&*topic, partition)) {
                next = *first;
                progress.mark_moved(&topic, partition);
            }
            offsets
                .add_partition_offset(&topic, partition, Offset::Offset(next))
                .map_err(|error| error.to_string())?;
            self.starts.reach(topic, partition, next);
        }
        drop(progress);
        if offsets.count() > 0 {
            // This fails for a partition that was revoked meanwhile. Its new owner reads the
            // records again.
            _ = consumer.store_offsets(&offsets);
        }
        Ok(())
    }

    /// Serves the group and the statistics without fetching. It returns messages only if a partition
    /// is assigned and read within this poll.
    fn poll_paused(&self, consumer: &BaseConsumer<Context>) -> Result<Vec<Pending>, String> {
        let paused = &consumer.context().paused;
        paused.pause(consumer).map_err(|error| error.to_string())?;
        Ok(self.poll(consumer)?.messages)
    }

    /// Waits briefly for a record, and takes those that follow it at once.
    fn poll(&self, consumer: &BaseConsumer<Context>) -> Result<Batch, String> {
        let mut batch = Batch::default();
        let mut wait = POLL;
        let mut topic: Arc<str> = Arc::from("");
        let settings = Arc::clone(&self.current.read());
        while batch.records < BATCH_RECORDS_MAX && batch.bytes < BATCH_BYTES_MAX {
            let polled = consumer.poll(std::mem::take(&mut wait));
            if let Some(reason) = consumer.context().broken.lock().take() {
                return Err(reason);
            }
            match polled {
                None => break,
                Some(Ok(record)) => {
                    if *topic != *record.topic() {
                        topic = record.topic().into();
                    }
                    let position =
                        Position(Arc::clone(&topic), record.partition(), record.offset());
                    self.note_read(consumer.context(), &position);
                    let revocations = consumer.context().revocations.lock().count;
                    self.add(&mut batch, &record, &position, revocations, &settings);
                }
                Some(Err(error @ KafkaError::MessageConsumptionFatal(_))) => {
                    return Err(error.to_string());
                }
                // `Context::error` has seen it.
                Some(Err(_)) => break,
            }
        }
        self.counters.update(|counts| counts.taken += batch.records);
        Ok(batch)
    }

    fn note_read(&self, context: &Context, Position(topic, partition, offset): &Position) {
        let Some(due) = context.progress.lock().read(topic, *partition, *offset) else {
            return;
        };
        tracing::warn!(
            connector = connector_name(&self.mapping.id),
            topic = &**topic,
            partition,
            offset,
            due,
            "a Kafka partition is read again from an earlier offset; the topic was recreated or truncated, or the group's offset \
             has expired"
        );
    }

    fn add(
        &self,
        batch: &mut Batch,
        record: &BorrowedMessage<'_>,
        position: &Position,
        revocations: u64,
        settings: &KafkaSettings,
    ) {
        let fields = Fields::new(
            record.topic(),
            record.key(),
            record.payload().unwrap_or_default(),
        );
        // With the origin of a mapping that writes to this topic, that mapping does not get the
        // message.
        let writer = settings
            .writers_of(&self.mapping.cluster, record.topic())
            .next();
        let origin = origin(&connector_name(
            writer.map_or(&self.mapping.id, |writer| &writer.id),
        ));
        for message in self.mapping.conversion.apply(
            &fields,
            self.user_properties(record, position),
            clock::wall_ms(),
        ) {
            match message {
                Ok(message) => {
                    batch.bytes += message.memory_bytes();
                    batch.messages.push(Pending {
                        message: Message {
                            origin: origin.clone(),
                            ..message
                        },
                        position: position.clone(),
                        revocations,
                    });
                }
                Err(skip) => self.skip(position, LeftOut::Invalid, skip.label(), &skip.to_string()),
            }
        }
        batch.records += 1;
    }

    fn user_properties(&self, record: &BorrowedMessage<'_>, position: &Position) -> UserProperties {
        let Some(headers) = record.headers() else {
            return UserProperties::new();
        };
        let property = |index| {
            // rdkafka panics on a header name that is not UTF-8, and has no other way to read one.
            let header = catch_unwind(AssertUnwindSafe(|| headers.try_get(index))).ok()??;
            Some((
                conversion::string(header.key.as_bytes())?,
                conversion::string(header.value?)?,
            ))
        };
        let counted = |index| {
            let found = property(index);
            if found.is_none() {
                self.skip(
                    position,
                    LeftOut::InvalidHeader,
                    "invalid_header",
                    "a header is null or no valid MQTT string",
                );
            }
            found
        };
        (0..headers.count()).filter_map(counted).collect()
    }

    /// Publishes until every message is stored or skipped. Returns false if the mapping stops
    /// first.
    fn store(
        &mut self,
        consumer: &BaseConsumer<Context>,
        publisher: &mut Publisher,
        mut messages: Vec<Pending>,
    ) -> Result<bool, String> {
        let revocations = &consumer.context().revocations;
        let mut unavailable_since = None;
        while !messages.is_empty() {
            let mut arrived = Vec::new();
            let Some(results) = self.publish(consumer, publisher, &messages, &mut arrived)? else {
                return Ok(false);
            };
            let mut results = results.into_iter();
            let mut stored = 0;
            let mut refusal = None;
            messages.retain(|Pending { position, .. }| match results.next() {
                Some(Ok(())) => {
                    stored += 1;
                    false
                }
                Some(Err(PublishError::Invalid(reason))) => {
                    self.skip(position, LeftOut::Refused, "refused", reason);
                    false
                }
                Some(Err(error)) => {
                    refusal.get_or_insert(error);
                    true
                }
                None => true,
            });
            self.counters.update(|counts| counts.passed += stored);
            self.reporter.delivered(stored);
            messages.extend(arrived);
            revocations.lock().remove_revoked(&mut messages);
            let Some(refusal) = refusal else { continue };
            self.store_offsets(consumer, &messages)?;
            if self.stop.is_cancelled() {
                return Ok(false);
            }
            if refusal != PublishError::Unavailable {
                unavailable_since = None;
                self.report(Err(refusal.to_string()));
            } else if unavailable_since.get_or_insert_with(Instant::now).elapsed() > UNAVAILABLE_MAX
            {
                return Err(refusal.to_string());
            }
            let retry_at = Instant::now() + RETRY_PAUSE;
            while Instant::now() < retry_at && !self.stop.is_cancelled() {
                messages.extend(self.poll_paused(consumer)?);
            }
            revocations.lock().remove_revoked(&mut messages);
            *publisher = self.client.publisher();
        }
        Ok(true)
    }

    /// Makes one attempt, and adds what it polls meanwhile to `arrived`. Returns `None` if the
    /// mapping stops first.
    fn publish(
        &self,
        consumer: &BaseConsumer<Context>,
        publisher: &mut Publisher,
        messages: &[Pending],
        arrived: &mut Vec<Pending>,
    ) -> Result<Option<Vec<Result<(), PublishError>>>, String> {
        let publishing = publish_all(publisher, messages.iter().map(|it| it.message.clone()));
        let stopped = async {
            self.stop.cancelled().await;
            tokio::time::sleep(STOP_WAIT).await;
        };
        let mut attempt = pin!(async {
            tokio::select! {
                results = publishing => Some(results),
                () = stopped => None,
            }
        });
        loop {
            let part = async { tokio::time::timeout(WAITING_POLL_INTERVAL, &mut attempt).await };
            match self.runtime.block_on(part) {
                Ok(results) => return Ok(results),
                Err(_) => arrived.extend(self.poll_paused(consumer)?),
            }
        }
    }

    fn skip(
        &self,
        Position(topic, partition, offset): &Position,
        reason: LeftOut,
        label: &'static str,
        detail: &str,
    ) {
        self.counters.skip(label);
        self.reporter.left_out(
            reason,
            1,
            format_args!("topic {topic}, partition {partition}, offset {offset}: {detail}"),
        );
    }

    fn report(&mut self, state: Result<(), String>) {
        if self.reported.as_ref() != Some(&state) {
            match &state {
                Ok(()) => self.reporter.running(),
                Err(reason) => self.reporter.failing(reason),
            }
            self.reported = Some(state);
        }
    }

    fn pause(&self, duration: Duration) {
        let deadline = Instant::now() + duration;
        while !self.stop.is_cancelled() && Instant::now() < deadline {
            std::thread::park_timeout(POLL);
        }
    }
}

struct Context {
    health: Arc<Health>,
    counters: Arc<Counters>,
    starts: Arc<Starts>,
    reporter: Reporter,
    /// Only the thread that polls uses it.
    progress: Mutex<Progress>,
    revocations: Mutex<Revocations>,
    paused: Paused,
    /// Why the consumer must be replaced before it delivers another record.
    broken: Mutex<Option<String>>,
    /// The last error that Kafka returned for the group or a fetch, which probes do not see.
    refusal: Mutex<Option<(String, Instant)>>,
}

impl Context {
    fn count_deleted(&self, topic: &str, partition: &statistics::Partition) {
        let is_drained = partition.fetchq_cnt == 0 && partition.app_offset <= partition.next_offset;
        let number = partition.partition;
        let sample = Sample {
            first: partition.lo_offset,
            drained_at: is_drained.then_some(partition.app_offset),
        };
        for Range { start, end } in self.progress.lock().deleted(topic, number, sample) {
            let records = end.abs_diff(start);
            let last = end - 1;
            self.counters
                .update(|counts| *counts.skipped.entry("deleted").or_default() += records);
            let advice =
                "Kafka deleted the records before they were read; check the topic's retention";
            self.reporter.left_out(
                LeftOut::Deleted,
                records,
                format_args!(
                    "topic {topic}, partition {number}, offsets {start} to {last}: {advice}"
                ),
            );
        }
    }
}

impl ClientContext for Context {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(facility, "librdkafka: {message}");
    }

    fn stats(&self, statistics: Statistics) {
        let mut lag = 0;
        for (name, topic) in &statistics.topics {
            for partition in topic.partitions.values().filter(|it| it.desired) {
                let known = u64::try_from(partition.consumer_lag_stored)
                    .or(u64::try_from(partition.consumer_lag));
                lag += self.paused.lag(name, partition).or(known.ok()).unwrap_or(0);
                self.count_deleted(name, partition);
            }
        }
        self.counters.update(|counts| counts.lag = lag);
        self.reporter
            .sample_backlog(lag, lag > BATCH_RECORDS_MAX, false);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        use RDKafkaErrorCode::{
            BadCompression, BadMessage, NotImplemented, UnknownTopicOrPartition,
        };
        match error.rdkafka_error_code() {
            // The probe reports it.
            Some(UnknownTopicOrPartition) => {}
            // Kafka's own errors have positive codes.
            Some(code)
                if code as i32 > 0
                    || matches!(code, BadCompression | BadMessage | NotImplemented) =>
            {
                *self.refusal.lock() =
                    Some((reason.replace(char::is_control, " "), Instant::now()));
            }
            _ => self.health.note(&error, reason),
        }
    }
}

impl ConsumerContext for Context {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(partitions) => {
                *self.refusal.lock() = None;
                match self.starts.commit(consumer, partitions) {
                    Ok(due) => {
                        for (topic, partition, next) in due {
                            self.progress.lock().assign(&topic, partition, next);
                            next.into_iter()
                                .for_each(|next| self.starts.reach(topic.clone(), partition, next));
                        }
                    }
                    Err(reason) => *self.broken.lock() = Some(reason),
                }
            }
            Rebalance::Revoke(partitions) => {
                let Revocations { count, last } = &mut *self.revocations.lock();
                *count += 1;
                for element in partitions.elements() {
                    let (topic, partition) = (element.topic(), element.partition());
                    self.progress.lock().revoke(topic, partition);
                    last.insert((topic.into(), partition), *count);
                }
            }
            Rebalance::Error(_) => {}
        }
    }
}
