//! The state of backpressure and of rate limits, which slow a sender before a queue overflows. The
//! actors and `publish` act on it.
//!
//! | File | Contents |
//! | --- | --- |
//! | `receiver_window.rs` | The messages that this node may route to each receiver |
//! | `peer_stream.rs` | The unacknowledged messages for one peer |
//! | `send_ahead.rs` | How far a connection sends ahead of its stored acknowledgements |
//! | `tenant_pending.rs` | The messages of each tenant that no replica shows yet |
//! | `rate_limit.rs`, `read_ahead.rs`, `throttle.rs` | The configured rates of a client and of the node |
//! | `load.rs`, `loop_lag.rs`, `credits.rs` | The overload level, and the credits that follow from it |
//! | `flush_time.rs`, `delays.rs` | The delays from each node's disk, CPU limit and network |

pub mod credits;
pub mod delays;
pub(crate) mod flush_time;
pub mod load;
pub(crate) mod loop_lag;
pub(crate) mod peer_stream;
pub mod rate_limit;
pub(crate) mod read_ahead;
pub(crate) mod receiver_window;
pub(crate) mod room_waits;
pub(crate) mod send_ahead;
pub(crate) mod tenant_pending;
pub mod throttle;
