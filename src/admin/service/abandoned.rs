//! Lists and deletes the sessions that have been offline for a long time.

use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::try_join_all;
use tokio::time::Instant;
use troupemq_cluster::SubmitError;
use troupemq_core::replica::{Command, Identity, Outcome, State, Subject};
use troupemq_core::signal::ConnectionFacts;
use troupemq_mqtt::SubscriptionFilter;

use super::clients::{disconnected_at, sessions};
use super::scan::{PAGE_BYTES_MAX, Scan};
use super::{Admin, Cursor};
use crate::rest::ApiError;
use crate::rest::model::{AbandonedSession, AbandonedSessions, Timestamp, UpTo};

/// Limits on the deletions in flight. The commands of clients wait behind them, and a deletion
/// takes time for each queued message and subscription.
const BATCH_SESSIONS_MAX: usize = 256;
const BATCH_ITEMS_MAX: usize = 4096;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a deletion is repeated, which outlasts an election or a short overload.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy)]
pub(crate) struct AbandonedSearch<'a> {
    pub(crate) offline_s: u32,
    pub(crate) pattern: &'a str,
    /// A filter that the sessions must have.
    pub(crate) subscription: Option<&'a str>,
    /// Leaves out the sessions that went offline after those of an earlier search.
    pub(crate) up_to: Option<UpTo>,
    /// The sessions up to here are only counted.
    pub(crate) after: Option<&'a Cursor>,
    /// Further sessions are only counted.
    pub(crate) listed_max: usize,
}

struct Offline {
    connection: Identity,
    facts: Arc<ConnectionFacts>,
    since: Option<Timestamp>,
    messages: usize,
    subscriptions: usize,
}

/// What has become of a session that was to be deleted.
#[derive(Clone, Copy)]
enum Deletion {
    /// With this number of messages.
    Done(usize),
    /// Another request has deleted it, or it has expired.
    AlreadyGone,
    Reconnected,
}

impl Admin {
    /// Finds the sessions, and deletes them unless it is a dry run. Also returns the position of
    /// the next page.
    pub(crate) async fn abandoned_sessions(
        &self,
        search: AbandonedSearch<'_>,
        dry_run: bool,
    ) -> Result<(AbandonedSessions, Option<Cursor>), ApiError> {
        let filter = (search.subscription)
            .map(|filter| SubscriptionFilter::parse(&filter.into()))
            .transpose()
            .map_err(|error| ApiError::invalid_query("subscription", error))?;
        let offline_ms = u64::from(search.offline_s) * 1000;
        let latest_ms = Timestamp::now().0.saturating_sub(offline_ms);
        let latest = Timestamp(latest_ms.min(search.up_to.map_or(u64::MAX, |it| it.at_ms)));
        self.catch_up(self.shards()).await?;
        let listed_after = search
            .after
            .map(|cursor| cursor.key(|start| self.client_ids_from(start)))
            .transpose()?;
        let read = |state: &State, after: Option<&str>| {
            sessions(state, after, |session| {
                let since = session
                    .connection
                    .is_none()
                    .then(|| disconnected_at(state, session))?;
                let is_old = since.unwrap_or(Timestamp(session.facts.connected_at_ms)) <= latest;
                let connection = state.identity(Subject::Connection(session.client.clone()))?;
                let has_filter =
                    (filter.as_ref()).is_none_or(|it| session.subscriptions.contains_key(it));
                (is_old && has_filter).then(|| Offline {
                    connection,
                    facts: Arc::clone(&session.facts),
                    since,
                    messages: session.queue.len(),
                    subscriptions: session.subscriptions.len(),
                })
            })
        };
        let mut result = AbandonedSessions {
            dry_run,
            ..AbandonedSessions::default()
        };
        let mut bytes = 0;
        let mut has_more = false;
        let mut scan = Scan::new(self, str::cmp, None, read);
        while let Some(mut found) = scan.next().await? {
            found.retain(|(client, _)| matches_pattern(search.pattern, client));
            result.undated += found
                .extract_if(.., |(_, session)| {
                    session.since.is_none() && search.offline_s > 0
                })
                .count();
            if !dry_run {
                let deleted = self.delete_in_batches(&found).await.map_err(|error| {
                    ApiError::unavailable(format_args!(
                        "At least {} sessions were deleted, but then {error}",
                        result.total
                    ))
                })?;
                let mut deleted = deleted.into_iter();
                found.retain_mut(|(_, session)| match deleted.next() {
                    Some(Deletion::Done(messages)) => {
                        session.messages = messages;
                        true
                    }
                    Some(Deletion::Reconnected) => {
                        result.reconnected += 1;
                        false
                    }
                    Some(Deletion::AlreadyGone) | None => false,
                });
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
                let at_ms = since.map_or(facts.connected_at_ms, |since| since.0);
                result.up_to.at_ms = result.up_to.at_ms.max(at_ms);
                if listed_after.as_ref().is_some_and(|after| client <= *after) {
                    continue;
                }
                has_more = result.items.len() >= search.listed_max || bytes >= PAGE_BYTES_MAX;
                if !has_more {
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
        let last = result.items.last().filter(|_| has_more);
        let next = last.map(|last| Cursor::after(&last.client_id));
        Ok((result, next))
    }

    /// Each batch is followed by an equally long pause, which leaves half of the time to clients
    /// and lets followers keep up.
    async fn delete_in_batches(
        &self,
        mut rest: &[(ByteString, Offline)],
    ) -> Result<Vec<Deletion>, SubmitError> {
        let mut deleted = Vec::with_capacity(rest.len());
        while !rest.is_empty() {
            let len = batch_len(rest.iter().map(|(_, it)| it.messages + it.subscriptions));
            let (batch, later) = rest.split_at(len);
            let started = Instant::now();
            let deletions = batch
                .iter()
                .map(|(client, it)| self.delete_offline(client, it));
            deleted.extend(try_join_all(deletions).await?);
            tokio::time::sleep(started.elapsed().min(PAUSE_MAX)).await;
            rest = later;
        }
        Ok(deleted)
    }

    /// The shard keeps the session if its client has connected since it was read, so the command
    /// can be repeated after an unknown outcome.
    async fn delete_offline(
        &self,
        client: &ByteString,
        session: &Offline,
    ) -> Result<Deletion, SubmitError> {
        let shard = self.node.shard_of(client);
        let remove = Command::RemoveAbandoned {
            client: client.clone(),
            connected_at_ms: session.facts.connected_at_ms,
        };
        let command = session.connection.guard(remove);
        let started = Instant::now();
        let mut is_repeated = false;
        let outcome = loop {
            match self.cluster.submit(shard, command.clone()).await {
                Ok(Outcome::Purged(messages)) => return Ok(Deletion::Done(messages)),
                Ok(outcome) => break outcome,
                Err(error) if started.elapsed() > RETRY_TIME => return Err(error),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
            is_repeated = true;
        };
        // The client may have started a new session right after the deletion.
        let is_gone = |state: &State| {
            state.stored_session(client).is_none()
                || (!matches!(outcome, Outcome::Stale) && state.is_replaced(&session.connection))
        };
        match self.cluster.read(shard, is_gone) {
            // The attempt whose outcome is unknown has deleted it.
            Some(true) if is_repeated => Ok(Deletion::Done(session.messages)),
            Some(true) => Ok(Deletion::AlreadyGone),
            Some(false) => Ok(Deletion::Reconnected),
            None => Err(SubmitError::Unknown),
        }
    }
}

/// How many sessions with these numbers of items form the next batch. It is at least one.
fn batch_len(items: impl Iterator<Item = usize>) -> usize {
    let mut sum = 0;
    let fits = |count: &usize| {
        sum += count;
        sum <= BATCH_ITEMS_MAX
    };
    items
        .take(BATCH_SESSIONS_MAX)
        .take_while(fits)
        .count()
        .max(1)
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
    use super::{batch_len, matches_pattern};

    #[test]
    fn a_batch_is_limited_in_sessions_and_in_their_items() {
        let lengths = [0, 1000, 1_000_000].map(|items| batch_len(std::iter::repeat(items)));
        assert_eq!(lengths, [256, 4, 1]);
    }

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
