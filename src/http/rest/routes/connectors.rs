//! Connectors.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, delete, get};

use super::paging::{After, Limit, Preview, page};
use super::queues::{PeekQuery, removed};
use super::{Answer, module};
use crate::admin::Admin;
use crate::rest::model::{Connector, MessageView, Page, Removed};
use crate::rest::{Caller, Module};

pub(super) fn routes() -> Module {
    module!(list_connectors, peek_connector, purge_connector)
}

/// List connectors
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "Ordered by name.", body = Page<Connector>)))]
#[get("/api/v1/connectors")]
async fn list_connectors(admin: Data<Admin>) -> Json<Page<Connector>> {
    Json(Page { missing_nodes: admin.unreachable_nodes(), ..Page::of(admin.connectors().await) })
}

/// Show a connector's queued messages
#[utoipa::path(
    tag = "Connectors",
    params(Limit, After, Preview),
    responses((status = 200, description = "Oldest first. They stay in the queue.", body = Page<MessageView>))
)]
#[get("/api/v1/connectors/{name}/queue")]
async fn peek_connector(
    request: HttpRequest,
    admin: Data<Admin>,
    name: Path<String>,
    query: PeekQuery,
) -> Answer<Page<MessageView>> {
    let (limit, after, preview) = query;
    let limit = limit.get()?;
    Ok(page(&request, limit, admin.peek_connector(&name, after.get()?.as_ref(), limit, preview.get()?).await?))
}

/// Purge a connector's queue
///
/// The messages are reported on `$dropped`.
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "The number of messages.", body = Removed)))]
#[delete("/api/v1/connectors/{name}/queue")]
async fn purge_connector(admin: Data<Admin>, caller: Caller, name: Path<String>) -> Answer<Removed> {
    Ok(removed(&caller, admin.purge_connector(&name).await?))
}
