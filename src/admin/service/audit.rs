//! `audit.log`: one JSON line for each request that changes something, each download and each
//! login.

use std::cmp::Reverse;
use std::io;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::peers::Request;
use super::{Admin, Cursor, Listing, blocking, files};
use crate::rest::ApiError;
use crate::rest::model::{AuditEntry, escape_json};

pub(super) const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// The number of rotated files.
pub(super) const KEPT: usize = 4;
/// The most entries of a page, which bounds each node's answer to a few megabytes.
const PAGE_MAX: usize = 1000;
/// A file's modification time may lag behind its last entry by this much.
const MODIFIED_LAG: Duration = Duration::from_secs(2);

/// The latest entries of a node up to a time.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct AuditSearch {
    through_ms: u64,
    with_logins: bool,
    limit: usize,
}

impl AuditSearch {
    pub(super) fn latest(limit: usize) -> Self {
        Self {
            through_ms: u64::MAX,
            with_logins: true,
            limit: limit.min(PAGE_MAX),
        }
    }

    fn wants(&self, entry: &AuditEntry) -> bool {
        entry.time.0 <= self.through_ms && (self.with_logins || !entry.is_routine())
    }

    /// Newest first. An entry has the time at which its request began, so a file is not quite in
    /// order. Blocks on the disk.
    fn read(&self, folder: &Path) -> io::Result<Vec<AuditEntry>> {
        let mut entries = Vec::<AuditEntry>::new();
        let rotated = (1..=KEPT).map(|number| format!("audit-{number}.log"));
        for name in std::iter::once("audit.log".to_owned()).chain(rotated) {
            let path = folder.join(name);
            if entries.len() >= self.limit
                && let Some(oldest) = entries.last()
                && let Ok(modified) = path.metadata().and_then(|it| it.modified())
                && modified + MODIFIED_LAG < UNIX_EPOCH + Duration::from_millis(oldest.time.0)
            {
                break;
            }
            let text = files::tail(&path, 2 * FILE_BYTES_MAX)?;
            let lines = text.lines().rev();
            let all = lines.filter_map(|line| serde_json::from_str::<AuditEntry>(line).ok());
            entries.extend(all.filter(|entry| self.wants(entry)));
            entries.sort_by_key(|entry| Reverse(entry.time));
            entries.truncate(self.limit);
        }
        Ok(entries)
    }
}

/// A cursor has the time of the last entry, and the number of listed entries with that time.
fn position(cursor: &Cursor) -> Result<(u64, usize), ApiError> {
    let key = cursor.key(|_| Vec::new())?;
    let parse = || {
        let (at_ms, listed) = key.split_once('/')?;
        Some((at_ms.parse().ok()?, listed.parse::<u16>().ok()?.into()))
    };
    parse().ok_or_else(|| ApiError::invalid_query("cursor", "it belongs to another list"))
}

static CANNOT_WRITE: RateLimited = RateLimited::new(Duration::from_secs(60));

impl Admin {
    /// Appends to this node's file. If that fails, the entry goes to the broker's log.
    pub(crate) fn audit(&self, entry: &AuditEntry) {
        if !self.settings.audit_log {
            return;
        }
        let line = escape_json(&serde_json::to_string(entry).unwrap_or_default());
        if let Err(error) = self.audit.lock().append(format!("{line}\n").as_bytes()) {
            warn_limited!(CANNOT_WRITE, %error, "cannot write audit.log; its entries go to this log");
            tracing::info!(entry = line, "audit");
        }
    }

    /// A page of all nodes' entries, newest first, and the nodes that did not answer.
    pub(crate) async fn audit_log(
        &self,
        with_logins: bool,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<(Listing<AuditEntry>, Vec<String>), ApiError> {
        let (through_ms, listed) = cursor.map_or(Ok((u64::MAX, 0)), position)?;
        let end = listed + limit.min(PAGE_MAX);
        let search = AuditSearch {
            through_ms,
            with_logins,
            limit: end + 1,
        };
        let request = if self.has_version_12() {
            Request::SearchAuditLog(search)
        } else {
            Request::AuditLog(PAGE_MAX)
        };
        let all = self.ask_all::<Vec<AuditEntry>>(&request).await;
        let all = all.into_page(|entries| entries);
        let mut items = all.items;
        items.retain(|entry| search.wants(entry));
        items.sort_by_key(|entry| Reverse(entry.time));
        let has_more = items.len() > end;
        items.truncate(end);
        let next = items.last().filter(|_| has_more).map(|last| {
            let listed = items.iter().filter(|entry| entry.time == last.time).count();
            Cursor::after(&format!("{}/{listed}", last.time.0))
        });
        items.drain(..listed.min(items.len()));
        Ok((Listing { items, next }, all.missing_nodes))
    }

    pub(super) async fn local_audit_log(
        &self,
        search: AuditSearch,
    ) -> Result<Vec<AuditEntry>, ApiError> {
        let folder = self.settings.log_folder.clone();
        blocking(move || search.read(&folder))
            .await?
            .map_err(files::file_error)
    }
}
