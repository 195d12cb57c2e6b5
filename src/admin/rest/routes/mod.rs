//! The handlers. Each translates between HTTP and one method of the admin service. The first line
//! of a handler's doc comment is its summary in the OpenAPI document.

#![allow(
    unused_qualifications,
    reason = "utoipa expands `params(..)` to qualified paths"
)]

mod abandoned;
mod auth;
mod bans;
pub(super) mod channels;
mod clients;
mod cluster;
mod connectors;
mod management;
mod oidc;
pub(crate) mod paging;
mod queues;
mod retained;
mod traces;
mod users;

use actix_web::HttpResponse;
use actix_web::http::header::{ContentDisposition, ContentType, ETag, EntityTag};
use actix_web::web::{Bytes, Json};
use serde::Serialize;
use utoipa::ToSchema;

use super::model::{Deleted, Role};
use super::{ApiError, Caller, Module};

type Answer<T> = Result<Json<T>, ApiError>;

/// Builds the module of some handlers, so that none is served without being documented.
macro_rules! module {
    ($($handler:ident),+ $(,)?) => {{
        #[derive(utoipa::OpenApi)]
        #[openapi(paths($($handler),+))]
        struct Paths;
        $crate::rest::Module::new(<Paths as utoipa::OpenApi>::openapi(), |routes| {
            $(routes.service($handler);)+
        })
    }};
}
use module;

pub(super) fn modules() -> Vec<Module> {
    vec![
        auth::routes(),
        oidc::routes(),
        clients::routes(),
        abandoned::routes(),
        queues::routes(),
        retained::routes(),
        users::routes(),
        bans::routes(),
        connectors::routes(),
        cluster::routes(),
        traces::routes(),
        management::routes(),
    ]
}

/// The content of a zip file.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
struct ZipFile(Vec<u8>);

impl ZipFile {
    fn download(self, name: &str) -> HttpResponse {
        let attachment = ContentDisposition::attachment(format!("{name}.zip"));
        HttpResponse::Ok()
            .content_type("application/zip")
            .insert_header(attachment)
            .body(self.0)
    }
}

/// The bytes of a payload.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
struct RawPayload(Bytes);

impl RawPayload {
    fn download(self) -> HttpResponse {
        HttpResponse::Ok()
            .content_type(ContentType::octet_stream())
            .insert_header(ContentDisposition::attachment("payload.bin"))
            .body(self.0)
    }
}

/// The numbers are in headers, because existing callers expect the status 204.
fn deletion_response(deleted: Deleted) -> HttpResponse {
    let mut response = HttpResponse::NoContent();
    response.insert_header((Deleted::STORED_HEADER, deleted.stored.to_string()));
    if deleted.in_memory > 0 {
        response.insert_header((Deleted::IN_MEMORY_HEADER, deleted.in_memory.to_string()));
    }
    response.finish()
}

/// Only an operator gets the tag. That of a user is derived from its password hash too, so a viewer
/// could test guesses of an unsalted one.
fn with_tag(caller: &Caller, body: &impl Serialize, tag: Option<EntityTag>) -> HttpResponse {
    let mut response = HttpResponse::Ok();
    if let Some(tag) = tag.filter(|_| caller.role == Role::Operator) {
        response.insert_header(ETag(tag));
    }
    response.json(body)
}

fn no_content() -> HttpResponse {
    HttpResponse::NoContent().finish()
}
