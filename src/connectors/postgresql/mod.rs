//! PostgreSQL: sinks that store each message as one row, and logins from a query.
//!
//! Only the settings are compiled without the feature `postgresql`.

mod auth;
#[cfg(feature = "postgresql")]
mod connection;
#[cfg(feature = "postgresql")]
mod error;
mod server;
mod sink;

pub use auth::{LoginService, PostgresAuthSettings, authenticator};
pub use sink::PostgresSettings;
#[cfg(feature = "postgresql")]
pub use sink::start;
