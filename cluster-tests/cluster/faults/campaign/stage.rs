//! One cluster with its clients: injects the faults, and waits for the outcome.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::task::block_in_place;

use super::connectors::Connectors;
use super::sessions::{self, Places, ROAMING};
use super::workload::Workload;
use super::{accounts, kubemq, presence};
use crate::cluster::faults::history::Recorder;
use crate::cluster::faults::islands::Islands;
use crate::cluster::faults::net::{ENDS, NODES, Quality};
use crate::cluster::faults::schedule::{Action, Role, Step};
use crate::cluster::faults::shape;
use crate::cluster::faults::verifier::{Fault, Rule};
use crate::harness::config::{Config, several_shards};
use crate::harness::script::interop_skipped;
use crate::harness::trio::{leader_of, leaders};

/// Timeout for each wait after the last fault: for new traffic, for the senders to finish, and for
/// all acknowledged messages and all events to arrive.
const SETTLE: Duration = Duration::from_secs(60);

pub(crate) struct Stage {
    workload: Workload,
    places: Places,
    /// `None` if the tests with third-party programs are skipped.
    connectors: Option<Connectors>,
    islands: Islands,
}

impl Stage {
    /// Starts the cluster, with several shards for an odd seed, and the clients.
    /// `None` if the test is skipped.
    pub(crate) async fn start(test: &str, seed: u64) -> Option<Self> {
        let of_seed = |config: &mut Config| {
            shape(config);
            if !seed.is_multiple_of(2) {
                several_shards(config);
            }
        };
        let mut islands = block_in_place(|| Islands::new(test, seed, of_seed))?;
        islands
            .trio
            .nodes
            .iter_mut()
            .for_each(|node| kubemq::configure(&mut node.config));
        let interop = !interop_skipped("the campaign's gRPC clients and connectors");
        let connectors = interop.then(|| block_in_place(|| Connectors::configure(&mut islands)));
        islands
            .trio
            .nodes
            .iter_mut()
            .for_each(|node| crate::mqtt::presence::enable(&mut node.config));
        block_in_place(|| islands.trio.start_all());

        let mut workload = Workload::new(seed);
        accounts::open(&islands.trio).await;
        let places = sessions::start(&mut workload, &islands.trio.all_mqtt()).await;
        presence::start(&mut workload, &islands.trio.all_mqtt(), seed).await;
        kubemq::start_mqtt(&mut workload, &islands.trio.nodes).await;
        if let Some(connectors) = &connectors {
            connectors.start(&mut workload, &islands.trio).await;
            kubemq::start_grpc(&mut workload, &islands.trio.nodes);
        }
        Some(Self {
            workload,
            places,
            connectors,
            islands,
        })
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.workload.recorder
    }

    /// Injects one fault, undoes it, and waits until the cluster has recovered.
    pub(crate) fn inject(&mut self, action: Action) -> Option<Fault> {
        block_in_place(|| {
            self.recorder().fault(format!("{action}"));
            match action {
                Action::Outage(step) => self.act(step),
                Action::Degrade(role, how, time) => {
                    self.islands.degrade(self.node(role), how);
                    std::thread::sleep(time);
                    self.islands.restore();
                }
            }
            self.recorder().fault("undone");
            let whole = self.islands.whole_again();
            self.recorder().fault(format!("whole again: {whole:?}"));
            whole.err().map(|error| Fault {
                rule: Rule::Lost,
                what: format!("{action}: {error}"),
            })
        })
    }

    fn act(&mut self, step: Step) {
        match step {
            Step::Kill(role, rest) => self.kill(&[self.node(role)], rest),
            Step::KillTwo(role, rest) => {
                let node = self.node(role);
                self.kill(&[node, (node + 1) % NODES], rest);
            }
            Step::KillAll(rest) => self.kill(&[0, 1, 2], rest),
            Step::PowerCut(role, rest) => {
                let node = self.node(role);
                self.islands.net.isolate(node);
                self.kill(&[node], rest);
                self.islands.net.heal();
            }
            Step::Pause(role, time) => {
                let node = self.node(role);
                self.islands.trio.nodes[node].signal(Signal::STOP);
                std::thread::sleep(time);
                self.islands.trio.nodes[node].signal(Signal::CONT);
            }
            Step::Cut(role, time) => {
                self.islands.net.cut_node(self.node(role));
                self.hold(time);
            }
            Step::Isolate(role, time) => {
                self.islands.net.isolate(self.node(role));
                self.hold(time);
            }
            Step::CutPair(a, b, time) => {
                self.islands.net.set_pair(a, b, Quality::CUT);
                self.hold(time);
            }
            Step::OneWay(a, b, time) => {
                self.islands.net.set(a, b, Quality::CUT);
                self.hold(time);
            }
            Step::Blip(time) => {
                self.islands.net.cut_all();
                self.hold(time);
            }
            Step::Slow(a, b, delay, time) => {
                self.islands.net.set_pair(a, b, lossy(delay));
                self.hold(time);
            }
            Step::SlowAll(delay, time) => {
                for from in 0..ENDS {
                    (0..ENDS).for_each(|to| self.islands.net.set(from, to, lossy(delay)));
                }
                self.hold(time);
            }
        }
    }

    fn kill(&mut self, nodes: &[usize], rest: Duration) {
        nodes
            .iter()
            .for_each(|node| self.islands.trio.nodes[*node].kill());
        std::thread::sleep(rest);
        nodes
            .iter()
            .for_each(|node| self.islands.trio.nodes[*node].launch());
    }

    fn hold(&self, time: Duration) {
        std::thread::sleep(time);
        self.islands.net.heal();
    }

    fn node(&self, role: Role) -> usize {
        let nodes = &self.islands.trio.nodes;
        match role {
            Role::Number(node) => node,
            Role::OfPublisher => self.places.publisher.load(Ordering::Relaxed),
            Role::OfSubscriber => self.places.subscriber.load(Ordering::Relaxed),
            Role::ShardLeader => leader_of(&nodes[0], ROAMING).unwrap_or(0),
            Role::MetaLeader => {
                let groups = leaders(&nodes[0]).unwrap_or_default();
                groups
                    .into_iter()
                    .find_map(|(group, leader)| (group == "meta").then_some(leader))
                    .unwrap_or(0)
            }
        }
    }

    /// Verifies the history until no violation is of a rule that is `awaited`, or the time is up.
    pub(crate) async fn settle(&mut self, awaited: impl Fn(Rule) -> bool) -> Vec<Fault> {
        let began = Instant::now();
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let found = self.verify();
            if began.elapsed() > SETTLE || !found.iter().any(|fault| awaited(fault.rule)) {
                return found;
            }
        }
    }

    fn verify(&mut self) -> Vec<Fault> {
        block_in_place(|| {
            self.connectors
                .iter_mut()
                .for_each(|connectors| connectors.record(&self.workload.recorder));
            self.workload.verify()
        })
    }

    /// Checks presence until no table is stale, or the time is up.
    async fn settle_presence(&self) -> Vec<Fault> {
        let began = Instant::now();
        loop {
            let found = block_in_place(|| presence::check(&self.recorder().records()));
            if began.elapsed() > SETTLE || !found.iter().any(|fault| fault.rule.is_missing()) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    }

    /// Lets the senders finish and the remaining messages arrive. Returns the violations.
    pub(crate) async fn end(mut self) -> Vec<Fault> {
        let began = Instant::now();
        self.settle(|rule| rule == Rule::Traffic).await;
        println!(
            "new messages reached all receivers {:?} after the last fault",
            began.elapsed()
        );
        let mut faults = Vec::from_iter(self.workload.senders.finish(SETTLE).await);
        self.settle(Rule::is_missing).await;
        println!(
            "the history was complete {:?} after the last fault",
            began.elapsed()
        );
        // It takes more than a second. Anything that arrives meanwhile is a duplicate.
        faults.extend(accounts::close(&self.islands.trio, &self.recorder().records()).await);
        faults.extend(self.workload.receivers.finish(SETTLE).await);
        faults.extend(self.settle_presence().await);
        println!(
            "presence was checked {:?} after the last fault",
            began.elapsed()
        );
        faults.extend(self.workload.observers.finish(SETTLE).await);
        faults.extend(self.verify());
        for node in &self.islands.trio.nodes {
            if node.stderr().contains("panicked") {
                faults.push(Fault {
                    rule: Rule::Lost,
                    what: format!("{} panicked: {}", node.name, last_panic(&node.stderr())),
                });
            }
        }
        block_in_place(|| drop(self));
        faults
    }
}

fn lossy(delay: Duration) -> Quality {
    Quality {
        cut: false,
        delay,
        jitter: delay / 4,
        lost_per_mille: 20,
        doubled_per_mille: 10,
    }
}

fn last_panic(log: &str) -> String {
    log.lines()
        .rfind(|line| line.contains("panicked"))
        .unwrap_or_default()
        .to_owned()
}
