//! The limits of a connection, from the settings and from CONNECT, and the errors for violations.

pub(crate) mod alias_memory;
pub(crate) mod error;
pub(crate) mod keep_alive;
pub(crate) mod lifetime;
pub(crate) mod peer;
pub mod settings;
pub(crate) mod switches;
