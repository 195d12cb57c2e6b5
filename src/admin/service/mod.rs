//! The admin service, which answers for the whole cluster. It runs on every node, and the REST API
//! is its network interface.
//!
//! Replicated state is read from the local replicas in small chunks (`scan`), so a shard is never
//! locked for long. What only one node knows is requested from that node (`peers`). Trace
//! recordings and logins are kept outside the shards, in `records`.

mod abandoned;
mod audit;
mod authorization;
pub(crate) mod bans;
mod clients;
mod connectors;
mod control;
mod cursor;
mod detected_bans;
mod diagnosis;
mod diagnostics;
pub(crate) mod files;
mod peers;
mod progress;
mod publish;
mod purge;
mod queue_limit;
mod queue_room;
mod queues;
pub(crate) mod records;
mod retained;
mod scan;
mod shared;
mod subscriptions;
mod totals;
mod traces;
mod typed_text;
pub(crate) mod users;

pub use typed_text::padding_warning;
#[cfg(any(test, feature = "fuzzing"))]
pub use users::import::fuzz;
pub use users::import::logins::plain_logins;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use troupemq_cluster::Cluster;
use troupemq_core::replica::{Command, NodeId, ShardId, State};
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::memory::charge::Cost;
use troupemq_server::actor::memory::state::Need;
use troupemq_server::actor::memory::state::disk_budget::StoredCharge;
use troupemq_server::internal_client::InternalClient;
use troupemq_telemetry::event_log::{EventLogFiles, Files};

pub(crate) use abandoned::AbandonedSearch;
pub(crate) use bans::BanTarget;
pub(crate) use clients::{ClientSearch, parse_network};
pub use control::{ClusterCommand, NodeControl};
pub use cursor::Cursor;
pub(crate) use diagnosis::list::{FindingOrder, FindingPage, FindingSearch, RecentFindings};
pub use files::replace as replace_file;
pub use progress::Progress;
pub use queue_limit::QueueLimit;
pub use queues::QueueOwner;
pub(crate) use queues::group_id;
pub use scan::Listing;

use crate::memory;
use crate::rest::ApiError;
use crate::rest::model::{Ban, Import, StatusReport, Timestamp};
use records::Records;
use traces::Recordings;

/// The interval at which records are passed to nodes that missed them, and traces are written.
const TICK: Duration = Duration::from_millis(500);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of one node's service.
#[derive(Debug, Clone)]
pub struct AdminSettings {
    /// For records, traces and diagnostic archives. It is created when it is first needed.
    pub folder: PathBuf,
    /// Whether the records survive a restart.
    pub is_persistent: bool,
    /// Whether the node listens for peers.
    pub is_clustered: bool,
    /// The folder of `event.log` and `audit.log`.
    pub log_folder: PathBuf,
    pub audit_log: bool,
    pub trace_bytes_max: u64,
}

/// The admin service of one node.
pub struct Admin {
    client: InternalClient,
    node: Arc<ServerContext>,
    cluster: Cluster,
    name: String,
    started_at: Timestamp,
    control: Arc<dyn NodeControl>,
    settings: AdminSettings,
    /// Runs the requests of other nodes, away from the threads of consensus.
    runtime: Handle,
    records: Records,
    /// Orders the updates of the bans and traces that are derived from `records`.
    applying: Mutex<()>,
    recordings: Recordings,
    audit: Mutex<Files>,
    /// Allows one zip file to be built at a time, because it is built in memory.
    zipping: tokio::sync::Mutex<()>,
    /// The last import of users on this node.
    import: Mutex<Option<Import>>,
    passes: users::Passes,
    surveys: diagnosis::survey::Surveys,
    /// The last result of `recent_findings`, with its time.
    recent_findings: Mutex<Option<(tokio::time::Instant, RecentFindings)>>,
}

impl Admin {
    /// Starts the service on the current runtime. Its task ends when `stopping` is cancelled.
    ///
    /// # Errors
    /// The stored records cannot be read.
    pub fn start(
        client: InternalClient,
        control: Arc<dyn NodeControl>,
        settings: AdminSettings,
        stopping: CancellationToken,
    ) -> Result<Arc<Self>, String> {
        let node = Arc::clone(client.node());
        let cluster = node
            .cluster()
            .cloned()
            .ok_or("the admin service was started before the cluster")?;
        let audit = EventLogFiles {
            folder: settings.log_folder.clone(),
            file_bytes_max: audit::FILE_BYTES_MAX,
            kept_max: audit::KEPT,
        };
        let admin = Arc::new(Self {
            name: cluster.status().node_name,
            started_at: Timestamp::now(),
            records: Records::load(
                settings
                    .is_persistent
                    .then(|| settings.folder.join("records.json")),
                cluster.node(),
                settings.is_clustered,
            )?,
            applying: Mutex::default(),
            recordings: Recordings::default(),
            audit: Mutex::new(Files::named("audit", audit)),
            zipping: tokio::sync::Mutex::default(),
            import: Mutex::default(),
            passes: users::Passes::default(),
            surveys: diagnosis::survey::Surveys::default(),
            recent_findings: Mutex::default(),
            runtime: Handle::current(),
            client,
            node,
            cluster,
            control,
            settings,
        });
        admin.apply_records();
        admin.serve_peers();
        tokio::spawn(Arc::clone(&admin).run(admin.load_detected_bans(), stopping));
        Ok(admin)
    }

    pub fn node(&self) -> &Arc<ServerContext> {
        &self.node
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.name
    }

    /// This node's view of the cluster.
    pub(crate) fn status(&self) -> StatusReport {
        self.control.status()
    }

    async fn run(self: Arc<Self>, mut saved_bans: Vec<Ban>, stopping: CancellationToken) {
        let share = async {
            loop {
                tokio::time::sleep(TICK).await;
                // A failure is logged, and the next tick tries again.
                let _ = self.save_records().await;
                self.save_detected_bans(&mut saved_bans).await;
                self.push_records().await;
            }
        };
        let trace = async {
            loop {
                tokio::time::sleep(TICK).await;
                self.tick_traces().await;
            }
        };
        let import = async {
            loop {
                tokio::time::sleep(TICK).await;
                // The next tick tries again.
                let _ = self.tick_import().await;
            }
        };
        stopping
            .run_until_cancelled(async {
                tokio::join!(
                    share,
                    trace,
                    import,
                    Box::pin(self.maintain_bans()),
                    self.run_offline_checks(),
                    Box::pin(self.run_surveys())
                )
            })
            .await;
        self.save_detected_bans(&mut saved_bans).await;
        self.node.tap.set(None);
        self.flush_traces().await;
    }

    /// Refuses to answer from replicas that may be far behind the cluster.
    pub(crate) fn check_current(&self) -> Result<(), ApiError> {
        if !self.cluster.has_been_ready() {
            return Err(ApiError::unavailable(format_args!(
                "Node {} is still starting",
                self.name
            )));
        }
        if !self.cluster.reaches_majority() {
            return Err(ApiError::unavailable(format_args!(
                "Node {} reaches no majority of the cluster",
                self.name
            )));
        }
        Ok(())
    }

    /// Like [`Self::check_current`], and waits until the local replicas have all changes that any
    /// node has acknowledged. During an election it gives up, so that the last known state is
    /// shown.
    async fn catch_up(&self, shards: impl IntoIterator<Item = ShardId>) -> Result<(), ApiError> {
        self.check_current()?;
        if !self.cluster.peers().is_empty() {
            let no_op = |shard| self.cluster.submit(shard, Command::no_op());
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, join_all(shards.into_iter().map(no_op)))
                .await;
        }
        Ok(())
    }

    /// Keep the charge until the item is stored.
    async fn charge(&self, need: Need, bytes: u64) -> Result<StoredCharge, ApiError> {
        memory::charge(&self.node, Cost::item(need, bytes))
            .await
            .map_err(|lack| ApiError::conflict(format_args!("Nothing was stored: {}", lack.text())))
    }

    /// Reads a local replica. `read` holds the shard's lock, so it must be short.
    fn read<R>(&self, shard: ShardId, read: impl FnOnce(&State) -> R) -> Result<R, ApiError> {
        self.cluster.read(shard, read).ok_or_else(|| {
            ApiError::unavailable(format_args!("Shard {} is not available", shard.0))
        })
    }

    fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.cluster.shards()).map(ShardId)
    }

    /// Returns a function that gives the name of a node.
    fn node_names(&self) -> impl Fn(NodeId) -> String + use<> {
        let members = self.cluster.members();
        move |id| {
            members
                .iter()
                .find(|member| member.id == id)
                .map_or_else(|| format!("{id:016x}"), |member| member.name.clone())
        }
    }
}

/// Runs blocking work on another thread.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| ApiError::unavailable("The node is stopping"))
}
