//! The REST API: HiveMQ's routes and our own, over the admin service.
//!
//! `access` checks every request under `/api/` before it is routed, so a handler cannot forget the
//! login, the role or the audit entry. Backups and the console add routes through a [`Module`].

mod access;
mod api;
pub(crate) mod audit_sentence;
mod error;
mod extract;
pub mod model;
mod openapi;
mod routes;

use std::sync::Arc;

use actix_web::web::ServiceConfig;
use utoipa::openapi::OpenApi;

pub use access::{
    Access, AdminSocket, Caller, IdentityProvider, LocalAccess, LocalNode, Operator, StartProvider,
    TOKEN_REQUIRED, may_view,
};
pub use api::Api;
pub use error::ApiError;
pub(crate) use extract::Body;
pub use extract::Params;
pub use routes::channels::{ChannelAdmin, Pending, routes as channel_routes};
pub use routes::paging::{After, LIMIT_MAX, Limit, page};

/// Routes, and their part of the OpenAPI document.
#[derive(Clone)]
pub struct Module {
    openapi: Arc<OpenApi>,
    routes: Arc<dyn Fn(&mut ServiceConfig) + Send + Sync>,
}

impl Module {
    /// `routes` must register full paths. Under `/api/`, GET needs a viewer and the other methods
    /// an operator.
    pub fn new(
        openapi: OpenApi,
        routes: impl Fn(&mut ServiceConfig) + Send + Sync + 'static,
    ) -> Self {
        Self {
            openapi: Arc::new(openapi),
            routes: Arc::new(routes),
        }
    }
}
