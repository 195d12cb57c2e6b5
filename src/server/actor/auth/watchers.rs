//! The connections that follow changes of the credentials.

use std::collections::BTreeSet;

use ahash::{AHashMap, RandomState};

use crate::actor::mailbox::messages::ClientMailbox;
use crate::auth::Principal;
use crate::auth::built_in::{REVOKED_CERTIFICATE, REVOKED_CONTENT, ROLE, USER};
use crate::auth::certificate::revocation_keys;

#[derive(Default)]
pub(super) struct Watchers {
    /// With the hashes of the access records that concern the connection.
    connections: AHashMap<u64, (ClientMailbox, Box<[u64]>)>,
    /// (hash, connection), so that a change of one user or role does not wake all connections.
    by_record: BTreeSet<(u64, u64)>,
    keys: RandomState,
}

impl Watchers {
    /// `principal` is given if the node has an access table. `user_roles` are those that its
    /// built-in user names.
    pub(super) fn insert(
        &mut self,
        connection: u64,
        mailbox: ClientMailbox,
        principal: Option<&Principal>,
        user_roles: &[&str],
    ) {
        let roles = principal.and_then(Principal::roles).unwrap_or_default();
        let roles = roles
            .iter()
            .map(|role| &*role.id)
            .filter(|id| !user_roles.contains(id))
            .chain(user_roles.iter().copied());
        let user = principal
            .and_then(Principal::user_name)
            .map(|name| (USER, &**name));
        let certificate = principal
            .and_then(Principal::certificate)
            .into_iter()
            .flat_map(revocation_keys);
        let hashes: Box<[u64]> = certificate
            .chain(user)
            .chain(roles.map(|id| (ROLE, id)))
            .map(|key| self.keys.hash_one(key))
            .collect();
        if self
            .connections
            .get(&connection)
            .is_some_and(|(_, known)| *known == hashes)
        {
            return;
        }
        self.remove(connection);
        self.by_record
            .extend(hashes.iter().map(|hash| (*hash, connection)));
        self.connections.insert(connection, (mailbox, hashes));
    }

    pub(super) fn remove(&mut self, connection: u64) {
        for hash in self
            .connections
            .remove(&connection)
            .into_iter()
            .flat_map(|(_, hashes)| hashes)
        {
            self.by_record.remove(&(hash, connection));
        }
    }

    pub(super) fn all(&self) -> Vec<ClientMailbox> {
        self.connections
            .values()
            .map(|(mailbox, _)| mailbox.clone())
            .collect()
    }

    /// The connections that a change of these access records may concern.
    pub(super) fn of_records(&self, keys: &[std::sync::Arc<str>]) -> Vec<ClientMailbox> {
        let hash = |key: &str| {
            [USER, ROLE, REVOKED_CERTIFICATE, REVOKED_CONTENT]
                .into_iter()
                .find_map(|kind| Some(self.keys.hash_one((kind, key.strip_prefix(kind)?))))
        };
        let connections = keys
            .iter()
            .filter_map(|key| hash(key))
            .flat_map(|hash| self.by_record.range((hash, 0)..=(hash, u64::MAX)));
        connections
            .filter_map(|(_, connection)| Some(self.connections.get(connection)?.0.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::actor::mailbox::inbox::Mailbox;

    #[test]
    fn a_user_a_certificate_or_a_role_concerns_only_its_connections() {
        let mut watchers = Watchers::default();
        for (connection, user) in (1..).zip(["ann", "ann", "bob"]) {
            let principal =
                Principal::unlimited(user.into()).with_certificate(connection.to_string().into());
            watchers.insert(
                connection,
                Mailbox::new(Arc::default()),
                Some(&principal),
                &[user],
            );
        }
        let count = |watchers: &Watchers, key: &str| watchers.of_records(&[key.into()]).len();
        assert_eq!(
            [
                "user/ann",
                "user/eve",
                "certificate/3",
                "role/bob",
                "role/new"
            ]
            .map(|key| count(&watchers, key)),
            [2, 0, 1, 1, 0]
        );
        (1..=3).for_each(|connection| watchers.remove(connection));
        assert!(watchers.by_record.is_empty() && watchers.all().is_empty());
    }
}
