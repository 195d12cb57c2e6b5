//! A librdkafka producer that sends one round of records at a time.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use bytestring::ByteString;
use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{
    BaseRecord, DeliveryResult, Producer as _, ProducerContext, PurgeConfig, ThreadedProducer,
};
use tokio::sync::Notify;
use troupemq_mqtt::Message;
use troupemq_server::consumer::source_of;

use super::client;
use super::health::Health;
use super::settings::{RecordKey, ToKafka};

const WARM_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// Kafka's answer for one record.
pub(super) type Report = Result<(), RDKafkaErrorCode>;

pub(super) struct Producer {
    mapping: Arc<ToKafka>,
    native: Arc<ThreadedProducer<Context>>,
    /// Ends the monitor thread. Declared after `native`, so that this thread destroys the client,
    /// which blocks.
    _stop: SyncSender<()>,
}

struct Context {
    health: Arc<Health>,
    round: Mutex<Round>,
    finished: Notify,
}

#[derive(Default)]
struct Round {
    reports: Vec<(usize, Report)>,
    outstanding: usize,
}

impl Producer {
    /// Creates the client and a thread that probes the topic. Performs blocking I/O.
    ///
    /// With `may_create_topic`, each probe asks Kafka to create a missing topic, unless the cluster's
    /// properties forbid that.
    pub(crate) fn start(
        mapping: Arc<ToKafka>,
        health: Arc<Health>,
        may_create_topic: bool,
    ) -> Result<Self, String> {
        let context = Context {
            health: Arc::clone(&health),
            round: Mutex::default(),
            finished: Notify::new(),
        };
        let mut config = client::producer(&mapping)?;
        if !may_create_topic {
            config.set("allow.auto.create.topics", "false");
        }
        let native = config
            .create_with_context(context)
            .map_err(|error| client::creation_failure(&error))?;
        let native: Arc<ThreadedProducer<Context>> = Arc::new(native);
        let (stop, stopped) = sync_channel(0);
        let probed = Arc::clone(&native);
        let topic = mapping.topic.clone();
        let monitor = move || {
            // Each refused record needs a new producer. librdkafka asks for its id when metadata
            // arrives from a broker that an earlier response has named, or else only after 500 ms.
            _ = (0..2).try_for_each(|_| {
                probed
                    .client()
                    .fetch_metadata(Some(&topic), WARM_UP_TIMEOUT)
                    .map(drop)
            });
            health.monitor(&stopped, |timeout| {
                health.check_topics(
                    &probed.client().fetch_metadata(Some(&topic), timeout)?,
                    |name| name == topic,
                )
            });
        };
        std::thread::Builder::new()
            .name("kafka-probe".to_owned())
            .spawn(monitor)
            .map_err(|error| error.to_string())?;
        Ok(Self {
            mapping,
            native,
            _stop: stop,
        })
    }

    /// Hands a record to the library. Its report will carry `index`. `id` is needed for the
    /// metadata headers.
    pub(crate) fn send(
        &self,
        index: usize,
        message: &Message,
        id: impl FnOnce() -> String,
    ) -> Report {
        let key = match self.mapping.key {
            RecordKey::Topic => Some(&message.topic),
            RecordKey::ClientId => Some(client_id(message).unwrap_or(&message.topic)),
            RecordKey::None => None,
        };
        let record = BaseRecord::<[u8], [u8], usize> {
            topic: &self.mapping.topic,
            partition: None,
            payload: Some(&message.payload[..]),
            key: key.map(|key| &key.as_bytes()[..]),
            timestamp: i64::try_from(message.received_at_ms).ok(),
            headers: headers(message, self.mapping.metadata.then(id)),
            delivery_opaque: index,
        };
        // The library's own limit cannot be set below 1,000 bytes.
        if message.payload.len() + record.key.map_or(0, <[u8]>::len)
            > self.mapping.max_request_bytes
        {
            return Err(RDKafkaErrorCode::MessageSizeTooLarge);
        }
        let round = &self.native.context().round;
        round.lock().outstanding += 1;
        self.native.send(record).map_err(|(error, _)| {
            round.lock().outstanding -= 1;
            code_of(&error)
        })
    }

    /// Waits until every record that was sent has a report. It can be cancelled and called again.
    pub(crate) async fn finished(&self) {
        let context = self.native.context();
        while context.round.lock().outstanding > 0 {
            context.finished.notified().await;
        }
    }

    /// The number of records without a report.
    pub(crate) fn outstanding(&self) -> usize {
        self.native.context().round.lock().outstanding
    }

    pub(crate) fn take_reports(&self) -> Vec<(usize, Report)> {
        std::mem::take(&mut self.native.context().round.lock().reports)
    }

    /// Takes back the records that are not in flight. They get the report `PurgeQueue`.
    pub(crate) fn withdraw(&self) {
        self.native
            .purge(PurgeConfig::default().queue().non_blocking());
    }

    /// The error after which the client accepts no more records.
    pub(crate) fn fatal_error(&self) -> Option<String> {
        self.native.client().fatal_error().map(|(_, reason)| reason)
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // The client lives until its probe ends, and must not send old records meanwhile.
        self.withdraw();
    }
}

impl ClientContext for Context {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        tracing::debug!(facility, "librdkafka: {message}");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.health.note(&error, reason);
    }
}

impl ProducerContext for Context {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, index: usize) {
        let mut round = self.round.lock();
        round.reports.push((
            index,
            result
                .as_ref()
                .map(drop)
                .map_err(|(error, _)| code_of(error)),
        ));
        round.outstanding = round.outstanding.saturating_sub(1);
        if round.outstanding == 0 {
            self.finished.notify_one();
        }
    }
}

/// The publisher, unless it is a connector.
fn client_id(message: &Message) -> Option<&ByteString> {
    message.publisher().filter(|_| source_of(message).is_none())
}

fn code_of(error: &KafkaError) -> RDKafkaErrorCode {
    error
        .rdkafka_error_code()
        .unwrap_or(RDKafkaErrorCode::Unknown)
}

/// The user properties in order, followed by the metadata if there is an `id`.
fn headers(message: &Message, id: Option<String>) -> Option<OwnedHeaders> {
    if message.user_properties.is_empty() && id.is_none() {
        return None;
    }
    let add = |headers: OwnedHeaders, (key, value): (&str, &[u8])| {
        headers.insert(Header {
            key,
            value: Some(value),
        })
    };
    let properties = message
        .user_properties
        .iter()
        .map(|(key, value)| (&**key, &value.as_bytes()[..]));
    let headers = properties.fold(
        OwnedHeaders::new_with_capacity(message.user_properties.len()),
        add,
    );
    let Some(id) = id else { return Some(headers) };
    let qos = [b'0' + message.qos as u8];
    let timestamp = message.received_at_ms.to_string();
    let metadata: [(&str, Option<&[u8]>); 9] = [
        ("mqtt-topic", Some(message.topic.as_ref())),
        ("mqtt-qos", Some(&qos)),
        (
            "mqtt-retain",
            Some(if message.retain { "true" } else { "false" }.as_bytes()),
        ),
        ("mqtt-client-id", client_id(message).map(AsRef::as_ref)),
        (
            "mqtt-response-topic",
            message.response_topic.as_ref().map(AsRef::as_ref),
        ),
        (
            "mqtt-content-type",
            message.content_type.as_ref().map(AsRef::as_ref),
        ),
        ("mqtt-correlation-data", message.correlation_data.as_deref()),
        ("mqtt-timestamp", Some(timestamp.as_bytes())),
        ("mqtt-message-id", Some(id.as_bytes())),
    ];
    Some(
        metadata
            .into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .fold(headers, add),
    )
}
