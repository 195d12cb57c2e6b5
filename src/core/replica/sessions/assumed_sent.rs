//! The entries that count as sent only because a connection ended without saying what it had sent.
//!
//! A QoS 2 message that was sent must be completed even if it has expired [MQTT-4.3.3-7], and one
//! that was not must be deleted [MQTT-3.3.2-5]. If that is unknown, an expired message is *released*:
//! it is reported as expired, and the client gets only its PUBREL. A client that has the message
//! then frees its Packet Identifier, and any other just answers with PUBCOMP.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytestring::ByteString;

use super::shard::Sessions;
use crate::mqtt::QoS;
use crate::replica::queues::{QueueStep, Slot};
use crate::replica::records::{DirtyRecords, Record, RecordKey, encode};

type Steps = Vec<(u64, QueueStep)>;

/// For each session that has such entries, the highest `seq` that is known to have been sent. The
/// entries reach from there to `QueueHead::sent_seq`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct AssumedSent(pub BTreeMap<ByteString, u64>);

impl AssumedSent {
    pub(crate) fn remove(&mut self, client: &ByteString, dirty: &mut DirtyRecords) {
        if self.0.remove(client).is_some() {
            dirty.mark(RecordKey::AssumedSent(client.clone()));
        }
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.0
            .iter()
            .map(|(client, seq)| (RecordKey::AssumedSent(client.clone()).encode(), encode(seq)))
    }
}

impl Sessions {
    /// Call this before a connection ends. `reported` is the highest `seq` that it has sent.
    pub(crate) fn update_assumed_sent(
        &mut self,
        client: &ByteString,
        reported: Option<u64>,
        dirty: &mut DirtyRecords,
    ) {
        let Some(session) = self.table.get(client) else {
            return;
        };
        let sent_seq = session.queue_head.sent_seq;
        let known_seq = match (reported, self.assumed_sent.0.get(client).copied()) {
            (Some(seq), Some(_)) if seq >= sent_seq => {
                return self.assumed_sent.remove(client, dirty);
            }
            (Some(seq), Some(known_seq)) if seq > known_seq => seq,
            (None, None) if session.queue.entries.expiry_count() > 0 => sent_seq,
            _ => return,
        };
        self.assumed_sent.0.insert(client.clone(), known_seq);
        dirty.mark(RecordKey::AssumedSent(client.clone()));
    }

    /// The QoS 2 entry with this `seq`, if it is only assumed to have been sent.
    pub(crate) fn assumed_sent_entry(&self, client: &str, seq: u64) -> Option<Cow<'_, Slot>> {
        let known_seq = *self.assumed_sent.0.get(client)?;
        let session = self.table.get(client)?;
        let slot = session.queue.entries.by_seq(seq)?;
        let is_assumed = known_seq < seq && seq <= session.queue_head.sent_seq;
        (is_assumed && slot.qos() == QoS::ExactlyOnce).then_some(slot)
    }

    /// Changes the steps that expire such entries, so that they stay without their messages and wait
    /// for PUBCOMP. Also returns those entries as they are now. `None` if no step changes.
    pub(crate) fn release_expired(
        &self,
        client: &str,
        steps: &[(u64, QueueStep)],
    ) -> Option<(Steps, Vec<Slot>)> {
        self.assumed_sent.0.get(client)?;
        steps.iter().find(|(_, step)| *step == QueueStep::Expired)?;
        let mut steps = steps.to_vec();
        let mut expired = Vec::new();
        for (seq, step) in &mut steps {
            if *step == QueueStep::Expired
                && let Some(slot) = self.assumed_sent_entry(client, *seq)
            {
                *step = QueueStep::Received;
                expired.extend(slot.has_message().then(|| slot.into_owned()));
            }
        }
        Some((steps, expired))
    }
}
