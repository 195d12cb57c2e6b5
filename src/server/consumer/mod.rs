//! How messages leave and enter the broker other than through MQTT connections.
//!
//! * A *durable consumer* has a replicated queue, and passes it to a [`Sink`] on one node.
//! * A *live subscriber* has a bounded queue in memory, until its handle is dropped.
//! * A [`Publisher`] publishes in order and with backpressure, as a client does.
//!
//! All three are created through [`crate::internal_client::InternalClient`].

mod aside;
mod attempts;
mod backlog;
mod batch_size;
mod checkpoint;
mod dead_letters;
mod description;
mod durable;
mod finished;
mod hangs;
mod isolation;
#[cfg(test)]
mod isolation_test;
mod left_out;
mod live;
mod metrics;
mod orphans;
mod properties;
mod publisher;
mod reader;
mod registry;
mod replay;
mod rounds;
mod runner;
mod sink;
mod status;
mod writes;

pub use dead_letters::{connector_of, dead_letter_queue};
pub use description::{DeadLetters, Description, Replayed};
pub use durable::{Consumer, ConsumerSpec, SpecError};
pub use left_out::LeftOut;
pub use live::{LiveSubscription, SubscribeError};
pub use properties::Properties;
pub use publisher::{PublishError, Publisher, Receipt, new_message, origin, source_of};
pub(crate) use registry::Registry;
pub use sink::{Cause, Skipped};
pub use sink::{DeliveryId, Failure, Item, Sink, Verdict, Written};
pub use status::{ConnectorState, ConnectorStatus, Reporter};

pub use crate::actor::context::live::{LiveEnd, LiveLimits, Overflow};
