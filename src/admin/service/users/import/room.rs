//! Checks that an import fits into memory: its file and rows on this node, and its users on all.

use troupemq_core::replica::access::AccessTable;
use troupemq_server::actor::memory::charge::{Cost, Lack};
use troupemq_server::actor::memory::state::Need;
use troupemq_session::auth::built_in::ROLE;

use super::Plan;
use crate::memory;
use crate::rest::ApiError;
use crate::service::Admin;

/// The approximate memory of a user, without its name and attributes.
const USER_BYTES: usize = AccessTable::bytes_of_record(384);
/// The approximate memory of a checked row with its hashes.
const ROW_BYTES: usize = 640;
/// A file is in memory this many times while it is decoded.
const FILE_COPIES: usize = 4;
/// An import may always use this much, so that a small file is read on a full node.
const SPARE_BYTES_MIN: usize = 1 << 20;

impl Admin {
    fn spare_import_bytes(&self) -> usize {
        usize::try_from(self.node.memory_admission().spare_bytes().max(0))
            .unwrap_or(usize::MAX)
            .max(SPARE_BYTES_MIN)
    }

    /// The largest file that this node has the memory to decode now.
    pub(crate) fn import_file_bytes_max(&self) -> usize {
        self.spare_import_bytes() / FILE_COPIES
    }

    /// The most rows that can fit, also if they replace all present users.
    pub(super) fn import_rows_max(&self) -> usize {
        let stored_max = self
            .node
            .memory_admission()
            .status()
            .and_then(|it| usize::try_from(it.mark_bytes.saturating_add(it.stored.users)).ok())
            .unwrap_or(usize::MAX);
        (stored_max / USER_BYTES).min(self.spare_import_bytes() / (ROW_BYTES + USER_BYTES))
    }

    /// Refuses an import whose new users and roles would pass the mark of any member. An import is
    /// applied whole, so this is decided before its passwords are hashed.
    pub(super) async fn check_import_fits(&self, plan: &Plan) -> Result<(), ApiError> {
        let new_users = plan.users.iter().filter(|it| it.base.is_none());
        let mut bytes: usize = new_users
            .map(|it| USER_BYTES + it.row.name.len() + it.row.change.attribute_bytes())
            .sum();
        for (id, text) in &plan.roles {
            if self.access_record(ROLE, id)?.is_none() {
                bytes += AccessTable::bytes_of_record(id.len() + text.len());
            }
        }
        if bytes == 0 {
            return Ok(());
        }
        let first = memory::charge(&self.node, Cost::item(Need::New, USER_BYTES as u64));
        first.await.map_err(refusal)?;
        let free = memory::of_members(&self.node)
            .map(|(_, it)| it.below_mark_bytes())
            .min();
        match free {
            Some(free) if free < bytes as u64 => Err(ApiError::conflict(format_args!(
                "Nothing was imported. The new users need {} KiB, and {} KiB are left below the memory mark; \
                 give the nodes more memory",
                bytes >> 10,
                free >> 10
            ))),
            _ => Ok(()),
        }
    }
}

pub(super) fn refusal(lack: Lack) -> ApiError {
    ApiError::conflict(format_args!("Nothing was imported: {}", lack.text()))
}
