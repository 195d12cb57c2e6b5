//! The backups of this node, its running job, and the requests that nodes send each other.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::http::StatusCode;
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use troupemq_cluster::Cluster;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::NodeId;
use troupemq_server::actor::context::calls::CallError;
use troupemq_server::service::ServiceContext;

use super::error::BackupError;
use super::file::Archive;
use super::folder::{Folder, Partial};
use super::job::{Job, Status};
use super::model::{Backup, BackupCounts, BackupPhase, BackupProgress, BackupState};
use super::record::{Records, RestoreRecord};
use super::source::VerifiedFile;
use super::{access, export, large_items, restore};
use crate::rest::ApiError;
use crate::rest::model::Timestamp;

const SERVICE: &str = "backup";
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The bytes of a file in one response.
const CHUNK_BYTES: usize = 256 * 1024;
/// A failed backup is listed this long.
const FAILED_LISTED_MS: u64 = 3_600_000;

/// A request to one node, as JSON.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    /// Response: `Listing`.
    List,
    /// Response: `Result<Backup, ApiError>`.
    Restore {
        id: String,
        /// Also in the cluster that made the backup. An earlier release always does that.
        #[serde(default)]
        with_access: bool,
    },
    /// Like `Restore`, without users, roles, revocations and bans. An earlier release would ignore
    /// a further field.
    RestoreWithoutAccess { id: String },
    /// Response: `Result<(), ApiError>`.
    Delete { id: String },
    /// Response: the next bytes of the file.
    Read { id: String, offset: u64 },
}

#[derive(Debug, Serialize, Deserialize)]
struct Listing {
    backups: Vec<Backup>,
    /// The node runs a job, or is about to.
    is_busy: bool,
    /// The creation times of the backups whose restore has reached its end.
    #[serde(default)]
    finished: Vec<u64>,
}

/// The backups of the whole cluster.
#[derive(Default)]
pub(super) struct Survey {
    /// By id, with the node that has the file.
    pub backups: BTreeMap<String, (NodeId, Backup)>,
    is_peer_busy: bool,
    /// The names of the members that have not answered.
    pub missing_nodes: Vec<String>,
    finished: Vec<u64>,
}

impl Survey {
    /// Whether a restore of a backup has reached its end. It is found by its time, because each
    /// upload gets a new id. Nodes of protocol 6 tell this only by the state.
    fn has_restored(&self, created_at_ms: u64) -> bool {
        let is_restored = |backup: &Backup| {
            backup.state == BackupState::RestoreCompleted && backup.created_at.0 == created_at_ms
        };
        self.finished.contains(&created_at_ms)
            || self.backups.values().any(|(_, backup)| is_restored(backup))
    }

    /// The id for a time, or for the next second that has no backup.
    pub(super) fn free_id(&self, at_ms: u64, suffix: &str) -> String {
        let id = |second: u64| {
            let at = i64::try_from(second)
                .ok()
                .and_then(|second| OffsetDateTime::from_unix_timestamp(second).ok());
            let at = at.unwrap_or(OffsetDateTime::UNIX_EPOCH);
            format!(
                "{:04}{:02}{:02}-{:02}{:02}{:02}{suffix}",
                at.year(),
                u8::from(at.month()),
                at.day(),
                at.hour(),
                at.minute(),
                at.second()
            )
        };
        (at_ms.min(wall_ms()) / 1000..)
            .map(id)
            .find(|id| !self.backups.contains_key(id))
            .unwrap_or_default()
    }
}

/// The last job for one backup.
struct Activity {
    state: BackupState,
    started_ms: u64,
    status: Arc<Mutex<Status>>,
    fail_reason: Option<String>,
}

pub(super) struct Backups {
    pub context: ServiceContext,
    pub folder: Folder,
    pub records: Records,
    activities: Mutex<BTreeMap<String, Activity>>,
    is_busy: AtomicBool,
    /// Held from choosing an id until it is listed.
    naming: tokio::sync::Mutex<()>,
    /// Held while old files are deleted, so that one shortage is not made up for twice.
    pub deleting: Mutex<()>,
}

/// The right to run a job on this node.
pub(super) struct Claim(Arc<Backups>);

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.is_busy.store(false, Ordering::Release);
    }
}

impl Backups {
    pub(super) fn start(context: &ServiceContext) -> Arc<Self> {
        let backups = Arc::new(Self {
            context: context.clone(),
            folder: Folder::new(context.data(), context.node().id()),
            records: Records::new(context.data()),
            activities: Mutex::default(),
            is_busy: AtomicBool::new(false),
            naming: tokio::sync::Mutex::new(()),
            deleting: Mutex::default(),
        });
        context.spawn(
            context
                .stopping()
                .run_until_cancelled_owned(Arc::clone(&backups).keep_headroom()),
        );
        let served = Arc::clone(&backups);
        context.node().serve_calls(SERVICE, move |_, body| {
            let serving = served
                .context
                .runtime()
                .spawn(Arc::clone(&served).serve(body));
            async move {
                serving
                    .await
                    .map_err(|error| error.to_string())?
                    .map_err(|error| error.to_string())
            }
        });
        backups
    }

    /// Asks every live node for its backups.
    pub(super) async fn survey(&self) -> Result<Survey, ApiError> {
        let cluster = self.cluster()?;
        let nodes: Vec<NodeId> = [cluster.node()]
            .into_iter()
            .chain(cluster.peers())
            .collect();
        let listings = join_all(
            nodes
                .iter()
                .map(|node| self.call(*node, &Request::List, LIST_TIMEOUT)),
        )
        .await;
        let mut survey = Survey::default();
        let mut missing = cluster.members();
        for (node, listing) in nodes.into_iter().zip(listings) {
            let listing = listing
                .ok()
                .and_then(|body| serde_json::from_slice::<Listing>(&body).ok());
            missing.retain(|member| member.id != node || listing.is_none());
            let Some(listing) = listing else { continue };
            survey.finished.extend(listing.finished);
            survey.is_peer_busy |= listing.is_busy && node != cluster.node();
            for backup in listing.backups {
                // If several nodes have the file, the one with a job knows most.
                let rank = |backup: &Backup| {
                    (
                        backup.state.is_running(),
                        backup.state != BackupState::Completed,
                    )
                };
                if survey
                    .backups
                    .get(&backup.id)
                    .is_none_or(|(_, known)| rank(known) < rank(&backup))
                {
                    survey.backups.insert(backup.id.clone(), (node, backup));
                }
            }
        }
        survey.missing_nodes = missing.into_iter().map(|member| member.name).collect();
        Ok(survey)
    }

    pub(super) async fn find(&self, id: &str) -> Result<(NodeId, Backup), ApiError> {
        let mut survey = self.survey().await?;
        match survey.backups.remove(id) {
            Some(found) => Ok(found),
            None if survey.missing_nodes.is_empty() => Err(ApiError::not_found(id)),
            None => Err(ApiError::unavailable(format_args!(
                "A node that may have the backup does not answer: {}",
                survey.missing_nodes.join(", ")
            ))),
        }
    }

    /// Starts a backup on this node.
    pub(super) async fn create(self: &Arc<Self>) -> Result<Backup, ApiError> {
        let _naming = self.naming.lock().await;
        let (claim, survey) = self.claim().await?;
        let created_at_ms = wall_ms();
        let id = survey.free_id(created_at_ms, "");
        self.run(
            claim,
            id.clone(),
            BackupState::InProgress,
            move |backups, job| backups.write(job, &id, created_at_ms),
        )
        .await
    }

    /// Writes a backup, and gives the file its name once it is verified. Blocks on the disk.
    pub(super) fn write(&self, job: &Job, id: &str, created_at_ms: u64) -> Result<(), BackupError> {
        let (file, partial) = self.folder.create()?;
        let summary = export::run(job, file.try_clone()?, created_at_ms, |bytes| {
            self.make_room(bytes)
        })?;
        let archive = Archive::open(file)?;
        archive.verify(|fraction| job.advance(BackupPhase::Verifying, fraction))?;
        self.keep(&archive, &partial, id)?;
        tracing::info!(
            id,
            bytes = summary.bytes,
            contents = ?summary.counts,
            "the backup is complete"
        );
        Ok(())
    }

    /// Lists a verified file. Blocks on the disk.
    fn keep(&self, archive: &Archive, partial: &Partial, id: &str) -> Result<(), BackupError> {
        let access_items = access::count(archive)?;
        self.folder.keep(partial, id)?;
        if let Err(error) =
            self.records
                .write_access_items(id, archive.summary.created_at_ms, access_items)
        {
            tracing::warn!(
                id,
                %error,
                "the backup will be listed without its number of users and roles"
            );
        }
        Ok(())
    }

    /// Unless `access` decides, users, roles, revocations and bans are restored only into another
    /// cluster than the one that made the backup.
    pub(super) async fn restore(&self, id: &str, access: Option<bool>) -> Result<Backup, ApiError> {
        let node = self.find(id).await?.0;
        let id = id.to_owned();
        let request = match access {
            Some(false) => Request::RestoreWithoutAccess { id },
            Some(true) | None => Request::Restore {
                id,
                with_access: access.is_some(),
            },
        };
        self.ask(node, &request).await
    }

    pub(super) async fn delete(&self, id: &str) -> Result<(), ApiError> {
        self.ask(
            self.find(id).await?.0,
            &Request::Delete { id: id.to_owned() },
        )
        .await
    }

    pub(super) async fn read(
        &self,
        node: NodeId,
        id: &str,
        offset: u64,
    ) -> Result<Bytes, CallError> {
        self.call(
            node,
            &Request::Read {
                id: id.to_owned(),
                offset,
            },
            CALL_TIMEOUT,
        )
        .await
    }

    /// Verifies an uploaded file, and lists it.
    pub(super) async fn adopt(
        self: &Arc<Self>,
        file: std::fs::File,
        partial: Partial,
    ) -> Result<Backup, ApiError> {
        let outlined = self.blocking(move |_| {
            file.sync_all()?;
            let archive = Archive::open(file)?;
            Ok((archive.outline(|_| Ok(()))?, archive))
        });
        let (outline, archive) = outlined.await?;
        large_items::admit(self.context.node(), outline.largest_item_bytes).await?;
        let verified = self.blocking(move |_| archive.verify_items(|_| Ok(())).map(|_| archive));
        let archive = verified.await?;
        let _naming = self.naming.lock().await;
        let id = self
            .survey()
            .await?
            .free_id(archive.summary.created_at_ms, "");
        let keep = move |backups: &Self| {
            backups.keep(&archive, &partial, &id)?;
            backups
                .describe(&id)
                .ok_or_else(|| io::Error::from(io::ErrorKind::NotFound).into())
        };
        Ok(self.blocking(keep).await?)
    }

    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let backups = Arc::clone(self);
        self.context
            .runtime()
            .spawn_blocking(move || work(&backups))
            .await
            .map_err(io::Error::other)?
    }

    async fn serve(self: Arc<Self>, body: Bytes) -> Result<Bytes, BackupError> {
        let json = match serde_json::from_slice(&body).map_err(io::Error::other)? {
            Request::List => {
                serde_json::to_vec(&self.blocking(|backups| Ok(backups.list())).await?)
            }
            Request::Restore { id, with_access } => {
                serde_json::to_vec(&self.restore_here(id, with_access.then_some(true)).await)
            }
            Request::RestoreWithoutAccess { id } => {
                serde_json::to_vec(&self.restore_here(id, Some(false)).await)
            }
            Request::Delete { id } => serde_json::to_vec(
                &self
                    .blocking(move |backups| Ok(backups.delete_here(&id)))
                    .await?,
            ),
            Request::Read { id, offset } => {
                let read = move |backups: &Self| {
                    let mut chunk = vec![0; CHUNK_BYTES];
                    let length = backups.folder.file(&id)?.read_at(&mut chunk, offset)?;
                    chunk.truncate(length);
                    Ok(chunk)
                };
                Ok(self.blocking(read).await?)
            }
        };
        Ok(json.map_err(io::Error::other)?.into())
    }

    async fn restore_here(
        self: &Arc<Self>,
        id: String,
        access: Option<bool>,
    ) -> Result<Backup, ApiError> {
        let (claim, survey) = self.claim().await?;
        let name = id.clone();
        let archive = match self
            .blocking(move |backups| backups.folder.open(&name))
            .await
        {
            Err(BackupError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                return Err(ApiError::invalid(
                    "The backup has failed, so there is no file to restore",
                ));
            }
            opened => opened?,
        };
        let created_at_ms = archive.summary.created_at_ms;
        let record = RestoreRecord::interrupted(
            self.cluster_id(),
            created_at_ms,
            survey.has_restored(created_at_ms),
        );
        let name = id.clone();
        let (name, record) = self
            .blocking(move |backups| {
                Ok(backups
                    .records
                    .write(&name, &record)
                    .map(|()| (name, record))?)
            })
            .await?;
        let work = move |backups: &Self, job: &Job| {
            backups.restore_and_record(job, &name, &archive, record, access)
        };
        self.run(claim, id, BackupState::RestoreInProgress, work)
            .await
    }

    /// Runs a restore, and replaces its record with the result.
    fn restore_and_record(
        &self,
        job: &Job,
        id: &str,
        archive: &Archive,
        mut record: RestoreRecord,
        access: Option<bool>,
    ) -> Result<(), BackupError> {
        let ended = VerifiedFile::new(job, archive).and_then(|file| {
            let is_own =
                file.origin.cluster_id.is_some() && file.origin.cluster_id == self.cluster_id();
            let with_access = access.unwrap_or(!is_own);
            if access.is_none() && is_own {
                job.status.lock().report.access_withheld = access::count(archive)? > 0;
            }
            job.block_on(restore::run(job, &file, record.has_finished, with_access))?
        });
        let (has_begun, report) = {
            let status = job.status.lock();
            (
                status.phase == BackupPhase::Restoring,
                status.report.clone(),
            )
        };
        record.has_finished |= ended.is_ok();
        let result = match ended {
            Ok(()) if report.missing() == 0 => Ok(()),
            Ok(()) => Err(BackupError::LeftOut(report.missing())),
            Err(error) if has_begun => Err(BackupError::Interrupted(Box::new(error))),
            Err(error) => Err(BackupError::NotBegun(Box::new(error))),
        };
        record.fail_reason = result.as_ref().err().map(BackupError::to_string);
        (record.restored, record.skipped) = has_begun.then(|| report.counts()).unzip();
        record.left_out = report.left_out();
        record.restored_users.clone_from(&report.restored_users);
        record.access_withheld = report.access_withheld;
        for group in &record.left_out {
            tracing::warn!(
                id,
                kind = ?group.kind,
                count = group.count,
                names = ?group.names,
                "left out of the restore: {}",
                group.detail
            );
        }
        if let Err(error) = self.records.write(id, &record) {
            tracing::warn!(id, %error, "after a restart, the restore will be shown as interrupted");
        }
        result.inspect(|()| {
            tracing::info!(
                id,
                restored = ?report.restored,
                skipped = ?report.skipped,
                "the backup is restored"
            )
        })
    }

    pub(super) fn delete_here(&self, id: &str) -> Result<(), ApiError> {
        let mut activities = self.activities.lock();
        if activities
            .get(id)
            .is_some_and(|activity| activity.state.is_running())
        {
            return Err(ApiError::conflict("The backup is being made or restored"));
        }
        activities.remove(id);
        drop(activities);
        match self.delete_files(id) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(ApiError::internal(error)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(super) fn delete_files(&self, id: &str) -> io::Result<()> {
        self.records.delete(id);
        self.folder.delete(id)
    }

    /// One job runs in the cluster at a time. The claim precedes the survey, so of two nodes that
    /// start at once, at least one sees the other.
    pub(super) async fn claim(self: &Arc<Self>) -> Result<(Claim, Survey), ApiError> {
        let busy = || {
            let title = "The endpoint is temporarily not available";
            ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                title,
                "Another backup is already in progress.",
            )
        };
        if !self.cluster()?.is_ready() {
            return Err(ApiError::unavailable("The node is not ready"));
        }
        if self.is_busy.swap(true, Ordering::AcqRel) {
            return Err(busy());
        }
        let claim = Claim(Arc::clone(self));
        let survey = self.survey().await?;
        if survey.is_peer_busy {
            Err(busy())
        } else {
            Ok((claim, survey))
        }
    }

    /// Starts a job in the background, and returns the backup as it was at the start.
    pub(super) async fn run(
        self: &Arc<Self>,
        claim: Claim,
        id: String,
        state: BackupState,
        work: impl FnOnce(&Self, &Job) -> Result<(), BackupError> + Send + 'static,
    ) -> Result<Backup, ApiError> {
        let is_restore = state == BackupState::RestoreInProgress;
        let job = Job {
            node: Arc::clone(self.context.node()),
            cluster: self.cluster()?.clone(),
            runtime: self.context.runtime(),
            stop: self.context.stopping(),
            status: Status::start(if is_restore {
                BackupPhase::Verifying
            } else {
                BackupPhase::Exporting
            }),
        };
        let activity = Activity {
            state,
            started_ms: wall_ms(),
            status: Arc::clone(&job.status),
            fail_reason: None,
        };
        self.activities.lock().insert(id.clone(), activity);
        let backups = Arc::clone(self);
        let (started, at_start) = tokio::sync::oneshot::channel();
        self.context.spawn(async move {
            let name = id.clone();
            let result = backups.blocking(move |backups| {
                // The job goes on if the caller has left.
                let _ = started.send(backups.describe(&name));
                work(backups, &job)
            });
            let fail_reason = result.await.err().map(|error| error.to_string());
            backups.finish(claim, &id, is_restore, fail_reason);
        });
        at_start
            .await
            .ok()
            .flatten()
            .ok_or_else(|| ApiError::unavailable("The node is stopping"))
    }

    fn finish(&self, claim: Claim, id: &str, is_restore: bool, fail_reason: Option<String>) {
        if let Some(error) = &fail_reason {
            tracing::error!(
                id,
                error,
                "the {} failed",
                if is_restore { "restore" } else { "backup" }
            );
        }
        let mut activities = self.activities.lock();
        // Under the lock, so that a caller who sees the end can start the next job.
        drop(claim);
        let Some(activity) = activities.get_mut(id) else {
            return;
        };
        activity.state = match (is_restore, fail_reason.is_some()) {
            (false, false) => BackupState::Completed,
            (false, true) => BackupState::Failed,
            (true, false) => BackupState::RestoreCompleted,
            (true, true) => BackupState::RestoreFailed,
        };
        activity.fail_reason = fail_reason;
    }

    fn list(&self) -> Listing {
        let now_ms = wall_ms();
        let mut activities = self.activities.lock();
        activities.retain(|_, activity| {
            activity.state != BackupState::Failed || now_ms < activity.started_ms + FAILED_LISTED_MS
        });
        let mut ids: Vec<String> = activities.keys().cloned().collect();
        drop(activities);
        ids.extend(self.folder.ids());
        ids.sort_unstable();
        ids.dedup();
        let backups: Vec<Backup> = ids.iter().filter_map(|id| self.describe(id)).collect();
        let records = backups
            .iter()
            .filter_map(|backup| self.record(&backup.id, backup.created_at.0));
        let finished = records
            .filter(|record| record.has_finished)
            .map(|record| record.created_at_ms)
            .collect();
        Listing {
            backups,
            is_busy: self.is_busy.load(Ordering::Acquire),
            finished,
        }
    }

    /// The last restore of a backup into this cluster. Blocks on the disk.
    fn record(&self, id: &str, created_at_ms: u64) -> Option<RestoreRecord> {
        let is_own = |record: &RestoreRecord| {
            record
                .cluster_id
                .as_ref()
                .zip(self.cluster_id())
                .is_none_or(|(its, own)| *its == own)
        };
        self.records.read(id, created_at_ms).filter(is_own)
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        self.context.node().cluster()?.status().cluster_id
    }

    /// `None` if there is neither a file nor a job that makes one. Blocks on the disk.
    pub(super) fn describe(&self, id: &str) -> Option<Backup> {
        let mut backup = Backup {
            id: id.to_owned(),
            created_at: Timestamp(0),
            bytes: None,
            state: BackupState::Completed,
            fail_reason: None,
            node: self.node_name(),
            progress: None,
            contents: None,
            restored: None,
            skipped: None,
            left_out: Vec::new(),
            restored_users: None,
            access_withheld: false,
            built_in_users_off: false,
        };
        if let Some(activity) = self.activities.lock().get(id) {
            let status = activity.status.lock();
            backup.created_at = Timestamp(activity.started_ms);
            backup.state = activity.state;
            backup.fail_reason.clone_from(&activity.fail_reason);
            backup.progress = activity.state.is_running().then_some(BackupProgress {
                phase: status.phase,
                percent: status.percent(),
            });
            if status.phase == BackupPhase::Restoring {
                (backup.restored, backup.skipped) = Some(status.report.counts()).unzip();
                backup.left_out = status.report.left_out();
                backup.access_withheld = status.report.access_withheld;
                backup
                    .restored_users
                    .clone_from(&status.report.restored_users);
            }
        }
        if matches!(backup.state, BackupState::InProgress | BackupState::Failed) {
            return Some(backup);
        }
        let file = self.folder.file(id);
        let modified = file.as_ref().ok().and_then(|file| {
            file.metadata()
                .ok()?
                .modified()
                .ok()?
                .duration_since(std::time::UNIX_EPOCH)
                .ok()
        });
        match file
            .map_err(BackupError::from)
            .and_then(Archive::open)
            .map(|archive| archive.summary)
        {
            Ok(summary) => {
                backup.created_at = Timestamp(summary.created_at_ms);
                backup.bytes = Some(summary.bytes);
                let access_items = self.records.access_items(id, summary.created_at_ms);
                backup.contents = Some(BackupCounts {
                    access_items,
                    ..summary.counts.into()
                });
                // This process has not restored it, but an earlier one may have.
                if backup.state == BackupState::Completed
                    && let Some(record) = self.record(id, summary.created_at_ms)
                {
                    backup.state = if record.fail_reason.is_some() {
                        BackupState::RestoreFailed
                    } else {
                        BackupState::RestoreCompleted
                    };
                    backup.fail_reason = record.fail_reason;
                    backup.left_out = record.left_out;
                    backup.restored = record.restored;
                    backup.skipped = record.skipped;
                    backup.restored_users = record.restored_users;
                    backup.access_withheld = record.access_withheld;
                }
            }
            Err(BackupError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                return backup.state.is_running().then_some(backup);
            }
            Err(error) => {
                backup.created_at =
                    Timestamp(modified.map_or(0, |since| since.as_secs().saturating_mul(1000)));
                backup.state = BackupState::Failed;
                backup.fail_reason = Some(error.to_string());
            }
        }
        let service = self.context.node().auth_service();
        backup.built_in_users_off =
            backup.restored_users.is_some() && service.is_none_or(|it| it.built_in().is_none());
        Some(backup)
    }

    fn node_name(&self) -> String {
        let own = |cluster: &Cluster| {
            cluster
                .members()
                .into_iter()
                .find(|member| member.id == cluster.node())
        };
        self.context
            .node()
            .cluster()
            .and_then(own)
            .map(|member| member.name)
            .unwrap_or_default()
    }

    fn cluster(&self) -> Result<&Cluster, ApiError> {
        self.context
            .node()
            .cluster()
            .ok_or_else(|| ApiError::unavailable("The node is starting"))
    }

    async fn call(
        &self,
        node: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let body =
            serde_json::to_vec(request).map_err(|error| CallError::Failed(error.to_string()))?;
        self.context
            .node()
            .call(node, SERVICE, body.into(), timeout)
            .await
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &Request,
    ) -> Result<T, ApiError> {
        let unavailable = |error| {
            ApiError::unavailable(format_args!(
                "The request to the node with the backup failed: {error}"
            ))
        };
        let body = self
            .call(node, request, CALL_TIMEOUT)
            .await
            .map_err(unavailable)?;
        serde_json::from_slice::<Result<T, ApiError>>(&body).map_err(ApiError::internal)?
    }
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        match error {
            error if error.is_bad_file() => Self::invalid(error),
            BackupError::DiskFull(_)
            | BackupError::NoSpace
            | BackupError::TooLarge { .. }
            | BackupError::NoFreeMemory(_) => Self::too_large(error),
            error => Self::internal(error),
        }
    }
}
