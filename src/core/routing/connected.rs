//! The connected members of a shared subscription, kept up to date so that no message lists them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::affinity;
use super::table::Member;

/// The connected members of a group, sorted by client id.
#[derive(Debug, Clone, Default)]
pub struct ConnectedMembers {
    members: Vec<Member>,
    /// The `affinity::hash` of each member's client id.
    hashes: Vec<u64>,
    /// The value of `version` when each member was added or replaced.
    versions: Vec<u64>,
    /// Counts the changes.
    version: u64,
    /// Distinguishes the lists of a group that has ended and begun again.
    identity: Arc<()>,
    /// When a caller first found no member.
    empty_since_ms: OnceLock<u64>,
}

impl ConnectedMembers {
    pub fn all(&self) -> &[Member] {
        &self.members
    }

    /// The input of `affinity::choose`.
    pub fn hashed(&self) -> impl Iterator<Item = (&Member, u64)> {
        self.members.iter().zip(self.hashes.iter().copied())
    }

    /// For how long the calls have found no member. `None` if there is one.
    pub fn empty_for_ms(&self, now_ms: u64) -> Option<u64> {
        let since_ms = || *self.empty_since_ms.get_or_init(|| now_ms);
        (self.members.is_empty()).then(|| now_ms.saturating_sub(since_ms()))
    }

    /// Adds or replaces a member.
    pub(super) fn insert(&mut self, member: Member) {
        self.empty_since_ms.take();
        self.version += 1;
        match self.position(&member.route.client) {
            Ok(at) => {
                self.versions[at] = self.version;
                self.members[at] = member;
            }
            Err(at) => {
                self.versions.insert(at, self.version);
                self.hashes.insert(at, affinity::hash(&member.route.client));
                self.members.insert(at, member);
            }
        }
    }

    pub(super) fn remove(&mut self, client: &str) {
        if let Ok(at) = self.position(client) {
            self.members.remove(at);
            self.hashes.remove(at);
            self.versions.remove(at);
            self.version += 1;
        }
    }

    fn position(&self, client: &str) -> Result<usize, usize> {
        self.members
            .binary_search_by(|member| str::cmp(&member.route.client, client))
    }
}

/// See `RouteState::connection`.
type Connection = (u64, u64, u64);

/// What a reader has seen of a group's connected members, so that it handles only the changes. It
/// does not hold the list, which the table would then have to copy for each change.
#[derive(Debug, Default)]
pub struct SeenMembers {
    /// The list's identity and version.
    list: Option<(Arc<()>, u64)>,
    /// The version and connection of each member, in the order of the list.
    members: Vec<(u64, Option<Connection>)>,
}

impl SeenMembers {
    /// Makes the next `update` report every member.
    pub fn invalidate(&mut self) {
        self.list = None;
    }

    /// The connections that have changed since the last call, each with its member, or with `None`
    /// if it has left. Of the other members, it compares only the versions.
    pub fn update(
        &mut self,
        list: Option<&ConnectedMembers>,
    ) -> BTreeMap<Connection, Option<Member>> {
        let mut changes = BTreeMap::new();
        let seen = (self.list.as_ref().zip(list))
            .filter(|((identity, _), list)| Arc::ptr_eq(identity, &list.identity))
            .map(|((_, version), _)| *version);
        if seen.is_some() && seen == list.map(|list| list.version) {
            return changes;
        }
        self.list = list.map(|list| (Arc::clone(&list.identity), list.version));
        let (members, versions) = list.map_or_default(|list| (list.all(), &list.versions[..]));
        let is_same = |(old, new): &(&(u64, _), &u64)| seen.is_some() && old.0 == **new;
        let start = self
            .members
            .iter()
            .zip(versions)
            .take_while(is_same)
            .count();
        let tails = self.members[start..]
            .iter()
            .rev()
            .zip(versions[start..].iter().rev());
        let tail = tails.take_while(is_same).count();
        let before = start..self.members.len() - tail;
        let now = start..versions.len() - tail;

        let mut old = self.members[before.clone()].iter();
        let mut left = Vec::new();
        let mut middle = Vec::with_capacity(now.len());
        for (member, &version) in members[now.clone()].iter().zip(&versions[now]) {
            if seen.is_none_or(|seen| version > seen) {
                let connection = member.route.state().connection;
                changes.extend(connection.map(|it| (it, Some(member.clone()))));
                middle.push((version, connection));
                continue;
            }
            // The members that have stayed are in their old order.
            for &(old_version, connection) in old.by_ref() {
                if old_version == version {
                    middle.push((version, connection));
                    break;
                }
                left.extend(connection);
            }
        }
        left.extend(old.filter_map(|(_, connection)| *connection));
        for connection in left {
            changes.entry(connection).or_insert(None);
        }
        self.members.splice(before, middle);
        self.members.shrink_to(2 * self.members.len());
        changes
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
    use crate::mqtt::{GroupId, QoS, SubscriptionFilter};
    use crate::routing::{RouteState, Table};

    fn group() -> GroupId {
        GroupId {
            share: "g".into(),
            filter: "t".into(),
        }
    }

    fn filter() -> SubscriptionFilter {
        SubscriptionFilter {
            share: Some("g".into()),
            filter: "t".into(),
        }
    }

    fn connect(table: &Table, client: u64, connection: Option<u64>) {
        let state = RouteState {
            connection: connection.map(|number| (1, client, number)),
            persistent: true,
        };
        table.set_state(0, &client.to_string().into(), state);
    }

    fn join(table: &Table, client: u64, identifier: u32) {
        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        };
        table.subscribe(
            0,
            &client.to_string().into(),
            &filter(),
            options,
            Some(identifier),
        );
    }

    #[test]
    fn one_change_among_many_members_reports_one_and_copies_no_list() {
        let table = Table::new();
        for client in 0..3_000 {
            connect(&table, client, Some(1));
            join(&table, client, 1);
        }
        let list = || table.connected_members(&group());
        let mut seen = SeenMembers::default();
        let mut changed = || {
            let changes = seen.update(list().as_deref()).into_iter();
            Vec::from_iter(changes.map(|(connection, member)| (connection.1, member.is_some())))
        };
        assert_eq!(changed().len(), 3_000);
        let address = || Arc::as_ptr(&list().unwrap());
        let first_address = address();
        table.unsubscribe(&"2000".into(), &filter());
        assert_eq!(address(), first_address);
        assert_eq!(changed(), [(2_000, false)]);
        assert_eq!(changed(), []);
        join(&table, 2_000, 1);
        connect(&table, 7, None);
        assert_eq!(changed(), [(7, false), (2_000, true)]);
    }

    proptest! {
        #[test]
        fn the_changes_add_up_to_the_list(
            steps in prop::collection::vec((0..8_u8, 0..6_u64, 1..3_u32, any::<bool>()), 1..120),
        ) {
            let table = Table::new();
            let mut seen = SeenMembers::default();
            let mut copy = BTreeMap::new();
            for (kind, client, number, reads) in steps {
                match kind {
                    0 | 1 => connect(&table, client, Some(number.into())),
                    2 | 3 => join(&table, client, number),
                    4 => connect(&table, client, None),
                    5 => table.unsubscribe(&client.to_string().into(), &filter()),
                    6 => table.remove_client(&client.to_string().into()),
                    _ => seen.invalidate(),
                }
                if !reads {
                    continue;
                }
                let list = table.connected_members(&group());
                for (connection, member) in seen.update(list.as_deref()) {
                    match member {
                        Some(member) => _ = copy.insert(connection, member.identifier),
                        None => prop_assert!(copy.remove(&connection).is_some()),
                    }
                }
                let all = list.iter().flat_map(|list| list.all());
                let expected = all.map(|it| (it.route.state().connection.unwrap(), it.identifier));
                prop_assert_eq!(&copy, &BTreeMap::from_iter(expected));
            }
        }
    }
}
