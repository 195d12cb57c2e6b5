//! The `offline` scene: messages are queued for offline sessions, which then reconnect and receive
//! them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::spawn_local;

use super::verdict::{Records, Rules};
use super::{
    ClientState, Identity, Names, SESSION_S, SETUP_WITHIN, client_numbers, conclude, forget,
    join_all, serve, stream_of,
};
use crate::measure::counters::add;
use crate::measure::stamp::{Template, topic};
use crate::measure::units::seconds;
use crate::measure::verifier::OrderedVerifier;
use crate::net::client::Session;
use crate::report::file::Details;
use crate::report::{FigureKey, Outcome, TimesKey};
use crate::traffic::numbering::{Numbering, share};
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::{Subscriber, Verifier};
use crate::worker::thread::{Phase, Thread};
use crate::worker::worker_pool::{self, FINISH, Halt, PoolSettings, Step, WorkerLink, WorkerPool};
use crate::{Failure, Mark, Observer, OfflinePlan};

const READY: Step = 1;
const FILL: Step = 2;
const GO_OFFLINE: Step = 3;
const RECONNECT: Step = 4;
/// Time allowed for all clients to disconnect.
const DISCONNECT_WITHIN: Duration = Duration::from_secs(30);

struct Job {
    plan: OfflinePlan,
    names: Arc<Names>,
}

pub(super) async fn run(
    plan: &OfflinePlan,
    names: Arc<Names>,
    setting: PoolSettings,
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<Details, Failure> {
    let threads = setting.threads;
    let job = Arc::new(Job {
        plan: plan.clone(),
        names,
    });
    let mut pool = worker_pool::start(setting, move |thread, link| {
        work(Arc::clone(&job), thread, link)
    })?;
    let mut rates = Rates::default();
    let result = measure(plan, &mut pool, observer, &mut rates).await;
    let parts: Vec<Records> = pool.finish(DISCONNECT_WITHIN).await;
    let totals = pool.totals();
    outcome.add(FigureKey::FillPerS, rates.fill);
    outcome.add(FigureKey::DrainPerS, rates.drain);
    outcome.add(FigureKey::Sent, totals.sent as f64);
    outcome.add(FigureKey::Acknowledged, totals.acked as f64);
    outcome.add(FigureKey::Refused, totals.refused as f64);
    outcome.add(FigureKey::Received, totals.received as f64);
    let rules = Rules {
        qos: plan.qos,
        ordered: true,
    };
    let verdict = Records::verify(parts);
    verdict.report(outcome);
    // Messages are only missing if the sessions got as far as reconnecting.
    if pool.failures.is_empty() && rates.reconnected {
        verdict.add_faults(rules, outcome);
    }
    outcome.add_times(TimesKey::Acknowledged, pool.times.acknowledged.times());
    conclude(&mut pool, threads, false, outcome);
    match result {
        Ok(Err(failure)) => return Err(failure),
        Err(Halt::TooLong) => outcome.faults.push("the scenario timed out".into()),
        Ok(Ok(())) | Err(Halt::Failed | Halt::Interrupted) => {}
    }
    Ok(pool.details())
}

#[derive(Default)]
struct Rates {
    fill: f64,
    drain: f64,
    reconnected: bool,
}

async fn measure(
    plan: &OfflinePlan,
    pool: &mut WorkerPool<Records>,
    observer: &mut dyn Observer,
    rates: &mut Rates,
) -> Result<Result<(), Failure>, Halt> {
    let total = (plan.sessions * plan.messages) as u64;
    pool.show_phase("creating sessions");
    pool.all_done(READY, SETUP_WITHIN).await?;
    if let Err(failure) = observer.at(Mark::Ready) {
        return Ok(Err(failure));
    }
    pool.show_phase("queueing");
    pool.begin();
    let began_ns = pool.clock.now_ns();
    if let Err(failure) = observer.at(Mark::Begin) {
        return Ok(Err(failure));
    }
    pool.order(FILL);
    pool.until(plan.drain, |totals| totals.acked + totals.refused >= total)
        .await?;
    pool.end();
    let totals = pool.totals();
    rates.fill = per_second(totals.acked, began_ns, totals.last_acked_ns);
    let seen = observer.at(Mark::End);
    pool.order(GO_OFFLINE);
    pool.all_done(GO_OFFLINE, DISCONNECT_WITHIN).await?;
    if let Err(failure) = seen.and_then(|()| observer.at(Mark::Filled)) {
        return Ok(Err(failure));
    }
    pool.show_phase("draining");
    rates.reconnected = true;
    let began = pool.reading();
    let began_ns = began.at_ns;
    pool.order(RECONNECT);
    let acked = totals.acked;
    // A timeout is not an error here: the verdict counts missing messages.
    let drained = pool
        .until(plan.drain, |totals| totals.received >= acked)
        .await;
    let totals = pool.totals();
    pool.note_interval(began);
    rates.drain = per_second(totals.received, began_ns, totals.last_received_ns);
    if drained == Err(Halt::Failed) || drained == Err(Halt::Interrupted) {
        drained?;
    }
    Ok(observer.at(Mark::Drained))
}

pub(super) fn per_second(count: u64, began_ns: u64, ended_ns: u64) -> f64 {
    let elapsed = seconds(ended_ns.saturating_sub(began_ns));
    if elapsed > 0.0 {
        count as f64 / elapsed
    } else {
        0.0
    }
}

async fn work(job: Arc<Job>, thread: Rc<Thread>, mut link: WorkerLink) -> Result<Records, Failure> {
    let mut end = link.clone();
    let mut records = Records::default();
    let mut sessions = Vec::new();
    let result = tokio::select! {
        result = job.run(&thread, &mut link, &mut records, &mut sessions) => result,
        _ = end.wait(FINISH) => Ok(()),
    };
    thread.enter(Phase::Finishing);
    let (tasks, machines): (Vec<_>, Vec<_>) = sessions.into_iter().unzip();
    let reconnected = !machines.is_empty();
    join_all(tasks, DISCONNECT_WITHIN).await;
    for machine in &machines {
        records.add_subscriber(&mut machine.borrow_mut(), false);
    }
    if !reconnected {
        job.forget_all(&thread).await;
    }
    result.map(|()| records)
}

type Reconnected = (tokio::task::JoinHandle<()>, Rc<RefCell<Subscriber>>);

impl Job {
    async fn run(
        &self,
        thread: &Rc<Thread>,
        link: &mut WorkerLink,
        records: &mut Records,
        sessions: &mut Vec<Reconnected>,
    ) -> Result<(), Failure> {
        let Self { plan, names } = self;
        self.make_sessions(thread).await?;
        let clients = names
            .open_all(
                thread,
                client_numbers(thread, plan.publishers),
                &Session::CLEAN,
                plan.qos,
                |number| self.identify_publisher(number),
            )
            .await?;
        link.done(READY).await;
        let mut tasks = Vec::new();
        let mut publishers = Vec::new();
        for (number, opened) in clients {
            let mut publisher = self.publisher(number, thread);
            publisher.narrow(opened.client.receive_maximum);
            let control = Arc::clone(&publisher.control);
            let machine = Rc::new(RefCell::new(publisher));
            publishers.push(Rc::clone(&machine));
            let identity = self.identify_publisher(number);
            let session = Session::CLEAN;
            let state = ClientState {
                identity,
                qos: plan.qos,
                session,
                machine,
                control,
                reconnect_times: None,
            };
            tasks.push(spawn_local(serve(
                Rc::clone(thread),
                link.clone(),
                Arc::clone(names),
                state,
                opened,
            )));
        }
        if link.wait(FILL).await {
            thread.enter(Phase::Publishing);
        }
        let goes_on = link.wait(GO_OFFLINE).await;
        for task in tasks {
            // All messages are acknowledged, so aborting loses nothing.
            task.abort();
            add(&thread.counters.disconnected, 1);
        }
        publishers
            .iter()
            .for_each(|publisher| records.add_publisher(&publisher.borrow()));
        if !goes_on {
            return Ok(());
        }
        link.done(GO_OFFLINE).await;
        if link.wait(RECONNECT).await {
            self.reconnect(thread, link, sessions).await?;
            link.wait(FINISH).await;
        }
        Ok(())
    }

    async fn make_sessions(&self, thread: &Thread) -> Result<(), Failure> {
        let Self { plan, names } = self;
        let make = |number: usize| async move {
            let Identity { server, id, filter } = self.identify_session(number);
            let session = Session {
                clean_start: true,
                ..self.session()
            };
            let mut client = names
                .open(&thread.counters, server, &id, &session)
                .await?
                .client;
            client
                .subscribe(filter.as_deref().unwrap_or_default(), plan.qos)
                .await?;
            client.disconnect_with(None).await
        };
        stream::iter(client_numbers(thread, plan.sessions))
            .map(make)
            .buffer_unordered(names.handshakes_of(thread))
            .try_collect()
            .await
    }

    async fn reconnect(
        &self,
        thread: &Rc<Thread>,
        link: &WorkerLink,
        sessions: &mut Vec<Reconnected>,
    ) -> Result<(), Failure> {
        let Self { plan, names } = self;
        let open = |number: usize| async move {
            let Identity { server, id, .. } = self.identify_session(number);
            Ok::<_, Failure>((
                number,
                names
                    .open(&thread.counters, server, &id, &self.session())
                    .await?,
            ))
        };
        let mut opening = stream::iter(client_numbers(thread, plan.sessions))
            .map(open)
            .buffer_unordered(names.handshakes_of(thread));
        while let Some((number, opened)) = opening.try_next().await? {
            add(&thread.counters.connected, 1);
            let verification = Verifier::Ordered {
                first: stream_of(number),
                verifiers: vec![OrderedVerifier::default()],
            };
            let mut subscriber =
                Subscriber::new(verification, plan.payload_bytes, names.target.version);
            subscriber.sessions_lost = u64::from(!opened.client.session_present);
            let machine = Rc::new(RefCell::new(subscriber));
            let state = ClientState {
                identity: self.identify_session(number),
                qos: plan.qos,
                session: self.session(),
                machine: Rc::clone(&machine),
                control: thread.new_control(),
                reconnect_times: None,
            };
            // Start receiving at once, without waiting for the other sessions to reconnect.
            sessions.push((
                spawn_local(serve(
                    Rc::clone(thread),
                    link.clone(),
                    Arc::clone(names),
                    state,
                    opened,
                )),
                machine,
            ));
        }
        Ok(())
    }

    /// Removes the sessions if the scene ended before they reconnected.
    async fn forget_all(&self, thread: &Thread) {
        let forgetting = stream::iter(client_numbers(thread, self.plan.sessions))
            .for_each_concurrent(self.names.handshakes_of(thread), |number| async move {
                let Identity { server, id, .. } = self.identify_session(number);
                forget(thread, &self.names, server, &id).await;
            });
        _ = tokio::time::timeout(DISCONNECT_WITHIN, forgetting).await;
    }

    fn session(&self) -> Session {
        Session {
            receive_maximum: self.plan.receive_maximum,
            ..Session::kept(SESSION_S)
        }
    }

    fn identify_session(&self, number: usize) -> Identity {
        Identity {
            server: number,
            id: self.names.client("away-", number),
            filter: Some(topic(&self.names.topics, number)),
        }
    }

    fn identify_publisher(&self, number: usize) -> Identity {
        Identity {
            server: number,
            id: self.names.client("pub-", number),
            filter: None,
        }
    }

    /// Creates a publisher that sends round-robin to its share of the sessions.
    fn publisher(&self, number: usize, thread: &Thread) -> Publisher {
        let Self { plan, names } = self;
        let count = share(plan.sessions, plan.publishers, number);
        let numbering = Numbering::RoundRobin {
            first: stream_of(number),
            step: stream_of(plan.publishers),
            count: stream_of(count),
        };
        let template = Template::new(
            names.target.version,
            plan.qos,
            false,
            &names.topics,
            plan.payload_bytes,
            thread.run,
        );
        let mut publisher = Publisher::new(
            plan.qos,
            numbering,
            template,
            plan.in_flight,
            thread.new_control(),
        );
        publisher.limit = (count * plan.messages) as u64;
        publisher
    }
}
