//! The state of the QoS 2 exchanges. It outlasts a connection, but not the sink.
//!
//! A remote session discards a new message whose Packet Identifier it still holds. So outgoing
//! messages use a small fixed range, and a resumed session gets a PUBREL for each identifier that
//! no known message needs. A message stays queued until its PUBCOMP, because Mosquitto delivers at
//! PUBREL.

use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use troupemq_mqtt::packet::{PacketId, Publish};
use troupemq_mqtt::{QoS, ReasonCode};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The Packet Identifiers of outgoing QoS 2 messages. Each release must know those of the others.
pub(super) const IDS: RangeInclusive<u16> = 65_516..=65_535;
/// Bounds the completed positions while an older message stays queued.
const COMPLETED_MAX: usize = 10_000;

/// The state, shared by a sink and its links.
#[derive(Clone, Default)]
pub(super) struct Shared(Arc<Mutex<Exchanges>>);

impl Shared {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Exchanges> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Sent,
    /// The connection ended before PUBREC, so the remote session may hold the message.
    Interrupted,
    Resent,
    MustRelease,
    Released,
}

struct Exchange {
    id: PacketId,
    /// The position in the queue, if the message is there.
    position: Option<u64>,
    stage: Stage,
}

/// What the link does with its next message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Wait,
    /// The remote broker has completed the message before.
    Skip,
    /// Sends with QoS 0 or 1.
    Send,
    Begin(PacketId),
    Repeat(PacketId),
}

/// Identifies an incoming QoS 2 message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incoming {
    id: PacketId,
    hash: u64,
}

impl Incoming {
    pub(crate) fn of(publish: &Publish) -> Option<Self> {
        let id = publish
            .packet_id
            .filter(|_| publish.qos == QoS::ExactlyOnce)?;
        Some(Self {
            id,
            hash: xxh3_64_with_seed(&publish.payload, xxh3_64(publish.topic.as_bytes())),
        })
    }
}

#[derive(Default)]
pub(super) struct Exchanges {
    /// The remote broker that `open` applies to.
    address: String,
    /// The outgoing exchanges, oldest first.
    open: Vec<Exchange>,
    /// The positions that got their PUBCOMP, and may still be queued.
    completed: BTreeSet<u64>,
    /// The hash of each incoming message that is stored and has no PUBREL yet.
    stored: HashMap<PacketId, u64>,
}

impl Exchanges {
    /// Prepares for a new connection. `sends_qos_2` says whether it can carry outgoing QoS 2
    /// messages.
    pub(crate) fn connected(&mut self, address: &str, is_resumed: bool, sends_qos_2: bool) {
        if !is_resumed {
            self.stored.clear();
        }
        let may_hold_ids = is_resumed && sends_qos_2;
        if !may_hold_ids || self.address != address {
            self.open.clear();
        }
        address.clone_into(&mut self.address);
        for exchange in &mut self.open {
            let is_received = matches!(exchange.stage, Stage::MustRelease | Stage::Released);
            exchange.stage = if is_received || exchange.position.is_none() {
                Stage::MustRelease
            } else {
                Stage::Interrupted
            };
        }
        if may_hold_ids {
            let unknown: Vec<PacketId> = self.free_ids().collect();
            self.open.extend(unknown.into_iter().map(|id| Exchange {
                id,
                position: None,
                stage: Stage::MustRelease,
            }));
        }
    }

    fn free_ids(&self) -> impl Iterator<Item = PacketId> {
        IDS.filter_map(PacketId::new)
            .filter(|id| self.open.iter().all(|exchange| exchange.id != *id))
    }

    fn count(&self, stages: &[Stage]) -> usize {
        self.open
            .iter()
            .filter(|exchange| stages.contains(&exchange.stage))
            .count()
    }

    pub(crate) fn has_interrupted(&self) -> bool {
        self.count(&[Stage::Interrupted]) > 0
    }

    /// Forgets the messages before `oldest`, which have left the queue.
    pub(crate) fn forget_before(&mut self, oldest: u64) {
        self.completed = self.completed.split_off(&oldest);
        for exchange in &mut self.open {
            if exchange.stage == Stage::Interrupted
                && exchange.position.is_some_and(|position| position < oldest)
            {
                exchange.stage = Stage::MustRelease;
            }
        }
    }

    /// Decides about the next message. The remote session holds at most `held_max` messages without
    /// a PUBREL.
    pub(crate) fn step(&mut self, position: Option<u64>, qos: QoS, held_max: usize) -> Step {
        if position.is_some_and(|position| self.completed.contains(&position)) {
            return Step::Skip;
        }
        if let Some(own) = self
            .open
            .iter()
            .find(|exchange| position.is_some() && exchange.position == position)
        {
            return if own.stage == Stage::Interrupted {
                Step::Repeat(own.id)
            } else {
                Step::Wait
            };
        }
        let unreleased = self.count(&[Stage::Sent, Stage::Resent, Stage::MustRelease]);
        let interrupted = self.count(&[Stage::Interrupted]);
        let has_room = unreleased + interrupted < held_max;
        let is_idle = interrupted == self.open.len();
        if qos == QoS::ExactlyOnce {
            // With ascending identifiers, the PUBREL packets after a failover keep the order of the
            // messages.
            let highest = self.open.iter().map(|exchange| exchange.id).max();
            if let Some(id) = self
                .free_ids()
                .find(|id| has_room && (is_idle || Some(*id) > highest))
            {
                return Step::Begin(id);
            }
        } else if unreleased == 0 && (has_room || qos == QoS::AtMostOnce) {
            // The message cannot overtake one that is delivered only at its PUBREL.
            return Step::Send;
        }
        // No answer is due that would make room. The remote broker may lack the released message,
        // so it is not completed.
        if let Some(oldest) = self.open.first_mut().filter(|_| is_idle) {
            oldest.stage = Stage::MustRelease;
            oldest.position = None;
        }
        Step::Wait
    }

    pub(crate) fn sent(&mut self, id: PacketId, position: Option<u64>) {
        debug_assert!(
            IDS.contains(&id.get()),
            "a resumed session releases only the reserved identifiers"
        );
        match self.open.iter_mut().find(|exchange| exchange.id == id) {
            Some(exchange) => exchange.stage = Stage::Resent,
            None => self.open.push(Exchange {
                id,
                position,
                stage: Stage::Sent,
            }),
        }
    }

    /// Handles a PUBREC. Returns true if it refuses the message.
    pub(crate) fn is_refused_by(&mut self, id: PacketId, code: ReasonCode) -> bool {
        let is_awaited = |exchange: &&mut Exchange| {
            exchange.id == id && matches!(exchange.stage, Stage::Sent | Stage::Resent)
        };
        let Some(exchange) = self.open.iter_mut().find(is_awaited) else {
            return false;
        };
        let is_in_use = code == ReasonCode::PacketIdentifierInUse;
        // Some brokers answer a repeated PUBLISH with that code.
        let is_refused = code.is_error() && !(is_in_use && exchange.stage == Stage::Resent);
        exchange.stage = Stage::MustRelease;
        if is_refused && is_in_use {
            exchange.position = None;
        } else if is_refused {
            self.open.retain(|exchange| exchange.id != id);
        }
        is_refused
    }

    /// The identifiers that need a PUBREL now.
    pub(crate) fn take_releases(&mut self) -> Vec<PacketId> {
        let mut ids = Vec::new();
        for exchange in self
            .open
            .iter_mut()
            .filter(|exchange| exchange.stage == Stage::MustRelease)
        {
            exchange.stage = Stage::Released;
            ids.push(exchange.id);
        }
        ids
    }

    /// Handles a PUBCOMP. Returns false if none was expected.
    pub(crate) fn complete(&mut self, id: PacketId) -> bool {
        let Some(index) = self
            .open
            .iter()
            .position(|exchange| exchange.id == id && exchange.stage == Stage::Released)
        else {
            return false;
        };
        self.completed.extend(self.open.remove(index).position);
        if self.completed.len() > COMPLETED_MAX {
            self.completed.pop_first();
        }
        true
    }

    /// The identifier alone is not enough, because a remote broker that has lost its state uses it
    /// for a new message.
    pub(crate) fn is_repeated(&mut self, incoming: Incoming, dup: bool) -> bool {
        let is_repeated = dup && self.stored.get(&incoming.id) == Some(&incoming.hash);
        if !is_repeated {
            self.stored.remove(&incoming.id);
        }
        is_repeated
    }

    pub(crate) fn mark_stored(&mut self, incoming: Incoming) {
        self.stored.insert(incoming.id, incoming.hash);
    }

    /// Handles a PUBREL.
    pub(crate) fn release_incoming(&mut self, id: PacketId) {
        self.stored.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(offset: u16) -> PacketId {
        PacketId::new(IDS.start() + offset).unwrap()
    }

    fn step(exchanges: &mut Exchanges, position: u64) -> Step {
        exchanges.step(Some(position), QoS::ExactlyOnce, 20)
    }

    /// A connection on which the positions 0 and 1 are sent, and 0 has its PUBREC.
    fn two_sent() -> Exchanges {
        let mut exchanges = Exchanges::default();
        exchanges.connected("a", false, true);
        for offset in 0..2 {
            assert_eq!(step(&mut exchanges, offset.into()), Step::Begin(id(offset)));
            exchanges.sent(id(offset), Some(offset.into()));
        }
        assert!(!exchanges.is_refused_by(id(0), ReasonCode::Success));
        assert_eq!(exchanges.take_releases(), [id(0)]);
        exchanges
    }

    fn complete_releases(exchanges: &mut Exchanges) -> usize {
        exchanges
            .take_releases()
            .into_iter()
            .filter(|id| exchanges.complete(*id))
            .count()
    }

    #[test]
    fn a_resumed_session_continues_each_exchange() {
        let mut exchanges = two_sent();
        exchanges.connected("a", true, true);
        assert_eq!(step(&mut exchanges, 0), Step::Wait);
        assert_eq!(complete_releases(&mut exchanges), 19);
        assert_eq!(
            [0, 1].map(|position| step(&mut exchanges, position)),
            [Step::Skip, Step::Repeat(id(1))]
        );
        exchanges.sent(id(1), Some(1));
        assert!(!exchanges.is_refused_by(id(1), ReasonCode::PacketIdentifierInUse));
        assert_eq!(exchanges.take_releases(), [id(1)]);
    }

    #[test]
    fn an_unknown_session_is_released_before_the_messages_are_sent_again() {
        for (address, is_resumed, releases) in [("b", true, 20), ("a", false, 0)] {
            let mut exchanges = two_sent();
            exchanges.connected(address, is_resumed, true);
            assert_eq!(step(&mut exchanges, 0) == Step::Wait, is_resumed);
            assert_eq!(complete_releases(&mut exchanges), releases);
            assert_eq!(step(&mut exchanges, 0), Step::Begin(id(0)));
        }
    }

    #[test]
    fn a_message_waits_for_order_and_for_capacity() {
        let mut exchanges = two_sent();
        assert_eq!(exchanges.step(Some(2), QoS::AtMostOnce, 20), Step::Wait);
        assert_eq!(exchanges.step(Some(2), QoS::ExactlyOnce, 1), Step::Wait);
        exchanges.connected("a", true, true);
        complete_releases(&mut exchanges);
        assert_eq!(exchanges.step(Some(2), QoS::AtLeastOnce, 1), Step::Wait);
        assert_eq!(exchanges.take_releases(), [id(1)]);
        assert_eq!(exchanges.step(Some(2), QoS::AtLeastOnce, 1), Step::Send);
        assert!(exchanges.complete(id(1)));
        assert_eq!(
            step(&mut exchanges, 1),
            Step::Begin(id(0)),
            "the remote broker may never have had it"
        );
    }

    #[test]
    fn only_a_stored_message_with_dup_is_repeated() {
        let mut exchanges = Exchanges::default();
        let stored = Incoming { id: id(0), hash: 1 };
        for (incoming, dup, expected) in [
            (stored, true, true),
            (stored, false, false),
            (Incoming { hash: 2, ..stored }, true, false),
        ] {
            exchanges.mark_stored(stored);
            assert_eq!(exchanges.is_repeated(incoming, dup), expected);
        }
        exchanges.mark_stored(stored);
        exchanges.release_incoming(id(0));
        assert!(!exchanges.is_repeated(stored, true));
    }
}
