//! The listeners of the REST API. Its routes, logins and JSON types are in `troupemq-admin`.

mod local;
mod server;
mod tls;

pub use local::{LocalApi, LocalServer};
pub use server::{ApiServer, Endpoint, Listener, Monitoring};
