//! The accepted connections that wait for their turn: for a token of the listener's connect rate,
//! or without a rate for the arbiter's [`HandshakePacer`].
//!
//! The order is that of a [`LoginQueue`]: the oldest connection goes first, unless the arbiter's
//! clients are giving up. A connection leaves the queue when its client does.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use troupemq_core::token_bucket::TokenBucket;

use super::connection::Endpoint;
use super::departure::{has_left, left};
use super::pacer::HandshakePacer;
use super::socket::PassLimit;
use crate::actor::auth::queue::{LoginQueue, Order, Ticket};
use crate::config::settings::ConnectOverload;

/// The longest wait for a token.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(5);
/// The most connections in one backlog. Each holds a socket and less than 1 KB.
const WAITING_MAX: usize = 10_000;
/// While clients give up, this many connections are accepted for each plain one that starts. The
/// waiting connections thus move from the kernel's queue into this one.
const ACCEPTS_PER_START: usize = 2;

pub(super) struct Backlog {
    turns: Turns,
    waiting: Mutex<Waiting>,
}

/// What gives connections their turns.
enum Turns {
    /// All arbiters share this backlog. It holds as many connections as get a token in `DELAY_MAX`,
    /// and a further one evicts the last in the order.
    Rate { bucket: TokenBucket, began: Instant },
    /// This backlog belongs to one arbiter, and evicts nothing. While it is full, new connections
    /// stay in the kernel.
    Pacer {
        is_plain: bool,
        places: Arc<Semaphore>,
    },
}

struct Waiting {
    queue: LoginQueue<oneshot::Sender<()>>,
    /// Whether `serve` is running.
    is_served: bool,
}

/// A connection's place in a backlog.
pub(super) struct Place {
    backlog: Arc<Backlog>,
    ticket: Ticket,
    turn: oneshot::Receiver<()>,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The decision on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Admitted,
    /// The connection is above the connect rate.
    Refused,
    /// The client has left, and has used no turn.
    Left,
}

/// What becomes of a connection that was just accepted.
pub(super) enum Entry {
    Decided(Admission),
    Waits(Place),
}

impl Backlog {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast rounds down and saturates"
    )]
    pub(super) fn with_rate(limit: ConnectOverload) -> Arc<Self> {
        let turns = Turns::Rate {
            bucket: TokenBucket::new(limit.rate, limit.burst),
            began: Instant::now(),
        };
        let len_max = (limit.rate * DELAY_MAX.as_secs_f64()) as usize;
        Self::new(turns, len_max.min(WAITING_MAX))
    }

    /// For the current arbiter. `is_plain` says that connections have no handshake.
    pub(super) fn paced(is_plain: bool) -> Arc<Self> {
        let places = Arc::new(Semaphore::new(WAITING_MAX));
        Self::new(Turns::Pacer { is_plain, places }, usize::MAX)
    }

    fn new(turns: Turns, len_max: usize) -> Arc<Self> {
        let waiting = Mutex::new(Waiting {
            queue: LoginQueue::new(len_max, usize::MAX),
            is_served: false,
        });
        Arc::new(Self { turns, waiting })
    }

    pub(super) fn has_rate(&self) -> bool {
        matches!(self.turns, Turns::Rate { .. })
    }

    /// Returns when the next connection may be accepted.
    pub(super) async fn wait_for_place(&self) {
        if let Turns::Pacer { places, .. } = &self.turns
            && places.available_permits() == 0
        {
            drop(places.acquire().await);
        }
    }

    pub(super) fn enter(
        self: &Arc<Self>,
        stream: &TcpStream,
        peer: SocketAddr,
        endpoint: &Endpoint,
    ) -> Entry {
        if has_left(stream, endpoint) {
            return Entry::Decided(Admission::Left);
        }
        let permit = match &self.turns {
            Turns::Rate { bucket, began } => {
                match bucket.reserve(began.elapsed(), Duration::ZERO) {
                    Some(_) => return Entry::Decided(Admission::Admitted),
                    None => None,
                }
            }
            Turns::Pacer { is_plain, places } => {
                let is_served = self.waiting.lock().is_served;
                if !is_served && HandshakePacer::current().try_start(*is_plain) {
                    return Entry::Decided(Admission::Admitted);
                }
                Arc::clone(places).try_acquire_owned().ok()
            }
        };
        let (sender, mut turn) = oneshot::channel();
        let address = peer.ip().to_string();
        let mut waiting = self.waiting.lock();
        let (ticket, evicted) = waiting.queue.push(Some(&address), sender, 0, order());
        drop(evicted);
        if turn.try_recv() == Err(oneshot::error::TryRecvError::Closed) {
            return Entry::Decided(Admission::Refused);
        }
        if !std::mem::replace(&mut waiting.is_served, true) {
            actix_rt::spawn(Arc::clone(self).serve());
        }
        Entry::Waits(Place {
            backlog: Arc::clone(self),
            ticket,
            turn,
            _permit: permit,
        })
    }

    /// Gives turns until no connection waits.
    async fn serve(self: Arc<Self>) {
        match &self.turns {
            Turns::Rate { bucket, began } => {
                // The time of each token follows from that of the last, so a late timer loses none.
                let mut at = began.elapsed();
                loop {
                    at += bucket.reserve(at, Duration::MAX).unwrap_or_default();
                    sleep_until(*began + at).await;
                    if !self.serve_next() {
                        return;
                    }
                }
            }
            Turns::Pacer { is_plain, .. } => {
                let mut pass = PassLimit::new();
                let pacer = HandshakePacer::current();
                loop {
                    let accepts = if *is_plain && pacer.window().has_impatient_clients() {
                        ACCEPTS_PER_START
                    } else {
                        1
                    };
                    for _ in 0..accepts {
                        pass.take().await;
                    }
                    pacer.wait_to_start(*is_plain).await;
                    if !self.serve_next() {
                        return;
                    }
                }
            }
        }
    }

    /// Returns false if `serve` must end.
    fn serve_next(&self) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.is_served = self.give_turn(&mut waiting);
        waiting.is_served
    }

    /// Returns false, and the token to its bucket, if no connection waits.
    fn give_turn(&self, waiting: &mut Waiting) -> bool {
        let is_taken =
            std::iter::from_fn(|| waiting.queue.pop(order())).any(|turn| turn.send(()).is_ok());
        if let (false, Turns::Rate { bucket, .. }) = (is_taken, &self.turns) {
            bucket.give_back(1);
        }
        is_taken
    }
}

fn order() -> Order {
    HandshakePacer::current().window().order()
}

impl Place {
    pub(super) async fn wait(mut self, stream: &TcpStream, endpoint: &Endpoint) -> Admission {
        let has_rate = self.backlog.has_rate();
        let expired = async {
            if has_rate {
                sleep(DELAY_MAX).await
            } else {
                pending().await
            }
        };
        let (has_turn, has_left) = tokio::select! {
            biased;
            turn = &mut self.turn => (Some(turn.is_ok()), has_left(stream, endpoint)),
            () = left(stream, endpoint) => (None, true),
            () = expired => (None, has_left(stream, endpoint)),
        };
        let has_turn = has_turn.unwrap_or_else(|| {
            // Another thread may give the turn until this is done.
            self.withdraw();
            self.turn.try_recv().is_ok()
        });
        match (has_left, has_turn) {
            (false, true) => Admission::Admitted,
            (false, false) => Admission::Refused,
            (true, true) => {
                self.backlog.give_turn(&mut self.backlog.waiting.lock());
                Admission::Left
            }
            (true, false) => Admission::Left,
        }
    }

    fn withdraw(&self) {
        self.backlog.waiting.lock().queue.remove(self.ticket);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.withdraw();
    }
}

#[cfg(test)]
#[path = "backlog_test.rs"]
mod tests;
