//! The composition root: `Broker` owns all parts of a node. `start` starts and connects them, and
//! `stop` ends them.

mod admin_socket;
mod authentication;
mod commands;
pub(crate) mod disk;
mod forecast;
mod health;
#[cfg(test)]
mod in_process_test;
mod mosquitto;
mod restart;
mod sample;
mod services;
mod session_stats;
pub(crate) mod settings;
mod start;
mod stop;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix_rt::Arbiter;

use self::admin_socket::OpenSocket;
use self::start::Startup;
use crate::actor::ServerContext;
use crate::cluster::{Cluster, ClusterError};
use crate::config::Config;
use crate::listener::open_files::TooFewFiles;
use crate::listener::{Bound, ListenerError};
use crate::service::{ServiceContext, StartError};
use crate::storage::{Storage, StorageError};
use crate::telemetry::MetricsError;
use troupemq_http::rest::ApiServer;
use troupemq_http::{HttpError, HttpHandle};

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
    #[error("cannot start threads: {0}")]
    Threads(#[source] std::io::Error),
    /// A configured service could not be started.
    #[error("{0}")]
    Service(String),
    /// The start found damaged data, which the next start puts in quarantine.
    #[error("{0}")]
    RestartNeeded(String),
    #[error("a broker component stopped during startup")]
    Stopped,
}

impl From<StartError> for BrokerError {
    fn from(StartError(text): StartError) -> Self {
        Self::Service(text)
    }
}

/// The inputs of a node's start.
pub struct StartOptions<'a> {
    pub config: &'a Arc<Config>,
    /// Where `config` was read from.
    pub file: Option<&'a Path>,
    pub data: &'a Path,
    /// Where a node without a configuration file serves the REST API and the console. If that port
    /// is taken, they use a free one.
    pub console: Option<SocketAddr>,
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
    admin_socket: Option<OpenSocket>,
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
    services: ServiceContext,
    /// Retires the consumers that are not configured any more.
    orphans: Option<actix_rt::task::JoinHandle<()>>,
}

impl Broker {
    /// Starts the node. On return the listeners are bound, but a CONNECT waits until the node is
    /// ready. Must be called inside an actix `System`.
    pub async fn start(options: StartOptions<'_>) -> Result<Self, BrokerError> {
        Box::pin(Startup::new(&options).run()).await
    }

    /// Resolves when the node is ready for clients.
    pub async fn ready(&self) {
        while !self.cluster.is_ready()
            || !self.node.has_declared_queues()
            || !self.listeners.iter().all(Bound::is_running)
        {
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

    /// The configured services.
    pub fn services(&self) -> &ServiceContext {
        &self.services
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

    /// The fatal error that requires the broker to stop, such as a disk failure. A member with
    /// damaged data also reports here that it must be started again, in order to be refilled by its
    /// peers. So does a node without data whose peers turn out to have another number of shards.
    pub fn failure(&self) -> Option<String> {
        // A storage failure also stops the Raft groups, whose errors name no remedy.
        let failure = self.storage.failure().or_else(|| self.cluster.failure());
        if failure.is_some() {
            restart::quarantine_damage(&self.storage);
        }
        self.storage.restart_reason().map(str::to_owned).or(failure)
    }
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

/// Replaces an unspecified IP address with loopback, so that a local client can connect to it.
pub fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(std::net::Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}
