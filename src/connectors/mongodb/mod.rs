//! The MongoDB sink: a durable consumer that stores each message as a document.
//!
//! Only the settings are compiled without the feature `mongodb`.

#[cfg(feature = "mongodb")]
mod database;
#[cfg(feature = "mongodb")]
mod dead_letter;
#[cfg(feature = "mongodb")]
mod document;
#[cfg(feature = "mongodb")]
mod history;
#[cfg(feature = "mongodb")]
mod id_field;
#[cfg(feature = "mongodb")]
mod max_wait;
#[cfg(feature = "mongodb")]
mod metrics;
#[cfg(feature = "mongodb")]
mod queue;
#[cfg(feature = "mongodb")]
pub mod replay;
#[cfg(feature = "mongodb")]
mod retained;
mod settings;
#[cfg(feature = "mongodb")]
mod sink;
#[cfg(feature = "mongodb")]
mod store;
#[cfg(feature = "mongodb")]
mod uri;
#[cfg(feature = "mongodb")]
mod waiting;

pub use settings::{
    BufferSettings, BufferStrategy, DrainSettings, MongoSettings, NOT_BUILT, Target,
};
#[cfg(feature = "mongodb")]
pub use sink::start;

/// The name of the connector and of its queue.
#[cfg(feature = "mongodb")]
const NAME: &str = "mongodb";
