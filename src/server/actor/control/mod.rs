//! What a node does as a whole. It passes the cluster's events to the actors, and disconnects or slows
//! clients when the node drains or is overloaded.
//!
//! | File | Contents |
//! | --- | --- |
//! | `cluster_events.rs`, `peer_messages.rs` | Dispatch of applied events, and of the messages of peers |
//! | `skipped_events.rs` | The events that a node misses when it installs a snapshot |
//! | `drain.rs` | Disconnects clients at a limited rate |
//! | `overload.rs`, `flush_times.rs` | Measures the load and the delays, and exchanges them with the peers |

pub mod cluster_events;
pub mod drain;
pub mod flush_times;
pub mod overload;
mod peer_messages;
mod skipped_events;
