//! Asks a web service whether a client may connect.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use ring::hmac;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{FileRbac, Refusal, Request, Verdict};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::cache::{Cache, Key};
use super::concurrency::Concurrency;
use super::decision::{self, Decision, Grant};
use super::endpoint::{self, Endpoint, Started};
use super::pending::{Answer, Outcome, Pending};
use super::settings::HttpAuthSettings;
use crate::http_client;

/// The wait for a turn and the request together. With a second attempt, it is below the 30 s that a
/// login may take.
const LOGIN_MAX: Duration = Duration::from_secs(28);
/// The service counts as working again when no request fails for this long after an answer.
const RECOVERY: Duration = Duration::from_secs(10);
/// The memory of a cache entry, beside twice the size of its answer.
const ENTRY_BYTES: usize = 256;

static NO_PERMISSIONS: RateLimited = RateLimited::new(Duration::from_secs(60));
static UNAUTHORIZED: RateLimited = RateLimited::new(Duration::from_secs(600));
static OVERLOADED: RateLimited = RateLimited::new(Duration::from_secs(10));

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
    health: Mutex<Health>,
    logins: IntCounterVec,
    cache_hits: IntCounter,
}

/// Keeps a service that fails for some logins from changing the connector's state at each of them.
#[derive(Default)]
enum Health {
    #[default]
    NeverFailed,
    Failing,
    /// The task reports the recovery after `RECOVERY`, or has done so.
    Recovering(AbortHandle),
}

struct State {
    cache: Cache<Arc<Grant>>,
    pending: Pending,
}

/// A login that waits for the service. Dropping it withdraws a request that has not been sent.
struct Waiter {
    inner: Arc<Inner>,
    /// `None` after `withdraw`.
    key: Option<Key>,
    answer: Answer,
}

impl Waiter {
    async fn outcome(&mut self) -> Outcome {
        let request_time = self.inner.endpoint.timeout;
        if timeout(request_time.min(LOGIN_MAX.saturating_sub(request_time)), self.answer.changed()).await.is_err() {
            if self.withdraw() {
                return Err(Refusal::BUSY);
            }
            _ = self.answer.changed().await;
        }
        self.answer.borrow().clone()
    }

    fn withdraw(&mut self) -> bool {
        self.key.take().is_some_and(|key| self.inner.state.lock().pending.withdraw(&key, &self.answer))
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.withdraw();
    }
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
            state: Mutex::new(State { cache, pending: Pending::new(Concurrency::new(settings.requests_max, target.timeout)) }),
            health: Mutex::default(),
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
        let (Ok(key), Some(_)) = (Key::try_from(hmac::sign(&inner.secret, &body).as_ref()), inner.endpoint.started()) else {
            return RemoteAnswer::Now(Some(Verdict::Refuse(Refusal::UNAVAILABLE)));
        };
        let mut state = inner.state.lock();
        if let Some(grant) =
            state.cache.get(&key, clock::now().mono_ms).filter(|grant| !grant.has_expired(request.wall_ms)).cloned()
        {
            drop(state);
            inner.cache_hits.inc();
            return RemoteAnswer::Now(inner.verdict(Ok(Decision::Allow(grant)), request));
        }
        let answer = state.pending.join(key, body.into(), address);
        drop(state);
        inner.send_waiting();
        let (mut waiter, request) = (Waiter { inner: Arc::clone(inner), key: Some(key), answer }, request.clone());
        RemoteAnswer::Later(Box::pin(async move {
            let outcome = waiter.outcome().await;
            if outcome.as_ref().err() == Some(&Refusal::BUSY) {
                warn_limited!(
                    OVERLOADED,
                    "refusing logins that got no turn at the HTTP service; raise <max-concurrent-requests> if the service can \
                     take more"
                );
            }
            waiter.inner.verdict(outcome, &request)
        }))
    }
}

impl Inner {
    fn verdict(&self, outcome: Outcome, request: &Request) -> Option<Verdict> {
        match outcome {
            Ok(Decision::Allow(grant)) => {
                Some(grant.verdict(request, self.settings.is_unrestricted_by_default, self.rbac.as_ref()))
            }
            Ok(Decision::Deny) => Some(Verdict::Refuse(Refusal::CREDENTIALS)),
            Ok(Decision::Ignore) => None,
            Err(refusal) => Some(Verdict::Refuse(refusal)),
        }
    }

    /// Sends the requests whose turn it is. Each runs to its end even if its clients leave, because
    /// the service works on it anyway, and the cache then serves their next attempt.
    fn send_waiting(self: &Arc<Self>) {
        let Some(started) = self.endpoint.started() else { return };
        for (key, body) in std::iter::from_fn(|| self.state.lock().pending.start_next()) {
            started.runtime.spawn(Arc::clone(self).decide(key, body));
        }
    }

    /// Asks the service, and answers the logins.
    async fn decide(self: Arc<Self>, key: Key, body: Bytes) {
        let began = Instant::now();
        let answer = self.ask(&body).await;
        self.report(&answer);
        let mut state = self.state.lock();
        if let Ok((Decision::Allow(grant), bytes)) = &answer {
            state.cache.put(key, Arc::clone(grant), ENTRY_BYTES + 2 * bytes, clock::now().mono_ms);
        }
        state.pending.finish(&key, answer.map(|(decision, _)| decision).map_err(|_| Refusal::UNAVAILABLE), began.elapsed());
        drop(state);
        self.send_waiting();
    }

    /// Records an answer in the metrics and the health details.
    fn report(&self, answer: &Result<(Decision, usize), String>) {
        let result = match answer {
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
        let Some(Started { reporter, runtime }) = self.endpoint.started() else { return };
        let mut health = self.health.lock();
        if let Err(error) = answer {
            if let Health::Recovering(task) = std::mem::replace(&mut *health, Health::Failing) {
                task.abort();
            }
            reporter.failing(&format!("{error}; new clients are refused"));
        } else if matches!(*health, Health::Failing) {
            let reporter = reporter.clone();
            let task = runtime.spawn(async move {
                sleep(RECOVERY).await;
                reporter.running();
            });
            *health = Health::Recovering(task.abort_handle());
        }
    }

    /// Returns the decision and the size of the answer. The HTTP client applies the timeout.
    async fn ask(&self, body: &Bytes) -> Result<(Decision, usize), String> {
        let response = self.send(body).await.map_err(http_client::describe)?;
        let status = response.status().as_u16();
        if status == 401 {
            warn_limited!(
                UNAUTHORIZED,
                "the HTTP service answered 401, which denies the login; if valid clients are refused, check <authorization>, \
                 because the service may be refusing the broker's own credentials"
            );
        }
        let answer = endpoint::body(response).await?;
        Ok((Decision::of(status, &answer)?, answer.len()))
    }

    async fn send(&self, body: &Bytes) -> reqwest::Result<reqwest::Response> {
        let request = self.endpoint.client.post(self.endpoint.url.clone());
        let mut request = request.header(CONTENT_TYPE, "application/json").header(ACCEPT, "application/json");
        if let Some(authorization) = &self.settings.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        http_client::send_repeatable(request.body(body.clone())).await
    }
}
