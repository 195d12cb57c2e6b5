//! The bans that operators have set, in the form that a CONNECT is checked against.
//!
//! They are records of the access table. A record's text is the end of the ban, a space, and a
//! description that only the admin service reads. The keys and the text are data formats.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use troupemq_core::tenant::key_parts;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::config::settings::Network;
use crate::replica::access::{AccessChanges, AccessTable, BANS, SHARD};

pub const CLIENT_KEY: &str = "ban/client/";
pub const ADDRESS_KEY: &str = "ban/address/";
/// This record exists once the table has the bans that older releases kept in a file.
pub const MIGRATED_KEY: &str = "ban/migrated";

/// The end in wall clock ms and the description, from the text of a record.
pub fn split_record(text: &str) -> Option<(u64, &str)> {
    let (until_ms, description) = text.split_once(' ')?;
    Some((until_ms.parse().ok()?, description))
}

/// A set of bans. Each has its end in wall clock ms, or `u64::MAX`.
#[derive(Debug, Default)]
pub struct BanSet {
    client_ids: HashMap<String, u64>,
    networks: HashMap<Network, u64>,
    /// The prefix lengths in `networks`. A lookup tries each.
    prefixes: BTreeSet<u8>,
}

impl BanSet {
    pub fn ban_client_id(&mut self, client_id: String, until_ms: u64) {
        self.client_ids.insert(client_id, until_ms);
    }

    pub fn ban_network(&mut self, network: Network, until_ms: u64) {
        self.prefixes.insert(network.prefix_len());
        self.networks.insert(network, until_ms);
    }

    /// Follows a record. `None` stands for a removed one.
    fn set_record(&mut self, key: &str, text: Option<&str>) {
        let until_ms = text.and_then(split_record).map(|(until_ms, _)| until_ms);
        let network = key.strip_prefix(ADDRESS_KEY).and_then(|it| it.parse().ok());
        match (key.strip_prefix(CLIENT_KEY), network, until_ms) {
            (Some(id), _, Some(until_ms)) => self.ban_client_id(id.to_owned(), until_ms),
            (Some(id), _, None) => _ = self.client_ids.remove(id),
            (_, Some(network), Some(until_ms)) => self.ban_network(network, until_ms),
            (_, Some(network), None) => _ = self.networks.remove(&network),
            (None, None, _) => {}
        }
    }

    fn until_ms(&self, client_id: &str, address: Option<&str>) -> Option<u64> {
        let address = address.and_then(|address| address.parse::<IpAddr>().ok());
        let networks = self
            .prefixes
            .iter()
            .filter_map(|prefix| self.networks.get(&Network::around(address?, *prefix)));
        networks
            .chain(self.client_ids.get(client_id))
            .max()
            .copied()
    }
}

/// A node's copy of the operators' bans.
#[derive(Debug, Default)]
pub(crate) struct OperatorBans {
    /// Avoids taking the lock for each CONNECT while there are no bans.
    has_bans: AtomicBool,
    /// Whether a client id can be the key of a tenant's session.
    has_tenants: AtomicBool,
    bans: RwLock<BanSet>,
}

impl ServerContext {
    /// Takes the bans of the access table, or `unmigrated` while it does not hold them yet.
    pub fn load_bans(&self, unmigrated: BanSet) {
        let bans = self.guard.operator_bans();
        bans.has_tenants
            .store(self.has_tenants(), Ordering::Relaxed);
        self.with_access_table(|table| {
            if !bans.load(table) {
                bans.replace(unmigrated);
            }
        });
    }

    pub(crate) fn update_bans(&self, changes: &AccessChanges) {
        let bans = self.guard.operator_bans();
        self.with_access_table(|table| {
            if changes.is_everything || changes.keys.iter().any(|key| &**key == MIGRATED_KEY) {
                bans.load(table);
                return;
            }
            for key in changes.keys.iter().filter(|key| key.starts_with(BANS)) {
                bans.change(|set| set.set_record(key, table.get(key).map(|text| &**text)));
            }
        });
    }

    /// The shard's lock keeps an older state from replacing a newer one.
    fn with_access_table(&self, update: impl FnOnce(&AccessTable)) {
        if let Some(cluster) = self.cluster() {
            cluster.read(SHARD, |state| update(state.access()));
        }
    }
}

impl OperatorBans {
    pub(crate) fn replace(&self, bans: BanSet) {
        self.change(|current| *current = bans);
    }

    /// Returns false, and changes nothing, if the table does not hold the bans yet.
    pub(crate) fn load(&self, table: &AccessTable) -> bool {
        if table.get(MIGRATED_KEY).is_none() {
            return false;
        }
        let mut set = BanSet::default();
        for (key, text) in table
            .after(BANS)
            .take_while(|(key, _)| key.starts_with(BANS))
        {
            set.set_record(key, Some(text));
        }
        self.replace(set);
        true
    }

    fn change(&self, change: impl FnOnce(&mut BanSet)) {
        let mut bans = self.bans.write();
        change(&mut bans);
        self.has_bans.store(
            !bans.client_ids.is_empty() || !bans.networks.is_empty(),
            Ordering::Relaxed,
        );
    }

    pub(crate) fn has_bans(&self) -> bool {
        self.has_bans.load(Ordering::Relaxed)
    }

    /// The reason to give to the client, if it is banned.
    pub(crate) fn reason(&self, client_id: &str, address: Option<&str>) -> Option<String> {
        if !self.has_bans() {
            return None;
        }
        let bans = self.bans.read();
        // A ban of a plain client id holds in all tenants.
        let in_any_tenant = key_parts(client_id)
            .filter(|_| self.has_tenants.load(Ordering::Relaxed))
            .filter(|(_, own_id)| key_parts(own_id).is_none())
            .and_then(|(_, own_id)| bans.client_ids.get(own_id).copied());
        let until_ms = bans.until_ms(client_id, address).max(in_any_tenant)?;
        match until_ms.saturating_sub(clock::wall_ms()) {
            0 => None,
            _ if until_ms == u64::MAX => Some("banned by an operator".to_owned()),
            left_ms => Some(format!(
                "banned by an operator for {} more seconds",
                left_ms.div_ceil(1000)
            )),
        }
    }

    /// The number of active bans.
    pub(crate) fn active(&self) -> usize {
        let bans = self.bans.read();
        let now_ms = clock::wall_ms();
        bans.client_ids
            .values()
            .chain(bans.networks.values())
            .filter(|until_ms| **until_ms > now_ms)
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ban_holds_for_its_id_or_network_until_it_ends() {
        let bans = OperatorBans::default();
        let mut set = BanSet::default();
        set.ban_client_id("forever".to_owned(), u64::MAX);
        set.ban_client_id("ended".to_owned(), 1);
        set.ban_network("192.0.2.77/24".parse().unwrap(), clock::wall_ms() + 60_000);
        bans.replace(set);
        assert_eq!(
            bans.reason("forever", None).unwrap(),
            "banned by an operator"
        );
        assert!(
            bans.reason("other", Some("192.0.2.9"))
                .unwrap()
                .ends_with("more seconds")
        );
        assert_eq!(
            (bans.reason("ended", Some("192.0.3.9")), bans.active()),
            (None, 2)
        );
    }
}
