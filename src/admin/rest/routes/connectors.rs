//! Connectors.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, delete, get, post};
use serde::Deserialize;
use utoipa::IntoParams;

use super::paging::{After, Counted, Limit, Preview, page};
use super::queues::{PayloadQuery, PeekQuery, removed};
use super::{Answer, RawPayload, module};
use crate::rest::model::{Connector, MessageView, Page, Removed, ReplayResult, Selection};
use crate::rest::{ApiError, Caller, Module, Params};
use crate::service::Admin;

pub(super) fn routes() -> Module {
    module!(
        list_connectors,
        peek_connector,
        download_connector_payload,
        count_connector,
        purge_connector,
        peek_dead_letters,
        download_dead_letter_payload,
        count_dead_letters,
        purge_dead_letters,
        replay_dead_letters
    )
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ReplayQuery {
    /// The `cursor` of the previous response.
    cursor: Option<u64>,
}

/// List connectors
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "Ordered by name.", body = Page<Connector>)))]
#[get("/api/v1/connectors")]
async fn list_connectors(admin: Data<Admin>) -> Json<Page<Connector>> {
    Json(Page {
        missing_nodes: admin.unreachable_nodes(),
        ..Page::of(admin.connectors().await)
    })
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
    Ok(page(
        &request,
        limit,
        admin
            .peek_connector(&name, after.get()?.as_ref(), limit, preview.get()?)
            .await?,
    ))
}

/// Download the whole payload of a connector's queued message
#[utoipa::path(
    tag = "Connectors",
    params(PayloadQuery),
    responses(
        (status = 200, description = "The payload.", body = RawPayload, content_type = "application/octet-stream"),
        (status = 404, description = "The queue no longer has the message.")
    )
)]
#[get("/api/v1/connectors/{name}/queue/payload")]
async fn download_connector_payload(
    admin: Data<Admin>,
    name: Path<String>,
    query: Params<PayloadQuery>,
) -> Result<HttpResponse, ApiError> {
    Ok(RawPayload(admin.connector_payload(&name, query.payload_id).await?).download())
}

/// Count a connector's queued messages
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "It includes those that are being written.", body = Selection)))]
#[get("/api/v1/connectors/{name}/queue/count")]
async fn count_connector(admin: Data<Admin>, name: Path<String>) -> Answer<Selection> {
    admin.count_connector(&name).await.map(Json)
}

/// Purge a connector's queue
///
/// The messages are reported on `$dropped`.
#[utoipa::path(tag = "Connectors", params(Counted), responses((status = 200, description = "The number of messages.", body = Removed)))]
#[delete("/api/v1/connectors/{name}/queue")]
async fn purge_connector(
    admin: Data<Admin>,
    caller: Caller,
    name: Path<String>,
    counted: Params<Counted>,
) -> Answer<Removed> {
    Ok(removed(
        &caller,
        admin.purge_connector(&name, counted.up_to).await?,
    ))
}

/// Show a connector's dead letters
#[utoipa::path(
    tag = "Connectors",
    params(Limit, After, Preview),
    responses((status = 200, description = "Oldest first. The last user property has the cause.", body = Page<MessageView>))
)]
#[get("/api/v1/connectors/{name}/dead-letters")]
async fn peek_dead_letters(
    request: HttpRequest,
    admin: Data<Admin>,
    name: Path<String>,
    query: PeekQuery,
) -> Answer<Page<MessageView>> {
    let (limit, after, preview) = query;
    let limit = limit.get()?;
    let after = after.get()?;
    let preview = preview.get()?;
    let Some(queue) = admin.dead_letters_of(&name)? else {
        return Ok(Json(Page::of(Vec::new())));
    };
    let listing = admin.peek_connector(&queue, after.as_ref(), limit, preview);
    Ok(page(&request, limit, listing.await?))
}

/// Download the whole payload of a connector's dead letter
#[utoipa::path(
    tag = "Connectors",
    params(PayloadQuery),
    responses(
        (status = 200, description = "The payload.", body = RawPayload, content_type = "application/octet-stream"),
        (status = 404, description = "The queue no longer has the message.")
    )
)]
#[get("/api/v1/connectors/{name}/dead-letters/payload")]
async fn download_dead_letter_payload(
    admin: Data<Admin>,
    name: Path<String>,
    query: Params<PayloadQuery>,
) -> Result<HttpResponse, ApiError> {
    let queue = admin.dead_letters_of(&name)?;
    let queue = queue.ok_or_else(|| ApiError::not_found(query.payload_id))?;
    Ok(RawPayload(admin.connector_payload(&queue, query.payload_id).await?).download())
}

/// Count a connector's dead letters
#[utoipa::path(tag = "Connectors", responses((status = 200, description = "The number.", body = Selection)))]
#[get("/api/v1/connectors/{name}/dead-letters/count")]
async fn count_dead_letters(admin: Data<Admin>, name: Path<String>) -> Answer<Selection> {
    match admin.dead_letters_of(&name)? {
        Some(queue) => admin.count_connector(&queue).await.map(Json),
        None => Ok(Json(Selection::default())),
    }
}

/// Purge a connector's dead letters
///
/// The messages are reported on `$dropped`.
#[utoipa::path(tag = "Connectors", params(Counted), responses((status = 200, description = "The number of messages.", body = Removed)))]
#[delete("/api/v1/connectors/{name}/dead-letters")]
async fn purge_dead_letters(
    admin: Data<Admin>,
    caller: Caller,
    name: Path<String>,
    counted: Params<Counted>,
) -> Answer<Removed> {
    let messages = match admin.dead_letters_of(&name)? {
        Some(queue) => admin.purge_connector(&queue, counted.up_to).await?,
        None => 0,
    };
    Ok(removed(&caller, messages))
}

/// Replay a connector's dead letters
///
/// Writes them to the other system again, and deletes those that it accepts. Repeat the request with the `cursor` of the response
/// until that is null. The replay goes on only during a request.
#[utoipa::path(
    tag = "Connectors",
    params(ReplayQuery),
    responses((status = 200, description = "The numbers of dead letters.", body = ReplayResult))
)]
#[post("/api/v1/connectors/{name}/dead-letters/replay")]
async fn replay_dead_letters(
    admin: Data<Admin>,
    caller: Caller,
    name: Path<String>,
    query: Params<ReplayQuery>,
) -> Answer<ReplayResult> {
    let done = admin.replay_dead_letters(&name, query.cursor).await?;
    let remaining = done.remaining.map(|count| format!(", {count} remain"));
    caller.note(format!(
        "{} replayed, {} refused{}",
        done.replayed,
        done.refused,
        remaining.unwrap_or_default()
    ));
    Ok(Json(done))
}
