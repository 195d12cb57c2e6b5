//! The parts that each arbiter has once. Its connections share them through `hub::Local`, without
//! locks.
//!
//! | File | Contents |
//! | --- | --- |
//! | `hub.rs` | The hub, which passes messages from other threads and nodes to the connections |
//! | `timers.rs`, `paused_reads.rs` | The deadlines of all connections, and one timer for paused reads |
//! | `match_cache.rs` | The receivers of each publisher's last topic |
//! | `ledger.rs` | The arbiter's part of the bytes in in-memory queues |
//! | `fetch.rs` | Reads queued messages from disk, on other threads |
//! | `connect_window.rs`, `close_pacer.rs` | Keeps mass connects and disconnects from delaying messages |
//! | `inspection.rs` | Shows a connection to the admin service and to dispatchers |

pub(crate) mod close_pacer;
pub(crate) mod connect_window;
pub(crate) mod fetch;
pub mod hub;
pub mod inspection;
pub(crate) mod ledger;
mod match_cache;
pub(crate) mod paused_reads;
pub(crate) mod timers;
