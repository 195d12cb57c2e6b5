//! Takes one backup in each period, and deletes the oldest.
//!
//! The leader of the first shard does this, so that one clock decides. It records each attempt and
//! its result in a checkpoint, from which the next leader continues.

mod history;
mod settings;

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use prometheus::Gauge;
use serde::Serialize;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::consumer::Checkpoint;
use troupemq_server::service::ServiceContext;
use utoipa::ToSchema;

use self::history::History;
pub use self::settings::ScheduleSettings;
use super::error::BackupError;
use super::job::{Job, Retries};
use super::model::{Backup, BackupState};
use super::service::{Backups, Survey};
use crate::rest::ApiError;
use crate::rest::model::Timestamp;

const CHECKPOINT: &str = "scheduled-backups";
/// Ends the id of a scheduled backup.
const ID_SUFFIX: &str = "-scheduled";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const FAIL_REASON_CHARS_MAX: usize = 1000;

/// The state of the scheduled backups.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct BackupSchedule {
    interval_seconds: u64,
    keep: usize,
    /// In the past while a backup is due.
    next_at: Timestamp,
    /// No scheduled backup has succeeded for one and a half intervals.
    overdue: bool,
    /// When the last verified one was taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_good_at: Option<Timestamp>,
    /// Of the last failure, until an attempt succeeds.
    #[serde(skip_serializing_if = "Option::is_none")]
    fail_reason: Option<String>,
}

#[derive(Clone)]
pub(super) struct Scheduler {
    context: ServiceContext,
    backups: Arc<Backups>,
    settings: ScheduleSettings,
    started_ms: u64,
}

impl Scheduler {
    /// Returns `None` if no backups are scheduled.
    pub(super) fn start(context: &ServiceContext, backups: &Arc<Backups>) -> Option<Self> {
        let settings = *context
            .config()
            .section::<ScheduleSettings>()
            .filter(|settings| settings.enabled)?;
        let scheduler = Self {
            context: context.clone(),
            backups: Arc::clone(backups),
            settings,
            started_ms: wall_ms(),
        };
        if let Err(error) = scheduler.start_metrics() {
            tracing::error!(%error, "cannot register the metrics of the scheduled backups");
        }
        context.spawn(
            context
                .stopping()
                .run_until_cancelled_owned(scheduler.clone().run()),
        );
        Some(scheduler)
    }

    pub(super) fn status(&self) -> BackupSchedule {
        let (history, _) = read_history(&self.context).unwrap_or_default();
        BackupSchedule {
            interval_seconds: self.settings.interval_ms / 1000,
            keep: self.settings.keep,
            next_at: Timestamp(history.next_ms(&self.settings).unwrap_or(self.started_ms)),
            overdue: self.age_ms(&history) > self.settings.interval_ms * 3 / 2,
            last_good_at: history.last_good_ms.map(Timestamp),
            fail_reason: history.fail_reason,
        }
    }

    fn age_ms(&self, history: &History) -> u64 {
        wall_ms().saturating_sub(
            history
                .last_good_ms
                .or(history.first_attempt_ms)
                .unwrap_or(self.started_ms),
        )
    }

    fn start_metrics(&self) -> Result<(), Box<dyn std::error::Error>> {
        let age = Gauge::new(
            "troupemq_backup_age_seconds",
            "The age of the last verified scheduled backup.",
        )?;
        let interval = Gauge::new(
            "troupemq_backup_interval_seconds",
            "The interval of the scheduled backups.",
        )?;
        interval.set(self.settings.interval_ms as f64 / 1000.0);
        self.context.node().metrics.register(Box::new(interval))?;
        self.context
            .node()
            .metrics
            .register(Box::new(age.clone()))?;
        let scheduler = self.clone();
        self.context.spawn(
            self.context
                .stopping()
                .run_until_cancelled_owned(async move {
                    loop {
                        let (history, _) = read_history(&scheduler.context).unwrap_or_default();
                        age.set(scheduler.age_ms(&history) as f64 / 1000.0);
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }),
        );
        Ok(())
    }

    async fn run(self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_leader = self
                .context
                .node()
                .cluster()
                .is_some_and(|cluster| cluster.leads(ShardId(0)));
            if is_leader && let Err(error) = self.begin_if_due().await {
                tracing::debug!(%error, "the scheduled backup has to wait");
            }
        }
    }

    async fn begin_if_due(&self) -> Result<(), ApiError> {
        let (mut history, revision) = read_history(&self.context)?;
        if history
            .next_ms(&self.settings)
            .is_some_and(|next_ms| wall_ms() < next_ms)
        {
            return Ok(());
        }
        let (claim, survey) = self.backups.claim().await?;
        let created_at_ms = wall_ms();
        history.first_attempt_ms.get_or_insert(created_at_ms);
        history.attempt_ms = Some(created_at_ms);
        self.replace(revision, &history).await?;
        let id = survey.free_id(created_at_ms, ID_SUFFIX);
        let scheduler = self.clone();
        self.backups
            .run(claim, id.clone(), BackupState::InProgress, move |_, job| {
                scheduler.back_up(job, &id, created_at_ms)
            })
            .await?;
        Ok(())
    }

    /// Writes a backup and records the result. Blocks on the disk.
    fn back_up(&self, job: &Job, id: &str, created_at_ms: u64) -> Result<(), BackupError> {
        let written = self.backups.write(job, id, created_at_ms);
        if written.as_ref().is_err_and(BackupError::is_volume_full) {
            // The folder's own volume is full. Each attempt deletes one file, until a backup fits.
            self.backups.delete_old_backups(1);
        }
        let recorded = job.block_on(self.update(|history| match &written {
            Ok(()) => history.add_success(&self.settings, created_at_ms),
            Err(error) if history.attempt_ms == Some(created_at_ms) => {
                history.attempt_ms = Some(wall_ms());
                history.fail_reason = Some(
                    error
                        .to_string()
                        .chars()
                        .take(FAIL_REASON_CHARS_MAX)
                        .collect(),
                );
            }
            // Another node has made an attempt since.
            Err(_) => {}
        }));
        written?;
        match recorded.flatten() {
            Ok(history) if history.last_good_ms == Some(created_at_ms) => {
                let since_ms = history.first_attempt_ms.unwrap_or(created_at_ms);
                let records = &self.backups.records;
                if let Some(cluster_id) = self.backups.cluster_id()
                    && let Err(error) =
                        records.write_schedule_times(cluster_id, since_ms, created_at_ms)
                {
                    tracing::warn!(%error, "cannot record the backup schedule on this node");
                }
                if let Ok(Err(error)) = job.block_on(self.prune(id, since_ms)) {
                    tracing::warn!(
                        %error,
                        "cannot list the old backups; the next scheduled backup deletes them"
                    );
                }
            }
            Ok(_) => {
                tracing::info!(
                    id,
                    "deleting the backup, because another node has taken one in the meantime"
                );
                self.backups.delete_files(id)?;
            }
            Err(error) => {
                tracing::warn!(
                    id,
                    %error,
                    "cannot record the scheduled backup, so the cluster may take another"
                )
            }
        }
        Ok(())
    }

    /// Deletes the oldest scheduled backups of the cluster, down to the number to keep.
    async fn prune(&self, newest: &str, since_ms: u64) -> Result<(), ApiError> {
        let is_candidate = |backup: &Backup| backup.id != newest && is_deletable(backup, since_ms);
        let survey = self.backups.survey().await?;
        let mut older: Vec<Backup> = survey
            .backups
            .into_values()
            .map(|(_, backup)| backup)
            .filter(is_candidate)
            .collect();
        older.sort_by_key(|backup| Reverse(backup.created_at));
        for Backup { id, .. } in older.into_iter().skip(self.settings.keep - 1) {
            match self.backups.delete(&id).await {
                Ok(()) => tracing::info!(id, "deleted an old scheduled backup"),
                Err(error) => tracing::warn!(id, %error, "cannot delete an old scheduled backup"),
            }
        }
        Ok(())
    }

    /// Fails if `revision` is no longer the newest.
    async fn replace(&self, revision: u64, history: &History) -> Result<(), BackupError> {
        let next = Checkpoint {
            revision: revision + 1,
            text: serde_json::to_string(history)
                .map_err(io::Error::from)?
                .into(),
        };
        if self
            .context
            .client()
            .save_checkpoint(CHECKPOINT, next)
            .await?
        {
            Ok(())
        } else {
            Err(BackupError::Replicas)
        }
    }

    /// Stores a change, which must be idempotent, and returns the new history.
    async fn update(&self, change: impl Fn(&mut History)) -> Result<History, BackupError> {
        let retries = Retries::start();
        loop {
            let (mut history, revision) = read_history(&self.context)?;
            change(&mut history);
            match self.replace(revision, &history).await {
                Ok(()) => return Ok(history),
                Err(error) => retries.pause(error).await?,
            }
        }
    }
}

/// The ids of this node's scheduled backups other than its newest good one, in the order in which
/// to delete them. That one stays even if a peer has a later one, because the peer may be lost.
/// Blocks on the disk.
pub(super) fn superseded(backups: &Backups) -> Vec<String> {
    let settings = backups.context.config().section::<ScheduleSettings>();
    let is_enabled = settings.is_some_and(|settings| settings.enabled);
    let Some((since_ms, last_good_ms)) = is_enabled.then_some(backups).and_then(known_times) else {
        return Vec::new();
    };
    let id_at = |at_ms| Survey::default().free_id(at_ms, ID_SUFFIX);
    // A later file is not recorded as good yet, or has its time from a wrong clock.
    let is_candidate = |backup: Backup| match backup.bytes {
        _ if backup.state.is_running() => false,
        Some(_) => is_deletable(&backup, since_ms) && backup.created_at.0 <= last_good_ms,
        // The file does not open, so only its name tells its time.
        None => {
            (id_at(since_ms)..=id_at(last_good_ms)).contains(&backup.id)
                && backups.folder.is_damaged(&backup.id)
        }
    };
    let mut ids = backups.folder.ids();
    ids.retain(|id| id.ends_with(ID_SUFFIX) && backups.describe(id).is_some_and(is_candidate));
    // Each sample of a full volume gets here, so a file is read only if another can be deleted.
    if ids.len() < 2 || !backups.folder.is_writable() {
        return Vec::new();
    }
    ids.sort_unstable();
    if let Some(good) = ids.iter().rposition(|id| !backups.folder.is_damaged(id)) {
        for id in &ids[good + 1..] {
            tracing::warn!(id, "a scheduled backup is damaged; check this node's disk");
        }
        // The damaged ones go first.
        ids.rotate_left(good + 1);
    }
    ids.pop();
    ids
}

/// The times of the schedule's first attempt and last good backup. The replica is empty or outdated
/// while the node catches up, so the node's own record counts too. Blocks on the disk.
fn known_times(backups: &Backups) -> Option<(u64, u64)> {
    let (history, _) = read_history(&backups.context).unwrap_or_default();
    backups
        .cluster_id()
        .and_then(|id| backups.records.schedule_times(&id))
        .filter(|(_, last_good_ms)| *last_good_ms <= wall_ms())
        .into_iter()
        .chain(history.first_attempt_ms.zip(history.last_good_ms))
        .max_by_key(|(_, last_good_ms)| *last_good_ms)
}

/// Whether the schedule may delete a backup. Those from before `since_ms` stay, so that a new,
/// empty cluster does not delete the files that are to be restored into it.
fn is_deletable(backup: &Backup, since_ms: u64) -> bool {
    backup.id.ends_with(ID_SUFFIX) && backup.bytes.is_some() && backup.created_at.0 >= since_ms
}

/// Returns the local replica's history and its revision.
fn read_history(context: &ServiceContext) -> Result<(History, u64), BackupError> {
    let checkpoint = context
        .client()
        .checkpoint(CHECKPOINT)
        .ok_or(BackupError::Replicas)?;
    Ok((
        History::decode(&checkpoint.text, wall_ms()),
        checkpoint.revision,
    ))
}
