//! The composition root: starts all parts of a node in order and connects them.

mod admin;
mod authentication;
pub(crate) mod disk;
mod health;
#[cfg(test)]
mod in_process_test;
mod mosquitto;
mod restart;
mod sample;
mod services;
mod session_stats;
pub(crate) mod settings;
mod stop;

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::{Arbiter, ArbiterHandle};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::actor::ServerContext;
use crate::actor::auth::{credentials_reload, jwt_reload};
use crate::actor::context::resources::Resources;
use crate::actor::control::cluster_events::NodeHooks;
use crate::actor::control::overload;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{ConsumerMailbox, HubMailbox};
use crate::actor::publish::outbox_consumer::OutboxConsumer;
use crate::actor::shared::declared;
use crate::actor::worker::hub::{Hub, Local};
use crate::addon::sections::{PresenceSettings, SparkplugSettings};
use crate::addon::supervisor::{AddonRenderer, Supervisor};
use crate::addon::{AddonSettings, supervisor::SupervisorMailbox};
use crate::admin::AdminHandle;
use crate::cluster::{Cluster, ClusterError, Hooks};
use crate::config::settings::{HttpListenerKind, PersistenceMode, SHARDS};
use crate::config::{Config, Settings};
use crate::edge::rest::ApiServer;
use crate::edge::{HttpError, HttpHandle};
use crate::internal_client::InternalClient;
use crate::listener::open_files::{FileBudget, TooFewFiles};
use crate::listener::{Bound, ListenerError};
use crate::replica::ShardId;
use crate::service::{ServiceContext, StartError};
use crate::storage::{Mode, ShardCount, Storage, StorageError};
use crate::telemetry::{Metrics, MetricsError};

/// An arbiter index must fit into the lowest byte of a connection number.
const ARBITERS_MAX: usize = 64;
const POLL: Duration = Duration::from_millis(20);

/// Why the broker failed to start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    #[error("{0}")]
    Storage(#[from] StorageError),
    #[error("{0}")]
    Cluster(#[from] ClusterError),
    #[error("{0}")]
    Listener(#[from] ListenerError),
    #[error("{0}")]
    Http(#[from] HttpError),
    #[error("{0}")]
    Metrics(#[from] MetricsError),
    #[error("{0}")]
    OpenFiles(#[from] TooFewFiles),
    /// Threads or a configured service could not be started.
    #[error("{}{}", if is_service_failure(.0) { "" } else { "cannot start threads: " }, .0)]
    Runtime(#[source] std::io::Error),
    #[error("a broker component stopped during startup")]
    Stopped,
}

/// Marks the error of a service inside `BrokerError::Runtime`. The released enum cannot gain a variant.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct ServiceFailure(String);

fn is_service_failure(error: &std::io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<ServiceFailure>() || inner.is::<restart::RestartNeeded>())
}

thread_local! {
    /// State shared by the actors of this arbiter.
    static LOCAL: RefCell<Option<Rc<Local>>> = const { RefCell::new(None) };
}

fn local() -> Option<Rc<Local>> {
    LOCAL.with_borrow(Clone::clone)
}

/// A running broker.
pub struct Broker {
    node: Arc<ServerContext>,
    cluster: Cluster,
    storage: Arc<Storage>,
    runtime: ClusterRuntime,
    arbiters: Vec<Arbiter>,
    listeners: Vec<Bound>,
    http: Vec<HttpHandle>,
    api: Option<ApiServer>,
    health: Arc<health::NodeHealth>,
    shutdown: settings::Shutdown,
    /// `None` if the socket could not be opened.
    admin: Option<AdminHandle>,
    /// Whether the node has left its cluster permanently.
    left: tokio::sync::watch::Receiver<bool>,
    /// Reloads the credentials when they change.
    credentials: Option<actix_rt::task::JoinHandle<()>>,
    /// Reloads the JWT keys when they change.
    keys: Option<actix_rt::task::JoinHandle<()>>,
    /// Maintains the declared shared subscriptions.
    declared: actix_rt::task::JoinHandle<()>,
    /// Measures the overload level.
    overload: actix_rt::task::JoinHandle<()>,
    /// `None` if the broker was started from `Settings` alone.
    services: Option<ServiceContext>,
    /// Stops the admin service of such a broker.
    admin_service: Option<DropGuard>,
    /// Retires the consumers that are not configured any more.
    orphans: Option<actix_rt::task::JoinHandle<()>>,
}

impl Broker {
    /// Starts the node. On return the listeners are bound, but a CONNECT waits until the node is
    /// ready. Must be called inside an actix `System`.
    pub async fn start(settings: &Settings, data: &Path) -> Result<Self, BrokerError> {
        Self::start_with(settings, Resources::default(), data).await
    }

    /// Like [`Self::start`], with the byte limits of `<resources>` instead of their defaults.
    pub async fn start_with(settings: &Settings, resources: Resources, data: &Path) -> Result<Self, BrokerError> {
        Box::pin(Self::start_node(settings, resources, data, None, None)).await
    }

    /// Like [`Self::start`], with all sections and the services that they configure. `file` is
    /// where the configuration was read from.
    pub async fn start_configured(config: Arc<Config>, file: Option<&Path>, data: &Path) -> Result<Self, BrokerError> {
        let resources = config.section().map_or_else(Resources::default, Resources::new);
        Box::pin(Self::start_node(&config.loaded.settings, resources, data, Some((&config, file)), None)).await
    }

    /// Like [`Self::start_configured`] without a file, and serves the REST API and the console on
    /// `console`. If that port is taken, they use a free one.
    #[doc(hidden)]
    pub async fn start_with_console(config: Arc<Config>, console: SocketAddr, data: &Path) -> Result<Self, BrokerError> {
        let resources = config.section().map_or_else(Resources::default, Resources::new);
        Box::pin(Self::start_node(&config.loaded.settings, resources, data, Some((&config, None)), Some(console))).await
    }

    async fn start_node(
        settings: &Settings,
        resources: Resources,
        data: &Path,
        config: Option<(&Arc<Config>, Option<&Path>)>,
        console: Option<SocketAddr>,
    ) -> Result<Self, BrokerError> {
        let files = FileBudget::of_this_process(arbiter_count(), settings.http.len() + usize::from(console.is_some()))?;
        let storage = Arc::new(open_storage(settings, data)?);
        storage.set_disk_reserve(resources.disk_reserve_bytes);
        warn_of_oversized(&resources, &storage);
        let shards = storage.identity().shards;
        let metrics = Arc::new(Metrics::new()?);
        let events = settings::event_log(&settings.event_log, data, &metrics).map_err(BrokerError::Runtime)?;
        let addons = AddonSettings::new(&settings.addons, settings.mqtt.message_expiry_max_s);
        let renderer = Arc::new(AddonRenderer::new(addons, Arc::clone(&metrics)).with_events(events.clone()));
        let sections = config.map(|(config, _)| &**config);
        let authentication = authentication::build(settings, sections, data, &metrics, &events).map_err(BrokerError::Runtime)?;
        let node = ServerContext::new(settings::node_within(settings, &resources), Arc::clone(&metrics), renderer.clone());
        let node = Arc::new(
            node.with_resources(resources)
                .with_auth_service(authentication.gate)
                .with_events(events)
                .with_presence(sections.and_then(Config::section).is_some_and(|it: &PresenceSettings| it.enabled))
                .with_sparkplug(sections.and_then(Config::section).is_some_and(|it: &SparkplugSettings| it.enabled))
                .with_flapping_detector(settings::guard(&settings.security)),
        );

        let arbiters: Vec<Arbiter> = (0..arbiter_count()).map(|_| Arbiter::new()).collect();
        let handles: Vec<ArbiterHandle> = arbiters.iter().map(Arbiter::handle).collect();
        node.connect_arbiters(handles.clone());
        node.connect_hubs(start_hubs(&node, &handles).await?);
        node.connect_outbox_consumers(start_takers(&node, &handles, shards).await?);
        let client = InternalClient::new(Arc::clone(&node));
        let for_addons = client.clone();
        let supervisor = on_arbiter(&handles, 0, move || Supervisor::start_for(for_addons, renderer)).await?;
        node.signals.connect(Box::<SupervisorMailbox>::new(supervisor));

        let runtime = cluster_runtime()?;
        let hooks: Arc<dyn Hooks> = Arc::new(NodeHooks(Arc::clone(&node)));
        let zone = sections.and_then(Config::zone).map(str::to_owned);
        let starting =
            Cluster::start_in_zone(settings::cluster(settings, shards), zone, Arc::clone(&storage), Arc::clone(&hooks));
        let cluster = runtime.spawn(starting).await?.map_err(|error| restart::after_failed_start(error, &storage))?;
        node.connect_cluster(cluster.clone());
        // Repeat the leadership events that fired before the cluster handle was connected.
        for shard in (0..cluster.shards()).map(ShardId) {
            hooks.leadership(shard, cluster.leads(shard));
        }

        let disk = disk::DiskMonitor::new(Arc::clone(&node), Arc::clone(&storage));
        // The first sample precedes the first message. The task ends with the runtime.
        disk.sample().await;
        drop(runtime.spawn(Arc::clone(&disk).run()));
        let health = Arc::new(health::NodeHealth::new(client.clone(), cluster.clone(), disk));
        let sampler = Arc::new(sample::Sampler::new(Arc::clone(&node), Arc::clone(&storage)));
        let (left_sender, left) = tokio::sync::watch::channel(false);
        watch_loops(&node, &handles, &runtime);
        let (declaring, measured) = (Arc::clone(&node), Arc::clone(&node));
        let mut broker = Self {
            node,
            cluster,
            storage,
            runtime,
            arbiters,
            listeners: Vec::new(),
            http: Vec::new(),
            api: None,
            health: Arc::clone(&health),
            shutdown: settings::shutdown(&settings.shutdown),
            admin: None,
            left,
            declared: actix_rt::spawn(declared::run(declaring)),
            overload: actix_rt::spawn(overload::run(measured)),
            credentials: authentication.watch.map(|watch| actix_rt::spawn(credentials_reload::run(watch))),
            keys: authentication.keys.map(|keys| actix_rt::spawn(jwt_reload::run(keys))),
            services: None,
            admin_service: None,
            orphans: None,
        };
        let admin = admin::NodeAdmin::new(Arc::clone(&broker.node), broker.cluster.clone(), Arc::clone(&health), left_sender);
        let admin = Arc::new(admin);
        let parts = services::Parts {
            admin: Arc::clone(&admin),
            health: Arc::clone(&health),
            sampler: Arc::clone(&sampler),
            files,
            console,
        };
        let failed = |StartError(text)| BrokerError::Runtime(std::io::Error::other(ServiceFailure(text)));
        if let Some((config, file)) = config {
            let context = ServiceContext::new(client.clone(), Arc::clone(config), file.map(Path::to_owned), data.to_owned());
            authentication.remotes.start(&context).map_err(failed)?;
            broker.api = services::start(&context, &parts).await.map_err(failed)?;
            broker.services = Some(context);
        } else {
            let stopping = CancellationToken::new();
            services::start_admin(&client, (settings, None), data, &parts, stopping.clone()).map_err(failed)?;
            broker.admin_service = Some(stopping.drop_guard());
        }
        broker.orphans = Some(actix_rt::spawn(client.finish_start()));
        for http in settings.http.iter().filter(|http| config.is_none() || http.kind != HttpListenerKind::RestApi) {
            let address = SocketAddr::new(http.bind_address, http.port);
            let (element, surface) = settings::surface(http);
            let (metrics, health) = (Arc::clone(&metrics), Arc::clone(&health));
            let serving =
                crate::edge::serve(address, element, surface, files.http_connections_max, metrics, sampler.clone(), health);
            broker.http.push(serving.await?);
        }
        for listener in &settings.listeners {
            let timeout_ms = settings.restrictions.no_connect_idle_timeout_ms;
            let options = config.map(|(config, _)| config.listener_options(&listener.name)).unwrap_or_default();
            broker.listeners.push(crate::listener::start_with(listener, options, &handles, local, timeout_ms, files)?);
        }
        health.set_listeners(broker.listeners.clone());
        broker.admin = open_admin(&broker.runtime, data.to_owned(), admin).await?;
        Ok(broker)
    }

    /// Resolves when the node is ready for clients.
    pub async fn ready(&self) {
        while !self.cluster.is_ready() || !self.node.has_declared_queues() {
            actix_rt::time::sleep(POLL).await;
        }
    }

    /// The bound MQTT listeners.
    pub fn listeners(&self) -> &[Bound] {
        &self.listeners
    }

    /// The bound HTTP listeners.
    pub fn http(&self) -> &[HttpHandle] {
        &self.http
    }

    /// The configured services. `None` unless the node was started with [`Self::start_configured`].
    pub fn services(&self) -> Option<&ServiceContext> {
        self.services.as_ref()
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Resolves when the node has left its cluster on an operator's request. The process should
    /// then exit.
    pub async fn left(&self) {
        let mut left = self.left.clone();
        if left.wait_for(|left| *left).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The fatal error that requires the broker to stop, such as a disk failure. A member with damaged data
    /// also reports here that it must be started again, in order to be refilled by its peers.
    pub fn failure(&self) -> Option<String> {
        // A storage failure also stops the Raft groups, whose errors name no remedy.
        let failure = self.storage.failure().or_else(|| self.cluster.failure());
        if failure.is_some() {
            restart::quarantine_damage(&self.storage);
        }
        self.storage.restart_reason().map(str::to_owned).or(failure)
    }
}

/// Opens the admin socket. A failure is only logged, because the node can serve clients without it.
async fn open_admin(
    runtime: &ClusterRuntime,
    data: PathBuf,
    handler: Arc<admin::NodeAdmin>,
) -> Result<Option<AdminHandle>, BrokerError> {
    let opened = runtime.spawn(async move {
        // With in-memory persistence, the directory may not exist yet.
        std::fs::create_dir_all(&data)?;
        crate::admin::serve(&data, handler)
    });
    Ok(match opened.await? {
        Ok(handle) => Some(handle),
        Err(error) => {
            tracing::warn!(%error, "cannot open the admin socket in the data directory; `troupemq cluster` cannot reach this node");
            None
        }
    })
}

/// Warns of `<resources>` values that do not fit this machine.
fn warn_of_oversized(resources: &Resources, storage: &Storage) {
    if let Some(warning) = crate::telemetry::memory_limit_bytes().and_then(|limit| resources.budget_warning(limit)) {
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

fn open_storage(settings: &Settings, data: &Path) -> Result<Storage, StorageError> {
    let mode = match settings.persistence {
        PersistenceMode::File => Mode::File,
        PersistenceMode::InMemory => Mode::InMemory,
    };
    let shards = settings.cluster.shards.map_or(ShardCount::StoredOr(SHARDS), ShardCount::Exactly);
    let repairs =
        crate::storage::repair::Repairs { purge_mark_of: crate::cluster::purge_mark_of, may_refill: settings.cluster.enabled };
    Storage::open_repairing(data, mode, &settings.cluster.node_name, shards, clock::wall_ms(), repairs)
}

fn arbiter_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).clamp(1, ARBITERS_MAX)
}

/// A separate runtime for consensus and storage, so that a busy client never delays a heartbeat.
struct ClusterRuntime(Option<tokio::runtime::Runtime>);

impl ClusterRuntime {
    /// Runs a future on this runtime. The result can be awaited on any runtime.
    fn spawn<F>(&self, future: F) -> impl Future<Output = Result<F::Output, BrokerError>> + use<F>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let task = self.0.as_ref().map(|runtime| runtime.spawn(future));
        async move {
            match task {
                Some(task) => task.await.map_err(|_| BrokerError::Stopped),
                None => Err(BrokerError::Stopped),
            }
        }
    }
}

impl Drop for ClusterRuntime {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which is not allowed inside another one.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn cluster_runtime() -> Result<ClusterRuntime, BrokerError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(arbiter_count().max(2))
        .thread_name("cluster")
        .enable_all()
        .build()
        .map_err(BrokerError::Runtime)?;
    Ok(ClusterRuntime(Some(runtime)))
}

/// Measures event-loop lag on each arbiter, and on the cluster runtime as a whole.
fn watch_loops(node: &ServerContext, arbiters: &[ArbiterHandle], runtime: &ClusterRuntime) {
    for (number, arbiter) in arbiters.iter().enumerate() {
        arbiter.spawn(node.load.lags.watch(&number.to_string(), &node.metrics));
    }
    drop(runtime.spawn(node.load.lags.watch("cluster", &node.metrics)));
}

async fn start_hubs(node: &Arc<ServerContext>, arbiters: &[ArbiterHandle]) -> Result<Vec<HubMailbox>, BrokerError> {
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

async fn start_takers(
    node: &Arc<ServerContext>,
    arbiters: &[ArbiterHandle],
    shards: u16,
) -> Result<Vec<ConsumerMailbox>, BrokerError> {
    let mut takers = Vec::new();
    for shard in 0..shards {
        let node = Arc::clone(node);
        let start = move || OutboxConsumer::start_for(node, ShardId(shard), shards);
        takers.push(on_arbiter(arbiters, usize::from(shard), start).await?);
    }
    Ok(takers)
}

/// Runs a function on an arbiter and returns its result.
async fn on_arbiter<T: Send + 'static>(
    arbiters: &[ArbiterHandle],
    number: usize,
    make: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BrokerError> {
    let (sender, receiver) = oneshot::channel();
    let arbiter = arbiters.get(number % arbiters.len().max(1)).ok_or(BrokerError::Stopped)?;
    arbiter.spawn_fn(move || drop(sender.send(make())));
    receiver.await.map_err(|_| BrokerError::Stopped)
}

/// Replaces an unspecified IP address with loopback, so that a local client can connect to it.
pub fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(std::net::Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}
