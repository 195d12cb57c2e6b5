//! The filters that the service has allowed this connection. A message is sent only if one of them
//! matches it.
//!
//! So a queued message does not outlive the permission of its subscription, whichever connection
//! made or removed that. The filters have the mount point, and no `$share/<group>/`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ahash::AHashSet;
use bytestring::ByteString;

use crate::actor::auth::authorizer::{Question, ServiceAnswer};
use crate::actor::client::Client;
use crate::mqtt::{SubscriptionFilter, topic_filter};
use crate::replica::session::StoredSession;
use crate::routing::matching_filters;
use crate::session::Subscription;
use crate::session::authorization::Decision;

/// The filters of ended subscriptions are removed after at least this many bytes of new ones.
const PRUNE_BYTES_MIN: usize = 16 * 1024;
/// The approximate memory of a grant beyond its text.
const GRANT_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Grants {
    by_filter: BTreeMap<ByteString, Grant>,
    /// The filter with the answer `allow` that matched last.
    last: RefCell<Option<ByteString>>,
    /// The bytes of all insertions so far. It orders the grants.
    position: usize,
    pruned_at: usize,
    /// The bytes of the session's filters at that time.
    stored_bytes: usize,
}

#[derive(Clone, Copy)]
struct Grant {
    /// After `ignore`, the client's own permissions decide about each message.
    answer: ServiceAnswer,
    position: usize,
}

/// Like `topic_filter::matches`, but faster for a filter without `+`.
fn matches(filter: &str, topic: &str) -> bool {
    filter == topic
        || filter
            .strip_suffix('#')
            .is_some_and(|start| !start.is_empty() && topic.starts_with(start))
        || topic_filter::matches(filter, topic)
}

impl Grants {
    pub(super) fn insert(&mut self, filter: ByteString, answer: ServiceAnswer) {
        let grant = Grant {
            answer,
            position: self.position,
        };
        self.position += filter.len() + GRANT_BYTES;
        self.by_filter.insert(filter, grant);
        self.last.take();
    }

    pub(super) fn position(&self) -> usize {
        self.position
    }

    /// Removes the grants from before `position`, except for the `kept` filters.
    pub(super) fn remove_before(&mut self, position: usize, kept: &AHashSet<ByteString>) {
        self.by_filter
            .retain(|filter, grant| grant.position >= position || kept.contains(filter));
        self.last.take();
    }

    pub(super) fn contains(&self, filter: &ByteString) -> bool {
        self.by_filter.contains_key(filter)
    }

    /// Whether any filter matches, whatever its answer was.
    pub(super) fn matches(&self, topic: &str) -> bool {
        self.allow(topic, || true)
    }

    fn allow(&self, topic: &str, is_permitted: impl FnOnce() -> bool) -> bool {
        if self
            .last
            .borrow()
            .as_ref()
            .is_some_and(|filter| matches(filter, topic))
        {
            return true;
        }
        let mut is_matched = false;
        for (filter, grant) in matching_filters(&self.by_filter, topic) {
            if grant.answer == ServiceAnswer::Allow {
                self.last.replace(Some(filter.clone()));
                return true;
            }
            is_matched = true;
        }
        is_matched && is_permitted()
    }

    fn needs_pruning(&self) -> bool {
        self.position - self.pruned_at > self.stored_bytes.max(PRUNE_BYTES_MIN)
    }

    /// The grants since the last call stay too, because their subscriptions may not be stored yet.
    fn prune(&mut self, stored: &AHashSet<ByteString>) {
        self.remove_before(self.pruned_at, stored);
        self.pruned_at = self.position;
        self.stored_bytes = stored.iter().map(|filter| filter.len() + GRANT_BYTES).sum();
    }
}

impl Client {
    /// Whether the client may read a topic now.
    #[inline]
    pub(in crate::actor::client) fn may_receive(&self, topic: &str) -> bool {
        self.principal.may_receive(topic)
            && self.authorization().is_none_or(|it| {
                it.grants
                    .allow(topic, || self.principal.own_permissions_allow_topic(topic))
            })
    }

    /// Whether the service has allowed the filter, or does not decide about this client.
    pub(in crate::actor::client) fn is_granted(&self, filter: &ByteString) -> bool {
        self.authorization()
            .is_none_or(|it| it.grants.contains(filter))
    }

    /// Records the answer about a filter of a SUBSCRIBE.
    pub(super) fn note_grant(&mut self, question: &Question, answer: ServiceAnswer) {
        let own = SubscriptionFilter {
            share: None,
            filter: question.topic.clone(),
        };
        if self.principal.decide(question, answer) == Decision::Allowed
            && let Ok(full) = self
                .principal
                .mount_point()
                .map(|it| it.mount_filter(&own))
                .unwrap_or(Ok(own))
            && let Some(authorization) = self.authorization_mut()
        {
            authorization.grants.insert(full.filter, answer);
        }
    }

    /// Call it for each SUBSCRIBE that the machine has allowed. Its answers may be cached for
    /// longer than their grants were kept.
    pub(in crate::actor::client) fn grant_subscribed(&mut self, subscriptions: &[Subscription]) {
        self.prune_grants();
        if subscriptions
            .iter()
            .any(|it| self.is_suspended(&it.filter.filter))
        {
            self.request_review();
        }
        let Some(authorization) = self
            .extras
            .existing()
            .and_then(|it| it.authorization.0.as_deref_mut())
        else {
            return;
        };
        for Subscription {
            filter, options, ..
        } in subscriptions
        {
            if !authorization.grants.contains(&filter.filter) {
                // Assume the narrower answer, if it explains the decision.
                let question = self
                    .principal
                    .question_about_subscription(filter, options.qos);
                let is_own = question.is_some_and(|it| {
                    self.principal.decide(&it, ServiceAnswer::Ignore) == Decision::Allowed
                });
                authorization.grants.insert(
                    filter.filter.clone(),
                    if is_own {
                        ServiceAnswer::Ignore
                    } else {
                        ServiceAnswer::Allow
                    },
                );
            }
        }
    }

    /// Keeps the grants in proportion to the session's subscriptions.
    pub(super) fn prune_grants(&mut self) {
        let filters = |session: &StoredSession| {
            session
                .subscriptions
                .keys()
                .map(|it| it.filter.clone())
                .collect()
        };
        if self
            .authorization()
            .is_some_and(|it| it.grants.needs_pruning())
            && let Some(stored) = self.read_session(filters)
            && let Some(authorization) = self.authorization_mut()
        {
            authorization.grants.prune(&stored);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_allows_exactly_the_topics_that_its_filter_matches() {
        for filter in [
            "#", "+", "/#", "/+", "+/b", "a", "a/", "a/#", "a/+", "a//#", "a/+/#", "a/b", "$dead/#",
        ] {
            let mut grants = Grants::default();
            grants.insert(filter.into(), ServiceAnswer::Allow);
            for topic in [
                "a", "ab", "a/", "/", "/a", "a/b", "a//c", "a/b/c", "$dead/b",
            ] {
                assert_eq!(
                    grants.allow(topic, || true),
                    topic_filter::matches(filter, topic),
                    "{filter} {topic}"
                );
            }
        }
    }

    #[test]
    fn own_permissions_decide_only_after_ignore() {
        let mut grants = Grants::default();
        grants.insert("a/#".into(), ServiceAnswer::Ignore);
        grants.insert("a/b".into(), ServiceAnswer::Allow);
        assert_eq!(
            ["a/b", "a/c", "b"].map(|topic| grants.allow(topic, || false)),
            [true, false, false]
        );
        assert_eq!(
            ["a/b", "a/c", "b"].map(|topic| grants.allow(topic, || true)),
            [true, true, false]
        );
        grants.remove_before(grants.position(), &AHashSet::new());
        assert!(!grants.allow("a/b", || true));
    }

    #[test]
    fn ever_new_filters_take_bounded_memory() {
        let mut grants = Grants::default();
        let stored = AHashSet::from_iter(["0".into()]);
        for number in 0..10_000 {
            let filter = ByteString::from(number.to_string());
            grants.insert(filter.clone(), ServiceAnswer::Allow);
            if grants.needs_pruning() {
                grants.prune(&stored);
            }
            assert!(grants.contains(&filter) && grants.contains(&"0".into()));
            assert!(grants.by_filter.len() <= 2 * PRUNE_BYTES_MIN / GRANT_BYTES + 1);
        }
    }
}
