//! Authentication and topic permissions for callers that are not MQTT connections, such as SSE
//! streams and gRPC calls. They pass the same bans, authenticators and failure limits as MQTT
//! clients.
//!
//! A service keeps one [`Callers`], and calls [`Callers::authenticate`] for each request. A
//! long-lived stream also waits for [`Caller::revoked`].

mod authorization;

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use bytestring::ByteString;
use parking_lot::Mutex;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::actor::auth::authorizer::Subject;
use crate::actor::auth::remote_logins::{HeldLogin, RemoteLogin};
use crate::actor::auth::{AuthService, log_refusal};
use crate::actor::context::ServerContext;
use crate::actor::findings::RefusalCause;
use crate::actor::mailbox::clock;
use crate::auth::principal::Refreshed;
use crate::auth::{CertificateNames, Principal, Refusal, Request, certificate};
use crate::config::mount_point::MountPoint;
use crate::config::tls::names;
use crate::mqtt::codec::has_discouraged;
use crate::mqtt::{QoS, ReasonCode, SubscriptionFilter};
use crate::telemetry::native_metrics::LoginFailure;

use authorization::Authorization;
pub use authorization::Denial;

/// How long accepted credentials are not checked again, so that a series of calls hashes its
/// password once. A reload of the credentials file ends this time.
const REMEMBERED_MS: u64 = 5_000;
/// The most remembered credentials. The cache is emptied when it is full.
const REMEMBERED_MAX: usize = 1_024;
/// The longest name, password or token, as in MQTT.
const FIELD_BYTES_MAX: usize = 65_535;
/// The longest wait before an expiry is compared with the wall clock again, which may step.
const EXPIRY_CHECK_MAX_MS: u64 = 60_000;
/// The wait for the settings of the peers, on a node that has just started.
const START_POLLS_MAX: usize = 40;
const START_POLL_INTERVAL: Duration = Duration::from_millis(50);

const MALFORMED: Refusal = Refusal::credentials(
    ReasonCode::BadUserNameOrPassword,
    "the credentials are malformed",
);
const BANNED: Refusal = Refusal {
    cause: RefusalCause::Banned,
    code: ReasonCode::Banned,
    reason: "the client is banned",
};

/// What a caller presents. It has no `Debug`, because it holds secrets.
#[derive(Clone, Default, Hash)]
pub struct Credentials {
    /// The value of `${{clientid}}` in permissions. It does not take over an MQTT session.
    pub client_id: ByteString,
    pub user_name: Option<ByteString>,
    pub password: Option<Bytes>,
    /// A bearer token. It takes the place of the password, or of the user name if JWTs are
    /// configured to arrive there.
    pub token: Option<ByteString>,
    /// The client's certificate in DER. Set it only if the TLS handshake verified it.
    pub certificate: Option<Bytes>,
    pub address: Option<IpAddr>,
}

impl Credentials {
    /// Takes the value of an `Authorization` header: `Basic` with user and password, `Bearer` with
    /// a token, or a token without a scheme.
    ///
    /// # Errors
    /// The `Basic` credentials are malformed.
    pub fn read_authorization(&mut self, value: &str) -> Result<(), Refusal> {
        let value = value.trim();
        match value.split_once(' ') {
            Some((scheme, encoded)) if scheme.eq_ignore_ascii_case("basic") => {
                let decoded = Bytes::from(STANDARD.decode(encoded.trim()).map_err(|_| MALFORMED)?);
                let colon = decoded
                    .iter()
                    .position(|byte| *byte == b':')
                    .ok_or(MALFORMED)?;
                self.user_name =
                    Some(ByteString::try_from(decoded.slice(..colon)).map_err(|_| MALFORMED)?);
                self.password = Some(decoded.slice(colon + 1..));
            }
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => {
                self.token = Some(token.trim().into())
            }
            _ => self.token = (!value.is_empty()).then(|| value.into()),
        }
        Ok(())
    }

    /// Whether a CONNECT packet could carry these credentials.
    fn is_well_formed(&self) -> bool {
        let is_text = |text: &ByteString| {
            text.len() <= FIELD_BYTES_MAX && !text.contains('\0') && !has_discouraged(text)
        };
        is_text(&self.client_id)
            && self.user_name.iter().chain(&self.token).all(is_text)
            && self
                .password
                .as_ref()
                .is_none_or(|password| password.len() <= FIELD_BYTES_MAX)
    }

    fn into_request(self, service: &AuthService, listener: Arc<str>, wall_ms: u64) -> Request {
        let (user_name, password) = match self.token {
            Some(token) if service.takes_token_as_user_name() => (Some(token), self.password),
            Some(token) => (self.user_name, Some(token.into_bytes())),
            None => (self.user_name, self.password),
        };
        let certificate = self.certificate.as_deref().and_then(certificate_names);
        Request {
            client_id: self.client_id,
            user_name,
            password,
            method: None,
            data: None,
            listener,
            certificate,
            wall_ms,
        }
    }
}

fn certificate_names(der: &[u8]) -> Option<CertificateNames> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let common_name = certificate
        .subject()
        .iter_common_name()
        .next()
        .and_then(|name| name.as_str().ok())
        .map(ByteString::from);
    let extension = certificate.subject_alternative_name().ok().flatten();
    let first =
        extension.and_then(|extension| extension.value.general_names.iter().find_map(names::text));
    Some(CertificateNames {
        common_name,
        subject_alternative_name: first.map(ByteString::from),
    })
}

/// Authenticates the callers of one service.
pub struct Callers {
    node: Arc<ServerContext>,
    listener: Arc<str>,
    mount_point: Option<MountPoint>,
    /// Two keyed hashes identify credentials, so that the cache holds no password.
    keys: [RandomState; 2],
    accepted: Mutex<AHashMap<[u64; 2], Remembered>>,
}

struct Remembered {
    principal: Arc<Principal>,
    remote: Option<Arc<RemoteLogin>>,
    reloads: u64,
    until_mono_ms: u64,
}

impl Callers {
    /// `listener` is the service's name in File RBAC's `listener-names`, such as `sse` or `grpc`.
    pub fn new(node: Arc<ServerContext>, listener: &str) -> Self {
        Self {
            node,
            listener: listener.into(),
            mount_point: None,
            keys: Default::default(),
            accepted: Mutex::default(),
        }
    }

    /// Gives each caller a prefix. The service must add it to topics and remove it.
    #[must_use]
    pub fn with_mount_point(self, mount_point: Option<MountPoint>) -> Self {
        Self {
            mount_point,
            ..self
        }
    }

    /// Authenticates a caller. A node without authenticators accepts everyone. Refusals are logged,
    /// counted and delayed here. The future is `Send` and runs on any tokio runtime.
    ///
    /// # Errors
    /// The refusal that an MQTT client would get. The codes `ServerBusy`, `ServerUnavailable` and
    /// `ConnectionRateExceeded` mean "try again later"; the others mean "not authenticated".
    pub async fn authenticate(&self, credentials: Credentials) -> Result<Caller, Refusal> {
        let ip = credentials.address.map(|ip| ip.to_canonical().to_string());
        // A ban names a session key, which is not known before the login if there is a mount point.
        self.check_ban(
            if self.mount_point.is_some() {
                ""
            } else {
                &credentials.client_id
            },
            ip.as_deref(),
        )?;
        let (caller, remote) = self.log_in(credentials.clone()).await?;
        let mut caller = if self.mount_point.is_none() && self.node.topic_access.is_plain() {
            caller
        } else {
            self.scope(caller, &credentials, ip.as_deref())?
        };
        for _ in 0..START_POLLS_MAX {
            if !self.node.awaits_peer_mount_points(&caller.principal) {
                break;
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
        let user_name = caller.user_name().map(|name| &**name);
        self.node
            .check_peer_mount_points(&caller.principal, credentials.user_name.as_deref())
            .inspect_err(|refusal| {
                self.record_refusal(refusal, &credentials, user_name, ip.as_deref())
            })?;
        let remote = caller.service.as_ref().zip(remote);
        caller.admission = Some(Arc::new(Admission {
            login: remote
                .map(|(service, login)| service.hold(login, Arc::clone(&caller.principal), None)),
            node: Arc::clone(&self.node),
            key: caller.principal.session_key(&credentials.client_id),
            ip,
        }));
        Ok(caller)
    }

    fn record_refusal(
        &self,
        refusal: &Refusal,
        credentials: &Credentials,
        user_name: Option<&str>,
        ip: Option<&str>,
    ) {
        self.node
            .metrics
            .own
            .login_failed(LoginFailure::of(refusal.code));
        log_refusal(ip, &credentials.client_id, user_name, refusal.reason);
    }

    fn check_ban(&self, key: &str, ip: Option<&str>) -> Result<(), Refusal> {
        if self.node.guard.ban_reason(key, ip).is_some() {
            self.node.metrics.own.login_failed(LoginFailure::Banned);
            return Err(BANNED);
        }
        Ok(())
    }

    /// Adds the mount point and the authorization service. A claimed user name counts only without
    /// authenticators.
    fn scope(
        &self,
        caller: Caller,
        credentials: &Credentials,
        ip: Option<&str>,
    ) -> Result<Caller, Refusal> {
        let claimed_name = credentials
            .user_name
            .as_ref()
            .filter(|_| caller.service.is_none());
        let user_name = caller.user_name().or(claimed_name).map(|name| &**name);
        let mount_point = self
            .node
            .topic_access
            .resolve(self.mount_point.as_ref(), user_name, &caller.principal)
            .inspect_err(|refusal| self.record_refusal(refusal, credentials, user_name, ip))?;
        let principal = Principal::clone(&caller.principal).with_mount_point(mount_point);
        self.check_ban(&principal.session_key(&credentials.client_id), ip)?;
        let subject = || Subject {
            client_id: principal
                .imposed_client_id()
                .unwrap_or(&credentials.client_id)
                .clone(),
            user_name: user_name.map(Arc::from),
            address: ip.map(Arc::from),
            listener: Arc::clone(&self.listener),
            common_name: credentials
                .certificate
                .as_deref()
                .and_then(certificate_names)
                .and_then(|names| names.common_name),
            attributes: principal.attributes().clone(),
            mount_point: principal.mount_point().map(|it| it.prefix().into()),
        };
        let authorization = self
            .node
            .authorizer()
            .filter(|_| !principal.is_superuser())
            .map(|it| Authorization::new(it, subject()));
        Ok(Caller {
            principal: Arc::new(principal),
            service: caller.service,
            authorization,
            admission: None,
        })
    }

    async fn log_in(
        &self,
        credentials: Credentials,
    ) -> Result<(Caller, Option<Arc<RemoteLogin>>), Refusal> {
        let address = credentials.address;
        let Some(service) = self.node.auth_service() else {
            return Ok((Caller::unrestricted(), None));
        };
        if !credentials.is_well_formed() {
            self.node
                .metrics
                .own
                .login_failed(LoginFailure::of(MALFORMED.code));
            return Err(MALFORMED);
        }
        let key = self.keys.each_ref().map(|key| key.hash_one(&credentials));
        let now = clock::now();
        let reloads = *service.reloads().borrow();
        // A stale node may have missed a revocation.
        let is_stale = service.built_in().is_some() && self.node.is_stale();
        let is_current = |known: &&Remembered| {
            known.reloads == reloads
                && !is_stale
                && known
                    .remote
                    .as_ref()
                    .is_none_or(|login| service.is_current(login))
                && now.mono_ms < known.until_mono_ms
                && !has_expired(&known.principal, now.wall_ms)
        };
        let known = self
            .accepted
            .lock()
            .get(&key)
            .filter(is_current)
            .map(|known| (Arc::clone(&known.principal), known.remote.clone()));
        let (principal, remote) = match known {
            Some(known) => known,
            None => {
                let certificate = credentials.certificate.as_deref().map(certificate::digests);
                let request =
                    credentials.into_request(service, Arc::clone(&self.listener), now.wall_ms);
                let (principal, remote) = service.verify(request, address, certificate).await?;
                let until_mono_ms = now.mono_ms + REMEMBERED_MS;
                self.remember(
                    key,
                    Remembered {
                        principal: Arc::clone(&principal),
                        remote: remote.clone(),
                        reloads,
                        until_mono_ms,
                    },
                );
                (principal, remote)
            }
        };
        let caller = Caller {
            principal,
            service: Some(Arc::clone(service)),
            authorization: None,
            admission: None,
        };
        Ok((caller, remote))
    }

    fn remember(&self, key: [u64; 2], entry: Remembered) {
        let mut accepted = self.accepted.lock();
        if accepted.len() >= REMEMBERED_MAX {
            accepted.clear();
        }
        accepted.insert(key, entry);
    }
}

fn has_expired(principal: &Principal, wall_ms: u64) -> bool {
    principal
        .expires_at_ms()
        .is_some_and(|at_ms| at_ms <= wall_ms)
}

/// Why a caller has lost its access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Revocation {
    #[error("the credentials have expired")]
    Expired,
    #[error("the user was removed, or its credentials were revoked")]
    UserRemoved,
    #[error("the permission was withdrawn")]
    Forbidden,
}

/// An authenticated caller. Its permissions follow the credentials file and end with its token.
#[derive(Clone)]
pub struct Caller {
    /// The principal at the time of authentication.
    principal: Arc<Principal>,
    service: Option<Arc<AuthService>>,
    /// Set if the authorization service decides about the caller.
    authorization: Option<Authorization>,
    admission: Option<Arc<Admission>>,
}

/// What a withdrawal or a ban can end.
struct Admission {
    login: Option<HeldLogin>,
    node: Arc<ServerContext>,
    key: ByteString,
    ip: Option<String>,
}

impl Admission {
    fn has_ended(&self) -> bool {
        self.login.as_ref().is_some_and(HeldLogin::is_withdrawn)
            || self
                .node
                .is_banned_by_operator(&self.key, self.ip.as_deref())
    }
}

impl Caller {
    /// A caller that may do everything, as on a node without authenticators.
    pub(crate) fn unrestricted() -> Self {
        Self {
            principal: Arc::default(),
            service: None,
            admission: None,
            authorization: None,
        }
    }

    /// The authenticated user name, if any.
    pub(crate) fn user_name(&self) -> Option<&ByteString> {
        self.principal.user_name()
    }

    /// Whether the caller was accepted without credentials.
    pub fn is_anonymous(&self) -> bool {
        self.principal.is_anonymous()
    }

    /// The prefix of the caller's topics.
    pub fn mount_point(&self) -> Option<&str> {
        self.principal.mount_point().map(|it| it.prefix())
    }

    /// The caller's current permissions. They allow no publish and no subscription if an
    /// authorization service must be asked.
    ///
    /// # Errors
    /// The credentials have expired, or the user was removed.
    pub fn principal(&self) -> Result<Arc<Principal>, Revocation> {
        let own = self.own_principal()?;
        Ok(match &self.authorization {
            Some(authorization) => {
                Arc::new(authorization.authorizer.apply_to(Arc::unwrap_or_clone(own)))
            }
            None => own,
        })
    }

    /// The permissions that the authenticators give the caller now.
    fn own_principal(&self) -> Result<Arc<Principal>, Revocation> {
        if self.principal.expires_at_ms().is_some()
            && has_expired(&self.principal, clock::wall_ms())
        {
            return Err(Revocation::Expired);
        }
        if self.admission.as_ref().is_some_and(|it| it.has_ended()) {
            return Err(Revocation::UserRemoved);
        }
        match self
            .service
            .as_ref()
            .map_or(Refreshed::Unchanged, |service| {
                service.refresh(&self.principal)
            }) {
            Refreshed::Unchanged => Ok(Arc::clone(&self.principal)),
            Refreshed::Changed(principal) => Ok(Arc::new(principal)),
            Refreshed::UserRemoved => Err(Revocation::UserRemoved),
        }
    }

    /// Whether the caller may now subscribe to every topic that the filter matches.
    pub(crate) fn may_subscribe(&self, filter: &SubscriptionFilter, qos: QoS) -> bool {
        self.principal()
            .is_ok_and(|principal| principal.may_subscribe(filter, qos))
    }

    /// Waits until the credentials expire, the user is removed, or `is_permitted` is false for the
    /// current permissions. It is cancel safe.
    pub async fn revoked(&self, is_permitted: impl Fn(&Principal) -> bool) -> Revocation {
        let Some(service) = &self.service else {
            return std::future::pending().await;
        };
        let mut reloads = service.reloads();
        loop {
            match self.principal() {
                Ok(principal) if is_permitted(&principal) => {}
                Ok(_) => return Revocation::Forbidden,
                Err(revocation) => return revocation,
            }
            // `service` owns the sender, so `changed` cannot fail.
            match self.principal.expires_at_ms() {
                Some(at_ms) => {
                    let wait = Duration::from_millis(
                        at_ms
                            .saturating_sub(clock::wall_ms())
                            .min(EXPIRY_CHECK_MAX_MS),
                    );
                    _ = tokio::time::timeout(wait, reloads.changed()).await;
                }
                None => _ = reloads.changed().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(
        value: &str,
    ) -> Result<(Option<ByteString>, Option<Bytes>, Option<ByteString>), Refusal> {
        let mut credentials = Credentials::default();
        credentials.read_authorization(value)?;
        Ok((
            credentials.user_name,
            credentials.password,
            credentials.token,
        ))
    }

    #[test]
    fn an_authorization_header_gives_a_password_or_a_token() {
        let basic = format!("basic {}", STANDARD.encode("ann:a:b"));
        assert_eq!(
            read(&basic),
            Ok((Some("ann".into()), Some("a:b".into()), None))
        );
        assert_eq!(
            read("Bearer  a.b.c "),
            Ok((None, None, Some("a.b.c".into())))
        );
        assert_eq!(read("a.b.c"), Ok((None, None, Some("a.b.c".into()))));
        assert_eq!(read(""), Ok((None, None, None)));
        assert_eq!(read("Basic !"), Err(MALFORMED));
        assert_eq!(
            read(&format!("Basic {}", STANDARD.encode("ann"))),
            Err(MALFORMED)
        );
    }

    #[test]
    fn names_that_mqtt_forbids_are_malformed() {
        let named = |name: &str| {
            Credentials {
                user_name: Some(name.into()),
                ..Credentials::default()
            }
            .is_well_formed()
        };
        assert!(named("ann"));
        assert!(!named("a\0b") && !named("a\nb") && !named(&"a".repeat(FIELD_BYTES_MAX + 1)));
    }
}
