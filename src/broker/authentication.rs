//! Builds a node's authenticators from the configuration.

use std::path::Path;
use std::sync::Arc;

use crate::actor::auth::credentials_reload::CredentialsReloader;
use crate::actor::auth::jwt_reload::JwtKeyReloader;
use crate::actor::auth::{AuthService, decoy_key};
use crate::auth::certificate::ClientCertificate;
use crate::auth::{Authenticator, Chain};
use crate::config::Settings;
use crate::telemetry::{EventLog, Metrics};

/// The authentication service and its reloaders. All are `None` if authentication is off.
#[derive(Default)]
pub(super) struct Authentication {
    pub(super) gate: Option<Arc<AuthService>>,
    pub(super) watch: Option<CredentialsReloader>,
    pub(super) keys: Option<JwtKeyReloader>,
}

/// Builds the chain in the order JWT, client certificate, File RBAC. A token comes first because a
/// client that presents one intends to use it.
pub(super) fn build(all: &Settings, data: &Path, metrics: &Arc<Metrics>, events: &EventLog) -> std::io::Result<Authentication> {
    let security = &all.security;
    let settings = &security.authentication;
    if settings.is_off() {
        return Ok(Authentication::default());
    }
    let decoy_key =
        || if all.cluster.enabled { decoy_key::of_cluster(&all.cluster.secret) } else { decoy_key::of_single_node(data) };
    let watch = settings.file_rbac.clone().map(|rbac| CredentialsReloader::start(rbac, &decoy_key()));
    let rbac = watch.as_ref().map(|watch| watch.rbac().clone());
    let keys = settings.jwt.clone().map(|jwt| JwtKeyReloader::start(jwt, rbac.clone()));
    let mut links: Vec<Box<dyn Authenticator>> = Vec::new();
    if let Some(keys) = &keys {
        links.push(Box::new(keys.jwt().clone()));
    }
    if let Some(name) = settings.client_certificate {
        links.push(Box::new(ClientCertificate::new(name, rbac.clone())));
    }
    if let Some(rbac) = &rbac {
        links.push(Box::new(rbac.clone()));
    } else if let Some(keys) = &keys {
        links.push(Box::new(keys.jwt().fallback()));
    }
    let chain = Chain::new(links, security.allow_anonymous);
    let gate = Arc::new(AuthService::new(chain, Arc::clone(metrics))?.with_events(events.clone()).with_rbac(rbac));
    let watch = watch.map(|watch| watch.notifying(Arc::clone(&gate)));
    Ok(Authentication { gate: Some(gate), watch, keys })
}
