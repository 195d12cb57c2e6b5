//! The Keep Alive lab: a fault proxy, a configurable client, capture analysis, and an experiment
//! that combines them. It works with any MQTT broker, and uses only the broker's codec.
//!
//! `wire` decodes byte streams, `capture` and `recording` turn files into events, and `diagnosis`
//! turns events into a verdict. These are pure, as are the toxics in `proxy`. `net`, `client`,
//! `experiment` and the rest of `proxy` do the I/O, and `cli` holds the commands.

#![cfg_attr(test, allow(clippy::cast_possible_truncation, clippy::cast_sign_loss))]

use troupemq_mqtt as mqtt;

mod analyze;
#[cfg(test)]
mod analyze_test;
mod capture;
mod cli;
mod client;
mod clock;
mod diagnosis;
mod event;
mod experiment;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod input;
mod net;
mod proxy;
mod recording;
mod text;
mod wire;

pub use cli::{LabArgs, run};
