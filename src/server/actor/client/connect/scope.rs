//! Gives an accepted login its mount point, and leaves its permissions to the authorization
//! service.

use std::sync::Arc;

use bytestring::ByteString;

use crate::actor::auth::authorizer::Subject;
use crate::actor::auth::explain::MOUNT_POINT_FULL;
use crate::actor::auth::refusals::Refused;
use crate::actor::auth::state::tenant_connects::TenantConnect;
use crate::actor::client::Client;
use crate::actor::findings::RefusalCause;
use crate::auth::{Principal, Verdict};
use crate::mqtt::ReasonCode;
use crate::session::Registration;
use crate::telemetry::native_metrics::LoginFailure;

use super::{Who, address_text};

impl Client {
    /// Completes the principal of an acceptance, or turns the verdict into a refusal.
    /// `claimed_name` is the user name in CONNECT, which counts only on a node without
    /// authenticators.
    pub(super) fn scope(
        &mut self,
        verdict: &mut Verdict,
        client_id: &ByteString,
        claimed_name: Option<&ByteString>,
    ) {
        let Verdict::Accept { principal, .. } = verdict else {
            return;
        };
        let node = Arc::clone(self.local.node());
        let user_name: Option<Arc<str>> = principal
            .user_name()
            .or(claimed_name)
            .map(|name| Arc::from(&**name));
        let address = self.accepted.peer_ip.map(address_text::of_client);
        let options = node.topic_access.mounted(&self.accepted.listener.name);
        let mount_point = match node.topic_access.resolve(
            options.and_then(|it| it.mount_point.as_ref()),
            user_name.as_deref(),
            principal,
        ) {
            Ok(resolved) => resolved
                .map(|it| it.sharing_client_ids(options.is_some_and(|it| it.shares_client_ids))),
            Err(refusal) => {
                self.record_refusal(
                    Who::user(client_id, user_name.as_deref()),
                    Refused::of(refusal).counted_as(LoginFailure::of(refusal.code)),
                );
                *verdict = Verdict::Refuse(refusal);
                return;
            }
        };
        *principal = Arc::new(node.scoped(Principal::clone(principal), mount_point));
        if self.identity.is_none() && self.refuse_if_banned(&principal.session_key(client_id)) {
            return;
        }
        if self.may_become(principal) {
            self.set_subject(principal.asks_service().then(|| {
                Subject {
                    client_id: principal.imposed_client_id().unwrap_or(client_id).clone(),
                    user_name,
                    address,
                    listener: Arc::clone(&self.accepted.listener.name),
                    common_name: self
                        .verified_certificate()
                        .and_then(|certificate| certificate.common_name.clone()),
                    attributes: principal.attributes().clone(),
                    mount_point: principal.mount_point().map(|it| it.prefix().into()),
                }
            }));
        }
    }

    /// The machine ends a connection that authenticates again as another user, or with another
    /// prefix.
    pub(super) fn may_become(&self, principal: &Principal) -> bool {
        self.identity.is_none()
            || (principal.user_name() == self.principal.user_name()
                && principal.mount_point() == self.principal.mount_point())
    }

    pub(super) fn listener_has_mount_point(&self) -> bool {
        self.local
            .node()
            .topic_access
            .mounted(&self.accepted.listener.name)
            .is_some()
    }

    /// Checks that the cluster can take a client with its prefix, or without one. Keep the result
    /// until the CONNECT has its outcome.
    pub(super) fn admit_tenant(
        &self,
        registration: &Registration,
    ) -> Result<Option<Box<TenantConnect>>, (ReasonCode, Refused<'static>)> {
        let (node, Some(mount_point)) = (self.local.node(), self.principal.mount_point()) else {
            let claimed_name = registration.username.as_deref();
            self.local
                .node()
                .check_peer_mount_points(&self.principal, claimed_name)
                .map_err(|refusal| (refusal.code, Refused::of(refusal)))?;
            return Ok(None);
        };
        let max = node
            .topic_access
            .mounted(&self.accepted.listener.name)
            .and_then(|it| it.connections_per_mount_point_max);
        let full = Refused::new(RefusalCause::MountPointFull, MOUNT_POINT_FULL);
        max.map(|max| {
            TenantConnect::admit(node, mount_point.prefix(), &registration.client_id, max)
                .map(Box::new)
                .ok_or((ReasonCode::QuotaExceeded, full))
        })
        .transpose()
    }
}
