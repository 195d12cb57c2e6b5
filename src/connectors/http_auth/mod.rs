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

#[doc(hidden)]
pub use authorizer::HttpAuthorizer;
pub use jwks::JwksFetcher;
#[doc(hidden)]
pub use oidc::{OidcClient, RedeemError};
pub use service::HttpAuthenticator;
pub use settings::{HttpAuthSettings, JwksSettings};
