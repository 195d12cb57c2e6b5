//! Evaluates a Mosquitto ACL for one client.
//!
//! The client's own rules come first and the patterns second. In each list, `deny` comes first. The
//! first rule that matches and decides is the result, and the default is to deny.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytestring::ByteString;
use troupemq_core::routing::FilterIndex;

use super::MosquittoPolicy;
use crate::config::mosquitto::{Access, AclRule};
use crate::mqtt::{topic_filter, topic_name};

/// A client's view of its policy's current ACL.
#[derive(Clone)]
pub(crate) struct AclGrant {
    policy: MosquittoPolicy,
    user_name: Option<ByteString>,
    client_id: ByteString,
}

impl AclGrant {
    pub(super) fn new(
        policy: MosquittoPolicy,
        user_name: Option<ByteString>,
        client_id: ByteString,
    ) -> Self {
        Self {
            policy,
            user_name,
            client_id,
        }
    }

    pub(crate) fn may_write(&self, topic: &str) -> bool {
        self.subject().may_write(&self.policy, topic)
    }

    pub(crate) fn may_read(&self, topic: &str) -> bool {
        self.subject().may_read(&self.policy, topic)
    }

    /// Whether one rule allows reading every topic that matches `asked`, and none before it denies
    /// any.
    pub(crate) fn may_read_all(&self, asked: &str) -> bool {
        self.subject().decide(
            &self.policy,
            Access::Read,
            Search::Overlapping(asked),
            |access, filter| match access {
                Access::Deny => topic_filter::overlap(filter, asked),
                _ => topic_filter::covers(filter, asked),
            },
        )
    }

    /// Whether the first rule that covers all of `asked` allows reading. Narrower `deny` rules are
    /// left to the check of each message.
    pub(crate) fn covers(&self, asked: &str) -> bool {
        self.subject().decide(
            &self.policy,
            Access::Read,
            Search::Covering(asked),
            |_, filter| topic_filter::covers(filter, asked),
        )
    }

    fn subject(&self) -> Subject<'_> {
        Subject {
            user_name: self.user_name.as_deref(),
            client_id: &self.client_id,
        }
    }
}

/// The rules that can apply to a topic or filter.
#[derive(Clone, Copy)]
enum Search<'a> {
    /// Those that match all of it.
    Covering(&'a str),
    /// Those that match any part of it.
    Overlapping(&'a str),
}

/// The names that select and fill the rules.
pub(super) struct Subject<'a> {
    pub(super) user_name: Option<&'a str>,
    pub(super) client_id: &'a str,
}

impl Subject<'_> {
    pub(super) fn may_read(&self, policy: &MosquittoPolicy, topic: &str) -> bool {
        self.decide(
            policy,
            Access::Read,
            Search::Covering(topic),
            |_, filter| topic_filter::matches(filter, topic),
        )
    }

    pub(super) fn may_write(&self, policy: &MosquittoPolicy, topic: &str) -> bool {
        self.decide(
            policy,
            Access::Write,
            Search::Covering(topic),
            |_, filter| topic_filter::matches(filter, topic),
        )
    }

    fn decide(
        &self,
        policy: &MosquittoPolicy,
        wanted: Access,
        search: Search<'_>,
        applies: impl Fn(Access, &str) -> bool,
    ) -> bool {
        let files = policy.0.files.read();
        let Some(acl) = &files.acl else { return false };
        let (own, index) = match self.user_name {
            Some(user) => (
                acl.users.get(user).map_or(&[][..], Vec::as_slice),
                files.users.get(user),
            ),
            None => (acl.anonymous.as_slice(), files.anonymous.as_ref()),
        };
        let relevant =
            |rule: &&AclRule| [wanted, Access::ReadWrite, Access::Deny].contains(&rule.access);
        if let Some(rule) = self
            .candidates(own, index, search)
            .filter(relevant)
            .find(|rule| applies(rule.access, &rule.filter))
        {
            return rule.access != Access::Deny;
        }
        // A wildcard in a name would widen a pattern.
        if self
            .user_name
            .iter()
            .chain([&self.client_id])
            .any(|name| name.contains(['+', '#']))
        {
            return false;
        }
        let mut patterns = self
            .candidates(&acl.patterns, files.patterns.as_ref(), search)
            .filter(relevant);
        let rule = patterns.find(|rule| {
            self.fill(&rule.filter)
                .is_some_and(|filter| applies(rule.access, &filter))
        });
        rule.is_some_and(|rule| rule.access != Access::Deny)
    }

    /// The rules that an index finds, or all of them, in their order.
    fn candidates<'a>(
        &self,
        rules: &'a [AclRule],
        index: Option<&FilterIndex>,
        search: Search<'_>,
    ) -> impl Iterator<Item = &'a AclRule> {
        let names = [self.client_id, self.user_name.unwrap_or_default()];
        let (found, scanned) = match (index, search) {
            (Some(index), Search::Covering(asked)) => (index.candidates(asked, names), &[][..]),
            (Some(index), Search::Overlapping(asked)) => (index.overlapping(asked, names), &[][..]),
            (None, _) => (Default::default(), rules),
        };
        found
            .into_iter()
            .filter_map(|at| rules.get(at))
            .chain(scanned)
    }

    /// Replaces `%c` and `%u`. Returns `None` if the client has no user name for `%u`, or if a name
    /// would start a `$` topic.
    fn fill<'a>(&self, pattern: &'a str) -> Option<Cow<'a, str>> {
        let Some((first, rest)) = pattern.split_once('%') else {
            return Some(Cow::Borrowed(pattern));
        };
        let mut filter = first.to_owned();
        for piece in rest.split('%') {
            let (name, text) = match piece.split_at_checked(1) {
                Some(("c", text)) => (self.client_id, text),
                Some(("u", text)) => (self.user_name?, text),
                _ => {
                    filter.extend(["%", piece]);
                    continue;
                }
            };
            topic_name::push_name(name, &mut filter);
            filter.push_str(text);
        }
        (pattern.starts_with('$') || !filter.starts_with('$')).then_some(Cow::Owned(filter))
    }
}

impl PartialEq for AclGrant {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.policy.0, &other.policy.0)
            && self.user_name == other.user_name
            && self.client_id == other.client_id
    }
}

impl Eq for AclGrant {}

impl fmt::Debug for AclGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AclGrant")
            .field("user_name", &self.user_name)
            .field("client_id", &self.client_id)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_encoded_only_in_the_topics_that_encode_it() {
        let subject = Subject {
            user_name: Some("50%"),
            client_id: "a%2Fb",
        };
        for (pattern, expected) in [
            ("$presence/%c", "$presence/a%252Fb"),
            (
                "$client-events/all/username/%u",
                "$client-events/all/username/50%25",
            ),
            ("devices/%c/%u", "devices/a%2Fb/50%"),
        ] {
            assert_eq!(subject.fill(pattern).as_deref(), Some(expected));
        }
    }
}
