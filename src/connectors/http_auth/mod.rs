//! Authentication and authorization by HTTP, and JSON Web Key Sets by URL.

mod authorizer;
mod decision;
mod endpoint;
mod jwks;
mod key_set;
mod oidc;
mod request;
mod response;
mod service;
mod settings;
#[cfg(test)]
mod settings_test;

pub use authorizer::HttpAuthorizer;
pub use jwks::JwksFetcher;
pub use oidc::{OidcClient, RedeemError};
pub use service::HttpAuthenticator;
pub use settings::{HttpAuthSettings, JwksSettings};
