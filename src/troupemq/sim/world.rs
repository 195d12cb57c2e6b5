//! The main loop, which steps the simulated nodes, network and clients in one thread.

use std::rc::Rc;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::Protocol;
use crate::mqtt::QoS;
use crate::replica::{ShardId, State};
use crate::storage::store::SimulatedDisk;
use troupemq_core::fault_injection::{self, InjectedFault};

use crate::sim::channels::ChannelClients;
use crate::sim::clients::client::SimClient;
use crate::sim::clients::external::External;
use crate::sim::clients::workload;
use crate::sim::faults::{Faults, LowMemory, LowSpace};
use crate::sim::machine::network::Network;
use crate::sim::machine::node::{Exit, SimNode, VOTERS_MAX};
use crate::sim::machine::panics;
use crate::sim::machine::setup::Setup;
use crate::sim::oracle::Oracle;
use crate::sim::plan::{Feature, Plan, shards_for};
use crate::sim::trace::Trace;
use crate::sim::{Options, Outcome, Scenario};

/// Simulated time per step.
const STEP_MS: u64 = 5;
/// Time limits for the cluster to become ready, and to become idle after all faults have ended.
const READY_MS_MAX: u64 = 60_000;
const REST_MS_MAX: u64 = 180_000;
/// The last part of that time, in which slow subscribers acknowledge at once.
const PROMPT_MS: u64 = 20_000;
/// The system counts as idle after this long without a delivery. A dispatcher takes up to 10 s to
/// resend an entry that a broken link lost.
const REST_MS: u64 = 11_000;
/// An idle cluster must acknowledge a message within this time.
const ACCEPT_MS_MAX: u64 = 5_000;

pub(crate) struct World {
    pub plan: Rc<Plan>,
    pub now_ms: u64,
    pub rng: StdRng,
    pub nodes: Vec<SimNode>,
    pub clients: Vec<SimClient>,
    pub net: Rc<Network>,
    pub oracle: Oracle,
    pub faults: Faults,
    pub low_space: LowSpace,
    pub low_memory: LowMemory,
    /// Per shard, the number of comparisons in a row at which its replicas differed.
    pub mismatches: Vec<u32>,
    setup: Setup,
    terms: Vec<u64>,
    steps: u64,
}

/// Simulates the plan that a seed draws, to its end.
pub fn run(seed: u64, options: &Options) -> Outcome {
    run_scenario(seed, Scenario::Mixed, options)
}

/// Simulates one seed of a scenario to its end.
pub fn run_scenario(seed: u64, scenario: Scenario, options: &Options) -> Outcome {
    fault_injection::inject(options.plant);
    let mut world = World::with_shards(seed, scenario, shards_for(seed), options);
    world.simulate(seed, options);
    let outcome = world.outcome(seed);
    drop(world);
    fault_injection::inject(None::<InjectedFault>);
    outcome
}

impl World {
    /// A world with several shards.
    #[cfg(test)]
    pub(super) fn new(seed: u64, scenario: Scenario, options: &Options) -> Self {
        Self::with_shards(seed, scenario, crate::sim::machine::node::SHARDS, options)
    }

    pub(super) fn with_shards(
        seed: u64,
        scenario: Scenario,
        shards: u16,
        options: &Options,
    ) -> Self {
        // The plan has its own generator, so that a change to it leaves the fixed scenarios as they are.
        let plan = scenario.plan(&mut StdRng::seed_from_u64(!seed));
        Self::with_plan(seed, Plan { shards, ..plan }, options)
    }

    pub(super) fn with_plan(seed: u64, plan: Plan, options: &Options) -> Self {
        panics::record();
        let plan = Rc::new(plan);
        fault_injection::exempt_from_queue_limit(
            if plan.is_drawn()
                || plan.may_lack_room()
                || plan.queues.messages_max.is_some_and(|max| max < 1_000)
            {
                workload::WATCHERS
            } else {
                &[]
            },
        );
        let mut trace = Trace::new(options.aloud);
        trace.record(0, format_args!("{plan:?}"));
        if std::env::var_os("SIM_LOG").is_some() {
            let _ = tracing_subscriber::fmt()
                .with_max_level(tracing::Level::DEBUG)
                .with_ansi(false)
                .without_time()
                .with_writer(std::io::stderr)
                .try_init();
        }
        let mut rng = StdRng::seed_from_u64(seed);
        let profiles = workload::profiles(&plan, options.nodes, &mut rng);
        let net = Rc::new(Network::new(
            options.nodes,
            StdRng::seed_from_u64(rng.random()),
        ));
        let mut nodes: Vec<SimNode> = (0..options.nodes)
            .map(|index| SimNode::new(index, &plan))
            .collect();
        let external = plan.has(Feature::Connector).then(|| External::new(seed));
        let channel_clients = plan
            .has(Feature::Channels)
            .then(|| ChannelClients::new(plan.has(Feature::Deletions)));
        for node in &mut nodes {
            node.channel_clients.clone_from(&channel_clients);
            node.external.clone_from(&external);
            node.drift_ppm = rng.random_range(-20_000..=20_000);
            node.wall_ahead_ms = rng.random_range(-2_000..=2_000);
        }
        let clients = profiles
            .iter()
            .enumerate()
            .map(|(index, profile)| SimClient::new(index, profile.clone()))
            .collect();
        Self {
            now_ms: 0,
            rng,
            nodes,
            clients,
            net,
            oracle: Oracle::new(trace, Rc::clone(&plan), profiles, options.nodes),
            faults: Faults::default(),
            low_space: LowSpace::new(seed),
            low_memory: LowMemory::new(seed),
            mismatches: vec![0; plan.shards.into()],
            setup: Setup::new(&plan),
            terms: vec![0; usize::from(plan.shards) + 1],
            plan,
            steps: 0,
        }
    }

    pub(super) fn start_nodes(&mut self) {
        for node in 0..self.nodes.len() {
            self.start(node);
        }
        self.until("the cluster to be ready", READY_MS_MAX, Self::all_are_ready);
    }

    /// Lets the clients connect. The late ones do so within `chaos_ms`.
    pub(super) fn start_clients(&mut self, chaos_ms: u64) {
        let late_ms = self.now_ms + chaos_ms;
        for client in &mut self.clients {
            let id = client.profile.id.as_str();
            client.next_connect_ms = match id {
                "events" => 0,
                _ if id.starts_with("late") => self.rng.random_range(self.now_ms..late_ms),
                _ => u64::MAX,
            };
        }
        // The watchers must subscribe first, because other clients cause events as soon as they
        // connect.
        self.until("the watcher of events", READY_MS_MAX, |world| {
            world.clients[0].subscribed
        });
        self.clients[1].next_connect_ms = self.now_ms;
        self.until("the watcher of wills", READY_MS_MAX, |world| {
            world.clients[1].subscribed
        });
        for client in self
            .clients
            .iter_mut()
            .filter(|client| client.next_connect_ms == u64::MAX)
        {
            client.next_connect_ms = self.now_ms + u64::from(client.is_publisher()) * 500;
        }
    }

    fn simulate(&mut self, seed: u64, options: &Options) {
        let chaos_ms = options.chaos_ms;
        let mut restore = self
            .plan
            .has(Feature::Restore)
            .then(|| self.prepare_restore(seed, options));
        self.start_nodes();
        restore.iter().for_each(|it| it.write_newer(self));
        self.start_clients(chaos_ms);
        if self.plan.awaits_purged_logs {
            self.until("purged logs", READY_MS_MAX, |world| {
                world
                    .nodes
                    .iter()
                    .all(|node| node.disk.has_purged_shard_logs())
            });
        }
        let chaos_begins_ms = self.now_ms + 1_000;
        let chaos_ends_ms = self.now_ms + chaos_ms;
        while self.now_ms < chaos_ends_ms && self.oracle.failure.is_none() {
            if self.now_ms > chaos_begins_ms {
                self.faults();
                self.upgrade_due(chaos_ends_ms - chaos_ms * 3 / 4);
                self.purge_due();
            }
            restore.iter_mut().for_each(|it| it.step(self));
            self.step();
        }
        self.recover_and_check();
        if self.plan.is_upgrade && self.nodes.iter().all(SimNode::has_newest_version) {
            self.oracle.coverage.hit("upgrades finished");
        }
        if !self.awaits_operator() {
            restore.iter_mut().for_each(|it| it.finish(self));
        }
    }

    pub(super) fn until(&mut self, what: &str, ms_max: u64, condition: impl Fn(&Self) -> bool) {
        let end_ms = self.now_ms + ms_max;
        while !condition(self) && self.oracle.failure.is_none() {
            if self.now_ms >= end_ms {
                let waiting: Vec<_> = self.nodes.iter().map(|node| node.waiting_for()).collect();
                self.oracle.fail(format!(
                    "timed out after {ms_max} ms waiting for {what}; the nodes are waiting for {waiting:?}"
                ));
                return;
            }
            self.advance_membership();
            self.step();
        }
    }

    pub(super) fn all_are_ready(&self) -> bool {
        self.nodes.iter().all(SimNode::is_ready)
    }

    /// Whether all replicas have the same terms and nearly the same applied indexes.
    pub(super) fn have_equal_logs(&self) -> bool {
        let applied: Vec<Vec<(u64, u64, u64)>> = self.nodes.iter().map(SimNode::groups).collect();
        let same_term = applied.windows(2).all(|pair| {
            pair[0]
                .iter()
                .zip(&pair[1])
                .all(|(a, b)| a.0 == b.0 && a.1.abs_diff(b.1) < 20)
        });
        same_term
            && applied
                .iter()
                .all(|groups| groups.len() == self.terms.len())
    }

    /// Ends all faults, waits until the system is idle, and checks that nothing is missing.
    pub(super) fn recover_and_check(&mut self) {
        if self.oracle.failure.is_some() {
            return;
        }
        self.oracle
            .trace
            .record(self.now_ms, format_args!("everything heals"));
        self.net.heal();
        self.free_space();
        self.free_memory();
        self.faults.healing.clear();
        self.faults.power_cuts.clear();
        self.faults.clock_returns.clear();
        self.faults.transfers.clear();
        if let Some((removed, at_ms)) = &mut self.faults.removed {
            let _ = removed;
            *at_ms = (*at_ms).min(self.now_ms + 10_000);
        }
        for node in &mut self.nodes {
            node.drift_ppm = 0;
            node.disk_busy_until_ms = 0;
            node.external.iter().for_each(External::heal);
            node.channel_clients.iter().for_each(ChannelClients::heal);
        }
        for client in &mut self.clients {
            client.quiet = true;
            client.next_connect_ms = client.next_connect_ms.min(self.now_ms);
            if let Some(connection) = &mut client.connection {
                connection.leave_ms = None;
                connection.abandon_ms = None;
            }
        }
        // Drawn faults can damage a majority, from which the manual promises no recovery.
        let by_ms = self.now_ms + REST_MS_MAX;
        let needs_operator = |world: &Self| {
            world.plan.is_drawn() && world.now_ms >= by_ms && world.awaits_operator()
        };
        // A paused node still reports its old state, so also wait for it to resume.
        self.until("all nodes to be ready", REST_MS_MAX, |world| {
            let is_paused = |node: &SimNode| node.is_paused(world.now_ms);
            (world.all_are_ready() && !world.nodes.iter().any(is_paused)) || needs_operator(world)
        });
        if needs_operator(self) {
            return self.oracle.coverage.hit("runs that need an operator");
        }
        self.await_idle_clients();
        self.await_ended_groups();
        let mut delivered = (
            self.oracle.coverage.count("messages delivered"),
            self.now_ms,
        );
        let end_ms = self.now_ms + REST_MS_MAX;
        while self.now_ms < delivered.1 + REST_MS && self.oracle.failure.is_none() {
            self.step();
            let count = self.oracle.coverage.count("messages delivered");
            if count != delivered.0 {
                delivered = (count, self.now_ms);
            }
            if self.now_ms > end_ms {
                self.oracle.fail("deliveries never stop".to_owned());
            }
        }
        if self.oracle.failure.is_none() {
            self.check_rest();
        }
        self.check_publishing();
    }

    /// A slow subscriber with a small window can need longer for its backlog than the whole wait, so
    /// it acknowledges at once near the end.
    fn await_idle_clients(&mut self) {
        const WHAT: &str = "all clients to be idle";
        let are_idle = |world: &Self| world.clients.iter().all(SimClient::is_at_rest);
        let prompt_from_ms = self.now_ms + REST_MS_MAX - PROMPT_MS;
        self.until(WHAT, REST_MS_MAX, |world| {
            are_idle(world) || world.now_ms >= prompt_from_ms
        });
        for client in self.clients.iter_mut().filter(|it| !it.is_at_rest()) {
            client.profile.ack_delay_ms = 0;
        }
        self.until(WHAT, PROMPT_MS, are_idle);
    }

    /// The backlog of a member that never returns is reported only when its wait ends.
    fn await_ended_groups(&mut self) {
        let gone = self.clients.iter().filter(|client| client.is_gone());
        let filters: Vec<String> = gone
            .flat_map(|client| client.profile.filters.iter().map(|it| it.0.clone()))
            .collect();
        let has_queue = |state: &State| {
            let is_left = |name: &str| filters.iter().any(|filter| filter == name);
            state.groups().any(|(id, _)| is_left(&id.full()))
        };
        self.until("shared subscriptions to end", REST_MS_MAX, |world| {
            let mut shards = (0..world.plan.shards).map(ShardId);
            shards.all(|shard| world.nodes[0].read(shard, has_queue) != Some(true))
        });
    }

    /// Checks that the drained cluster accepts messages, whatever limits it had reached.
    fn check_publishing(&mut self) {
        let publishers = self
            .clients
            .iter_mut()
            .filter(|client| client.is_publisher());
        let messages: Vec<usize> = publishers
            .filter_map(|client| {
                client.publish_now(QoS::AtLeastOnce, None, self.now_ms, &mut self.oracle)
            })
            .collect();
        self.until(
            "the drained cluster to accept messages",
            ACCEPT_MS_MAX,
            |world| {
                messages
                    .iter()
                    .all(|message| world.oracle.messages[*message].acked_ms.is_some())
            },
        );
    }

    fn check_rest(&mut self) {
        let online: Vec<usize> = self
            .clients
            .iter()
            .filter(|client| client.is_online())
            .map(|client| client.index)
            .collect();
        if self
            .clients
            .iter()
            .any(|client| !client.is_online() && !client.is_gone())
        {
            self.oracle
                .fail("some clients are offline after recovery".to_owned());
        }
        for client in &self.clients {
            if !client.left_open.is_empty() {
                let what = format!(
                    "{} has {} connections at once",
                    client.profile.id,
                    client.left_open.len() + 1
                );
                self.oracle.fail(what);
                return;
            }
        }
        self.oracle.at_rest(&online, self.steps * STEP_MS);
        let of_shard =
            |shard| self.nodes[0].read(ShardId(shard), |state| state.retained_matching("#", 0));
        let retained: Vec<_> = (0..self.plan.shards)
            .filter_map(of_shard)
            .flatten()
            .collect();
        self.oracle.retained_at_rest(&retained);
        self.nodes[0]
            .external
            .iter()
            .for_each(|external| external.check_at_rest(&mut self.oracle));
        self.check_cluster_events();
        self.check_channels_at_rest();
        self.check_idle_replicas();
    }

    fn start(&mut self, node: usize) {
        let nodes = self.nodes.len();
        let net = Rc::clone(&self.net);
        self.oracle
            .trace
            .record(self.now_ms, format_args!("node {node} starts"));
        self.oracle.state_loaded(node, self.now_ms);
        if self.plan.is_upgrade && self.steps > 0 {
            self.nodes[node].protocol.max = Protocol::default().max;
        }
        if let Err(exit) =
            self.nodes[node].start(nodes, &self.setup, &net, &mut self.rng, self.now_ms)
        {
            self.on_exit(node, exit);
        }
    }

    fn on_exit(&mut self, node: usize, exit: Exit) {
        match exit {
            Exit::Restart(reason) => self.restart_for_refill(node, &reason),
            Exit::Failure(_) if self.nodes[node].is_stopping() => {}
            Exit::Failure(failure) => self
                .oracle
                .fail(format!("node {node} has stopped: {failure}")),
        }
    }

    pub(super) fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.steps += 1;
        let now_ms = self.now_ms;
        self.net.step(now_ms, |node| self.nodes[node].has_power);
        let mut started = Vec::new();
        for node in 0..self.nodes.len() {
            if !self.nodes[node].is_running()
                && !self.nodes[node].is_out
                && self.nodes[node]
                    .restart_at_ms
                    .is_some_and(|at| at <= now_ms)
            {
                self.start(node);
                started.push(node);
            }
            if self.nodes[node].is_stopped() {
                let net = Rc::clone(&self.net);
                self.nodes[node].crash(&net, &mut self.rng, false);
                self.nodes[node].restart_at_ms = Some(now_ms + self.rng.random_range(50..5_000));
            }
        }
        self.clients();
        let mut order: Vec<usize> = (0..self.nodes.len()).collect();
        order.shuffle(&mut self.rng);
        let net = Rc::clone(&self.net);
        for node in order {
            if !self.nodes[node].is_paused(now_ms) {
                self.nodes[node].turn(&net, STEP_MS, now_ms);
            }
            self.observe(node);
        }
        if let Some(panic) = panics::take() {
            self.oracle.fail(format!("a task {panic}"));
        }
        self.check_channels();
        // These nodes have read their disks, and have not yet heard a term from a peer.
        for node in started {
            self.check_terms(node, &self.nodes[node].groups());
        }
        if now_ms.is_multiple_of(100) {
            self.sample();
        }
        if now_ms.is_multiple_of(1_000) {
            self.compare_replicas();
            self.check_payloads();
            self.sample_backlogs();
        }
    }

    /// Passes what a node has done in its turn to the oracle.
    fn observe(&mut self, index: usize) {
        let (node, oracle, now_ms) = (&mut self.nodes[index], &mut self.oracle, self.now_ms);
        for message in node.refusals.take() {
            oracle.refused_by_node(index, message, now_ms);
        }
        for (key, removed) in node.removals.take() {
            oracle.removed(key, removed);
        }
        if node.is_paused(now_ms) || node.is_stale() {
            oracle.node_is_stale(index, now_ms);
        } else {
            oracle.node_serves(index, now_ms - STEP_MS);
        }
        if node.has_lost_report() {
            oracle.report_not_stored(index, now_ms);
        }
        for loss in node.losses.take() {
            oracle.lost_at_node(index, loss, now_ms);
        }
        let snapshots = node.disk.take_snapshot_count();
        if snapshots > 0 {
            oracle.coverage.add("snapshots installed", snapshots);
            oracle.state_loaded(index, now_ms);
        }
    }

    fn clients(&mut self) {
        let net = Rc::clone(&self.net);
        for client in &mut self.clients {
            client.step(self.now_ms, &mut self.rng, &mut self.oracle);
            if client.connection.is_some()
                || client.is_gone()
                || self.now_ms < client.next_connect_ms
            {
                continue;
            }
            let node = client
                .profile
                .home
                .unwrap_or_else(|| self.rng.random_range(0..self.nodes.len()));
            client.next_connect_ms = self.now_ms + 200;
            if self.nodes[node].is_paused(self.now_ms) {
                continue;
            }
            if let Some(is_admitted) = self.nodes[node].admit_socket() {
                self.oracle.check_admission(node, is_admitted, self.now_ms);
                if !is_admitted {
                    continue;
                }
            }
            let port = u16::try_from(client.index).unwrap_or(0);
            let pipe = match client.profile.tenant {
                Some(tenant) => self.nodes[node].accept_on(tenant, &net, port),
                None => self.nodes[node].accept(&net, port),
            };
            if let Some(pipe) = pipe {
                client.open(node, pipe, self.now_ms, &mut self.rng, &mut self.oracle);
            }
        }
    }

    /// Periodic checks and coverage counts.
    fn sample(&mut self) {
        if self.oracle.trace.aloud {
            let (bytes, connects) = self.net.totals();
            self.oracle.trace.record(
                self.now_ms,
                format_args!("{bytes} bytes between nodes, {connects} connections"),
            );
        }
        self.nodes
            .iter()
            .for_each(|node| self.oracle.clock_read(node.wall_ahead_ms));
        if self
            .nodes
            .iter()
            .filter(|node| !node.has_been_ready())
            .count()
            * 2
            > self.nodes.len().min(VOTERS_MAX)
        {
            self.oracle.majority_restarts(self.now_ms);
        }
        if self.plan.may_fill_queues() || self.plan.may_lack_room() {
            self.sample_queues();
        }
        if self.plan.has(Feature::LowMemory) {
            self.sample_memory();
        }
        for client in &self.clients {
            if let (Some(node), Some(request)) = (client.node(), client.oldest_request()) {
                self.oracle.waits(client.index, node, request, self.now_ms);
            }
        }
        for node in 0..self.nodes.len() {
            let groups = self.nodes[node].groups();
            self.check_terms(node, &groups);
            let node = &self.nodes[node];
            self.oracle
                .coverage
                .add("records repaired", node.disk.take_repair_count());
            for (group, (term, _, _)) in groups.into_iter().enumerate() {
                if term > self.terms[group] {
                    self.oracle.coverage.add("terms", term - self.terms[group]);
                    self.terms[group] = term;
                }
            }
            if node
                .disk
                .volume()
                .is_some_and(|volume| volume.free_bytes == 0)
            {
                self.oracle.fail(format!(
                    "the disk of node {} is full in spite of its reserve",
                    node.index
                ));
            }
            if let Some(exit) = node.exit() {
                self.on_exit(node.index, exit);
            }
        }
        for node in 0..self.nodes.len() {
            let touched =
                (0..self.nodes.len()).any(|other| other != node && self.net.is_cut(node, other));
            if touched {
                self.oracle.node_cut_off(node, self.now_ms);
            }
        }
        if self.now_ms.is_multiple_of(1_000) {
            let leaderless = (0..self.plan.shards)
                .filter(|shard| !self.nodes.iter().any(|node| node.leads(ShardId(*shard))));
            self.oracle
                .coverage
                .add("shard seconds without a leader", leaderless.count() as u64);
        }
    }

    fn sample_memory(&mut self) {
        for node in &self.nodes {
            if let Some(is_ready) = node.has_memory_to_be_ready() {
                self.oracle
                    .check_admission(node.index, is_ready, self.now_ms);
            }
        }
    }

    fn outcome(&mut self, seed: u64) -> Outcome {
        let (bytes, connects) = self.net.totals();
        let coverage = &mut self.oracle.coverage;
        coverage.add("bytes between nodes", bytes);
        coverage.add("connections between nodes", connects);
        coverage.add("steps", self.steps);
        coverage.add("messages published", self.oracle.messages.len() as u64);
        Outcome {
            seed,
            failure: self.oracle.failure.take(),
            hash: self.oracle.trace.hash(),
            simulated_ms: self.steps * STEP_MS,
            coverage: self.oracle.coverage.clone(),
            trace: self.oracle.trace.last(usize::MAX),
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let net = Rc::clone(&self.net);
        for node in &mut self.nodes {
            node.crash(&net, &mut self.rng, false);
        }
    }
}
