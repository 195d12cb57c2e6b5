//! Keeps the stored state within the memory and the disks of all nodes.
//!
//! A command that makes the state grow is charged before it is proposed, and waits or is refused if
//! it does not fit. Applying a command and starting a node never refuse, so a full node serves all
//! that it has.
//!
//! *Room* is the number of bytes that are left below a limit.
//!
//! | File | Contents |
//! | --- | --- |
//! | `state/status.rs` | One node's sample, and the limit of each `Need` |
//! | `monitor.rs` | Takes the samples, and exchanges them with the peers |
//! | `state/cluster_budget.rs` | One node's share of a resource that all nodes spend |
//! | `state/admission.rs`, `state/disk_budget.rs` | That share of the memory, and of the disks |
//! | `charge.rs` | The `Cost` of a command, and the one function that charges it |
//! | `messages.rs` | The `Need` of a retained message, and the memory for reports of drops |
//! | `state/transit.rs` | Makes broadcasts and large payloads wait for each other |
//! | `state/room.rs`, `room.rs` | The size at which a stored queue is full |
//! | `buffers/`, `state/usage.rs` | The shares of the memory budget, and the buffers that count against them |
//!
//! `client/connect/memory.rs` chooses the `Need` of a session, and refuses it.

pub mod buffers;
pub mod charge;
pub(crate) mod messages;
pub mod monitor;
pub mod room;
pub mod state;
