//! The logins that a web service or a database has accepted, and their withdrawal on this node.
//!
//! Only the other system knows whether such a login is still valid. So the node keeps its
//! credentials while a connection, a stream or a delayed Will depends on it, and presents them again
//! in a withdrawal. Any other answer than the first ends the connection or stream. Its Will is then
//! checked against the new answer.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ahash::{AHashMap, RandomState};
use bytes::Bytes;
use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::sync::watch;
use troupemq_core::bounded_cache::BoundedCache;

use super::AuthService;
use super::authorizer::Selector;
use super::remote::{RemoteAnswer, RemoteAuthenticator};
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{ClientItem, ClientMailbox};
use crate::auth::principal::Refreshed;
use crate::auth::{Principal, Refusal, Request, Verdict};
use crate::signal::ConnectionFacts;

/// Names that share a slot are forgotten together, which only costs a request.
const SLOTS: usize = 4096;
/// The memory for the logins of ended connections, and that of one beside its credentials.
const ENDED_BYTES_MAX: usize = 64 * 1024 * 1024;
const LOGIN_BYTES: usize = 768;
/// A Will's delay starts only when the shard has learned of the end of its connection.
const DELAY_MARGIN_MS: u64 = 30_000;
/// The wait for a connection to take notice that its login has ended.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes cached logins unreachable, including those whose answers are on their way. A cache has the
/// generation of a login in its key.
pub struct Generations {
    last: AtomicU64,
    of_all: AtomicU64,
    /// By the hash of a client id or user name.
    of_names: Box<[AtomicU64]>,
    keys: RandomState,
}

impl Generations {
    pub fn of(&self, request: &Request) -> u64 {
        let names = request.user_name.iter().chain([&request.client_id]);
        names
            .map(|name| self.slot(name).load(Ordering::SeqCst))
            .fold(self.of_all.load(Ordering::SeqCst), u64::max)
    }

    /// Forgets the logins with this client id or user name.
    pub fn forget(&self, name: &str) {
        self.advance(self.slot(name));
    }

    pub(crate) fn forget_all(&self) {
        self.advance(&self.of_all);
    }

    fn advance(&self, slot: &AtomicU64) {
        slot.fetch_max(
            self.last.fetch_add(1, Ordering::SeqCst) + 1,
            Ordering::SeqCst,
        );
    }

    fn slot(&self, name: &str) -> &AtomicU64 {
        let index = usize::try_from(self.keys.hash_one(name) % SLOTS as u64);
        &self.of_names[index.unwrap_or_default()]
    }
}

/// An accepted login. It has no `Debug`, because it holds a password.
pub(crate) struct RemoteLogin {
    remote: Arc<dyn RemoteAuthenticator>,
    request: Request,
    address: Option<ByteString>,
    principal: Arc<Principal>,
    /// That of the request before it was sent.
    generation: u64,
    answer: Mutex<Answer>,
}

/// What the withdrawals have found. No state returns to an earlier one.
enum Answer {
    Unchanged,
    /// With the latest answer.
    Changed(Arc<Principal>),
    Refused,
}

impl RemoteLogin {
    pub(super) fn new(
        remote: &Arc<dyn RemoteAuthenticator>,
        request: &Request,
        address: Option<ByteString>,
        principal: &Arc<Principal>,
        generation: u64,
    ) -> Self {
        // Copies, because the slices would keep the whole CONNECT in memory.
        let request = Request {
            client_id: ByteString::from(&*request.client_id),
            user_name: request.user_name.as_deref().map(ByteString::from),
            password: request.password.as_deref().map(Bytes::copy_from_slice),
            ..request.clone()
        };
        Self {
            remote: Arc::clone(remote),
            request,
            address,
            principal: Arc::clone(principal),
            generation,
            answer: Mutex::new(Answer::Unchanged),
        }
    }

    pub(crate) fn request(&self) -> &Request {
        &self.request
    }

    /// The latest answer, if a withdrawal has found it changed and none has found it refused.
    pub(crate) fn changed_answer(&self) -> Option<Arc<Principal>> {
        match &*self.answer.lock() {
            Answer::Changed(principal) => Some(Arc::clone(principal)),
            Answer::Unchanged | Answer::Refused => None,
        }
    }

    fn is_withdrawn(&self) -> bool {
        !matches!(*self.answer.lock(), Answer::Unchanged)
    }
}

/// A session key, and the time of its connect.
type WillKey = (ByteString, u64);

pub(crate) fn will_key(facts: &ConnectionFacts) -> WillKey {
    (facts.client_id.clone(), facts.connected_at_ms)
}

/// A connection or a caller that depends on a login.
#[derive(Clone)]
pub(crate) struct Holder {
    pub(crate) login: Arc<RemoteLogin>,
    /// The principal with its mount point.
    pub(crate) scoped: Arc<Principal>,
    /// With its Will Delay Interval in ms.
    pub(crate) delayed_will: Option<(WillKey, u64)>,
    /// Set for a connection. The channel closes with its `HeldLogin`.
    connection: Option<(ClientMailbox, watch::Sender<()>)>,
}

pub(super) struct RemoteLogins {
    pub(super) generations: Arc<Generations>,
    next_id: AtomicU64,
    holders: Mutex<AHashMap<u64, Holder>>,
    ended: Mutex<BoundedCache<WillKey, Arc<RemoteLogin>>>,
}

impl Default for RemoteLogins {
    fn default() -> Self {
        Self {
            generations: Arc::new(Generations {
                last: AtomicU64::new(0),
                of_all: AtomicU64::new(0),
                of_names: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
                keys: RandomState::new(),
            }),
            next_id: AtomicU64::new(0),
            holders: Mutex::default(),
            ended: Mutex::new(BoundedCache::new(usize::MAX, ENDED_BYTES_MAX)),
        }
    }
}

impl AuthService {
    /// `None` if the node has no authenticator that caches logins.
    pub fn login_generations(&self) -> Option<&Arc<Generations>> {
        let has_any = self.remotes.iter().any(|remote| remote.accepts_logins());
        has_any.then_some(&self.remote_logins.generations)
    }

    /// Whether the login has not been forgotten since its request.
    pub(crate) fn is_current(&self, login: &RemoteLogin) -> bool {
        self.remote_logins.generations.of(&login.request) == login.generation
    }

    /// Lets withdrawals reach a connection, or a caller if there is no mailbox.
    pub(crate) fn hold(
        self: &Arc<Self>,
        login: Arc<RemoteLogin>,
        scoped: Arc<Principal>,
        mailbox: Option<ClientMailbox>,
    ) -> HeldLogin {
        let (sender, receiver) = mailbox.is_some().then(|| watch::channel(())).unzip();
        let holder = Holder {
            login: Arc::clone(&login),
            scoped,
            delayed_will: None,
            connection: mailbox.zip(sender),
        };
        let id = self.remote_logins.next_id.fetch_add(1, Ordering::Relaxed);
        self.remote_logins.holders.lock().insert(id, holder.clone());
        // A withdrawal since the answer has not found this holder.
        if !self.is_current(&login) {
            let service = Arc::clone(self);
            tokio::spawn(async move { service.review(&holder).await });
        }
        HeldLogin {
            service: Arc::clone(self),
            id,
            login,
            _open: receiver,
        }
    }

    pub(crate) fn holders(&self, selector: &Selector) -> Vec<Holder> {
        let is_selected = |it: &&Holder| {
            selector.selects(
                it.scoped.user_name().map(|name| &**name),
                it.scoped.mount_point().map(|it| it.prefix()),
                &it.login.request.client_id,
            )
        };
        self.remote_logins
            .holders
            .lock()
            .values()
            .filter(is_selected)
            .cloned()
            .collect()
    }

    /// The user names that answers have given to the clients that sent this one.
    pub(crate) fn replaced_names(&self, sent: &str) -> BTreeSet<String> {
        let holders = self.remote_logins.holders.lock();
        let ended = self.remote_logins.ended.lock();
        let logins = holders.values().map(|it| &it.login).chain(ended.values());
        logins
            .filter(|it| it.request.user_name.as_deref() == Some(sent))
            .filter_map(|it| it.principal.user_name().map(ToString::to_string))
            .filter(|name| name != sent)
            .collect()
    }

    /// The login of an ended connection whose Will has a delay.
    pub(crate) fn ended_login(&self, facts: &ConnectionFacts) -> Option<Arc<RemoteLogin>> {
        self.remote_logins
            .ended
            .lock()
            .get(&will_key(facts), clock::now().mono_ms)
            .cloned()
    }

    /// Like `is_still_valid`, and ends the holder of a login that is not.
    pub(crate) async fn review(&self, holder: &Holder) -> Option<bool> {
        if self.is_still_valid(&holder.login).await? {
            return Some(true);
        }
        match &holder.connection {
            Some((mailbox, open)) => {
                mailbox.post(ClientItem::RECHECK);
                tokio::time::timeout(CLOSE_TIMEOUT, open.closed())
                    .await
                    .ok()?;
            }
            None => self.notify_callers(),
        }
        Some(false)
    }

    /// Presents the credentials again. `None` if the other system gives no answer.
    pub(crate) async fn is_still_valid(&self, login: &RemoteLogin) -> Option<bool> {
        let request = Request {
            wall_ms: clock::wall_ms(),
            ..login.request.clone()
        };
        let answer = login.remote.begin(&request, login.address.as_deref());
        let accepted = match answer.verdict().await {
            Some(Verdict::Accept { principal, .. }) => Some(principal),
            Some(Verdict::Refuse(it)) if it == Refusal::UNAVAILABLE || it == Refusal::BUSY => {
                return None;
            }
            Some(Verdict::Refuse(_) | Verdict::Continue { .. }) | None => None,
        };
        let is_same = |now: &Principal| self.gives_the_same(&login.principal, now);
        let is_same = accepted.as_deref().is_some_and(is_same);
        let mut answer = login.answer.lock();
        *answer = match (&*answer, accepted) {
            (Answer::Unchanged, _) if is_same => return Some(true),
            (Answer::Refused, _) | (_, None) => Answer::Refused,
            (_, Some(principal)) => Answer::Changed(principal),
        };
        Some(false)
    }

    /// A later expiry is no difference, because a service may count it from each request.
    fn gives_the_same(&self, first: &Principal, now: &Principal) -> bool {
        let first = match self.refresh(first) {
            Refreshed::Changed(with_current_roles) => with_current_roles,
            Refreshed::Unchanged | Refreshed::UserRemoved => first.clone(),
        };
        let end_ms = |it: &Principal| it.expires_at_ms().unwrap_or(u64::MAX);
        end_ms(now) >= end_ms(&first) && first.until(now.expires_at_ms()) == *now
    }
}

impl RemoteAnswer {
    pub(super) async fn verdict(self) -> Option<Verdict> {
        match self {
            Self::Now(verdict) => verdict,
            Self::Later(verdict) => verdict.await,
        }
    }
}

/// Keeps a `Holder` registered until it is dropped.
pub(crate) struct HeldLogin {
    service: Arc<AuthService>,
    id: u64,
    login: Arc<RemoteLogin>,
    _open: Option<watch::Receiver<()>>,
}

impl HeldLogin {
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.login.is_withdrawn()
    }

    pub(crate) fn login(&self) -> &RemoteLogin {
        &self.login
    }

    /// Keeps the login for this long after the connection.
    pub(crate) fn keep_for_will(&self, facts: &ConnectionFacts, delay_s: u32) {
        if let Some(holder) = self.service.remote_logins.holders.lock().get_mut(&self.id) {
            holder.delayed_will = Some((will_key(facts), u64::from(delay_s) * 1000));
        }
    }
}

impl Drop for HeldLogin {
    fn drop(&mut self) {
        let logins = &self.service.remote_logins;
        // It stays locked, so that a withdrawal finds the login in one of the two places.
        let mut holders = logins.holders.lock();
        if let Some((key, delay_ms)) = holders.remove(&self.id).and_then(|it| it.delayed_will) {
            logins.ended.lock().insert(
                key,
                Arc::clone(&self.login),
                LOGIN_BYTES + 2 * super::credential_bytes(&self.login.request),
                clock::now().mono_ms,
                delay_ms + DELAY_MARGIN_MS,
            );
        }
    }
}

impl fmt::Debug for HeldLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldLogin").finish_non_exhaustive()
    }
}
