//! Imports many users at once.
//!
//! The whole file is checked first. Its records are then staged in small commands, and take effect
//! with one more. So a failure at any point, also of this node, leaves the users as they were. A
//! user that is changed meanwhile is staged again, so that it gets both changes.

mod csv;
mod file;
#[cfg(test)]
mod file_test;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod json;
pub(crate) mod logins;
mod room;

use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use bytestring::ByteString;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::oneshot;
use troupemq_core::replica::Outcome;
use troupemq_core::replica::access::{AccessCommand, AccessTable, SHARD};
use troupemq_server::actor::memory::charge::Cost;
use troupemq_session::auth::built_in::{BuiltInUsers, ROLE, USER};

pub(crate) use file::ImportOptions;
use file::{Contents, Problems, Row};

use super::ATTEMPTS_MAX;
use super::user::Secret;
use crate::memory;
use crate::rest::ApiError;
use crate::rest::model::{GeneratedLogin, Import, ImportState, Timestamp};
use crate::service::Admin;
use crate::service::peers::Request;

pub(crate) const FILE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The most users and bytes of one command.
const CHUNK_USERS_MAX: usize = 256;
const COMMAND_BYTES_MAX: usize = 256 * 1024;
/// The time to hash the users of one command. An import that sends no command for a minute counts
/// as abandoned.
const CHUNK_TIME: Duration = Duration::from_secs(1);

/// A checked row.
struct Planned {
    row: Row,
    /// The user's record that the row was last applied to.
    base: Option<Arc<str>>,
}

/// A checked file.
struct Plan {
    users: Vec<Planned>,
    /// The texts of the roles' records, by id.
    roles: BTreeMap<String, String>,
    /// For the new users whose rows name no role.
    default_role: Option<String>,
    warnings: Vec<String>,
    generated: Option<Vec<GeneratedLogin>>,
}

impl Planned {
    /// Applies the row to the user's present record. Its secret must be hashed.
    fn record(
        &mut self,
        users: &BuiltInUsers,
        default_role: Option<&String>,
    ) -> Result<(String, String), ApiError> {
        let Row { name, change, .. } = &self.row;
        let present = users.user(&self.row.name);
        if self.base.is_some() && present.is_none() {
            return Err(ApiError::conflict(format_args!(
                "Nothing was imported: the user {name:?} was deleted during the import; remove its row, or import again to add it"
            )));
        }
        let mut change = change.clone();
        if present.is_none() && change.roles.is_none() {
            change.roles = default_role.map(|role| vec![role.clone()]);
        }
        let hashes = if let Some(Secret::Hashes(hashes)) = &change.secret {
            Some(hashes.as_str())
        } else {
            None
        };
        let record = (
            [USER, name].concat(),
            change.apply(present.as_deref(), hashes),
        );
        self.base = present;
        Ok(record)
    }
}

/// Generates a password for each new user without one, or if asked for every user.
fn generate_passwords(
    users: &mut [Planned],
    options: &ImportOptions,
    problems: &mut Problems,
) -> Vec<GeneratedLogin> {
    let mut logins = Vec::new();
    for Planned { row, base } in users {
        if !options.replaces_passwords && (row.change.secret.is_some() || base.is_some()) {
            continue;
        }
        // The logins are saved as CSV. With an escaped name, a device could not log in.
        if may_be_formula(&row.name) {
            let why = "a spreadsheet would take the name for a formula in the list of passwords; add this user alone";
            problems.add_for_user(row.line, &row.name, why);
        }
        let mut random = match &options.password_seed {
            Some(seed) => generator_for(&row.name, seed),
            None => StdRng::from_seed(rand::random()),
        };
        let (secret, password) = if options.omits_scram {
            Secret::generate_without_scram(&mut random)
        } else {
            Secret::generate(&mut random)
        };
        row.change.secret = Some(secret);
        logins.push(GeneratedLogin {
            name: row.name.clone(),
            password,
        });
    }
    logins
}

fn generator_for(name: &str, seed: &hmac::Key) -> StdRng {
    let tag = hmac::sign(seed, name.as_bytes());
    StdRng::from_seed(std::array::from_fn(|at| tag.as_ref()[at]))
}

/// A spreadsheet that expects another delimiter splits even a quoted cell.
fn may_be_formula(text: &str) -> bool {
    text.split([',', ';']).any(|part| {
        part.trim_start_matches(|c: char| c.is_whitespace() || c == '"')
            .starts_with(|c: char| "=+-@＝＋－＠".contains(c))
    })
}

/// Refuses a name that differs only in case from one that a mount point `needs`. Its user could
/// not log in, or would stay in its former tenant.
fn check_attribute_case(attributes: &[(String, String)], needs: &[String]) -> Result<(), String> {
    let names = || attributes.iter().map(|(name, _)| name);
    for needed in needs.iter().filter(|it| names().all(|name| name != *it)) {
        if let Some(name) =
            names().find(|it| it.eq_ignore_ascii_case(needed) && !needs.contains(it))
        {
            return Err(format!(
                "the attribute is named {name}, but the mount point needs {needed}; give its column the title attr.{needed}"
            ));
        }
    }
    Ok(())
}

impl Admin {
    /// Resolves when the import holds on all serving nodes. It continues if the caller leaves.
    pub(crate) async fn import_users(
        self: Arc<Self>,
        file: Vec<u8>,
        options: ImportOptions,
    ) -> Result<Import, ApiError> {
        let users = Arc::clone(self.catch_up_access().await?);
        let state = ImportState::InProgress;
        let node = self.name.clone();
        let started_at = Timestamp::now();
        let started = Import {
            state,
            node,
            started_at,
            users: 0,
            done: 0,
            updated: 0,
            roles: 0,
            warnings: Vec::new(),
            fail_reason: None,
            generated_passwords: None,
        };
        if options.is_dry_run {
            let plan = self.read_file_of_users(&users, file, options).await?;
            return Ok(Import {
                state: ImportState::Completed,
                users: plan.users.len(),
                updated: plan.users.iter().filter(|it| it.base.is_some()).count(),
                roles: plan.roles.len(),
                warnings: plan.warnings,
                generated_passwords: plan.generated,
                ..started
            });
        }
        match &mut *self.import.lock() {
            Some(last) if last.state == ImportState::InProgress => return Err(another_import()),
            last => *last = Some(started.clone()),
        }
        let admin = Arc::clone(&self);
        let task = self.runtime.spawn(async move {
            let mut import = started;
            let result = admin.run_import(&users, file, options, &mut import).await;
            import.state = if result.is_ok() {
                ImportState::Completed
            } else {
                ImportState::Failed
            };
            import.fail_reason = result.as_ref().err().map(ApiError::to_string);
            *admin.import.lock() = Some(import.clone());
            // Only the caller gets the passwords, so the node does not remember them.
            result.map(|generated_passwords| Import {
                generated_passwords,
                ..import
            })
        });
        task.await
            .map_err(|_| ApiError::unavailable("The node is stopping"))?
    }

    /// The import that runs, or else the last one that a node remembers.
    pub(crate) async fn last_import(&self) -> Result<Import, ApiError> {
        let imports = self
            .ask_all::<Option<Import>>(&Request::LastImport)
            .await
            .into_page(|import| import)
            .items;
        let last = imports
            .into_iter()
            .max_by_key(|import| (import.state == ImportState::InProgress, import.started_at));
        last.ok_or_else(|| ApiError::not_found("import"))
    }

    async fn run_import(
        &self,
        users: &Arc<BuiltInUsers>,
        file: Vec<u8>,
        options: ImportOptions,
        import: &mut Import,
    ) -> Result<Option<Vec<GeneratedLogin>>, ApiError> {
        let mut plan = self.read_file_of_users(users, file, options).await?;
        import.users = plan.users.len();
        import.roles = plan.roles.len();
        import.warnings.clone_from(&plan.warnings);
        *self.import.lock() = Some(import.clone());
        self.settle_access().await?;
        let number = rand::random();
        if self
            .cluster
            .submit(SHARD, AccessCommand::Begin { import: number }.into())
            .await?
            != Outcome::Done
        {
            return Err(another_import());
        }
        let mut result = self.stage_all(users, number, &mut plan, import).await;
        if result.is_ok() {
            result = self.commit(users, number, &mut plan).await;
        }
        if result.is_err() {
            // If this fails too, the leader aborts the import after a minute.
            let _ = self
                .cluster
                .submit(SHARD, AccessCommand::Abort { import: number }.into())
                .await;
        }
        // The leader finishes what is left.
        let _ = self.settle_access().await;
        if result.is_ok() && import.updated + import.roles > 0 {
            self.check_offline_sessions().await;
        }
        result.map(|()| plan.generated)
    }

    async fn read_file_of_users(
        &self,
        users: &Arc<BuiltInUsers>,
        file: Vec<u8>,
        mut options: ImportOptions,
    ) -> Result<Plan, ApiError> {
        let is_role = |key: &Arc<str>| key.strip_prefix(ROLE).map(str::to_owned);
        let roles: HashSet<String> = self.read(SHARD, |state| {
            state
                .access()
                .after(ROLE)
                .map_while(|(key, _)| is_role(key))
                .collect()
        })?;
        let users_max = self.import_rows_max();
        options.users_max = Some(users_max);
        let users = Arc::clone(users);
        let node = Arc::clone(&self.node);
        let read = move || {
            let mut problems = Problems::default();
            let contents = file::read(file, &options, &roles, &mut problems);
            if contents.has_too_many {
                return Err(ApiError::conflict(format_args!(
                    "Nothing was imported. The file has more than {users_max} users, which do not fit into memory; \
                     give the nodes more memory"
                )));
            }
            let Contents {
                rows,
                roles: new_roles,
                mut warnings,
                ..
            } = contents;
            let is_role = |id: &str| roles.contains(id) || new_roles.contains_key(id);
            if let Some(role) = options.role.as_ref().filter(|role| !is_role(role)) {
                problems.add(
                    0,
                    format_args!("there is no role {role:?}; create it first"),
                );
            }
            let mut planned: Vec<_> = rows
                .into_iter()
                .map(|row| Planned {
                    base: users.user(&row.name),
                    row,
                })
                .collect();
            let generated = options
                .generates_passwords
                .then(|| generate_passwords(&mut planned, &options, &mut problems));
            let kept = planned
                .iter()
                .filter(|it| it.row.change.secret.is_none())
                .count();
            if generated.is_some() && kept > 0 {
                warnings.push(format!(
                    "{kept} of the users existed and got no new password; if theirs were lost, \
                     run `troupemq user import` for them with --replace-passwords"
                ));
            }
            for Planned {
                row: Row { line, name, change },
                base,
            } in &planned
            {
                // The cell is not quoted, because a stray delimiter may have moved a part of the
                // password there.
                if change.roles.iter().flatten().any(|id| !is_role(id)) {
                    problems.add_for_user(
                        *line,
                        name,
                        "a role does not exist; create it first, or put a password that contains the delimiter in quotation marks",
                    );
                } else if let Err(why) = change
                    .check(name, users.is_password_optional || base.is_some(), is_role)
                    .and_then(|()| change.check_attributes(base.as_deref()))
                    .and_then(|()| {
                        check_attribute_case(&change.attributes, node.tenant_attributes())
                    })
                {
                    problems.add_for_user(*line, name, &why);
                }
            }
            match problems.into_text() {
                Some(why) => Err(ApiError::invalid(format_args!(
                    "Nothing was imported.\n{why}"
                ))),
                None => Ok(Plan {
                    users: planned,
                    roles: new_roles,
                    default_role: options.role,
                    generated,
                    warnings,
                }),
            }
        };
        let plan = in_background(read)?.await.map_err(ApiError::internal)??;
        self.check_import_fits(&plan).await?;
        Ok(plan)
    }

    async fn stage_all(
        &self,
        users: &BuiltInUsers,
        number: u64,
        plan: &mut Plan,
        import: &mut Import,
    ) -> Result<(), ApiError> {
        let roles: Vec<_> = plan
            .roles
            .iter()
            .map(|(id, text)| ([ROLE, id].concat(), text.clone()))
            .collect();
        self.stage(number, roles).await?;
        let mut rest = plan.users.as_mut_slice();
        let mut chunk_len = 1;
        while !rest.is_empty() {
            let began = Instant::now();
            let len = chunk_len.min(rest.len());
            let (chunk, later) = std::mem::take(&mut rest).split_at_mut(len);
            let threads = self.node.resources().hash_threads();
            let hashes = hash_all(users, chunk, users.iterations, threads).await?;
            rest = later;
            chunk_len = if began.elapsed() < CHUNK_TIME {
                CHUNK_USERS_MAX.min(chunk_len * 2)
            } else {
                chunk_len.div_ceil(2)
            };
            let mut records = Vec::new();
            for (user, hashes) in chunk.iter_mut().zip(hashes) {
                user.row.change.secret = hashes.map(Secret::Hashes);
                records.push(user.record(users, plan.default_role.as_ref())?);
                import.done += 1;
                import.updated += usize::from(user.base.is_some());
            }
            self.stage(number, records).await?;
            *self.import.lock() = Some(import.clone());
        }
        Ok(())
    }

    /// Stages the records again that were changed meanwhile, and puts all into effect.
    async fn commit(
        &self,
        users: &BuiltInUsers,
        import: u64,
        plan: &mut Plan,
    ) -> Result<(), ApiError> {
        let is_staged = |kind: &str, name: &str| {
            self.read(SHARD, |state| {
                state.access().is_staged(&[kind, name].concat())
            })
        };
        for _ in 0..ATTEMPTS_MAX {
            let mut again = Vec::new();
            for (id, text) in &plan.roles {
                if !is_staged(ROLE, id)? {
                    again.push(([ROLE, id].concat(), text.clone()));
                }
            }
            for chunk in plan.users.chunks_mut(CHUNK_USERS_MAX) {
                for user in chunk {
                    // A change just before the staging leaves the staged text in place.
                    if users.user(&user.row.name) != user.base || !is_staged(USER, &user.row.name)?
                    {
                        again.push(user.record(users, plan.default_role.as_ref())?);
                    }
                }
                tokio::task::yield_now().await;
            }
            if !again.is_empty() {
                self.stage(import, again).await?;
                continue;
            }
            let commit = AccessCommand::CommitWhole {
                import,
                records: plan.users.len() + plan.roles.len(),
            };
            if self.cluster.submit_everywhere(SHARD, commit.into()).await? == Outcome::Done {
                return Ok(());
            }
            if !self.read(SHARD, |state| state.access().is_staging())? {
                return Err(stalled());
            }
        }
        Err(ApiError::conflict(
            "Nothing was imported: other requests keep changing the file's users; import it again",
        ))
    }

    pub(in crate::service) async fn stage(
        &self,
        import: u64,
        records: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ApiError> {
        let mut rest = records.into_iter().peekable();
        while rest.peek().is_some() {
            let mut records = Vec::new();
            let mut bytes = 0;
            while let Some((key, text)) = rest.next_if(|_| bytes < COMMAND_BYTES_MAX) {
                bytes += key.len() + text.len();
                records.push((ByteString::from(key), ByteString::from(text)));
            }
            // The whole import was checked against the mark. Until it is merged, a changed user
            // is stored twice, which only the reserve limits.
            let memory_bytes = bytes + records.len() * AccessTable::bytes_of_record(0);
            let _charge = memory::charge(&self.node, Cost::bulk(memory_bytes as u64, bytes))
                .await
                .map_err(room::refusal)?;
            let staged = self
                .cluster
                .submit(SHARD, AccessCommand::Stage { import, records }.into())
                .await;
            if staged.map_err(|error| {
                ApiError::unavailable(format_args!("Nothing was imported: {error}"))
            })? != Outcome::Done
            {
                return Err(stalled());
            }
        }
        Ok(())
    }

    /// Merges or discards the records of an import that has ended.
    async fn settle_access(&self) -> Result<(), ApiError> {
        while self.read(SHARD, |state| state.access().is_unsettled())? {
            self.cluster
                .submit(SHARD, AccessCommand::Settle.into())
                .await?;
        }
        Ok(())
    }

    /// On the shard's leader, ends an import whose node has stopped.
    pub(in crate::service) async fn tick_import(&self) -> Result<(), ApiError> {
        if !self.cluster.leads(SHARD) {
            return Ok(());
        }
        if self.read(SHARD, |state| state.access().is_staging())? {
            self.cluster
                .submit(SHARD, AccessCommand::Settle.into())
                .await?;
        }
        self.settle_access().await
    }
}

fn another_import() -> ApiError {
    ApiError::conflict("Another import is running; if its node has stopped, try again in a minute")
}

fn stalled() -> ApiError {
    ApiError::unavailable("Nothing was imported: the import was stalled for a minute")
}

/// Returns the hashes of each row's secret, computed in parallel.
async fn hash_all(
    users: &BuiltInUsers,
    rows: &[Planned],
    iterations: NonZeroU32,
    threads: usize,
) -> Result<Vec<Option<String>>, ApiError> {
    let start = |rows: &[Planned]| {
        let given: Vec<_> = rows
            .iter()
            .map(|Planned { row, .. }| (row.change.secret.clone(), users.user(&row.name)))
            .collect();
        in_background(move || {
            given
                .into_iter()
                .map(|(secret, present)| Some(secret?.into_hashes(present.as_deref(), iterations)))
                .collect::<Vec<_>>()
        })
    };
    let parts = rows
        .chunks(rows.len().div_ceil(threads))
        .map(start)
        .collect::<Result<Vec<_>, _>>()?;
    let mut hashes = Vec::new();
    for part in parts {
        hashes.extend(part.await.map_err(ApiError::internal)?);
    }
    Ok(hashes)
}

/// Runs work on a thread with a low priority, so that clients come first.
fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<oneshot::Receiver<T>, ApiError> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("import".to_owned())
        .spawn(move || {
            // Only Linux has a priority for each thread. Without it, the work competes with the
            // clients.
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(10);
            drop(sender.send(work()));
        });
    thread.map(|_| result).map_err(ApiError::internal)
}
