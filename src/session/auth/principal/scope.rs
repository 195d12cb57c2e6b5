//! What applies to a client beside its own permissions: its attributes, its mount point and the
//! authorization service.
//!
//! Permissions and the service see a topic as the client writes it. Stored topics and filters have
//! the prefix, so their checks strip it first.

use std::sync::{Arc, LazyLock};

use bytestring::ByteString;
use troupemq_core::fault_injection::{RoutingFault, is_routing_fault};

use super::Principal;
use crate::auth::Attributes;
use crate::authorization::{Action, Decision, Question, ServiceAnswer};
use crate::config::attributes::AttributeNames;
use crate::config::rbac::Role;
use crate::mount::{MountPoint, session_key};
use crate::mqtt::{QoS, SubscriptionFilter};

static NO_ATTRIBUTES: LazyLock<Attributes> = LazyLock::new(Attributes::default);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Scope {
    attributes: Attributes,
    mount_point: Option<MountPoint>,
    /// How long the service's answers are cached. `None` if the service is not asked.
    answer_ttl_ms: Option<u64>,
}

impl Principal {
    #[must_use]
    pub fn with_attributes(mut self, attributes: Attributes) -> Self {
        if self.scope.is_some() || !attributes.is_empty() {
            self.scope.get_or_insert_default().attributes = attributes;
        }
        self
    }

    pub fn attributes(&self) -> &Attributes {
        self.scope
            .as_ref()
            .map_or(&*NO_ATTRIBUTES, |scope| &scope.attributes)
    }

    #[must_use]
    pub fn with_attribute_names(self, attribute_names: AttributeNames) -> Self {
        Self {
            attribute_names,
            ..self
        }
    }

    /// Whether the login has any attribute, even one that this node does not use.
    #[inline]
    pub fn has_attributes(&self) -> bool {
        !self.attribute_names.is_empty() || !self.attributes().is_empty()
    }

    /// Whether the login has a value for the attribute that is not empty.
    pub fn has_attribute(&self, name: &str) -> bool {
        self.attributes().get(name).map_or_else(
            || self.attribute_names.contains(name),
            |value| !value.is_empty(),
        )
    }

    #[must_use]
    pub fn with_mount_point(mut self, mount_point: Option<MountPoint>) -> Self {
        if self.scope.is_some() || mount_point.is_some() {
            self.scope.get_or_insert_default().mount_point = mount_point;
        }
        self
    }

    #[inline]
    pub fn mount_point(&self) -> Option<&MountPoint> {
        self.scope.as_ref()?.mount_point.as_ref()
    }

    /// Keeps a client without a prefix from naming a tenant's session. Set it if the node has any
    /// mount point.
    #[must_use]
    pub fn beside_tenants(self, is_beside_tenants: bool) -> Self {
        Self {
            is_beside_tenants,
            ..self
        }
    }

    /// The key of the session of a client that has this id in CONNECT.
    pub fn session_key(&self, client_id: &ByteString) -> ByteString {
        let client_id = self.imposed_client_id().unwrap_or(client_id);
        self.key_prefix().map_or_else(
            || client_id.clone(),
            |prefix| session_key(prefix, client_id),
        )
    }

    /// `None` on a node without mount points, where any client id is its own key.
    pub(crate) fn key_prefix(&self) -> Option<&str> {
        match self.mount_point() {
            Some(_) if is_routing_fault(RoutingFault::SessionKeyWithoutPrefix) => Some(""),
            Some(mount_point) => Some(if mount_point.shares_client_ids() {
                ""
            } else {
                mount_point.prefix()
            }),
            None => self.is_beside_tenants.then_some(""),
        }
    }

    #[must_use]
    pub fn with_superuser(self, is_superuser: bool) -> Self {
        Self {
            is_superuser,
            ..self
        }
    }

    /// `None` if no roles restrict the client.
    pub fn roles(&self) -> Option<&[Arc<Role>]> {
        self.roles.as_deref()
    }

    /// Whether the roles are those of a built-in user, or of a user of File RBAC.
    pub fn has_user_roles(&self) -> bool {
        self.follows_user
    }

    /// Whether the attributes are those of a built-in user.
    pub fn has_user_attributes(&self) -> bool {
        self.has_user_attributes
    }

    /// The record of the built-in user whose password the client has proved.
    pub fn proved_user_record(&self) -> Option<&str> {
        self.user_record.as_deref()
    }

    /// Whether the client has proved a password of a Mosquitto password file.
    pub fn is_in_password_file(&self) -> bool {
        self.login.is_some()
    }

    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    /// Makes the authorization service decide, unless the client is a superuser. `may_publish` and
    /// `may_subscribe` then allow nothing, so that no caller can bypass the service.
    #[must_use]
    pub fn asking_service(mut self, cache_ttl_ms: u64) -> Self {
        if !self.is_superuser {
            self.scope.get_or_insert_default().answer_ttl_ms = Some(cache_ttl_ms);
        }
        self
    }

    #[inline]
    pub fn asks_service(&self) -> bool {
        self.answer_ttl_ms().is_some()
    }

    #[inline]
    pub(crate) fn answer_ttl_ms(&self) -> Option<u64> {
        self.scope.as_ref()?.answer_ttl_ms
    }

    /// Combines an answer with the client's own permissions. `Ignore` denies a client that has
    /// none.
    pub fn decide(&self, question: &Question, answer: ServiceAnswer) -> Decision {
        match question.action {
            Action::Publish => {
                self.decide_publish(&question.topic, question.qos, question.retain, answer)
            }
            Action::Subscribe => {
                let filter = SubscriptionFilter {
                    share: question.share.clone(),
                    filter: question.topic.clone(),
                };
                self.decide_subscribe(&filter, question.qos, answer)
            }
        }
    }

    pub(crate) fn decide_publish(
        &self,
        topic: &str,
        qos: QoS,
        retain: bool,
        answer: ServiceAnswer,
    ) -> Decision {
        answer.decide(|| self.has_own_permissions() && self.permits_publish(topic, qos, retain))
    }

    /// A Mosquitto ACL must allow the whole filter, because it is not applied to this client's
    /// deliveries.
    pub(crate) fn decide_subscribe(
        &self,
        filter: &SubscriptionFilter,
        qos: QoS,
        answer: ServiceAnswer,
    ) -> Decision {
        answer.decide(|| self.has_own_permissions() && self.permits_subscribe(filter, qos))
    }

    /// `None` if the stored filter is outside the mount point.
    pub fn question_about_subscription(
        &self,
        stored: &SubscriptionFilter,
        qos: QoS,
    ) -> Option<Question> {
        Some(Question::subscribe(&self.own_filter(stored)?, qos))
    }

    /// Checks a stored subscription. If the service decides, this checks only the mount point.
    pub fn may_keep_subscription(&self, stored: &SubscriptionFilter, qos: QoS) -> bool {
        self.own_filter(stored)
            .is_some_and(|own| self.asks_service() || self.may_subscribe_filtered(&own, qos))
    }

    /// Whether the mount point keeps a full topic from the client, whatever its permissions are.
    pub fn is_hidden(&self, topic: &str) -> bool {
        !self.check_stripped(topic, |_| true)
    }

    /// Whether the client has roles or an ACL that let it read a full topic.
    pub fn own_permissions_allow_topic(&self, topic: &str) -> bool {
        self.has_own_permissions() && self.check_stripped(topic, |own| self.permits_receive(own))
    }

    /// Applies `check` to a full topic as the client sees it. A hidden topic fails.
    pub(super) fn check_stripped(&self, topic: &str, check: impl FnOnce(&str) -> bool) -> bool {
        match self.mount_point() {
            Some(mount_point) => mount_point
                .strip_topic(topic)
                .is_some_and(|own| check(&own)),
            None => check(topic),
        }
    }

    fn own_filter(&self, stored: &SubscriptionFilter) -> Option<SubscriptionFilter> {
        self.mount_point().map_or_else(
            || Some(stored.clone()),
            |mount_point| mount_point.strip_filter(stored),
        )
    }
}
