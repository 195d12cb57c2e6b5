//! Builds a node's authenticators from the configuration.

use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;

use super::BrokerError;
use super::mosquitto::Policies;
use crate::actor::auth::authorizer::RemoteAuthorizer;
use crate::actor::auth::built_in::{AccessReplica, BuiltInSettings};
use crate::actor::auth::credentials_reload::CredentialsReloader;
use crate::actor::auth::jwt_reload::JwtKeyReloader;
use crate::actor::auth::remote::RemoteAuthenticator;
use crate::actor::auth::{AuthService, decoy_key};
use crate::auth::built_in::{BuiltInAuthenticator, BuiltInUsers};
use crate::auth::certificate::ClientCertificate;
use crate::auth::{Authenticator, Chain, FileRbac, Jwt, Request};
use crate::config::rbac::FileRbacSettings;
use crate::config::{Config, Settings};
use crate::connectors::http_auth::{
    HttpAuthSettings, HttpAuthenticator, HttpAuthorizer, JwksFetcher, JwksSettings,
};
use crate::connectors::postgresql::{self, PostgresAuthSettings};
use crate::service::{ServiceContext, StartError};
use crate::telemetry::{EventLog, Metrics};

/// The authentication service and its reloaders. All are `None` if authentication is off.
#[derive(Default)]
pub(super) struct Authentication {
    pub(super) service: Option<Arc<AuthService>>,
    pub(super) watch: Option<CredentialsReloader>,
    pub(super) keys: Option<JwtKeyReloader>,
    pub(super) remotes: Remotes,
}

/// The authenticators and the authorizer that depend on another server.
#[derive(Default)]
pub(super) struct Remotes {
    jwks: Option<JwksFetcher>,
    postgresql: Option<postgresql::LoginService>,
    http: Option<HttpAuthenticator>,
    authorizer: Option<HttpAuthorizer>,
}

impl Remotes {
    fn new(
        config: &Config,
        jwt: Option<&Jwt>,
        rbac: Option<&FileRbac>,
        has_policies: bool,
    ) -> Result<Self, StartError> {
        let jwks = config
            .section::<JwksSettings>()
            .zip(jwt)
            .map(|(settings, jwt)| JwksFetcher::new(settings, jwt.clone()));
        let has_certificates = config
            .loaded
            .settings
            .security
            .authentication
            .client_certificate
            .is_some();
        let jwt = jwt.cloned();
        let users = rbac.cloned();
        // These clients can connect while the service is down.
        let is_local = move |request: &Request| {
            let is_listed = |users: &FileRbac| {
                request
                    .user_name
                    .as_ref()
                    .is_some_and(|name| users.roles_of(name).is_some())
            };
            let built_in = users
                .as_ref()
                .and_then(FileRbac::built_in)
                .zip(request.user_name.as_ref());
            jwt.as_ref().is_some_and(|jwt| jwt.has_token(request))
                || built_in.is_some_and(|(users, name)| users.user(name).is_some())
                || (has_certificates && request.certificate.is_some() && request.password.is_none())
                || users.as_ref().is_some_and(|users| {
                    users.covers_listener(&request.listener) && is_listed(users)
                })
        };
        let has_successor =
            has_policies || config.section().is_some_and(HttpAuthSettings::is_enabled);
        let postgresql = config
            .section()
            .map(|settings| postgresql::authenticator(settings, has_successor, is_local.clone()));
        let http = config
            .section()
            .map(|settings| HttpAuthenticator::new(settings, rbac.cloned(), is_local));
        Ok(Self {
            jwks: jwks.transpose()?.flatten(),
            postgresql: postgresql.transpose()?.flatten(),
            http: http.transpose()?.flatten(),
            authorizer: config
                .section()
                .map(HttpAuthorizer::new)
                .transpose()?
                .flatten(),
        })
    }

    fn in_order(&self) -> Vec<Arc<dyn RemoteAuthenticator>> {
        let jwks = self
            .jwks
            .clone()
            .map(|jwks| Arc::new(jwks) as Arc<dyn RemoteAuthenticator>);
        let postgresql = self
            .postgresql
            .as_ref()
            .map(|(authenticator, _)| Arc::clone(authenticator));
        jwks.into_iter()
            .chain(postgresql)
            .chain(
                self.http
                    .clone()
                    .map(|http| Arc::new(http) as Arc<dyn RemoteAuthenticator>),
            )
            .collect()
    }

    pub(super) fn authorizer(&self) -> Option<Arc<dyn RemoteAuthorizer>> {
        self.authorizer
            .clone()
            .map(|authorizer| Arc::new(authorizer) as Arc<dyn RemoteAuthorizer>)
    }

    /// Must run before any listener opens.
    pub(super) fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        self.jwks.iter().for_each(|jwks| jwks.start(context));
        self.postgresql
            .iter()
            .try_for_each(|(_, start)| start(context))?;
        self.authorizer
            .iter()
            .try_for_each(|authorizer| authorizer.start(context))?;
        self.http.iter().try_for_each(|http| http.start(context))
    }
}

/// Loads the credentials and builds the service that authenticates clients.
pub(super) fn build(
    config: &Config,
    data: &Path,
    metrics: &Arc<Metrics>,
    events: &EventLog,
    hash_threads: usize,
) -> Result<Authentication, BrokerError> {
    let all = &config.loaded.settings;
    let settings = &all.security.authentication;
    let policies = Policies::load(&all.mosquitto_access);
    let iterations = config.section().and_then(BuiltInSettings::iterations);
    let has_remote = config.section().is_some_and(HttpAuthSettings::is_enabled)
        || config
            .section()
            .is_some_and(PostgresAuthSettings::is_enabled);
    let remotes = |jwt: Option<&Jwt>, rbac: Option<&FileRbac>| {
        Remotes::new(config, jwt, rbac, !policies.is_empty())
    };
    if settings.is_off() && policies.is_empty() && !has_remote && iterations.is_none() {
        return Ok(Authentication {
            remotes: remotes(None, None)?,
            ..Authentication::default()
        });
    }
    let decoy_key = || {
        if all.cluster.enabled {
            decoy_key::of_cluster(&all.cluster.secret)
        } else {
            decoy_key::of_single_node(data)
        }
    };
    let watch = settings
        .file_rbac
        .clone()
        .map(|rbac| CredentialsReloader::start(rbac, &decoy_key()));
    let files = watch.as_ref().map(|watch| watch.rbac().clone());
    // Without files, it still is where the other authenticators look up users and roles.
    let rbac = files.clone().or_else(|| {
        iterations.map(|_| FileRbac::new(FileRbacSettings::detached(), None, &decoy_key()))
    });
    let replica = iterations.map(|_| Arc::new(AccessReplica::default()));
    let keys = settings
        .jwt
        .clone()
        .map(|jwt| JwtKeyReloader::start(jwt, rbac.clone()));
    if let Some(keys) = &keys {
        keys.jwt()
            .set_attribute_claims(config.attribute_names().to_vec());
    }
    let built_in = iterations.zip(replica.as_ref());
    let jwt = keys.as_ref().map(JwtKeyReloader::jwt);
    let chain = build_chain(all, jwt, built_in, rbac.as_ref(), files, &policies);
    let remotes = remotes(jwt, rbac.as_ref())?;
    let has_others =
        keys.is_some() || settings.client_certificate.is_some() || has_remote || replica.is_some();
    // On these listeners, an ACL file alone cannot say whether an offline session may receive a
    // stored topic.
    let acls = policies.session_acls(&all.listeners, |name| {
        has_others
            || remotes.authorizer.is_some()
            || rbac.as_ref().is_some_and(|rbac| rbac.covers_listener(name))
            || all
                .listeners
                .iter()
                .any(|it| it.name == name && it.mount_point.is_some())
    });
    let service = AuthService::with_threads(chain, Arc::clone(metrics), hash_threads)
        .map_err(BrokerError::Threads)?
        .with_events(events.clone())
        .with_rbac(rbac);
    let service = service
        .with_remotes(remotes.in_order())
        .with_access_replica(replica)
        .with_tokens(keys.is_some());
    let service = Arc::new(
        service
            .with_session_acls(acls)
            .with_policies(policies.all())
            .with_password_files(policies.has_password_files()),
    );
    policies
        .watch(Arc::downgrade(&service))
        .map_err(BrokerError::Threads)?;
    let watch = watch.map(|watch| watch.notifying(Arc::clone(&service)));
    Ok(Authentication {
        service: Some(service),
        watch,
        keys: keys.map(|keys| keys.with_key_url(remotes.jwks.is_some())),
        remotes,
    })
}

/// Builds the chain in the order JWT, client certificate, built-in users, File RBAC, Mosquitto's
/// files. A token comes first because a client that presents one intends to use it. PostgreSQL and
/// then an HTTP service decide on the clients that none of them knows.
fn build_chain(
    all: &Settings,
    jwt: Option<&Jwt>,
    built_in: Option<(NonZeroU32, &Arc<AccessReplica>)>,
    rbac: Option<&FileRbac>,
    files: Option<FileRbac>,
    policies: &Policies,
) -> Chain {
    let security = &all.security;
    let settings = &security.authentication;
    let mut links: Vec<Box<dyn Authenticator>> = Vec::new();
    if let Some(jwt) = jwt {
        links.push(Box::new(jwt.clone()));
    }
    if let Some(name) = settings.client_certificate {
        links.push(Box::new(ClientCertificate::new(
            name,
            rbac.cloned(),
            settings.certificate_allows_all,
        )));
    }
    if let (Some((iterations, replica)), Some(rbac)) = (built_in, rbac) {
        let is_password_optional = jwt.is_some() || settings.client_certificate.is_some();
        let users = BuiltInUsers::new(
            Arc::<AccessReplica>::clone(replica),
            iterations,
            is_password_optional,
        );
        let users = Arc::new(users);
        rbac.add_built_in(Arc::clone(&users));
        let of_files = rbac.clone();
        let has_policy = policies.cover();
        let has_successor =
            move |listener: &str| of_files.covers_listener(listener) || has_policy(listener);
        links.push(Box::new(BuiltInAuthenticator::new(
            users,
            rbac.clone(),
            has_successor,
            security.allow_anonymous,
        )));
    }
    if let Some(files) = files {
        links.push(Box::new(files));
    }
    links.extend(policies.authenticators());
    if let (None, Some(jwt)) = (rbac, jwt) {
        links.push(Box::new(jwt.fallback()));
    }
    Chain::new(links, security.allow_anonymous)
}
