//! Logins that another system decides: a web service or a database. This module has what they
//! share: the cache, and the queue of requests, which authorization by HTTP uses too.

mod concurrency;
mod grant;
mod last_tenants;
mod pending;
mod requests;
mod tenants;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts};
use troupemq_config::{Rule, View};
use troupemq_core::bounded_cache::BoundedCache;
use troupemq_server::actor::auth::remote::RemoteAnswer;
use troupemq_server::actor::auth::remote_logins::Generations;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{FileRbac, Refusal, Request, Verdict};
use troupemq_telemetry::{RateLimited, warn_limited};

pub(crate) use grant::{Decision, Grant};
use last_tenants::LastTenants;
use pending::Outcome;
pub(crate) use pending::{Failure, Key, RequestKind};
pub(crate) use requests::{Requests, Started, System};

/// The memory of a cache entry, beside twice the size of its answer.
const ENTRY_BYTES: usize = 256;
const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

static OVERLOADED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Whether one of the node's own authenticators knows the client. The other system is then not
/// asked.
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

    /// Returns the decision and the size of the answer, or why there is none. It applies
    /// `LoginLimits::timeout`.
    fn ask(
        &self,
        request: &Bytes,
    ) -> impl Future<Output = Result<(Decision, usize), String>> + Send;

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
            Rule::number(
                "timeout-ms",
                1..=25_000,
                "The time for an answer. A login waits at most as long again for its turn.",
            )
            .default(5000)
            .unit("ms"),
            Rule::number(
                "max-concurrent-requests",
                1..=1024,
                "Requests that one node has open at once.",
            )
            .default(requests_max),
            Rule::number(
                "cache-ttl",
                0..=86_400,
                "How long an accepted login is not asked for again. 0 turns the cache off.",
            )
            .default(60)
            .unit("s"),
            Rule::number(
                "cache-size",
                1..=10_000_000,
                "Logins in the cache of one node.",
            )
            .default(100_000),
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

pub(crate) struct RemoteLogins<B: Backend> {
    requests: Arc<Requests<Cached<B>>>,
    /// The source of the roles that an answer names.
    rbac: Option<FileRbac>,
    is_local: IsLocal,
    cache_hits: IntCounter,
    /// Set at the start.
    generations: OnceLock<Arc<Generations>>,
    /// Set at the start of a node with mount points.
    last_tenants: OnceLock<LastTenants>,
}

/// A backend, and the logins that it has accepted.
struct Cached<B> {
    backend: B,
    cache: Mutex<BoundedCache<Key, Arc<Grant>>>,
    cache_ttl_ms: u64,
    logins: IntCounterVec,
}

impl<B: Backend> RemoteLogins<B> {
    pub(crate) fn new(
        backend: B,
        limits: LoginLimits,
        rbac: Option<FileRbac>,
        is_local: IsLocal,
    ) -> Result<Arc<Self>, StartError> {
        let options = Opts::new(
            B::METRIC,
            format!("Logins that {} or its cache decided.", B::SYSTEM),
        );
        let logins = IntCounterVec::new(options, &["result"])
            .map_err(|error| StartError(error.to_string()))?;
        let [cache_hits, ..] = ["cached", "allow", "deny", "ignore", "unavailable"]
            .map(|result| logins.with_label_values(&[result]));
        let cache = Mutex::new(BoundedCache::new(limits.cache_len_max, CACHE_BYTES_MAX));
        let cached = Cached {
            backend,
            cache,
            cache_ttl_ms: limits.cache_ttl_ms,
            logins,
        };
        let requests = Requests::new(cached, limits.requests_max, limits.timeout);
        Ok(Arc::new(Self {
            requests,
            rbac,
            is_local,
            cache_hits,
            generations: OnceLock::new(),
            last_tenants: OnceLock::new(),
        }))
    }

    pub(crate) fn backend(&self) -> &B {
        &self.requests.system.backend
    }

    /// Allows requests. Until then, clients are refused. Fails if it was started before.
    pub(crate) fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        if let Some(generations) = context
            .node()
            .auth_service()
            .and_then(|it| it.login_generations())
        {
            self.generations.get_or_init(|| Arc::clone(generations));
        }
        if context.node().has_tenants() {
            self.last_tenants
                .get_or_init(|| LastTenants::new(context.node()));
        }
        self.requests.start(context);
        let logins = self.requests.system.logins.clone();
        context
            .node()
            .metrics
            .register(Box::new(logins))
            .map_err(|error| StartError(error.to_string()))
    }

    /// See `RemoteAuthenticator::begin`.
    pub(crate) fn begin(
        self: &Arc<Self>,
        request: &Request,
        address: Option<&str>,
    ) -> RemoteAnswer {
        let is_asked = request.method.is_none() && !(self.is_local)(request);
        let Some(body) = is_asked
            .then(|| self.backend().request(request, address))
            .flatten()
        else {
            return RemoteAnswer::Now(None);
        };
        // A withdrawal makes the cached logins unreachable, because they may name a former
        // superuser or tenant.
        let generation = self.generations.get().map_or(0, |it| it.of(request));
        let Some(key) = self.requests.key(&[&generation.to_be_bytes(), &body]) else {
            return RemoteAnswer::Now(Some(Verdict::Refuse(Refusal::UNAVAILABLE)));
        };
        let mut cache = self.requests.system.cache.lock();
        if let Some(grant) = cache
            .get(&key, clock::now().mono_ms)
            .filter(|grant| !grant.has_expired(request.wall_ms))
            .cloned()
        {
            drop(cache);
            self.cache_hits.inc();
            return RemoteAnswer::Now(self.verdict(Ok(Decision::Allow(grant)), request));
        }
        let tenant = self.last_tenants.get().map(|it| it.begin(request));
        // A request fills the cache before it ends. So under this lock, an equal login finds either
        // the grant or the request.
        let mut waiter = self
            .requests
            .join_for(tenant.as_ref(), key, body.into(), address);
        drop(cache);
        let logins = Arc::clone(self);
        let request = request.clone();
        RemoteAnswer::Later(Box::pin(async move {
            let outcome = waiter.outcome().await;
            let last_tenants = logins.last_tenants.get().filter(|_| outcome.is_ok());
            let verdict = logins.verdict(outcome, &request);
            if let Some(last_tenants) = last_tenants {
                last_tenants.answered(&request, verdict.as_ref());
            }
            verdict
        }))
    }

    fn verdict(&self, outcome: Outcome<Decision>, request: &Request) -> Option<Verdict> {
        match outcome {
            Ok(Decision::Allow(grant)) => Some(grant.verdict(
                request,
                self.backend().is_unrestricted_by_default(),
                self.rbac.as_ref(),
            )),
            Ok(Decision::Deny) => Some(Verdict::Refuse(Refusal::CREDENTIALS)),
            Ok(Decision::Ignore) => None,
            Err(Failure::NoAnswer) => Some(Verdict::Refuse(Refusal::UNAVAILABLE)),
            Err(Failure::NoTurn) => {
                warn_limited!(
                    OVERLOADED,
                    "refusing logins that got no turn at {}; raise <max-concurrent-requests> if it can take more",
                    B::SYSTEM
                );
                Some(Verdict::Refuse(Refusal::BUSY))
            }
        }
    }
}

impl<B: Backend> System for Cached<B> {
    type Answer = Decision;
    const NAME: &'static str = B::NAME;
    const CONSEQUENCE: &'static str = "new clients are refused";
    const KIND: RequestKind = RequestKind::Login;

    async fn answer(&self, key: Key, body: &Bytes) -> Result<Decision, String> {
        let answer = self.backend.ask(body).await;
        let result = match &answer {
            Ok((Decision::Allow(grant), bytes)) => {
                self.cache.lock().insert(
                    key,
                    Arc::clone(grant),
                    ENTRY_BYTES + 2 * bytes,
                    clock::now().mono_ms,
                    self.cache_ttl_ms,
                );
                "allow"
            }
            Ok((Decision::Deny, _)) => "deny",
            Ok((Decision::Ignore, _)) => "ignore",
            Err(_) => "unavailable",
        };
        self.logins.with_label_values(&[result]).inc();
        answer.map(|(decision, _)| decision)
    }
}
