//! The environment of the optional services: connectors, SSE, KubeMQ and the REST API.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::actor::context::ServerContext;
use crate::config::Config;
use crate::consumer::{Consumer, ConsumerSpec, Sink, SpecError};
use crate::internal_client::InternalClient;

/// Why a service cannot start. The text says what failed, where, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

impl From<SpecError> for StartError {
    fn from(error: SpecError) -> Self {
        Self(error.to_string())
    }
}

/// What a service gets from the broker. It is cheap to clone.
///
/// Services start before the MQTT listeners open and before the node is ready, so a start must not
/// wait for the cluster or for an external system.
#[derive(Clone)]
pub struct ServiceContext(Arc<Inner>);

struct Inner {
    client: InternalClient,
    config: Arc<Config>,
    config_file: Option<PathBuf>,
    data: PathBuf,
    /// Started on first use, so that a node without services has no threads for them.
    runtime: OnceLock<Option<Runtime>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
    finishing: CancellationToken,
    reloads: watch::Sender<u64>,
    endpoints: Mutex<Vec<(&'static str, String)>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which is not allowed inside another one.
        if let Some(runtime) = self.runtime.take().flatten() {
            runtime.shutdown_background();
        }
    }
}

impl ServiceContext {
    pub fn new(
        client: InternalClient,
        config: Arc<Config>,
        config_file: Option<PathBuf>,
        data: PathBuf,
    ) -> Self {
        Self(Arc::new(Inner {
            client,
            config,
            config_file,
            data,
            runtime: OnceLock::new(),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
            finishing: CancellationToken::new(),
            reloads: watch::Sender::new(0),
            endpoints: Mutex::default(),
        }))
    }

    pub fn node(&self) -> &Arc<ServerContext> {
        self.0.client.node()
    }

    pub fn client(&self) -> &InternalClient {
        &self.0.client
    }

    /// The configuration that the node started with.
    pub fn config(&self) -> &Arc<Config> {
        &self.0.config
    }

    /// `None` for the built-in configuration.
    pub fn config_file(&self) -> Option<&Path> {
        self.0.config_file.as_deref()
    }

    /// The data directory. With in-memory persistence it may not exist.
    pub fn data(&self) -> &Path {
        &self.0.data
    }

    /// A multi-threaded runtime for the services, apart from the arbiters and from consensus.
    pub fn runtime(&self) -> Handle {
        let runtime = self.0.runtime.get_or_init(|| {
            start_runtime(self.node().resources().threads())
                .inspect_err(
                    |error| tracing::error!(%error, "cannot start threads for the services"),
                )
                .ok()
        });
        runtime
            .as_ref()
            .map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }

    /// Runs a task on [`Self::runtime`]. It should end soon after [`Self::stopping`] is cancelled:
    /// the shutdown waits a short time for it, while the cluster still takes commands.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.0.tasks.spawn_on(task, &self.runtime())
    }

    /// [`InternalClient::consume`] on [`Self::runtime`].
    pub fn consume<S: Sink>(
        &self,
        spec: ConsumerSpec,
        make_sink: impl FnMut() -> S + Send + 'static,
    ) -> Result<Consumer, SpecError> {
        let _runtime = self.runtime().enter();
        self.0.client.consume(spec, make_sink)
    }

    /// Cancelled when the node stops accepting clients.
    pub fn stopping(&self) -> CancellationToken {
        self.0.stopping.child_token()
    }

    /// Cancelled after [`Self::stopping`], when the node has disconnected its clients.
    pub fn finishing(&self) -> CancellationToken {
        self.0.finishing.child_token()
    }

    /// Changes at each SIGHUP.
    pub fn reloads(&self) -> watch::Receiver<u64> {
        self.0.reloads.subscribe()
    }

    /// Asks the services to read their files again.
    pub fn request_reload(&self) {
        self.0.reloads.send_modify(|count| *count += 1);
    }

    /// Adds a line to the start banner, such as `("SSE", "http://127.0.0.1:8090/mqtt-sse")`.
    pub fn announce(&self, what: &'static str, address: String) {
        self.0.endpoints.lock().push((what, address));
    }

    /// The lines given to [`Self::announce`].
    pub fn endpoints(&self) -> Vec<(&'static str, String)> {
        self.0.endpoints.lock().clone()
    }

    /// Cancels [`Self::stopping`].
    pub fn begin_stop(&self) {
        self.0.stopping.cancel();
        self.0.tasks.close();
    }

    /// Cancels [`Self::finishing`], and waits for the tasks for at most `allowed`. Call it after
    /// [`Self::begin_stop`].
    pub async fn finish_stop(&self, allowed: Duration) {
        self.0.finishing.cancel();
        let _ = tokio::time::timeout(allowed, self.0.tasks.wait()).await;
        self.node().release_services();
    }
}

fn start_runtime(threads: usize) -> io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.clamp(2, 16))
        .thread_name("services")
        .enable_all()
        .build()
}
