//! Decides who may connect, and which topics a client may use.
//!
//! `AuthService` checks each login off the arbiter threads, and limits the logins that run at once.
//! When a user, a ban or a service's answer changes, the node checks its connections, sessions and
//! Wills again.
//!
//! | File | Contents |
//! | --- | --- |
//! | `mod.rs` | `AuthService` |
//! | `queue.rs`, `pool.rs` | The order of waiting logins, and the threads that hash passwords |
//! | `built_in.rs`, `decoy_key.rs` | Built-in users, and the salts of unknown ones |
//! | `remote.rs`, `remote_logins.rs` | Logins that another system decides |
//! | `authorizer.rs`, `state/topic_access.rs` | The authorization service and mount points |
//! | `state/operator_bans.rs`, `state/flapping.rs` | Bans |
//! | `state/client_rules.rs`, `state/tenant_connects.rs`, `state/bridged_topics.rs` | Other limits of a client |
//! | `refusals.rs`, `enforce/refusals.rs`, `explain.rs` | Records a refusal, and explains it to the operator |
//! | `credentials_reload.rs`, `jwt_reload.rs`, `watchers.rs` | Follows changes of the files |
//! | `enforce/withdrawal.rs`, `enforce/withdrawn.rs` | Ends logins and subscriptions that are no longer permitted |
//! | `will_login.rs`, `enforce/will_check.rs` | Checks a Will when it is due |

pub mod authorizer;
pub mod built_in;
pub mod credentials_reload;
pub mod decoy_key;
pub mod enforce;
pub mod explain;
pub mod jwt_reload;
mod pool;
pub mod queue;
pub(crate) mod refusals;
pub mod remote;
pub mod remote_logins;
pub mod state;
mod watchers;
pub(crate) mod will_login;

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ahash::RandomState;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::actor::findings::{Findings, RefusalCause};
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{ClientItem, ClientMailbox};
use crate::auth::built_in::{BuiltInUsers, UserRecord};
use crate::auth::failures::{CredentialKeys, Failures};
use crate::auth::jwt::is_token;
use crate::auth::mosquitto::{MosquittoPolicy, SessionAcls};
use crate::auth::principal::Refreshed;
use crate::auth::scram::Mechanism;
use crate::auth::{Answer, Chain, Exchange, FileRbac, Principal, Refusal, Request, Verdict};
use crate::replica::access::AccessChanges;
use crate::session::mount::split_key;
use crate::telemetry::RateLimited;
use crate::telemetry::event_log::EventLog;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::native_metrics::LoginFailure;

use built_in::AccessReplica;
use pool::Pool;
use queue::network;
use refusals::{Attempt, Recorder, Refused};
use remote::{RemoteAnswer, RemoteAuthenticator};
use remote_logins::{RemoteLogin, RemoteLogins};
use watchers::Watchers;

/// The logins that hold a `Permit`. Further ones are refused with 0x89.
const IN_PROGRESS_MAX: usize = 10_000;
/// The most characters of a client id or user name that are logged.
const NAME_CHARS_MAX: usize = 100;
/// Random bytes in the server's part of a nonce.
const NONCE_LEN: usize = 18;

static FAILED: RateLimited = RateLimited::new(Duration::from_secs(5));

/// The result of an authentication step, available now or later.
pub(crate) enum Reply {
    Now(Outcome),
    Later(Pin<Box<dyn Future<Output = Outcome>>>),
}

/// A `Reply` that can move between threads.
enum Step {
    Now(Outcome),
    Later(BoxFuture<'static, Outcome>),
}

impl Step {
    async fn outcome(self) -> Outcome {
        match self {
            Self::Now(outcome) => outcome,
            Self::Later(outcome) => outcome.await,
        }
    }

    fn into_reply(self) -> Reply {
        match self {
            Self::Now(outcome) => Reply::Now(outcome),
            Self::Later(outcome) => Reply::Later(outcome),
        }
    }
}

/// A verdict, and the exchange state if authentication continues.
pub(crate) struct Outcome {
    pub verdict: Verdict,
    pub exchange: Option<Exchange>,
}

/// One authentication in progress.
pub(crate) struct Login {
    service: Arc<AuthService>,
    exchange: Option<Exchange>,
    subject: Subject,
    /// Passes to the first step.
    permit: Option<Permit>,
}

/// Counts a login until the remote authenticators have answered. The pool has its own limit.
///
/// A login holds none while it waits for its client or for the delay of a refusal. A client can
/// cause those waits at will, and would then keep all others from logging in.
struct Permit(Arc<AuthService>);

/// The client that a failure is attributed to.
#[derive(Clone)]
struct Subject {
    address: Option<bytestring::ByteString>,
    client_id: bytestring::ByteString,
    is_id_assigned: bool,
    /// See `Attempt::is_connect`.
    is_connect: bool,
    user_name: Option<bytestring::ByteString>,
    /// What the login counts towards the byte limit of the pool's queue.
    credential_bytes: usize,
    address_key: u64,
    /// Set if the client presents credentials that could be guessed by repeated attempts.
    credential_keys: Option<CredentialKeys>,
    /// The password is a token.
    has_token: bool,
    /// Set when a SCRAM exchange has named the user.
    mechanism: Option<Mechanism>,
    /// The `certificate::digests` of the certificate.
    certificate: Option<Arc<str>>,
    /// Receives the login that a remote authenticator accepts, if the node has one.
    remote_login: Option<Arc<OnceLock<Arc<RemoteLogin>>>>,
}

/// Authenticates clients. A node has one if it has authenticators.
pub struct AuthService {
    /// Asked in order, before the chain.
    remotes: Vec<Arc<dyn RemoteAuthenticator>>,
    chain: Arc<Chain>,
    pool: Pool,
    in_progress: AtomicUsize,
    failures: Mutex<Failures>,
    keys: RandomState,
    metrics: Arc<Metrics>,
    events: EventLog,
    /// The source of roles that can change while a client is connected.
    rbac: Option<FileRbac>,
    session_acls: Option<SessionAcls>,
    has_password_files: bool,
    has_tokens: bool,
    policies: Vec<MosquittoPolicy>,
    remote_logins: RemoteLogins,
    /// The connections to notify after a reload of `rbac` or of a password file.
    watchers: Mutex<Watchers>,
    pub(crate) access_replica: Option<Arc<AccessReplica>>,
    pub(crate) findings: Arc<Findings>,
    /// The number of reloads of credentials and ACL files, for callers that are not MQTT
    /// connections.
    reloads: watch::Sender<u64>,
}

impl AuthService {
    #[cfg(test)]
    pub(crate) fn new(chain: Chain, metrics: Arc<Metrics>) -> std::io::Result<Self> {
        Self::with_threads(chain, metrics, usize::MAX)
    }

    /// Hashes passwords on at most `threads_max` threads.
    pub fn with_threads(
        chain: Chain,
        metrics: Arc<Metrics>,
        threads_max: usize,
    ) -> std::io::Result<Self> {
        Ok(Self {
            remotes: Vec::new(),
            chain: Arc::new(chain),
            pool: Pool::start(threads_max)?,
            in_progress: AtomicUsize::new(0),
            failures: Mutex::default(),
            keys: RandomState::new(),
            metrics,
            events: EventLog::default(),
            rbac: None,
            session_acls: None,
            has_password_files: false,
            has_tokens: false,
            policies: Vec::new(),
            remote_logins: RemoteLogins::default(),
            watchers: Mutex::default(),
            access_replica: None,
            findings: Arc::default(),
            reloads: watch::Sender::new(0),
        })
    }

    /// Sets whether connected clients follow the reloads of Mosquitto password files.
    #[must_use]
    pub fn with_password_files(mut self, has_password_files: bool) -> Self {
        self.has_password_files = has_password_files;
        self
    }

    /// Sets the Mosquitto policies that Wills are checked against.
    #[must_use]
    pub fn with_policies(mut self, policies: Vec<MosquittoPolicy>) -> Self {
        self.policies = policies;
        self
    }

    /// Sets whether clients can log in with tokens, which may carry their own permissions.
    #[must_use]
    pub fn with_tokens(mut self, has_tokens: bool) -> Self {
        self.has_tokens = has_tokens;
        self
    }

    pub fn has_tokens(&self) -> bool {
        self.has_tokens
    }

    /// Writes failures to this event log.
    #[must_use]
    pub fn with_events(mut self, events: EventLog) -> Self {
        self.events = events;
        self
    }

    /// Makes the permissions of connected clients follow this authenticator's credentials.
    #[must_use]
    pub fn with_rbac(mut self, rbac: Option<FileRbac>) -> Self {
        self.rbac = rbac;
        self
    }

    /// Sets the authenticators that are asked, in order, before the chain.
    #[must_use]
    pub fn with_remotes(mut self, remotes: Vec<Arc<dyn RemoteAuthenticator>>) -> Self {
        self.remotes = remotes;
        self
    }

    /// Makes logins wait until the replica of the built-in users is current. Call it after
    /// `with_remotes`.
    #[must_use]
    pub fn with_access_replica(mut self, replica: Option<Arc<AccessReplica>>) -> Self {
        self.remotes.splice(
            ..0,
            replica
                .clone()
                .map(|replica| replica as Arc<dyn RemoteAuthenticator>),
        );
        self.access_replica = replica;
        self
    }

    /// The source of users and roles: the built-in ones, then those of File RBAC.
    pub fn rbac(&self) -> Option<&FileRbac> {
        self.rbac.as_ref()
    }

    pub fn built_in(&self) -> Option<&Arc<BuiltInUsers>> {
        self.rbac.as_ref()?.built_in()
    }

    /// Sets the ACLs that are checked before a message is queued for a persistent session.
    #[must_use]
    pub fn with_session_acls(mut self, acls: Option<SessionAcls>) -> Self {
        self.session_acls = acls;
        self
    }

    pub(crate) fn session_acls(&self) -> Option<&SessionAcls> {
        self.session_acls.as_ref()
    }

    /// Follows the number of reloads of the credentials.
    pub(crate) fn reloads(&self) -> watch::Receiver<u64> {
        self.reloads.subscribe()
    }

    /// Whether clients send their token as the user name.
    pub(crate) fn takes_token_as_user_name(&self) -> bool {
        self.chain.user_name_is_secret()
    }

    /// Authenticates credentials that need only one step.
    pub(crate) async fn verify(
        self: &Arc<Self>,
        request: Request,
        address: Option<IpAddr>,
        certificate: Option<Arc<str>>,
    ) -> Result<(Arc<Principal>, Option<Arc<RemoteLogin>>), Refusal> {
        let mut login = self
            .open(&request, address)
            .ok_or(Refusal::BUSY)?
            .with_certificate(certificate);
        // Callers with tokens share a client id, and behind a proxy also an address. One's expired
        // token must not block the others. The delay for the address still applies.
        if login.subject.user_name.is_none() {
            login.subject.credential_keys = None;
        }
        match login.first_step(request).outcome().await.verdict {
            Verdict::Accept { principal, .. } => Ok((principal, login.remote())),
            Verdict::Refuse(refusal) => Err(refusal),
            Verdict::Continue { .. } => Err(Refusal::METHOD),
        }
    }

    /// Runs the password check of a remote authenticator on the threads for hashes. `None` if they
    /// are overloaded.
    pub async fn verify_password(
        &self,
        check: impl FnOnce() -> bool + Send + 'static,
    ) -> Option<bool> {
        let answer = move || {
            if check() {
                Answer::Pass
            } else {
                Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS))
            }
        };
        // The size of the password is not known here, so it counts as the longest that MQTT allows.
        Some(matches!(
            self.pool
                .run(None, usize::from(u16::MAX), Box::new(answer))
                .answer()
                .await?,
            Answer::Pass
        ))
    }

    /// Notifies a connection after each reload of the credentials, until `unwatch`. Call it again
    /// when its roles may have changed.
    pub(crate) fn watch(&self, connection: u64, mailbox: ClientMailbox, principal: &Principal) {
        if self.rbac.is_some() || self.has_password_files {
            // A user may name a role that does not exist yet.
            let user = principal.user_name().filter(|_| principal.has_user_roles());
            let record = self
                .built_in()
                .zip(user)
                .and_then(|(users, name)| users.user(name));
            let roles = record
                .as_deref()
                .map(|it| UserRecord::decode(it).roles)
                .unwrap_or_default();
            self.watchers.lock().insert(
                connection,
                mailbox,
                self.built_in().and(Some(principal)),
                &roles,
            );
        }
    }

    pub(crate) fn unwatch(&self, connection: u64) {
        if self.rbac.is_some() || self.has_password_files {
            self.watchers.lock().remove(connection);
        }
    }

    /// Makes the callers that are not MQTT connections check their credentials and permissions
    /// again.
    pub(crate) fn notify_callers(&self) {
        self.reloads.send_modify(|reloads| *reloads += 1);
    }

    /// Makes all connections check their permissions, which they do whenever their timer fires.
    pub fn notify_watchers(&self) {
        self.notify_callers();
        let mailboxes = self.watchers.lock().all();
        mailboxes
            .iter()
            .for_each(|mailbox| mailbox.post(ClientItem::RECHECK));
    }

    /// Like `notify_watchers`, for the connections that a change of the access table may concern.
    pub(crate) fn access_changed(&self, changes: &AccessChanges) {
        if changes.is_everything {
            return self.notify_watchers();
        }
        self.notify_callers();
        let mailboxes = self.watchers.lock().of_records(&changes.keys);
        mailboxes
            .iter()
            .for_each(|mailbox| mailbox.post(ClientItem::RECHECK));
    }

    /// Why `refresh` has found that a client may not stay.
    pub(crate) fn revocation(&self, principal: &Principal) -> &'static str {
        let otherwise = match self.built_in() {
            _ if principal.is_password_revoked() => "the user was removed or its password changed",
            Some(_) => "the user was removed or disabled",
            None => "the user was removed",
        };
        self.built_in()
            .and_then(|users| users.revocation(principal))
            .map_or(otherwise, |refusal| refusal.reason)
    }

    /// Refuses a revoked certificate, and a user that has changed while its password was checked.
    fn check_revocation(&self, subject: &Subject, verdict: Verdict) -> Verdict {
        let (Some(users), Verdict::Accept { principal, data }) = (self.built_in(), &verdict) else {
            return verdict;
        };
        let certified = subject
            .certificate
            .clone()
            .map(|sha256| Arc::new(Principal::clone(principal).with_certificate(sha256)));
        match (
            users.revocation(certified.as_ref().unwrap_or(principal)),
            certified,
        ) {
            (Some(refusal), _) => Verdict::Refuse(refusal),
            (None, Some(principal)) => Verdict::Accept {
                principal,
                data: data.clone(),
            },
            (None, None) => verdict,
        }
    }

    /// Compares a client's permissions with the current credentials.
    pub(crate) fn refresh(&self, principal: &Principal) -> Refreshed {
        if principal.is_password_revoked() {
            return Refreshed::UserRemoved;
        }
        self.rbac
            .as_ref()
            .map_or(Refreshed::Unchanged, |rbac| rbac.refresh(principal))
    }

    /// Starts an authentication. Returns `None` if too many are in progress.
    pub(crate) fn open(
        self: &Arc<Self>,
        request: &Request,
        address: Option<IpAddr>,
    ) -> Option<Login> {
        if self.in_progress.fetch_add(1, Ordering::Relaxed) >= IN_PROGRESS_MAX {
            self.in_progress.fetch_sub(1, Ordering::Relaxed);
            self.metrics.own.login_failed(LoginFailure::Busy);
            return None;
        }
        let network = address.map(network);
        let in_user_name = self.chain.user_name_is_secret();
        let user_name = request
            .user_name
            .as_ref()
            .filter(|name| self.may_log_user_name(name));
        // Without a user name, failures count per client id, so that anonymous clients behind one
        // address do not block each other. The same goes for a token in the user name, or each
        // attempt would count as a new user. It also goes for SCRAM, which names its user later, and
        // whose old password looks new in each attempt.
        let has_method = request.method.is_some();
        let is_nameless = user_name.is_none() || (has_method && request.password.is_none());
        let client_id = is_nameless.then_some(&request.client_id);
        let proves = request.password.is_some() || has_method || in_user_name;
        let credential_keys = proves.then(|| {
            let user = self.keys.hash_one((network, user_name, client_id));
            let password = request.password.as_ref().filter(|_| !has_method);
            let password = password.map(|it| self.keys.hash_one((user, &request.user_name, it)));
            CredentialKeys { user, password }
        });
        let subject = Subject {
            address: address.map(|address| address.to_canonical().to_string().into()),
            client_id: request.client_id.clone(),
            is_id_assigned: false,
            is_connect: false,
            user_name: user_name.cloned(),
            credential_bytes: credential_bytes(request),
            address_key: self.keys.hash_one(network),
            credential_keys,
            has_token: request
                .password
                .as_deref()
                .and_then(|password| str::from_utf8(password).ok())
                .is_some_and(looks_like_token),
            mechanism: None,
            certificate: None,
            remote_login: self.login_generations().map(|_| Arc::default()),
        };
        Some(Login {
            service: Arc::clone(self),
            exchange: None,
            subject,
            permit: Some(Permit(Arc::clone(self))),
        })
    }

    /// Whether a user name is safe to log, because it is not a credential.
    pub fn may_log_user_name(&self, user_name: &str) -> bool {
        !self.chain.user_name_is_secret() && !is_token(user_name)
    }

    fn record(&self, subject: &Subject, refused: Refused<'_>) {
        let recorder = Recorder {
            metrics: &self.metrics,
            events: &self.events,
            findings: &self.findings,
        };
        let attempt = Attempt {
            client_id: Some(&subject.client_id),
            is_id_assigned: subject.is_id_assigned,
            ip: subject.address.as_deref(),
            user_name: subject.user_name.as_deref(),
            is_connect: subject.is_connect,
        };
        recorder.record(attempt, refused);
    }

    /// Records a refusal, and returns how long to delay the response.
    fn refused(&self, subject: &Subject, refusal: Refusal) -> Duration {
        let refused = self.explain(subject, refusal);
        self.record(subject, refused.counted_as(LoginFailure::of(refusal.code)));
        // Neither is the client's fault.
        if refusal == Refusal::BUSY || refusal == Refusal::UNAVAILABLE {
            return Duration::ZERO;
        }
        // An attempt that was blocked without a check does not count against the user again.
        let keys = subject
            .credential_keys
            .filter(|_| refusal != Refusal::TOO_MANY_FAILURES);
        Duration::from_millis(self.failures.lock().failed(
            subject.address_key,
            keys,
            clock::now().mono_ms,
        ))
    }
}

impl Login {
    /// Sets the digests of the client's certificate, which may be revoked.
    pub(crate) fn with_certificate(mut self, sha256: Option<Arc<str>>) -> Self {
        self.subject.certificate = sha256;
        self
    }

    /// The login, if a remote authenticator has accepted it.
    pub(crate) fn remote(&self) -> Option<Arc<RemoteLogin>> {
        self.subject.remote_login.as_ref()?.get().cloned()
    }

    /// Makes a refusal count as that of an MQTT connect.
    pub(crate) fn mark_as_connect(&mut self, is_id_assigned: bool) {
        self.subject.is_connect = true;
        self.subject.is_id_assigned = is_id_assigned;
    }

    /// Starts to authenticate a CONNECT or a re-authentication.
    pub(crate) fn begin(&mut self, request: Request) -> Reply {
        self.first_step(request).into_reply()
    }

    fn first_step(&mut self, request: Request) -> Step {
        let permit = self.permit.take();
        let Self {
            service, subject, ..
        } = self;
        if subject.credential_keys.is_some_and(|keys| {
            service
                .failures
                .lock()
                .is_blocked(keys, clock::now().mono_ms)
        }) {
            return step(
                service,
                subject,
                Answer::Decided(Verdict::Refuse(Refusal::TOO_MANY_FAILURES)),
            );
        }
        ask(service, subject, &Arc::new(request), 0, permit)
    }

    /// Continues with the client's next step.
    pub(crate) fn further(&mut self, data: Option<&Bytes>) -> Reply {
        let claim = self.exchange.as_ref().and_then(Exchange::claim);
        if let Some((mechanism, user)) =
            claim.filter(|(_, user)| self.service.may_log_user_name(user))
        {
            self.subject.mechanism = Some(mechanism);
            self.subject.user_name = Some(user.clone());
        }
        self.subject.credential_bytes += data.map_or(0, Bytes::len);
        let answer = match self.exchange.take() {
            Some(exchange) => exchange.step(data),
            // The machine asks for another step only after `Verdict::Continue`.
            None => Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS)),
        };
        step(&self.service, &self.subject, answer).into_reply()
    }

    /// Stores the exchange state for the client's next step.
    pub(crate) fn keep(&mut self, exchange: Exchange) {
        self.exchange = Some(exchange);
    }

    /// Records that the authentication timed out. It failed only if it was the client's turn.
    pub(crate) fn timed_out(&self) {
        let refused = match self.exchange {
            None => Refused::of(Refusal::BUSY).counted_as(LoginFailure::Busy),
            Some(_) => Refused::new(RefusalCause::LoginTimeout, "authentication took too long")
                .counted_as(LoginFailure::Timeout),
        };
        self.service.record(&self.subject, refused);
    }

    pub(crate) fn client_id(&self) -> &bytestring::ByteString {
        &self.subject.client_id
    }

    /// The claimed user name, if it is safe to log.
    pub(crate) fn user_name(&self) -> Option<&bytestring::ByteString> {
        self.subject.user_name.as_ref()
    }

    pub(crate) fn ip(&self) -> Option<&str> {
        self.subject.address.as_deref()
    }
}

impl Subject {
    fn note_remote(
        &self,
        remote: &Arc<dyn RemoteAuthenticator>,
        request: &Request,
        verdict: &Verdict,
        generation: u64,
    ) {
        if let (Some(login), Verdict::Accept { principal, .. }) = (&self.remote_login, verdict) {
            let address = self.address.clone();
            login.get_or_init(|| {
                Arc::new(RemoteLogin::new(
                    remote, request, address, principal, generation,
                ))
            });
        }
    }
}

fn credential_bytes(request: &Request) -> usize {
    request.client_id.len()
        + request.user_name.as_ref().map_or(0, |name| name.len())
        + request.password.as_ref().map_or(0, Bytes::len)
        + request.data.as_ref().map_or(0, Bytes::len)
}

/// Asks the remote authenticators from index `from` on, and then the chain.
fn ask(
    service: &Arc<AuthService>,
    subject: &Subject,
    request: &Arc<Request>,
    from: usize,
    permit: Option<Permit>,
) -> Step {
    let generation = service.login_generations().map_or(0, |it| it.of(request));
    for (index, remote) in service.remotes.iter().enumerate().skip(from) {
        match remote.begin(request, subject.address.as_deref()) {
            RemoteAnswer::Now(None) => {}
            RemoteAnswer::Now(Some(verdict)) => {
                subject.note_remote(remote, request, &verdict, generation);
                return step(service, subject, Answer::Decided(verdict));
            }
            RemoteAnswer::Later(verdict) => {
                let service = Arc::clone(service);
                let subject = subject.clone();
                let request = Arc::clone(request);
                let remote = Arc::clone(remote);
                return Step::Later(Box::pin(async move {
                    let mut verdict = verdict.await;
                    let latest = service.remote_logins.generations.of(&request);
                    // The answer may be older than a withdrawal.
                    if latest != generation && matches!(verdict, Some(Verdict::Accept { .. })) {
                        verdict = remote
                            .begin(&request, subject.address.as_deref())
                            .verdict()
                            .await;
                    }
                    let next = match verdict {
                        Some(verdict) => {
                            drop(permit);
                            subject.note_remote(&remote, &request, &verdict, latest);
                            step(&service, &subject, Answer::Decided(verdict))
                        }
                        None => ask(&service, &subject, &request, index + 1, permit),
                    };
                    next.outcome().await
                }));
            }
        }
    }
    step(service, subject, service.chain.begin(request, nonce))
}

/// Runs an answer's computation, if it has one, and delays a refusal.
fn step(service: &Arc<AuthService>, subject: &Subject, answer: Answer) -> Step {
    let Answer::Compute(computation) = answer else {
        let (outcome, wait) = conclude(service, subject, answer);
        if wait.is_zero() {
            return Step::Now(outcome);
        }
        return Step::Later(Box::pin(async move {
            delay(wait).await;
            outcome
        }));
    };
    let computed = service.pool.run(
        subject.address.as_deref(),
        subject.credential_bytes,
        computation,
    );
    let service = Arc::clone(service);
    let subject = subject.clone();
    Step::Later(Box::pin(async move {
        let answer = computed
            .answer()
            .await
            .unwrap_or(Answer::Decided(Verdict::Refuse(Refusal::BUSY)));
        let (outcome, wait) = conclude(&service, &subject, answer);
        delay(wait).await;
        outcome
    }))
}

async fn delay(wait: Duration) {
    if !wait.is_zero() {
        actix_rt::time::sleep(wait).await;
    }
}

/// Converts a computed answer into an outcome, and returns how long to delay the response.
fn conclude(service: &AuthService, subject: &Subject, answer: Answer) -> (Outcome, Duration) {
    let (verdict, exchange) = match answer {
        Answer::Decided(verdict) => (service.check_revocation(subject, verdict), None),
        Answer::Challenge { data, exchange } => (Verdict::Continue { data }, Some(exchange)),
        // Not expected here: the chain always decides, and a computation does not return another.
        Answer::Pass | Answer::Compute(_) => (Verdict::Refuse(Refusal::CREDENTIALS), None),
    };
    let wait = match &verdict {
        Verdict::Refuse(refusal) => service.refused(subject, *refusal),
        Verdict::Accept { .. } => {
            if let Some(keys) = subject.credential_keys {
                service.failures.lock().succeeded(keys);
            }
            Duration::ZERO
        }
        Verdict::Continue { .. } => Duration::ZERO,
    };
    (Outcome { verdict, exchange }, wait)
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.in_progress.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Logs a refusal without credentials, at most once in five seconds.
pub(crate) fn log_refusal(
    address: Option<&str>,
    client_id: &str,
    user_name: Option<&str>,
    reason: &str,
) {
    let client_id = loggable_id(client_id);
    let user_name = user_name.map(short);
    crate::warn_limited!(
        FAILED,
        address,
        ?client_id,
        user_name,
        reason,
        "a client is refused"
    );
}

/// A client may send its token as the client id by mistake.
pub(crate) fn loggable_id(client_id: &str) -> &str {
    if is_token(split_key(client_id).1) {
        "(a token, not shown)"
    } else {
        short(client_id)
    }
}

/// Cheaper than `is_token`: the header of a JWT is a JSON object in base64.
fn looks_like_token(text: &str) -> bool {
    text.starts_with("eyJ") && text.contains('.')
}

/// Truncates a name for the log.
fn short(name: &str) -> &str {
    name.char_indices()
        .nth(NAME_CHARS_MAX)
        .map_or(name, |(end, _)| name.get(..end).unwrap_or_default())
}

/// Random printable ASCII without commas.
fn nonce() -> String {
    STANDARD.encode(rand::random::<[u8; NONCE_LEN]>())
}

#[cfg(test)]
#[path = "auth_test.rs"]
mod tests;
