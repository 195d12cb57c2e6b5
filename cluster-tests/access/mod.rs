//! Authentication, authorization, users and tenants.

pub(crate) mod authentication;
pub(crate) mod http_auth;
mod http_authorization;
mod jwt;
mod logins;
mod old_passwords;
mod permission_cases;
mod permissions;
mod sso;
mod tenants;
mod unverified_names;
pub(crate) mod users;
mod websocket_origins;
