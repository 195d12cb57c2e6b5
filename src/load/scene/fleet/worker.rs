//! One thread's part of the fleet. It creates and connects the clients, and collects their records.

use std::cell::{Cell, RefCell};
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::task::{JoinHandle, spawn_local};

use super::client::{FleetClient, Role};
use super::roles::{Backend, DEVICE, Dashboard, Device, Duplex, Watcher};
use super::{CONNECT_DEVICES, CONNECT_READERS, DISCONNECT_WITHIN, Fleet, GO, STOP};
use crate::measure::counters::add;
use crate::measure::latency::Latency;
use crate::measure::stamp::{Template, topic};
use crate::measure::units::nanos;
use crate::measure::verifier::{OrderedVerifier, UnorderedVerifier};
use crate::mqtt::QoS;
use crate::scene::verdict::Records;
use crate::scene::{
    ClientState, Identity, SESSION_S, client_numbers, forget, join_all, serve, start_publishing,
    stream_of,
};
use crate::traffic::numbering::{Numbering, share};
use crate::traffic::publisher::Publisher;
use crate::traffic::subscriber::{Subscriber, Verifier};
use crate::worker::control::Control;
use crate::worker::drive::Machine;
use crate::worker::pace::Schedule;
use crate::worker::thread::{Phase, Thread};
use crate::worker::worker_pool::{FINISH, WorkerLink};
use crate::{Failure, Session};

/// Maximum unacknowledged messages of a device and of a backend.
const READINGS_IN_FLIGHT: u16 = 16;
const COMMANDS_IN_FLIGHT: u16 = 1000;
/// How long an aborted run waits for the devices that are connecting.
const HANDSHAKES_WITHIN: Duration = Duration::from_secs(5);
/// Interval at which a dashboard checks whether it is time to subscribe.
const DASHBOARD_POLL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct WorkerResult {
    pub(super) readings: Records,
    pub(super) commands: Records,
    pub(super) reconnect_times: Latency,
    /// The devices that have an unacknowledged reading, and when the oldest was due.
    pub(super) unanswered: Vec<(usize, u64)>,
}

struct Worker {
    fleet: Arc<Fleet>,
    thread: Rc<Thread>,
    link: WorkerLink,
    /// With their numbers.
    devices: RefCell<Vec<(usize, Duplex)>>,
    backends: RefCell<Vec<Duplex>>,
    tasks: RefCell<Vec<JoinHandle<()>>>,
    reconnect_times: Rc<RefCell<Latency>>,
    /// Devices are being connected, and further ones may begin.
    is_connecting: Cell<bool>,
}

pub(super) async fn work(
    fleet: Arc<Fleet>,
    thread: Rc<Thread>,
    mut link: WorkerLink,
) -> Result<WorkerResult, Failure> {
    let worker = Worker {
        fleet,
        thread,
        link: link.clone(),
        devices: RefCell::default(),
        backends: RefCell::default(),
        tasks: RefCell::default(),
        reconnect_times: Rc::default(),
        is_connecting: Cell::new(false),
    };
    let mut run = Box::pin(worker.run());
    let ran = tokio::select! {
        ran = &mut run => ran,
        _ = link.wait(FINISH) => Ok(()),
    };
    if worker.is_connecting.replace(false) {
        _ = tokio::time::timeout(HANDSHAKES_WITHIN, &mut run).await;
    }
    drop(run);
    worker.thread.enter(Phase::Finishing);
    join_all(worker.tasks.take(), DISCONNECT_WITHIN).await;
    ran.map(|()| worker.result())
}

impl Worker {
    async fn run(&self) -> Result<(), Failure> {
        let Self { fleet, thread, .. } = self;
        let mut link = self.link.clone();
        // On one thread, the members of a group recognise each other's duplicates at once. The
        // count of received messages then shows when all have arrived.
        if thread.index == 0 {
            self.start_backends().await.map_err(name_user_option)?;
            self.start_watcher().await;
        }
        for number in client_numbers(thread, fleet.plan.dashboards) {
            self.start_dashboard(number)
                .await
                .map_err(name_user_option)?;
        }
        link.done(CONNECT_READERS).await;
        if !link.wait(CONNECT_DEVICES).await {
            return Ok(());
        }
        self.start_devices().await?;
        link.done(CONNECT_DEVICES).await;
        if !link.wait(GO).await {
            return Ok(());
        }
        let publisher = |client: &Duplex| Rc::clone(&client.publisher);
        let readings = Vec::from_iter(self.devices.borrow().iter().map(|(_, it)| publisher(it)));
        let commands = Vec::from_iter(self.backends.borrow().iter().map(publisher));
        start_publishing(thread, &link, &readings);
        start_publishing(thread, &link, &commands);
        link.wait(STOP).await;
        // Leaving out the backlog of a slow or absent client would hide the worst latencies.
        let length_ns = thread.clock.end().saturating_sub(thread.clock.begin_ns());
        let [readings, commands] = [readings, commands].map(|publishers| {
            publishers
                .iter()
                .map(|publisher| publisher.borrow_mut().end_schedule(length_ns))
                .sum::<u64>()
        });
        let copies = if fleet.plan.shared {
            1
        } else {
            fleet.plan.backends
        };
        add(&fleet.deliveries, readings * copies as u64 + commands);
        link.done(STOP).await;
        link.wait(FINISH).await;
        Ok(())
    }

    /// A handshake that has begun is completed after a failure too. Otherwise the cleanup would miss
    /// its session and its Will.
    async fn start_devices(&self) -> Result<(), Failure> {
        let has_failed = Cell::new(false);
        self.is_connecting.set(true);
        let result = stream::iter(client_numbers(&self.thread, self.fleet.plan.devices))
            .take_while(|_| ready(self.is_connecting.get() && !has_failed.get()))
            .map(|number| self.start_device(number))
            .buffer_unordered(self.fleet.names.handshakes_of(&self.thread))
            .inspect(|started| has_failed.set(has_failed.get() || started.is_err()))
            .fold(Ok(()), |all: Result<(), Failure>, started| {
                ready(all.and(started))
            })
            .await;
        self.is_connecting.set(false);
        result
    }

    async fn start_device(&self, number: usize) -> Result<(), Failure> {
        let Fleet { plan, names, .. } = &*self.fleet;
        let stream = stream_of(number);
        let numbering = Numbering::One {
            stream,
            topic: stream,
        };
        let mut publisher = self.publisher("readings", numbering, READINGS_IN_FLIGHT);
        publisher.schedule = Some(Schedule::new(plan.rate, plan.devices));
        let control = Arc::clone(&publisher.control);
        let verifiers = vec![OrderedVerifier::default()];
        let duplex = self.duplex(
            publisher,
            Verifier::Ordered {
                first: stream,
                verifiers,
            },
        );
        self.devices.borrow_mut().push((number, duplex.clone()));
        let identity = Identity {
            server: number,
            id: names.client(DEVICE, number),
            filter: Some(topic(&self.fleet.topics("commands"), number)),
        };
        let mut started = self
            .start(self.state(number, identity, Device::new(number, duplex), control))
            .await;
        if let Err(Failure::Refused { reason, .. }) = &mut started
            && let Some((user, _)) = plan.logins.get(number)
        {
            *reason = format!("{reason}; check the login of {user:?}");
        }
        started
    }

    async fn start_backends(&self) -> Result<(), Failure> {
        let Fleet { plan, names, .. } = &*self.fleet;
        let readings = self.fleet.topics("readings/+");
        let group = plan.shared.then(|| {
            Rc::new(RefCell::new(vec![
                UnorderedVerifier::default();
                plan.devices
            ]))
        });
        for number in 0..plan.backends {
            let numbering = Numbering::RoundRobin {
                first: stream_of(number),
                step: stream_of(plan.backends),
                count: stream_of(share(plan.devices, plan.backends, number)),
            };
            let mut publisher = self.publisher("commands", numbering, COMMANDS_IN_FLIGHT);
            if plan.command_rate > 0.0 {
                publisher.schedule = Some(Schedule::new(plan.command_rate, plan.backends));
            } else {
                publisher.limit = 0;
            }
            let control = Arc::clone(&publisher.control);
            let (filter, verifier) = match group.clone() {
                // A member that an aborted run has left behind must not take readings of this one.
                Some(arrivals) => (
                    format!("$share/bench-{:08x}/{readings}", self.fleet.run),
                    Verifier::Any { first: 0, arrivals },
                ),
                None => {
                    let verifiers = vec![OrderedVerifier::default(); plan.devices];
                    (
                        readings.clone(),
                        Verifier::Ordered {
                            first: 0,
                            verifiers,
                        },
                    )
                }
            };
            let duplex = self.duplex(publisher, verifier);
            self.backends.borrow_mut().push(duplex.clone());
            let identity = Identity {
                server: number,
                id: names.client("backend-", number),
                filter: Some(filter),
            };
            self.start(self.state(plan.devices + number, identity, Backend(duplex), control))
                .await?;
        }
        Ok(())
    }

    /// A server without lifecycle events may refuse the subscription, or close the connection.
    async fn start_watcher(&self) {
        let Fleet {
            plan,
            names,
            ledger,
            ..
        } = &*self.fleet;
        let id = names.client("watcher-", 0);
        let identity = Identity {
            server: 1,
            id: id.clone(),
            filter: Some("$client-events/#".into()),
        };
        let mut state = self.state(
            plan.clients() - 1,
            identity,
            Watcher,
            self.thread.new_control(),
        );
        state.qos = QoS::AtLeastOnce;
        if let Err(failure) = self.start(state).await {
            ledger.lock().watcher_failure = Some(failure);
            forget(&self.thread, names, 1, &id).await;
        }
    }

    async fn start_dashboard(&self, number: usize) -> Result<(), Failure> {
        let Fleet { plan, names, .. } = &*self.fleet;
        let identity = Identity {
            server: number + 1,
            id: names.client("dashboard-", number),
            filter: None,
        };
        let dashboard = Dashboard {
            number,
            is_open: false,
            has_subscribed: false,
        };
        let control = self.thread.new_control();
        let index = plan.devices + plan.backends + number;
        let mut state = self.state(index, identity, dashboard, Arc::clone(&control));
        state.session = Session::CLEAN;
        let machine = Rc::clone(&state.machine);
        let moment = moment_to_subscribe(
            Arc::clone(&self.fleet),
            Rc::clone(&self.thread),
            self.link.clone(),
            number,
        );
        spawn_local(async move {
            moment.await;
            machine.borrow_mut().role.is_open = true;
            control.wake();
        });
        self.start(state).await
    }

    fn publisher(&self, kind: &str, numbering: Numbering, in_flight: u16) -> Publisher {
        let Fleet { plan, run, .. } = &*self.fleet;
        let prefix = self.fleet.topics(kind);
        let template = Template::new(
            plan.target.version,
            plan.qos,
            false,
            &prefix,
            plan.payload_bytes,
            *run,
        );
        Publisher::new(
            plan.qos,
            numbering,
            template,
            in_flight,
            self.thread.new_control(),
        )
    }

    fn duplex(&self, publisher: Publisher, verifier: Verifier) -> Duplex {
        let plan = &self.fleet.plan;
        let subscriber = Subscriber::new(verifier, plan.payload_bytes, plan.target.version);
        Duplex {
            publisher: Rc::new(RefCell::new(publisher)),
            subscriber: Rc::new(RefCell::new(subscriber)),
        }
    }

    fn state<R>(
        &self,
        index: usize,
        identity: Identity,
        role: R,
        control: Arc<Control>,
    ) -> ClientState<FleetClient<R>> {
        let machine = FleetClient::new(Arc::clone(&self.fleet), index, role);
        ClientState {
            identity,
            qos: self.fleet.plan.qos,
            session: Session {
                // With given client IDs, an aborted run may have left sessions.
                clean_start: self.fleet.plan.common.client_id.is_some(),
                ..Session::kept(SESSION_S)
            },
            machine: Rc::new(RefCell::new(machine)),
            control,
            reconnect_times: Some(Rc::clone(&self.reconnect_times)),
        }
    }

    /// Connects and subscribes a client. It runs from then on, so that it keeps its Keep Alive.
    async fn start<R: Role + 'static>(
        &self,
        state: ClientState<FleetClient<R>>,
    ) -> Result<(), Failure> {
        let names = &self.fleet.names;
        let connect = || state.connect_packet(&names.target, &state.session);
        let pause = || state.machine.borrow().reconnect_pause();
        let mut opened = names
            .open_first(&self.thread.counters, state.identity.server, connect, pause)
            .await?;
        if let Some(filter) = &state.identity.filter
            && let Err(failure) = opened.client.subscribe_discarding(filter, state.qos).await
        {
            _ = opened.client.disconnect_with(Some(0)).await;
            return Err(Failure::Protocol(format!("{filter}: {failure}")));
        }
        add(&self.thread.counters.connected, 1);
        state.control.reset();
        state
            .machine
            .borrow_mut()
            .resume(true, opened.client.receive_maximum);
        let task = serve(
            Rc::clone(&self.thread),
            self.link.clone(),
            Arc::clone(names),
            state,
            opened,
        );
        self.tasks.borrow_mut().push(spawn_local(task));
        Ok(())
    }

    fn result(&self) -> WorkerResult {
        let mut result = WorkerResult {
            reconnect_times: self.reconnect_times.take(),
            ..WorkerResult::default()
        };
        for (number, device) in self.devices.take() {
            let due_ns = device.publisher.borrow().oldest_due_ns();
            result
                .unanswered
                .extend(due_ns.map(|due_ns| (number, due_ns)));
            result.readings.add_publisher(&device.publisher.borrow());
            result
                .commands
                .add_subscriber(&mut device.subscriber.borrow_mut(), false);
        }
        for backend in self.backends.take() {
            result.commands.add_publisher(&backend.publisher.borrow());
            result
                .readings
                .add_subscriber(&mut backend.subscriber.borrow_mut(), true);
        }
        result
    }
}

/// The first dashboard subscribes at once. The last waits until all is quiet, and so reads only
/// retained messages. The others take a random time of the run, or a random moment while clients
/// return if that comes earlier, because states change only then.
async fn moment_to_subscribe(
    fleet: Arc<Fleet>,
    thread: Rc<Thread>,
    mut link: WorkerLink,
    number: usize,
) {
    if number == 0 {
        return;
    }
    let plan = &fleet.plan;
    let is_last = number + 1 == plan.dashboards;
    link.wait(if is_last { STOP } else { GO }).await;
    let due_ns = thread.clock.now_ns() + nanos(plan.duration.mul_f64(rand::random()));
    let share_back: f64 = rand::random();
    loop {
        tokio::time::sleep(DASHBOARD_POLL).await;
        let outages = &fleet.ledger.lock().outages;
        let (back, away) = (outages.returns(), outages.away());
        let is_due = if is_last {
            away == 0
        } else {
            let now_ns = thread.clock.now_ns();
            !thread.clock.counts(now_ns)
                || now_ns >= due_ns
                || back as f64 > share_back * (back + away) as f64
        };
        if is_due {
            return;
        }
    }
}

/// Says which login was refused, because `--logins` is only for the devices.
fn name_user_option(mut failure: Failure) -> Failure {
    if !failure.is_transient()
        && let Failure::Refused { reason, .. } = &mut failure
    {
        reason.push_str("; check --user and its password, which backends and dashboards use");
    }
    failure
}
