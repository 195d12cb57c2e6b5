//! Imports many users at once.
//!
//! The whole file is checked first. Its records are then staged in small commands, and take effect with one
//! more. So a failure at any point, also of this node, leaves the users as they were.

mod csv;
mod file;
#[cfg(test)]
mod file_test;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytestring::ByteString;
use tokio::sync::oneshot;
use troupemq_core::replica::Outcome;
use troupemq_core::replica::access::{AccessCommand, AccessTable, SHARD};
use troupemq_server::actor::flow::disk_budget::Retention;
use troupemq_session::auth::built_in::{BuiltInUsers, ROLE, USER};

pub(crate) use file::ImportOptions;
use file::{Contents, Problems, Row};

use crate::admin::Admin;
use crate::admin::peers::Request;
use crate::rest::ApiError;
use crate::rest::model::{Import, ImportState, Timestamp};

pub(crate) const FILE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The most users and bytes of one command.
const CHUNK_USERS_MAX: usize = 256;
const COMMAND_BYTES_MAX: usize = 256 * 1024;
/// The time to hash the users of one command. An import that sends no command for a minute counts as abandoned.
const CHUNK_TIME: Duration = Duration::from_secs(1);
/// The approximate length of a user's text.
const USER_BYTES: usize = 384;
/// A record is written as staged and as merged, and is in the log.
const DISK_WRITES: u64 = 4;

impl Admin {
    /// Resolves when the import holds on all serving nodes. It continues if the caller leaves.
    pub(crate) async fn import_users(self: Arc<Self>, file: Vec<u8>, options: ImportOptions) -> Result<Import, ApiError> {
        let users = Arc::clone(self.catch_up_access().await?);
        let (state, node, started_at) = (ImportState::InProgress, self.name.clone(), Timestamp::now());
        let started =
            Import { state, node, started_at, users: 0, done: 0, updated: 0, roles: 0, warnings: Vec::new(), fail_reason: None };
        match &mut *self.import.lock() {
            Some(last) if last.state == ImportState::InProgress => return Err(another_import()),
            last => *last = Some(started.clone()),
        }
        let admin = Arc::clone(&self);
        let task = self.runtime.spawn(async move {
            let mut import = started;
            let result = admin.run_import(&users, file, options, &mut import).await;
            import.state = if result.is_ok() { ImportState::Completed } else { ImportState::Failed };
            import.fail_reason = result.as_ref().err().map(ApiError::to_string);
            *admin.import.lock() = Some(import.clone());
            result.map(|()| import)
        });
        task.await.map_err(|_| ApiError::unavailable("The node is stopping"))?
    }

    /// The import that runs, or else the last one that a node remembers.
    pub(crate) async fn last_import(&self) -> Result<Import, ApiError> {
        let imports = self.ask_all::<Option<Import>>(&Request::LastImport).await.into_page(|import| import).items;
        let last = imports.into_iter().max_by_key(|import| (import.state == ImportState::InProgress, import.started_at));
        last.ok_or_else(|| ApiError::not_found("import"))
    }

    async fn run_import(
        &self,
        users: &Arc<BuiltInUsers>,
        file: Vec<u8>,
        options: ImportOptions,
        import: &mut Import,
    ) -> Result<(), ApiError> {
        let contents = self.read_file_of_users(users, file, options).await?;
        (import.users, import.roles) = (contents.rows.len(), contents.roles.len());
        import.warnings.clone_from(&contents.warnings);
        *self.import.lock() = Some(import.clone());
        self.settle_access().await?;
        let number = rand::random();
        if self.cluster.submit(SHARD, AccessCommand::Begin { import: number }.into()).await? != Outcome::Done {
            return Err(another_import());
        }
        let mut result = self.stage_all(users, number, contents, import).await;
        if result.is_ok() {
            let committed = self.cluster.submit_everywhere(SHARD, AccessCommand::Commit { import: number }.into()).await;
            result = committed.map_err(ApiError::from).and_then(|outcome| check_open(&outcome));
        } else {
            // If this fails too, the leader aborts the import after a minute.
            let _ = self.cluster.submit(SHARD, AccessCommand::Abort { import: number }.into()).await;
        }
        // The leader finishes what is left.
        let _ = self.settle_access().await;
        if result.is_ok() && import.updated + import.roles > 0 {
            self.check_offline_sessions().await;
        }
        result
    }

    async fn read_file_of_users(
        &self,
        users: &Arc<BuiltInUsers>,
        file: Vec<u8>,
        options: ImportOptions,
    ) -> Result<Contents, ApiError> {
        let is_role = |key: &Arc<str>| key.strip_prefix(ROLE).map(str::to_owned);
        let roles: HashSet<String> =
            self.read(SHARD, |state| state.access().after(ROLE).map_while(|(key, _)| is_role(key)).collect())?;
        let users = Arc::clone(users);
        let read = move || {
            let mut problems = Problems::default();
            let contents = file::read(file, &options, &roles, &mut problems);
            let is_role = |id: &str| roles.contains(id) || contents.roles.contains_key(id);
            for Row { line, name, change } in &contents.rows {
                let has_password = change.secret.is_none() && (users.is_password_optional || users.user(name).is_some());
                if let Err(why) = change.check(name, has_password, is_role) {
                    problems.add_for_user(*line, name, &why);
                }
            }
            problems.into_text().map_or(Ok(contents), Err)
        };
        let contents = in_background(read)?.await.map_err(ApiError::internal)?;
        let contents = contents.map_err(|why| ApiError::invalid(format_args!("Nothing was imported.\n{why}")))?;
        self.check_access_room(contents.rows.iter().map(|row| AccessTable::bytes_of_record(row.name.len() + USER_BYTES)).sum())?;
        Ok(contents)
    }

    async fn stage_all(
        &self,
        users: &Arc<BuiltInUsers>,
        number: u64,
        contents: Contents,
        import: &mut Import,
    ) -> Result<(), ApiError> {
        self.stage(number, contents.roles.into_iter().map(|(id, text)| ([ROLE, &id].concat(), text))).await?;
        let (mut rest, mut chunk_len) = (contents.rows.as_slice(), 1);
        while !rest.is_empty() {
            let (began, rows) = (Instant::now(), &rest[..chunk_len.min(rest.len())]);
            let hashes = hash_all(users, rows, users.iterations).await?;
            rest = &rest[rows.len()..];
            chunk_len = if began.elapsed() < CHUNK_TIME { CHUNK_USERS_MAX.min(chunk_len * 2) } else { chunk_len.div_ceil(2) };
            let records = rows.iter().zip(hashes).map(|(Row { name, change, .. }, hashes)| {
                // Read now, so that a change during the hashing is kept.
                let present = users.user(name);
                (import.done, import.updated) = (import.done + 1, import.updated + usize::from(present.is_some()));
                ([USER, name].concat(), change.apply(present.as_deref(), hashes.as_deref()))
            });
            self.stage(number, records.collect::<Vec<_>>()).await?;
            *self.import.lock() = Some(import.clone());
        }
        Ok(())
    }

    async fn stage(&self, import: u64, records: impl IntoIterator<Item = (String, String)>) -> Result<(), ApiError> {
        let mut rest = records.into_iter().peekable();
        while rest.peek().is_some() {
            let (mut records, mut bytes) = (Vec::new(), 0);
            while let Some((key, text)) = rest.next_if(|_| bytes < COMMAND_BYTES_MAX) {
                bytes += key.len() + text.len();
                records.push((ByteString::from(key), ByteString::from(text)));
            }
            let charge = self.node.disk.admit(Retention::Stored, bytes as u64 * DISK_WRITES);
            let _charge =
                charge.ok_or_else(|| ApiError::conflict("Nothing was imported. A node has reached its disk reserve"))?;
            let staged = self.cluster.submit(SHARD, AccessCommand::Stage { import, records }.into()).await;
            check_open(&staged.map_err(|error| ApiError::unavailable(format_args!("Nothing was imported: {error}")))?)?;
        }
        Ok(())
    }

    /// Merges or discards the records of an import that has ended.
    async fn settle_access(&self) -> Result<(), ApiError> {
        while self.read(SHARD, |state| state.access().is_unsettled())? {
            self.cluster.submit(SHARD, AccessCommand::Settle.into()).await?;
        }
        Ok(())
    }

    /// On the shard's leader, ends an import whose node has stopped.
    pub(in crate::admin) async fn tick_import(&self) -> Result<(), ApiError> {
        if !self.cluster.leads(SHARD) {
            return Ok(());
        }
        if self.read(SHARD, |state| state.access().is_staging())? {
            self.cluster.submit(SHARD, AccessCommand::Settle.into()).await?;
        }
        self.settle_access().await
    }
}

fn another_import() -> ApiError {
    ApiError::conflict("Another import is running; if its node has stopped, try again in a minute")
}

fn check_open(outcome: &Outcome) -> Result<(), ApiError> {
    if *outcome == Outcome::Done {
        Ok(())
    } else {
        Err(ApiError::unavailable("Nothing was imported: the import was stalled for a minute"))
    }
}

/// Returns the hashes of each row's secret, computed on all cores.
async fn hash_all(users: &BuiltInUsers, rows: &[Row], iterations: NonZeroU32) -> Result<Vec<Option<String>>, ApiError> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let start = |rows: &[Row]| {
        let given: Vec<_> = rows.iter().map(|row| (row.change.secret.clone(), users.user(&row.name))).collect();
        in_background(move || {
            given
                .into_iter()
                .map(|(secret, present)| Some(secret?.into_hashes(present.as_deref(), iterations)))
                .collect::<Vec<_>>()
        })
    };
    let (parts, mut hashes) = (rows.chunks(rows.len().div_ceil(threads)).map(start).collect::<Result<Vec<_>, _>>()?, Vec::new());
    for part in parts {
        hashes.extend(part.await.map_err(ApiError::internal)?);
    }
    Ok(hashes)
}

/// Runs work on a thread with a low priority, so that clients come first.
fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<oneshot::Receiver<T>, ApiError> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("import".to_owned()).spawn(move || {
        // Only Linux has a priority for each thread. Without it, the work competes with the clients.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(10);
        drop(sender.send(work()));
    });
    thread.map(|_| result).map_err(ApiError::internal)
}
