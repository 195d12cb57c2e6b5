//! Sends requests to a system that clients wait for, within an adaptive limit, and reports its
//! health.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_lc_rs::hmac;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};
use troupemq_server::consumer::Reporter;
use troupemq_server::service::ServiceContext;

use super::concurrency::Concurrency;
use super::pending::{Answer, Failure, Key, Outcome, Pending, RequestKind};

/// The wait for a turn and the request together. With a second attempt, it is below the 30 s that a
/// login may take.
const WAIT_MAX: Duration = Duration::from_secs(28);
/// The service counts as working again when no request fails for this long after an answer.
const RECOVERY: Duration = Duration::from_secs(10);

/// The system that answers.
pub(crate) trait System: Send + Sync + 'static {
    type Answer: Clone + Send + Sync;
    /// The name in health details and metrics.
    const NAME: &'static str;
    /// What a failure means for clients, for the health details.
    const CONSEQUENCE: &'static str;
    const KIND: RequestKind;

    /// Returns the answer, or why there is none. It applies the timeout.
    fn answer(
        &self,
        key: Key,
        body: &Bytes,
    ) -> impl Future<Output = Result<Self::Answer, String>> + Send;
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
        Self {
            runtime: context.runtime(),
            reporter: context.client().reporter(name, name),
        }
    }
}

pub(crate) struct Requests<S: System> {
    pub system: S,
    timeout: Duration,
    started: OnceLock<Started>,
    /// Hashes requests, so that a key reveals no password.
    secret: hmac::Key,
    pending: Mutex<Pending<S::Answer>>,
    health: Mutex<Health>,
}

/// Keeps a service that fails for some requests from changing the connector's state at each of
/// them.
#[derive(Default)]
enum Health {
    #[default]
    NeverFailed,
    Failing,
    /// The task reports the recovery after `RECOVERY`, or has done so.
    Recovering(AbortHandle),
}

impl<S: System> Requests<S> {
    pub(crate) fn new(system: S, requests_max: usize, timeout: Duration) -> Arc<Self> {
        Arc::new(Self {
            system,
            timeout,
            started: OnceLock::new(),
            secret: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            pending: Mutex::new(Pending::new(
                Concurrency::new(requests_max, timeout),
                S::KIND,
            )),
            health: Mutex::default(),
        })
    }

    pub(crate) fn start(&self, context: &ServiceContext) {
        self.started
            .get_or_init(|| Started::new(context, S::NAME))
            .reporter
            .running();
    }

    /// Returns the key of a request, or `None` before the start.
    pub(crate) fn key(&self, parts: &[&[u8]]) -> Option<Key> {
        self.started.get()?;
        let mut hash = hmac::Context::with_key(&self.secret);
        parts.iter().for_each(|part| hash.update(part));
        Key::try_from(hash.sign().as_ref()).ok()
    }

    /// Adds a request, unless one with this key has not ended yet. `address` is the client's.
    /// It uses the share of the `tenant` with this prefix.
    pub(crate) fn join_for(
        self: &Arc<Self>,
        tenant: Option<&Arc<str>>,
        key: Key,
        body: Bytes,
        address: Option<&str>,
    ) -> Waiter<S> {
        let answer = self.pending.lock().join(tenant, key, body, address);
        self.send_waiting();
        Waiter {
            requests: Arc::clone(self),
            key: Some(key),
            answer,
        }
    }

    /// Sends the requests whose turn it is. Each runs to its end even if its clients leave, because
    /// the service works on it anyway, and the cache of logins then serves their next attempt.
    fn send_waiting(self: &Arc<Self>) {
        let Some(started) = self.started.get() else {
            return;
        };
        for (key, body) in std::iter::from_fn(|| self.pending.lock().start_next()) {
            started.runtime.spawn(Arc::clone(self).send(key, body));
        }
    }

    async fn send(self: Arc<Self>, key: Key, body: Bytes) {
        let began = Instant::now();
        let answer = self.system.answer(key, &body).await;
        self.report(answer.as_ref().err());
        self.pending
            .lock()
            .finish(&key, answer.map_err(|_| Failure::NoAnswer), began.elapsed());
        self.send_waiting();
    }

    /// Records the end of a request in the health details.
    fn report(&self, error: Option<&String>) {
        let Some(Started { reporter, runtime }) = self.started.get() else {
            return;
        };
        let mut health = self.health.lock();
        if let Some(error) = error {
            if let Health::Recovering(task) = std::mem::replace(&mut *health, Health::Failing) {
                task.abort();
            }
            reporter.failing(&format!("{error}; {}", S::CONSEQUENCE));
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

/// A client that waits for the service. Dropping it withdraws a request that has not been sent.
pub(crate) struct Waiter<S: System> {
    requests: Arc<Requests<S>>,
    /// `None` after `withdraw`.
    key: Option<Key>,
    answer: Answer<S::Answer>,
}

impl<S: System> Waiter<S> {
    pub(crate) async fn outcome(&mut self) -> Outcome<S::Answer> {
        let request_time = self.requests.timeout;
        if timeout(
            request_time.min(WAIT_MAX.saturating_sub(request_time)),
            self.answer.changed(),
        )
        .await
        .is_err()
        {
            if self.withdraw() {
                return Err(Failure::NoTurn);
            }
            _ = self.answer.changed().await;
        }
        self.answer.borrow().clone()
    }

    pub(crate) fn system(&self) -> &S {
        &self.requests.system
    }

    fn withdraw(&mut self) -> bool {
        self.key
            .take()
            .is_some_and(|key| self.requests.pending.lock().withdraw(&key, &self.answer))
    }
}

impl<S: System> Drop for Waiter<S> {
    fn drop(&mut self) {
        if let Some(key) = &self.key {
            self.requests.pending.lock().abandon(key, &self.answer);
        }
    }
}
