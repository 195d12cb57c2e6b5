//! Logins that another system decides: a web service or a database. This module has what they share: the cache, the
//! queue of requests with its adaptive limit, and the health.

mod concurrency;
mod grant;
mod pending;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts};
use ring::hmac;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use troupemq_config::{Rule, View};
use troupemq_core::bounded_cache::BoundedCache;
use troupemq_server::actor::auth::remote::RemoteAnswer;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::Reporter;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{FileRbac, Refusal, Request, Verdict};
use troupemq_telemetry::{RateLimited, warn_limited};

use concurrency::Concurrency;
pub(crate) use grant::{Decision, Grant};
use pending::{Answer, Outcome, Pending};

/// The wait for a turn and the request together. With a second attempt, it is below the 30 s that a
/// login may take.
const LOGIN_MAX: Duration = Duration::from_secs(28);
/// The service counts as working again when no request fails for this long after an answer.
const RECOVERY: Duration = Duration::from_secs(10);
/// The memory of a cache entry, beside twice the size of its answer.
const ENTRY_BYTES: usize = 256;
const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A keyed hash of a request.
type Key = [u8; 32];

static OVERLOADED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Whether one of the node's own authenticators knows the client. The other system is then not asked.
pub(crate) type IsLocal = Box<dyn Fn(&Request) -> bool + Send + Sync>;

/// The system that decides.
pub(crate) trait Backend: Send + Sync + 'static {
    /// The name in health details and metrics.
    const NAME: &'static str;
    /// How a log line names the system.
    const SYSTEM: &'static str;
    /// The name of the counter of logins.
    const METRIC: &'static str;

    /// Encodes all that the decision depends on. `None` leaves the login to the next authenticator.
    fn request(&self, request: &Request, address: Option<&str>) -> Option<Vec<u8>>;

    /// Returns the decision and the size of the answer, or why there is none. It applies `LoginLimits::timeout`.
    fn ask(&self, request: &Bytes) -> impl Future<Output = Result<(Decision, usize), String>> + Send;

    /// Whether a client whose grant names no permissions may do everything.
    fn is_unrestricted_by_default(&self) -> bool;
}

#[derive(Clone, Copy)]
pub(crate) struct LoginLimits {
    pub timeout: Duration,
    pub requests_max: usize,
    cache_ttl_ms: u64,
    cache_len_max: usize,
}

impl LoginLimits {
    pub(crate) fn rules(requests_max: i64) -> [Rule; 4] {
        [
            Rule::number("timeout-ms", 1..=25_000, "The time for an answer. A login waits at most as long again for its turn.")
                .default(5000)
                .unit("ms"),
            Rule::number("max-concurrent-requests", 1..=1024, "Requests that one node has open at once.").default(requests_max),
            Rule::number("cache-ttl", 0..=86_400, "How long an accepted login is not asked for again. 0 turns the cache off.")
                .default(60)
                .unit("s"),
            Rule::number("cache-size", 1..=10_000_000, "Logins in the cache of one node.").default(100_000),
        ]
    }

    pub(crate) fn read(section: &View<'_>) -> Self {
        Self {
            timeout: Duration::from_millis(section.get("timeout-ms")),
            requests_max: section.get("max-concurrent-requests"),
            cache_ttl_ms: section.get::<u64>("cache-ttl") * 1000,
            cache_len_max: section.get("cache-size"),
        }
    }
}

/// What an authenticator gets when the services start, which is after it was built.
pub(crate) struct Started {
    /// Requests run here, so that they do not delay the arbiters.
    pub runtime: Handle,
    pub reporter: Reporter,
}

impl Started {
    /// Lists the authenticator under `name` in health details and metrics.
    pub(crate) fn new(context: &ServiceContext, name: &'static str) -> Self {
        Self { runtime: context.runtime(), reporter: context.client().reporter(name, name) }
    }
}

pub(crate) struct RemoteLogins<B> {
    pub backend: B,
    timeout: Duration,
    cache_ttl_ms: u64,
    started: OnceLock<Started>,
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
    /// Accepted logins.
    cache: BoundedCache<Key, Arc<Grant>>,
    pending: Pending,
}

/// A login that waits for the service. Dropping it withdraws a request that has not been sent.
struct Waiter<B> {
    inner: Arc<RemoteLogins<B>>,
    /// `None` after `withdraw`.
    key: Option<Key>,
    answer: Answer,
}

impl<B> Waiter<B> {
    async fn outcome(&mut self) -> Outcome {
        let request_time = self.inner.timeout;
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

impl<B> Drop for Waiter<B> {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl<B: Backend> RemoteLogins<B> {
    pub(crate) fn new(
        backend: B,
        limits: LoginLimits,
        rbac: Option<FileRbac>,
        is_local: IsLocal,
    ) -> Result<Arc<Self>, StartError> {
        let options = Opts::new(B::METRIC, format!("Logins that {} or its cache decided.", B::SYSTEM));
        let logins = IntCounterVec::new(options, &["result"]).map_err(|error| StartError(error.to_string()))?;
        let [cache_hits, ..] =
            ["cached", "allow", "deny", "ignore", "unavailable"].map(|result| logins.with_label_values(&[result]));
        let cache = BoundedCache::new(limits.cache_len_max, CACHE_BYTES_MAX);
        Ok(Arc::new(Self {
            backend,
            timeout: limits.timeout,
            cache_ttl_ms: limits.cache_ttl_ms,
            started: OnceLock::new(),
            rbac,
            is_local,
            secret: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            state: Mutex::new(State { cache, pending: Pending::new(Concurrency::new(limits.requests_max, limits.timeout)) }),
            health: Mutex::default(),
            logins,
            cache_hits,
        }))
    }

    /// Allows requests. Until then, clients are refused. Fails if it was started before.
    pub(crate) fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        self.started.get_or_init(|| Started::new(context, B::NAME)).reporter.running();
        context.node().metrics.register(Box::new(self.logins.clone())).map_err(|error| StartError(error.to_string()))
    }

    /// See `RemoteAuthenticator::begin`.
    pub(crate) fn begin(self: &Arc<Self>, request: &Request, address: Option<&str>) -> RemoteAnswer {
        let is_asked = request.method.is_none() && !(self.is_local)(request);
        let Some(body) = is_asked.then(|| self.backend.request(request, address)).flatten() else {
            return RemoteAnswer::Now(None);
        };
        let (Ok(key), Some(_)) = (Key::try_from(hmac::sign(&self.secret, &body).as_ref()), self.started.get()) else {
            return RemoteAnswer::Now(Some(Verdict::Refuse(Refusal::UNAVAILABLE)));
        };
        let mut state = self.state.lock();
        if let Some(grant) =
            state.cache.get(&key, clock::now().mono_ms).filter(|grant| !grant.has_expired(request.wall_ms)).cloned()
        {
            drop(state);
            self.cache_hits.inc();
            return RemoteAnswer::Now(self.verdict(Ok(Decision::Allow(grant)), request));
        }
        let answer = state.pending.join(key, body.into(), address);
        drop(state);
        self.send_waiting();
        let (mut waiter, request) = (Waiter { inner: Arc::clone(self), key: Some(key), answer }, request.clone());
        RemoteAnswer::Later(Box::pin(async move {
            let outcome = waiter.outcome().await;
            if outcome.as_ref().err() == Some(&Refusal::BUSY) {
                warn_limited!(
                    OVERLOADED,
                    "refusing logins that got no turn at {}; raise <max-concurrent-requests> if it can take more",
                    B::SYSTEM
                );
            }
            waiter.inner.verdict(outcome, &request)
        }))
    }

    fn verdict(&self, outcome: Outcome, request: &Request) -> Option<Verdict> {
        match outcome {
            Ok(Decision::Allow(grant)) => {
                Some(grant.verdict(request, self.backend.is_unrestricted_by_default(), self.rbac.as_ref()))
            }
            Ok(Decision::Deny) => Some(Verdict::Refuse(Refusal::CREDENTIALS)),
            Ok(Decision::Ignore) => None,
            Err(refusal) => Some(Verdict::Refuse(refusal)),
        }
    }

    /// Sends the requests whose turn it is. Each runs to its end even if its clients leave, because
    /// the service works on it anyway, and the cache then serves their next attempt.
    fn send_waiting(self: &Arc<Self>) {
        let Some(started) = self.started.get() else { return };
        for (key, body) in std::iter::from_fn(|| self.state.lock().pending.start_next()) {
            started.runtime.spawn(Arc::clone(self).decide(key, body));
        }
    }

    /// Asks the service, and answers the logins.
    async fn decide(self: Arc<Self>, key: Key, body: Bytes) {
        let began = Instant::now();
        let answer = self.backend.ask(&body).await;
        self.report(&answer);
        let mut state = self.state.lock();
        if let Ok((Decision::Allow(grant), bytes)) = &answer {
            state.cache.insert(key, Arc::clone(grant), ENTRY_BYTES + 2 * bytes, clock::now().mono_ms, self.cache_ttl_ms);
        }
        state.pending.finish(&key, answer.map(|(decision, _)| decision).map_err(|_| Refusal::UNAVAILABLE), began.elapsed());
        drop(state);
        self.send_waiting();
    }

    /// Records an answer in the metrics and the health details.
    fn report(&self, answer: &Result<(Decision, usize), String>) {
        let result = match answer {
            Ok((Decision::Allow(_), _)) => "allow",
            Ok((Decision::Deny, _)) => "deny",
            Ok((Decision::Ignore, _)) => "ignore",
            Err(_) => "unavailable",
        };
        self.logins.with_label_values(&[result]).inc();
        let Some(Started { reporter, runtime }) = self.started.get() else { return };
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
}
