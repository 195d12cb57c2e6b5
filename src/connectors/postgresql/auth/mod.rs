//! Logins and permissions from queries.

#![cfg_attr(
    not(feature = "postgresql"),
    allow(dead_code, reason = "only the settings are used")
)]

#[cfg(feature = "postgresql")]
mod logins;
#[cfg(feature = "postgresql")]
mod queries;
#[cfg(feature = "postgresql")]
mod rows;
mod settings;

use std::sync::Arc;

pub use settings::PostgresAuthSettings;
use troupemq_server::actor::auth::remote::RemoteAuthenticator;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::Request;

/// The authenticator, and the function that starts it.
pub type LoginService = (Arc<dyn RemoteAuthenticator>, StartLogins);
/// Allows requests. Until then, clients are refused.
type StartLogins = Box<dyn Fn(&ServiceContext) -> Result<(), StartError> + Send + Sync>;

/// Returns `None` if the settings are disabled. The database is not asked about a login for which
/// `is_local` is true. If `has_successor` is set, the next authenticator decides about a user
/// without a row. Blocks.
pub fn authenticator(
    settings: &PostgresAuthSettings,
    has_successor: bool,
    is_local: impl Fn(&Request) -> bool + Send + Sync + 'static,
) -> Result<Option<LoginService>, StartError> {
    #[cfg(feature = "postgresql")]
    return settings
        .server
        .as_ref()
        .map(|server| logins::build(server, settings, has_successor, Box::new(is_local)))
        .transpose();
    // Loading the configuration has already refused the section.
    #[cfg(not(feature = "postgresql"))]
    {
        drop((settings, has_successor, is_local));
        Ok(None)
    }
}
