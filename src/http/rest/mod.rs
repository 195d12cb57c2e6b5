//! The listeners of the REST API. Its routes, logins and JSON types are in `troupemq-admin`, and
//! are re-exported here.

mod server;
mod tls;

pub use server::{ApiServer, Endpoint, Listener, Monitoring};
pub use troupemq_admin::rest::*;
