//! The simulator's replacements for clocks, randomness, threads and sockets.
//!
//! All of a simulated node runs on one thread. The simulator installs the node's `Turn` before it
//! runs the node, and removes it afterwards.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::socket::{Listener, Stream};

/// (entries between snapshots, entries kept before one). Both are small, so that short runs send
/// snapshots.
pub(crate) const LOG_ENTRIES: (u64, u64) = (200, 50);

/// The network as a node sees it.
pub trait Net {
    /// Listens on an address of the current node.
    fn listen(&self, address: SocketAddr) -> io::Result<Listener>;
    /// Connects from the current node.
    fn connect(&self, address: &str)
    -> Box<dyn Future<Output = io::Result<Stream>> + Send + Unpin>;
}

/// The environment of the node that is currently running.
pub struct Turn {
    /// When its process started, by its own monotonic clock.
    pub origin: Instant,
    /// Its wall clock at `origin`, in ms since 1970. A clock jump changes it.
    pub wall_ms_at_origin: u64,
    pub rng: StdRng,
    pub net: Rc<dyn Net>,
}

impl Turn {
    pub fn new(origin: Instant, wall_ms: u64, seed: u64, net: Rc<dyn Net>) -> Self {
        Self {
            origin,
            wall_ms_at_origin: wall_ms,
            rng: StdRng::seed_from_u64(seed),
            net,
        }
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

thread_local! {
    static TURN: RefCell<Option<Turn>> = const { RefCell::new(None) };
    static FLUSHED: RefCell<Option<oneshot::Receiver<()>>> = const { RefCell::new(None) };
}

/// Makes the current `blocking` call return only when `flushed` resolves. A stalled disk calls
/// this, because it cannot block the simulator's only thread.
pub fn block_until(flushed: oneshot::Receiver<()>) {
    FLUSHED.set(Some(flushed));
}

/// Runs `work`, and also returns the flush that it has to wait for.
pub(super) fn run_blocking<R>(work: impl FnOnce() -> R) -> (R, Option<oneshot::Receiver<()>>) {
    FLUSHED.take();
    (work(), FLUSHED.take())
}

/// Installs a node's environment, or none. Returns the previous one.
pub fn swap(turn: Option<Turn>) -> Option<Turn> {
    TURN.replace(turn)
}

pub(crate) fn is_on() -> bool {
    TURN.with_borrow(Option::is_some)
}

pub(super) fn wall_ms() -> Option<u64> {
    TURN.with_borrow(|turn| {
        turn.as_ref()
            .map(|turn| turn.wall_ms_at_origin.saturating_add(turn.elapsed_ms()))
    })
}

/// At least 1, as `clock::monotonic_ms` promises.
pub(super) fn monotonic_ms() -> Option<u64> {
    TURN.with_borrow(|turn| turn.as_ref().map(|turn| turn.elapsed_ms() + 1))
}

pub(super) fn origin() -> Option<Instant> {
    TURN.with_borrow(|turn| turn.as_ref().map(|turn| turn.origin))
}

pub(super) fn with_rng<T>(draw: impl FnOnce(&mut StdRng) -> T) -> Option<T> {
    TURN.with_borrow_mut(|turn| turn.as_mut().map(|turn| draw(&mut turn.rng)))
}

pub(super) fn net() -> Option<Rc<dyn Net>> {
    TURN.with_borrow(|turn| turn.as_ref().map(|turn| Rc::clone(&turn.net)))
}
