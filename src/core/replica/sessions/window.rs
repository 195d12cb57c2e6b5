//! Changes how many entries at the head of a session's queue may have been sent.

use super::Stored;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::records::{DirtyRecords, QueueOwner, RecordKey};

impl Stored {
    /// Protects that many entries from expiry and discarding. The caller marks the session's record.
    pub(crate) fn set_window(&mut self, window: u16, due: &mut DueTimes, dirty: &mut DirtyRecords) {
        let session = &mut self.session;
        if std::mem::replace(&mut session.window, window) != window && self.layout.has_window_record
        {
            dirty.mark(RecordKey::Window(session.client.clone()));
        }
        let before_ms = session.queue.next_expiry_ms();
        let shielded = session.window();
        session.queue.shield(shielded);
        due.change(before_ms, session.queue.next_expiry_ms(), || {
            DueKey::Queue(QueueOwner::Session(session.client.clone()))
        });
    }
}
