//! Lists and deletes the sessions that have been offline for a long time.

use std::sync::Arc;

use bytestring::ByteString;
use futures_util::future::try_join_all;
use troupemq_core::replica::{Extension, Identity, State, Subject, since};
use troupemq_core::signal::ConnectionFacts;

use super::Admin;
use super::clients::{disconnected_at, sessions};
use super::scan::{PAGE_BYTES_MAX, Scan};
use crate::rest::ApiError;
use crate::rest::model::{AbandonedSession, AbandonedSessions, Timestamp};

#[derive(Debug, Clone, Copy)]
pub(crate) struct AbandonedSearch<'a> {
    pub(crate) offline_s: u32,
    pub(crate) pattern: &'a str,
    /// Further sessions are only counted.
    pub(crate) listed_max: usize,
}

struct Offline {
    connection: Identity,
    facts: Arc<ConnectionFacts>,
    since: Option<Timestamp>,
    messages: usize,
}

impl Admin {
    /// Finds the sessions, and deletes them unless it is a dry run.
    pub(crate) async fn abandoned_sessions(
        &self,
        search: AbandonedSearch<'_>,
        dry_run: bool,
    ) -> Result<AbandonedSessions, ApiError> {
        let latest = Timestamp(
            Timestamp::now()
                .0
                .saturating_sub(u64::from(search.offline_s) * 1000),
        );
        self.catch_up(self.shards()).await?;
        if !dry_run && self.cluster.cluster_version() < since::EXTENSIONS {
            return Err(ApiError::not_active());
        }
        let read = |state: &State, after: Option<&str>| {
            sessions(state, after, |session| {
                let since = session
                    .connection
                    .is_none()
                    .then(|| disconnected_at(state, session))?;
                let is_old = since.unwrap_or(Timestamp(session.facts.connected_at_ms)) <= latest;
                let connection = state.identity(Subject::Connection(session.client.clone()))?;
                is_old.then(|| Offline {
                    connection,
                    facts: Arc::clone(&session.facts),
                    since,
                    messages: session.queue.entries.len(),
                })
            })
        };
        let mut result = AbandonedSessions {
            dry_run,
            ..AbandonedSessions::default()
        };
        let mut bytes = 0;
        let mut scan = Scan::new(self, str::cmp, None, read);
        while let Some(mut found) = scan.next().await? {
            found.retain(|(client, _)| matches_pattern(search.pattern, client));
            result.undated += found
                .extract_if(.., |(_, session)| {
                    session.since.is_none() && search.offline_s > 0
                })
                .count();
            if !dry_run {
                let mut deleted = try_join_all(
                    found
                        .iter()
                        .map(|(client, it)| self.delete_offline(client, it)),
                )
                .await?
                .into_iter();
                result.reconnected += found
                    .extract_if(.., |_| deleted.next() == Some(false))
                    .count();
            }
            for (
                client,
                Offline {
                    facts,
                    since,
                    messages,
                    ..
                },
            ) in found
            {
                result.total += 1;
                result.messages += messages;
                if result.items.len() < search.listed_max && bytes < PAGE_BYTES_MAX {
                    bytes += client.len() + facts.username.as_deref().map_or(0, str::len);
                    result.items.push(AbandonedSession {
                        client_id: client.to_string(),
                        username: self.username(&facts),
                        disconnected_at: since,
                        message_queue_size: messages,
                    });
                }
            }
        }
        if !dry_run {
            tracing::info!(
                sessions = result.total,
                messages = result.messages,
                "deleted abandoned sessions on an operator's request"
            );
        }
        Ok(result)
    }

    /// Returns whether the session is gone. The shard keeps it if its client has connected since it
    /// was read.
    async fn delete_offline(
        &self,
        client: &ByteString,
        session: &Offline,
    ) -> Result<bool, ApiError> {
        let shard = self.node.shard_of(client);
        let remove = Extension::RemoveAbandoned {
            client: client.clone(),
            connected_at_ms: session.facts.connected_at_ms,
        };
        self.cluster
            .submit(shard, self.guard(&session.connection, remove))
            .await?;
        self.read(shard, |state| state.session(client).is_none())
    }
}

/// Whether a pattern matches the whole text. `*` is any text, and `?` is one character.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let mut pattern = pattern.chars();
    let mut text = text.chars();
    // The positions after the last `*`, which takes one more character after each mismatch.
    let mut retry = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('*') {
            retry = Some((pattern.clone(), text.clone()));
            continue;
        }
        match (wanted, text.next()) {
            (wanted, None) => return wanted.is_none(),
            (Some(wanted), Some(found)) if wanted == '?' || wanted == found => {}
            _ => {
                let Some((after_star, rest)) = &mut retry else {
                    return false;
                };
                rest.next();
                pattern = after_star.clone();
                text = rest.clone();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::matches_pattern;

    #[test]
    fn a_pattern_must_match_the_whole_id() {
        for pattern in ["*", "car-é77", "car-*", "*7", "c*-?7*", "**car-???*"] {
            assert!(matches_pattern(pattern, "car-é77"), "{pattern}");
        }
        for pattern in ["", "car", "ar*", "*é7", "car-????", "CAR*", "*777"] {
            assert!(!matches_pattern(pattern, "car-é77"), "{pattern}");
        }
    }
}
