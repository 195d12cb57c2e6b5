//! Fault injection with real processes. Three nodes run in network namespaces, and are killed,
//! paused, partitioned and slowed while clients record every packet.
//!
//! `net` is a switch that can cut, delay, drop, duplicate and reject packets, and limit bandwidth.
//! `disks` delays flushes. `history` records what the clients saw, and `verifier` checks it.
//! `campaign` draws faults from a seed. Tests that need namespaces are skipped, with the reason, if
//! those are not permitted.

mod alone;
#[cfg(feature = "kafka")]
mod campaign;
mod cases;
mod clients;
mod clocks;
mod degradation;
pub(crate) mod disks;
mod forwarding;
mod history;
mod islands;
pub(crate) mod kit;
mod lag;
pub(crate) mod net;
mod partitions;
mod probes;
pub(crate) mod random;
mod resets;
mod schedule;
mod stalled_leadership;
mod verifier;

use crate::harness::config::{Config, NO_MEMBER_WAIT};
use crate::harness::kit::queue_of;

/// `campaign::accounts` ends a shared subscription, and cannot wait for a grace period.
fn shape(config: &mut Config) {
    config.mqtt = queue_of(1_000_000) + NO_MEMBER_WAIT;
}
