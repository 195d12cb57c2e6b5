//! The MQTT add-ons. Pure functions turn a signal into a message to publish and counter increments.
//!
//! A republished message is matched, queued, expired and dropped like any other, with two rules for
//! the caller:
//!
//! - It keeps the original's RETAIN flag for subscriptions with Retain As Published. But a message
//!   from `Origin::Extension` or `Origin::Broker` is never stored as a retained message.
//! - It has no publisher, so No Local does not apply.
//!
//! A namespace occurs at most once in a topic, which prevents loops.

pub mod cluster_events;
mod counters;
pub(crate) mod dead;
pub(crate) mod dropped;
mod expired;
pub(crate) mod lifecycle;
pub(crate) mod render;
pub mod sections;
mod settings;

pub(crate) use counters::on_enqueued;
pub use dead::is_broker_event;
pub use render::Skipped;
#[cfg(test)]
use render::dead;
pub(crate) use render::{record, record_rendered, render};
pub use settings::AddonSettings;

pub use crate::telemetry::AddonCounter;

#[cfg(test)]
pub(crate) mod fixture;
