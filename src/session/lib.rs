//! The sans-I/O protocol state machine of one connection, with authentication and topic
//! permissions. Packets and responses go in, and effects come out.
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
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_config as config;
use troupemq_core::{lazy_box, signal};
use troupemq_mqtt as mqtt;

pub mod auth;
pub mod authorization;
mod connection;
mod handshake;
mod interface;
pub mod kubemq;
mod limits;
pub mod machine;
pub mod mount;
mod outbound;

#[cfg(test)]
mod machine_test;
#[cfg(test)]
mod test_kit;

pub use interface::effect;
pub use limits::settings;

pub use effect::{
    AckOutcome, Effect, End, Registered, Registration, Subscription, Ticket, TooLarge,
    WillRegistration,
};
pub use interface::activity::{Activity, Denial, Fault, FaultKind, RefusedDelivery, Reports};
pub use interface::auth_input::{AuthInput, Stage};
pub use lazy_box::LazyBox;
pub use limits::alias_memory::AliasMemory;
pub use limits::peer::QuotaCause;
pub use machine::{Machine, Now};
pub use outbound::refused::{KeptMemory, KeptMessage};
pub use settings::{KeepAlivePolicy, RefuseConnections, ServerReference, SessionSettings};
