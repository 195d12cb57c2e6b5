//! `audit.log`: one JSON line for each request that changes something, each download and each
//! login.

use std::time::Duration;

use troupemq_telemetry::{RateLimited, warn_limited};

use super::peers::Request;
use super::{Admin, blocking, files};
use crate::rest::ApiError;
use crate::rest::model::{AuditEntry, Page, escape_json};

pub(super) const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// The number of rotated files.
pub(super) const KEPT: usize = 4;
/// The API returns entries from this many bytes at the end of each node's file.
const READ_BYTES_MAX: u64 = 512 * 1024;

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

    /// The latest entries of all nodes, newest first.
    pub(crate) async fn audit_log(&self, limit: usize) -> Page<AuditEntry> {
        let mut page = self
            .ask_all::<Vec<AuditEntry>>(&Request::AuditLog(limit))
            .await
            .into_page(|entries| entries);
        page.items
            .sort_by_key(|entry| std::cmp::Reverse(entry.time));
        page.items.truncate(limit);
        page
    }

    pub(super) async fn local_audit_log(&self, limit: usize) -> Result<Vec<AuditEntry>, ApiError> {
        let path = self.audit.lock().path();
        let text = blocking(move || files::tail(&path, READ_BYTES_MAX))
            .await?
            .map_err(files::file_error)?;
        Ok(text
            .lines()
            .rev()
            .filter_map(|line| serde_json::from_str(line).ok())
            .take(limit)
            .collect())
    }
}
