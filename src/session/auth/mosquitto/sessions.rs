//! Applies a Mosquitto ACL to a stored session, whose client may be offline or on another node.

use super::grant::Subject;
use super::{AclGrant, MosquittoPolicy};
use crate::mount::own_client_id;
use crate::signal::ConnectionFacts;

impl MosquittoPolicy {
    /// Whether the policy has a password file, and that lacks the user.
    pub fn lacks_user(&self, user_name: &str) -> bool {
        let files = self.0.files.read();
        files
            .passwords
            .as_ref()
            .is_some_and(|passwords| !passwords.contains_key(user_name))
    }

    /// `None` if the policy has no ACL.
    pub fn may_write(&self, user_name: Option<&str>, client_id: &str, topic: &str) -> Option<bool> {
        self.policy().acl_file.as_ref()?;
        Some(
            AclGrant::new(self.clone(), user_name.map(Into::into), client_id.into())
                .may_write(topic),
        )
    }
}

/// The policies that can apply to a session, by the port of its last connection.
pub struct SessionAcls(Vec<(u16, Option<MosquittoPolicy>)>);

impl SessionAcls {
    /// Takes the port of each listener, with its policy if no other authenticator can admit its
    /// clients. Returns `None` if no such policy has an ACL.
    pub fn new(
        listeners: impl IntoIterator<Item = (u16, Option<MosquittoPolicy>)>,
    ) -> Option<Self> {
        let has_acl = |policy: &MosquittoPolicy| policy.policy().acl_file.is_some();
        let listeners: Vec<_> = listeners
            .into_iter()
            .map(|(port, policy)| (port, policy.filter(has_acl)))
            .collect();
        listeners
            .iter()
            .any(|(_, policy)| policy.is_some())
            .then_some(Self(listeners))
    }

    /// Whether every listener that the client may have used forbids it to read the topic. A
    /// restored session has no port, and another node may have other ports. Then all listeners
    /// count.
    pub fn denies(&self, facts: &ConnectionFacts, topic: &str) -> bool {
        self.none_allows(facts, |subject, policy| subject.may_read(policy, topic))
    }

    /// Like [`Self::denies`], for publishing to the topic.
    pub fn denies_write(&self, facts: &ConnectionFacts, topic: &str) -> bool {
        self.none_allows(facts, |subject, policy| subject.may_write(policy, topic))
    }

    fn none_allows(
        &self,
        facts: &ConnectionFacts,
        allows: impl Fn(&Subject<'_>, &MosquittoPolicy) -> bool,
    ) -> bool {
        let client_id = own_client_id(&facts.client_id, None);
        // The ACL does not know the prefix. The client's connection checks each message.
        if facts.mount_point().is_some() {
            return false;
        }
        let subject = Subject {
            user_name: facts.username.as_deref().filter(|name| !name.is_empty()),
            client_id,
        };
        let port = facts
            .listener_port
            .filter(|port| self.0.iter().any(|(own, _)| own == port));
        let mut candidates = self
            .0
            .iter()
            .filter(|(own, _)| port.is_none_or(|port| port == *own));
        candidates.all(|(_, policy)| {
            policy
                .as_ref()
                .is_some_and(|policy| !allows(&subject, policy))
        })
    }
}
