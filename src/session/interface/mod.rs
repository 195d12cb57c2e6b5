//! The types that the machine and its caller exchange: time, effects and authentication input.

pub(crate) mod activity;
pub(crate) mod auth_input;
pub mod effect;
pub(crate) mod now;
