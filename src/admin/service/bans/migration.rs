//! Moves the bans of releases before 0.4.0 from `records` into the access table.
//!
//! That needs a majority, so it cannot happen when a node opens its data. One node merges the
//! records of the members, and imports them together with `MIGRATED_KEY`. From that log entry on,
//! all nodes ignore the bans in `records`, so a node that was away cannot bring one back.

use std::time::Duration;

use troupemq_core::replica::access::{AccessCommand, BANS, SHARD};
use troupemq_core::replica::{NodeId, Outcome};
use troupemq_server::actor::auth::state::operator_bans::{BanSet, MIGRATED_KEY};

use super::store::encode;
use super::{BanTarget, until_ms};
use crate::rest::ApiError;
use crate::rest::model::{Ban, Timestamp};
use crate::service::peers::Request;
use crate::service::records::Record;
use crate::service::{Admin, TICK};

/// How long a change waits for a migration that another node has begun.
const MIGRATION_WAIT: Duration = Duration::from_secs(5);

impl Admin {
    /// Enforces the bans in `records` until they are migrated.
    pub(in crate::service) fn apply_bans(&self) {
        let mut set = BanSet::default();
        for ban in self.unmigrated_bans() {
            let until_ms = until_ms(&ban);
            if let Some(network) = ban.address.and_then(|address| address.parse().ok()) {
                set.ban_network(network, until_ms);
            } else if let Some(client_id) = ban.client_id {
                set.ban_client_id(client_id, until_ms);
            }
        }
        self.node.load_bans(set);
    }

    pub(super) async fn wait_for_migration(&self) -> Result<(), ApiError> {
        let began = tokio::time::Instant::now();
        while let Err(error) = self.migrate_bans().await {
            if began.elapsed() >= MIGRATION_WAIT {
                return Err(error);
            }
            tokio::time::sleep(TICK).await;
        }
        Ok(())
    }

    /// A step that fails is repeated at the next tick.
    pub(super) async fn tick_migration(&self) {
        if self.has_migrated_bans() {
            self.records.forget(BANS);
        } else if self.cluster.leads(SHARD) && !self.unmigrated_bans().is_empty() {
            let _ = self.migrate_bans().await;
        }
    }

    /// Passes this node's records to the migrating node.
    pub(in crate::service) async fn hand_over_bans(&self, to: NodeId) -> Result<(), ApiError> {
        let members = self.cluster.members();
        match members
            .iter()
            .find(|it| it.id == to && to != self.cluster.node())
        {
            Some(member) => self.push_to(to, member.incarnation).await,
            None => Ok(()),
        }
    }

    async fn migrate_bans(&self) -> Result<(), ApiError> {
        if self.has_migrated_bans() {
            return Ok(());
        }
        self.check_current()?;
        let all = self
            .ask_all::<()>(&Request::HandOverBans(self.cluster.node()))
            .await;
        // A change of a ban has reached a majority, so the records of any majority have it.
        if all.missing.len() >= all.answers.len() {
            return Err(ApiError::unavailable(format_args!(
                "No answer from {}; try again",
                all.missing.join(", ")
            )));
        }
        let marker = (MIGRATED_KEY.to_owned(), "1".to_owned());
        let mut records = Vec::new();
        for ban in self.unmigrated_bans() {
            records.push((BanTarget::of(&ban).key(), encode(&ban)?));
        }
        if records.is_empty() {
            return self
                .step(AccessCommand::Insert(vec![(
                    marker.0.into(),
                    marker.1.into(),
                )]))
                .await;
        }
        records.push(marker);
        let import = rand::random();
        // Only one import is open at a time, so no other node migrates between this and the commit.
        self.step(AccessCommand::Begin { import }).await?;
        let result = self.import_bans(import, records).await;
        // After a commit, it has no effect.
        let _ = self.step(AccessCommand::Abort { import }).await;
        result
    }

    async fn import_bans(
        &self,
        import: u64,
        records: Vec<(String, String)>,
    ) -> Result<(), ApiError> {
        if self.has_migrated_bans() {
            return Ok(());
        }
        let count = records.len();
        self.stage(import, records).await?;
        self.step(AccessCommand::CommitWhole {
            import,
            records: count,
        })
        .await?;
        tracing::info!(bans = count - 1, "moved the bans into the replicated state");
        Ok(())
    }

    async fn step(&self, command: AccessCommand) -> Result<(), ApiError> {
        if self.cluster.submit(SHARD, command.into()).await? == Outcome::Done {
            return Ok(());
        }
        Err(ApiError::conflict(
            "The bans of the previous release cannot be converted during an import of users; try again after it",
        ))
    }

    pub(super) fn has_migrated_bans(&self) -> bool {
        matches!(self.access_record("", MIGRATED_KEY), Ok(Some(_)))
    }

    pub(super) fn unmigrated_bans(&self) -> Vec<Ban> {
        let now_ms = Timestamp::now().0;
        self.records.list(BANS, |_, record| match record {
            Record::Ban(ban) if until_ms(ban) > now_ms => Some(ban.clone()),
            _ => None,
        })
    }
}
