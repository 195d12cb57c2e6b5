//! The part of `ServerContext` that says which topics a client reaches: mount points, the
//! authorization service, and the settings of shared subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::actor::auth::authorizer::{Authorizer, RemoteAuthorizer};
use crate::actor::auth::explain::{
    NO_MOUNT_POINT, NO_MOUNT_POINT_ON_NODE, PREFIX_REQUIRED, PREFIX_REQUIRED_BY_PEER,
};
use crate::actor::context::ServerContext;
use crate::actor::findings::RefusalCause;
use crate::auth::{Principal, Refusal};
use crate::config::Config;
use crate::config::client_template::attribute_names;
use crate::config::mount_point::{COMPARED_AS, LIST_COMPARED_AS, MountPoint as Template};
use crate::config::settings::{
    ListenerSettings, OnDeniedPublish, SharedStrategy, SharedSubscriptionSettings,
};
use crate::mqtt::ReasonCode;
use crate::session::mount::MountPoint;

#[derive(Default)]
pub(crate) struct TopicAccess {
    /// The listeners that have a mount point.
    mounted: Vec<ListenerSettings>,
    /// The attributes that the mount points of this node use, including that of SSE.
    tenant_attributes: Vec<String>,
    /// `None` if any client may have no prefix.
    users_without_prefix: Option<BTreeSet<String>>,
    /// It stays set, so that a node that joins later delays no login.
    has_peer_settings: AtomicBool,
    authorizer: Option<Arc<Authorizer>>,
    shared: SharedSubscriptionSettings,
    pub(crate) refuses_denied_publishes: bool,
}

impl TopicAccess {
    /// The settings of a listener, if it has a mount point.
    pub(crate) fn mounted(&self, listener: &str) -> Option<&ListenerSettings> {
        self.mounted.iter().find(|it| it.name == listener)
    }

    /// Whether the authenticators alone decide which topics a client reaches.
    pub(crate) fn is_plain(&self) -> bool {
        self.mounted.is_empty()
            && self.authorizer.is_none()
            && self.tenant_attributes.is_empty()
            && self.users_without_prefix.is_none()
    }

    /// Fills in a `<mount-point>` for an accepted login, or checks that it may have no prefix.
    pub(crate) fn resolve(
        &self,
        template: Option<&Template>,
        user_name: Option<&str>,
        of: &Principal,
    ) -> Result<Option<MountPoint>, Refusal> {
        let code = ReasonCode::NotAuthorized;
        let refusal = |cause, reason| Refusal {
            cause,
            code,
            reason,
        };
        let invalid = |reason| refusal(RefusalCause::InvalidMountPoint, reason);
        let listed = self.users_without_prefix.as_ref();
        if let Some(template) = template
            && let Some(prefix) = template
                .prefix(user_name, of.attributes())
                .map_err(invalid)?
        {
            if listed.is_some() && template.has_nested_name(of.attributes()) {
                return Err(invalid(
                    "a tenant's name in a mount point must not contain /",
                ));
            }
            return MountPoint::new(&prefix)
                .map(Some)
                .ok_or(invalid("the mount point is not valid"));
        }
        if self
            .tenant_attributes
            .iter()
            .any(|name| of.has_attribute(name))
        {
            Err(refusal(RefusalCause::NoMountPoint, NO_MOUNT_POINT))
        } else if listed.is_some_and(|users| user_name.is_none_or(|name| !users.contains(name))) {
            Err(refusal(RefusalCause::PrefixRequired, PREFIX_REQUIRED))
        } else {
            Ok(None)
        }
    }
}

/// Whether a peer's `<users-without-prefix>`, as nodes compare it, lets a user have no prefix.
///
/// The text cannot tell a few names from two names or from an empty list. Such a name counts only
/// if this node's own list has it too.
fn peer_list_allows(list: &str, user_name: Option<&str>, is_listed_here: bool) -> bool {
    list == "absent"
        || user_name.is_some_and(|name| {
            let is_ambiguous = name == "none" || name.contains(", ");
            (is_listed_here || !is_ambiguous)
                && list.match_indices(name).any(|(at, _)| {
                    let (before, after) = (&list[..at], &list[at + name.len()..]);
                    (before.is_empty() || before.ends_with(", "))
                        && (after.is_empty() || after.starts_with(", "))
                })
        })
}

impl ServerContext {
    /// Whether `check_peer_mount_points` cannot decide yet. The settings of the peers may arrive
    /// shortly after the node is ready.
    pub(crate) fn awaits_peer_mount_points(&self, principal: &Principal) -> bool {
        let known = &self.topic_access.has_peer_settings;
        if known.load(Ordering::Acquire) || principal.mount_point().is_some() {
            return false;
        }
        let Some(cluster) = self.cluster() else {
            return false;
        };
        let is_known = cluster.has_peer_settings();
        known.fetch_or(is_known, Ordering::Release);
        !is_known
    }

    /// Refuses a client without a prefix that needs one on another node. The code makes it try
    /// again, because that node may serve it. `claimed_name` counts only without authenticators.
    pub(crate) fn check_peer_mount_points(
        &self,
        principal: &Principal,
        claimed_name: Option<&str>,
    ) -> Result<(), Refusal> {
        let Some(cluster) = self.cluster().filter(|_| principal.mount_point().is_none()) else {
            return Ok(());
        };
        let user_name = principal.user_name().map(|name| &**name);
        let user_name = user_name.or(claimed_name.filter(|_| self.auth_service().is_none()));
        // `resolve` has checked this node's list.
        let is_listed_here = self.topic_access.users_without_prefix.is_some();
        let refuses_user = |list: &str| !peer_list_allows(list, user_name, is_listed_here);
        let names_tenant =
            |templates: &str| attribute_names(templates).any(|name| principal.has_attribute(name));
        let (cause, reason) = if self.awaits_peer_mount_points(principal) {
            (RefusalCause::Unavailable, "the node is starting")
        } else if principal.has_attributes() && cluster.any_peer_setting(&COMPARED_AS, names_tenant)
        {
            (RefusalCause::NoMountPoint, NO_MOUNT_POINT_ON_NODE)
        } else if cluster.any_peer_setting(&[LIST_COMPARED_AS], refuses_user) {
            (RefusalCause::PrefixRequired, PREFIX_REQUIRED_BY_PEER)
        } else {
            return Ok(());
        };
        let code = ReasonCode::ServerUnavailable;
        Err(Refusal {
            cause,
            code,
            reason,
        })
    }
}

impl ServerContext {
    /// Sets the mount points, `<on-denied-publish>` and the settings of shared subscriptions.
    #[must_use]
    pub fn with_client_settings(mut self, config: &Config) -> Self {
        let settings = &config.loaded.settings;
        let mounted = settings
            .listeners
            .iter()
            .filter(|it| it.mount_point.is_some());
        self.topic_access.mounted = mounted.cloned().collect();
        self.topic_access.refuses_denied_publishes =
            settings.security.on_denied_publish == OnDeniedPublish::Refuse;
        self.topic_access.tenant_attributes = settings.topic_access.mount_point_attributes.clone();
        self.topic_access.users_without_prefix = settings.topic_access.users_without_prefix.clone();
        self.topic_access.shared = settings.shared_subscriptions.clone();
        self
    }

    #[must_use]
    pub fn with_authorizer(mut self, remote: Option<Arc<dyn RemoteAuthorizer>>) -> Self {
        self.topic_access.authorizer = remote.map(|remote| Arc::new(Authorizer::new(remote)));
        self
    }

    /// Whether any listener has a mount point.
    #[inline]
    pub fn has_tenants(&self) -> bool {
        !self.topic_access.mounted.is_empty()
    }

    /// The prefix that a listener's mount point gives to an accepted login.
    pub fn prefix_on(&self, listener: &str, principal: &Principal) -> Option<Arc<str>> {
        let template = self.topic_access.mounted(listener)?.mount_point.as_ref()?;
        let user_name = principal.user_name().map(|name| &**name);
        template.prefix(user_name, principal.attributes()).ok()?
    }

    /// The attributes that the mount points of this node use.
    pub fn tenant_attributes(&self) -> &[String] {
        &self.topic_access.tenant_attributes
    }

    pub fn authorizer(&self) -> Option<&Arc<Authorizer>> {
        self.topic_access.authorizer.as_ref()
    }

    pub(crate) fn shared_strategy(&self, share: &str) -> SharedStrategy {
        self.topic_access.shared.strategy_of(share)
    }

    /// Whether `$queue/t` is a shared subscription.
    pub fn has_queue_prefix(&self) -> bool {
        self.topic_access.shared.has_queue_prefix
    }

    /// Adds the prefix of a stored session, and the authorization service, to the permissions of
    /// its user.
    pub fn stored_principal(&self, principal: Principal, prefix: Option<&str>) -> Principal {
        self.scoped(principal, prefix.and_then(MountPoint::new))
    }

    /// Adds a mount point and the authorization service to what an authenticator has granted.
    pub(crate) fn scoped(
        &self,
        principal: Principal,
        mount_point: Option<MountPoint>,
    ) -> Principal {
        let principal = principal
            .with_mount_point(mount_point)
            .beside_tenants(self.has_tenants());
        match self.authorizer() {
            Some(authorizer) => authorizer.apply_to(principal),
            None => principal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_its_cause_as_a_value() {
        let access = TopicAccess {
            users_without_prefix: Some(["ann".to_owned()].into()),
            ..TopicAccess::default()
        };
        let cause = |user| {
            let resolved = access.resolve(None, Some(user), &Principal::anonymous());
            resolved.err().map(|refusal| refusal.cause)
        };
        assert_eq!(
            ["ann", "bob"].map(cause),
            [None, Some(RefusalCause::PrefixRequired)]
        );
    }

    #[test]
    fn a_peers_list_allows_only_its_whole_names() {
        for (list, name, is_allowed) in [
            ("absent", None, true),
            ("absent", Some("ann"), true),
            ("none", Some("none"), false),
            ("ann", None, false),
            ("ann", Some(""), false),
            ("ann, anna, bob", Some("anna"), true),
            ("anna, bob, joann", Some("ann"), false),
            ("ann, bob", Some("bob"), true),
            ("ann, bob", Some("ann, bob"), false),
        ] {
            assert_eq!(peer_list_allows(list, name, false), is_allowed, "{name:?}");
        }
        assert!(peer_list_allows("CN=a, O=b, c", Some("CN=a, O=b"), true));
    }
}
