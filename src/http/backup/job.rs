//! What a running backup or restore needs from the node, and how it reports progress. A job runs on
//! a blocking thread.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use troupemq_cluster::{Cluster, SubmitError};
use troupemq_core::replica::backup::{Counts, Step};
use troupemq_core::replica::{Command, Outcome, Position, ShardId};
use troupemq_server::actor::ServerContext;
use troupemq_server::actor::flow::disk_budget::{Charge, Retention};

use super::error::BackupError;
use super::model::BackupPhase;

/// How long a job waits for a leader, for disk space or for the replicas.
const WAIT_MAX: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// Until garbage is collected, a message is on disk this many times.
const DISK_WRITES: u64 = 4;

/// How far a job has come.
#[derive(Debug, Clone, Copy)]
pub(super) struct Status {
    pub phase: BackupPhase,
    /// The part of the phase that is done, from 0 to 1.
    pub fraction: f64,
    pub restored: Counts,
    pub skipped: Counts,
}

impl Status {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is clamped")]
    pub(super) fn percent(&self) -> u8 {
        (self.fraction * 100.0).clamp(0.0, 100.0) as u8
    }

    pub(super) fn start(phase: BackupPhase) -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self { phase, fraction: 0.0, restored: Counts::default(), skipped: Counts::default() }))
    }
}

pub(super) struct Job {
    pub node: Arc<ServerContext>,
    pub cluster: Cluster,
    pub runtime: Handle,
    pub stop: CancellationToken,
    pub status: Arc<Mutex<Status>>,
}

impl Job {
    /// Records progress, and fails if the node is stopping.
    pub(super) fn advance(&self, phase: BackupPhase, fraction: f64) -> Result<(), BackupError> {
        let mut status = self.status.lock();
        (status.phase, status.fraction) = (phase, fraction);
        if self.stop.is_cancelled() { Err(BackupError::Stopping) } else { Ok(()) }
    }

    /// Repeats `attempt` until it has a result. Fails with `timed_out` after `WAIT_MAX`.
    pub(super) fn wait_for<T>(
        &self,
        timed_out: BackupError,
        mut attempt: impl FnMut() -> Result<Option<T>, BackupError>,
    ) -> Result<T, BackupError> {
        let started = Instant::now();
        loop {
            if let Some(result) = attempt()? {
                return Ok(result);
            }
            if started.elapsed() > WAIT_MAX {
                return Err(timed_out);
            }
            // The pause grows with the time waited, up to half a second.
            let pause = (started.elapsed() / 4).clamp(RETRY_INTERVAL, RETRY_INTERVAL * 25);
            self.block_on(async move { tokio::time::sleep(pause).await })?;
        }
    }

    /// Submits a command, again if it was not applied or if applying it twice does no harm.
    pub(super) fn submit(&self, shard: ShardId, command: &Command, everywhere: bool) -> Result<Outcome, BackupError> {
        self.wait_for(SubmitError::Unavailable.into(), || {
            let submitted = async {
                if everywhere {
                    self.cluster.submit_everywhere(shard, command.clone()).await
                } else {
                    self.cluster.submit(shard, command.clone()).await
                }
            };
            match self.block_on(submitted)? {
                Ok(outcome) => Ok(Some(outcome)),
                Err(SubmitError::Unavailable | SubmitError::Overloaded) => Ok(None),
                Err(SubmitError::Unknown) if is_idempotent(command) => Ok(None),
                Err(error @ SubmitError::Unknown) => Err(error.into()),
            }
        })
    }

    /// Waits until the local replicas hold everything that any node has acknowledged so far.
    pub(super) fn catch_up(&self) -> Result<(), BackupError> {
        let no_op = Command::TrimOutbox { through: Position::default() };
        (0..self.cluster.shards()).try_for_each(|shard| self.submit(ShardId(shard), &no_op, false).map(drop))
    }

    /// Waits until all nodes have disk space for messages of this size. Keep the charge until they
    /// are stored.
    pub(super) fn charge_disks(&self, bytes: usize) -> Result<Charge, BackupError> {
        self.wait_for(BackupError::DiskFull("a node"), || Ok(self.node.disk.admit(Retention::Stored, bytes as u64 * DISK_WRITES)))
    }

    /// Runs a future, unless the node stops first.
    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> Result<T, BackupError> {
        self.runtime.block_on(self.stop.run_until_cancelled(future)).ok_or(BackupError::Stopping)
    }
}

fn is_idempotent(command: &Command) -> bool {
    match command {
        Command::Restore(restore) => {
            !restore.steps.iter().any(|step| matches!(step, Step::Entry { .. } | Step::GroupEntry { .. } | Step::Will { .. }))
        }
        command => matches!(command, Command::TrimOutbox { .. }),
    }
}
