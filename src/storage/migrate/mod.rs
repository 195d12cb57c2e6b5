//! Converts the data directory of an older release at a start.
//!
//! Only the layout on disk changes. Log entries and records keep their bytes, because all replicas
//! must apply the same ones. An interrupted conversion begins again at the next start.
//!
//! | File | Contents |
//! | --- | --- |
//! | `log_format.rs` | Decides whether the Raft log needs a conversion, and runs it |
//! | `engine_log.rs`, `log_segments.rs` | Read the old log in `raft/` |
//! | `conversion.rs` | Copies it to the write-ahead log |
//! | `state_keyspaces.rs` | Copies shards to keyspaces with key-value separation |

mod conversion;
pub(crate) mod engine_log;
pub(crate) mod log_format;
pub(crate) mod log_segments;
pub(crate) mod state_keyspaces;
