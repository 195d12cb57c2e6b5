//! Bans. Those of operators are replicated. Those for unstable clients are detected by each node,
//! and are listed and removed here too.

mod migration;
pub(super) mod store;

use std::collections::{BTreeMap, HashSet};

use actix_web::http::header::EntityTag;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use troupemq_core::replica::State;
use troupemq_core::replica::access::SHARD;
use troupemq_core::tenant::key_parts;
use troupemq_server::actor::auth::state::operator_bans::{ADDRESS_KEY, CLIENT_KEY};
use troupemq_server::actor::context::ServerContext;
use troupemq_session::mount::split_key;

use super::clients::{is_from, parse_network, sessions};
use super::peers::{Request, ask_own};
use super::scan::Scan;
use super::typed_text::padding_warning;
use super::{Admin, Cursor, Listing};
use crate::rest::ApiError;
use crate::rest::model::{
    Ban, BanCause, BanRequest, BanResponse, BanStatus, Precondition, Timestamp, entity_tag,
};

const BANS_MAX: usize = 10_000;
const CLIENT_ID_BYTES_MAX: usize = 1024;
const REASON_CHARS_MAX: usize = 200;

/// A client id, or a normalized address or network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum BanTarget {
    ClientId(String),
    Address(String),
}

impl BanTarget {
    /// Exactly one argument must be given.
    pub(crate) fn new(client_id: Option<String>, address: Option<&str>) -> Result<Self, String> {
        match (client_id, address) {
            (Some(id), None) if id.is_empty() => Err("'clientId' is empty".to_owned()),
            (Some(id), None) => Ok(Self::ClientId(id)),
            (None, Some(address)) => match parse_network(address) {
                Ok(network) => Ok(Self::Address(network.to_string())),
                Err(error) => Err(format!("'address' is invalid: {error}")),
            },
            (None, None) | (Some(_), Some(_)) => {
                Err("give either 'clientId' or 'address'".to_owned())
            }
        }
    }

    pub(super) fn key(&self) -> String {
        match self {
            Self::ClientId(id) => format!("{CLIENT_KEY}{id}"),
            Self::Address(address) => format!("{ADDRESS_KEY}{address}"),
        }
    }

    pub(super) fn of(ban: &Ban) -> Self {
        ban.address.clone().map_or_else(
            || Self::ClientId(ban.client_id.clone().unwrap_or_default()),
            Self::Address,
        )
    }

    /// Any text is a valid client id, so a likely mistake is not refused.
    fn warnings(&self) -> Vec<String> {
        let Self::ClientId(id) = self else {
            return Vec::new();
        };
        let address = parse_network(id.trim()).ok().map(|_| {
            format!("{id:?} is banned as a client id; to refuse the clients at this address, ban it as an address")
        });
        let padding = padding_warning("client id", id);
        address.into_iter().chain(padding).collect()
    }

    /// The client id and the address.
    fn into_fields(self) -> (Option<String>, Option<String>) {
        match self {
            Self::ClientId(id) => (Some(id), None),
            Self::Address(address) => (None, Some(address)),
        }
    }
}

fn until_ms(ban: &Ban) -> u64 {
    ban.expires_at.map_or(u64::MAX, |at| at.0)
}

impl Admin {
    /// A page of all bans, addresses first.
    pub(crate) async fn bans(
        &self,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<Ban>, ApiError> {
        let detected = self
            .ask_all::<Vec<Ban>>(&Request::DetectedBans)
            .await
            .into_page(|bans| bans)
            .items;
        let bans: BTreeMap<String, Ban> = detected
            .into_iter()
            .chain(self.operator_bans())
            .map(|ban| (BanTarget::of(&ban).key(), ban))
            .collect();
        let candidates = |start: &str| {
            bans.keys()
                .filter(|key| key.starts_with(start))
                .map(|key| key.as_str().into())
                .collect()
        };
        let after = cursor.map(|cursor| cursor.key(candidates)).transpose()?;
        let mut rest = bans
            .into_iter()
            .filter(|(key, _)| after.as_deref().is_none_or(|after| key.as_str() > after));
        let (keys, items): (Vec<String>, Vec<Ban>) = rest.by_ref().take(limit).unzip();
        Ok(Listing {
            items,
            next: rest.next().and(keys.last()).map(|key| Cursor::after(key)),
        })
    }

    /// A target's state, and the tag of its ban.
    pub(crate) async fn ban_status(
        &self,
        target: BanTarget,
    ) -> Result<(BanStatus, Option<EntityTag>), ApiError> {
        self.catch_up(self.shards()).await?;
        let text = self.ban_text(&target);
        let status = BanStatus {
            ban: text.as_deref().and_then(store::decode),
            warnings: target.warnings(),
            connections: self.count_connections(&[target], false).await?,
        };
        Ok((status, text.as_deref().map(entity_tag)))
    }

    /// Bans a client id or addresses on all nodes, and disconnects the clients that it covers.
    pub(crate) async fn ban(
        &self,
        request: BanRequest,
        operator: &str,
        condition: &Precondition,
    ) -> Result<BanResponse, ApiError> {
        let invalid = |why: &str| ApiError::invalid(format_args!("The ban is invalid: {why}"));
        if request
            .client_id
            .as_ref()
            .is_some_and(|id| id.len() > CLIENT_ID_BYTES_MAX)
        {
            return Err(invalid(
                "'clientId' is longer than 1024 bytes; ban the address instead",
            ));
        }
        if request
            .reason
            .as_ref()
            .is_some_and(|reason| reason.chars().count() > REASON_CHARS_MAX)
        {
            return Err(invalid("'reason' is longer than 200 characters"));
        }
        if request.duration_seconds == Some(0) {
            return Err(invalid("'durationSeconds' must be at least 1"));
        }
        let target = BanTarget::new(request.client_id, request.address.as_deref())
            .map_err(|why| invalid(&why))?;
        self.catch_up([SHARD]).await?;
        let replaced = self.ban_text(&target).as_deref().and_then(store::decode);
        if replaced.is_none() && self.ban_count() >= BANS_MAX {
            return Err(ApiError::conflict(format_args!(
                "There are already {BANS_MAX} bans; remove some, or ban a network"
            )));
        }
        let now = Timestamp::now();
        let (client_id, address) = target.clone().into_fields();
        let ban = Ban {
            client_id,
            address,
            cause: BanCause::Operator,
            reason: request.reason.or_else(|| replaced.as_ref()?.reason.clone()),
            created_by: Some(operator.to_owned()),
            created_at: now,
            expires_at: request
                .duration_seconds
                .map(|seconds| Timestamp(now.0 + u64::from(seconds) * 1000)),
        };
        let changes = [(target.key(), Some(&ban))].into();
        let stored = self.store_bans(changes, condition).await;
        let warnings = target.warnings();
        // A ban can be in effect although a node has not confirmed it.
        let disconnected = if self.has_ban(&target) {
            self.disconnect_banned(&[target]).await?
        } else {
            0
        };
        stored.map(|()| BanResponse {
            ban,
            disconnected,
            replaced,
            warnings,
        })
    }

    async fn disconnect_banned(&self, targets: &[BanTarget]) -> Result<usize, ApiError> {
        if !targets.is_empty() {
            self.node.check_all_wills().await?;
        }
        self.count_connections(targets, true).await
    }

    /// Counts the connections that the targets cover, and closes them if `closes` is set.
    async fn count_connections(
        &self,
        targets: &[BanTarget],
        closes: bool,
    ) -> Result<usize, ApiError> {
        let mut count = 0;
        let mut networks = Vec::new();
        let mut in_any_tenant = HashSet::new();
        for target in targets {
            match target {
                BanTarget::Address(address) => {
                    networks.push(parse_network(address).map_err(ApiError::invalid)?)
                }
                BanTarget::ClientId(id) if self.node.has_tenants() && key_parts(id).is_none() => {
                    in_any_tenant.insert(id.as_str());
                }
                BanTarget::ClientId(id) if self.is_connected(id).await == Ok(true) => {
                    if closes {
                        self.kick(id.as_str().into(), false).await?;
                    }
                    count += 1;
                }
                BanTarget::ClientId(_) => {}
            }
        }
        if networks.is_empty() && in_any_tenant.is_empty() {
            return Ok(count);
        }
        let read = |state: &State, after: Option<&str>| {
            sessions(state, after, |session| {
                session.connection?;
                let is_banned = in_any_tenant.contains(split_key(&session.client).1)
                    || networks.iter().any(|network| is_from(session, *network));
                is_banned.then_some(())
            })
        };
        let mut scan = Scan::new(self, str::cmp, None, read);
        while let Some(found) = scan.next().await? {
            count += found.len();
            let closed = found.into_iter().filter(|_| closes);
            try_join_all(closed.map(|(client, ())| self.kick(client, false))).await?;
        }
        Ok(count)
    }

    /// Removes a ban of either kind on all nodes.
    pub(crate) async fn unban(
        &self,
        target: BanTarget,
        condition: &Precondition,
    ) -> Result<(), ApiError> {
        // A detected ban can be removed without a majority.
        let _ = self.catch_up([SHARD]).await;
        let was_set = self.has_ban(&target);
        if was_set {
            self.store_bans([(target.key(), None)].into(), condition)
                .await?;
        }
        let answers = self
            .ask_all::<bool>(&Request::RemoveDetectedBan(target.clone()))
            .await
            .answers;
        if !was_set && !answers.iter().any(|(_, _, removed)| *removed) {
            let (client_id, address) = target.into_fields();
            return Err(ApiError::not_found(
                client_id.or(address).unwrap_or_default(),
            ));
        }
        Ok(())
    }

    /// Adds the bans of a backup whose targets have none, and disconnects their clients. Returns
    /// their number.
    pub(super) async fn restore_bans(&self, bans: Vec<Ban>) -> Result<usize, ApiError> {
        let now_ms = Timestamp::now().0;
        let (mut new, detected): (Vec<Ban>, Vec<Ban>) = bans
            .into_iter()
            .partition(|ban| ban.cause == BanCause::Operator);
        let counts = self
            .ask_all::<usize>(&Request::AddDetectedBans(detected))
            .await
            .answers;
        new.retain(|ban| until_ms(ban) > now_ms && !self.has_ban(&BanTarget::of(ban)));
        let targets: Vec<BanTarget> = new.iter().map(BanTarget::of).collect();
        let changes = targets
            .iter()
            .map(BanTarget::key)
            .zip(new.iter().map(Some))
            .collect();
        self.store_bans(changes, &Precondition::default()).await?;
        self.disconnect_banned(&targets).await?;
        Ok(new.len()
            + counts
                .into_iter()
                .map(|(.., count)| count)
                .max()
                .unwrap_or(0))
    }
}

/// All bans of the cluster, for a backup.
pub(crate) async fn export(node: &ServerContext) -> Result<Vec<Ban>, ApiError> {
    ask_own(node, &Request::AllBans).await
}

/// Restores some bans of a backup. Returns how many were new.
pub(crate) async fn restore(node: &ServerContext, bans: Vec<Ban>) -> Result<usize, ApiError> {
    ask_own(node, &Request::RestoreBans(bans)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ban_names_either_a_client_id_or_a_valid_address() {
        for (client_id, address, expected) in [
            (None, None, "either"),
            (Some("c"), Some("192.0.2.7"), "either"),
            (Some(""), None, "'clientId' is empty"),
            (None, Some(""), "'address' is invalid"),
            (None, Some("example.com"), "'address' is invalid"),
            (None, Some("192.0.2.0/33"), "'address' is invalid"),
            (None, Some("2001:db8::/129"), "'address' is invalid"),
        ] {
            let error = BanTarget::new(client_id.map(str::to_owned), address).unwrap_err();
            assert!(
                error.contains(expected),
                "{client_id:?} {address:?}: {error}"
            );
        }
    }

    #[test]
    fn spellings_of_one_address_are_one_ban_and_a_client_id_is_another() {
        let key = |address: &str| BanTarget::new(None, Some(address)).unwrap().key();
        assert_eq!(key("2001:DB8:0:0::1"), key("2001:db8::1"));
        assert_ne!(key("192.0.2.0/24"), key("192.0.2.0/25"));
        assert_ne!(
            key("192.0.2.7"),
            BanTarget::new(Some("192.0.2.7".to_owned()), None)
                .unwrap()
                .key()
        );
    }
}
