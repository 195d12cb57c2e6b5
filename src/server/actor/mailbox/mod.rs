//! What the actors post to each other, and their interfaces to the outside. An inbox never refuses an
//! item, so each source of items has a limit of its own.
//!
//! | File | Contents |
//! | --- | --- |
//! | `inbox.rs`, `messages.rs` | Inboxes, and the message types of all actors |
//! | `packed_targets.rs` | A compact form of the receivers of a message |
//! | `shared_in_flight.rs`, `seq_set.rs`, `member_backlog.rs` | The entries of shared subscriptions that local members have or await |
//! | `transport.rs`, `clock.rs`, `patterns.rs` | The interfaces to sockets, to time and to KubeMQ's patterns |
//! | `critical.rs` | Stops the process when a critical actor panics |

pub mod clock;
pub(crate) mod critical;
pub mod inbox;
pub(crate) mod member_backlog;
pub mod messages;
pub(crate) mod packed_targets;
pub mod patterns;
pub(crate) mod seq_set;
pub(crate) mod shared_in_flight;
pub mod transport;
