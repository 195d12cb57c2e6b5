//! Authentication by HTTP, and JSON Web Key Sets by URL.

mod cache;
mod concurrency;
mod decision;
mod endpoint;
mod jwks;
mod pending;
mod service;
mod settings;

pub use jwks::JwksFetcher;
pub use service::HttpAuthenticator;
pub use settings::{HttpAuthSettings, JwksSettings};
