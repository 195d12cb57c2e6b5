//! The sans-I/O protocol state machine of one connection: packets and responses in, effects out.
//!
//! The machine never waits. When it needs an outside decision, it emits an effect with a [`Ticket`]
//! and continues when the response arrives. It has no socket or clock; the caller passes in
//! [`Now`].
//!
//! The caller must:
//!
//! - Read and decode packets only while [`Machine::wants_input`] is true.
//! - Pass in all decodable input before it calls `handle_closed`.
//! - Answer every request, with a failure if necessary. A PUBLISH can wait for a SUBSCRIBE, and the
//!   Keep Alive timer for both.
//! - Keep the machine until [`Effect::Close`], because the end of the stream is queued behind
//!   earlier input.

#![cfg_attr(
    test,
    allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::type_complexity, clippy::suspicious_map)
)]

use troupemq_config as config;
use troupemq_core::{lazy_box, signal};
use troupemq_mqtt as mqtt;

mod alias_memory;
pub mod auth;
pub mod authenticate;
mod closing;
mod compat;
mod connect;
mod connected;
pub mod effect;
mod end;
mod error;
mod in_flight;
mod inbound;
mod keep_alive;
pub mod kubemq;
mod lifetime;
pub mod machine;
mod outbound;
mod peer;
mod sent_alias;
pub mod settings;
mod subscribe;
mod topic_alias;
mod will;

#[cfg(test)]
mod test_kit;

#[cfg(test)]
mod authenticate_test;
#[cfg(test)]
mod closing_test;
#[cfg(test)]
mod connect_test;
#[cfg(test)]
mod end_test;
#[cfg(test)]
mod inbound_test;
#[cfg(test)]
mod order_test;
#[cfg(test)]
mod outbound_test;
#[cfg(test)]
mod pair_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod reason_test;
#[cfg(test)]
mod size_test;
#[cfg(test)]
mod subscribe_test;

pub use alias_memory::AliasMemory;
pub use authenticate::{AuthInput, Stage};
pub use effect::{AckOutcome, Effect, End, Registered, Registration, Subscription, Ticket, TooLarge, WillRegistration};
pub use lazy_box::LazyBox;
pub use machine::{Machine, Now};
pub use settings::{KeepAlivePolicy, RefuseConnections, ServerReference, SessionSettings};

#[doc(hidden)]
pub use compat::{Evidence, Seldom};
