//! Queues a retained message whose payload is in the payload store, without reading that payload.

use std::sync::Arc;

use bytestring::ByteString;

use crate::replica::apply::scope::Scope;
use crate::replica::message::with_payload;
use crate::replica::queues::{Pushed, QueueEntry, Slot};
use crate::replica::records::{PayloadId, QueueOwner};
use crate::replica::retained::cursor::RetainedEntry;
use crate::replica::state::State;
use crate::tenant;

impl State {
    /// Like `enqueue_for_session`, for a message that lacks the payload `id`. The limits for
    /// entries of retained origin do not depend on their size, so the entry is pushed without it.
    pub(in crate::replica::apply) fn enqueue_copy(
        &mut self,
        scope: &mut Scope,
        client: &ByteString,
        retained: &RetainedEntry,
        id: PayloadId,
    ) {
        let header = &retained.message;
        let qos = retained.qos;
        let entry = |seq, message| QueueEntry {
            seq,
            qos,
            retain: true,
            retained_origin: true,
            subscription_ids: retained.subscription_ids.clone(),
            message: Some(message),
            routing_ns: None,
        };
        let length = self.payloads.length(id);
        // A payload that is not written yet cannot be read from disk.
        let unwritten = self.payloads.read(id, None).ok().flatten();
        let slot = |seq| match &unwritten {
            Some(payload) => Slot::new(entry(seq, with_payload(header, payload.clone()))),
            None => Slot::referring(entry(seq, Arc::clone(header)), id, length),
        };
        let owner = || QueueOwner::Session(client.clone());
        let tenant = tenant::of_key(client);
        let bounds = self.sessions.bounds_for(client, self.queues.bounds());
        let Some(session) = self.sessions.unexpired_mut(client, scope.now_ms) else {
            return;
        };
        if header.is_expired(scope.now_ms) && !session.queue.keeps_expired() {
            if let Some(message) = self.message_to_report(scope, &owner(), slot(0)) {
                self.report_expired(scope, message, qos, owner().receiver());
            }
            return;
        }
        let queue = (&mut *session.queue, &mut session.queue_head);
        let without_payload = entry(0, Arc::clone(header));
        let pushed = self
            .queues
            .push(queue, without_payload, bounds, owner, &mut self.due);
        let has_unread = session.queue.unread_len() > 0;
        let entries = &mut session.queue.entries;
        let Some(newest) = entries.newest_mut().filter(|_| pushed != Pushed::Refused) else {
            if let Some(message) = self.message_to_report(scope, &owner(), slot(0)) {
                self.record_push(scope, pushed, (&message, qos), tenant, owner);
            }
            return;
        };
        *newest = slot(newest.seq());
        // `record_push` counts the rest of the message.
        self.payloads.entry_added(length as u64);
        self.payloads.message_arrived(header, 1);
        self.dirty.session_queue(client);
        scope.emit_queued(client);
        self.record_push(scope, pushed, (header, qos), tenant, owner);
        if has_unread {
            self.move_behind_unread(client);
        }
    }
}
