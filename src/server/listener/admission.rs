//! Decides on each accepted connection. It is opened, waits in a [`Backlog`], or is refused.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::backlog::{Admission, Backlog, Entry, Place};
use super::departure;
use super::open_files::{self, FileBudget};
use super::pacer::HandshakePacer;
use super::refusal::{MEMORY_FULL, RATE_EXCEEDED, Reason};
use super::{Listener, open, record_refusal};
use crate::actor::findings::RefusalCause;
use crate::actor::worker::hub::Local;
use crate::telemetry::RateLimited;

static NO_FILES: RateLimited = RateLimited::new(Duration::from_secs(5));
static NO_MEMORY: RateLimited = RateLimited::new(Duration::from_secs(10));
static OVER_RATE: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Admits the connections of one listener on one arbiter.
pub(super) struct Admitter {
    pub(super) local: Rc<Local>,
    pub(super) listener: Arc<Listener>,
    /// `None` without connect overload protection.
    pub(super) backlog: Option<Arc<Backlog>>,
    pub(super) files: FileBudget,
    pub(super) stop: CancellationToken,
}

impl Admitter {
    pub(super) fn admit(self: &Rc<Self>, stream: TcpStream, peer: SocketAddr) {
        let node = self.local.node();
        let listener = &self.listener.endpoint.listener.name;
        if self.files.is_reserved(&stream) {
            node.metrics.own.connects_refused_total.inc();
            crate::warn_limited!(
                NO_FILES,
                limit = open_files::allowed(),
                "closing new connections: the remaining open files are reserved for the node; raise the hard limit (`ulimit -Hn`)"
            );
            let reason = "the node has reached its limit on open files";
            return record_refusal(node, peer, RefusalCause::OpenFiles, reason);
        }
        if !node.memory_admission().admit_socket() {
            crate::warn_limited!(
                NO_MEMORY,
                listener = &**listener,
                "refusing new connections: the memory is full; add nodes, or give them more memory"
            );
            return self.refuse(MEMORY_FULL, stream, peer);
        }
        let Some(backlog) = &self.backlog else {
            return self.carry_out(Admission::Admitted, stream, peer);
        };
        match backlog.enter(&stream, peer, &self.listener.endpoint) {
            Entry::Decided(admission) => self.carry_out(admission, stream, peer),
            Entry::Waits(place) => {
                if backlog.has_rate() {
                    node.metrics.own.connects_held_total.inc();
                    crate::warn_limited!(
                        OVER_RATE,
                        listener = &**listener,
                        "delaying connections above connect-overload-protection/connect-rate"
                    );
                }
                actix_rt::spawn(Rc::clone(self).wait(place, stream, peer));
            }
        }
    }

    /// Returns when the next connection may be accepted.
    pub(super) async fn wait_for_place(&self) {
        if let Some(backlog) = &self.backlog {
            backlog.wait_for_place().await;
        }
    }

    async fn wait(self: Rc<Self>, place: Place, stream: TcpStream, peer: SocketAddr) {
        let endpoint = &self.listener.endpoint;
        let room = self.local.node().memory_admission();
        room.connection_opened(endpoint.tls.is_some());
        let admission = tokio::select! {
            admission = place.wait(&stream, endpoint) => Some(admission),
            () = self.stop.cancelled() => None,
        };
        room.connection_closed(endpoint.tls.is_some());
        if let Some(admission) = admission {
            self.carry_out(admission, stream, peer);
        }
    }

    fn carry_out(&self, admission: Admission, stream: TcpStream, peer: SocketAddr) {
        match admission {
            Admission::Admitted => {
                let listener = Arc::clone(&self.listener);
                open(Rc::clone(&self.local), listener, stream, peer);
            }
            Admission::Refused => {
                self.local.node().metrics.own.connects_refused_total.inc();
                crate::warn_limited!(
                    OVER_RATE,
                    listener = &*self.listener.endpoint.listener.name,
                    "closing connections above connect-overload-protection/connect-rate"
                );
                self.refuse(RATE_EXCEEDED, stream, peer);
            }
            Admission::Left => {
                if departure::close(stream, &self.listener.endpoint) {
                    self.local.connect_window.note_abandoned();
                }
            }
        }
    }

    /// Performs the handshakes at a low priority, so that the client can be told why it is refused.
    fn refuse(&self, reason: Reason, stream: TcpStream, peer: SocketAddr) {
        record_refusal(self.local.node(), peer, reason.cause, reason.text);
        let Some(refusal) = self.listener.refusals.begin(reason) else {
            return;
        };
        let listener = Arc::clone(&self.listener);
        actix_rt::spawn(refusal.send(async move {
            // Boxed, so that a refusal that waits for its turn stays small.
            let mut handshake = Box::pin(listener.endpoint.open(stream, peer, &listener.settings));
            let mut ticket = HandshakePacer::current().ticket();
            Some(ticket.pace(handshake.as_mut()).await.ok()??.transport)
        }));
    }
}
