//! The `connect` scene: clients connect in a closed loop, at a fixed rate or all at once, and stay
//! connected. They can also resume a session and subscribe.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep_until};

use super::{
    Names, Opened, SETUP_WITHIN, client_numbers, conclude, end_session, join_all, rate_limit,
};
use crate::measure::counters::add;
use crate::measure::latency::Latency;
use crate::measure::outages::Outages;
use crate::measure::reasons::{FailureKind, Reasons};
use crate::measure::stamp::topic;
use crate::measure::units::{seconds, whole};
use crate::mqtt::QoS;
use crate::mqtt::packet::Connect;
use crate::net::balancer::Attempts;
use crate::net::client::{Client, Session, connect_packet};
use crate::net::connection::Connection;
use crate::report::file::Details;
use crate::report::progress;
use crate::report::{FigureKey, Outcome, TimesKey};
use crate::traffic::numbering::share;
use crate::worker::drive::{Idle, drive};
use crate::worker::pace::PreciseTimer;
use crate::worker::thread::{Phase, Thread};
use crate::worker::worker_pool::{self, FINISH, Halt, PoolSettings, Step, WorkerLink, WorkerPool};
use crate::{ConnectPace, ConnectPlan, Failure, Mark, Observer};

const READY: Step = 1;
const GO: Step = 2;
/// Time allowed for the workers to start.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// Number of jitter steps in the retry delay, so that clients do not all retry at once.
const SPREAD: u32 = 16;
/// Time allowed for all clients to disconnect.
const DISCONNECT_WITHIN: Duration = Duration::from_secs(30);
/// Time allowed for removing the sessions of clients that did not connect.
const REMOVE_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn run(
    plan: &ConnectPlan,
    names: Arc<Names>,
    setting: PoolSettings,
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<Details, Failure> {
    let threads = setting.threads;
    let is_tls = names.target.is_tls();
    let prepares = plan.steps.resume || names.target.resumes();
    let outages = Arc::new(Mutex::new(Outages::new(plan.clients)));
    let shared = (plan.clone(), Arc::clone(&outages));
    let mut pool = worker_pool::start(setting, move |thread, link| {
        let (plan, outages) = shared.clone();
        work(plan, Arc::clone(&names), outages, thread, link)
    })?;
    let storm = storm(plan, prepares, &mut pool, observer).await;
    let totals = pool.totals();
    let not_back = outages.lock().away() as u64;
    let all_back_ns = outages.lock().summary().longest_ns;
    let parts = pool.finish(DISCONNECT_WITHIN).await;
    let details = pool.details();
    report(plan, is_tls, parts, &details.reasons, outcome);
    outcome.add(FigureKey::Lost, totals.lost as f64);
    if plan.retry.is_some() && totals.lost > 0 {
        outcome.add(FigureKey::NotBack, not_back as f64);
        outcome.fault_if(not_back, "clients not back at the end of --hold");
        if let Some(ns) = all_back_ns {
            outcome.add(FigureKey::AllBackS, seconds(ns));
        }
    }
    conclude(
        &mut pool,
        threads,
        matches!(plan.pace, ConnectPace::Rate(_)),
        outcome,
    );
    match storm {
        Ok(seen) => seen?,
        Err(Halt::TooLong) => outcome.faults.push("connecting took too long".into()),
        Err(Halt::Failed | Halt::Interrupted) => {}
    }
    Ok(details)
}

async fn storm(
    plan: &ConnectPlan,
    prepares: bool,
    pool: &mut WorkerPool<WorkerResult>,
    observer: &mut dyn Observer,
) -> Result<Result<(), Failure>, Halt> {
    pool.show_phase("preparing");
    pool.all_done(READY, if prepares { SETUP_WITHIN } else { READY_WITHIN })
        .await?;
    if let Err(failure) = observer.at(Mark::Ready) {
        return Ok(Err(failure));
    }
    pool.show_phase("connecting");
    pool.begin();
    if let Err(failure) = observer.at(Mark::Begin) {
        return Ok(Err(failure));
    }
    pool.order(GO);
    pool.all_done(GO, SETUP_WITHIN.max(expected(plan) * 2))
        .await?;
    pool.end();
    if let Err(failure) = observer
        .at(Mark::End)
        .and_then(|()| observer.at(Mark::Connected))
    {
        return Ok(Err(failure));
    }
    pool.show_phase("holding");
    // Stop early if no client has connected, or every connection is lost for good.
    pool.run_until(plan.hold, |totals| {
        totals.connected == 0 || (plan.retry.is_none() && totals.lost >= totals.connected)
    })
    .await?;
    Ok(observer.at(Mark::Held))
}

fn spread(number: usize) -> u32 {
    u32::try_from(number % SPREAD as usize).unwrap_or(0)
}

/// The expected time to connect all clients at a fixed rate. Zero for other paces.
fn expected(plan: &ConnectPlan) -> Duration {
    match plan.pace {
        ConnectPace::Rate(rate) => {
            Duration::from_millis(whole(plan.clients as f64 / rate * 1000.0))
        }
        ConnectPace::Handshakes(_) | ConnectPace::Burst => Duration::ZERO,
    }
}

fn report(
    plan: &ConnectPlan,
    is_tls: bool,
    parts: Vec<WorkerResult>,
    reasons: &Reasons,
    outcome: &mut Outcome,
) {
    let rate_refusals = parts.iter().map(|part| part.rate_refusals).sum();
    outcome.fault_if(
        parts.iter().map(|part| part.sessions_lost).sum(),
        "persistent sessions lost",
    );
    let handshakes: Vec<Handshake> = parts.into_iter().flat_map(|part| part.handshakes).collect();
    let count = |is_counted: fn(&Handshake) -> bool| {
        handshakes
            .iter()
            .filter(|handshake| is_counted(handshake))
            .count() as u64
    };
    let times = |end_ns: fn(&Handshake) -> u64| {
        let mut latency = Latency::new();
        handshakes.iter().for_each(|handshake| {
            latency.record(end_ns(handshake).saturating_sub(handshake.began_ns))
        });
        latency.times()
    };
    let first_ns = handshakes
        .iter()
        .map(|handshake| handshake.began_ns)
        .min()
        .unwrap_or(0);
    let last_ns = handshakes
        .iter()
        .map(|handshake| handshake.ended_ns)
        .max()
        .unwrap_or(0);
    let elapsed = seconds(last_ns.saturating_sub(first_ns));
    outcome.add(
        FigureKey::ConnectsPerS,
        if elapsed > 0.0 {
            handshakes.len() as f64 / elapsed
        } else {
            0.0
        },
    );
    outcome.add(FigureKey::Connected, handshakes.len() as f64);
    outcome.add(
        FigureKey::NotConnected,
        plan.clients.saturating_sub(handshakes.len()) as f64,
    );
    let mut failed_attempts = 0;
    for (kind, reason, count) in reasons.iter() {
        match kind {
            FailureKind::FailedAttempt => failed_attempts += count,
            FailureKind::NotConnected => outcome.faults.push(format!("{count} clients: {reason}")),
            FailureKind::LostConnection if plan.retry.is_none() => outcome
                .faults
                .push(format!("{count} clients: lost: {reason}")),
            FailureKind::LostConnection | FailureKind::RefusedMessage => {}
        }
    }
    if plan.retry.is_some() {
        outcome.add(FigureKey::TurnedAway, failed_attempts as f64);
    }
    if is_tls {
        outcome.add(
            FigureKey::Resumed,
            count(|handshake| handshake.tls_resumed) as f64,
        );
    }
    if plan.session_expiry_s > 0 {
        outcome.add(
            FigureKey::SessionsResumed,
            count(|handshake| handshake.session_present) as f64,
        );
    }
    if plan.steps.resume {
        outcome.fault_if(
            count(|handshake| !handshake.session_present),
            "sessions were not resumed: they expired or were lost",
        );
    }
    outcome.add(FigureKey::ElapsedS, elapsed);
    outcome.add_times(TimesKey::Connect, times(|handshake| handshake.connack_ns));
    if plan.steps.subscribe {
        outcome.add_times(TimesKey::Subscribe, times(|handshake| handshake.ended_ns));
    }
    let mut connacks_ns: Vec<u64> = handshakes
        .iter()
        .map(|handshake| handshake.connack_ns.saturating_sub(first_ns))
        .collect();
    connacks_ns.sort_unstable();
    outcome
        .notes
        .extend(rate_limit::bottleneck(rate_refusals, &connacks_ns));
}

/// A successful connect. Its times are those of the run's clock.
struct Handshake {
    /// The start of the client's first attempt.
    began_ns: u64,
    connack_ns: u64,
    /// The time of the SUBACK, if the client subscribes, or else of the CONNACK.
    ended_ns: u64,
    tls_resumed: bool,
    session_present: bool,
}

/// One worker's results.
#[derive(Default)]
struct WorkerResult {
    handshakes: Vec<Handshake>,
    /// Connection attempts that the server refused because of its rate limit, retried or not.
    rate_refusals: u64,
    /// Reconnects of held clients that found no session.
    sessions_lost: u64,
}

/// One thread's clients.
struct Clients {
    plan: ConnectPlan,
    names: Arc<Names>,
    outages: Arc<Mutex<Outages>>,
    thread: Rc<Thread>,
    numbers: RefCell<Box<dyn Iterator<Item = usize>>>,
    held: RefCell<Vec<JoinHandle<()>>>,
    outstanding: Cell<usize>,
    /// The clients whose session must be removed at the end, and that have no task in `held` to do
    /// it.
    offline: RefCell<HashSet<usize>>,
    result: RefCell<WorkerResult>,
}

async fn work(
    plan: ConnectPlan,
    names: Arc<Names>,
    outages: Arc<Mutex<Outages>>,
    thread: Rc<Thread>,
    mut link: WorkerLink,
) -> Result<WorkerResult, Failure> {
    let numbers: Box<dyn Iterator<Item = usize>> = Box::new(client_numbers(&thread, plan.clients));
    let group = Rc::new(Clients {
        plan,
        names,
        outages,
        thread: Rc::clone(&thread),
        numbers: RefCell::new(numbers),
        held: RefCell::default(),
        outstanding: Cell::new(0),
        offline: RefCell::default(),
        result: RefCell::default(),
    });
    let mut end = link.clone();
    let ran = tokio::select! {
        ran = Rc::clone(&group).run(&mut link) => ran,
        _ = end.wait(FINISH) => Ok(()),
    };
    thread.enter(Phase::Finishing);
    join_all(group.held.take(), DISCONNECT_WITHIN).await;
    _ = tokio::time::timeout(REMOVE_WITHIN, group.remove_offline_sessions()).await;
    ran.map(|()| group.result.take())
}

impl Clients {
    async fn run(self: Rc<Self>, link: &mut WorkerLink) -> Result<(), Failure> {
        if self.plan.steps.resume {
            self.create_sessions().await.map_err(|failure| {
                Failure::Protocol(format!("cannot create the sessions: {failure}"))
            })?;
        }
        if self.names.target.resumes() {
            self.fetch_tickets().await;
        }
        link.done(READY).await;
        if link.wait(GO).await {
            if let Some(tls) = &self.names.target.tls {
                tls.offer_rotated_tickets();
            }
            self.thread.enter(Phase::Publishing);
            self.connect_all().await?;
            link.done(GO).await;
            link.wait(FINISH).await;
        }
        Ok(())
    }

    /// Connects and disconnects each client once, without measuring it.
    async fn create_sessions(&self) -> Result<(), Failure> {
        let create = |number: usize| async move {
            let attempts = self.names.balancer.begin_at(number);
            let (opened, _) = self.open(number, attempts, 0, false).await?;
            opened.client.disconnect().await
        };
        let sessions = stream::iter(client_numbers(&self.thread, self.plan.clients)).map(create);
        sessions
            .buffer_unordered(self.names.handshakes_of(&self.thread))
            .try_collect()
            .await
    }

    fn removes_sessions(&self) -> bool {
        self.plan.session_expiry_s > 0 && !self.plan.keep
    }

    fn connect_packet(&self, role: &str, number: usize, session: &Session) -> Box<Connect> {
        let target = &self.names.target;
        let mut connect = connect_packet(target, &self.names.client(role, number), session);
        if let Some((name, password)) = target.logins.get(number) {
            connect.username = Some(name.as_str().into());
            connect.password = Some(password.clone().into());
        }
        connect
    }

    async fn remove_session(&self, number: usize, server: usize) {
        let connect = || self.connect_packet("", number, &Session::CLEAN);
        end_session(&self.thread, &self.names, server, connect).await;
    }

    async fn remove_offline_sessions(&self) {
        let remove = |number: usize| self.remove_session(number, number);
        stream::iter(self.offline.take())
            .for_each_concurrent(self.names.handshakes_of(&self.thread), remove)
            .await;
    }

    /// Connects each client once to get a TLS ticket. It uses different client ids, so that no
    /// persistent session is discarded. It stops at the first failure, which the measured run then
    /// reports; `resumed` shows how many clients had a ticket.
    async fn fetch_tickets(&self) {
        // With rotating tickets, a client needs one of the previous server.
        let offset = if self.plan.steps.tls_other_server {
            self.names.target.servers.len() - 1
        } else {
            0
        };
        let visit = |number: usize| async move {
            let connect = || self.connect_packet("before-", number, &Session::CLEAN);
            self.names
                .open_any(&self.thread.counters, number + offset, connect)
                .await?
                .client
                .disconnect()
                .await
        };
        let visits = stream::iter(client_numbers(&self.thread, self.plan.clients)).map(visit);
        let _: Result<(), Failure> = visits
            .buffer_unordered(self.names.handshakes_of(&self.thread))
            .try_collect()
            .await;
    }

    async fn connect_all(self: Rc<Self>) -> Result<(), Failure> {
        let at_once = match self.plan.pace {
            ConnectPace::Rate(rate) => return self.connect_at(rate).await,
            ConnectPace::Handshakes(all) => {
                share(all, self.thread.threads, self.thread.index).max(1)
            }
            ConnectPace::Burst => self.plan.clients,
        };
        let workers = at_once.min(share(
            self.plan.clients,
            self.thread.threads,
            self.thread.index,
        ));
        let tasks: Vec<_> = (0..workers)
            .map(|_| spawn_local(Rc::clone(&self).connect_in_turn()))
            .collect();
        for task in tasks {
            _ = task.await;
        }
        Ok(())
    }

    async fn connect_in_turn(self: Rc<Self>) {
        while let Some(number) = self.next_number() {
            let began_ns = self.thread.clock.now_ns();
            Rc::clone(&self).connect(number, began_ns).await;
        }
    }

    fn next_number(&self) -> Option<usize> {
        if self.thread.is_finishing() {
            None
        } else {
            self.numbers.borrow_mut().next()
        }
    }

    /// The open loop. Latency counts from each client's scheduled connect time.
    async fn connect_at(self: Rc<Self>, per_second: f64) -> Result<(), Failure> {
        let timer = PreciseTimer::new()?;
        let start_ns = self.thread.clock.now_ns();
        while let Some(number) = self.next_number() {
            let due_ns = start_ns + whole(number as f64 / per_second * 1e9);
            let now = self.thread.clock.now_ns();
            if due_ns > now {
                timer.sleep(due_ns - now).await;
            }
            self.thread
                .counters
                .times
                .lock()
                .lag
                .record(self.thread.clock.now_ns().saturating_sub(due_ns));
            self.outstanding.set(self.outstanding.get() + 1);
            let group = Rc::clone(&self);
            spawn_local(async move {
                Rc::clone(&group).connect(number, due_ns).await;
                group.outstanding.set(group.outstanding.get() - 1);
            });
            tokio::task::yield_now().await;
        }
        // Each attempt has its own timeout.
        while self.outstanding.get() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    async fn connect(self: Rc<Self>, number: usize, began_ns: u64) {
        let counters = &self.thread.counters;
        let attempts = self.names.balancer.begin_at(number);
        match self.open(number, attempts, began_ns, true).await {
            Ok((opened, handshake)) => {
                add(&counters.connected, 1);
                counters
                    .times
                    .lock()
                    .latency
                    .record(handshake.ended_ns.saturating_sub(began_ns));
                self.result.borrow_mut().handshakes.push(handshake);
                self.offline.borrow_mut().remove(&number);
                let held = spawn_local(Rc::clone(&self).hold(number, opened));
                self.held.borrow_mut().push(held);
            }
            Err(failure) => {
                add(&counters.failed, 1);
                counters.add_reason(FailureKind::NotConnected, &failure);
            }
        }
    }

    /// Connects a client. After a failure it tries another server: each of them once, or for ever if
    /// the plan allows retries. Those end if no client has connected within the connect timeout.
    async fn open(
        &self,
        number: usize,
        mut attempts: Attempts<'_>,
        began_ns: u64,
        is_measured: bool,
    ) -> Result<(Opened, Handshake), Failure> {
        let first_attempt = *self.names.first_attempt.get_or_init(Instant::now);
        loop {
            let server = attempts.server;
            let failure = match self.attempt(number, server, began_ns).await {
                Ok((client, handshake)) => {
                    self.names.has_begun.store(true, Ordering::Relaxed);
                    self.names.has_connected.store(true, Ordering::Relaxed);
                    return Ok((Opened { client, server }, handshake));
                }
                Err(failure) => failure,
            };
            if is_measured && rate_limit::is_refusal(&failure) {
                self.result.borrow_mut().rate_refusals += 1;
            }
            let may_go_on = self.plan.retry.is_some() || attempts.has_untried();
            if !may_go_on || !failure.is_transient() || self.thread.is_finishing() {
                return Err(failure);
            }
            // Otherwise a storm with a wrong address would retry for minutes without a word.
            if self.plan.retry.is_some() && !self.names.has_begun.swap(true, Ordering::Relaxed) {
                progress::warn(&format!("{failure}; retrying"));
            }
            if is_measured {
                self.thread
                    .counters
                    .add_reason(FailureKind::FailedAttempt, &failure);
            }
            // Each server gets one attempt, because only the first may be down.
            let may_give_up = !attempts.has_untried();
            // A slow node can miss the timeout of every first attempt, so it gets a second one.
            let timeouts = 1 + u32::from(matches!(failure, Failure::Timeout { .. }));
            let deadline = first_attempt + self.names.target.connect_timeout * timeouts;
            tokio::select! {
                biased;
                () = self.nobody_connects(deadline), if may_give_up => return Err(failure),
                () = self.pause(number) => attempts.change_server(),
            }
        }
    }

    /// Resolves at `deadline`, unless a client has connected by then.
    async fn nobody_connects(&self, deadline: Instant) {
        sleep_until(deadline).await;
        if self.names.has_connected.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    }

    async fn pause(&self, number: usize) {
        if let Some(pause) = self.plan.retry {
            tokio::time::sleep(pause + pause * spread(number) / (2 * SPREAD)).await;
        }
    }

    async fn attempt(
        &self,
        number: usize,
        server: usize,
        began_ns: u64,
    ) -> Result<(Client, Handshake), Failure> {
        let session = match self.plan.session_expiry_s {
            0 => Session::CLEAN,
            expiry_s => Session::kept(expiry_s),
        };
        let target = &self.names.target;
        let connect = self.connect_packet("", number, &session);
        let mut client =
            Client::open_within(target.connect_timeout, target, server, connect).await?;
        let connack_ns = self.thread.clock.now_ns();
        let mut handshake = Handshake {
            began_ns,
            connack_ns,
            ended_ns: connack_ns,
            tls_resumed: client.is_resumed(),
            session_present: client.session_present,
        };
        if self.removes_sessions() {
            self.offline.borrow_mut().insert(number);
        }
        if self.plan.steps.subscribe {
            client
                .subscribe_discarding(&topic(&self.names.topics, number), QoS::AtLeastOnce)
                .await?;
            handshake.ended_ns = self.thread.clock.now_ns();
        }
        Ok((client, handshake))
    }

    /// Keeps the client connected until the thread finishes.
    async fn hold(self: Rc<Self>, number: usize, mut opened: Opened) {
        let Self { thread, names, .. } = &*self;
        let control = thread.new_control();
        let removes = self.removes_sessions();
        let (connection, server) = loop {
            let Opened { client, server } = opened;
            let counted = thread
                .counters
                .count_open(server % names.target.servers.len());
            let failure = match drive(
                Connection::from(client),
                &RefCell::new(Idle),
                &control,
                thread,
            )
            .await
            {
                Ok(connection) => break (connection, server),
                Err(failure) => failure,
            };
            drop(counted);
            add(&thread.counters.lost, 1);
            thread
                .counters
                .add_reason(FailureKind::LostConnection, &failure);
            if removes {
                self.offline.borrow_mut().insert(number);
            }
            // Boxed, so that the task of an idle client stays small.
            let Some(reopened) = Box::pin(self.reconnect(number, server)).await else {
                return;
            };
            opened = reopened;
            control.reset();
        };
        add(&thread.counters.disconnected, 1);
        _ = connection
            .into_client()
            .disconnect_with(removes.then_some(0))
            .await;
        if removes && !names.target.version.is_v5() {
            self.remove_session(number, server).await;
        }
    }

    /// Connects a held client that has lost `server` again, if the plan allows retries.
    async fn reconnect(&self, number: usize, server: usize) -> Option<Opened> {
        self.plan.retry?;
        let counters = &self.thread.counters;
        let lost_ns = self.thread.clock.now_ns();
        self.outages.lock().lost(number, lost_ns, lost_ns);
        self.pause(number).await;
        let mut attempts = self.names.balancer.begin_at(server);
        attempts.change_server();
        let (opened, handshake) = self
            .open(number, attempts, lost_ns, true)
            .await
            .inspect_err(|failure| counters.add_reason(FailureKind::FailedAttempt, failure))
            .ok()?;
        add(&counters.connected, 1);
        self.outages.lock().back(number, handshake.ended_ns);
        self.offline.borrow_mut().remove(&number);
        self.result.borrow_mut().sessions_lost +=
            u64::from(self.plan.session_expiry_s > 0 && !handshake.session_present);
        Some(opened)
    }
}
