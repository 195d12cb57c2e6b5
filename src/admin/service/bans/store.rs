//! Stores the bans of operators in the access table.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::try_join_all;
use troupemq_core::replica::access::{AccessCommand, BANS, SHARD};
use troupemq_server::actor::auth::state::operator_bans::{MIGRATED_KEY, split_record};

use super::{BanTarget, until_ms};
use crate::rest::ApiError;
use crate::rest::model::{Ban, Precondition, Timestamp};
use crate::service::records::Record;
use crate::service::{Admin, TICK};

/// Ended bans are deleted once in this many ticks.
const SWEEP_TICKS: usize = 120;

type TableRecord = (Arc<str>, Arc<str>);

pub(super) fn encode(ban: &Ban) -> Result<String, ApiError> {
    let json = serde_json::to_string(ban).map_err(ApiError::internal)?;
    Ok(format!("{} {json}", until_ms(ban)))
}

pub(super) fn decode(text: &str) -> Option<Ban> {
    serde_json::from_str(split_record(text)?.1).ok()
}

fn is_active(text: &str, now: Timestamp) -> bool {
    split_record(text).is_some_and(|(until_ms, _)| until_ms > now.0)
}

impl Admin {
    /// The active bans of operators.
    pub(crate) fn operator_bans(&self) -> Vec<Ban> {
        let unmigrated = self.unmigrated_bans();
        if !self.has_migrated_bans() {
            return unmigrated;
        }
        let now = Timestamp::now();
        self.ban_records(|text| is_active(text, now))
            .iter()
            .filter_map(|(_, text)| decode(text))
            .collect()
    }

    pub(in crate::service) fn has_ban(&self, target: &BanTarget) -> bool {
        self.ban_text(target).is_some()
    }

    /// The record of a target's ban, unless that has ended.
    pub(super) fn ban_text(&self, target: &BanTarget) -> Option<Arc<str>> {
        let text = if self.has_migrated_bans() {
            self.access_record("", &target.key()).ok()??
        } else {
            let Record::Ban(ban) = self.records.get(&target.key())? else {
                return None;
            };
            encode(&ban).ok()?.into()
        };
        is_active(&text, Timestamp::now()).then_some(text)
    }

    /// The number of active bans of operators.
    pub(super) fn ban_count(&self) -> usize {
        let now = Timestamp::now();
        let in_table = self.ban_records(|text| is_active(text, now));
        in_table.len().max(self.unmigrated_bans().len())
    }

    /// Sets or removes the bans with these keys on all serving nodes.
    pub(super) async fn store_bans(
        &self,
        changes: BTreeMap<String, Option<&Ban>>,
        condition: &Precondition,
    ) -> Result<(), ApiError> {
        self.check_current()?;
        self.wait_for_migration().await?;
        let mut stored = Vec::new();
        for (key, ban) in &changes {
            let text = ban.map(encode).transpose()?;
            let change = move |present: Option<&str>| {
                let present = present.filter(|text| is_active(text, Timestamp::now()));
                condition.check("The ban", present).map(|()| text.clone())
            };
            stored.push(self.change_access_record("", key, change));
        }
        try_join_all(stored).await.map(drop)
    }

    /// Migrates the old bans, and deletes those that have ended. A step that fails
    /// is repeated in the next round.
    pub(in crate::service) async fn maintain_bans(&self) {
        loop {
            for _ in 0..SWEEP_TICKS {
                tokio::time::sleep(TICK).await;
                self.tick_migration().await;
            }
            if self.cluster.leads(SHARD) {
                let now = Timestamp::now();
                for (key, text) in self.ban_records(|text| !is_active(text, now)) {
                    let _ = self
                        .cluster
                        .submit(SHARD, removal(&key, &text).into())
                        .await;
                }
            }
        }
    }

    fn ban_records(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<TableRecord> {
        self.read(SHARD, |state| {
            let records = state.access().after(BANS);
            records
                .take_while(|(key, _)| key.starts_with(BANS))
                .filter(|(key, text)| &***key != MIGRATED_KEY && is_wanted(text))
                .map(|(key, text)| (Arc::clone(key), Arc::clone(text)))
                .collect()
        })
        .unwrap_or_default()
    }
}

/// Removes a record, unless its text has changed.
pub(in crate::service) fn removal(key: &str, text: &str) -> AccessCommand {
    AccessCommand::Replace {
        key: key.into(),
        expected: Some(text.into()),
        text: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_a_ban_is_fixed() {
        let json = r#"{"clientId":"a b","cause":"OPERATOR","createdAt":"1970-01-01T00:00:01.001Z","expiresAt":"1970-01-01T00:00:02.002Z"}"#;
        let ban: Ban = serde_json::from_str(json).unwrap();
        let text = encode(&ban).unwrap();
        assert_eq!(text, format!("2002 {json}"));
        assert_eq!(split_record(&text), Some((2002, json)));
        assert_eq!(BanTarget::of(&ban).key(), "ban/client/a b");
        assert_eq!(BanTarget::Address("::1".into()).key(), "ban/address/::1");
        assert_eq!(MIGRATED_KEY, "ban/migrated");
    }
}
