//! The decision of another system about a login, and the permissions that it gives.

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_config::attributes::{AttributeNames, Attributes};
use troupemq_config::rbac::Role;
use troupemq_session::auth::{FileRbac, Principal, Refusal, Request, Verdict};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Decision {
    Allow(Arc<Grant>),
    Deny,
    /// The other authenticators decide.
    Ignore,
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Grant {
    /// Replaces the name that the client gave.
    pub user_name: Option<ByteString>,
    pub is_superuser: bool,
    pub permissions: Option<Arc<Role>>,
    pub role_names: Option<Vec<String>>,
    pub expires_at_ms: Option<u64>,
    pub attributes: Attributes,
    pub attribute_names: AttributeNames,
}

impl Grant {
    pub(crate) fn has_expired(&self, wall_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= wall_ms)
    }

    pub(crate) fn names_no_permissions(&self) -> bool {
        !self.is_superuser && self.permissions.is_none() && self.role_names.is_none()
    }

    pub(crate) fn verdict(
        &self,
        request: &Request,
        is_unrestricted_by_default: bool,
        rbac: Option<&FileRbac>,
    ) -> Verdict {
        if self.has_expired(request.wall_ms) {
            return Verdict::Refuse(Refusal::CREDENTIALS);
        }
        let is_unrestricted =
            self.is_superuser || (is_unrestricted_by_default && self.names_no_permissions());
        let named = self
            .role_names
            .iter()
            .flatten()
            .filter_map(|name| rbac?.role(name));
        let roles =
            (!is_unrestricted).then(|| self.permissions.iter().cloned().chain(named).collect());
        let user_name = self.user_name.clone().or_else(|| request.user_name.clone());
        let principal =
            Principal::new(user_name, request.client_id.clone(), roles).until(self.expires_at_ms);
        let principal = principal
            .with_superuser(self.is_superuser)
            .with_attributes(self.attributes.clone())
            .with_attribute_names(self.attribute_names.clone());
        Verdict::Accept {
            principal: Arc::new(principal),
            data: None,
        }
    }
}
