//! The running clients of a campaign, and what the verifier expects of them.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use troupemq_mqtt::QoS;

use crate::cluster::faults::clients::RecordedClient;
use crate::cluster::faults::history::Recorder;
use crate::cluster::faults::verifier::{Fault, Receiver, Rule, Setting, verify};
use crate::harness::client::Options;

/// The time between two messages of a sender to a queue, store or connector.
pub(crate) const PACE: Duration = Duration::from_millis(150);
/// The client that reads the lifecycle events and wills.
pub(crate) const WATCHER: &str = "watcher";
/// An isolated node serves for at most its lease, and is not declared dead before that.
const STALE_CONNECTION_MS: u64 = 3_000;
const TRAFFIC_MIN: usize = 30;

pub(crate) struct Workload {
    pub recorder: Recorder,
    seed: u64,
    setting: Setting,
    /// They stop first, and finish what they have begun.
    pub senders: Tasks,
    pub receivers: Tasks,
    /// The subscribers of presence. They stop last, so they see all others leave.
    pub observers: Tasks,
}

/// Clients that are stopped together.
#[derive(Default)]
pub(crate) struct Tasks {
    stop: watch::Sender<bool>,
    running: Vec<JoinHandle<()>>,
}

impl Tasks {
    /// Becomes true when the clients are to stop.
    pub(crate) fn stopped(&self) -> watch::Receiver<bool> {
        self.stop.subscribe()
    }

    pub(crate) fn spawn(&mut self, client: impl Future<Output = ()> + Send + 'static) {
        self.running.push(tokio::spawn(client));
    }

    /// Stops the clients and waits for them.
    pub(crate) async fn finish(&mut self, within: Duration) -> Option<Fault> {
        self.stop.send_replace(true);
        let deadline = tokio::time::Instant::now() + within;
        let mut stuck = 0;
        for mut client in self.running.drain(..) {
            match tokio::time::timeout_at(deadline, &mut client).await {
                Ok(ended) => ended.expect("the client ends well"),
                Err(_) => {
                    client.abort();
                    stuck += 1;
                }
            }
        }
        (stuck > 0).then(|| Fault {
            rule: Rule::Lost,
            what: format!("{stuck} clients cannot finish within {within:?}"),
        })
    }
}

impl Workload {
    pub(crate) fn new(seed: u64) -> Self {
        let setting = Setting {
            watcher: Some(WATCHER),
            stale_connection_ms: STALE_CONNECTION_MS,
            receivers: Vec::new(),
            traffic_min: TRAFFIC_MIN,
        };
        Self {
            recorder: Recorder::new(),
            seed,
            setting,
            senders: Tasks::default(),
            receivers: Tasks::default(),
            observers: Tasks::default(),
        }
    }

    /// Has the verifier check these receivers.
    pub(crate) fn expect(&mut self, receivers: &[Receiver]) {
        self.setting.receivers.extend(receivers);
    }

    pub(crate) fn client(&self, options: Options, addresses: &[SocketAddr]) -> RecordedClient {
        RecordedClient::new(options, addresses.to_vec(), &self.recorder, self.seed)
    }

    /// An MQTT 5 client with a persistent session.
    pub(crate) fn session(&self, id: &str, addresses: &[SocketAddr]) -> RecordedClient {
        self.client(Options::v5(id).persistent(), addresses)
    }

    pub(crate) fn publish(
        &mut self,
        client: RecordedClient,
        topic: &str,
        qos: QoS,
        pace: Duration,
    ) {
        self.senders.spawn(client.publish_numbers(
            topic.to_owned(),
            qos,
            pace,
            self.senders.stopped(),
        ));
    }

    /// Subscribes, and then receives in the background. The client reconnects about every
    /// `roam_ms`.
    pub(crate) async fn subscribe(
        &mut self,
        mut client: RecordedClient,
        filters: &[&str],
        qos: QoS,
        roam_ms: Option<u64>,
    ) {
        for filter in filters {
            client.subscribe(filter, qos).await;
        }
        self.receivers
            .spawn(client.receive(roam_ms.map(Duration::from_millis), self.receivers.stopped()));
    }

    /// The violations in the history so far.
    pub(crate) fn verify(&self) -> Vec<Fault> {
        verify(&self.recorder.records(), &self.setting)
    }
}
