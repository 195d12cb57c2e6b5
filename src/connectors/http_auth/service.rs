//! Asks a web service whether a client may connect.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use ring::hmac;
use tokio::sync::Semaphore;
use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{FileRbac, Refusal, Request, Verdict};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::cache::{Cache, Key};
use super::decision::{self, Decision, Grant};
use super::endpoint::{self, Endpoint};
use super::settings::HttpAuthSettings;
use crate::http_client;

/// The most logins that wait for the service, and the size of their requests. Further ones are
/// refused with 0x89.
const WAITING_MAX: usize = 10_000;
const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The memory of a cache entry, beside twice the size of its answer.
const ENTRY_BYTES: usize = 256;

static NO_PERMISSIONS: RateLimited = RateLimited::new(Duration::from_secs(60));

/// `None` if the service gave no usable answer.
type Pending = Shared<BoxFuture<'static, Option<Decision>>>;
type IsLocal = Box<dyn Fn(&Request) -> bool + Send + Sync>;

/// The authenticator. Clones share its cache.
#[derive(Clone)]
pub struct HttpAuthenticator(Arc<Inner>);

struct Inner {
    settings: HttpAuthSettings,
    endpoint: Endpoint,
    /// The source of the roles that an answer names.
    rbac: Option<FileRbac>,
    is_local: IsLocal,
    /// Hashes requests, so that the cache holds no password.
    secret: hmac::Key,
    state: Mutex<State>,
    turns: Semaphore,
    logins: IntCounterVec,
    cache_hits: IntCounter,
}

struct State {
    cache: Cache<Arc<Grant>>,
    /// Equal logins share one request.
    pending: HashMap<Key, Pending>,
    pending_bytes: usize,
}

impl HttpAuthenticator {
    /// Returns `None` if the settings are disabled. The service is not asked about a login for which
    /// `is_local` is true. Blocks.
    ///
    /// # Errors
    /// The TLS stores are unusable.
    pub fn new(
        settings: &HttpAuthSettings,
        rbac: Option<FileRbac>,
        is_local: impl Fn(&Request) -> bool + Send + Sync + 'static,
    ) -> Result<Option<Self>, StartError> {
        let Some(target) = &settings.target else { return Ok(None) };
        let options = Opts::new("troupemq_http_auth_logins_total", "Logins that the HTTP service or its cache decided.");
        let logins = IntCounterVec::new(options, &["result"]).map_err(|error| StartError(error.to_string()))?;
        let [cache_hits, ..] =
            ["cached", "allow", "deny", "ignore", "unavailable"].map(|result| logins.with_label_values(&[result]));
        let cache = Cache::new(settings.cache_ttl_ms, settings.cache_len_max);
        Ok(Some(Self(Arc::new(Inner {
            settings: settings.clone(),
            endpoint: Endpoint::new(target, "security/authentication/http")?,
            rbac,
            is_local: Box::new(is_local),
            secret: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            state: Mutex::new(State { cache, pending: HashMap::new(), pending_bytes: 0 }),
            turns: Semaphore::new(settings.requests_max),
            logins,
            cache_hits,
        }))))
    }

    /// Allows requests. Until then, clients are refused.
    ///
    /// # Errors
    /// It was started before.
    pub fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        self.0.endpoint.start(context, "http-auth").reporter.running();
        context.node().metrics.register(Box::new(self.0.logins.clone())).map_err(|error| StartError(error.to_string()))
    }
}

impl RemoteAuthenticator for HttpAuthenticator {
    fn begin(&self, request: &Request, address: Option<&str>) -> RemoteAnswer {
        let inner = &self.0;
        if request.method.is_some() || (inner.is_local)(request) {
            return RemoteAnswer::Now(None);
        }
        let body = decision::request_body(&inner.settings, request, address);
        let (Ok(key), Some(started)) = (Key::try_from(hmac::sign(&inner.secret, &body).as_ref()), inner.endpoint.started())
        else {
            return RemoteAnswer::Now(Some(Verdict::Refuse(Refusal::UNAVAILABLE)));
        };
        let mut state = inner.state.lock();
        if let Some(grant) =
            state.cache.get(&key, clock::now().mono_ms).filter(|grant| !grant.has_expired(request.wall_ms)).cloned()
        {
            drop(state);
            inner.cache_hits.inc();
            return RemoteAnswer::Now(inner.verdict(Some(Decision::Allow(grant)), request));
        }
        let pending = match state.pending.get(&key) {
            Some(pending) => pending.clone(),
            None if state.pending.len() >= WAITING_MAX || state.pending_bytes >= WAITING_BYTES_MAX => {
                return RemoteAnswer::Now(Some(Verdict::Refuse(Refusal::BUSY)));
            }
            None => {
                state.pending_bytes += body.len();
                let task = started.runtime.spawn(Arc::clone(inner).decide(key, body.into()));
                let pending = task.map(|decision| decision.ok().flatten()).boxed().shared();
                state.pending.insert(key, pending.clone());
                pending
            }
        };
        let (inner, request) = (Arc::clone(inner), request.clone());
        RemoteAnswer::Later(Box::pin(async move { inner.verdict(pending.await, &request) }))
    }
}

impl Inner {
    fn verdict(&self, decision: Option<Decision>, request: &Request) -> Option<Verdict> {
        match decision {
            Some(Decision::Allow(grant)) => {
                Some(grant.verdict(request, self.settings.is_unrestricted_by_default, self.rbac.as_ref()))
            }
            Some(Decision::Deny) => Some(Verdict::Refuse(Refusal::CREDENTIALS)),
            Some(Decision::Ignore) => None,
            None => Some(Verdict::Refuse(Refusal::UNAVAILABLE)),
        }
    }

    /// Asks the service, and records the outcome.
    async fn decide(self: Arc<Self>, key: Key, body: Bytes) -> Option<Decision> {
        let answer = tokio::time::timeout(self.endpoint.timeout, self.ask(&body)).await;
        let answer = answer.unwrap_or_else(|_| Err("the request timed out".to_owned()));
        {
            let mut state = self.state.lock();
            state.pending.remove(&key);
            state.pending_bytes -= body.len();
            if let Ok((Decision::Allow(grant), bytes)) = &answer {
                state.cache.put(key, Arc::clone(grant), ENTRY_BYTES + 2 * bytes, clock::now().mono_ms);
            }
        }
        let result = match &answer {
            Ok((Decision::Allow(grant), _)) => {
                if grant.names_no_permissions() && !self.settings.is_unrestricted_by_default {
                    warn_limited!(
                        NO_PERMISSIONS,
                        "the HTTP service allowed a client without permissions, so it can neither publish nor subscribe; add \
                         \"permissions\" to the answer, or set <without-permissions>ALL</without-permissions>"
                    );
                }
                "allow"
            }
            Ok((Decision::Deny, _)) => "deny",
            Ok((Decision::Ignore, _)) => "ignore",
            Err(_) => "unavailable",
        };
        self.logins.with_label_values(&[result]).inc();
        let reporter = &self.endpoint.started()?.reporter;
        match &answer {
            Ok(_) => reporter.running(),
            Err(error) => reporter.failing(&format!("{error}; new clients are refused")),
        }
        answer.ok().map(|(decision, _)| decision)
    }

    /// Returns the decision and the size of the answer.
    async fn ask(&self, body: &Bytes) -> Result<(Decision, usize), String> {
        let _turn = self.turns.acquire().await.map_err(|error| error.to_string())?;
        // The server may have closed a pooled connection just now. Asking twice does no harm.
        let response = match self.send(body).await {
            Err(error) if !error.is_connect() && !error.is_timeout() => self.send(body).await,
            response => response,
        };
        let response = response.map_err(http_client::describe)?;
        let status = response.status().as_u16();
        let answer = endpoint::body(response).await?;
        Ok((Decision::of(status, &answer)?, answer.len()))
    }

    async fn send(&self, body: &Bytes) -> reqwest::Result<reqwest::Response> {
        let request = self.endpoint.client.post(self.endpoint.url.clone());
        let mut request = request.header(CONTENT_TYPE, "application/json").header(ACCEPT, "application/json");
        if let Some(authorization) = &self.settings.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(body.clone()).send().await
    }
}
