//! The dispatcher's members and their windows.

use std::sync::Arc;

use crate::actor::context::ServerContext;
use crate::mqtt::QoS;
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::queue::dispatch::MemberKey;
use crate::replica::session::StoredSession;
use crate::replica::{ConnectionRef, ShardId, State};
use crate::routing::{ConnectedMembers, Member};

use super::{MEMBER_WINDOW, SharedSubscription, in_flight};

impl SharedSubscription {
    /// Keeps the connected members, and tells the dispatcher if they have changed. Members on a
    /// node that has probably crashed or is paused are left out, so that their messages do not wait
    /// for its death. A member that has unsubscribed keeps its entries while its connection lasts.
    pub(super) fn set_members(&mut self, listed: Option<Arc<ConnectedMembers>>) {
        let suspected = self.cluster.suspected_peers();
        let listed = listed.unwrap_or_default();
        let source = self
            .members_source
            .replace((Arc::clone(&listed), suspected.clone()));
        if self.unsubscribed.is_empty()
            && source.is_some_and(|(list, nodes)| Arc::ptr_eq(&list, &listed) && nodes == suspected)
        {
            return;
        }
        let connected = listed
            .all()
            .iter()
            .filter_map(|member| Some((member.route.state().connection?, member.clone())));
        let connected: Vec<_> = connected
            .filter(|(key, _)| !suspected.contains(&ConnectionRef::from_key(*key).node))
            .collect();
        let is_known = |(key, member): &(_, Member)| {
            self.members.get(key).is_some_and(|known| {
                known.options == member.options && known.identifier == member.identifier
            })
        };
        let keeps_entries = |key: &MemberKey, member: &Member| {
            let connection = ConnectionRef::from_key(*key);
            (self.dispatcher.in_flight_of(*key) > 0
                || self.moving.values().any(|moving| moving.member == *key))
                && !suspected.contains(&connection.node)
                && in_flight::is_connected(&self.node, &member.route.client, connection)
        };
        if connected.len() == self.members.len()
            && connected.iter().all(is_known)
            && self
                .unsubscribed
                .iter()
                .all(|(key, member)| keeps_entries(key, member))
        {
            return;
        }
        let before = std::mem::replace(&mut self.members, connected.into_iter().collect());
        self.unsubscribed.extend(before);
        self.unsubscribed
            .retain(|key, member| !self.members.contains_key(key) && keeps_entries(key, member));
        self.send_checks
            .retain(|key, _| self.members.contains_key(key) || self.unsubscribed.contains_key(key));
        self.release_acknowledgements();
        self.windows.retain(|key, _| self.members.contains_key(key));
        for (key, member) in &self.members {
            self.windows
                .entry(*key)
                .or_insert_with(|| window(&self.node, member));
        }
        // A member that stops must not hold the whole queue, or much more than the others.
        let limit = self.node.settings.queue.max_queue_size;
        let lone_max = self
            .node
            .resources()
            .max_in_flight
            .map_or(limit / 3 * 2, u32::from);
        let share =
            lone_max.min(limit / u32::try_from(self.members.len().max(1)).unwrap_or(u32::MAX));
        self.window_max = self
            .windows
            .values()
            .copied()
            .fold(share, u32::min)
            .max(MEMBER_WINDOW);
        let window = |(key, member): (&MemberKey, &Member)| {
            let known = self
                .windows
                .get(key)
                .filter(|_| member.options.qos != QoS::AtMostOnce);
            (
                *key,
                known.copied().unwrap_or(MEMBER_WINDOW).min(self.window_max),
            )
        };
        let mut connected: Vec<_> = self.members.iter().map(window).collect();
        connected.extend(self.unsubscribed.keys().map(|key| (*key, 0)));
        connected.sort_unstable();
        let returned = self.dispatcher.set_members(&connected);
        for seq in &returned {
            self.unconfirmed.remove(seq);
        }
        self.note_returned(&returned);
        self.keyed_members_changed();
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
