//! The dispatcher's members and their windows.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::AHashMap;

use crate::actor::context::ServerContext;
use crate::mqtt::QoS;
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::queue::dispatch::MemberKey;
use crate::replica::session::StoredSession;
use crate::replica::{ConnectionRef, ShardId, State};
use crate::routing::{ConnectedMembers, Member};

use super::{MEMBER_WINDOW, SharedSubscription, in_flight};

/// Each member's window for QoS 1 and 2.
#[derive(Default)]
pub(super) struct Windows {
    by_member: AHashMap<MemberKey, u32>,
    /// The number of members with each window.
    counts: BTreeMap<u32, usize>,
}

impl Windows {
    pub(super) fn get(&self, key: &MemberKey) -> Option<&u32> {
        self.by_member.get(key)
    }

    fn smallest(&self) -> u32 {
        self.counts.keys().next().copied().unwrap_or(u32::MAX)
    }

    /// The member must not have one yet.
    fn insert(&mut self, key: MemberKey, window: u32) {
        self.by_member.insert(key, window);
        *self.counts.entry(window).or_default() += 1;
    }

    fn remove(&mut self, key: &MemberKey) {
        if let Some(window) = self.by_member.remove(key)
            && let Some(count) = self.counts.remove(&window)
            && count > 1
        {
            self.counts.insert(window, count - 1);
        }
    }
}

impl SharedSubscription {
    /// Follows the connected members, and tells the dispatcher which have changed. Members on a
    /// node that has probably crashed or is paused are left out, so that their messages do not wait
    /// for its death. A member that has unsubscribed keeps its entries while its connection lasts.
    pub(super) fn set_members(&mut self, listed: Option<Arc<ConnectedMembers>>) {
        let suspected = self.cluster.suspected_peers();
        if suspected != self.suspected {
            self.suspected = suspected;
            self.seen_members.invalidate();
        }
        let updates = self.seen_members.update(listed.as_deref());
        // The table copies a list that changes while a reader holds it.
        drop(listed);
        let mut changed = Vec::new();
        for (key, member) in updates {
            if self.update_member(key, member) {
                changed.push(key);
            }
        }
        let gone = self
            .unsubscribed
            .iter()
            .filter(|(key, member)| !self.keeps_entries(**key, member));
        for key in Vec::from_iter(gone.map(|(key, _)| *key)) {
            self.unsubscribed.remove(&key);
            self.send_checks.remove(&key);
            changed.push(key);
        }
        if changed.is_empty() {
            return;
        }
        self.release_acknowledgements();
        let count = self.members.len();
        if self.members.capacity() > 4 * count {
            self.members.shrink_to(2 * count);
            self.windows.by_member.shrink_to(2 * count);
        }
        // A member that stops must not hold the whole queue, or much more than the others.
        let limit = self.node.settings.queue.max_queue_size;
        let lone_max = self
            .node
            .resources()
            .max_in_flight
            .map_or(limit / 3 * 2, u32::from);
        let share = lone_max.min(limit / u32::try_from(count.max(1)).unwrap_or(u32::MAX));
        let window_max = share.min(self.windows.smallest()).max(MEMBER_WINDOW);
        if std::mem::replace(&mut self.window_max, window_max) != window_max {
            changed.extend(self.members.keys().copied());
        }
        let changes = changed.into_iter().map(|key| (key, self.send_window(key)));
        let changes: BTreeMap<_, _> = changes.collect();
        let returned = self.dispatcher.change_members(&changes);
        for seq in &returned {
            self.unconfirmed.remove(seq);
        }
        self.note_returned(&returned);
        self.keyed_members_changed();
    }

    /// Adds or replaces a member, or counts it as unsubscribed. Returns whether that is a change.
    fn update_member(&mut self, key: MemberKey, member: Option<Member>) -> bool {
        let Some(member) = member.filter(|_| !self.is_suspected(key)) else {
            let Some(former) = self.members.remove(&key) else {
                return false;
            };
            self.windows.remove(&key);
            self.parked.end_scan(Some(key));
            self.unsubscribed.insert(key, former);
            return true;
        };
        if !self.members.contains_key(&key) {
            self.unsubscribed.remove(&key);
            self.windows.insert(key, window(&self.node, &member));
            self.parked.begin_scan(Some(key));
        }
        let subscription = (member.options, member.identifier);
        self.members
            .insert(key, member)
            .is_none_or(|known| (known.options, known.identifier) != subscription)
    }

    fn is_suspected(&self, key: MemberKey) -> bool {
        self.suspected.contains(&ConnectionRef::from_key(key).node)
    }

    /// Whether a former member has entries, and may still finish them.
    fn keeps_entries(&self, key: MemberKey, member: &Member) -> bool {
        let connection = ConnectionRef::from_key(key);
        (self.dispatcher.in_flight_of(key) > 0
            || self.moving.values().any(|moving| moving.member == key))
            && !self.is_suspected(key)
            && in_flight::is_connected(&self.node, &member.route.client, connection)
    }

    /// A connection's window in the dispatcher. `None` if it has left with its entries.
    fn send_window(&self, key: MemberKey) -> Option<u32> {
        let Some(member) = self.members.get(&key) else {
            return self.unsubscribed.contains_key(&key).then_some(0);
        };
        let known = self
            .windows
            .get(&key)
            .filter(|_| member.options.qos != QoS::AtMostOnce);
        Some(known.copied().unwrap_or(MEMBER_WINDOW).min(self.window_max))
    }

    /// A member that may have entries, whether or not it is still subscribed.
    pub(super) fn holder(&self, key: MemberKey) -> Option<&Member> {
        self.members
            .get(&key)
            .or_else(|| self.unsubscribed.get(&key))
    }

    /// Adds a connection that has entries from an earlier dispatcher. It counts as unsubscribed
    /// until `set_members` finds it. Returns false if its session has ended.
    pub(super) fn add_holder(&mut self, key: MemberKey, client: &str) -> bool {
        if self.holder(key).is_none()
            && let Some(route) = self.node.routing.client(client)
        {
            let options = SubscriptionOptions {
                qos: QoS::AtLeastOnce,
                no_local: false,
                retain_as_published: false,
                retain_handling: RetainHandling::Send,
            };
            self.unsubscribed.insert(
                key,
                Member {
                    route,
                    options,
                    identifier: None,
                },
            );
        }
        self.holder(key).is_some()
    }
}

/// A member's window, according to its session. The member refuses further entries.
fn window(node: &ServerContext, member: &Member) -> u32 {
    let window = |state: &State| {
        state
            .stored_session(&member.route.client)
            .map(StoredSession::window)
    };
    let read = node.read(ShardId(member.route.shard), window).flatten();
    read.and_then(|window| u32::try_from(window).ok())
        .unwrap_or(MEMBER_WINDOW)
}
