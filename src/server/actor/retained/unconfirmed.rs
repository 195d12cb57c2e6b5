//! Passes the topics that await a correction from a session's connection to its next one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytestring::ByteString;

use super::corrections::{may_have_skipped_deletion, read_stored};
use crate::actor::mailbox::messages::{Grant, Identity};
use crate::actor::retained::state::sent_values::Value;
use crate::actor::worker::hub::Local;
use crate::mqtt::{Message, ReasonCode};
use crate::replica::retained::UnconfirmedValue;
use crate::replica::{Command, ConnectionRef, Outcome, State};
use crate::telemetry::RateLimited;

static NOT_STORED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The QoS 1 corrections that may be unacknowledged, by connection. The send window bounds them.
#[derive(Default)]
pub(super) struct InFlight(BTreeMap<u64, Vec<Sent>>);

struct Sent {
    topic: Box<str>,
    is_deletion: bool,
    /// It has arrived once the connection has finished this many deliveries.
    position: u64,
}

impl InFlight {
    pub(super) fn forget_acknowledged(&mut self, local: &Local) {
        self.0.retain(|connection, sent| {
            let finished = local.finished_deliveries(*connection);
            sent.retain(|it| it.position > finished);
            !sent.is_empty()
        });
    }
}

impl Local {
    /// Records a QoS 1 correction, which is the connection's delivery number `position`.
    pub(crate) fn note_correction(&self, connection: u64, message: &Message, position: u64) {
        let all = &mut self.corrections.borrow_mut().in_flight.0;
        all.entry(connection).or_default().push(Sent {
            topic: (*message.topic).into(),
            is_deletion: message.payload.is_empty(),
            position,
        });
    }

    fn finished_deliveries(&self, connection: u64) -> u64 {
        self.queue(connection)
            .map_or(u64::MAX, |queue| queue.fast_path.reported.get())
    }

    /// Stores the differing topics in the session. Call it before a disconnect or takeover is
    /// submitted. The comparison goes on, because a takeover can fail.
    pub(crate) fn store_unconfirmed(&self, identity: &Identity, connection: ConnectionRef) {
        let node = self.node();

        let corrections = &mut *self.corrections.borrow_mut();
        corrections.take_changes(self);
        let number = connection.connection;
        let all = &mut corrections.by_connection;
        for correction in corrections.in_flight.0.remove(&number).unwrap_or_default() {
            if correction.position > self.finished_deliveries(number) {
                all.entry(number)
                    .or_default()
                    .unacknowledged(&correction.topic, correction.is_deletion);
            }
        }
        let Some(sent) = all.get_mut(&number) else {
            return;
        };
        sent.assume_deletions(|topic, entry| {
            may_have_skipped_deletion(node, topic, entry, identity.facts.connected_at_ms)
        });
        let stored = |topic: &str| {
            let (message, _) = read_stored(node, topic)?;
            Some(message.as_deref().map_or(Value::NONE, Value::of))
        };
        let mut bytes = 0;
        let fitting = sent.unconfirmed(stored).take_while(|value| {
            bytes += value.size_bytes();
            bytes <= UnconfirmedValue::SESSION_BYTES_MAX
        });
        let values: Vec<_> = fitting.collect();
        if values.is_empty() {
            return;
        }
        let client = identity.client().clone();
        let command = Command::SetUnconfirmed {
            client: client.clone(),
            connection,
            values,
        };
        let submitted = node.submit(identity.shard, command);
        actix_rt::spawn(async move {
            // A connection that was taken over has stored its topics before.
            let is_stored = matches!(
                submitted.await,
                Ok(Outcome::Done | Outcome::Refused(ReasonCode::SessionTakenOver))
            );
            if !is_stored || bytes > UnconfirmedValue::SESSION_BYTES_MAX {
                warn_not_stored(&client);
            }
        });
    }

    /// Takes the topics that the session's last connection has stored.
    pub(crate) fn resume_unconfirmed(&self, grant: &Grant) {
        if !grant.may_have_entries {
            return;
        }
        let node = self.node();
        let read = |state: &State| state.unconfirmed_values(grant.client()).to_vec();
        let Some(values) = node.read(grant.shard, read).filter(|it| !it.is_empty()) else {
            return;
        };
        let all = &mut self.corrections.borrow_mut().by_connection;
        let sent = all.entry(grant.connection.connection).or_default();
        values.iter().for_each(|value| sent.resume(value));
        let clear = Command::SetUnconfirmed {
            client: grant.client().clone(),
            connection: grant.connection,
            values: Vec::new(),
        };
        // If this fails, the next connection repeats the corrections.
        let _overloaded = node.submit_nowait(grant.shard, clear);
    }
}

fn warn_not_stored(client: &ByteString) {
    crate::warn_limited!(
        NOT_STORED,
        ?client,
        "a subscriber left while it was behind on retained topics, and not all could be stored in its session; it may keep old values until it subscribes again"
    );
}
