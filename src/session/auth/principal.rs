//! The identity and permissions of an authenticated client.

mod role_index;
mod scope;

use std::sync::Arc;

use bytestring::ByteString;

use super::built_in::UserRecord;
use super::mosquitto::{AclGrant, PasswordLogin};
use crate::config::attributes::AttributeNames;
use crate::config::rbac::{Activity, Permission, Retain, Role, Share, Substitutes};
use crate::mqtt::{QoS, SubscriptionFilter, topic_filter, topic_name};
use role_index::LazySearch;
use scope::Scope;

/// An authenticated client. `FileRbac::refresh` gives its permissions after the file has changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Principal {
    user_name: Option<ByteString>,
    client_id: ByteString,
    /// `None`: everything is allowed, unless there is an ACL.
    roles: Option<Arc<[Arc<Role>]>>,
    /// Reset this whenever `roles` changes.
    search: LazySearch,
    /// Decides instead of the roles.
    acl: Option<Box<AclGrant>>,
    /// Set if the client logged in with a Mosquitto password file.
    login: Option<Box<PasswordLogin>>,
    /// Wall clock, ms since the epoch; `None` if the credentials never expire.
    expires_at_ms: Option<u64>,
    hides_claimed_name: bool,
    /// The roles are those of the user in the credentials file, not a list from a token.
    follows_user: bool,
    /// `client_id` replaces the one in CONNECT.
    imposes_client_id: bool,
    /// The record of the built-in user whose password the client has proved.
    user_record: Option<Arc<str>>,
    /// The `certificate::digests` of the client's certificate, on a node that checks for
    /// revocations.
    certificate: Option<Arc<str>>,
    /// The authorization service is not asked about this client.
    is_superuser: bool,
    /// The attributes are those of a built-in user.
    has_user_attributes: bool,
    /// The node has a mount point, though perhaps not for this client.
    is_beside_tenants: bool,
    attribute_names: AttributeNames,
    scope: Option<Box<Scope>>,
}

/// A permission, and the role that has it.
pub type Rule<'a> = (&'a Role, &'a Permission);

/// What a change of the credentials file means for a connected client.
#[derive(Debug, PartialEq, Eq)]
pub enum Refreshed {
    Unchanged,
    Changed(Principal),
    UserRemoved,
}

impl Principal {
    /// An anonymous client without restrictions.
    pub fn anonymous() -> Self {
        Self::default()
    }

    /// A user without restrictions.
    pub fn unlimited(user_name: ByteString) -> Self {
        Self {
            user_name: Some(user_name),
            ..Self::default()
        }
    }

    /// A user restricted to its roles.
    pub fn with_roles(
        user_name: ByteString,
        client_id: ByteString,
        roles: Arc<[Arc<Role>]>,
    ) -> Self {
        Self::new(Some(user_name), client_id, Some(roles))
    }

    /// A client restricted to its roles, or unrestricted if `roles` is `None`.
    pub fn new(
        user_name: Option<ByteString>,
        client_id: ByteString,
        roles: Option<Arc<[Arc<Role>]>>,
    ) -> Self {
        Self {
            user_name,
            client_id,
            roles,
            ..Self::default()
        }
    }

    /// Restricts the client to a Mosquitto ACL, if there is one.
    #[must_use]
    pub(super) fn with_acl(self, acl: Option<AclGrant>) -> Self {
        Self {
            acl: acl.map(Box::new),
            ..self
        }
    }

    /// Records the entry of the Mosquitto password file that the client logged in with, if any.
    #[must_use]
    pub(super) fn with_login(self, login: Option<PasswordLogin>) -> Self {
        Self {
            login: login.map(Box::new),
            ..self
        }
    }

    #[must_use]
    pub(super) fn with_user_record(self, record: Arc<str>) -> Self {
        Self {
            user_record: Some(record),
            ..self
        }
    }

    #[must_use]
    pub(super) fn with_attributes_of(self, user: &UserRecord<'_>) -> Self {
        Self {
            has_user_attributes: true,
            ..self
        }
        .with_attributes(user.login_attributes())
    }

    /// Whether the client got its attributes from this user, and they have changed since.
    pub(super) fn has_outdated_attributes(&self, user: &UserRecord<'_>) -> bool {
        self.has_user_attributes && *self.attributes() != user.login_attributes()
    }

    pub(super) fn user_record(&self) -> Option<&Arc<str>> {
        self.user_record.as_ref()
    }

    #[must_use]
    pub fn with_certificate(self, fingerprint: Arc<str>) -> Self {
        Self {
            certificate: Some(fingerprint),
            ..self
        }
    }

    pub fn certificate(&self) -> Option<&str> {
        self.certificate.as_deref()
    }

    /// Whether no authenticator has accepted the client.
    pub fn is_anonymous(&self) -> bool {
        *self
            == Self {
                certificate: self.certificate.clone(),
                scope: self.scope.clone(),
                is_beside_tenants: self.is_beside_tenants,
                ..Self::anonymous()
            }
    }

    /// Whether the client's entry in a Mosquitto password file was removed or changed since its
    /// login.
    pub fn is_password_revoked(&self) -> bool {
        self.login
            .as_ref()
            .zip(self.user_name.as_ref())
            .is_some_and(|(login, user)| !login.is_current(user))
    }

    /// Sets the expiry, in wall clock ms.
    #[must_use]
    pub fn until(self, expires_at_ms: Option<u64>) -> Self {
        Self {
            expires_at_ms,
            ..self
        }
    }

    /// Marks the user name in CONNECT as a secret.
    #[must_use]
    pub(crate) fn hiding_the_claimed_name(self) -> Self {
        Self {
            hides_claimed_name: true,
            ..self
        }
    }

    /// When the credentials expire: wall clock, ms since the epoch.
    pub fn expires_at_ms(&self) -> Option<u64> {
        self.expires_at_ms
    }

    /// Whether the user name in CONNECT is a secret.
    pub(crate) fn hides_claimed_name(&self) -> bool {
        self.hides_claimed_name
    }

    /// Marks the roles as those of the user in the credentials file.
    #[must_use]
    pub(super) fn following_user(self) -> Self {
        Self {
            follows_user: true,
            ..self
        }
    }

    pub(super) fn follows_user(&self) -> bool {
        self.follows_user
    }

    pub(super) fn client_id(&self) -> &str {
        &self.client_id
    }

    #[must_use]
    pub(super) fn imposing_client_id(self, imposes_client_id: bool) -> Self {
        Self {
            imposes_client_id,
            ..self
        }
    }

    /// The client id that replaces the one in CONNECT.
    pub fn imposed_client_id(&self) -> Option<&ByteString> {
        self.imposes_client_id.then_some(&self.client_id)
    }

    /// The same client with the roles that the two lookups give now.
    pub(super) fn refresh(
        &self,
        roles_of: impl Fn(&ByteString) -> Option<Arc<[Arc<Role>]>>,
        role_by_id: impl Fn(&str) -> Option<Arc<Role>>,
    ) -> Refreshed {
        let Some(before) = &self.roles else {
            return Refreshed::Unchanged;
        };
        let roles: Arc<[Arc<Role>]> = if self.follows_user {
            let Some(roles) = self.user_name.as_ref().and_then(roles_of) else {
                return Refreshed::UserRemoved;
            };
            roles
        } else {
            // The permissions that a token carries itself form a role without an id.
            let current = |role: &Arc<Role>| {
                if role.id.is_empty() {
                    Some(Arc::clone(role))
                } else {
                    role_by_id(&role.id)
                }
            };
            before.iter().filter_map(current).collect()
        };
        if roles == *before {
            Refreshed::Unchanged
        } else {
            Refreshed::Changed(Self {
                roles: Some(roles),
                search: LazySearch::default(),
                ..self.clone()
            })
        }
    }

    /// The authenticated user name, if any.
    pub fn user_name(&self) -> Option<&ByteString> {
        self.user_name.as_ref()
    }

    /// Whether the client may publish and subscribe to anything.
    pub fn is_unrestricted(&self) -> bool {
        !self.has_own_permissions() && self.mount_point().is_none() && !self.asks_service()
    }

    /// Whether the client has roles or a Mosquitto ACL.
    pub fn has_own_permissions(&self) -> bool {
        self.roles.is_some() || self.acl.is_some()
    }

    /// Whether a message, or a Will, may be published. The topic is as the client writes it.
    pub fn may_publish(&self, topic: &str, qos: QoS, retain: bool) -> bool {
        !self.asks_service() && self.permits_publish(topic, qos, retain)
    }

    fn permits_publish(&self, topic: &str, qos: QoS, retain: bool) -> bool {
        if let Some(acl) = &self.acl {
            return acl.may_write(topic);
        }
        self.roles.is_none() || self.rule_to_publish(topic, qos, retain).is_some()
    }

    /// The first permission that allows the message.
    pub fn rule_to_publish(&self, topic: &str, qos: QoS, retain: bool) -> Option<Rule<'_>> {
        self.find_rule(topic, |permission, filter| {
            permission.activity != Activity::Subscribe
                && permission.covers_qos(qos)
                && match permission.retain {
                    Retain::All => true,
                    Retain::Retained => retain,
                    Retain::NotRetained => !retain,
                }
                && topic_filter::matches(filter, topic)
        })
    }

    /// Whether the client may subscribe to a filter with the requested QoS.
    ///
    /// Every topic that the filter matches must be allowed. This is stricter than HiveMQ, which
    /// compares the text, so that `a/+` allows `a/#`.
    pub fn may_subscribe(&self, asked: &SubscriptionFilter, qos: QoS) -> bool {
        !self.asks_service() && self.permits_subscribe(asked, qos)
    }

    fn permits_subscribe(&self, asked: &SubscriptionFilter, qos: QoS) -> bool {
        if let Some(acl) = &self.acl {
            return acl.may_read_all(&asked.filter);
        }
        self.roles.is_none() || self.rule_to_subscribe(asked, qos).is_some()
    }

    /// The first permission that allows the subscription.
    pub fn rule_to_subscribe(&self, asked: &SubscriptionFilter, qos: QoS) -> Option<Rule<'_>> {
        self.find_rule(&asked.filter, |permission, filter| {
            permission.activity != Activity::Publish
                && permission.covers_qos(qos)
                && match (permission.share, &asked.share) {
                    (Share::All, None) | (Share::NotShared, None) => true,
                    (Share::All | Share::Shared, Some(group)) => permission
                        .group
                        .as_ref()
                        .is_none_or(|allowed| allowed == group),
                    (Share::Shared, None) | (Share::NotShared, Some(_)) => false,
                }
                && topic_filter::covers(filter, &asked.filter)
        })
    }

    /// Like [`Self::may_subscribe`], for a caller that checks each message with
    /// [`Self::may_receive`]. A Mosquitto ACL then allows any subscription that is not shared. A
    /// shared one takes messages from other clients, so it needs one rule that allows its whole
    /// filter.
    pub(crate) fn may_subscribe_filtered(&self, asked: &SubscriptionFilter, qos: QoS) -> bool {
        match &self.acl {
            Some(acl) => {
                !self.asks_service() && (asked.share.is_none() || acl.covers(&asked.filter))
            }
            None => self.may_subscribe(asked, qos),
        }
    }

    /// Whether the client may read a topic: any subscription that it may have could match it.
    /// The topic includes the mount point. If an authorization service decides, only that prefix is
    /// checked.
    pub fn may_receive(&self, topic: &str) -> bool {
        if self.scope.is_none() {
            return self.permits_receive(topic);
        }
        self.check_stripped(topic, |own| {
            self.asks_service() || self.permits_receive(own)
        })
    }

    fn permits_receive(&self, topic: &str) -> bool {
        if let Some(acl) = &self.acl {
            return acl.may_read(topic);
        }
        self.roles.is_none()
            || self
                .find_rule(topic, |rule, filter| {
                    rule.activity != Activity::Publish && topic_filter::matches(filter, topic)
                })
                .is_some()
    }

    /// Whether a forbidden message or Will on this topic is discarded, instead of ending the
    /// connection. Mosquitto's clients expect that, and its bridges publish their state without
    /// being configured to.
    pub(crate) fn survives_denial(&self, topic: &str) -> bool {
        self.has_acl() || topic_name::is_bridge_state(topic)
    }

    pub fn has_acl(&self) -> bool {
        self.acl.is_some()
    }

    /// The permissions of all roles.
    pub fn rules(&self) -> impl Iterator<Item = Rule<'_>> {
        let roles = self.roles.as_deref().unwrap_or_default().iter();
        roles.flat_map(|role| {
            role.permissions
                .iter()
                .map(move |permission| (&**role, permission))
        })
    }

    /// The first rule that `fits`, which must require that its filter matches or covers `asked`.
    fn find_rule(&self, asked: &str, fits: impl Fn(&Permission, &str) -> bool) -> Option<Rule<'_>> {
        let names = Substitutes {
            client_id: &self.client_id,
            user_name: self.user_name.as_deref(),
        };
        let applies = |(_, permission): &Rule<'_>| {
            permission
                .topic
                .filter(names)
                .is_some_and(|filter| fits(permission, &filter))
        };
        let roles = self.roles.as_deref()?;
        let values = [names.client_id, names.user_name.unwrap_or_default()];
        self.search.of(roles).find(roles, asked, values, applies)
    }
}

#[cfg(test)]
#[path = "principal_test.rs"]
mod tests;
