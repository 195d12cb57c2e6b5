//! The memory for messages in transit and for in-memory queues. Each buffer has a `Share` of the
//! memory budget.
//!
//! | File | Contents |
//! | --- | --- |
//! | `share.rs` | The table of shares |
//! | `scale.rs` | Shrinks the limits as free memory shrinks |
//! | `byte_budget.rs` | Counts the bytes in one stage |
//! | `storing.rs` | The budget for messages that are not stored yet |
//! | `waiting.rs` | The budget for messages that wait for room |
//! | `payloads.rs` | Counts a payload once for all its holders |
//! | `read_budget.rs` | Buffers for incomplete packets |
//! | `socket_excess.rs` | Bounds the kernel's socket buffers |

pub(crate) mod byte_budget;
pub(crate) mod payloads;
pub(crate) mod read_budget;
pub mod scale;
mod share;
pub(crate) mod socket_excess;
pub mod storing;
pub(crate) mod waiting;

pub use share::Share;
