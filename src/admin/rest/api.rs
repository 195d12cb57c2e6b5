//! Assembles the routes, the OpenAPI document and the middleware into one application.

use std::sync::Arc;

use actix_web::dev::{ServiceFactory, ServiceRequest, ServiceResponse};
use actix_web::middleware::from_fn;
use actix_web::web::{self, Data, PathConfig, ServiceConfig};
use actix_web::{App, Error};

use super::access::{Access, guard};
use super::openapi::{self, Document};
use super::{ApiError, Module, routes};
use crate::service::Admin;

/// The REST API, without its listeners.
#[derive(Clone)]
pub struct Api {
    admin: Data<Admin>,
    access: Arc<Access>,
    document: Data<Document>,
    modules: Vec<Module>,
}

impl Api {
    /// Has the routes of the admin service, and those of `modules`.
    pub fn new(admin: Arc<Admin>, access: Arc<Access>, mut modules: Vec<Module>) -> Self {
        modules.extend(routes::modules());
        Self {
            admin: Data::from(admin),
            access,
            document: Data::new(Document::of(&modules)),
            modules,
        }
    }

    /// The application of one worker. `monitoring` adds the routes that are not in the OpenAPI
    /// document.
    pub fn app(
        &self,
        monitoring: fn(&mut ServiceConfig),
    ) -> App<
        impl ServiceFactory<
            ServiceRequest,
            Config = (),
            Response = ServiceResponse,
            Error = Error,
            InitError = (),
        > + use<>,
    > {
        let access = Arc::clone(&self.access);
        App::new()
            .app_data(self.document.clone())
            .app_data(self.admin.clone())
            .app_data(Data::from(Arc::clone(&access)))
            .app_data(PathConfig::default().error_handler(|error, request| {
                ApiError::invalid_path(request.path(), error).into()
            }))
            .configure(monitoring)
            .configure(|routes| {
                for module in &self.modules {
                    (module.routes)(routes);
                }
            })
            .service(openapi::get_openapi)
            .default_service(web::to(openapi::no_route))
            .wrap(from_fn(move |request, next| {
                guard(Arc::clone(&access), request, next)
            }))
            .wrap(from_fn(openapi::report_ignored))
    }
}
