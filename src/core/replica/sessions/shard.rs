//! All sessions of a shard, with the tables and counts that belong to them.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;

use super::assumed_sent::AssumedSent;
use super::checkpoint::Checkpoint;
use super::consumer::{is_internal, name_of};
use super::cut_off::CutOffs;
use super::due_wills::DueWills;
use super::ended_ahead::EndedAhead;
use super::keep_expired::reservation;
use super::layout::Layout;
use super::lifetime::Lifetime;
use super::session::StoredSession;
use super::shared_names::SharedNames;
use super::table::{SessionTable, Stored};
use crate::mqtt::GroupId;
use crate::mqtt::packet::PacketId;
use crate::replica::due::{DueKey, DueTimes};
use crate::replica::footprint::{Footprint, PACKET_ID_BYTES, assignment_bytes};
use crate::replica::ids::{ConnectionRef, Incarnation, NodeId};
use crate::replica::presence::Stamp;
use crate::replica::queues::{Backlogs, Bounds};
use crate::replica::records::{ConsumerRecord, DirtyRecords, QueueOwner, RecordKey};

/// The sessions of a shard.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Sessions {
    pub table: SessionTable,
    pub backlogs: Backlogs,
    pub due_wills: DueWills,
    /// Entries of sessions' queues that came from shared subscriptions and were not received yet,
    /// by client and `seq`.
    pub assigned: BTreeMap<ByteString, BTreeMap<u64, GroupId>>,
    /// The byte limits of the sessions that are durable consumers.
    pub consumers: BTreeMap<ByteString, u64>,
    /// The checkpoints of connectors and of cluster events, by name.
    pub checkpoints: BTreeMap<ByteString, Checkpoint>,
    /// The offline sessions whose deadlines restart after an outage.
    pub interrupted: BTreeSet<ByteString>,
    /// The sessions that keep their limit although the shard's queues are unlimited.
    pub limited: BTreeSet<ByteString>,
    pub assumed_sent: AssumedSent,
    pub ended_ahead: EndedAhead,
    pub cut_offs: CutOffs,
    pub(super) shared_names: SharedNames,

    // Derived from the above; rebuilt by `finish_load`.
    pub(super) connected: BTreeMap<(NodeId, Incarnation), usize>,
    /// The number of connections of each mount point that has any.
    pub(super) mounted: BTreeMap<Box<str>, usize>,
    pub(super) subscription_count: usize,
    /// The memory of `table` without its queues, and of `assigned`.
    pub footprint: Footprint,
}

impl Sessions {
    pub(crate) fn get(&self, client: &str) -> Option<&StoredSession> {
        self.table.get(client)
    }

    pub(crate) fn get_mut(&mut self, client: &str) -> Option<&mut StoredSession> {
        self.table.get_mut(client)
    }

    pub(crate) fn lifetime(&self, client: &str) -> Option<Lifetime> {
        self.table.stored(client).map(|stored| stored.lifetime)
    }

    /// The number of connections of each node incarnation that has any.
    pub(crate) fn connected(&self) -> &BTreeMap<(NodeId, Incarnation), usize> {
        &self.connected
    }

    pub(crate) fn subscription_count(&self) -> usize {
        self.subscription_count
    }

    /// Adds a session without subscriptions or messages. The caller counts its connection.
    pub(crate) fn create(
        &mut self,
        session: StoredSession,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) {
        let client = &session.client;
        debug_assert!(
            self.get(client).is_none(),
            "the previous session was removed"
        );
        due.change(None, session.expires_at_ms, || {
            DueKey::Session(client.clone())
        });
        dirty.session(client);
        self.footprint = self.footprint + session.footprint();
        self.table
            .insert(session, Layout::default(), Stamp::default());
    }

    pub(crate) fn count_connection(
        &mut self,
        connection: ConnectionRef,
        mount_point: Option<&str>,
    ) {
        *self
            .connected
            .entry((connection.node, connection.incarnation))
            .or_default() += 1;
        if let Some(prefix) = mount_point {
            *self.mounted.entry(prefix.into()).or_default() += 1;
        }
    }

    pub(crate) fn connections_at(&self, mount_point: &str) -> usize {
        self.mounted.get(mount_point).copied().unwrap_or(0)
    }

    /// Forgets a QoS 2 Packet Identifier: the next message with it is a new one [MQTT-4.3.3-12].
    pub(crate) fn release(
        &mut self,
        client: &ByteString,
        on: ConnectionRef,
        packet_id: PacketId,
        dirty: &mut DirtyRecords,
    ) {
        let Some(session) = self.table.current_mut(client, on) else {
            return;
        };
        if session.received.remove(&packet_id.get()) {
            self.footprint.sessions -= PACKET_ID_BYTES;
            dirty.gone(RecordKey::Received(client.clone(), packet_id.get()));
        }
    }

    /// Removes a session with its deadlines and records, except for those of its queue's entries.
    pub(crate) fn remove(
        &mut self,
        client: &ByteString,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> Option<StoredSession> {
        let Stored {
            session, layout, ..
        } = self.table.remove(client)?;
        due.change(session.will_due_ms, None, || DueKey::Will(client.clone()));
        due.change(session.expires_at_ms, None, || {
            DueKey::Session(client.clone())
        });
        self.subscription_count -= session.subscriptions.len();
        let freed = session.footprint();
        self.footprint.sessions -= freed.sessions;
        self.footprint.subscriptions -= freed.subscriptions;
        self.footprint.wills -= freed.wills;
        self.clear_interrupted(client, dirty);
        self.lift_limit(client, dirty);
        self.assumed_sent.remove(client, dirty);
        dirty.session_gone(client);
        if layout.format.is_some() {
            dirty.gone(RecordKey::Session(client.clone()));
        }
        layout.for_each_difference(Layout::default(), &session, |key| dirty.gone(key));
        for packet_id in session.received.iter() {
            dirty.gone(RecordKey::Received(client.clone(), *packet_id));
        }
        for (seq, group) in self.assigned.remove(client).into_iter().flatten() {
            self.footprint.queues -= assignment_bytes(&group);
            dirty.gone(RecordKey::Assigned(client.clone(), seq));
        }
        if is_internal(client) && self.consumers.remove(client).is_some() {
            dirty.gone(RecordKey::Consumer(ConsumerRecord::Limit(client.clone())));
        }
        Some(session)
    }

    /// The bounds of one session. A consumer's own byte limit replaces that of the shard.
    pub(crate) fn bounds_for(&self, client: &str, mut bounds: Bounds) -> Bounds {
        if bounds.is_lifted && !self.has_own_limit(client) {
            return Bounds::UNLIMITED;
        }
        bounds.is_lifted = false;
        let own = if is_internal(client) {
            self.consumers.get(client)
        } else {
            None
        };
        own.map_or(bounds, |bytes_max| Bounds {
            bytes_max: *bytes_max,
            may_discard: true,
            arrival: None,
            ..bounds
        })
    }

    /// Stores a checkpoint. Returns false if its revision does not follow the stored one.
    pub(crate) fn save_checkpoint(
        &mut self,
        name: &str,
        next: Checkpoint,
        due: &mut DueTimes,
        dirty: &mut DirtyRecords,
    ) -> bool {
        if next.revision.checked_sub(1)
            != Some(
                self.checkpoints
                    .get(name)
                    .map_or(0, |stored| stored.revision),
            )
        {
            return false;
        }
        self.checkpoints.insert(name.into(), next);
        dirty.mark(RecordKey::Consumer(ConsumerRecord::Checkpoint(name.into())));
        if name_of(name).is_some() {
            self.update_reservation(&ByteString::from(name), due);
        }
        true
    }

    /// Applies the setting and `QueueHead::sent_seq` to the deadlines of a consumer's queue.
    pub(crate) fn update_reservation(&mut self, client: &ByteString, due: &mut DueTimes) {
        let Some(session) = self.table.get_mut(client) else {
            return;
        };
        let before_ms = session.queue.next_expiry_ms();
        session.queue.reserve(reservation(
            self.checkpoints.get(client),
            &session.queue_head,
        ));
        due.change(before_ms, session.queue.next_expiry_ms(), || {
            DueKey::Queue(QueueOwner::Session(client.clone()))
        });
    }

    /// Adds a session from its record.
    pub(crate) fn load(&mut self, mut session: StoredSession, layout: Layout, stamp: Stamp) {
        self.shared_names.share(&mut session);
        self.table.insert(session, layout, stamp);
    }

    /// Rebuilds the counts, the queues' expiry indexes, and the deadlines of sessions and Wills,
    /// which the caller has cleared.
    pub(crate) fn finish_load(&mut self, due: &mut DueTimes) {
        self.connected.clear();
        self.mounted.clear();
        self.subscription_count = 0;
        let assigned = self.assigned.values().flat_map(BTreeMap::values);
        self.footprint = Footprint {
            queues: assigned.map(assignment_bytes).sum(),
            ..Footprint::default()
        };
        self.table.for_each_mut(|session| {
            let client = &session.client;
            if let Some(connection) = session.connection {
                *self
                    .connected
                    .entry((connection.node, connection.incarnation))
                    .or_default() += 1;
                if let Some(prefix) = session.mount_point() {
                    *self.mounted.entry(prefix.into()).or_default() += 1;
                }
            }
            session.queue.shield(usize::MAX);
            session.queue.set_begun(session.queue_head.sent_seq);
            let shielded = session.connection.map_or(0, |_| session.window());
            session.queue.shield(shielded);
            if self.consumers.contains_key(client) {
                session.queue.reserve(reservation(
                    self.checkpoints.get(client),
                    &session.queue_head,
                ));
            }
            due.change(None, session.will_due_ms, || DueKey::Will(client.clone()));
            due.change(None, session.expires_at_ms, || {
                DueKey::Session(client.clone())
            });
            self.subscription_count += session.subscriptions.len();
            self.footprint = self.footprint + session.footprint();
        });
    }
}
