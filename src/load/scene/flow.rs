//! The scenes that publish for a fixed time: `pubsub`, `fanout`, `fanin`, `shared`, `failover`, and
//! KubeMQ's `queue`, `store` and `rpc`.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_local;

use super::rpc::Requester;
use super::verdict::{Records, Rules};
use super::{
    ClientState, Identity, Names, Opened, SETUP_WITHIN, client_numbers, conclude, join_all,
    report_lost_connections, serve, start_publishing,
};
use crate::measure::latency::Latency;
use crate::measure::service_gap::ServiceGap;
use crate::measure::stamp::{Template, topic};
use crate::measure::units::{nanos, seconds};
use crate::measure::verifier::{OrderedVerifier, UnorderedVerifier};
use crate::mqtt::QoS;
use crate::mqtt::packet::PublishProperties;
use crate::net::client::Session;
use crate::report::file::Details;
use crate::report::{FigureKey, Outcome, TimesKey};
use crate::traffic::numbering::Numbering;
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::{Subscriber, Verifier};
use crate::worker::control::Control;
use crate::worker::pace::Schedule;
use crate::worker::thread::{Phase, Thread};
use crate::worker::worker_pool::{
    self, FINISH, Halt, PoolSettings, Step, WorkerLink, WorkerPool, enter_at,
};
use crate::{Failure, FlowPlan, Mark, Observer, PatternScene, Shape};

const READY: Step = 1;
const GO: Step = 2;
const STOP: Step = 3;
/// Time allowed for all clients to disconnect.
const DISCONNECT_WITHIN: Duration = Duration::from_secs(15);
/// Name of the shared subscription.
const GROUP: &str = "bench";

/// State shared by all workers.
struct Job {
    plan: FlowPlan,
    pattern: Option<PatternScene>,
    names: Arc<Names>,
    /// The controls of all publishers.
    controls: Arc<[Arc<Control>]>,
}

pub(super) async fn run(
    plan: &FlowPlan,
    pattern: Option<&PatternScene>,
    names: Arc<Names>,
    setting: PoolSettings,
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<Details, Failure> {
    let threads = setting.threads;
    let controls = (0..plan.shape.publishers())
        .map(|_| Arc::new(Control::default()))
        .collect();
    let job = Arc::new(Job {
        plan: plan.clone(),
        pattern: pattern.cloned(),
        names,
        controls,
    });
    let rules = Rules {
        qos: plan.qos,
        ordered: !matches!(plan.shape, Shape::Shared { .. }) && !job.is_rpc(),
    };
    let mut pool = worker_pool::start(setting, move |thread, link| {
        work(Arc::clone(&job), thread, link)
    })?;
    let result = measure(plan, &mut pool, observer).await;
    pool.end();
    pool.order(STOP);
    let mut drain_began_ns = None;
    if pool.begin.is_some() && pool.failures.is_empty() {
        pool.show_phase("draining");
        // A worker may send messages until it reports this step.
        _ = pool.all_done(STOP, DISCONNECT_WITHIN).await;
        let copies = plan.shape.copies() as u64;
        // A timeout is not an error here: the verdict counts missing messages.
        let drained = pool
            .until(plan.drain, |totals| {
                totals.outstanding() == 0 && totals.received >= totals.acked * copies
            })
            .await;
        drain_began_ns = (drained != Err(Halt::Interrupted))
            .then(|| pool.clock.now_ns().saturating_sub(nanos(plan.drain)));
    }
    let parts: Vec<WorkerResult> = pool.finish(DISCONNECT_WITHIN).await;
    report(plan, rules, &pool, parts, drain_began_ns, outcome);
    conclude(&mut pool, threads, plan.rate.is_some(), outcome);
    match result {
        Ok(Err(failure)) => return Err(failure),
        Err(Halt::TooLong) => outcome
            .faults
            .push("connecting and subscribing took too long".into()),
        Ok(Ok(())) | Err(Halt::Failed | Halt::Interrupted) => {}
    }
    Ok(pool.details())
}

async fn measure(
    plan: &FlowPlan,
    pool: &mut WorkerPool<WorkerResult>,
    observer: &mut dyn Observer,
) -> Result<Result<(), Failure>, Halt> {
    pool.show_phase("connecting");
    pool.all_done(READY, SETUP_WITHIN).await?;
    if let Err(failure) = observer.at(Mark::Ready) {
        return Ok(Err(failure));
    }
    pool.show_phase("warming up");
    pool.order(GO);
    pool.run_for(plan.warm_up).await?;
    pool.show_phase("measuring");
    pool.begin();
    let seen = observer.at(Mark::Begin);
    let ran = if seen.is_ok() {
        pool.run_for(plan.duration).await
    } else {
        Ok(())
    };
    pool.end();
    let seen = seen.and(observer.at(Mark::End));
    ran.map(|()| seen)
}

/// One worker's results.
#[derive(Default)]
struct WorkerResult {
    records: Records,
    publishers: Vec<ServiceGap>,
    subscribers: Vec<ServiceGap>,
    reconnect_times: Latency,
}

fn report(
    plan: &FlowPlan,
    rules: Rules,
    pool: &WorkerPool<WorkerResult>,
    parts: Vec<WorkerResult>,
    drain_began_ns: Option<u64>,
    outcome: &mut Outcome,
) {
    let totals = pool.totals();
    let mut publishers = Latency::new();
    let mut subscribers = Latency::new();
    let mut reconnect_times = Latency::new();
    let window = pool.begin.as_ref().zip(pool.end.as_ref());
    if let Some((begin, end)) = window {
        let elapsed = seconds(end.at_ns.saturating_sub(begin.at_ns)).max(1e-9);
        let rate = |after: u64, before: u64| after.saturating_sub(before) as f64 / elapsed;
        outcome.add(
            FigureKey::ReceivedPerS,
            rate(end.totals.received, begin.totals.received),
        );
        outcome.add(
            FigureKey::SentPerS,
            rate(end.totals.sent, begin.totals.sent),
        );
        outcome.add(FigureKey::MeasuredS, elapsed);
        outcome.add(
            FigureKey::MeasuredMessages,
            end.totals.received.saturating_sub(begin.totals.received) as f64,
        );
    }
    outcome.add(FigureKey::Sent, totals.sent as f64);
    if plan.qos != QoS::AtMostOnce {
        outcome.add(FigureKey::Acknowledged, totals.acked as f64);
        outcome.add(FigureKey::Refused, totals.refused as f64);
    }
    outcome.add(FigureKey::Received, totals.received as f64);
    let mut records = Vec::new();
    let mut longest_gap = None;
    for part in parts {
        records.push(part.records);
        if let Some((begin, end)) = window {
            let longest = |service_gap: &ServiceGap| service_gap.longest(begin.at_ns, end.at_ns);
            part.publishers
                .iter()
                .for_each(|service_gap| publishers.record(longest(service_gap).length_ns));
            part.subscribers
                .iter()
                .for_each(|service_gap| subscribers.record(longest(service_gap).length_ns));
            longest_gap = longest_gap.max(part.subscribers.iter().map(longest).max());
        }
        reconnect_times.add(part.reconnect_times);
    }
    let verdict = Records::verify_drained(records, drain_began_ns);
    verdict.report(outcome);
    if pool.failures.is_empty() {
        verdict.add_faults(rules, outcome);
    }
    outcome.add_times(TimesKey::Latency, pool.times.latency.times());
    if plan.qos != QoS::AtMostOnce {
        outcome.add_times(TimesKey::Acknowledged, pool.times.acknowledged.times());
    }
    if plan.failover {
        report_lost_connections(totals.lost, outcome);
        if let Some(gap) = longest_gap {
            outcome.add(FigureKey::GapStartS, seconds(gap.start_ns));
        }
        if let Some(rate) = plan.rate {
            let spacing_ms = 1000.0 * plan.shape.publishers() as f64 / rate;
            outcome.add(FigureKey::MessageSpacingMs, spacing_ms);
        }
        outcome.add_times(TimesKey::Reconnect, reconnect_times.times());
        if plan.qos != QoS::AtMostOnce {
            outcome.add_times(TimesKey::PublisherGap, publishers.times());
        }
        outcome.add_times(TimesKey::SubscriberGap, subscribers.times());
    }
}

async fn work(
    job: Arc<Job>,
    thread: Rc<Thread>,
    mut link: WorkerLink,
) -> Result<WorkerResult, Failure> {
    let mut end = link.clone();
    let group = tokio::select! {
        group = Clients::gather(&job, &thread) => group?,
        _ = end.wait(FINISH) => return Ok(WorkerResult::default()),
    };
    let reconnect_times = Rc::new(RefCell::new(Latency::new()));
    let mut tasks = Vec::new();
    let mut publishers = Vec::new();
    let mut subscribers = Vec::new();
    for (number, opened) in group.subscribers {
        let machine = Rc::new(RefCell::new(job.subscriber(number, &group.together)));
        let control = thread.new_control();
        let state = ClientState {
            identity: job.identify_subscriber(number),
            qos: job.plan.qos,
            session: job.session(),
            machine: Rc::clone(&machine),
            control,
            reconnect_times: job.plan.failover.then(|| Rc::clone(&reconnect_times)),
        };
        subscribers.push(machine);
        tasks.push(spawn_local(serve(
            Rc::clone(&thread),
            link.clone(),
            Arc::clone(&job.names),
            state,
            opened,
        )));
    }
    for (number, opened) in group.publishers {
        let Some(control) = job.controls.get(number) else {
            continue;
        };
        thread.adopt(control);
        let mut publisher = job.publisher(number, control, thread.run);
        publisher.narrow(opened.client.receive_maximum);
        let machine = Rc::new(RefCell::new(publisher));
        publishers.push(Rc::clone(&machine));
        let thread = Rc::clone(&thread);
        let link = link.clone();
        let names = Arc::clone(&job.names);
        tasks.push(if job.is_rpc() {
            let subscriber = Rc::new(RefCell::new(job.subscriber(number, &group.together)));
            subscribers.push(Rc::clone(&subscriber));
            let machine = Rc::new(RefCell::new(Requester {
                publisher: machine,
                subscriber,
            }));
            spawn_local(serve(
                thread,
                link,
                names,
                job.publisher_state(number, machine, control, &reconnect_times),
                opened,
            ))
        } else {
            spawn_local(serve(
                thread,
                link,
                names,
                job.publisher_state(number, machine, control, &reconnect_times),
                opened,
            ))
        });
    }
    link.done(READY).await;
    if link.wait(GO).await {
        start_publishing(&thread, &link, &publishers);
        enter_at(&thread, &mut link, STOP, Phase::Stopping).await;
        link.done(STOP).await;
        link.wait(FINISH).await;
    }
    thread.enter(Phase::Finishing);
    join_all(tasks, DISCONNECT_WITHIN).await;
    let mut part = WorkerResult {
        reconnect_times: reconnect_times.replace(Latency::new()),
        ..WorkerResult::default()
    };
    for publisher in publishers {
        let publisher = publisher.borrow();
        part.records.add_publisher(&publisher);
        part.publishers.push(publisher.service_gap);
    }
    for subscriber in subscribers {
        let mut subscriber = subscriber.borrow_mut();
        part.records.add_subscriber(&mut subscriber, !job.is_rpc());
        part.subscribers.push(subscriber.service_gap);
    }
    Ok(part)
}

/// One thread's clients, connected and subscribed.
struct Clients {
    subscribers: Vec<(usize, Opened)>,
    publishers: Vec<(usize, Opened)>,
    /// Messages received by this thread's members of the shared subscription.
    together: Rc<RefCell<Vec<UnorderedVerifier>>>,
}

impl Clients {
    async fn gather(job: &Job, thread: &Thread) -> Result<Self, Failure> {
        let Job { plan, names, .. } = job;
        let session = job.session();
        // A requester receives on its own connection.
        let subscribers = if job.is_rpc() {
            0
        } else {
            plan.shape.subscribers()
        };
        let subscribers = names
            .open_all(
                thread,
                client_numbers(thread, subscribers),
                &session,
                plan.qos,
                |number| job.identify_subscriber(number),
            )
            .await?;
        let publishers = names
            .open_all(
                thread,
                client_numbers(thread, plan.shape.publishers()),
                &session,
                plan.qos,
                |number| job.identify_publisher(number),
            )
            .await?;
        let together = match plan.shape {
            Shape::Shared { publishers, .. } => vec![UnorderedVerifier::default(); publishers],
            _ => Vec::new(),
        };
        Ok(Self {
            subscribers,
            publishers,
            together: Rc::new(RefCell::new(together)),
        })
    }
}

impl Job {
    fn is_rpc(&self) -> bool {
        matches!(self.pattern, Some(PatternScene::Rpc { .. }))
    }

    /// The number of the topic that a publisher or a queue's consumer uses.
    fn topic_of(&self, number: usize) -> usize {
        match self.pattern {
            Some(PatternScene::Queue { queues, .. }) => number % queues,
            Some(PatternScene::Rpc { .. }) => 0,
            _ => number,
        }
    }

    fn publisher_state<M>(
        &self,
        number: usize,
        machine: Rc<RefCell<M>>,
        control: &Arc<Control>,
        reconnect_times: &Rc<RefCell<Latency>>,
    ) -> ClientState<M> {
        ClientState {
            identity: self.identify_publisher(number),
            qos: self.plan.qos,
            session: Session {
                receive_maximum: None,
                ..self.session()
            },
            machine,
            control: Arc::clone(control),
            reconnect_times: self.plan.failover.then(|| Rc::clone(reconnect_times)),
        }
    }

    fn session(&self) -> Session {
        let receive_maximum = self.plan.receive_maximum;
        match self.plan.session_expiry_s {
            0 => Session {
                receive_maximum,
                ..Session::CLEAN
            },
            expiry_s => Session {
                receive_maximum,
                ..Session::kept(expiry_s)
            },
        }
    }

    /// With several servers, a publisher and its subscriber connect to different ones.
    fn identify_publisher(&self, number: usize) -> Identity {
        let id = self.names.client("pub-", number);
        Identity {
            server: number,
            filter: self.is_rpc().then(|| format!("$reply/{id}/responses")),
            id,
        }
    }

    fn identify_subscriber(&self, number: usize) -> Identity {
        let prefix = &self.names.topics;
        let filter = match self.plan.shape {
            Shape::Pairs { .. } => topic(prefix, number),
            Shape::FanOut { .. } | Shape::FanIn { .. } => format!("{prefix}/+"),
            Shape::Shared { .. } if self.pattern.is_some() => {
                format!("$share/{GROUP}/{}", topic(prefix, self.topic_of(number)))
            }
            Shape::Shared { .. } => format!("$share/{GROUP}/{prefix}/+"),
        };
        Identity {
            server: number + 1,
            id: self.names.client("sub-", number),
            filter: Some(filter),
        }
    }

    fn publisher(&self, number: usize, control: &Arc<Control>, run: u32) -> Publisher {
        let Self { plan, names, .. } = self;
        let response_topic = self.identify_publisher(number).filter.map(Into::into);
        let properties = PublishProperties {
            response_topic,
            ..PublishProperties::default()
        };
        let template = Template::with_properties(
            names.target.version,
            (plan.qos, false),
            &names.topics,
            properties,
            plan.payload_bytes,
            run,
        );
        let [stream, topic] =
            [number, self.topic_of(number)].map(|number| u32::try_from(number).unwrap_or(u32::MAX));
        let numbering = Numbering::One { stream, topic };
        let mut publisher = Publisher::new(
            plan.qos,
            numbering,
            template,
            plan.in_flight,
            Arc::clone(control),
        );
        publisher.copies = plan.shape.copies() as u64;
        publisher.until_received = plan.waits_for_receipts();
        publisher.schedule = plan
            .rate
            .map(|rate| Schedule::new(rate, plan.shape.publishers()));
        publisher
    }

    fn subscriber(
        &self,
        number: usize,
        together: &Rc<RefCell<Vec<UnorderedVerifier>>>,
    ) -> Subscriber {
        let Self {
            plan,
            names,
            controls,
            ..
        } = self;
        let verification = match plan.shape {
            Shape::Pairs { .. } if self.is_rpc() => Verifier::Any {
                first: u32::try_from(number).unwrap_or(u32::MAX),
                arrivals: Rc::new(RefCell::new(vec![UnorderedVerifier::default()])),
            },
            Shape::Pairs { .. } => Verifier::Ordered {
                first: u32::try_from(number).unwrap_or(u32::MAX),
                verifiers: vec![OrderedVerifier::default()],
            },
            Shape::FanOut { publishers, .. } | Shape::FanIn { publishers, .. } => {
                Verifier::Ordered {
                    first: 0,
                    verifiers: vec![OrderedVerifier::default(); publishers],
                }
            }
            Shape::Shared { .. } => Verifier::Any {
                first: 0,
                arrivals: Rc::clone(together),
            },
        };
        let mut subscriber =
            Subscriber::new(verification, plan.payload_bytes, names.target.version);
        if plan.waits_for_receipts() {
            subscriber.waiting = Some((0, Arc::clone(controls)));
        }
        subscriber
    }
}
