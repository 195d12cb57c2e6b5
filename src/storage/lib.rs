//! A node's persistent data: the Raft logs, votes and state of all groups, and the node's identity.
//!
//! This crate handles bytes, keys and indexes, and knows neither Raft nor MQTT. It has two modes:
//! `file` and `in-memory`.
//!
//! ```text
//! <data>/lock       pid of the owning process; the lock is released when the process ends
//! <data>/ballast    space that the node frees when another program has filled the volume
//! <data>/flushed    number of the last flushed log batch
//! <data>/log-summary  the end and vote of each log, which let a start do without damaged batches
//! <data>/identity   owner, format version, required release, incarnation, database positions at a clean close
//! <data>/identity-copy  replaces a damaged `identity`
//! <data>/wal/       log entries and votes, flushed before they are acknowledged; queued messages (`wal`)
//! <data>/raft/      the log of an older release, until a start has converted it (`migrate`)
//! <data>/state/     records, each batch atomic with its `applied`; flushed by `StateStore::flush`
//! ```
//!
//! The crate runs the committer thread and the engine's worker. They write pending
//! changes and end when the `Storage` is dropped. A failed write or flush poisons the storage
//! (`stats::Health`), and the process must restart from the disk.
//!
//! # Damage detection
//!
//! `storage_test/engine_alone.rs` tests the engine by itself, and `storage_test/damage.rs` tests it
//! with this crate's checks. A dash means not tested. `storage_test/wal.rs` tests the write-ahead
//! log.
//!
//! | Damage | fjall alone | This crate |
//! |---|---|---|
//! | Log truncated, after a crash | - | if an acknowledged batch is gone: `Damaged`, or an empty replica (`Storage::open_repairing`) |
//! | State journal truncated, after a crash | silently loses batches | replays the log; `Damaged` if that is purged |
//! | Journal truncated, after a clean close | silently loses batches | `Damaged`, by the positions in `identity` |
//! | Last batch torn, after a crash | refuses to open | truncates with a warning, if unacknowledged |
//! | Tag or length flipped inside a journal | silently drops later batches | `Damaged`, with file and offset |
//! | Key or value flipped inside a journal | refuses to open | `Damaged`, with file and offset |
//! | Sequence number flipped | accepts it | `Damaged`, with file and offset |
//! | Journal removed | silently uses the rest | `Damaged`, except the last of several after a crash |
//! | Byte flipped in a table | - | `Damaged`, with group and index or key |
//! | Byte flipped in a blob file or log segment | - | `Damaged`, when the value is read |
//! | A message in a retired segment flipped, truncated or removed | - | only that record is unreadable, until `StateStore::repair` |
//! | A replayed segment flipped, truncated or removed | - | the same, if the states hold its entries (`wal::rebuild`); else `Damaged` |
//! | A keyspace's `current` removed | silently deletes the keyspace | `Damaged`, with the file |
//! | `version` removed | refuses to open, for another reason | `Damaged`, with the file |
//! | Entry missing between purged and last | - | `Damaged`, with group and index |
//! | A sector that cannot be read | reports an I/O error | like wrong bytes in that place (`error::is_damage`) |
//! | `identity` damaged or removed | - | replaced by its copy; `Damaged` without one |
//!
//! These cases are **not** detected:
//!
//! - A too small sequence number in the first batch, or a too large one in the last.
//! - A disk that loses data it reported as flushed in the last second before a power loss. The file
//!   `flushed` can lag by that much (`flushed_mark`).
//! - The loss of the state's oldest journal, if the node stopped just after the engine had sealed it
//!   (`file_state/reclaim.rs`).
//!
//! A member with peers does not refuse damaged data. It keeps it in quarantine until they can
//! refill the node (`store/quarantine.rs`). `check` reads all data of a stopped node. `recover`
//! moves it aside, so that peers can refill the node. `lost_tail` lets a node without peers go on
//! without the end of its log.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_telemetry as telemetry;

mod directory;
mod engine;
mod file_log;
mod file_state;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod interface;
mod memory;
mod migrate;
mod offline;
pub mod store;
mod wal;

pub use directory::{access, identity};
pub use interface::repair;
pub use interface::{error, log, space, state, stats};
pub use offline::{check, lost_tail, recover};

pub use directory::required_release::RequiredRelease;
pub use error::StorageError;
pub use identity::Identity;
pub use interface::damage::Damage;
pub use log::LogStore;
pub use space::{DiskSpace, Volume};
pub use state::StateStore;
pub use stats::StorageStats;
pub use store::{Mode, ShardCount, Storage};

#[cfg(test)]
mod storage_test;
