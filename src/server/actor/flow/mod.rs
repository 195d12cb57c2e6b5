//! Backpressure: receiver windows, peer streams, credits, bandwidth throttling, event-loop lag and
//! the disk budget. Also the retained values that each subscriber was sent.

pub(crate) mod cluster_budget;
pub mod credits;
#[doc(hidden)]
pub mod delays;
pub mod disk_budget;
pub(crate) mod excess_room;
#[doc(hidden)]
pub mod flush_time;
pub mod load;
pub mod loop_lag;
pub(crate) mod peer_stream;
pub mod rate_limit;
pub(crate) mod read_ahead;
pub(crate) mod receiver_window;
pub(crate) mod send_ahead;
pub(crate) mod sent_values;
pub(crate) mod tenant_pending;
pub mod throttle;

#[doc(hidden)]
pub use crate::actor::memory::buffers::read_budget;
#[doc(hidden)]
pub use crate::compat::congestion;
