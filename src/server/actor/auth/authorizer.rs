//! The interface to an authorization service, and the withdrawal of its cached answers on this
//! node.

use std::ops::AddAssign;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ahash::AHashMap;
use bytestring::ByteString;
use futures_util::future::{BoxFuture, join};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::auth::{Attributes, Principal};
pub use crate::session::authorization::{Action, Question, ServiceAnswer};
use crate::session::mount::split_key;

/// The pause before the service is asked again about a subscription for which it gave no answer.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A service that decides about topics. It is implemented outside this crate, which has no HTTP
/// client.
pub trait RemoteAuthorizer: Send + Sync {
    /// Asks the service. The future must end within 30 s, and may be dropped.
    ///
    /// `generation` grows with each withdrawal. Equal questions may share a request only within one
    /// generation, because an older request may still bring the withdrawn answer.
    fn authorize(
        &self,
        subject: &Subject,
        question: &Question,
        generation: u64,
    ) -> BoxFuture<'static, ServiceAnswer>;

    /// How long a connection may use an answer.
    fn cache_ttl(&self) -> Duration;

    /// False while the node starts, when every question would go unanswered.
    fn is_started(&self) -> bool {
        true
    }
}

/// The client that a question is about.
#[derive(Debug, Clone, Default)]
pub struct Subject {
    /// The client's own id, not its session key.
    pub client_id: ByteString,
    pub user_name: Option<Arc<str>>,
    pub address: Option<Arc<str>>,
    pub listener: Arc<str>,
    /// The common name of a verified certificate.
    pub common_name: Option<ByteString>,
    pub attributes: Attributes,
    pub mount_point: Option<Arc<str>>,
}

/// Selects the clients that match all given fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Selector {
    pub user_name: Option<String>,
    /// A client's own id, or its session key.
    pub client_id: Option<String>,
    /// A prefix, with or without its final `/`.
    pub mount_point: Option<String>,
}

impl Selector {
    fn matches(&self, subject: &Subject) -> bool {
        self.selects(
            subject.user_name.as_deref(),
            subject.mount_point.as_deref(),
            &subject.client_id,
        )
    }

    pub(crate) fn selects(
        &self,
        user_name: Option<&str>,
        prefix: Option<&str>,
        own_id: &str,
    ) -> bool {
        self.user_name
            .as_deref()
            .is_none_or(|name| user_name == Some(name))
            && self.mount_point.as_deref().is_none_or(|wanted| {
                matches!(
                    prefix.unwrap_or_default().strip_prefix(wanted),
                    Some("" | "/")
                )
            })
            && self
                .client_id
                .as_deref()
                .is_none_or(|id| id == own_id || split_key(id) == (prefix, own_id))
    }
}

/// The result of a withdrawal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The connections whose answers were discarded.
    pub connections: u64,
    /// The subscriptions that were removed.
    pub subscriptions: u64,
    /// The clients whose login or subscriptions could not all be checked. They keep those.
    pub unavailable: u64,
    /// The connections that were closed, because their login has changed.
    #[serde(default)]
    pub logins: u64,
    /// The offline clients with a Will whose credentials are gone.
    #[serde(default)]
    pub unchecked: u64,
}

impl AddAssign for Withdrawal {
    fn add_assign(&mut self, other: Self) {
        self.connections += other.connections;
        self.subscriptions += other.subscriptions;
        self.unavailable += other.unavailable;
        self.logins += other.logins;
        self.unchecked += other.unchecked;
    }
}

/// A node's authorization service, and the connections that depend on its answers.
pub struct Authorizer {
    remote: Arc<dyn RemoteAuthorizer>,
    generation: AtomicU64,
    next_watch: AtomicU64,
    watched: Mutex<AHashMap<u64, Arc<Watched>>>,
}

struct Watched {
    subject: Arc<Subject>,
    /// `None` once the connection has ended.
    requests: Mutex<Option<(Replies, Waker)>>,
}

impl Authorizer {
    pub(crate) fn new(remote: Arc<dyn RemoteAuthorizer>) -> Self {
        Self {
            remote,
            generation: AtomicU64::new(0),
            next_watch: AtomicU64::new(0),
            watched: Mutex::default(),
        }
    }

    /// Asks the service, without a cache. A report has the payload of its message, so a
    /// subscription to reports also needs the permission for the filter inside it.
    pub fn ask(&self, subject: &Subject, question: &Question) -> BoxFuture<'static, ServiceAnswer> {
        let ask = |question: &Question| self.remote.authorize(subject, question, self.generation());
        let Some(inner) = question.about_reported_topics() else {
            return ask(question);
        };
        let both = join(ask(question), ask(&inner));
        Box::pin(async move {
            let (outer, inner) = both.await;
            outer.and(inner)
        })
    }

    /// Makes the selected connections of this node discard their answers, ask about their
    /// subscriptions again and remove the denied ones. It resolves when they have. They continue if
    /// the future is dropped.
    pub(crate) async fn withdraw(&self, selector: &Selector) -> Withdrawal {
        self.generation.fetch_add(1, Ordering::SeqCst);
        let selected: Vec<_> = self
            .watched
            .lock()
            .values()
            .filter(|it| selector.matches(&it.subject))
            .cloned()
            .collect();
        let replies: Vec<_> = selected.iter().map(|watched| watched.request()).collect();
        let mut total = Withdrawal::default();
        for reply in replies {
            // A connection that ends does not reply. Its session is checked when it is resumed.
            total += reply.await.unwrap_or_default();
        }
        total
    }

    pub(crate) fn is_started(&self) -> bool {
        self.remote.is_started()
    }

    /// The number of withdrawals on this node so far.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Leaves a client's permissions to the service, unless the client is a superuser.
    pub(crate) fn apply_to(&self, principal: Principal) -> Principal {
        principal
            .asking_service(u64::try_from(self.remote.cache_ttl().as_millis()).unwrap_or(u64::MAX))
    }

    pub(crate) fn watch(self: &Arc<Self>, subject: Arc<Subject>) -> Watch {
        let watched = Arc::new(Watched {
            subject,
            requests: Mutex::new(Some((Replies::default(), Waker::noop().clone()))),
        });
        let id = self.next_watch.fetch_add(1, Ordering::Relaxed);
        self.watched.lock().insert(id, Arc::clone(&watched));
        Watch {
            authorizer: Arc::clone(self),
            id,
            watched,
        }
    }
}

impl Watched {
    fn request(&self) -> oneshot::Receiver<Withdrawal> {
        let (sender, reply) = oneshot::channel();
        if let Some((replies, waker)) = &mut *self.requests.lock() {
            replies.append(Replies(vec![sender]));
            waker.wake_by_ref();
        }
        reply
    }
}

/// Receives the withdrawals for one connection, until it is dropped.
pub(crate) struct Watch {
    authorizer: Arc<Authorizer>,
    id: u64,
    watched: Arc<Watched>,
}

impl Watch {
    pub(crate) fn authorizer(&self) -> &Arc<Authorizer> {
        &self.authorizer
    }

    pub(crate) fn poll_withdrawals(&self, cx: &Context<'_>) -> Poll<Replies> {
        let mut requests = self.watched.requests.lock();
        let Some((replies, waker)) = &mut *requests else {
            return Poll::Pending;
        };
        waker.clone_from(cx.waker());
        if replies.0.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(std::mem::take(replies))
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.authorizer.watched.lock().remove(&self.id);
        *self.watched.requests.lock() = None;
    }
}

/// The withdrawals that wait for one connection.
#[derive(Default)]
pub(crate) struct Replies(Vec<oneshot::Sender<Withdrawal>>);

impl Replies {
    /// Also forgets the callers that have stopped waiting, which bounds the list.
    pub(crate) fn append(&mut self, more: Self) {
        self.0.retain(|reply| !reply.is_closed());
        self.0.extend(more.0);
    }

    pub(crate) fn send(self, subscriptions: usize, is_complete: bool) {
        let result = Withdrawal {
            connections: 1,
            subscriptions: subscriptions as u64,
            unavailable: u64::from(!is_complete),
            unchecked: 0,
            logins: 0,
        };
        self.0.into_iter().for_each(|reply| _ = reply.send(result));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::actor::fixture::ByTopic;

    fn subject(user: &str) -> Arc<Subject> {
        let user_name = Some(user.into());
        let mount_point = Some("a/".into());
        Arc::new(Subject {
            client_id: "c".into(),
            user_name,
            mount_point,
            ..Subject::default()
        })
    }

    #[test]
    fn a_client_is_selected_by_its_own_id_or_its_session_key() {
        let selects = |id: &str| {
            Selector {
                client_id: Some(id.into()),
                ..Selector::default()
            }
            .matches(&subject("ann"))
        };
        assert_eq!(
            ["c", "mount:a/#c", "mount:b/#c", "d"].map(selects),
            [true, true, false, false]
        );
    }

    #[test]
    fn a_withdrawal_waits_until_each_selected_connection_has_replied_or_ended() {
        let authorizer = Arc::new(Authorizer::new(Arc::new(ByTopic)));
        let cx = &mut Context::from_waker(Waker::noop());
        let [replying, ending, other] =
            ["ann", "ann", "bob"].map(|user| authorizer.watch(subject(user)));
        let selector = Selector {
            user_name: Some("ann".into()),
            ..Selector::default()
        };
        let mut withdrawal = pin!(authorizer.withdraw(&selector));
        assert!(
            withdrawal.as_mut().poll(cx).is_pending() && other.poll_withdrawals(cx).is_pending()
        );
        let Poll::Ready(replies) = replying.poll_withdrawals(cx) else {
            panic!("no request")
        };
        replies.send(2, false);
        assert!(withdrawal.as_mut().poll(cx).is_pending());
        drop(ending);
        assert_eq!(
            withdrawal.poll(cx),
            Poll::Ready(Withdrawal {
                connections: 1,
                subscriptions: 2,
                unavailable: 1,
                unchecked: 0,
                logins: 0
            })
        );
        assert_eq!(
            (authorizer.generation(), authorizer.watched.lock().len()),
            (1, 2)
        );
    }
}
