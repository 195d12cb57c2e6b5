//! The life cycle of a durable consumer on one node: it declares the queue, and runs the sink while
//! the node leads the queue's shard.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::dead_letters::Moves;
use super::replay::{self, QueuedLetters};
use super::runner::Runner;
use super::sink::Sink;
use super::status::{ConnectorState, Reporter};
use crate::actor::context::ServerContext;
use crate::actor::shared::declared::SOON;
use crate::cluster::{Cluster, SubmitError};
use crate::internal_client::InternalClient;
use crate::mqtt::topic_filter;
use crate::replica::consumer::{self, ConsumerAction, ConsumerCommand, ConsumerState, Declaration};
use crate::replica::{Command, Outcome, ShardId};
use crate::signal::removal::RemovalReason;

const NAME_BYTES_MAX: usize = 512;
/// The default byte limit of a queue, unless the limit for sessions is higher.
const QUEUE_BYTES_MAX: u64 = 4 << 30;
const QUEUE_MESSAGES_MAX: u32 = 1_000_000;
/// Interval between checks of the declaration and the leadership.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a stopping consumer waits for its current write.
const STOP_WAIT: Duration = Duration::from_secs(5);

/// Describes a durable consumer. Create it with [`Self::new`], then change the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerSpec {
    /// Identifies the queue across restarts, and is the consumer id on `$dropped` and `$expired`.
    pub name: String,
    /// The kind of connector, such as `kafka`.
    pub kind: &'static str,
    /// A message that matches several filters is queued once.
    pub filters: Vec<String>,
    /// Skips the messages that have this consumer's [`super::origin`].
    pub no_local: bool,
    /// Without these two, the queue is unlimited if those of sessions are. Otherwise `None` is
    /// 1,000,000 messages, and 4 GiB or the limit of a session's queue if that is higher.
    pub queue_messages_max: Option<u32>,
    pub queue_bytes_max: Option<u64>,
    /// A full queue discards its oldest message instead of the new one.
    pub discard_oldest: bool,
    /// Messages stay queued and are written after their Message Expiry Interval. Below cluster
    /// version 7 the queue still expires them.
    pub keep_expired: bool,
    pub batch_messages_max: usize,
    /// A larger message is a batch of its own.
    pub batch_bytes_max: usize,
    /// How long the first message of a batch may wait for more.
    pub linger: Duration,
    /// The pause after a failure doubles from the first value to the second.
    pub retry_pause: (Duration, Duration),
    /// Refused messages move to a second queue, from which an operator can replay them.
    pub keeps_dead_letters: bool,
}

/// Why a [`ConsumerSpec`] is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error(
        "the connector name {0:?} must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
    )]
    Name(String),
    #[error(
        "{0:?} is not a topic filter for a connector; `+` must be a whole level, `#` the whole last level, and `$share` is not allowed"
    )]
    Filter(String),
}

impl ConsumerSpec {
    pub fn new(
        name: impl Into<String>,
        kind: &'static str,
        filters: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        Self {
            name: name.into(),
            kind,
            filters: filters.into_iter().map(Into::into).collect(),
            no_local: false,
            queue_messages_max: None,
            queue_bytes_max: None,
            discard_oldest: false,
            keep_expired: false,
            batch_messages_max: 2_000,
            batch_bytes_max: 4 << 20,
            linger: Duration::ZERO,
            retry_pause: (Duration::from_millis(100), Duration::from_secs(5)),
            keeps_dead_letters: false,
        }
    }

    fn declaration(&self, node: &ServerContext) -> Result<Declaration, SpecError> {
        if self.name.is_empty()
            || self.name.len() > NAME_BYTES_MAX
            || self.name.contains(char::is_control)
        {
            return Err(SpecError::Name(self.name.clone()));
        }
        if let Some(filter) = self
            .filters
            .iter()
            .find(|text| !topic_filter::is_valid(text) || text.starts_with("$share/"))
        {
            return Err(SpecError::Filter(filter.clone()));
        }
        let mut filters: Vec<ByteString> = self
            .filters
            .iter()
            .map(|filter| filter.as_str().into())
            .collect();
        filters.sort_unstable();
        filters.dedup();
        let resources = node.resources();
        let (messages_max, bytes_max) = match (self.queue_messages_max, self.queue_bytes_max) {
            (None, None) if resources.has_unlimited_queues => (u32::MAX, u64::MAX),
            (messages, bytes) => (
                messages.unwrap_or(QUEUE_MESSAGES_MAX).max(1),
                bytes.unwrap_or_else(|| QUEUE_BYTES_MAX.max(resources.queue_max_bytes)),
            ),
        };
        Ok(Declaration {
            no_local: self.no_local && !filters.is_empty(),
            filters,
            messages_max,
            bytes_max,
            discard_oldest: self.discard_oldest,
        })
    }
}

/// The signals between a consumer's task, its handle and the replicas.
#[derive(Default)]
pub(super) struct Control {
    pub(super) queued: Notify,
    pub(super) leadership: Notify,
    pub(super) stop: CancellationToken,
    /// It is closed while this node does not run the consumer.
    pub(super) replays: Mutex<Option<mpsc::Sender<replay::Request>>>,
    stopped: CancellationToken,
    declared: CancellationToken,
    is_retired: AtomicBool,
    /// The signal of [`Consumer::finish_at`].
    finish: OnceLock<CancellationToken>,
}

/// A durable consumer. Dropping the handle leaves it running until the node stops.
pub struct Consumer {
    control: Arc<Control>,
    reporter: Reporter,
}

impl Consumer {
    /// Resolves when every node queues messages for the consumer.
    pub async fn declared(&self) {
        self.control.declared.cancelled().await;
    }

    pub fn reporter(&self) -> &Reporter {
        &self.reporter
    }

    /// Stops the sink after its current write. The queue stays, and keeps taking messages.
    pub async fn stop(self) {
        self.control.stop.cancel();
        self.control.stopped.cancelled().await;
    }

    /// Stops the sink after its current write when `signal` is cancelled, and acknowledges that
    /// write even if the node hands its leadership over meanwhile. The future must run. It ends
    /// when the consumer has stopped.
    pub fn finish_at(&self, signal: CancellationToken) -> impl Future<Output = ()> + Send + use<> {
        let control = Arc::clone(&self.control);
        control.finish.get_or_init(|| signal.clone());
        async move {
            control
                .stopped
                .run_until_cancelled(signal.cancelled())
                .await;
            control.stop.cancel();
            control.stopped.cancelled().await;
        }
    }

    /// Takes no new messages, writes the queued ones, and then removes the queue.
    pub fn retire(self) {
        self.control.is_retired.store(true, Ordering::Release);
    }
}

/// Keeps a starting node from serving until the consumer is declared.
struct StartHold(Arc<ServerContext>);

impl Drop for StartHold {
    fn drop(&mut self) {
        self.0.undeclared_consumers.fetch_sub(1, Ordering::AcqRel);
    }
}

impl InternalClient {
    /// Starts a durable consumer on the current tokio runtime. Every node makes this call.
    /// `make_sink` is called each time this node begins to run the consumer.
    ///
    /// A running consumer of the same name finishes its write and is replaced, without a loss. A
    /// starting node serves clients only once its consumers are declared.
    pub fn consume<S: Sink>(
        &self,
        spec: ConsumerSpec,
        make_sink: impl FnMut() -> S + Send + 'static,
    ) -> Result<Consumer, SpecError> {
        let node = self.node();
        let declaration = spec.declaration(node)?;
        let control = Arc::new(Control::default());
        let reporter = self.reporter(&spec.name, spec.kind);
        reporter.0.lock().description.topics = declaration
            .filters
            .iter()
            .map(ToString::to_string)
            .collect();
        if spec.keeps_dead_letters {
            reporter.0.lock().status.dead_letters = Some(0);
            reporter.set_dead_letters(Arc::new(QueuedLetters {
                node: Arc::clone(node),
                connector: spec.name.clone(),
            }));
        }
        let hold = (!self.registry.is_complete.load(Ordering::Acquire)).then(|| {
            node.undeclared_consumers.fetch_add(1, Ordering::AcqRel);
            StartHold(Arc::clone(node))
        });
        let former = self.registry.insert(&spec.name, Arc::clone(&control));
        let task = Task {
            client: self.clone(),
            spec,
            declaration,
            control: Arc::clone(&control),
            reporter: reporter.clone(),
        };
        tokio::spawn(async move {
            let _stopped = task.control.stopped.clone().drop_guard();
            if let Some(former) = former {
                former.stop.cancel();
                former.stopped.cancelled().await;
            }
            let grace = async {
                task.control.stop.cancelled().await;
                sleep(STOP_WAIT).await;
            };
            let mut running = Box::pin(task.run(hold, make_sink));
            // A span for each poll, because the log level may change while the connector runs.
            let span = || tracing::debug_span!("connector", name = %task.spec.name);
            tokio::select! {
                () = std::future::poll_fn(move |cx| span().in_scope(|| running.as_mut().poll(cx))) => {}
                () = grace => {}
            }
            task.client.registry.remove(&task.spec.name, &task.control);
        });
        Ok(Consumer { control, reporter })
    }

    /// Discards the messages of a consumer's queue before a `seq`, reports them on `$dropped`, and
    /// returns their number. `None` if there is no such consumer.
    pub async fn purge_consumer(
        &self,
        name: &str,
        before_seq: u64,
    ) -> Result<Option<u64>, SubmitError> {
        let count = |messages: usize| {
            self.node()
                .metrics
                .count_removed(RemovalReason::Purged, messages as u64)
        };
        super::reader::purge(
            self.node().cluster().ok_or(SubmitError::Unavailable)?,
            name,
            before_seq,
            count,
        )
        .await
    }
}

struct Task {
    client: InternalClient,
    spec: ConsumerSpec,
    declaration: Declaration,
    control: Arc<Control>,
    reporter: Reporter,
}

impl Task {
    async fn run<S: Sink>(&self, hold: Option<StartHold>, mut make_sink: impl FnMut() -> S) {
        let node = self.client.node();
        let Some(cluster) = node.cluster() else {
            return;
        };
        let declared = self
            .control
            .stop
            .run_until_cancelled(self.declare(cluster))
            .await;
        drop(hold);
        if declared.is_none() {
            return;
        }
        self.control.declared.cancel();
        let shard = shard_of(cluster, &self.spec.name);
        let should_run = || cluster.leads(shard) && !cluster.is_stale() && cluster.has_caught_up();
        let running = async {
            while !self.control.stop.is_cancelled() {
                if !should_run() {
                    self.reporter.enter(ConnectorState::Standby);
                    self.control
                        .stop
                        .run_until_cancelled(timeout(INTERVAL, self.control.leadership.notified()))
                        .await;
                    continue;
                }
                self.reporter.enter(ConnectorState::Starting);
                let deposed = async {
                    // `STOP_WAIT` bounds the time for finishing.
                    let is_finishing = || {
                        self.control
                            .finish
                            .get()
                            .is_some_and(CancellationToken::is_cancelled)
                    };
                    while (cluster.leads(shard) || is_finishing()) && cluster.reaches_majority() {
                        let _ = timeout(INTERVAL, self.control.leadership.notified()).await;
                    }
                };
                let runner = Runner {
                    node,
                    cluster,
                    spec: &self.spec,
                    control: &self.control,
                    reporter: &self.reporter,
                    limits: &self.declaration,
                    moves: Moves::default(),
                };
                tokio::select! {
                    () = runner.run(make_sink()) => {}
                    () = deposed => {}
                }
                sleep(SOON).await;
            }
        };
        tokio::select! {
            () = running => {}
            () = self.maintain(cluster) => {}
        }
    }

    async fn declare(&self, cluster: &Cluster) {
        loop {
            if cluster.is_ready() {
                let is_known = read(cluster, &self.spec.name)
                    .is_some_and(|queue| queue.declaration == self.declaration);
                if set_expiry(cluster, &self.spec.name, self.spec.keep_expired).await
                    && (is_known || self.submit_declaration(cluster).await)
                {
                    return;
                }
            }
            sleep(SOON).await;
        }
    }

    async fn submit_declaration(&self, cluster: &Cluster) -> bool {
        submit(
            cluster,
            &self.spec.name,
            ConsumerAction::Declare(self.declaration.clone()),
        )
        .await
        .is_ok()
    }

    /// Keeps the declaration in line with the configuration. Ends when a retired consumer is gone.
    async fn maintain(&self, cluster: &Cluster) {
        let name = self.spec.name.as_str();
        let mut has_removed_filters = false;
        let mut differs = false;
        loop {
            sleep(INTERVAL).await;
            if !cluster.is_ready() {
                continue;
            }
            let queue = read(cluster, name);
            if self.control.is_retired.load(Ordering::Acquire) {
                let Some(queue) = queue else { return };
                // Only once, because a node that has not reloaded yet declares the filters again.
                has_removed_filters = has_removed_filters || remove_filters(cluster, name).await;
                if queue.messages == 0 && queue.declaration.filters.is_empty() {
                    let _ = submit(cluster, name, ConsumerAction::RemoveIfUnused).await;
                }
                continue;
            }
            match queue.map(|queue| queue.declaration) {
                Some(declared) if declared == self.declaration => differs = false,
                Some(declared) if !declared.filters.is_empty() => {
                    if !std::mem::replace(&mut differs, true) {
                        tracing::warn!(
                            connector = name,
                            in_effect = ?declared.filters,
                            "another node's configuration of the connector has other topic filters or queue limits, and is \
                             in effect; give all nodes the same configuration"
                        );
                    }
                }
                Some(_) | None => _ = self.submit_declaration(cluster).await,
            }
        }
    }
}

pub(super) fn shard_of(cluster: &Cluster, name: &str) -> ShardId {
    ShardId::of(&consumer::client_id(name), cluster.shards())
}

pub(super) fn read(cluster: &Cluster, name: &str) -> Option<ConsumerState> {
    cluster.read(shard_of(cluster, name), |state| state.consumer(name))?
}

/// Submits at once. A declaration resolves when every node has applied it.
pub(super) fn submit(
    cluster: &Cluster,
    name: &str,
    action: ConsumerAction,
) -> futures_util::future::BoxFuture<'static, Result<Outcome, SubmitError>> {
    submit_to(
        cluster,
        shard_of(cluster, name),
        ConsumerCommand {
            name: name.into(),
            action,
            drop_detail: None,
        },
    )
}

pub(super) fn submit_to(
    cluster: &Cluster,
    shard: ShardId,
    command: ConsumerCommand,
) -> futures_util::future::BoxFuture<'static, Result<Outcome, SubmitError>> {
    let command = Command::Consumer(Box::new(command));
    if command.is_acknowledged_as_effective() {
        Box::pin(cluster.submit_everywhere(shard, command))
    } else {
        Box::pin(cluster.submit(shard, command))
    }
}

/// Stores `keep_expired` in the queue's shard. Returns whether it is in effect.
pub(super) async fn set_expiry(cluster: &Cluster, name: &str, keep_expired: bool) -> bool {
    let shard = shard_of(cluster, name);
    let Some(change) = cluster.read(shard, |state| {
        state.keep_expired_command(name, keep_expired)
    }) else {
        return false;
    };
    let Some(command) = change else { return true };
    let outcome = cluster.submit_everywhere(shard, command);
    matches!(outcome.await, Ok(Outcome::Done))
}

/// Returns whether the consumer now has no filters.
pub(super) async fn remove_filters(cluster: &Cluster, name: &str) -> bool {
    let Some(queue) = read(cluster, name).filter(|queue| !queue.declaration.filters.is_empty())
    else {
        return true;
    };
    submit(
        cluster,
        name,
        ConsumerAction::Declare(Declaration {
            filters: Vec::new(),
            ..queue.declaration
        }),
    )
    .await
    .is_ok()
}
