//! What the tests of the Kafka bridge and of the MQTT bridge share.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use tempfile::TempDir;
use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, repository, wait};

/// The timeout for a recovery, which may include elections and a rebalance.
pub(crate) const RECOVERY: Duration = Duration::from_secs(90);

/// An `extensions` folder with one extension.
pub(crate) struct Extension {
    extensions: TempDir,
    pub folder: PathBuf,
}

impl Extension {
    pub(crate) fn new(name: &str, text: &str) -> Self {
        let extensions = tempfile::tempdir().unwrap();
        let extension = Self {
            folder: extensions.path().join(name),
            extensions,
        };
        fs::create_dir_all(extension.folder.join("conf")).unwrap();
        extension.write(text);
        extension
    }

    /// Starts the example of this name, with one text of its extension's file replaced.
    pub(crate) fn start_example(name: &str, from: &str, to: &str) -> (Node, Self) {
        let example = repository().join("config/examples").join(name);
        let folder = format!("hivemq-{name}-extension");
        let text = fs::read_to_string(
            example
                .join("extensions")
                .join(&folder)
                .join("conf/config.xml"),
        )
        .unwrap();
        assert!(text.contains(from));
        let extension = Self::new(&folder, &text.replace(from, to));
        let config = fs::read_to_string(example.join("conf/config.xml"))
            .unwrap()
            .replace(">1883<", ">0<")
            .replace(">8080<", ">0<");
        (
            extension.start(Config {
                files: Some(Files {
                    config,
                    declared: None,
                }),
                ..Config::default()
            }),
            extension,
        )
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self, text: &str) {
        fs::write(self.folder.join("next"), text).unwrap();
        fs::rename(
            self.folder.join("next"),
            self.folder.join("conf/config.xml"),
        )
        .unwrap();
    }

    pub(crate) fn attach(&self, node: &mut Node) {
        node.env.push((
            "HIVEMQ_EXTENSION_FOLDER".to_owned(),
            self.extensions.path().display().to_string(),
        ));
    }

    pub(crate) fn node(&self, config: Config) -> Node {
        let mut node = Node::new(config);
        self.attach(&mut node);
        node
    }

    pub(crate) fn start(&self, config: Config) -> Node {
        let mut node = self.node(config);
        node.start();
        node
    }

    pub(crate) fn start_trio(&self) -> Trio {
        let mut trio = Trio::new(Weight::Cluster, |_| {});
        trio.nodes.iter_mut().for_each(|node| self.attach(node));
        trio.start_all();
        trio
    }
}

/// A `troupemq_connector_*` metric of one connector, such as `bridge/cloud`.
pub(crate) fn connector_metric(node: &Node, connector: &str, name: &str) -> f64 {
    let kind = connector.split('/').next().unwrap();
    node.metric(&format!(
        "troupemq_connector_{name}{{connector=\"{connector}\",kind=\"{kind}\"}}"
    ))
}

/// The number of messages that a connector has left out for this reason.
pub(crate) fn left_out(node: &Node, connector: &str, reason: &str) -> f64 {
    let kind = connector.split(['/', '-']).next().unwrap();
    node.metric(&format!(
        "troupemq_connector_left_out_total{{connector=\"{connector}\",kind=\"{kind}\",reason=\"{reason}\"}}"
    ))
}

/// Waits until the connector has counted `count` messages with this reason, and has logged it.
#[track_caller]
pub(crate) fn wait_left_out(node: &Node, connector: &str, reason: &str, count: u32) {
    let is_counted = || left_out(node, connector, reason) == f64::from(count);
    wait::until(
        &format!("{connector} has left out {count} messages as {reason}"),
        SOON * 2,
        || is_counted().then_some(()),
    );
    wait_logged(node, &format!("reason=\"{reason}\""));
}

#[track_caller]
pub(crate) fn wait_running(node: &Node, connector: &str) {
    wait::until(&format!("{connector} runs"), RECOVERY, || {
        (connector_metric(node, connector, "running") == 1.0).then_some(())
    });
}

#[track_caller]
pub(crate) fn wait_drained(node: &Node, connector: &str) {
    let is_empty = || connector_metric(node, connector, "backlog_messages") == 0.0;
    wait::until(
        &format!("the queue of {connector} is empty"),
        RECOVERY,
        || is_empty().then_some(()),
    );
}

/// Waits until the connector fails, and the health details contain `cause`.
#[track_caller]
pub(crate) fn wait_failing(node: &Node, connector: &str, cause: &str) {
    wait::until(
        &format!("{connector} fails with {cause:?}"),
        SOON * 2,
        || {
            let (_, details) = http::get(node.http(), "/api/v1/health/connectors")?;
            (connector_metric(node, connector, "failing") == 1.0 && details.contains(cause))
                .then_some(())
        },
    );
    assert!(node.is_up());
}

/// The number of log lines that report a failure of the connector.
pub(crate) fn failures_logged(node: &Node, connector: &str) -> usize {
    node.stderr()
        .lines()
        .filter(|line| {
            line.contains("the connector failed") && line.contains(&format!("{connector}\""))
        })
        .count()
}

#[track_caller]
pub(crate) fn wait_logged(node: &Node, text: &str) {
    wait::until(&format!("the log has {text:?}"), SOON, || {
        node.stderr().contains(text).then_some(())
    });
}

/// The index of the node that runs the connector.
pub(crate) fn runner(trio: &Trio, connector: &str) -> usize {
    let runs = |node: &Node| connector_metric(node, connector, "running") == 1.0;
    wait::until(&format!("a node runs {connector}"), RECOVERY, || {
        trio.nodes.iter().position(runs)
    })
}

pub(crate) async fn connect(address: SocketAddr, client_id: &str) -> Client {
    Client::connect(address, &Options::v5(client_id)).await
}

pub(crate) async fn subscriber(address: SocketAddr, filter: &str) -> Client {
    let mut client = connect(
        address,
        &format!(
            "subscriber of {}",
            filter.replace(['#', '+', '/', '$'], "_")
        ),
    )
    .await;
    assert!(!client.subscribe(filter, QoS::AtLeastOnce).await.is_error());
    client
}

/// Publishes the numbers from 0 with QoS 1, each until it is acknowledged, through any of the
/// addresses.
pub(crate) struct Counter {
    acknowledged: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Counter {
    pub(crate) fn start(addresses: Vec<SocketAddr>, topic: &'static str) -> Self {
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let stop = Arc::new(AtomicBool::new(false));
        let next = Arc::clone(&acknowledged);
        let stopped = Arc::clone(&stop);
        let counting = async move {
            let options = Options::v5("counter").connack_within(Duration::from_secs(2));
            for address in addresses
                .iter()
                .cycle()
                .take_while(|_| !stopped.load(Ordering::Relaxed))
            {
                let Ok(mut client) = Client::try_connect(*address, &options).await else {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                };
                while !stopped.load(Ordering::Relaxed) {
                    let packet = publish(
                        topic,
                        next.load(Ordering::Relaxed).to_string().as_bytes(),
                        QoS::AtLeastOnce,
                    );
                    if !client
                        .try_publish(packet)
                        .await
                        .is_ok_and(|code| !code.is_error())
                    {
                        break;
                    }
                    next.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            }
        };
        let thread = std::thread::spawn(|| {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap()
                .block_on(counting)
        });
        Self {
            acknowledged,
            stop,
            thread: Some(thread),
        }
    }

    /// Waits until `count` more messages are acknowledged.
    #[track_caller]
    pub(crate) fn advance(&self, count: usize) {
        let goal = self.acknowledged.load(Ordering::Relaxed) + count;
        wait::until("more messages are acknowledged", RECOVERY, || {
            (self.acknowledged.load(Ordering::Relaxed) >= goal).then_some(())
        });
    }

    /// Returns the number of acknowledged messages.
    pub(crate) fn finish(mut self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap();
        self.acknowledged.load(Ordering::Relaxed)
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Asserts that the first occurrences count up from 0 without a gap, and returns how many there
/// are.
#[track_caller]
pub(crate) fn count_in_order(payloads: impl IntoIterator<Item = impl AsRef<[u8]>>) -> usize {
    payloads.into_iter().fold(0, |next, payload| {
        let number: usize = std::str::from_utf8(payload.as_ref())
            .unwrap()
            .parse()
            .unwrap();
        assert!(number <= next, "{number} came before {next}");
        next.max(number + 1)
    })
}
