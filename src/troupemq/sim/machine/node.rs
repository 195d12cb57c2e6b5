//! A simulated node: the real broker without listeners and HTTP, on its own runtime whose clock
//! only advances during the node's turn.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::Instant;

use crate::actor::ServerContext;
use crate::actor::client::Client;
use crate::actor::control::cluster_events::NodeHooks;
use crate::actor::control::drain::{self, Selection};
use crate::actor::mailbox::messages::HubItem;
use crate::actor::mailbox::transport::{Accepted, ListenerName};
use crate::actor::memory::monitor;
use crate::actor::publish::outbox_consumer::OutboxConsumer;
use crate::actor::supervisor::{AddonRenderer, Supervisor, SupervisorMailbox};
use crate::actor::worker::hub::{Hub, Local};
use crate::addon::AddonSettings;
use crate::addon::cluster_events;
use crate::broker::disk::DiskMonitor;
use crate::broker::settings as broker_settings;
use crate::cluster::simulated::{self, Net, Turn};
use crate::cluster::{Cluster, ClusterSettings, Hooks, Protocol};
use crate::config::Settings;
use crate::internal_client::InternalClient;
use crate::mqtt::ReasonCode;
use crate::replica::{NodeId, ShardId, State};
use crate::storage::Storage;
use crate::telemetry::Metrics;

use crate::sim::channels::ChannelClients;
use crate::sim::clients::external::External;
use crate::sim::machine::disk::Disk;
use crate::sim::machine::memory::Memory;
use crate::sim::machine::network::{self, Network};
use crate::sim::machine::pipe::{NodeEnd, Pipe};
use crate::sim::machine::setup::Setup;
use crate::sim::oracle::losses::Losses;
use crate::sim::oracle::refusals::Refusals;
use crate::sim::oracle::removals::Removals;
use crate::sim::plan::{Feature, Plan};

/// The shards of a plan that has several. With `meta`, each of three nodes then leads one group.
pub(crate) const SHARDS: u16 = 2;
/// The voters of a group. Further members are learners.
pub(crate) const VOTERS_MAX: usize = 5;
pub(crate) const ZONES: usize = 3;
/// Time limit of a graceful shutdown, on the node's own clock.
const STOP_MAX: Duration = Duration::from_secs(12);

/// A machine: its disk, its clock and, while it runs, its process.
pub(crate) struct SimNode {
    pub index: usize,
    pub name: String,
    pub shards: u16,
    pub protocol: Protocol,
    /// Whether it tells the cluster its zone.
    pub names_zone: bool,
    pub disk: Arc<Disk>,
    /// `None` if its memory is never short. It then runs no memory monitor.
    pub memory: Option<Arc<Memory>>,
    process: Option<Process>,
    /// How fast its clocks run ahead, in parts per million.
    pub drift_ppm: i64,
    drift_carry: i64,
    /// Offset of its wall clock from the simulated time.
    pub wall_ahead_ms: i64,
    pub paused_until_ms: u64,
    /// Paused time that its clock has not yet advanced by.
    missed_ms: u64,
    pub restart_at_ms: Option<u64>,
    /// Whether the machine answers packets. Without a process, it refuses connections.
    pub has_power: bool,
    pub disk_busy_until_ms: u64,
    /// How long each sync of its disk takes.
    pub sync_ms: u64,
    /// Whether it was removed from the cluster and must not restart yet.
    pub is_out: bool,
    /// The highest term per group that it has had with its current disk.
    pub stored_terms: Vec<u64>,
    /// The system that its durable consumer writes to, if it has one.
    pub external: Option<External>,
    /// The clients of queues and stores, if the plan has them.
    pub channel_clients: Option<ChannelClients>,
    pub refusals: Arc<Refusals>,
    pub removals: Arc<Removals>,
    pub losses: Arc<Losses>,
}

/// The protocol of the previous release, with a wait before the raise that fits into a run.
fn previous_protocol() -> Protocol {
    Protocol {
        max: Protocol::default().max - 1,
        raise_after_ms: 2_000,
    }
}

/// Why a process ends by itself.
pub(crate) enum Exit {
    /// It must start again to go on with a refill.
    Restart(String),
    Failure(String),
}

impl Exit {
    /// Decides as `Broker::failure` does.
    fn of(storage: &Storage, failure: Option<String>) -> Option<Self> {
        if failure.is_some() {
            storage
                .quarantine_found_damage()
                .expect("a simulated disk takes the identity");
        }
        let restart = storage.restart_reason().map(str::to_owned);
        restart.map(Self::Restart).or(failure.map(Self::Failure))
    }
}

/// The parts of a running broker that the simulator uses. The fields drop in this order, so the
/// runtime goes last.
struct Process {
    stopping: Option<actix_rt::task::JoinHandle<()>>,
    local: Rc<Local>,
    cluster: Cluster,
    node: Arc<ServerContext>,
    storage: Arc<Storage>,
    turn: RefCell<Option<Turn>>,
    /// The last value of the metric of reports that were not stored.
    reports_not_stored: u64,
    /// Client connections.
    pipes: Vec<std::rc::Weak<RefCell<Pipe>>>,
    system: actix_rt::SystemRunner,
}

impl SimNode {
    pub(crate) fn new(index: usize, plan: &Plan) -> Self {
        Self {
            index,
            name: format!("node-{index}"),
            shards: plan.shards,
            protocol: if plan.is_upgrade {
                previous_protocol()
            } else {
                Protocol::default()
            },
            names_zone: plan.has(Feature::Zones),
            disk: Disk::new(
                plan.shards + 1,
                plan.volume_bytes,
                plan.has(Feature::Segments),
            ),
            memory: plan.has(Feature::LowMemory).then(Arc::default),
            process: None,
            drift_ppm: 0,
            drift_carry: 0,
            wall_ahead_ms: 0,
            paused_until_ms: 0,
            missed_ms: 0,
            restart_at_ms: None,
            has_power: true,
            disk_busy_until_ms: 0,
            sync_ms: plan.flush_ms,
            is_out: false,
            refusals: Arc::default(),
            removals: Arc::default(),
            losses: Arc::default(),
            stored_terms: vec![0; usize::from(plan.shards) + 1],
            external: None,
            channel_clients: None,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        crate::cluster::node_id(&self.name)
    }

    pub(crate) fn zone(&self) -> usize {
        self.index % ZONES
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.paused_until_ms
    }

    fn wall_ms(&self, now_ms: u64) -> u64 {
        const EPOCH_MS: i64 = 1_800_000_000_000;
        u64::try_from(EPOCH_MS + i64::try_from(now_ms).unwrap_or(0) + self.wall_ahead_ms)
            .unwrap_or(0)
    }

    /// Starts the broker's process from the data on its disk.
    ///
    /// # Errors
    /// The reason that the start failed.
    pub(crate) fn start(
        &mut self,
        nodes: usize,
        setup: &Setup,
        net: &Rc<Network>,
        rng: &mut StdRng,
        now_ms: u64,
    ) -> Result<(), Exit> {
        let tokio_seed = rng.random::<u64>();
        let system = actix_rt::System::with_tokio_rt(|| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            // Without this flag, which .cargo/config.toml sets, tokio's own randomness makes two
            // runs of a seed differ.
            #[cfg(tokio_unstable)]
            builder.rng_seed(tokio::runtime::RngSeed::from_bytes(
                &tokio_seed.to_le_bytes(),
            ));
            #[cfg(not(tokio_unstable))]
            let _ = tokio_seed;
            builder
                .enable_time()
                .start_paused(true)
                .build()
                .expect("a runtime")
        });
        let arbiter = actix_rt::System::current().arbiter().clone();
        let origin = system.block_on(async { Instant::now() });
        let turn = Turn::new(
            origin,
            self.wall_ms(now_ms),
            rng.random(),
            Rc::clone(net) as Rc<dyn Net>,
        );
        net.set_turn(self.index);
        simulated::swap(Some(turn));
        let mut settings = settings_of(self, nodes, &setup.settings);
        settings.protocol = self.protocol;
        let disk = Arc::clone(&self.disk);
        let external = self.external.clone();
        let index = self.index;
        let memory = self.memory.clone();
        let channel_clients = self.channel_clients.clone();
        let zone = self.names_zone.then(|| format!("zone-{}", self.zone()));
        let started = system.block_on(async move {
            let name = settings.node_name.clone();
            let storage = Storage::simulated(
                disk,
                &name,
                settings.shards,
                crate::cluster::clock::wall_ms(),
            )
            .map_err(|e| Exit::Failure(e.to_string()))?;
            let storage = Arc::new(storage);
            assemble(settings, zone, setup, Arc::clone(&storage), arbiter)
                .await
                .map_err(|error| Exit::of(&storage, Some(error)).expect("a failure"))
                .map(|parts| {
                    if let Some(memory) = memory {
                        tokio::spawn(monitor::start_with(Arc::clone(&parts.2), move |stored| {
                            Some(memory.measure(index, stored))
                        }));
                    }
                    external.iter().for_each(|external| {
                        external.connect(&InternalClient::new(Arc::clone(&parts.2)))
                    });
                    channel_clients
                        .iter()
                        .for_each(|clients| clients.connect(index, &parts.2));
                    (parts, storage)
                })
        });
        if started.is_err() {
            // An actor that has not started does so when it is dropped, and its timers need the
            // runtime.
            system.block_on(async { tokio::time::sleep(Duration::from_millis(1)).await });
        }
        let turn = simulated::swap(None);
        match started {
            Ok(((local, cluster, node), storage)) => {
                node.observers.add(Arc::clone(&self.refusals) as _);
                node.observers.add(Arc::clone(&self.losses) as _);
                node.observers.add_recorder(Arc::clone(&self.removals) as _);
                let turn = RefCell::new(turn);
                self.process = Some(Process {
                    stopping: None,
                    local,
                    cluster,
                    node,
                    storage,
                    turn,
                    reports_not_stored: 0,
                    pipes: Vec::new(),
                    system,
                });
                self.restart_at_ms = None;
                self.has_power = true;
                Ok(())
            }
            Err(error) => {
                drop(system);
                self.disk.crash(rng, false);
                net.process_gone(self.index, true);
                Err(error)
            }
        }
    }

    /// Runs a closure on the node's runtime, with its clock, randomness and network.
    fn within<R>(
        &mut self,
        net: &Network,
        run: impl AsyncFnOnce(&mut Running<'_>) -> R,
    ) -> Option<R> {
        let process = self.process.as_mut()?;
        net.set_turn(self.index);
        simulated::swap(process.turn.take());
        let Process {
            local,
            cluster,
            node,
            pipes,
            stopping,
            ..
        } = process;
        let mut running = Running {
            local,
            cluster,
            node,
            pipes,
            stopping,
        };
        let result = process.system.block_on(run(&mut running));
        process.turn.replace(simulated::swap(None));
        Some(result)
    }

    /// Queries the node without advancing time. It enters the node's runtime, which owns its
    /// clocks.
    fn query<R>(&self, query: impl FnOnce(&Cluster) -> R) -> Option<R> {
        let process = self.process.as_ref()?;
        simulated::swap(process.turn.take());
        let answer = process.system.block_on(async { query(&process.cluster) });
        process.turn.replace(simulated::swap(None));
        Some(answer)
    }

    /// Advances the node by `ms` of simulated time, adjusted for its clock drift.
    pub(crate) fn turn(&mut self, net: &Network, ms: u64, now_ms: u64) {
        let ms_i = i64::try_from(ms).unwrap_or(0);
        self.drift_carry += ms_i * self.drift_ppm;
        let extra = self.drift_carry / 1_000_000;
        self.drift_carry -= extra * 1_000_000;
        self.wall_ahead_ms += extra;
        let own_ms = u64::try_from((ms_i + extra).max(1)).unwrap_or(1);
        let is_synced = now_ms >= self.disk_busy_until_ms;
        if is_synced {
            self.disk_busy_until_ms = now_ms + self.sync_ms;
        }
        self.disk
            .set_stalled(self.is_running() && now_ms < self.disk_busy_until_ms);
        let disk = Arc::clone(&self.disk);
        let missed = Duration::from_millis(std::mem::take(&mut self.missed_ms));
        self.within(net, async |_| {
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            if is_synced {
                disk.sync();
            }
            tokio::time::sleep(Duration::from_millis(own_ms)).await;
        });
    }

    /// Pauses the process like SIGSTOP. Its clocks keep running.
    pub(crate) fn pause(&mut self, now_ms: u64, for_ms: u64) {
        if !self.is_paused(now_ms) {
            self.paused_until_ms = now_ms + for_ms;
            self.missed_ms += for_ms;
        }
    }

    /// Moves the wall clock by `by_ms`.
    pub(crate) fn jump(&mut self, by_ms: i64) {
        self.wall_ahead_ms += by_ms;
        if let Some(turn) = self
            .process
            .as_mut()
            .and_then(|process| process.turn.get_mut().as_mut())
        {
            turn.wall_ms_at_origin = turn.wall_ms_at_origin.saturating_add_signed(by_ms);
        }
    }

    /// Kills the process immediately.
    pub(crate) fn crash(&mut self, net: &Network, rng: &mut StdRng, power_lost: bool) {
        let Some(process) = self.process.take() else {
            return;
        };
        self.disk.crash(rng, power_lost);
        self.has_power = !power_lost;
        net.process_gone(self.index, !power_lost);
        for pipe in process.pipes.iter().filter_map(std::rc::Weak::upgrade) {
            pipe.borrow_mut().node_closed = true;
        }
        net.set_turn(self.index);
        simulated::swap(process.turn.take());
        process.node.release_services();
        drop(process);
        simulated::swap(None);
        self.paused_until_ms = 0;
        self.missed_ms = 0;
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn lose_disk(&mut self) {
        self.disk = self.disk.replacement();
        self.stored_terms.fill(0);
    }

    /// Starts a graceful shutdown.
    pub(crate) fn begin_stop(&mut self, net: &Network) {
        self.within(net, async |running| {
            if running.stopping.is_some() {
                return;
            }
            let stopping = stop_gracefully(running.cluster.clone(), Arc::clone(running.node));
            *running.stopping = Some(actix_rt::spawn(async move {
                let _ = tokio::time::timeout(STOP_MAX, stopping).await;
            }));
        });
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.stopping.is_some())
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.process.as_ref().is_some_and(|process| {
            process
                .stopping
                .as_ref()
                .is_some_and(|task| task.is_finished())
        })
    }

    /// Whether its memory admits a socket, as a listener asks. `None` without a memory monitor.
    pub(crate) fn admit_socket(&self) -> Option<bool> {
        let process = self.memory.as_ref().and(self.process.as_ref())?;
        Some(process.node.memory_admission().admit_socket())
    }

    pub(crate) fn has_memory_to_be_ready(&self) -> Option<bool> {
        let node = &self.process.as_ref()?.node;
        Some(node.memory_admission().unready_since_ms().is_none())
    }

    /// Accepts a client connection on the listener without a mount point.
    pub(crate) fn accept(&mut self, net: &Network, client: u16) -> Option<Rc<RefCell<Pipe>>> {
        self.accept_on("sim", net, client)
    }

    pub(crate) fn accept_on(
        &mut self,
        listener: &str,
        net: &Network,
        client: u16,
    ) -> Option<Rc<RefCell<Pipe>>> {
        if self.is_stopping() {
            return None;
        }
        self.within(net, async |running| {
            let pipe = Pipe::new();
            running.pipes.retain(|pipe| pipe.strong_count() > 0);
            running.pipes.push(Rc::downgrade(&pipe));
            let accepted = Accepted {
                peer_ip: Some([10, 1, 0, 1].into()),
                peer_port: client,
                local: None,
                listener_port: 1883,
                listener: Arc::new(ListenerName {
                    name: listener.into(),
                    kind: "TCP Listener",
                }),
                secure: false,
                certificate: None,
            };
            Client::start_for(
                Rc::clone(running.local),
                Box::new(NodeEnd(Rc::clone(&pipe))),
                accepted,
            );
            pipe
        })
    }

    /// Starts a task in the node's process, with which it ends.
    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(
        &mut self,
        net: &Network,
        task: impl FnOnce(Arc<ServerContext>) -> F,
    ) {
        self.within(net, async |running| {
            drop(actix_rt::spawn(task(Arc::clone(running.node))))
        });
    }

    /// Whether its metric has counted a report that it could not store since the last call.
    pub(crate) fn has_lost_report(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| {
            let metrics = &process.node.metrics.own;
            let count = metrics.addon_messages_not_stored_total.get();
            std::mem::replace(&mut process.reports_not_stored, count) < count
        })
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.query(Cluster::is_ready).unwrap_or(false)
    }

    /// Whether it runs, and knows the cluster version of this release.
    pub(crate) fn has_newest_version(&self) -> bool {
        self.query(Cluster::cluster_version) == Some(Protocol::default().max)
    }

    /// Whether its process has been ready since it started.
    pub(crate) fn has_been_ready(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.cluster.has_been_ready())
    }

    /// Whether this incarnation of the node may serve clients now.
    pub(crate) fn serves_as(&self, incarnation: u64) -> bool {
        !self.is_stopping()
            && self
                .query(|cluster| cluster.incarnation() == incarnation && !cluster.is_stale())
                .unwrap_or(false)
    }

    /// Whether it reads nothing from its clients, because it may lack acknowledged commands.
    pub(crate) fn is_stale(&self) -> bool {
        self.query(Cluster::is_stale).unwrap_or(true)
    }

    /// Whether the node is ready and all groups have their full number of voters.
    pub(crate) fn is_filled(&self, nodes: usize) -> bool {
        let is_empty_replica = self
            .process
            .as_ref()
            .is_none_or(|process| process.storage.is_empty_replica());
        let status = self.query(Cluster::status);
        self.is_ready()
            && !is_empty_replica
            && status.is_some_and(|status| {
                status
                    .groups
                    .iter()
                    .all(|group| !group.changing && group.voters.len() == nodes.min(VOTERS_MAX))
            })
    }

    /// Whether this node counts `id` as a voter of the group.
    pub(crate) fn has_voter(&self, group: u16, id: NodeId) -> bool {
        self.query(Cluster::status).is_some_and(|status| {
            let group = status.groups.get(usize::from(group));
            group.is_some_and(|it| it.voters.contains(&id))
        })
    }

    pub(crate) fn waiting_for(&self) -> Option<String> {
        self.query(Cluster::status)
            .and_then(|status| status.waiting_for)
            .map(|(reason, _)| reason)
    }

    pub(crate) fn exit(&self) -> Option<Exit> {
        let storage = &self.process.as_ref()?.storage;
        Exit::of(storage, storage.failure().or(self.query(Cluster::failure)?))
    }

    /// Whether an empty replica stands in for the damaged one of a group.
    pub(crate) fn is_quarantined(&self, group: u16) -> bool {
        let damage = self
            .process
            .as_ref()
            .and_then(|it| it.storage.quarantined());
        damage.is_some_and(|damage| damage.affects(group))
    }

    pub(crate) fn read<R>(&self, shard: ShardId, read: impl FnOnce(&State) -> R) -> Option<R> {
        self.query(|cluster| {
            cluster.read(shard, |state| {
                crate::sim::machine::segments::inspecting(|| read(state))
            })
        })
        .flatten()
    }

    /// The record of cluster events in its replica.
    pub(crate) fn event_record(&self) -> Option<Arc<cluster_events::Record>> {
        self.query(|cluster| cluster_events::ClusterEvents::default().record(cluster))
    }

    /// The other nodes that are alive in its replica of `meta`.
    #[cfg(test)]
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.query(Cluster::peers).unwrap_or_default()
    }

    pub(crate) fn leads(&self, shard: ShardId) -> bool {
        self.query(|cluster| cluster.leads(shard)).unwrap_or(false)
    }

    /// The indexes of the groups that it leads.
    #[cfg(test)]
    pub(crate) fn led_groups(&self) -> Vec<u16> {
        let groups = self
            .query(Cluster::status)
            .map(|status| status.groups)
            .unwrap_or_default();
        (0..)
            .zip(groups)
            .filter(|(_, group)| group.leader == Some(self.id()))
            .map(|(index, _)| index)
            .collect()
    }

    pub(crate) fn pending(&self) -> usize {
        self.query(|cluster| {
            (0..cluster.shards())
                .map(|shard| cluster.pending(ShardId(shard)))
                .sum()
        })
        .unwrap_or(0)
    }

    /// The term, applied index and snapshot index of each group.
    pub(crate) fn groups(&self) -> Vec<(u64, u64, u64)> {
        let status = self.query(Cluster::status);
        status.map_or_else(Vec::new, |s| {
            s.groups
                .iter()
                .map(|g| (g.term, g.applied_index, g.snapshot_index))
                .collect()
        })
    }

    /// Starts transferring the leadership of all groups that this node leads.
    pub(crate) fn transfer_leadership(&mut self, net: &Network) {
        self.within(net, async |running| {
            let cluster = running.cluster.clone();
            actix_rt::spawn(async move {
                let _ = cluster.transfer_leadership(None, None, |_| ()).await;
            });
        });
    }

    /// Starts transferring the leadership of a shard to this node.
    pub(crate) fn take_leadership(&mut self, net: &Network, shard: ShardId) {
        let name = self.name.clone();
        self.within(net, async |running| {
            let cluster = running.cluster.clone();
            actix_rt::spawn(async move {
                let _ = cluster
                    .transfer_leadership(Some(&name), Some(&shard.0.to_string()), |_| ())
                    .await;
            });
        });
    }

    /// Starts removing another node from the cluster. The caller retries if needed.
    pub(crate) fn remove_member(&mut self, net: &Network, gone: NodeId) {
        self.within(net, async |running| {
            let cluster = running.cluster.clone();
            actix_rt::spawn(async move {
                let _ = cluster.remove_member(gone, |_| ()).await;
            });
        });
    }
}

/// The parts of a process that `within` exposes.
struct Running<'a> {
    local: &'a Rc<Local>,
    cluster: &'a Cluster,
    node: &'a Arc<ServerContext>,
    pipes: &'a mut Vec<std::rc::Weak<RefCell<Pipe>>>,
    stopping: &'a mut Option<actix_rt::task::JoinHandle<()>>,
}

fn settings_of(node: &SimNode, nodes: usize, settings: &Settings) -> ClusterSettings {
    let index = node.index;
    ClusterSettings {
        enabled: true,
        node_name: node.name.clone(),
        bind: Some(network::address(index)),
        advertised: network::address(index).to_string(),
        seeds: (0..nodes.max(index + 1))
            .map(|node| network::address(node).to_string())
            .collect(),
        expected_nodes: Some(nodes),
        secret: "simulated".to_owned(),
        tls: None,
        ..broker_settings::cluster(settings, node.shards)
    }
}

/// A graceful shutdown with the stages of `broker::stop`.
async fn stop_gracefully(cluster: Cluster, node: Arc<ServerContext>) {
    const STAGE_MAX: Duration = Duration::from_secs(3);
    let none_left = async || {
        while node.connections.load(Ordering::Relaxed) > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    cluster_events::announce_stop(&cluster);
    cluster.begin_stop();
    let _ = tokio::time::timeout(STAGE_MAX, cluster.hand_over()).await;
    let by = Instant::now() + STAGE_MAX;
    let _ = tokio::time::timeout(
        STAGE_MAX,
        drain::disconnect_clients(&node, Selection::All, Some(by), || true),
    )
    .await;
    for hub in node.hubs() {
        hub.post(HubItem::CloseAll {
            reason_code: ReasonCode::ServerShuttingDown,
            tell_shard: true,
        });
    }
    let _ = tokio::time::timeout(STAGE_MAX, none_left()).await;
    let settled = async {
        while (0..cluster.shards()).any(|shard| cluster.pending(ShardId(shard)) > 0) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let _ = tokio::time::timeout(STAGE_MAX, settled).await;
    let _ = tokio::time::timeout(STAGE_MAX, cluster.announce_shutdown()).await;
    cluster.close().await;
}

/// Assembles a node as `broker` does, but on one arbiter.
async fn assemble(
    cluster_settings: ClusterSettings,
    zone: Option<String>,
    setup: &Setup,
    storage: Arc<Storage>,
    arbiter: actix_rt::ArbiterHandle,
) -> Result<(Rc<Local>, Cluster, Arc<ServerContext>), String> {
    let settings = &setup.settings;
    let resources = setup.resources;
    let metrics = Arc::new(Metrics::new().map_err(|e| e.to_string())?);
    let addons = AddonSettings::new(&settings.addons, settings.mqtt.message_expiry_max_s);
    let renderer = Arc::new(AddonRenderer::new(addons, Arc::clone(&metrics)));
    storage.set_disk_reserve(resources.disk_reserve_bytes);
    let node = ServerContext::new(
        broker_settings::node(settings, &resources),
        metrics,
        renderer.clone(),
    );
    let node = Arc::new(
        node.with_resources(resources)
            .with_presence(setup.has_presence)
            .with_client_settings(&setup.config),
    );
    node.connect_arbiters(vec![arbiter]);
    let local = Local::new(Arc::clone(&node), 0);
    node.connect_hubs(vec![Hub::start(Rc::clone(&local))]);
    let shards = cluster_settings.shards;
    let takers = (0..shards)
        .map(|shard| OutboxConsumer::start_for(Arc::clone(&node), ShardId(shard), shards))
        .collect();
    node.connect_outbox_consumers(takers);
    let client = InternalClient::new(Arc::clone(&node));
    renderer.connect(&client);
    let supervisor = Supervisor::start_for(client.clone(), renderer);
    node.signals
        .connect(Box::<SupervisorMailbox>::new(supervisor));
    let hooks: Arc<dyn Hooks> = Arc::new(NodeHooks(Arc::clone(&node)));
    let disk = DiskMonitor::new(Arc::clone(&node), Arc::clone(&storage));
    let cluster = Cluster::start(cluster_settings, zone, storage, Arc::clone(&hooks))
        .await
        .map_err(|e| e.to_string())?;
    node.connect_cluster(cluster.clone());
    InternalClient::new(Arc::clone(&node)).serve_retained_barrier();
    for shard in (0..shards).map(ShardId) {
        hooks.leadership(shard, cluster.leads(shard));
    }
    disk.sample().await;
    // A run must not depend on the CPU limit of the real machine.
    tokio::spawn(disk.run(|| None));
    tokio::spawn(cluster_events::run(client, true, None));
    tokio::spawn(troupemq_server::presence::feed_queues(Arc::clone(&node)));
    Ok((local, cluster, node))
}
