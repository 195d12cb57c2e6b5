//! The bounded in-memory queues of a node: the queue of a connection (QoS 0, and QoS 1/2 of
//! non-persistent sessions) and the dispatcher of a shared subscription.
//!
//! Push and pop return outcomes, so no message is dropped silently.

pub mod byte_limits;
pub(crate) mod client_queue;
pub mod dispatch;
pub mod prefetch;

pub use byte_limits::ByteLimits;
pub use client_queue::{ClientQueue, End, Pop, Push, QueueLimits};
pub use dispatch::{Dispatched, Dispatcher};
pub use prefetch::{PrefetchWindow, ReserveRequest, SharedQueueView};
