//! Connectors.

use actix_web::web::{Data, Json, Path};
use actix_web::{delete, get};

use super::queues::removed;
use super::{Answer, module};
use crate::admin::Admin;
use crate::rest::model::{Connector, Page, Removed};
use crate::rest::{Caller, Module};

pub(super) fn routes() -> Module {
    module!(list_connectors, purge_connector)
}

/// List connectors
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "Ordered by name.", body = Page<Connector>)))]
#[get("/api/v1/connectors")]
async fn list_connectors(admin: Data<Admin>) -> Json<Page<Connector>> {
    Json(Page::of(admin.connectors().await))
}

/// Purge a connector's queue
///
/// The messages are reported on `$dropped`.
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "The number of messages.", body = Removed)))]
#[delete("/api/v1/connectors/{name}/queue")]
async fn purge_connector(admin: Data<Admin>, caller: Caller, name: Path<String>) -> Answer<Removed> {
    Ok(removed(&caller, admin.purge_connector(&name).await?))
}
