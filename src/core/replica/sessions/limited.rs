//! The sessions that have a limit although the shard's queues are unlimited.

use bytestring::ByteString;

use super::consumer::is_internal;
use super::shard::Sessions;
use crate::replica::records::{DirtyRecords, Record, RecordKey, encode};

impl Sessions {
    /// Whether a session has kept its limit, or is a consumer that has declared one.
    pub(crate) fn has_own_limit(&self, client: &str) -> bool {
        if !is_internal(client) {
            return self.limited.contains(client);
        }
        let messages_max = self.get(client).map(|it| it.queue_head.limit);
        (messages_max, self.consumers.get(client)) != (Some(u32::MAX), Some(&u64::MAX))
    }

    pub(crate) fn keep_limit(&mut self, client: ByteString, dirty: &mut DirtyRecords) {
        if self.limited.insert(client.clone()) {
            dirty.created(RecordKey::Limited(client));
        }
    }

    /// Returns whether the session had kept its limit.
    pub(crate) fn lift_limit(&mut self, client: &ByteString, dirty: &mut DirtyRecords) -> bool {
        let was_limited = self.limited.remove(client);
        if was_limited {
            dirty.gone(RecordKey::Limited(client.clone()));
        }
        was_limited
    }

    pub(crate) fn limited_records(&self) -> impl Iterator<Item = Record> + '_ {
        self.limited
            .iter()
            .map(|client| (RecordKey::Limited(client.clone()).encode(), encode(&())))
    }
}
