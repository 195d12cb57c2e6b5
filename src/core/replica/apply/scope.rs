//! The context in which one log entry is applied.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use ahash::RandomState;
use bytestring::ByteString;

use crate::mqtt::{GroupId, Message};
use crate::replica::event::{Applied, Event};
use crate::replica::ids::{Incarnation, NodeId, PartKey};
use crate::replica::sessions::SubscriptionChange;
use crate::signal::DropCause;
use crate::signal::shortage::Shortage;

/// The context of one log entry: its time, its index and the output so far.
#[derive(Debug)]
pub(super) struct Scope {
    pub now_ms: u64,
    pub index: u64,
    /// Ordinal of this entry's last outbox event; 0 before the first.
    pub ordinal: u32,
    pub out: Applied,
    /// Submitter and sequence number of the current command.
    pub origin: (NodeId, Incarnation, u64),
    /// The current command's lifecycle events have no subscribers and bypass the outbox.
    pub bypass_outbox: bool,
    /// The current command drops messages because their receiver may not read them.
    pub withholds: bool,
    /// The cause of the drops that are being reported, if it is a lack of room.
    pub shortage: Option<Shortage>,
    /// The current command carries an `Identity`, which has been checked.
    pub is_identified: bool,
    /// The current command has `CommandOption::KeepUpload`.
    pub keeps_upload: bool,
    /// The keys of its `CommandOption::TakePart`.
    pub take_part: Option<(PartKey, PartKey)>,
    /// A queue refused the current command's message.
    pub refused: bool,
    pub reported: Reported,
    queued: HashSet<ByteString, RandomState>,
    queued_groups: BTreeSet<GroupId>,
    has_due_will: bool,
}

/// The queued messages that one log entry has reported.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// By topic, arrival time and size.
    pub messages: HashMap<(ByteString, u64, u64), Arc<Message>, RandomState>,
    pub bytes: u64,
}

impl Scope {
    pub(super) fn new(index: u64, now_ms: u64) -> Self {
        Self {
            now_ms,
            index,
            ordinal: 0,
            out: Applied::default(),
            origin: (0, 0, 0),
            bypass_outbox: false,
            withholds: false,
            shortage: None,

            is_identified: false,
            keeps_upload: false,
            take_part: None,
            refused: false,
            reported: Reported::default(),
            queued: HashSet::default(),
            queued_groups: BTreeSet::new(),
            has_due_will: false,
        }
    }

    /// The cause of the drops that are being reported.
    pub(super) fn drop_cause(&self) -> Option<DropCause> {
        if self.withholds {
            Some(DropCause::Withheld)
        } else {
            self.shortage.map(DropCause::Shortage)
        }
    }

    pub(super) fn emit(&mut self, event: Event) {
        self.out.events.push(event);
    }

    /// Returns a function that emits the changes to a client's subscriptions.
    pub(super) fn subscription_events(
        &mut self,
        client: &ByteString,
    ) -> impl FnMut(SubscriptionChange) {
        move |change| {
            self.emit(match change {
                SubscriptionChange::Set(subscription) => Event::Subscribed {
                    client: client.clone(),
                    subscription,
                },
                SubscriptionChange::Removed(filter) => Event::Unsubscribed {
                    client: client.clone(),
                    filter,
                },
            })
        }
    }

    /// Emits `Queued` at most once per session and log entry.
    pub(super) fn emit_queued(&mut self, client: &ByteString) {
        if !self.queued.contains(client) {
            self.queued.insert(client.clone());
            self.emit(Event::Queued {
                client: client.clone(),
            });
        }
    }

    pub(super) fn emit_group_queued(&mut self, group: &GroupId) {
        if !self.queued_groups.contains(group) {
            self.queued_groups.insert(group.clone());
            self.emit(Event::GroupQueued {
                group: group.clone(),
            });
        }
    }

    pub(super) fn emit_will_due(&mut self) {
        if !std::mem::replace(&mut self.has_due_will, true) {
            self.emit(Event::WillDue);
        }
    }

    /// A later session with the same client id gets its own `Queued` event.
    pub(super) fn emit_session_removed(&mut self, client: ByteString, expired_at_ms: Option<u64>) {
        self.queued.remove(&client);
        self.emit(Event::SessionRemoved {
            client,
            expired_at_ms,
        });
    }

    pub(super) fn emit_group_removed(&mut self, group: GroupId) {
        self.queued_groups.remove(&group);
        self.emit(Event::GroupRemoved { group });
    }
}
