//! Requests and one-way messages between the nodes, for services such as the REST API.
//!
//! A service has a name and encodes its own bodies. Nodes of different releases talk to each other,
//! so a body's format may only grow compatibly. Nothing is resent: a message is lost if the link
//! breaks, and a request then times out.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Semaphore, oneshot};

use super::ServerContext;
use crate::cluster::{PeerMessage, random};
use crate::replica::NodeId;

/// The timeout of a request that the peer answers from its memory.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most requests that a node serves at once.
const SERVING_MAX: usize = 65_536;
/// The ticket of a message that gets no response.
const ONE_WAY: u64 = 0;

/// The body of a response, or an error text for the caller.
pub type Response = Result<Bytes, String>;
type Handler = Arc<dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Response> + Send + Sync>;

/// Why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("the node is not reachable")]
    Unreachable,
    #[error("the node did not respond in time")]
    Timeout,
    /// The handler's error, or the node has no such service.
    #[error("{0}")]
    Failed(String),
}

/// The services of this node, and its requests that await a response.
pub(crate) struct Calls {
    handlers: RwLock<HashMap<&'static str, Handler>>,
    pending: Mutex<HashMap<u64, oneshot::Sender<Response>>>,
    /// 0 until the first request. It then starts at random, so that a response to an earlier
    /// process matches no request.
    next_ticket: AtomicU64,
    serving: Arc<Semaphore>,
}

impl Default for Calls {
    fn default() -> Self {
        Self {
            handlers: RwLock::default(),
            pending: Mutex::default(),
            next_ticket: AtomicU64::new(0),
            serving: Arc::new(Semaphore::new(SERVING_MAX)),
        }
    }
}

impl Calls {
    fn ticket(&self) -> u64 {
        if self.next_ticket.load(Ordering::Relaxed) == 0 {
            let first = (random::random::<u64>() >> 1) + 1;
            let _set_by_another =
                self.next_ticket
                    .compare_exchange(0, first, Ordering::Relaxed, Ordering::Relaxed);
        }
        self.next_ticket.fetch_add(1, Ordering::Relaxed)
    }

    fn start(&self, from: NodeId, service: &str, body: Bytes) -> BoxFuture<'static, Response> {
        let handler = self.handlers.read().get(service).cloned();
        match handler {
            Some(handler) => handler(from, body),
            None => Box::pin(std::future::ready(Err(format!(
                "the node does not run the service {service}"
            )))),
        }
    }

    /// Drops the handlers, which may hold the `ServerContext`.
    pub(crate) fn clear(&self) {
        let handlers = std::mem::take(&mut *self.handlers.write());
        drop(handlers);
    }
}

/// Forgets a request when its caller stops waiting.
struct Pending<'a>(&'a Calls, u64);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.pending.lock().remove(&self.1);
    }
}

impl ServerContext {
    /// Serves requests and messages for `service`.
    ///
    /// `handler` is called in the order of arrival, on a thread of the cluster's runtime, where its
    /// future runs too. Neither may block or compute for long: move such work to another runtime.
    pub fn serve_calls<F>(
        &self,
        service: &'static str,
        handler: impl Fn(NodeId, Bytes) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Response> + Send + 'static,
    {
        self.calls.handlers.write().insert(
            service,
            Arc::new(move |from, body| Box::pin(handler(from, body))),
        );
    }

    /// Sends a request to a node, which may be this one, and waits for its response.
    pub async fn call(
        &self,
        peer: NodeId,
        service: &'static str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let response = if peer == self.id() {
            tokio::time::timeout(timeout, self.calls.start(peer, service, body))
                .await
                .map_err(|_| CallError::Timeout)?
        } else {
            let ticket = self.calls.ticket();
            let (sender, response) = oneshot::channel();
            self.calls.pending.lock().insert(ticket, sender);
            let _pending = Pending(&self.calls, ticket);
            self.send_call(peer, service, ticket, body)?;
            tokio::time::timeout(timeout, response)
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or(CallError::Timeout)?
        };
        response.map_err(CallError::Failed)
    }

    /// Sends a message that gets no response. Messages to one node arrive in order.
    pub fn notify(
        &self,
        peer: NodeId,
        service: &'static str,
        body: Bytes,
    ) -> Result<(), CallError> {
        if peer == self.id() {
            tokio::spawn(self.calls.start(peer, service, body));
            return Ok(());
        }
        self.send_call(peer, service, ONE_WAY, body)
    }

    fn send_call(
        &self,
        peer: NodeId,
        service: &'static str,
        ticket: u64,
        body: Bytes,
    ) -> Result<(), CallError> {
        let cluster = self
            .cluster()
            .filter(|cluster| cluster.is_connected_to(peer))
            .ok_or(CallError::Unreachable)?;
        let call = PeerMessage::Call {
            service: ByteString::from_static(service),
            ticket,
            body,
        };
        if cluster.send(peer, call) {
            Ok(())
        } else {
            Err(CallError::Unreachable)
        }
    }

    /// Serves a peer's request.
    pub(crate) fn on_call(&self, from: NodeId, service: &str, ticket: u64, body: Bytes) {
        let Some(cluster) = self.cluster().cloned() else {
            return;
        };
        let respond = move |response: Response| {
            let (is_error, body) =
                response.map_or_else(|text| (true, text.into()), |body| (false, body));
            // If the response is lost, the caller times out.
            let _sent = ticket != ONE_WAY
                && cluster.send(
                    from,
                    PeerMessage::Response {
                        ticket,
                        is_error,
                        body,
                    },
                );
        };
        let Ok(permit) = Arc::clone(&self.calls.serving).try_acquire_owned() else {
            return respond(Err("the node is busy".to_owned()));
        };
        let serving = self.calls.start(from, service, body);
        tokio::spawn(async move {
            respond(serving.await);
            drop(permit);
        });
    }

    pub(crate) fn on_response(&self, ticket: u64, is_error: bool, body: Bytes) {
        if let Some(caller) = self.calls.pending.lock().remove(&ticket) {
            let _ = caller.send(if is_error {
                Err(String::from_utf8_lossy(&body).into_owned())
            } else {
                Ok(body)
            });
        }
    }
}
