//! The subscriptions of one connection, and the records that its session stores for them.
//!
//! An events subscription is stored under its canonical filter, so ordinary routing serves it.
//! Every other fact is stored in a *marker*: a subscription to
//! `$kubemq/filter/<filter as written>`, to which nothing is published. A session that resumes on
//! any node rebuilds this table from the markers. An events filter that is written in canonical
//! form needs none, unless the client also has another spelling of it.

use std::collections::BTreeMap;

use bytestring::ByteString;
use troupemq_core::routing::matching_filters;

use super::{Grammar, Pattern, Subscribed};
use crate::interface::effect::Subscription;
use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
use crate::mqtt::{ProtocolVersion, QoS, SubscriptionFilter};

const MARKER_PREFIX: &str = "$kubemq/filter/";

/// A subscription as the session stores it.
pub type Stored = Subscription;

/// Whether a stored filter is a marker. Permissions do not apply to markers.
pub fn is_marker(filter: &SubscriptionFilter) -> bool {
    filter.share.is_none() && filter.filter.starts_with(MARKER_PREFIX)
}

/// The marker of a filter as written.
pub fn marker(written: &str) -> SubscriptionFilter {
    SubscriptionFilter {
        share: None,
        filter: [MARKER_PREFIX, written].concat().into(),
    }
}

/// The subscriptions that have the same canonical filter.
#[derive(Debug, Default)]
struct Spellings {
    all: Vec<Subscribed>,
    has_markers: bool,
    /// The Subscription Identifier in the record of the canonical filter.
    routed_as: Option<u32>,
}

impl Spellings {
    /// Whether routing has made a copy with these identifiers for the canonical filter.
    fn is_routed_as(&self, identifiers: &[u32]) -> bool {
        self.routed_as
            .map_or(identifiers.is_empty(), |it| identifiers.contains(&it))
    }
}

/// The subscriptions of one connection.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// The canonical filter of each filter as written.
    canonical: BTreeMap<ByteString, SubscriptionFilter>,
    exact: BTreeMap<ByteString, Spellings>,
    wildcard: BTreeMap<ByteString, Spellings>,
}

impl Subscriptions {
    /// Rebuilds the table of a resumed session. It ignores filters that the grammar does not know,
    /// which the session may have from another listener.
    pub fn restore(grammar: Grammar, stored: &[Stored], client_id: &str) -> Self {
        let mut table = Self::default();
        let parse = |written: &ByteString, record: &Stored| {
            grammar
                .subscribe(
                    written,
                    (record.options, record.identifier),
                    client_id,
                    ProtocolVersion::V5,
                )
                .ok()
        };
        for record in stored.iter().filter(|record| is_marker(&record.filter)) {
            let written = record
                .filter
                .filter
                .get(MARKER_PREFIX.len()..)
                .unwrap_or_default()
                .into();
            if let Some(subscribed) = parse(&written, record) {
                table.add(subscribed).has_markers = true;
            }
        }
        for record in stored.iter().filter(|record| record.filter.share.is_none()) {
            let plain =
                parse(&record.filter.filter, record).filter(|subscribed| !needs_marker(subscribed));
            if let Some(subscribed) =
                plain.filter(|subscribed| table.spellings(&subscribed.canonical).is_none())
            {
                table.add(subscribed);
            }
            let filter = &record.filter.filter;
            let spellings = table.exact.get_mut(filter);
            if let Some(spellings) = spellings.or(table.wildcard.get_mut(filter)) {
                spellings.routed_as = record.identifier;
            }
        }
        table
    }

    pub fn len(&self) -> usize {
        self.canonical.len()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.canonical.is_empty()
    }

    pub fn get(&self, written: &str) -> Option<&Subscribed> {
        self.spellings(self.canonical.get(written)?)?
            .all
            .iter()
            .find(|known| known.written == written)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Subscribed> {
        self.exact
            .values()
            .chain(self.wildcard.values())
            .flat_map(|spellings| &spellings.all)
    }

    /// The subscriptions that receive a message with this canonical topic or reply topic.
    pub fn matching<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Subscribed> {
        let wildcard = matching_filters(&self.wildcard, topic)
            .map(|(_, spellings)| spellings)
            .filter(|spellings| spellings.all.first().is_some_and(|one| one.matches(topic)));
        self.exact
            .get(topic)
            .into_iter()
            .chain(wildcard)
            .flat_map(|spellings| &spellings.all)
    }

    /// Like `matching`, for one of the copies of an event that routing makes for each identifier.
    /// A copy whose identifiers have been replaced since is for all, so that no event is lost.
    pub fn matching_copy<'a>(
        &'a self,
        topic: &'a str,
        identifiers: &'a [u32],
    ) -> impl Iterator<Item = &'a Subscribed> {
        let wildcard = matching_filters(&self.wildcard, topic).map(|(_, spellings)| spellings);
        let mut routed = self.exact.get(topic).into_iter().chain(wildcard);
        let is_known = routed.any(|spellings| spellings.is_routed_as(identifiers));
        self.matching(topic).filter(move |one| {
            let spellings = self.spellings(&one.canonical);
            !is_known || spellings.is_some_and(|it| it.is_routed_as(identifiers))
        })
    }

    /// Adds or replaces a subscription, and returns the records that the session must store.
    pub fn insert(&mut self, subscribed: Subscribed) -> Vec<Stored> {
        let written = subscribed.written.clone();
        let filter = subscribed.canonical.clone();
        let pattern = subscribed.pattern;
        let needs_marker = needs_marker(&subscribed);
        let spellings = self.add(subscribed);
        let had_markers = spellings.has_markers;
        spellings.has_markers |= needs_marker;
        let marked = spellings
            .all
            .iter()
            .filter(|one| spellings.has_markers && (!had_markers || one.written == written));
        let mut records: Vec<Stored> = marked
            .map(|one| Stored {
                filter: marker(&one.written),
                options: one.options,
                identifier: one.identifier,
            })
            .collect();
        if pattern == Some(Pattern::Events) {
            let options = SubscriptionOptions {
                qos: spellings
                    .all
                    .iter()
                    .map(|one| one.options.qos)
                    .max()
                    .unwrap_or(QoS::AtMostOnce),
                no_local: spellings.all.iter().all(|one| one.options.no_local),
                retain_as_published: false,
                retain_handling: RetainHandling::DoNotSend,
            };
            spellings.routed_as = spellings.all.first().and_then(|one| one.identifier);
            records.push(Stored {
                filter,
                options,
                identifier: spellings.routed_as,
            });
        }
        records
    }

    /// Removes a subscription, and returns the filters that the session must remove. `None` if
    /// there is no such subscription.
    pub fn remove(&mut self, written: &str) -> Option<Vec<SubscriptionFilter>> {
        let is_events = self.get(written)?.pattern == Some(Pattern::Events);
        let canonical = self.canonical.remove(written)?;
        let map = if canonical.has_wildcard() {
            &mut self.wildcard
        } else {
            &mut self.exact
        };
        let spellings = map.get_mut(&canonical.filter)?;
        spellings.all.retain(|known| known.written != written);
        let mut filters = Vec::from_iter(spellings.has_markers.then(|| marker(written)));
        if spellings.all.is_empty() {
            map.remove(&canonical.filter);
            filters.extend(is_events.then_some(canonical));
        }
        Some(filters)
    }

    fn spellings(&self, canonical: &SubscriptionFilter) -> Option<&Spellings> {
        if canonical.has_wildcard() {
            &self.wildcard
        } else {
            &self.exact
        }
        .get(&canonical.filter)
    }

    fn add(&mut self, subscribed: Subscribed) -> &mut Spellings {
        self.canonical
            .insert(subscribed.written.clone(), subscribed.canonical.clone());
        let map = if subscribed.canonical.has_wildcard() {
            &mut self.wildcard
        } else {
            &mut self.exact
        };
        let spellings = map.entry(subscribed.canonical.filter.clone()).or_default();
        spellings
            .all
            .retain(|known| known.written != subscribed.written);
        spellings.all.push(subscribed);
        spellings
    }
}

fn needs_marker(subscribed: &Subscribed) -> bool {
    subscribed.pattern != Some(Pattern::Events) || subscribed.written != subscribed.canonical.filter
}
