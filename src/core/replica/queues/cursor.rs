//! How a session refers to the entries of backlogs: by cursors while they are unread, and by links
//! once they have their place in its queue. The order of the fields is part of the data format.

use serde::{Deserialize, Serialize};

use super::slot::{QueueEntry, Slot};
use super::tally::Tally;
use crate::mqtt::{Message, QoS, SubscriptionIds};

/// How a session gets the entries of a backlog.
///
/// The number is part of the data format. From the lowest bit on, it has 1, Retain As Published, two
/// bits of QoS, and the Subscription Identifier or 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryOptions(pub(super) u64);

impl DeliveryOptions {
    /// The options of a session's own backlog, whose entries are complete.
    pub const OWN: Self = Self(0);

    /// The options of a subscription.
    pub(crate) fn new(qos: QoS, retain_as_published: bool, identifier: Option<u32>) -> Self {
        let identifier = u64::from(identifier.unwrap_or(0));
        Self(1 | u64::from(retain_as_published) << 1 | (qos as u64) << 2 | identifier << 4)
    }

    pub(crate) fn qos_max(self) -> QoS {
        match (self, (self.0 >> 2) & 0b11) {
            (Self::OWN, _) | (_, 2..) => QoS::ExactlyOnce,
            (_, 1) => QoS::AtLeastOnce,
            (_, 0) => QoS::AtMostOnce,
        }
    }

    fn identifier(self) -> Option<u32> {
        u32::try_from(self.0 >> 4).ok().filter(|it| *it > 0)
    }

    fn keeps_retain(self) -> bool {
        self.0 & 0b10 != 0
    }

    /// Turns the QoS, RETAIN and Subscription Identifiers of a backlog's entry into the session's.
    pub(crate) fn apply(self, qos: &mut QoS, retain: &mut bool, ids: &mut SubscriptionIds) {
        if self != Self::OWN {
            *qos = self.qos_max().min(*qos);
            *retain &= self.keeps_retain();
            *ids = self.identifier().into_iter().collect();
        }
    }

    /// The session's entry for that of a backlog.
    pub(crate) fn entry(self, seq: u64, mut entry: QueueEntry) -> QueueEntry {
        self.apply(
            &mut entry.qos,
            &mut entry.retain,
            &mut entry.subscription_ids,
        );
        QueueEntry { seq, ..entry }
    }

    /// Whether the session would get a message of a shared backlog in just this form.
    pub(crate) fn gives(self, message: &Message, (qos, retain, ids): (QoS, bool, &[u32])) -> bool {
        self != Self::OWN
            && self.qos_max().min(message.qos) == qos
            && (message.retain && self.keeps_retain()) == retain
            && self.identifier().as_slice() == ids
    }
}

/// The part of a backlog that a session has not read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub backlog: u64,
    /// The lowest position that is unread.
    pub next: u64,
    /// The position at which it ends. `None` while it is *open*, and gets each new entry.
    pub end: Option<u64>,
    pub options: DeliveryOptions,
    /// Derived from the backlog.
    #[serde(skip)]
    pub unread: Tally,
}

impl Cursor {
    pub(crate) fn open(backlog: u64, next: u64, options: DeliveryOptions) -> Self {
        Self {
            backlog,
            next,
            end: None,
            options,
            unread: Tally::default(),
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.end.is_none()
    }

    /// The first position, and the one after the last.
    pub(crate) fn range(&self) -> (u64, u64) {
        (self.next, self.end.unwrap_or(u64::MAX))
    }

    pub(crate) fn covers(&self, backlog: u64, position: u64) -> bool {
        let (next, end) = self.range();
        self.backlog == backlog && (next..end).contains(&position)
    }

    /// What an entry of the backlog adds to `unread`.
    pub(crate) fn tally_of(&self, slot: &Slot) -> Tally {
        Tally::of(slot).with_qos_max(self.options.qos_max())
    }
}

/// The entry of a backlog that holds the message of a session's entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub backlog: u64,
    pub position: u64,
    pub options: DeliveryOptions,
}
