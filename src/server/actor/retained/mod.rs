//! Stores retained messages within their limits, and delivers them at the subscriber's pace.
//!
//! A new subscription reads the retained messages page by page, and none of them follows a newer
//! live message of its topic. If the last value that a subscriber was sent is not the stored one,
//! the subscriber gets the stored one as a correction.
//!
//! | File | Contents |
//! | --- | --- |
//! | `limits.rs`, `state/reservations.rs`, `state/unconsumed.rs` | The limits on retained messages |
//! | `watch.rs` | The live messages that arrive during a SUBSCRIBE |
//! | `source.rs` | Reads a page from the local replicas |
//! | `feed.rs` | The cursors of one connection, and the order against live messages |
//! | `store.rs`, `state/digests.rs` | Passes a page through a persistent session's queue |
//! | `state/sent_values.rs`, `state/changes.rs` | Finds the topics whose last sent value may be wrong |
//! | `barrier.rs` | Waits for the retained messages that are in transit |
//! | `corrections.rs` | Chooses the corrections |
//! | `unconfirmed.rs` | Passes open corrections to a session's next connection |
//!
//! The queue actor sends pages in `queue/retained.rs`, and corrections in `queue/corrections.rs`.
//! `order/retain_first.rs` stores a retained message before it is routed.

pub(crate) mod barrier;
mod corrections;
mod feed;
pub mod limits;
pub(crate) mod source;
pub mod state;
pub(crate) mod store;
mod unconfirmed;
mod watch;

pub(crate) use corrections::{Corrections, next_correction};
pub(crate) use feed::{Page, RetainedFeed, Wanted};
pub(crate) use source::is_nothing_retained;
pub(crate) use store::store;
pub(crate) use watch::{Watch, Watches};
