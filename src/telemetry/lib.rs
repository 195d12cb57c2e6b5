//! Metrics, logging and the event log.
//!
//! There is no global registry. Each node creates one [`Metrics`] and passes it around.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_core::signal;
use troupemq_mqtt as mqtt;

pub(crate) mod addon_counter;
mod backlog_metrics;
mod bind_advice;
pub mod cpu_throttling;
pub mod damage_metrics;
pub(crate) mod delay_metrics;
pub(crate) mod disk_metrics;
mod distribution;
pub mod event_log;
mod forecast_metrics;
pub mod histogram;
pub mod hivemq;
mod log_escape;
mod log_targets;
pub mod logging;
pub(crate) mod memory_metrics;
pub mod metrics;
#[cfg(test)]
mod names_test;
mod naming;
pub mod native_metrics;
pub(crate) mod node_metrics;
pub mod packet_type;
mod per_thread;
mod process;
pub mod rate_limited;
mod recent;
pub(crate) mod refusal_metrics;
mod summary;
mod system;
pub mod utc;
mod version_metrics;

pub use addon_counter::AddonCounter;
pub use bind_advice::bind_advice;
pub use event_log::{EventLog, EventLogFiles};
pub use histogram::Histogram;
pub use logging::LoggingError;
pub use metrics::{Metrics, MetricsError, Sampled};
pub use native_metrics::{RaftGroupSample, SubmitFailure};
pub use node_metrics::{DiskSample, PeerLinkSample};
pub use packet_type::{IncomingPacket, OutgoingPacket};
pub use rate_limited::RateLimited;
pub use system::memory_limit_bytes;
pub use system::{MemoryUse, memory_use, process_cpu_ms, resident_bytes};
