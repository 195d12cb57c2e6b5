//! The listeners of the REST API. Its routes, logins and JSON types are in `troupemq-admin`, and
//! are re-exported here.

mod local;
mod server;
mod tls;

pub use local::{LocalApi, LocalServer};
pub use server::{ApiServer, Endpoint, Listener, Monitoring};
pub use troupemq_admin::rest::*;
