//! The scenes and their common parts: connecting clients, running and reconnecting them, and
//! reporting.

mod connect;
mod fleet;
mod flow;
mod offline;
mod rate_limit;
mod replay;
mod retained;
mod rpc;
mod settings;
mod verdict;

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::json;

use super::report::{Outcome, ToolUse};
use super::{Common, Failure, Observer, PatternPlan, PatternScene, Plan, Scene, TargetPlan};
use crate::measure::counters::{Counters, add};
use crate::measure::latency::Latency;
use crate::measure::reasons::FailureKind;
use crate::measure::stamp::topic;
use crate::mqtt::QoS;
use crate::mqtt::packet::Connect;
use crate::net::balancer::Balancer;
use crate::net::client::{Client, Session, connect_packet};
use crate::net::connection::Connection;
use crate::net::target::Target;
use crate::report::FigureKey;
use crate::report::file::Details;
use crate::report::progress::Progress;
use crate::traffic::numbering::share;
use crate::traffic::publisher::Publisher;
use crate::worker::control::Control;
use crate::worker::drive::{Machine, drive};
use crate::worker::pace::{Paced, keep_pace};
use crate::worker::thread::{Phase, Thread};
use crate::worker::worker_pool::{PoolSettings, SLICES_MAX, WorkerLink, WorkerPool};
pub(super) use fleet::run as run_fleet;

/// Time allowed for connecting and subscribing all clients.
const SETUP_WITHIN: Duration = Duration::from_secs(600);
/// Minimum timeout for the first connection of a `failover` or `fleet` client.
const SETUP_CONNECT: Duration = Duration::from_secs(20);
/// Delay between reconnect attempts.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// Session expiry in seconds, which cleans up after an aborted run.
const SESSION_S: u32 = 3600;

pub(super) async fn run(
    plan: &Plan,
    target: Target,
    observer: &mut dyn Observer,
) -> Result<(Outcome, Details), Failure> {
    let tag: u32 = rand::rng().random();
    let mut names = Names::new(&plan.common, target, tag);
    if plan.name() == "failover" {
        names.prepare_failover().await;
    }
    let names = Arc::new(names);
    let setting = pool_settings(&plan.common, &plan.target, plan.payload_bytes(), tag);
    let mut outcome = Outcome {
        scene: plan.name(),
        settings: settings::of_plan(plan),
        ..Outcome::default()
    };
    let details = match &plan.scene {
        Scene::Connect(scene) => connect::run(scene, names, setting, &mut outcome, observer).await,
        Scene::Flow(scene) => flow::run(scene, None, names, setting, &mut outcome, observer).await,
        Scene::Retained(scene) => {
            retained::run(scene, names, setting, &mut outcome, observer).await
        }
        Scene::Offline(scene) => offline::run(scene, names, setting, &mut outcome, observer).await,
    }?;
    Ok((outcome, details))
}

pub(super) async fn run_pattern(
    plan: &PatternPlan,
    target: Target,
    observer: &mut dyn Observer,
) -> Result<(Outcome, Details), Failure> {
    let tag: u32 = rand::rng().random();
    let mut names = Names::new(&plan.common, target, tag);
    names.topics = format!("{}/{}", plan.scene.prefix(), names.topics);
    let mut outcome = Outcome {
        scene: plan.scene.name(),
        ..Outcome::default()
    };
    let mut responders = None;
    match &plan.scene {
        PatternScene::Replay(scene) => {
            outcome.settings = settings::of_target(&plan.target);
            replay::run(scene, &names, tag, &mut outcome, observer).await?;
        }
        PatternScene::Queue { queues, .. } => {
            _ = outcome.settings.insert("queues".to_owned(), json!(queues))
        }
        PatternScene::Rpc {
            grpc,
            responders: count,
            ..
        } => {
            outcome
                .settings
                .insert("responders".to_owned(), json!(count));
            responders = Some(rpc::start_responders(&names, grpc, *count).await?);
        }
        PatternScene::Store { .. } => {}
    }
    let mut details = Details::default();
    if let Some(plain) = plan.flow()
        && let Scene::Flow(scene) = &plain.scene
    {
        outcome.settings.extend(settings::of_plan(&plain));
        details = flow::run(
            scene,
            Some(&plan.scene),
            Arc::new(names),
            pool_settings(&plan.common, &plan.target, plain.payload_bytes(), tag),
            &mut outcome,
            observer,
        )
        .await?;
    }
    if let Some(Ok(failure)) = responders
        .as_mut()
        .and_then(tokio::task::JoinSet::try_join_next)
    {
        outcome
            .faults
            .push(format!("a responder failed: {failure}"));
    }
    Ok((outcome, details))
}

fn pool_settings(
    common: &Common,
    target: &TargetPlan,
    payload_bytes: usize,
    run: u32,
) -> PoolSettings {
    PoolSettings {
        threads: common.threads,
        servers: target.servers.len(),
        run,
        keep_alive_s: target.keep_alive,
        // Leave space for the topic and for properties that a server adds.
        packet_bytes_max: payload_bytes + 256 * 1024,
        slice: common.slice,
        progress: Progress::new(common.progress),
    }
}

/// The target of a run, and its client id and topic prefixes.
struct Names {
    target: Target,
    balancer: Balancer,
    clients: String,
    topics: String,
    handshakes: usize,
    /// Time limit from SYN to CONNACK during setup.
    setup_timeout: Duration,
    /// For each server, its timeout if it did not answer before the setup.
    silent: Vec<Option<Failure>>,
    /// Whether the clients reconnect, and so also repeat a first connect.
    reconnects: bool,
    /// Whether any server has been reached.
    has_reached: AtomicBool,
    /// Whether a client of the `connect` scene has connected, or has reported that it retries.
    has_begun: AtomicBool,
    /// Whether a client of the `connect` scene has connected.
    has_connected: AtomicBool,
    /// When the first client of the `connect` scene began to connect.
    first_attempt: OnceLock<tokio::time::Instant>,
    /// When a client last made its first connection.
    progressed: Mutex<Instant>,
}

impl Names {
    fn new(common: &Common, target: Target, tag: u32) -> Self {
        Self {
            clients: common
                .client_id
                .clone()
                .unwrap_or_else(|| format!("bench-{tag:08x}-")),
            topics: common
                .topic
                .clone()
                .unwrap_or_else(|| format!("bench/{tag:08x}")),
            balancer: Balancer::new(target.servers.len()),
            handshakes: common.handshakes,
            setup_timeout: target.connect_timeout,
            silent: vec![None; target.servers.len()],
            reconnects: false,
            has_reached: AtomicBool::new(false),
            has_begun: AtomicBool::new(false),
            has_connected: AtomicBool::new(false),
            first_attempt: OnceLock::new(),
            progressed: Mutex::new(Instant::now()),
            target,
        }
    }

    /// Finds the servers that are already frozen. Waiting for one during the setup would outlast
    /// the short Keep Alive of the connected clients, whose disconnects would look like a failover.
    async fn prepare_failover(&mut self) {
        self.reconnects = true;
        // The short failover timeout is meant for detecting a dead server, not for setup.
        self.setup_timeout = self.setup_timeout.max(SETUP_CONNECT);
        if self.target.servers.len() > 1 {
            let probes = (0..self.target.servers.len()).map(|server| self.probe(server));
            self.silent = futures_util::future::join_all(probes).await;
        }
    }

    /// Returns the timeout of a server that does not answer a CONNECT.
    async fn probe(&self, server: usize) -> Option<Failure> {
        let connect = connect_packet(
            &self.target,
            &self.client("probe-", server),
            &Session::CLEAN,
        );
        match Client::open_within(self.setup_timeout, &self.target, server, connect).await {
            Ok(client) => {
                _ = client.disconnect().await;
                None
            }
            Err(failure) => matches!(failure, Failure::Timeout { .. }).then_some(failure),
        }
    }

    /// The KubeMQ channel of a topic of a pattern's scene.
    fn channel(&self, number: usize) -> String {
        topic(&self.topics, number)
            .split('/')
            .skip(1)
            .collect::<Vec<_>>()
            .join(".")
    }

    fn client(&self, role: &str, number: usize) -> String {
        format!("{}{role}{number}", self.clients)
    }

    /// This thread's share of the concurrent handshakes.
    fn handshakes_of(&self, thread: &Thread) -> usize {
        share(self.handshakes, thread.threads, thread.index).max(1)
    }

    /// Connects to the first server that accepts the client, beginning with `first`. Each server is
    /// tried once. If all fail, the error is that of the last.
    async fn open_any(
        &self,
        counters: &Counters,
        first: usize,
        connect: impl Fn() -> Box<Connect>,
    ) -> Result<Opened, Failure> {
        let mut attempts = self.balancer.begin_at(first);
        loop {
            let server = attempts.server;
            let opened = match &self.silent[server % self.silent.len()] {
                Some(timeout) if attempts.has_untried() => Err(timeout.clone()),
                _ => Client::open_within(self.setup_timeout, &self.target, server, connect()).await,
            };
            if !matches!(opened, Err(Failure::Unreachable { .. })) {
                self.has_reached.store(true, Ordering::Relaxed);
            }
            match opened {
                Err(failure) if failure.is_transient() && attempts.has_untried() => {
                    counters.add_reason(FailureKind::FailedAttempt, &failure);
                    attempts.change_server();
                }
                opened => return opened.map(|client| Opened { client, server }),
            }
        }
    }

    /// Makes a client's first connection. A client that would reconnect also tries again here, after
    /// its `pause`, until no client has got in for `setup_timeout`. A wrong address or login fails at
    /// once.
    async fn open_first(
        &self,
        counters: &Counters,
        first: usize,
        connect: impl Fn() -> Box<Connect>,
        pause: impl Fn() -> Duration,
    ) -> Result<Opened, Failure> {
        let began = Instant::now();
        loop {
            match self.open_any(counters, first, &connect).await {
                Err(failure)
                    if self.reconnects
                        && failure.is_transient()
                        && self.has_reached.load(Ordering::Relaxed)
                        && began.max(*self.progressed.lock()).elapsed() < self.setup_timeout =>
                {
                    counters.add_reason(FailureKind::FailedAttempt, &failure);
                    tokio::time::sleep(RECONNECT_DELAY + pause()).await;
                }
                opened => return opened.inspect(|_| *self.progressed.lock() = Instant::now()),
            }
        }
    }

    /// Like [`Self::open_first`], with a plain CONNECT and no pause.
    async fn open(
        &self,
        counters: &Counters,
        first: usize,
        id: &str,
        session: &Session,
    ) -> Result<Opened, Failure> {
        let connect = || connect_packet(&self.target, id, session);
        self.open_first(counters, first, connect, || Duration::ZERO)
            .await
    }

    /// Connects the clients in `numbers` concurrently and subscribes those that have a filter.
    /// `name` maps a number to its server, client id and filter.
    async fn open_all(
        &self,
        thread: &Thread,
        numbers: impl Iterator<Item = usize>,
        session: &Session,
        qos: QoS,
        name: impl Fn(usize) -> Identity,
    ) -> Result<Vec<(usize, Opened)>, Failure> {
        let name = &name;
        let open = |number: usize| async move {
            let Identity { server, id, filter } = name(number);
            let mut opened = self.open(&thread.counters, server, &id, session).await?;
            add(&thread.counters.connected, 1);
            if let Some(filter) = filter {
                opened.client.subscribe(&filter, qos).await?;
            }
            Ok((number, opened))
        };
        stream::iter(numbers)
            .map(open)
            .buffer_unordered(self.handshakes_of(thread))
            .try_collect()
            .await
    }
}

/// A connection, and the number that selected its server.
struct Opened {
    client: Client,
    server: usize,
}

/// A client's server, id and subscription.
struct Identity {
    /// Selects the server and the source address.
    server: usize,
    id: String,
    filter: Option<String>,
}

/// A client's state that survives reconnects.
struct ClientState<M> {
    identity: Identity,
    qos: QoS,
    session: Session,
    machine: Rc<RefCell<M>>,
    control: Arc<Control>,
    /// The reconnect times, if the client should fail over to another server.
    reconnect_times: Option<Rc<RefCell<Latency>>>,
}

impl<M: Machine> ClientState<M> {
    fn connect_packet(&self, target: &Target, session: &Session) -> Box<Connect> {
        let mut connect = connect_packet(target, &self.identity.id, session);
        self.machine.borrow_mut().prepare_connect(&mut connect);
        connect
    }
}

/// Runs a client until the thread finishes, then disconnects it and ends its session.
async fn serve<M: Machine>(
    thread: Rc<Thread>,
    link: WorkerLink,
    names: Arc<Names>,
    mut state: ClientState<M>,
    opened: Opened,
) {
    let mut client = opened.client;
    state.identity.server = opened.server;
    loop {
        let server = state.identity.server % names.target.servers.len();
        let counted = thread.counters.count_open(server);
        state
            .machine
            .borrow_mut()
            .connection_opened(server, thread.clock.now_ns());
        let ended = drive(
            Connection::from(client),
            &state.machine,
            &state.control,
            &thread,
        )
        .await;
        drop(counted);
        match ended {
            Ok(connection) => {
                disconnect(&thread, &names, &state, connection).await;
                return;
            }
            Err(failure) => {
                state
                    .machine
                    .borrow_mut()
                    .connection_lost(&failure, thread.clock.now_ns());
                add(&thread.counters.lost, 1);
                thread
                    .counters
                    .add_reason(FailureKind::LostConnection, &failure);
                if state.reconnect_times.is_none() {
                    link.failed(Failure::Protocol(format!(
                        "{}: {failure}",
                        state.identity.id
                    )));
                    return;
                }
            }
        }
        let lost_ns = thread.clock.now_ns();
        let Some(returned) = reconnect(&thread, &names, &mut state).await else {
            return;
        };
        client = returned;
        if let Some(reconnect_times) = &state.reconnect_times {
            reconnect_times
                .borrow_mut()
                .record(thread.clock.now_ns().saturating_sub(lost_ns));
        }
    }
}

/// Reconnects, starting with another server. Returns `None` once the thread finishes.
async fn reconnect<M: Machine>(
    thread: &Thread,
    names: &Names,
    state: &mut ClientState<M>,
) -> Option<Client> {
    let target = &names.target;
    // An attempt can create a new session and then fail, so that the next one finds a session.
    let mut has_session = true;
    let mut attempts = names.balancer.begin_at(state.identity.server);
    while !thread.is_finishing() {
        let pause = state.machine.borrow().reconnect_pause();
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        attempts.change_server();
        state.identity.server = attempts.server;
        let session = Session {
            clean_start: false,
            ..state.session.clone()
        };
        let attempt = async {
            let connect = state.connect_packet(target, &session);
            let mut client = Client::open_within(
                target.connect_timeout,
                target,
                state.identity.server,
                connect,
            )
            .await?;
            has_session &= client.session_present;
            if let Some(filter) = state.identity.filter.as_deref().filter(|_| !has_session) {
                client.subscribe_discarding(filter, state.qos).await?;
            }
            Ok::<_, Failure>(client)
        };
        let outcome = thread.reconnects.run(pin!(attempt)).await;
        match outcome {
            Ok(client) => {
                add(&thread.counters.connected, 1);
                state.control.reset();
                // A session with an expiry of 0 is not expected to be present.
                state
                    .machine
                    .borrow_mut()
                    .resume(has_session || session.expiry_s == 0, client.receive_maximum);
                return Some(client);
            }
            Err(failure) => thread
                .counters
                .add_reason(FailureKind::FailedAttempt, &failure),
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
    None
}

async fn disconnect<M: Machine>(
    thread: &Thread,
    names: &Names,
    state: &ClientState<M>,
    connection: Connection,
) {
    let client = connection.into_client();
    let is_kept = state.session.expiry_s > 0;
    add(&thread.counters.disconnected, 1);
    // Errors during the final DISCONNECT do not affect the result.
    _ = client.disconnect_with(is_kept.then_some(0)).await;
    if is_kept && !names.target.version.is_v5() {
        let connect = || {
            let mut connect = state.connect_packet(&names.target, &Session::CLEAN);
            connect.will = None;
            connect
        };
        end_session(thread, names, state.identity.server, connect).await;
    }
}

/// Ends an MQTT 3 session by connecting with Clean Session.
async fn forget(thread: &Thread, names: &Names, server: usize, id: &str) {
    let connect = || connect_packet(&names.target, id, &Session::CLEAN);
    end_session(thread, names, server, connect).await;
}

async fn end_session(
    thread: &Thread,
    names: &Names,
    server: usize,
    connect: impl Fn() -> Box<Connect>,
) {
    if let Ok(Opened { client, .. }) = names.open_any(&thread.counters, server, connect).await {
        _ = client.disconnect_with(None).await;
    }
}

/// Starts all schedules at the same instant, and the task that paces them.
fn start_publishing(thread: &Rc<Thread>, link: &WorkerLink, publishers: &[Rc<RefCell<Publisher>>]) {
    let start_ns = thread.clock.now_ns();
    let mut paced = Vec::new();
    for publisher in publishers {
        let Publisher {
            schedule, control, ..
        } = &mut *publisher.borrow_mut();
        if let Some(schedule) = schedule {
            schedule.start_ns = start_ns;
            paced.push(Paced {
                control: Arc::clone(control),
                schedule: *schedule,
            });
        }
    }
    thread.enter(Phase::Publishing);
    if !paced.is_empty() {
        let thread = Rc::clone(thread);
        let link = link.clone();
        tokio::task::spawn_local(async move {
            if let Err(failure) = keep_pace(thread, paced).await {
                link.failed(failure);
            }
        });
    }
}

/// Without the note, a run in which no server was stopped would look like a perfect failover.
fn report_lost_connections(count: u64, outcome: &mut Outcome) {
    outcome.add(FigureKey::ConnectionsLost, count as f64);
    if count == 0 {
        outcome.notes.insert(
            0,
            "no connection was lost, so this run did not test a failover".into(),
        );
    }
}

/// The numbers of this thread's clients.
fn client_numbers(thread: &Thread, all: usize) -> impl Iterator<Item = usize> + use<> {
    (thread.index..all).step_by(thread.threads)
}

fn stream_of(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Waits for the tasks, and aborts those still running after `within`.
async fn join_all(tasks: Vec<tokio::task::JoinHandle<()>>, within: Duration) {
    let aborts: Vec<_> = tasks
        .iter()
        .map(tokio::task::JoinHandle::abort_handle)
        .collect();
    let all = async {
        for task in tasks {
            _ = task.await;
        }
    };
    if tokio::time::timeout(within, all).await.is_err() {
        aborts.iter().for_each(tokio::task::AbortHandle::abort);
    }
}

/// Adds the pool's failures, time series and CPU use to the outcome.
fn conclude<P>(
    pool: &mut WorkerPool<P>,
    threads: usize,
    is_open_loop: bool,
    outcome: &mut Outcome,
) {
    let mut distinct: Vec<(String, u64)> = Vec::new();
    for failure in &pool.failures {
        let text = failure.to_string();
        match distinct.iter_mut().find(|(known, _)| *known == text) {
            Some((_, count)) => *count += 1,
            None => distinct.push((text, 1)),
        }
    }
    let shown = 5;
    let more: u64 = distinct.iter().skip(shown).map(|(_, count)| count).sum();
    outcome
        .faults
        .extend(distinct.into_iter().take(shown).map(|(text, count)| {
            if count > 1 {
                format!("{text} ({count} times)")
            } else {
                text
            }
        }));
    outcome.fault_if(more, "more failures");
    outcome.interrupted = pool.interrupted;
    outcome.series = std::mem::take(&mut pool.series);
    if outcome.series.len() == SLICES_MAX {
        outcome.notes.push(format!(
            "the time series ends after {SLICES_MAX} intervals; use a longer --interval"
        ));
    }
    outcome.tool = ToolUse {
        threads,
        busiest: pool.busiest(),
        lag_p99_ms: is_open_loop.then(|| pool.times.lag.times().p99),
    };
}
