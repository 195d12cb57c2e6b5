//! Derives the state of a mapping from periodic probes and the client library's errors.
//!
//! The library also reports harmless events as errors, such as an idle connection that Kafka
//! closed. So its errors never change the state. They only explain a probe that got no answer.

use std::collections::BTreeSet;
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::metadata::{Metadata, MetadataPartition, MetadataTopic};

use super::metrics::Counters;

/// Out of step with a group's join delays, which are whole seconds (3 s by default). librdkafka
/// restarts a join if a list of all topics arrives while it prepares the assignment.
const PROBE_INTERVAL: Duration = Duration::from_millis(2_600);
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout while Kafka is slow or down. A probe ends as soon as a broker answers.
const SLOW_PROBE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Health {
    counters: Arc<Counters>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The library's first error of the current kind since the last success.
    cause: Option<(Kind, String)>,
    /// `None` until the first probe has a result.
    verdict: Option<Result<(), String>>,
    /// Whether Kafka has acknowledged records since the last probe began.
    has_delivered: bool,
    /// Whether the verdict is that a topic does not exist.
    lacks_topic: bool,
    /// Set when the mapping has stopped on this node. Threads that are still ending then change
    /// nothing.
    is_closed: bool,
}

/// The step at which a connection failed. One fault causes errors with several texts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Connect,
    Tls,
    Login,
    /// Often the consequence of another error, so it replaces none.
    Other,
}

/// Why a probe failed.
pub(super) enum ProbeError {
    NoAnswer,
    /// A broker's advertised address cannot be reached.
    Unreachable(String),
    MissingTopic(String),
    Refused(String),
}

impl From<KafkaError> for ProbeError {
    fn from(error: KafkaError) -> Self {
        match error.rdkafka_error_code() {
            // librdkafka's own errors, such as timeouts, have codes below -1.
            Some(code) if (code as i32) < -1 => Self::NoAnswer,
            _ => Self::Refused(error.to_string()),
        }
    }
}

impl From<String> for ProbeError {
    fn from(reason: String) -> Self {
        Self::Refused(reason)
    }
}

impl Health {
    pub(crate) fn new(counters: Arc<Counters>) -> Self {
        Self {
            counters,
            state: Mutex::default(),
        }
    }

    /// Records an error event of the library.
    pub(crate) fn note(&self, error: &KafkaError, reason: &str) {
        let kind = match error.rdkafka_error_code() {
            None | Some(RDKafkaErrorCode::AllBrokersDown | RDKafkaErrorCode::Fatal) => return,
            Some(RDKafkaErrorCode::Authentication) => Kind::Login,
            Some(RDKafkaErrorCode::Resolve) => Kind::Connect,
            // The library gives several causes the code of a transport failure.
            _ if reason.contains("Connect to ") => Kind::Connect,
            _ if reason.contains("SSL routines") || reason.contains("SSL handshake failed") => {
                Kind::Tls
            }
            _ => Kind::Other,
        };
        let mut state = self.state.lock();
        if state
            .cause
            .as_ref()
            .is_none_or(|(known, _)| *known != kind && kind != Kind::Other)
        {
            // The rest is a duration and a count, which differ with each attempt.
            let text = reason.split(" (after ").next().unwrap_or(reason);
            state.cause = Some((kind, text.replace(char::is_control, " ")));
        }
    }

    /// The library's last error, if there was no success since.
    pub(crate) fn cause(&self) -> Option<String> {
        self.state
            .lock()
            .cause
            .as_ref()
            .map(|(_, text)| text.clone())
    }

    /// The result of the last probe or delivery.
    pub(crate) fn verdict(&self) -> Option<Result<(), String>> {
        self.state.lock().verdict.clone()
    }

    pub(crate) fn lacks_topic(&self) -> bool {
        self.state.lock().lacks_topic
    }

    /// Records that Kafka has acknowledged records, which makes the next probe unnecessary.
    pub(crate) fn delivered(&self) {
        self.state.lock().has_delivered = true;
        self.conclude(Ok(()));
    }

    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.counters.update(|counts| {
            counts.connected = false;
            counts.lag = 0;
        });
    }

    /// Calls `probe` with a timeout at intervals, until the sender of `stop` is dropped. Blocks.
    pub(crate) fn monitor(
        &self,
        stop: &Receiver<()>,
        mut probe: impl FnMut(Duration) -> Result<(), ProbeError>,
    ) {
        let mut timeout = PROBE_TIMEOUT;
        let mut pause = Duration::ZERO;
        while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            pause = PROBE_INTERVAL;
            if std::mem::take(&mut self.state.lock().has_delivered) {
                continue;
            }
            let began = Instant::now();
            let result = probe(timeout);
            if stop.try_recv() == Err(TryRecvError::Disconnected) {
                return;
            }
            let was_patient = timeout == SLOW_PROBE_TIMEOUT;
            timeout = if began.elapsed() > PROBE_TIMEOUT / 2 {
                SLOW_PROBE_TIMEOUT
            } else {
                PROBE_TIMEOUT
            };
            match result {
                _ if self.state.lock().has_delivered => {}
                Ok(()) => self.conclude(Ok(())),
                Err(ProbeError::NoAnswer) => {
                    pause = Duration::from_millis(200);
                    let has_waited = began.elapsed() > PROBE_TIMEOUT / 2;
                    if let Some(reason) = self
                        .cause()
                        .or_else(|| was_patient.then(|| "Kafka does not answer".to_owned()))
                        .filter(|_| has_waited)
                    {
                        self.conclude(Err(reason));
                    }
                }
                Err(ProbeError::Unreachable(reason)) => {
                    // The library's next attempts fail too, and would replace this with a vaguer
                    // text.
                    self.state.lock().cause = Some((Kind::Connect, reason.clone()));
                    self.conclude(Err(reason));
                }
                Err(ProbeError::MissingTopic(reason)) => {
                    self.conclude(Err(reason));
                    self.state.lock().lacks_topic = true;
                }
                Err(ProbeError::Refused(reason)) => self.conclude(Err(reason)),
            }
        }
    }

    /// Checks the topics of a metadata response. Unless the last probe succeeded and no error has
    /// occurred since, it also connects to their leaders, whose advertised addresses may be wrong.
    pub(crate) fn check_topics(
        &self,
        metadata: &Metadata,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(), ProbeError> {
        let topics: Vec<&MetadataTopic> = metadata
            .topics()
            .iter()
            .filter(|topic| is_wanted(topic.name()))
            .collect();
        for topic in &topics {
            match topic.error().map(RDKafkaErrorCode::from) {
                // The topic is being created.
                None | Some(RDKafkaErrorCode::LeaderNotAvailable) => {}
                Some(code @ RDKafkaErrorCode::UnknownTopicOrPartition) => {
                    return Err(ProbeError::MissingTopic(topic_failure(topic.name(), code)));
                }
                Some(code) => return Err(ProbeError::Refused(topic_failure(topic.name(), code))),
            }
        }
        if self.verdict() == Some(Ok(())) && self.cause().is_none() {
            return Ok(());
        }
        let leaders: BTreeSet<i32> = topics
            .iter()
            .flat_map(|topic| topic.partitions())
            .map(MetadataPartition::leader)
            .collect();
        metadata
            .brokers()
            .iter()
            .filter(|broker| leaders.contains(&broker.id()))
            .try_for_each(|broker| {
                let host = broker.host();
                let port = u16::try_from(broker.port()).unwrap_or(0);
                reach(host, port).map_err(|error| {
                    ProbeError::Unreachable(format!(
                        "Kafka advertises {host}:{port} for a partition leader, which cannot be reached: {error}; check that broker and its \
                         advertised.listeners"
                    ))
                })
            })
    }

    fn conclude(&self, verdict: Result<(), String>) {
        let mut state = self.state.lock();
        if !state.is_closed {
            self.counters
                .update(|counts| counts.connected = verdict.is_ok());
            state.cause.take_if(|_| verdict.is_ok());
            state.verdict = Some(verdict);
            state.lacks_topic = false;
        }
    }
}

fn reach(host: &str, port: u16) -> io::Result<()> {
    let mut result = Err(io::ErrorKind::NotFound.into());
    for address in (host, port).to_socket_addrs()? {
        result = result
            .or_else(|_| TcpStream::connect_timeout(&address, Duration::from_secs(5)).map(drop));
    }
    result
}

/// Describes an error that concerns a whole topic.
pub(super) fn topic_failure(topic: &str, code: RDKafkaErrorCode) -> String {
    match code {
        RDKafkaErrorCode::UnknownTopicOrPartition | RDKafkaErrorCode::UnknownTopic => {
            format!("the Kafka topic {topic} does not exist; create it")
        }
        RDKafkaErrorCode::TopicAuthorizationFailed => {
            format!("Kafka denies access to the topic {topic}; check the user's ACLs")
        }
        other => format!("Kafka topic {topic}: {other}"),
    }
}
