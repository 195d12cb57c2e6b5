//! Ends the connection of a session, and schedules or cancels its Will.

use std::sync::Arc;

use bytestring::ByteString;

use super::session::{StoredSession, WillRecord};
use super::shard::Sessions;
use crate::fault_injection::{InjectedFault, is_injected};
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId};
use crate::replica::records::{DirtyRecords, QueueOwner};
use crate::signal::removal::RemovalReason;
use crate::signal::{ConnectionFacts, Initiator, NodeFault};

/// The Session Expiry Interval that means "never expires" [MQTT 5 section 3.1.2.11.2].
const NEVER_EXPIRES_S: u32 = u32::MAX;

/// The end of a connection.
#[derive(Debug)]
pub(crate) struct Ending {
    pub initiator: Initiator,
    pub reason_code: Option<u8>,
    pub will: WillAction,
    /// Highest `seq` sent to the client, if known.
    pub sent_seq: Option<u64>,
    /// Seconds; `None` keeps the value from CONNECT.
    pub session_expiry_interval_s: Option<u32>,
    /// The connection's node stopped or failed.
    pub is_interrupted: bool,
    /// Whether the client's shared subscriptions wait for it by the rules of cluster version 8.
    pub waits_in_version_8: bool,
    /// Also remove the session for this reason, even if it is persistent.
    pub remove: Option<RemovalReason>,
}

impl Ending {
    /// How the connection's node caused the end, if it did.
    pub(crate) fn node_fault(&self) -> Option<NodeFault> {
        // A node that ends a connection itself reports what it has sent.
        if self.initiator == Initiator::Unspecified && self.sent_seq.is_none() {
            Some(NodeFault::Lost)
        } else {
            self.is_interrupted.then_some(NodeFault::Maintenance)
        }
    }
}

/// What to do with the Will when the connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WillAction {
    /// [MQTT-3.14.4-3]
    Discarded,
    /// After its delay or when the session ends, whichever is first [MQTT-3.1.2-8].
    Published,
    /// Published at once, unless it has a delay and the session continues. Then it is discarded.
    TakenOver,
}

impl WillAction {
    pub(crate) fn of(will: bool) -> Self {
        if will {
            Self::Published
        } else {
            Self::Discarded
        }
    }
}

/// A connection that has ended, and the effects that are left to the caller.
#[derive(Debug)]
pub(crate) struct Ended {
    pub connection: ConnectionRef,
    pub session_ends: bool,
    pub has_entries: bool,
    /// The Will, if it is to be published now.
    pub will: Option<WillRecord>,
    /// See `DueWills::to_check`.
    pub will_to_check: Option<Arc<ConnectionFacts>>,
    /// The facts for the lifecycle event, if one is wanted.
    pub lifecycle: Option<Arc<ConnectionFacts>>,
}

impl Sessions {
    /// The clients that are connected to this or an earlier incarnation of a node, in order.
    pub(crate) fn connected_to(&self, node: NodeId, incarnation: Incarnation) -> Vec<ByteString> {
        let is_of_node = |at: ConnectionRef| at.node == node && at.incarnation <= incarnation;
        let of_node = self
            .table
            .unordered()
            .filter(|session| session.connection.is_some_and(is_of_node));
        let mut clients: Vec<ByteString> = of_node.map(|session| session.client.clone()).collect();
        clients.sort_unstable();
        clients
    }

    /// Detaches a session's connection, and schedules the Will and the expiry of a session that
    /// continues.
    pub(crate) fn end_connection(
        &mut self,
        client: &ByteString,
        ending: &Ending,
        now_ms: u64,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> Option<Ended> {
        let session = self.table.get_mut(client)?;
        let connection = session.connection.take()?;
        // The deadlines share the session's copy of the id.
        let client = &session.client.clone();
        debug_assert!(
            session.expires_at_ms.is_none(),
            "a connected session has no expiry time"
        );
        // DISCONNECT cannot extend a session whose expiry interval was 0
        // [MQTT 5 section 3.14.2.2.2].
        if let Some(interval_s) = ending.session_expiry_interval_s
            && session.is_persistent()
        {
            session.session_expiry_interval_s = interval_s;
        }
        let session_ends = ending.remove.is_some() || !session.is_persistent();
        let highest_seq = session.queue_head.next_seq.saturating_sub(1);
        let sent_seq = ending.sent_seq.map_or_else(
            || session.queue.last_possibly_sent(session.window()),
            |seq| seq.min(highest_seq),
        );
        if sent_seq > session.queue_head.sent_seq {
            session.queue_head.sent_seq = sent_seq;
            dirty.session_queue(client);
        }
        self.footprint.wills -= session.will_bytes();
        let will = resolve_will(session, ending.will, session_ends, now_ms);
        self.footprint.wills += session.will_bytes();
        due.change(None, session.will_due_ms, || DueKey::Will(client.clone()));
        if !session_ends {
            self.shared_names.share(session);
            if session.received.is_empty() {
                session.received.clear();
            }
            session.expires_at_ms = session.expiry_after(now_ms);
            due.change(None, session.expires_at_ms, || {
                DueKey::Session(client.clone())
            });
            let before_ms = session.queue.next_expiry_ms();
            session.queue.set_begun(session.queue_head.sent_seq);
            session.queue.shield(0);
            due.change(before_ms, session.queue.next_expiry_ms(), || {
                DueKey::Queue(QueueOwner::Session(client.clone()))
            });
            dirty.session(client);
        }
        let will_to_check = will
            .as_ref()
            .and_then(|_| self.due_wills.to_check(&session.facts));
        let has_entries = !session.queue.entries.is_empty();
        let lifecycle = session.lifecycle.then(|| session.facts.clone());
        if let Some(prefix) = session.mount_point()
            && let Some(count) = self.mounted.get_mut(prefix)
        {
            *count -= 1;
            if *count == 0 {
                self.mounted.remove(prefix);
            }
        }
        self.forget_connection(connection);
        Some(Ended {
            connection,
            session_ends,
            has_entries,
            will,
            will_to_check,
            lifecycle,
        })
    }

    /// Removes a pending delayed Will. The caller publishes it, or drops it to cancel it.
    pub(crate) fn take_will(
        &mut self,
        client: &ByteString,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> Option<WillRecord> {
        let session = self.table.get_mut(client)?;
        let due_ms = session.will_due_ms.take()?;
        due.change(Some(due_ms), None, || DueKey::Will(client.clone()));
        dirty.session(client);
        if is_injected(InjectedFault::WillStaysDue) {
            let again_ms = due_ms + 5_000;
            session.will_due_ms = Some(again_ms);
            due.change(None, Some(again_ms), || DueKey::Will(client.clone()));
            return session.will.clone();
        }
        self.footprint.wills -= session.will_bytes();
        session.will.take()
    }

    fn forget_connection(&mut self, connection: ConnectionRef) {
        let key = (connection.node, connection.incarnation);
        debug_assert!(
            self.connected.contains_key(&key),
            "every connection is counted"
        );
        if let Some(count) = self.connected.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.connected.remove(&key);
            }
        }
    }
}

/// Returns the Will of an ended connection if it is to be published now. Otherwise schedules it in
/// `will_due_ms` or discards it.
fn resolve_will(
    session: &mut StoredSession,
    action: WillAction,
    session_ends: bool,
    now_ms: u64,
) -> Option<WillRecord> {
    let will = session.will.take()?;
    match action {
        WillAction::Discarded => None,
        WillAction::Published | WillAction::TakenOver
            if will.delay_interval_s == 0 || session_ends =>
        {
            Some(will)
        }
        WillAction::TakenOver => None,
        WillAction::Published => {
            session.will = Some(will);
            session.will_due_ms = session.will_due_after(now_ms);
            None
        }
    }
}

impl StoredSession {
    /// When the session expires if its connection ends at `ended_ms`.
    pub(super) fn expiry_after(&self, ended_ms: u64) -> Option<u64> {
        let interval_s = self.session_expiry_interval_s;
        (interval_s != NEVER_EXPIRES_S)
            .then(|| ended_ms.saturating_add(u64::from(interval_s) * 1000))
    }

    /// When the Will is due if the connection ends at `ended_ms`.
    pub(super) fn will_due_after(&self, ended_ms: u64) -> Option<u64> {
        let will = self.will.as_ref()?;
        let delay_s = will.delay_interval_s.min(self.session_expiry_interval_s);
        Some(ended_ms.saturating_add(u64::from(delay_s) * 1000))
    }
}
