//! Writes the messages of an `<mqtt-to-kafka-mapping>`.
//!
//! Kafka refuses records only in whole record batches, so a record is rejected only if it was
//! written alone.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use tokio::time::{Instant, sleep, timeout};
use troupemq_core::signal::DropReason;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{
    Cause, Failure, Item, LeftOut, Reporter, Sink, Skipped, Verdict, Written, source_of,
};

use super::health::{self, Health, PROBE_TIMEOUT};
use super::mappings::Current;
use super::metrics::Counters;
use super::producer::Producer;
use super::settings::{ToKafka, connector_name};

const TICK: Duration = Duration::from_millis(250);
/// How long Kafka may answer probes without acknowledging a record, before the producer is
/// replaced.
const PATIENCE: Duration = Duration::from_secs(30);
const PATIENCE_AFTER_ERROR: Duration = Duration::from_secs(12);

pub(super) struct KafkaSink {
    mapping: Arc<ToKafka>,
    current: Current,
    counters: Arc<Counters>,
    reporter: Arc<OnceLock<Reporter>>,
    health: Arc<Health>,
    /// `None` at the start, and after a round with an error.
    producer: Option<Producer>,
    /// Whether the last check failed.
    was_down: bool,
    /// The size of the smallest message that Kafka has refused as too large, until it takes one.
    too_large_bytes: Option<usize>,
    cause: Option<Cause>,
    skipped: Vec<Skipped>,
}

/// How the wait for a round ended.
#[derive(Clone, Copy)]
enum Ending {
    /// Every record has a report.
    Reported,
    /// The unsent records were taken back, because a message has expired.
    Withdrawn,
    Stalled,
}

impl KafkaSink {
    pub(crate) fn new(
        mapping: Arc<ToKafka>,
        current: Current,
        counters: Arc<Counters>,
        reporter: Arc<OnceLock<Reporter>>,
    ) -> Self {
        let health = Arc::new(Health::new(Arc::clone(&counters)));
        Self {
            mapping,
            current,
            counters,
            reporter,
            health,
            producer: None,
            was_down: false,
            too_large_bytes: None,
            cause: None,
            skipped: Vec::new(),
        }
    }

    async fn take_producer(&mut self, may_create_topic: bool) -> Result<Producer, Failure> {
        if let Some(producer) = self
            .producer
            .take()
            .filter(|producer| !may_create_topic && producer.fatal_error().is_none())
        {
            return Ok(producer);
        }
        let mapping = Arc::clone(&self.mapping);
        let health = Arc::clone(&self.health);
        let started =
            tokio::task::spawn_blocking(move || Producer::start(mapping, health, may_create_topic))
                .await;
        started
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(Failure::new)
    }

    /// Whether the message was read from the topic that this mapping writes to. The queue already
    /// leaves such messages out, unless several mappings write to that topic.
    fn came_from_target(&self, item: &Item) -> bool {
        source_of(&item.message).is_some_and(|source| {
            let settings = self.current.read();
            settings
                .writers_of(&self.mapping.cluster, &self.mapping.topic)
                .any(|writer| connector_name(&writer.id) == source)
        })
    }

    /// Sends the unfinished messages, as far as the producer has room, and records the results.
    async fn write_round(
        &mut self,
        batch: &[Item],
        verdicts: &mut [Verdict],
    ) -> Result<(), Failure> {
        let round: Vec<usize> = (0..batch.len())
            .filter(|&index| verdicts[index] == Verdict::Retry)
            .collect();
        // Only a record creates the topic, so such a producer is not kept for probes.
        let creates_topic = self.health.lacks_topic() && !round.is_empty();
        let producer = self.take_producer(creates_topic).await?;
        let mut sent = 0;
        let mut errors = Vec::new();
        for &index in &round {
            let item = &batch[index];
            match producer.send(index, &item.message, || item.id.to_string()) {
                Ok(()) => sent += 1,
                Err(RDKafkaErrorCode::MessageSizeTooLarge) => {
                    let detail =
                        "the record is larger than <kafka-max-request-size-bytes>".to_owned();
                    verdicts[index] = self.reject(RDKafkaErrorCode::MessageSizeTooLarge, detail);
                }
                Err(RDKafkaErrorCode::QueueFull) if sent > 0 => break,
                Err(code) => {
                    errors.push((index, code));
                    break;
                }
            }
        }
        self.counters.update(|counts| counts.taken += sent);
        let expires_ms = round
            .iter()
            .filter_map(|&index| batch[index].message.expires_at_ms())
            .min();
        let ending = self.wait(&producer, expires_ms).await;
        let mut acknowledged = 0;
        for (index, report) in producer.take_reports() {
            match report {
                Ok(()) => {
                    verdicts[index] = Verdict::Done;
                    acknowledged += 1;
                    self.too_large_bytes
                        .take_if(|bytes| batch[index].message.size_bytes() >= *bytes);
                }
                Err(code) => errors.push((index, code)),
            }
        }
        self.counters.update(|counts| counts.passed += acknowledged);
        if acknowledged == sent && errors.is_empty() {
            if sent > 0 {
                self.health.delivered();
            }
            self.producer = (!creates_topic).then_some(producer);
            return Ok(());
        }
        errors.retain(|(_, code)| {
            !matches!(code, RDKafkaErrorCode::PurgeQueue | RDKafkaErrorCode::Fatal)
        });
        match errors
            .iter()
            .find(|(_, code)| !is_about_records(*code))
            .or(errors.first())
        {
            Some(&(_, code)) if !is_about_records(code) => {
                self.cause = match code {
                    RDKafkaErrorCode::PolicyViolation => Some(Cause::Unclear),
                    // One record can cause these, but so can one server of the cluster.
                    RDKafkaErrorCode::Unknown
                    | RDKafkaErrorCode::InvalidRequest
                    | RDKafkaErrorCode::UnsupportedForMessageFormat => Some(Cause::Busy),
                    _ => None,
                };
                Err(Failure::new(health::topic_failure(
                    &self.mapping.topic,
                    code,
                )))
            }
            Some(&(index, code)) if round.len() == 1 => {
                if is_about_size(code) && !self.seems_too_large(&batch[index]) {
                    self.too_large_bytes = Some(batch[index].message.size_bytes());
                }
                verdicts[index] = self.reject(code, format!("Kafka refused the record: {code}"));
                Ok(())
            }
            Some((_, code)) => {
                self.cause = Some(Cause::Refused);
                Err(Failure::new(format!(
                    "Kafka refused a record batch: {code}"
                )))
            }
            None => {
                self.cause = matches!(ending, Ending::Stalled).then_some(Cause::Slow);
                Err(Failure::new(self.explain(ending, &producer)))
            }
        }
    }

    /// Waits for the reports, through an outage too: the same producer must retry, for Kafka to
    /// recognize a record that it already has. But a server that has lost its state may refuse that
    /// producer forever, so the wait ends if Kafka answers probes and acknowledges nothing.
    async fn wait(&self, producer: &Producer, expires_ms: Option<u64>) -> Ending {
        let mut ending = Ending::Reported;
        let mut reported = None;
        let mut patience = PATIENCE;
        let mut outstanding = producer.outstanding();
        let mut progressed_at = Instant::now();
        while timeout(TICK, producer.finished()).await.is_err() {
            let failure = self.health.verdict().and_then(Result::err);
            if failure.is_some()
                || self.health.cause().is_some()
                || producer.fatal_error().is_some()
            {
                patience = PATIENCE_AFTER_ERROR;
            }
            if std::mem::replace(&mut outstanding, producer.outstanding()) != outstanding
                || failure.is_some()
            {
                progressed_at = Instant::now();
            } else if progressed_at.elapsed() > patience {
                return Ending::Stalled;
            }
            if expires_ms.is_some_and(|expires_ms| clock::wall_ms() >= expires_ms) {
                producer.withdraw();
                ending = Ending::Withdrawn;
            }
            if let Some((reason, reporter)) = failure
                .filter(|reason| reported.as_ref() != Some(reason))
                .zip(self.reporter.get())
            {
                reporter.failing(&reason);
                reported = Some(reason);
            }
        }
        ending
    }

    /// Why a round has unfinished records although Kafka refused none.
    fn explain(&self, ending: Ending, producer: &Producer) -> String {
        let known = self
            .health
            .verdict()
            .and_then(Result::err)
            .or_else(|| self.health.cause())
            .or_else(|| producer.fatal_error());
        let general = match ending {
            Ending::Reported => "the Kafka producer stopped",
            Ending::Withdrawn => "Kafka did not take a message before it expired",
            Ending::Stalled => {
                "Kafka does not acknowledge records; check the topic's leaders and min.insync.replicas"
            }
        };
        known.unwrap_or_else(|| general.to_owned())
    }

    fn seems_too_large(&self, item: &Item) -> bool {
        self.too_large_bytes
            .is_some_and(|bytes| item.message.size_bytes() >= bytes)
    }

    fn reject(&self, code: RDKafkaErrorCode, detail: String) -> Verdict {
        let (label, reason) = if is_about_size(code) {
            ("too_large", DropReason::MaximumPacketSizeExceeded)
        } else {
            ("invalid", DropReason::InternalError)
        };
        self.counters
            .update(|counts| *counts.failed.entry(label).or_default() += 1);
        Verdict::Rejected { reason, detail }
    }
}

fn is_about_size(code: RDKafkaErrorCode) -> bool {
    matches!(
        code,
        RDKafkaErrorCode::MessageSizeTooLarge | RDKafkaErrorCode::MessageBatchTooLarge
    )
}

/// Whether Kafka would refuse the same records again.
fn is_about_records(code: RDKafkaErrorCode) -> bool {
    use RDKafkaErrorCode::{
        InvalidMessage, InvalidRecord, InvalidTimestamp, MessageBatchTooLarge, MessageSizeTooLarge,
    };
    matches!(
        code,
        MessageSizeTooLarge
            | MessageBatchTooLarge
            | InvalidRecord
            | InvalidMessage
            | InvalidTimestamp
    )
}

impl Sink for KafkaSink {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let mut verdicts = vec![Verdict::Retry; batch.len()];
        let returning = (0..batch.len()).filter(|&index| self.came_from_target(&batch[index]));
        self.skipped = returning
            .map(|index| {
                (
                    index,
                    LeftOut::Loop,
                    "the message was read from the mapping's Kafka topic",
                )
            })
            .collect();
        for (index, ..) in &self.skipped {
            self.counters.skip("loop");
            verdicts[*index] = Verdict::Done;
        }
        let failure = self.write_round(batch, &mut verdicts).await.err();
        Written { verdicts, failure }
    }

    /// Kafka refuses a whole record batch for one large record, so such a record goes alone.
    fn fitting(&self, batch: &[Item]) -> usize {
        let large = batch.iter().position(|item| self.seems_too_large(item));
        large.unwrap_or(batch.len()).max(1)
    }

    /// It has a producer of its own, and its failures are not those of the mapping.
    fn for_replays(&self) -> Option<Self> {
        Some(Self::new(
            Arc::clone(&self.mapping),
            Arc::clone(&self.current),
            Arc::clone(&self.counters),
            Arc::default(),
        ))
    }

    fn is_repaired_by_write(&self) -> bool {
        self.health.lacks_topic()
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }

    fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        // Kafka may have lost its state during an outage. With nothing in flight, a new producer
        // costs no duplicate.
        let is_down = matches!(self.health.verdict(), Some(Err(_)));
        if std::mem::replace(&mut self.was_down, is_down) && !is_down {
            self.producer = None;
        }
        match self.take_producer(false).await {
            Ok(producer) => self.producer = Some(producer),
            Err(failure) => return Some(Err(failure)),
        }
        let deadline = Instant::now() + PROBE_TIMEOUT * 2;
        while self.health.verdict().is_none() && Instant::now() < deadline {
            sleep(Duration::from_millis(10)).await;
        }
        self.health
            .verdict()
            .map(|verdict| verdict.map_err(Failure::new))
    }
}

impl Drop for KafkaSink {
    fn drop(&mut self) {
        self.health.close();
    }
}
