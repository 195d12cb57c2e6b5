//! Starts a node: its storage, actors, cluster, services and listeners, in this order.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use actix_rt::{Arbiter, ArbiterHandle};
use tokio::sync::oneshot;

use super::admin_socket::OpenSocket;
use super::authentication::{self, Authentication};
use super::commands::NodeCommands;
use super::disk::DiskMonitor;
use super::health::NodeHealth;
use super::sample::Sampler;
use super::services::{self, Parts};
use super::{Broker, BrokerError, ClusterRuntime, StartOptions, forecast, restart, settings};
use crate::actor::ServerContext;
use crate::actor::auth::{credentials_reload, jwt_reload};
use crate::actor::context::resources::Resources;
use crate::actor::control::cluster_events::NodeHooks;
use crate::actor::control::overload;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{ConsumerMailbox, HubMailbox};
use crate::actor::memory;
use crate::actor::publish::outbox_consumer::OutboxConsumer;
use crate::actor::shared::declared;
use crate::actor::supervisor::SupervisorMailbox;
use crate::actor::supervisor::{AddonRenderer, Supervisor};
use crate::actor::worker::hub::{Hub, Local};
use crate::addon::sections::{ClusterEventsSettings, PresenceSettings, SparkplugSettings};
use crate::addon::{AddonSettings, cluster_events};
use crate::cluster::blocking::raft_runtime;
use crate::cluster::clock::start_tick;
use crate::cluster::{Cluster, Hooks, ask_peers_for_shards};
use crate::config::settings::{HttpListenerKind, PersistenceMode, SHARDS};
use crate::config::{Config, Settings};
use crate::internal_client::InternalClient;
use crate::listener;
use crate::listener::open_files::FileBudget;
use crate::listener::tls::resumption::{NodeTickets, share_keys};
use crate::replica::ShardId;
use crate::service::ServiceContext;
use crate::storage::{Mode, ShardCount, Storage, StorageError};
use crate::telemetry::Metrics;
use crate::telemetry::cpu_throttling::CpuThrottling;

thread_local! {
    /// State shared by the actors of this arbiter.
    static LOCAL: RefCell<Option<Rc<Local>>> = const { RefCell::new(None) };
}

fn local() -> Option<Rc<Local>> {
    LOCAL.with_borrow(Clone::clone)
}

/// The fields of [`StartOptions`], and those that follow from them.
pub(super) struct Startup<'a> {
    config: &'a Arc<Config>,
    file: Option<&'a Path>,
    data: &'a Path,
    console: Option<SocketAddr>,
    settings: &'a Settings,
    resources: Resources,
}

impl<'a> Startup<'a> {
    pub(super) fn new(options: &StartOptions<'a>) -> Self {
        let config = options.config;
        let settings = &config.loaded.settings;
        Self {
            config,
            file: options.file,
            data: options.data,
            console: options.console,
            settings,
            resources: Resources::new(&settings.resources, settings.mqtt.queues),
        }
    }

    pub(super) async fn run(self) -> Result<Broker, BrokerError> {
        let http_listeners = self.settings.http.len() + usize::from(self.console.is_some());
        let threads = self.resources.threads();
        let files = FileBudget::of_this_process(threads, http_listeners)?;
        let storage = Arc::new(open_storage(self.settings, self.data).await?);
        storage.set_disk_reserve(self.resources.disk_reserve_bytes);
        warn_of_oversized(&self.resources, &storage);

        let (node, renderer, authentication) = self.build_context()?;
        let arbiters: Vec<Arbiter> = (0..threads).map(|_| Arbiter::new()).collect();
        let handles: Vec<ArbiterHandle> = arbiters.iter().map(Arbiter::handle).collect();
        let client = start_actors(&node, &handles, renderer, storage.identity().shards).await?;

        let runtime = cluster_runtime(storage.identity().shards, threads)?;
        let cluster = self.start_cluster(&node, &storage, &runtime).await?;
        let disk = start_disk_monitor(&node, &storage, &runtime).await;
        drop(runtime.spawn(memory::monitor::start(Arc::clone(&node))));
        let history = (self.settings.persistence == PersistenceMode::File)
            .then(|| forecast::file_in(self.data));
        drop(runtime.spawn(forecast::run(Arc::clone(&node), cluster.clone(), history)));
        let health = Arc::new(NodeHealth::new(client.clone(), cluster.clone(), disk));
        let sampler = Arc::new(Sampler::new(Arc::clone(&node), Arc::clone(&storage)));
        let (left_sender, left) = tokio::sync::watch::channel(false);
        watch_loops(&node, &handles, &runtime);
        let services = ServiceContext::new(
            client.clone(),
            Arc::clone(self.config),
            self.file.map(Path::to_owned),
            self.data.to_owned(),
        );
        let mut broker = Broker {
            declared: actix_rt::spawn(declared::run(Arc::clone(&node))),
            overload: actix_rt::spawn(overload::run(Arc::clone(&node))),
            credentials: authentication
                .watch
                .map(|watch| actix_rt::spawn(credentials_reload::run(watch))),
            keys: authentication
                .keys
                .map(|keys| actix_rt::spawn(jwt_reload::run(keys))),
            node,
            cluster,
            storage,
            runtime,
            arbiters,
            health: Arc::clone(&health),
            shutdown: settings::shutdown(&self.settings.shutdown),
            left,
            listeners: Vec::new(),
            http: Vec::new(),
            api: None,
            admin_socket: None,
            services,
            orphans: None,
        };

        let commands = NodeCommands::new(
            Arc::clone(&broker.node),
            broker.cluster.clone(),
            Arc::clone(&health),
            left_sender,
            self.settings.cluster.enabled,
        );
        let parts = Parts {
            commands: Arc::new(commands),
            health,
            sampler,
            files,
            console: self.console,
        };
        authentication.remotes.start(&broker.services)?;
        let (api, local_api) = services::start(&broker.services, &parts).await?;
        broker.api = api;
        broker.orphans = Some(actix_rt::spawn(client.finish_start()));
        self.start_cluster_events(client, &broker.runtime);
        self.open_listeners(&mut broker, &handles, &parts).await?;
        // Last, so that a node that says that it is ready has its listeners.
        broker.admin_socket = OpenSocket::open(self.data, local_api);
        Ok(broker)
    }

    /// Builds the state that all actors share. The returned `Authentication` has given its service
    /// to that state.
    fn build_context(
        &self,
    ) -> Result<(Arc<ServerContext>, Arc<AddonRenderer>, Authentication), BrokerError> {
        let Self {
            config,
            settings,
            resources,
            data,
            ..
        } = *self;
        let metrics = Arc::new(Metrics::new()?);
        let cores_used = &metrics.hivemq.cpu_cores_used;
        cores_used.set(
            cores_used
                .get()
                .min(resources.threads().try_into().unwrap_or(i64::MAX)),
        );
        let events = settings::event_log(&settings.event_log, data, &metrics)
            .map_err(BrokerError::Threads)?;
        let addons = AddonSettings::new(&settings.addons, settings.mqtt.message_expiry_max_s);
        let renderer =
            Arc::new(AddonRenderer::new(addons, Arc::clone(&metrics)).with_events(events.clone()));
        let mut authentication =
            authentication::build(config, data, &metrics, &events, resources.hash_threads())?;
        let node = ServerContext::new(
            settings::node(settings, &resources),
            metrics,
            renderer.clone(),
        )
        .with_resources(resources)
        .with_auth_service(authentication.service.take())
        .with_authorizer(authentication.remotes.authorizer())
        .with_events(events)
        .with_presence(
            config
                .section()
                .is_some_and(|it: &PresenceSettings| it.enabled),
        )
        .with_sparkplug(
            config
                .section()
                .is_some_and(|it: &SparkplugSettings| it.enabled),
        )
        .with_flapping_detector(settings::flapping_detector(&settings.security))
        .with_client_settings(config);
        Ok((Arc::new(node), renderer, authentication))
    }

    async fn start_cluster(
        &self,
        node: &Arc<ServerContext>,
        storage: &Arc<Storage>,
        runtime: &ClusterRuntime,
    ) -> Result<Cluster, BrokerError> {
        let hooks: Arc<dyn Hooks> = Arc::new(NodeHooks(Arc::clone(node)));
        let zone = self.settings.cluster.zone.clone();
        let settings = settings::cluster(self.settings, storage.identity().shards);
        let starting = Cluster::start(settings, zone, Arc::clone(storage), Arc::clone(&hooks));
        let cluster = runtime
            .spawn(starting)
            .await?
            .map_err(|error| restart::after_failed_start(error, storage))?;
        node.connect_cluster(cluster.clone());
        // Repeat the leadership events that fired before the cluster handle was connected.
        for shard in (0..cluster.shards()).map(ShardId) {
            report_leadership(
                || cluster.leads(shard),
                |leads| hooks.leadership(shard, leads),
            );
        }
        Ok(cluster)
    }

    /// The task ends with the runtime.
    fn start_cluster_events(&self, client: InternalClient, runtime: &ClusterRuntime) {
        let is_published = self
            .config
            .section()
            .is_some_and(|it: &ClusterEventsSettings| it.enabled);
        let expiry_s = self.settings.mqtt.message_expiry_max_s;
        drop(runtime.spawn(cluster_events::run(client, is_published, expiry_s)));
    }

    /// Opens the HTTP listeners that no service has opened, and the MQTT listeners.
    async fn open_listeners(
        &self,
        broker: &mut Broker,
        arbiters: &[ArbiterHandle],
        parts: &Parts,
    ) -> Result<(), BrokerError> {
        let Parts {
            health,
            sampler,
            files,
            ..
        } = parts;
        for http in self
            .settings
            .http
            .iter()
            .filter(|http| http.kind != HttpListenerKind::RestApi)
        {
            let address = SocketAddr::new(http.bind_address, http.port);
            let (element, surface) = settings::surface(http);
            let metrics = Arc::clone(&broker.node.metrics);
            let health = Arc::clone(health);
            let serving = troupemq_http::serve(
                address,
                element,
                surface,
                files.http_connections_max,
                metrics,
                sampler.clone(),
                health,
            );
            broker.http.push(serving.await?);
        }
        let tickets = NodeTickets::new(&broker.node.metrics)?;
        let links = self.settings.cluster.clone();
        let sharing = share_keys(Arc::clone(&broker.node), tickets.clone(), links);
        // The task ends with the runtime.
        drop(broker.runtime.spawn(sharing));
        let shared = listener::Shared {
            arbiters,
            local,
            no_connect_idle_timeout_ms: self.settings.restrictions.no_connect_idle_timeout_ms,
            files: *files,
            tickets: &tickets,
        };
        for settings in &self.settings.listeners {
            broker.listeners.push(listener::start(settings, &shared)?);
        }
        health.set_listeners(broker.listeners.clone());
        Ok(())
    }
}

/// The cluster's thread may report a change meanwhile. The older value must not be the last one
/// reported, because the shard's dispatchers and outbox consumer would then stay stopped on its
/// leader.
fn report_leadership(leads: impl Fn() -> bool, mut report: impl FnMut(bool)) {
    loop {
        let reported = leads();
        report(reported);
        if leads() == reported {
            return;
        }
    }
}

/// Starts the hubs, the outbox consumers and the add-on supervisor. They must run before the shards
/// apply entries.
async fn start_actors(
    node: &Arc<ServerContext>,
    arbiters: &[ArbiterHandle],
    renderer: Arc<AddonRenderer>,
    shards: u16,
) -> Result<InternalClient, BrokerError> {
    node.connect_arbiters(arbiters.to_vec());
    node.connect_hubs(start_hubs(node, arbiters).await?);
    node.connect_outbox_consumers(start_outbox_consumers(node, arbiters, shards).await?);
    let client = InternalClient::new(Arc::clone(node));
    renderer.connect(&client);
    let for_addons = client.clone();
    let supervisor = on_arbiter(arbiters, 0, move || {
        Supervisor::start_for(for_addons, renderer)
    })
    .await?;
    node.signals
        .connect(Box::<SupervisorMailbox>::new(supervisor));
    Ok(client)
}

async fn start_disk_monitor(
    node: &Arc<ServerContext>,
    storage: &Arc<Storage>,
    runtime: &ClusterRuntime,
) -> Arc<DiskMonitor> {
    let disk = DiskMonitor::new(Arc::clone(node), Arc::clone(storage));
    // The first sample precedes the first message. The task ends with the runtime.
    disk.sample().await;
    drop(runtime.spawn(Arc::clone(&disk).run(CpuThrottling::current)));
    disk
}

/// Warns of `<resources>` values that do not fit this machine.
fn warn_of_oversized(resources: &Resources, storage: &Storage) {
    if let Some(warning) =
        crate::telemetry::memory_limit_bytes().and_then(|limit| resources.budget_warning(limit))
    {
        tracing::warn!("{warning}");
    }
    let volume_bytes = storage.disk_space().map(|space| space.volume.total_bytes);
    if let Some((reserve_bytes, volume_bytes)) = resources.disk_reserve_bytes.zip(volume_bytes)
        && reserve_bytes > volume_bytes / 2
    {
        tracing::warn!(
            reserve_bytes,
            volume_bytes,
            "<resources><disk-reserve> is more than half of the data volume, so few messages can be stored; lower it"
        );
    }
}

/// Without a configured number of shards, a node has that of its data, of its peers, or the default.
async fn open_storage(settings: &Settings, data: &Path) -> Result<Storage, StorageError> {
    if let Some(shards) = settings.cluster.shards {
        return open_with_shards(settings, data, ShardCount::Exactly(shards));
    }
    let storage = open_with_shards(settings, data, ShardCount::StoredOr(SHARDS))?.following_peers();
    if !settings.cluster.enabled || !storage.may_adopt_shards() {
        return Ok(storage);
    }
    let identity = storage.identity();
    let adopted = match restart::adopted_shards() {
        Some(shards) => Some(shards),
        None => {
            let cluster = settings::cluster(settings, identity.shards);
            ask_peers_for_shards(&cluster, &identity).await
        }
    };
    let Some(shards) = adopted.filter(|shards| *shards != identity.shards) else {
        return Ok(storage);
    };
    tracing::info!(shards, "adopted the peers' number of shards");
    drop(storage);
    open_with_shards(settings, data, ShardCount::Exactly(shards)).map(Storage::following_peers)
}

fn open_with_shards(
    settings: &Settings,
    data: &Path,
    shards: ShardCount,
) -> Result<Storage, StorageError> {
    let mode = match settings.persistence {
        PersistenceMode::File => Mode::File,
        PersistenceMode::InMemory => Mode::InMemory,
    };
    let repairs = crate::storage::repair::Repairs {
        purge_mark_of: crate::cluster::purge_mark_of,
        may_refill: settings.cluster.enabled,
    };
    Storage::open_repairing(
        data,
        mode,
        &settings.cluster.node_name,
        shards,
        clock::wall_ms(),
        repairs,
    )
}

fn cluster_runtime(shards: u16, threads: usize) -> Result<ClusterRuntime, BrokerError> {
    let runtime = raft_runtime(shards, threads).map_err(BrokerError::Threads)?;
    Ok(ClusterRuntime(Some(runtime)))
}

/// Starts the tick of each arbiter and of the cluster runtime, and measures their event-loop lag.
fn watch_loops(node: &ServerContext, arbiters: &[ArbiterHandle], runtime: &ClusterRuntime) {
    for (number, arbiter) in arbiters.iter().enumerate() {
        arbiter.spawn_fn(start_tick);
        arbiter.spawn(node.load.lags.watch(&number.to_string(), &node.metrics));
    }
    drop(runtime.spawn(async { start_tick() }));
    drop(runtime.spawn(node.load.lags.watch("cluster", &node.metrics)));
}

async fn start_hubs(
    node: &Arc<ServerContext>,
    arbiters: &[ArbiterHandle],
) -> Result<Vec<HubMailbox>, BrokerError> {
    let mut hubs = Vec::new();
    for index in 0..arbiters.len() {
        let node = Arc::clone(node);
        let start = move || {
            let local = Local::new(node, index);
            LOCAL.with_borrow_mut(|slot| *slot = Some(Rc::clone(&local)));
            Hub::start(local)
        };
        hubs.push(on_arbiter(arbiters, index, start).await?);
    }
    Ok(hubs)
}

async fn start_outbox_consumers(
    node: &Arc<ServerContext>,
    arbiters: &[ArbiterHandle],
    shards: u16,
) -> Result<Vec<ConsumerMailbox>, BrokerError> {
    let mut consumers = Vec::new();
    for shard in 0..shards {
        let node = Arc::clone(node);
        let start = move || OutboxConsumer::start_for(node, ShardId(shard), shards);
        consumers.push(on_arbiter(arbiters, usize::from(shard), start).await?);
    }
    Ok(consumers)
}

/// Runs a function on an arbiter and returns its result.
async fn on_arbiter<T: Send + 'static>(
    arbiters: &[ArbiterHandle],
    number: usize,
    make: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BrokerError> {
    let (sender, receiver) = oneshot::channel();
    let arbiter = arbiters
        .get(number % arbiters.len().max(1))
        .ok_or(BrokerError::Stopped)?;
    arbiter.spawn_fn(move || drop(sender.send(make())));
    receiver.await.map_err(|_| BrokerError::Stopped)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn an_election_during_the_report_of_leadership_is_reported_last() {
        let leads = Cell::new(false);
        let mut reports = Vec::new();
        let win_and_report = |reported| {
            leads.set(true);
            reports.push(reported);
        };
        report_leadership(|| leads.get(), win_and_report);
        assert_eq!(reports, [false, true]);
    }
}
