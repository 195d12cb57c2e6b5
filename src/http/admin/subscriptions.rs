//! Lists the subscriptions of all clients.
//!
//! A subscription's key is its position in its session, a space and the client id. The position comes
//! first, so that a cursor keeps it when it cuts a long id.

use std::cmp::Ordering;

use bytestring::ByteString;
use troupemq_core::replica::State;
use troupemq_mqtt::{SubscriptionFilter, topic_filter};

use super::clients::is_internal;
use super::scan::{CHUNK_MAX, Chunk, Scan};
use super::{Admin, Cursor, Listing};
use crate::rest::ApiError;
use crate::rest::model::{ClientSubscription, Subscription};

impl Admin {
    /// A page of the subscriptions that share a topic with `search`, in the order of their clients.
    pub(crate) async fn all_subscriptions(
        &self,
        search: Option<&str>,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<ClientSubscription>, ApiError> {
        self.catch_up(self.shards().filter(|_| cursor.is_none())).await?;
        let candidates = |start: &str| {
            let (client, position) = parts(start);
            self.client_ids_from(client).iter().map(|client| key(client, position)).collect()
        };
        let after = cursor.map(|cursor| cursor.key(candidates)).transpose()?;
        let read = |state: &State, after: Option<&str>| chunk(state, after, search);
        let sized = |item: ClientSubscription| {
            let bytes = item.client_id.len() + item.subscription.topic_filter.len();
            (item, bytes)
        };
        Scan::new(self, order, after, read).page(limit, sized).await
    }
}

fn key(client: &str, position: usize) -> ByteString {
    format!("{position} {client}").into()
}

fn parts(key: &str) -> (&str, usize) {
    key.split_once(' ').and_then(|(position, client)| Some((client, position.parse().ok()?))).unwrap_or((key, usize::MAX))
}

fn order(one: &str, other: &str) -> Ordering {
    parts(one).cmp(&parts(other))
}

/// A session without subscriptions counts as one item, so that the lock is never held for long.
fn chunk(state: &State, after: Option<&str>, search: Option<&str>) -> Chunk<ClientSubscription> {
    let after = after.map(parts);
    let begun = after.and_then(|(client, position)| Some((state.session(client)?, position.saturating_add(1))));
    let later = state.sessions_after(after.map(|(client, _)| client)).map(|session| (session, 0));
    let (mut found, mut left) = (Vec::new(), CHUNK_MAX);
    for (session, skipped) in begun.into_iter().chain(later) {
        let records =
            session.subscriptions.values().enumerate().skip(skipped).take(if is_internal(&session.client) { 0 } else { left });
        let (mut seen, mut last) = (0, usize::MAX);
        for (position, record) in records {
            (seen, last) = (seen + 1, position);
            if search.is_none_or(|search| is_wanted(&record.filter, search)) {
                let item = ClientSubscription {
                    client_id: session.client.to_string(),
                    connected: session.connection.is_some(),
                    subscription: Subscription::of(&record.filter, record.options, record.identifier),
                };
                found.push((key(&session.client, position), item));
            }
        }
        left -= seen.max(1);
        if left == 0 {
            return Chunk { found, through: Some(key(&session.client, last)) };
        }
    }
    Chunk { found, through: None }
}

fn is_wanted(subscription: &SubscriptionFilter, search: &str) -> bool {
    if search.starts_with("$share/") {
        return subscription.share.is_some() && topic_filter::overlap(search, &subscription.full());
    }
    topic_filter::overlap(search, &subscription.filter)
}
