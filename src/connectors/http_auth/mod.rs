//! Authentication by HTTP, and JSON Web Key Sets by URL.

mod decision;
mod endpoint;
mod jwks;
mod service;
mod settings;

pub use jwks::JwksFetcher;
pub use service::HttpAuthenticator;
pub use settings::{HttpAuthSettings, JwksSettings};
