//! Lists the subscriptions of all clients, and changes those of one.
//!
//! A subscription's key is its position in its session, a space and the client id. The position
//! comes first, so that a cursor keeps it when it cuts a long id.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytestring::ByteString;
use parking_lot::Mutex;
use troupemq_core::replica::command::SubscriptionRecord;
use troupemq_core::replica::{Command, ConnectionRef, Outcome, State, footprint};
use troupemq_core::routing::filter_weight;
use troupemq_mqtt::packet::{RetainHandling, SubscriptionOptions};
use troupemq_mqtt::{QoS, SubscriptionFilter, topic_filter};
use troupemq_server::actor::memory::state::Need;
use troupemq_session::authorization::Decision;
use troupemq_session::kubemq;

use super::clients::is_internal;
use super::peers::Request;
use super::scan::{CHUNK_MAX, Chunk, Scan};
use super::typed_text::padding_warning;
use super::{Admin, Cursor, Listing};
use crate::rest::ApiError;
use crate::rest::model::{
    AddedSubscription, ClientSubscription, NewSubscription, QosLevel, Subscription,
};

impl Admin {
    /// A page of the subscriptions that share a topic with `search`, in the order of their clients.
    pub(crate) async fn all_subscriptions(
        &self,
        search: Option<&str>,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<ClientSubscription>, ApiError> {
        self.catch_up(self.shards().filter(|_| cursor.is_none()))
            .await?;
        let candidates = |start: &str| {
            let (client, position) = parts(start);
            self.client_ids_from(client)
                .iter()
                .map(|client| key(client, position))
                .collect()
        };
        let after = cursor.map(|cursor| cursor.key(candidates)).transpose()?;
        let bookmarks = Bookmarks::default();
        let read = |state: &State, after: Option<&str>| chunk(state, after, search, &bookmarks);
        let sized = |item: ClientSubscription| {
            let bytes = item.client_id.len() + item.subscription.topic_filter.len();
            (item, bytes)
        };
        Scan::new(self, order, after, read).page(limit, sized).await
    }

    /// Adds or replaces a subscription of a session. Retained messages are not sent for it.
    pub(crate) async fn add_subscription(
        &self,
        id: &str,
        new: &NewSubscription,
    ) -> Result<AddedSubscription, ApiError> {
        let limits = &self.node.settings.session;
        if let Some(fault) = self.node.topic_size_fault(&new.topic_filter) {
            return Err(super::publish::invalid("topicFilter", fault));
        }
        let filter = SubscriptionFilter::parse(&super::publish::text(
            "topicFilter",
            self.expand_queue_prefix(&new.topic_filter),
        )?)
        .ok();
        let filter = filter
            .ok_or_else(|| ApiError::invalid("The field 'topicFilter' is not a topic filter"))?;
        if (filter.share.is_some() && !limits.shared_subscriptions)
            || (filter.filter.contains(['+', '#']) && !limits.wildcard_subscriptions)
        {
            return Err(ApiError::invalid(
                "The configuration disables this kind of subscription",
            ));
        }
        let qos = QoS::from_bits(match new.qos.unwrap_or(QosLevel::Number(1)) {
            QosLevel::Number(level) => level,
            QosLevel::Name(name) => name as u8,
        });
        let qos = qos
            .ok_or_else(|| ApiError::invalid("The field 'qos' is invalid: allowed are 0 to 2"))?
            .min(limits.max_qos);
        let (connection, user) = self.session_to_change(id).await?;
        let session = self.session_identity(id)?;
        if let Some(mount_point) = self
            .mount_point(id)
            .filter(|it| it.strip_filter(&filter).is_none())
        {
            return Err(ApiError::conflict(format_args!(
                "The filter is outside the client's mount point; begin it with {}",
                mount_point.prefix()
            )));
        }
        let is_allowed = match connection {
            Some(connection) => {
                self.ask(
                    connection.node,
                    &Request::PrepareSubscription {
                        connection,
                        filter: filter.clone(),
                        qos,
                    },
                    self.check_timeout(),
                )
                .await?
            }
            // If the permissions are not known, the client's next connect checks them.
            None => self
                .stored_principal(id, user.as_deref())
                .is_none_or(|it| it.may_keep_subscription(&filter, qos)),
        };
        if !is_allowed {
            let place = if self.node.authorizer().is_some() {
                "the authorization service"
            } else {
                "a role of its user"
            };
            return Err(ApiError::conflict(format_args!(
                "The client has no permission for this subscription; add one to {place}"
            )));
        }
        let (count, is_present) = self.read(self.node.shard_of(id), |state| {
            let stored = state.stored_session(id).map(|it| &it.subscriptions);
            stored.map_or((0, false), |it| (it.len(), it.contains_key(&filter)))
        })?;
        let _charge = if is_present {
            None
        } else {
            let weight = self.node.routing.weight_of(id) + filter_weight(&filter);
            if !self
                .node
                .client_limits()
                .allows_subscriptions(count + 1, weight)
            {
                return Err(ApiError::conflict(
                    "The client has reached restrictions/per-client/max-subscriptions",
                ));
            }
            let bytes = footprint::subscription_bytes(&filter);
            Some(self.charge(Need::Growth, bytes).await?)
        };
        let options = SubscriptionOptions {
            qos,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::DoNotSend,
        };
        let view = AddedSubscription {
            subscription: Subscription::of(&filter, options, None),
            warnings: Vec::from_iter(padding_warning("topic filter", &new.topic_filter)),
        };
        let subscriptions = vec![SubscriptionRecord {
            filter,
            options,
            identifier: None,
        }];
        let command = Command::Subscribe {
            client: id.into(),
            connection: ConnectionRef::OPERATOR,
            subscriptions,
        };
        match self
            .cluster
            .submit_everywhere(self.node.shard_of(id), session.guard(command))
            .await?
        {
            Outcome::Subscribed(_) => Ok(view),
            _ => Err(ApiError::not_found(id)),
        }
    }

    /// Returns whether a connection of this node may have the subscription.
    pub(super) async fn prepare_subscription(
        &self,
        connection: ConnectionRef,
        filter: SubscriptionFilter,
        qos: QoS,
    ) -> Result<bool, ApiError> {
        let Some(view) = self.inspect(connection).await else {
            return Err(ApiError::unavailable("The client is reconnecting"));
        };
        if view.has_grammar {
            return Err(has_grammar());
        }
        let Some((service, subject)) = self.node.authorizer().zip(view.subject) else {
            return Ok(view.principal.may_keep_subscription(&filter, qos));
        };
        let Some(question) = view.principal.question_about_subscription(&filter, qos) else {
            return Ok(false);
        };
        match view
            .principal
            .decide(&question, service.ask(&subject, &question).await)
        {
            Decision::Allowed => Ok(true),
            Decision::Denied => Ok(false),
            Decision::Unavailable => Err(ApiError::unavailable(
                "The authorization service did not answer",
            )),
        }
    }

    /// Spells `$queue/t` as the shared subscription that it stands for, if that is turned on.
    pub(super) fn expand_queue_prefix(&self, filter: &str) -> String {
        if self.node.has_queue_prefix() && filter.starts_with("$queue/") {
            format!("$share/{filter}")
        } else {
            filter.to_owned()
        }
    }

    /// The messages that are already queued stay.
    pub(crate) async fn remove_subscription(&self, id: &str, filter: &str) -> Result<(), ApiError> {
        let parsed = SubscriptionFilter::parse(&filter.into())
            .map_err(|_| ApiError::invalid_query("topicFilter", "it is not a topic filter"))?;
        self.session_to_change(id).await?;
        let session = self.session_identity(id)?;
        let command = Command::Unsubscribe {
            client: id.into(),
            connection: ConnectionRef::OPERATOR,
            filters: vec![parsed],
        };
        match self
            .cluster
            .submit_everywhere(self.node.shard_of(id), session.guard(command))
            .await?
        {
            Outcome::Unsubscribed(existed) if existed == [true] => Ok(()),
            _ => Err(ApiError::missing(format_args!(
                "The client has no subscription to '{filter}'"
            ))),
        }
    }

    /// The connection and the user of a session whose subscriptions an operator may change.
    async fn session_to_change(
        &self,
        id: &str,
    ) -> Result<(Option<ConnectionRef>, Option<std::sync::Arc<str>>), ApiError> {
        self.read_session(id, |session| {
            match session.subscriptions.keys().any(kubemq::is_marker) {
                true => Err(has_grammar()),
                false => Ok((session.connection, session.facts.username.clone())),
            }
        })
        .await?
    }
}

fn has_grammar() -> ApiError {
    ApiError::conflict(
        "The client uses KubeMQ's topic grammar, so only the client itself can change its subscriptions",
    )
}

fn key(client: &str, position: usize) -> ByteString {
    format!("{position} {client}").into()
}

fn parts(key: &str) -> (&str, usize) {
    key.split_once(' ')
        .and_then(|(position, client)| Some((client, position.parse().ok()?)))
        .unwrap_or((key, usize::MAX))
}

fn order(one: &str, other: &str) -> Ordering {
    parts(one).cmp(&parts(other))
}

/// For each session in which a chunk has ended, the position and filter of its last subscription.
/// A session's subscriptions are ordered by filter, so finding a position takes a step for each.
#[derive(Default)]
struct Bookmarks(Mutex<BTreeMap<ByteString, (usize, SubscriptionFilter)>>);

impl Bookmarks {
    /// The last filter of an earlier chunk, if that ended at this position.
    fn filter_at(&self, client: &str, position: usize) -> Option<SubscriptionFilter> {
        let all = self.0.lock();
        let (at, filter) = all.get(client)?;
        (*at == position).then(|| filter.clone())
    }
}

/// A session without subscriptions counts as one item, so that the lock is never held for long.
fn chunk(
    state: &State,
    after: Option<&str>,
    search: Option<&str>,
    bookmarks: &Bookmarks,
) -> Chunk<ClientSubscription> {
    let after = after.map(parts);
    let begun = after.and_then(|(client, position)| {
        let session = state.stored_session(client)?;
        let last_filter = bookmarks.filter_at(client, position);
        Some((session, position.checked_add(1)?, last_filter))
    });
    let later = state
        .stored_sessions_after(after.map(|(client, _)| client))
        .map(|session| (session, 0, None));
    let lowest = SubscriptionFilter {
        share: None,
        filter: ByteString::new(),
    };
    let mut found = Vec::new();
    let mut left = CHUNK_MAX;
    for (session, first_position, last_filter) in begun.into_iter().chain(later) {
        let (from, skipped) = match &last_filter {
            Some(last) => (last, usize::from(session.subscriptions.contains_key(last))),
            None => (&lowest, first_position),
        };
        let records = session.subscriptions.starting_at(from).skip(skipped);
        let count_max = if is_internal(&session.client) {
            0
        } else {
            left
        };
        let mut seen = 0;
        let mut last = None;
        for (record, position) in records.take(count_max).zip(first_position..) {
            seen += 1;
            last = Some((position, &record.filter));
            if search.is_none_or(|search| is_wanted(&record.filter, search)) {
                let item = ClientSubscription {
                    client_id: session.client.to_string(),
                    connected: session.connection.is_some(),
                    subscription: Subscription::of(
                        &record.filter,
                        record.options,
                        record.identifier,
                    ),
                };
                found.push((key(&session.client, position), item));
            }
        }
        left -= seen.max(1);
        if left == 0 {
            if let Some((position, filter)) = last {
                let bookmark = (position, filter.clone());
                bookmarks.0.lock().insert(session.client.clone(), bookmark);
            }
            let position = last.map_or(usize::MAX, |(position, _)| position);
            return Chunk {
                found,
                through: Some(key(&session.client, position)),
            };
        }
    }
    Chunk {
        found,
        through: None,
    }
}

fn is_wanted(subscription: &SubscriptionFilter, search: &str) -> bool {
    if search.starts_with("$share/") {
        return subscription.share.is_some() && topic_filter::overlap(search, &subscription.full());
    }
    topic_filter::overlap(search, &subscription.filter)
}

#[cfg(test)]
#[path = "subscriptions_test.rs"]
mod tests;
