//! The `retained` scene: publishes retained messages, then delivers them to new subscribers.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_local;

use super::offline::per_second;
use super::verdict::{Records, Rules};
use super::{
    ClientState, Identity, Names, SETUP_WITHIN, client_numbers, conclude, join_all, serve,
};
use crate::measure::counters::add;
use crate::measure::stamp::Template;
use crate::measure::verifier::UnorderedVerifier;
use crate::mqtt::QoS;
use crate::mqtt::packet::RetainHandling;
use crate::net::client::Session;
use crate::report::file::Details;
use crate::report::{FigureKey, Outcome, TimesKey};
use crate::traffic::numbering::{Numbering, share};
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::{Subscriber, Verifier};
use crate::worker::thread::{Phase, Thread};
use crate::worker::worker_pool::{self, FINISH, Halt, PoolSettings, Step, WorkerLink, WorkerPool};
use crate::{Failure, Mark, Observer, RetainedPlan};

const READY: Step = 1;
const FILL: Step = 2;
const SUBSCRIBE: Step = 3;
const CLEAN: Step = 4;
/// Time allowed for all clients to disconnect.
const DISCONNECT_WITHIN: Duration = Duration::from_secs(15);
/// QoS 1, so that the PUBACK confirms that the message is stored.
const FILL_QOS: QoS = QoS::AtLeastOnce;

struct Job {
    plan: RetainedPlan,
    names: Arc<Names>,
}

pub(super) async fn run(
    plan: &RetainedPlan,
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
    pool.end();
    let totals = pool.totals();
    if !plan.keep && totals.sent > 0 && pool.failures.is_empty() {
        pool.show_phase("cleaning up");
        pool.begin_cleanup();
        pool.order(CLEAN);
        // Ctrl-C also interrupts the cleanup.
        let cleaned = pool
            .until(plan.drain, |now| {
                now.acked + now.refused >= totals.acked + totals.refused + plan.messages as u64
            })
            .await;
        if cleaned.is_err() {
            outcome
                .notes
                .push("not all retained messages could be removed".into());
        }
    }
    let parts: Vec<Records> = pool.finish(DISCONNECT_WITHIN).await;
    outcome.add(FigureKey::FillPerS, rates.fill);
    outcome.add(FigureKey::ReceivedPerS, rates.read);
    outcome.add(FigureKey::Retained, rates.filled as f64);
    outcome.add(FigureKey::Refused, totals.refused as f64);
    outcome.add(FigureKey::Received, totals.received as f64);
    let rules = Rules {
        qos: plan.qos,
        ordered: false,
    };
    let verdict = Records::verify(parts);
    verdict.report(outcome);
    if pool.failures.is_empty() && rates.subscribed {
        verdict.add_retained_faults(rules, outcome);
        // A stored retained message must arrive even on a QoS 0 subscription.
        if plan.qos == QoS::AtMostOnce {
            outcome.fault_if(verdict.lost, "retained messages lost");
        }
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
    filled: u64,
    read: f64,
    subscribed: bool,
}

async fn measure(
    plan: &RetainedPlan,
    pool: &mut WorkerPool<Records>,
    observer: &mut dyn Observer,
    rates: &mut Rates,
) -> Result<Result<(), Failure>, Halt> {
    pool.show_phase("connecting");
    pool.all_done(READY, SETUP_WITHIN).await?;
    if let Err(failure) = observer.at(Mark::Ready) {
        return Ok(Err(failure));
    }
    pool.show_phase("publishing retained messages");
    let began = pool.reading();
    let began_ns = began.at_ns;
    pool.order(FILL);
    let messages = plan.messages as u64;
    pool.until(plan.drain, |totals| {
        totals.acked + totals.refused >= messages
    })
    .await?;
    let filled = pool.totals();
    rates.fill = per_second(filled.acked, began_ns, filled.last_acked_ns);
    rates.filled = filled.acked;
    pool.note_interval(began);
    if let Err(failure) = observer.at(Mark::Filled) {
        return Ok(Err(failure));
    }
    pool.show_phase("subscribing");
    pool.begin();
    let began_ns = pool.clock.now_ns();
    if let Err(failure) = observer.at(Mark::Begin) {
        return Ok(Err(failure));
    }
    pool.order(SUBSCRIBE);
    rates.subscribed = true;
    let wanted = filled.acked * plan.subscribers as u64;
    let read = pool
        .until(plan.drain, |totals| totals.received >= wanted)
        .await;
    pool.end();
    let totals = pool.totals();
    rates.read = per_second(totals.received, began_ns, totals.last_received_ns);
    if read == Err(Halt::Failed) || read == Err(Halt::Interrupted) {
        read?;
    }
    Ok(observer.at(Mark::End))
}

async fn work(job: Arc<Job>, thread: Rc<Thread>, mut link: WorkerLink) -> Result<Records, Failure> {
    let mut end = link.clone();
    let mut stage = Stage::default();
    let result = tokio::select! {
        result = job.run(&thread, &mut link, &mut stage) => result,
        _ = end.wait(FINISH) => Ok(()),
    };
    thread.enter(Phase::Finishing);
    stage.tasks.append(&mut stage.readers);
    join_all(stage.tasks, DISCONNECT_WITHIN).await;
    let mut records = Records::default();
    stage
        .publishers
        .iter()
        .for_each(|publisher| records.add_publisher(&publisher.borrow()));
    stage
        .subscribers
        .iter()
        .for_each(|subscriber| records.add_subscriber(&mut subscriber.borrow_mut(), false));
    result.map(|()| records)
}

/// One worker's tasks and clients.
#[derive(Default)]
struct Stage {
    tasks: Vec<tokio::task::JoinHandle<()>>,
    readers: Vec<tokio::task::JoinHandle<()>>,
    publishers: Vec<Rc<RefCell<Publisher>>>,
    subscribers: Vec<Rc<RefCell<Subscriber>>>,
}

impl Job {
    async fn run(
        &self,
        thread: &Rc<Thread>,
        link: &mut WorkerLink,
        stage: &mut Stage,
    ) -> Result<(), Failure> {
        let Self { plan, names } = self;
        let mut readers = names
            .open_all(
                thread,
                client_numbers(thread, plan.subscribers),
                &self.reader_session(),
                plan.qos,
                |number| self.identify("sub-", number),
            )
            .await?;
        let publishers = self
            .publish(thread, link, stage, "pub-", plan.payload_bytes)
            .await?;
        stage.publishers.extend(publishers);
        link.done(READY).await;
        if link.wait(FILL).await {
            thread.enter(Phase::Publishing);
        }
        // An interrupt may skip this step.
        if link.wait(SUBSCRIBE).await {
            for (_, opened) in &mut readers {
                opened
                    .client
                    .send_subscribe(&self.filter(), plan.qos, RetainHandling::Send)
                    .await?;
            }
        }
        for (number, opened) in readers {
            let arrivals = Rc::new(RefCell::new(vec![
                UnorderedVerifier::default();
                plan.publishers
            ]));
            let subscriber = Subscriber::new(
                Verifier::Any { first: 0, arrivals },
                plan.payload_bytes,
                names.target.version,
            );
            let machine = Rc::new(RefCell::new(subscriber));
            stage.subscribers.push(Rc::clone(&machine));
            let identity = self.identify("sub-", number);
            let session = self.reader_session();
            let state = ClientState {
                identity,
                qos: plan.qos,
                session,
                machine,
                control: thread.new_control(),
                reconnect_times: None,
            };
            stage.readers.push(spawn_local(serve(
                Rc::clone(thread),
                link.clone(),
                Arc::clone(names),
                state,
                opened,
            )));
        }
        if link.wait(CLEAN).await {
            // The subscribers would otherwise receive the empty messages that delete the retained
            // ones.
            for reader in stage.readers.drain(..) {
                reader.abort();
                add(&thread.counters.disconnected, 1);
            }
            self.publish(thread, link, stage, "clean-", 0).await?;
            link.wait(FINISH).await;
        }
        Ok(())
    }

    /// Connects this thread's publishers, which publish once to each topic when publishing starts.
    /// An empty payload deletes the retained message.
    async fn publish(
        &self,
        thread: &Rc<Thread>,
        link: &WorkerLink,
        stage: &mut Stage,
        role: &str,
        payload_bytes: usize,
    ) -> Result<Vec<Rc<RefCell<Publisher>>>, Failure> {
        let Self { plan, names } = self;
        let clients = names
            .open_all(
                thread,
                client_numbers(thread, plan.publishers),
                &Session::CLEAN,
                FILL_QOS,
                |number| self.identify(role, number),
            )
            .await?;
        let mut publishers = Vec::new();
        for (number, opened) in clients {
            let template = Template::new(
                names.target.version,
                FILL_QOS,
                true,
                &names.topics,
                payload_bytes,
                thread.run,
            );
            let stream = u32::try_from(number).unwrap_or(u32::MAX);
            let step = u32::try_from(plan.publishers).unwrap_or(u32::MAX);
            let numbering = Numbering::Topics {
                stream,
                first: stream,
                step,
            };
            let mut publisher = Publisher::new(
                FILL_QOS,
                numbering,
                template,
                plan.in_flight,
                thread.new_control(),
            );
            publisher.limit = share(plan.messages, plan.publishers, number) as u64;
            publisher.narrow(opened.client.receive_maximum);
            let control = Arc::clone(&publisher.control);
            let machine = Rc::new(RefCell::new(publisher));
            publishers.push(Rc::clone(&machine));
            let identity = self.identify(role, number);
            let session = Session::CLEAN;
            let state = ClientState {
                identity,
                qos: FILL_QOS,
                session,
                machine,
                control,
                reconnect_times: None,
            };
            stage.tasks.push(spawn_local(serve(
                Rc::clone(thread),
                link.clone(),
                Arc::clone(names),
                state,
                opened,
            )));
        }
        Ok(publishers)
    }

    fn identify(&self, role: &str, number: usize) -> Identity {
        Identity {
            server: number,
            id: self.names.client(role, number),
            filter: None,
        }
    }

    fn reader_session(&self) -> Session {
        Session {
            receive_maximum: self.plan.receive_maximum,
            ..Session::CLEAN
        }
    }

    fn filter(&self) -> String {
        self.plan
            .filter
            .clone()
            .unwrap_or_else(|| format!("{}/#", self.names.topics))
    }
}
