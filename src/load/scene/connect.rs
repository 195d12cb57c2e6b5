//! The `connect` scene: clients connect in a closed loop, at a fixed rate or all at once, and stay
//! connected.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::{JoinHandle, spawn_local};

use super::{Names, SETUP_WITHIN, client_numbers, conclude, forget, join_all, rate_limit};
use crate::measure::counters::add;
use crate::measure::latency::Latency;
use crate::measure::units::{seconds, whole};
use crate::net::client::{Client, Session};
use crate::net::connection::Connection;
use crate::report::Outcome;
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
/// Maximum distinct failure reasons to report.
const REASONS_MAX: usize = 20;
/// Number of jitter steps in the retry delay, so that clients do not all retry at once.
const SPREAD: u32 = 16;
/// Time allowed for all clients to disconnect.
const DISCONNECT_WITHIN: Duration = Duration::from_secs(30);

pub(super) async fn run(
    plan: &ConnectPlan,
    names: Arc<Names>,
    setting: PoolSettings,
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<(), Failure> {
    let threads = setting.threads;
    let (report_resumed, before) = (names.target.is_tls(), names.target.resumes());
    let shared = plan.clone();
    let mut pool = worker_pool::start(setting, move |thread, link| work(shared.clone(), Arc::clone(&names), thread, link))?;
    let storm = storm(plan, before, &mut pool, observer).await;
    let totals = pool.totals();
    let parts = pool.finish(DISCONNECT_WITHIN).await;
    report(plan, report_resumed, parts, outcome);
    outcome.add("lost", "connections lost while held", "", totals.lost as f64);
    conclude(&mut pool, threads, matches!(plan.pace, ConnectPace::Rate(_)), outcome);
    match storm {
        Ok(seen) => return seen,
        Err(Halt::TooLong) => outcome.faults.push("connecting took too long".into()),
        Err(Halt::Failed | Halt::Interrupted) => {}
    }
    Ok(())
}

async fn storm(
    plan: &ConnectPlan,
    before: bool,
    pool: &mut WorkerPool<WorkerResult>,
    observer: &mut dyn Observer,
) -> Result<Result<(), Failure>, Halt> {
    pool.all_done(READY, if before { SETUP_WITHIN } else { READY_WITHIN }).await?;
    if let Err(failure) = observer.at(Mark::Ready) {
        return Ok(Err(failure));
    }
    pool.show_phase("connecting");
    pool.begin();
    if let Err(failure) = observer.at(Mark::Begin) {
        return Ok(Err(failure));
    }
    pool.order(GO);
    pool.all_done(GO, SETUP_WITHIN.max(expected(plan) * 2)).await?;
    pool.end();
    if let Err(failure) = observer.at(Mark::End).and_then(|()| observer.at(Mark::Connected)) {
        return Ok(Err(failure));
    }
    pool.show_phase("holding");
    // Stop early if every connection is lost.
    pool.run_until(plan.hold, |totals| totals.connected > 0 && totals.lost >= totals.connected).await?;
    Ok(observer.at(Mark::Held))
}

fn spread(number: usize) -> u32 {
    u32::try_from(number % SPREAD as usize).unwrap_or(0)
}

/// The expected time to connect all clients at a fixed rate. Zero for other paces.
fn expected(plan: &ConnectPlan) -> Duration {
    match plan.pace {
        ConnectPace::Rate(rate) => Duration::from_millis(whole(plan.clients as f64 / rate * 1000.0)),
        ConnectPace::Handshakes(_) | ConnectPace::Burst => Duration::ZERO,
    }
}

fn report(plan: &ConnectPlan, report_resumed: bool, parts: Vec<WorkerResult>, outcome: &mut Outcome) {
    let mut latency = Latency::new();
    let mut reasons: BTreeMap<String, u64> = BTreeMap::new();
    let (mut first_ns, mut last_ns, mut failed_attempts, mut resumed) = (u64::MAX, 0, 0, 0);
    let mut connacks_ns = Vec::new();
    let mut rate_refusals = 0;
    for part in parts {
        rate_refusals += part.rate_refusals;
        failed_attempts += part.failed_attempts;
        resumed += part.resumed;
        for (began_ns, took_ns) in part.handshakes {
            latency.record(took_ns);
            first_ns = first_ns.min(began_ns);
            last_ns = last_ns.max(began_ns + took_ns);
            connacks_ns.push(began_ns + took_ns);
        }
        part.reasons.into_iter().for_each(|(reason, count)| *reasons.entry(reason).or_default() += count);
    }
    let times = latency.times();
    let elapsed = seconds(last_ns.saturating_sub(first_ns));
    let rate = if elapsed > 0.0 { times.count as f64 / elapsed } else { 0.0 };
    outcome.add("connects_per_s", "connects", "per second", rate);
    outcome.add("connected", "clients connected", "", times.count as f64);
    outcome.add(
        "not_connected",
        "clients not connected",
        "",
        plan.clients.saturating_sub(usize::try_from(times.count).unwrap_or(0)) as f64,
    );
    if plan.retry.is_some() {
        outcome.add("turned_away", "failed attempts", "", failed_attempts as f64);
    }
    if report_resumed {
        outcome.add("resumed", "clients whose TLS session was resumed", "", resumed as f64);
    }
    outcome.add("elapsed_s", "from the first SYN to the last CONNACK", "s", elapsed);
    outcome.times.push(("connect", "SYN to CONNACK", times));
    let mut since_first_ns: Vec<u64> = connacks_ns.into_iter().map(|at_ns| at_ns.saturating_sub(first_ns)).collect();
    since_first_ns.sort_unstable();
    outcome.notes.extend(rate_limit::bottleneck(rate_refusals, &since_first_ns));
    outcome.faults.extend(reasons.into_iter().map(|(reason, count)| format!("{count} clients: {reason}")));
}

/// One worker's results.
struct WorkerResult {
    /// Start time and duration of each handshake, in nanoseconds.
    handshakes: Vec<(u64, u64)>,
    failed_attempts: u64,
    rate_refusals: u64,
    /// Clients that connected with a resumed TLS session.
    resumed: u64,
    /// Counts of the reasons for failed and lost connections.
    reasons: BTreeMap<String, u64>,
}

/// One thread's clients.
struct Clients {
    plan: ConnectPlan,
    names: Arc<Names>,
    thread: Rc<Thread>,
    numbers: RefCell<Box<dyn Iterator<Item = usize>>>,
    handshakes: RefCell<Vec<(u64, u64)>>,
    reasons: RefCell<BTreeMap<String, u64>>,
    held: RefCell<Vec<JoinHandle<()>>>,
    outstanding: Cell<usize>,
    /// Connection attempts that failed and were retried.
    failed_attempts: Cell<u64>,
    /// Connection attempts that the server refused because of its rate limit, retried or not.
    rate_refusals: Cell<u64>,
    resumed: Cell<u64>,
}

async fn work(plan: ConnectPlan, names: Arc<Names>, thread: Rc<Thread>, mut link: WorkerLink) -> Result<WorkerResult, Failure> {
    let numbers: Box<dyn Iterator<Item = usize>> = Box::new(client_numbers(&thread, plan.clients));
    let group = Rc::new(Clients {
        plan,
        names,
        thread: Rc::clone(&thread),
        numbers: RefCell::new(numbers),
        handshakes: RefCell::default(),
        reasons: RefCell::default(),
        held: RefCell::default(),
        outstanding: Cell::new(0),
        failed_attempts: Cell::new(0),
        rate_refusals: Cell::new(0),
        resumed: Cell::new(0),
    });
    if group.names.target.resumes() {
        group.fetch_tickets().await;
    }
    link.done(READY).await;
    if link.wait(GO).await {
        thread.enter(Phase::Publishing);
        let mut end = link.clone();
        tokio::select! {
            connected = Rc::clone(&group).connect_all() => {
                connected?;
                link.done(GO).await;
                link.wait(FINISH).await;
            }
            _ = end.wait(FINISH) => {}
        }
    }
    thread.enter(Phase::Finishing);
    join_all(group.held.take(), DISCONNECT_WITHIN).await;
    Ok(WorkerResult {
        handshakes: group.handshakes.take(),
        failed_attempts: group.failed_attempts.get(),
        rate_refusals: group.rate_refusals.get(),
        resumed: group.resumed.get(),
        reasons: group.reasons.take(),
    })
}

impl Clients {
    /// Connects each client once to get a TLS ticket. It uses different client ids, so that no
    /// persistent session is discarded. It stops at the first failure, which the measured run then
    /// reports; `resumed` shows how many clients had a ticket.
    async fn fetch_tickets(&self) {
        let visit = |number: usize| async move {
            let id = self.names.client("before-", number);
            Client::open(&self.names.target, number, &id, &Session::CLEAN).await?.disconnect().await
        };
        let visits = stream::iter(client_numbers(&self.thread, self.plan.clients)).map(visit);
        let _: Result<(), Failure> = visits.buffer_unordered(self.names.handshakes_of(&self.thread)).try_collect().await;
    }

    async fn connect_all(self: Rc<Self>) -> Result<(), Failure> {
        let at_once = match self.plan.pace {
            ConnectPace::Rate(rate) => return self.connect_at(rate).await,
            ConnectPace::Handshakes(all) => share(all, self.thread.threads, self.thread.index).max(1),
            ConnectPace::Burst => self.plan.clients,
        };
        let workers = at_once.min(share(self.plan.clients, self.thread.threads, self.thread.index));
        let tasks: Vec<_> = (0..workers).map(|_| spawn_local(Rc::clone(&self).connect_in_turn())).collect();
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
        if self.thread.is_finishing() { None } else { self.numbers.borrow_mut().next() }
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
            self.thread.counters.times.lock().lag.record(self.thread.clock.now_ns().saturating_sub(due_ns));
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
        let id = self.names.client("", number);
        let session = match self.plan.session_expiry_s {
            0 => Session::CLEAN,
            expiry_s => Session::kept(expiry_s),
        };
        let opened = loop {
            let attempt = Client::open(&self.names.target, number, &id, &session).await;
            if attempt.as_ref().is_err_and(rate_limit::is_refusal) {
                self.rate_refusals.set(self.rate_refusals.get() + 1);
            }
            match (attempt, self.plan.retry) {
                (Err(failure), Some(pause)) if failure.is_transient() && !self.thread.is_finishing() => {
                    self.failed_attempts.set(self.failed_attempts.get() + 1);
                    tokio::time::sleep(pause + pause * spread(number) / (2 * SPREAD)).await;
                }
                (opened, _) => break opened,
            }
        };
        match opened {
            Ok(client) => {
                let took_ns = self.thread.clock.now_ns().saturating_sub(began_ns);
                add(&self.thread.counters.connected, 1);
                self.resumed.set(self.resumed.get() + u64::from(client.is_resumed()));
                self.thread.counters.times.lock().latency.record(took_ns);
                self.handshakes.borrow_mut().push((began_ns, took_ns));
                let held = spawn_local(Rc::clone(&self).hold(number, id, client));
                self.held.borrow_mut().push(held);
            }
            Err(failure) => {
                add(&self.thread.counters.failed, 1);
                self.note(&failure.to_string());
            }
        }
    }

    /// Keeps the connection open until the thread finishes.
    async fn hold(self: Rc<Self>, number: usize, id: String, client: Client) {
        let control = self.thread.new_control();
        let kept = self.plan.session_expiry_s > 0 && !self.plan.keep;
        match drive(Connection::from(client), &RefCell::new(Idle), &control, &self.thread).await {
            Ok(connection) => {
                add(&self.thread.counters.disconnected, 1);
                _ = connection.into_client().disconnect_with(kept.then_some(0)).await;
                if kept && !self.names.target.version.is_v5() {
                    forget(&self.names, number, &id).await;
                }
            }
            Err(failure) => {
                add(&self.thread.counters.lost, 1);
                self.note(&format!("lost: {failure}"));
            }
        }
    }

    fn note(&self, reason: &str) {
        let mut reasons = self.reasons.borrow_mut();
        let reason = if reasons.len() < REASONS_MAX || reasons.contains_key(reason) { reason } else { "other reasons" };
        *reasons.entry(reason.to_owned()).or_default() += 1;
    }
}
