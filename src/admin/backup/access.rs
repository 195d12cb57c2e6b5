//! Built-in users, roles, revoked certificates and bans in a backup.

use std::collections::HashSet;

use bytestring::ByteString;
use troupemq_core::replica::State;
use troupemq_core::replica::access::{self, AccessCommand, AccessTable};
use troupemq_core::replica::backup::{Item, Part, ServiceItem};
use troupemq_session::auth::built_in::{ROLE, USER};

use super::error::BackupError;
use super::file::Archive;
use super::job::Job;
use super::model::{ItemKind, LeftOutReason};
use super::report::Verdict;
use crate::rest::ApiError;
use crate::rest::model::Ban;
use crate::service::bans;

const BATCH_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 256 * 1024;

fn failed(error: ApiError) -> BackupError {
    std::io::Error::other(error).into()
}

pub(super) async fn ban_items(job: &Job) -> Result<Vec<Item>, BackupError> {
    let item = |ban: &Ban| {
        let json = serde_json::to_string(ban).map_err(std::io::Error::from)?;
        Ok(Item::from(ServiceItem::Ban(&json)))
    };
    bans::export(&job.node)
        .await
        .map_err(failed)?
        .iter()
        .map(item)
        .collect()
}

/// Counts these items in a file, whose trailer has no field for them. Blocks on the disk.
pub(super) fn count(archive: &Archive) -> Result<u64, BackupError> {
    let mut items = archive.items(Some(Part::Subscriptions));
    let mut count = 0;
    while let Some((_, item)) = items.next_item()? {
        let is_counted = |it: ServiceItem<'_>| !matches!(it, ServiceItem::Position(_));
        count += u64::from(item.as_service_item().is_some_and(is_counted));
    }
    Ok(count)
}

/// The items that wait to be restored.
#[derive(Default)]
pub(super) struct AccessImport {
    records: Vec<(ByteString, ByteString)>,
    bans: Vec<Ban>,
    bytes: usize,
    /// The items are read, and not restored.
    is_left_out: bool,
    /// The users among those items.
    pub(super) left_out_users: HashSet<String>,
}

impl AccessImport {
    pub(super) fn new(with_access: bool) -> Self {
        Self {
            is_left_out: !with_access,
            ..Self::default()
        }
    }

    /// Returns false if the item is of another kind.
    pub(super) async fn take(&mut self, job: &Job, item: &Item) -> Result<bool, BackupError> {
        let malformed = BackupError::NotABackup("a user or a ban cannot be decoded");
        match item.as_service_item() {
            None | Some(ServiceItem::Position(_)) => return Ok(false),
            Some(left_out) if self.is_left_out => {
                if let ServiceItem::AccessRecord { key, .. } = left_out {
                    self.left_out_users
                        .extend(key.strip_prefix(USER).map(str::to_owned));
                }
                return Ok(true);
            }
            Some(ServiceItem::AccessRecord { key, text }) => {
                self.bytes += key.len() + text.len();
                self.records.push((key.into(), text.into()));
            }
            Some(ServiceItem::MalformedAccessRecord) => return Err(malformed),
            Some(ServiceItem::Ban(json)) => {
                self.bytes += json.len();
                self.bans
                    .push(serde_json::from_str(json).map_err(|_| malformed)?);
            }
        }
        if self.records.len() + self.bans.len() >= BATCH_MAX || self.bytes >= BATCH_BYTES_MAX {
            self.flush(job).await?;
        }
        Ok(true)
    }

    pub(super) async fn flush(&mut self, job: &Job) -> Result<(), BackupError> {
        if self.is_left_out {
            return Ok(());
        }
        let Self {
            records,
            bans,
            bytes,
            ..
        } = std::mem::take(self);
        if !records.is_empty() {
            restore_records(job, &records, bytes).await?;
        }
        if !bans.is_empty() {
            let all = bans.len();
            let new = bans::restore(&job.node, bans).await.map_err(failed)?;
            (0..all).for_each(|at| {
                job.record(
                    ItemKind::Ban,
                    "",
                    if at < new {
                        Verdict::Restored
                    } else {
                        Verdict::Skipped
                    },
                )
            });
        }
        Ok(())
    }
}

/// A record that the cluster has keeps its text.
async fn restore_records(
    job: &Job,
    records: &[(ByteString, ByteString)],
    bytes: usize,
) -> Result<(), BackupError> {
    let compare = |state: &State| -> Vec<bool> {
        records
            .iter()
            .map(|(key, text)| {
                state
                    .access()
                    .get(key)
                    .is_some_and(|present| **present == **text)
            })
            .collect()
    };
    let was_present = job.read(access::SHARD, compare)?;
    if was_present.contains(&false) {
        let memory_bytes = bytes + records.len() * AccessTable::bytes_of_record(0);
        let _charge = job.charge(memory_bytes as u64, bytes).await?;
        job.submit(
            access::SHARD,
            &AccessCommand::Insert(records.to_vec()).into(),
            true,
        )
        .await?;
    }
    let mut users = Vec::new();
    for (((key, _), was_present), is_present) in records
        .iter()
        .zip(was_present)
        .zip(job.read(access::SHARD, compare)?)
    {
        let kind = [(USER, ItemKind::User), (ROLE, ItemKind::Role)]
            .into_iter()
            .find(|(prefix, _)| key.starts_with(prefix));
        let verdict = match kind {
            _ if is_present && !was_present => Verdict::Restored,
            Some(_) if !is_present => Verdict::LeftOut(LeftOutReason::Superseded),
            // Two revocations of a certificate differ only in their notes.
            Some(_) | None => Verdict::Skipped,
        };
        let name = key.split_once('/').map_or("", |(_, name)| name);
        job.record(
            kind.map_or(ItemKind::RevokedCertificate, |(_, kind)| kind),
            name,
            verdict,
        );
        users.extend(
            key.strip_prefix(USER)
                .filter(|_| verdict == Verdict::Restored),
        );
    }
    if !users.is_empty() {
        tracing::info!(?users, "restored users that the cluster did not have");
    }
    Ok(())
}
