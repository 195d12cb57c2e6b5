//! Queues and shared subscriptions.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, delete, get};
use serde::Deserialize;
use troupemq_mqtt::GroupId;
use utoipa::IntoParams;

use super::paging::{After, Counted, Limit, Preview, page};
use super::{Answer, RawPayload, module};
use crate::rest::model::{
    MessageView, Page, PayloadId, QueueList, Removed, Selection, SharedSubscription,
    SharedSubscriptionResponse,
};
use crate::rest::{AdminSocket, ApiError, Caller, Module, Params};
use crate::service::{Admin, QueueOwner, group_id};

pub(super) fn routes() -> Module {
    module!(
        list_queues,
        peek_client_queue,
        download_client_payload,
        count_client_queue,
        purge_client_queue,
        list_shared,
        get_shared,
        peek_shared_queue,
        download_shared_payload,
        count_shared_queue,
        purge_shared_queue
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct PayloadQuery {
    /// From the list of the queue's messages.
    #[param(value_type = String)]
    pub(super) payload_id: PayloadId,
}

/// List the fullest queues, and those that will be full
#[utoipa::path(tag = "Queues", params(Limit), responses((status = 200, description = "Fullest first.", body = QueueList)))]
#[get("/api/v1/mqtt/queues")]
async fn list_queues(
    request: HttpRequest,
    admin: Data<Admin>,
    limit: Params<Limit>,
) -> Answer<QueueList> {
    let limit = limit.get()?;
    // `troupemq queues` also works on a node that reaches no majority.
    let page = if request.app_data::<AdminSocket>().is_some() {
        admin.fullest_known_queues(limit).await?
    } else {
        admin.fullest_queues(limit).await?
    };
    Ok(Json(admin.with_forecasts(admin.with_grace_ends(page))))
}

/// Show a client's queued messages
///
/// They stay in the queue. Those of the connection's in-memory queue follow the stored ones.
#[utoipa::path(
    tag = "Queues",
    params(Limit, After, Preview),
    responses((status = 200, description = "Oldest first.", body = Page<MessageView>))
)]
#[get("/api/v1/mqtt/clients/{clientId}/queue")]
async fn peek_client_queue(
    request: HttpRequest,
    admin: Data<Admin>,
    id: Path<String>,
    query: PeekQuery,
) -> Answer<Page<MessageView>> {
    peek(
        &request,
        &admin,
        QueueOwner::Client(id.into_inner().into()),
        query,
    )
    .await
}

/// Download the whole payload of a client's queued message
#[utoipa::path(
    tag = "Queues",
    params(PayloadQuery),
    responses(
        (status = 200, description = "The payload.", body = RawPayload, content_type = "application/octet-stream"),
        (status = 404, description = "The queue no longer has the message.")
    )
)]
#[get("/api/v1/mqtt/clients/{clientId}/queue/payload")]
async fn download_client_payload(
    admin: Data<Admin>,
    id: Path<String>,
    query: Params<PayloadQuery>,
) -> Result<HttpResponse, ApiError> {
    let owner = QueueOwner::Client(id.into_inner().into());
    Ok(RawPayload(admin.queued_payload(&owner, query.payload_id).await?).download())
}

/// Count a client's queued messages
#[utoipa::path(tag = "Queues", responses((status = 200, description = "It includes those in flight.", body = Selection)))]
#[get("/api/v1/mqtt/clients/{clientId}/queue/count")]
async fn count_client_queue(admin: Data<Admin>, id: Path<String>) -> Answer<Selection> {
    let owner = QueueOwner::Client(id.into_inner().into());
    admin.count_queue(&owner).await.map(Json)
}

/// Purge a client's queue
///
/// Messages in flight stay. The others are not reported on `$dropped`.
#[utoipa::path(tag = "Queues", params(Counted), responses((status = 200, description = "The number of messages.", body = Removed)))]
#[delete("/api/v1/mqtt/clients/{clientId}/queue")]
async fn purge_client_queue(
    admin: Data<Admin>,
    caller: Caller,
    id: Path<String>,
    counted: Params<Counted>,
) -> Answer<Removed> {
    let owner = QueueOwner::Client(id.into_inner().into());
    Ok(removed(&caller, admin.purge(&owner, counted.up_to).await?))
}

/// List shared subscriptions
#[utoipa::path(
    tag = "Shared subscriptions",
    params(Limit, After),
    responses((status = 200, description = "A page.", body = Page<SharedSubscription>))
)]
#[get("/api/v1/mqtt/shared-subscriptions")]
async fn list_shared(
    request: HttpRequest,
    admin: Data<Admin>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<SharedSubscription>> {
    let limit = limit.get()?;
    let listing = admin
        .shared_subscriptions(after.get()?.as_ref(), limit)
        .await?;
    Ok(page(&request, limit, listing))
}

/// Show a shared subscription and its members
///
/// Its id is `$share/<name>/<filter>`, URL-encoded.
#[utoipa::path(
    tag = "Shared subscriptions",
    responses((status = 200, description = "The subscription.", body = SharedSubscriptionResponse))
)]
#[get("/api/v1/mqtt/shared-subscriptions/{id}")]
async fn get_shared(admin: Data<Admin>, id: Path<String>) -> Answer<SharedSubscriptionResponse> {
    let found = admin.shared_subscription(&group(&id)?).await?;
    Ok(Json(SharedSubscriptionResponse {
        shared_subscription: found,
    }))
}

/// Show a shared subscription's queued messages
#[utoipa::path(
    tag = "Shared subscriptions",
    params(Limit, After, Preview),
    responses((status = 200, description = "Oldest first.", body = Page<MessageView>))
)]
#[get("/api/v1/mqtt/shared-subscriptions/{id}/queue")]
async fn peek_shared_queue(
    request: HttpRequest,
    admin: Data<Admin>,
    id: Path<String>,
    query: PeekQuery,
) -> Answer<Page<MessageView>> {
    peek(&request, &admin, QueueOwner::Group(group(&id)?), query).await
}

/// Download the whole payload of a shared subscription's queued message
#[utoipa::path(
    tag = "Shared subscriptions",
    params(PayloadQuery),
    responses(
        (status = 200, description = "The payload.", body = RawPayload, content_type = "application/octet-stream"),
        (status = 404, description = "The queue no longer has the message.")
    )
)]
#[get("/api/v1/mqtt/shared-subscriptions/{id}/queue/payload")]
async fn download_shared_payload(
    admin: Data<Admin>,
    id: Path<String>,
    query: Params<PayloadQuery>,
) -> Result<HttpResponse, ApiError> {
    let owner = QueueOwner::Group(group(&id)?);
    Ok(RawPayload(admin.queued_payload(&owner, query.payload_id).await?).download())
}

/// Count a shared subscription's queued messages
#[utoipa::path(tag = "Shared subscriptions", responses((status = 200, description = "It includes those in flight.", body = Selection)))]
#[get("/api/v1/mqtt/shared-subscriptions/{id}/queue/count")]
async fn count_shared_queue(admin: Data<Admin>, id: Path<String>) -> Answer<Selection> {
    let owner = QueueOwner::Group(group(&id)?);
    admin.count_queue(&owner).await.map(Json)
}

/// Purge a shared subscription's queue
///
/// Messages that a member has in flight stay. The others are not reported on `$dropped`.
#[utoipa::path(
    tag = "Shared subscriptions",
    params(Counted),
    responses((status = 200, description = "The number of messages.", body = Removed))
)]
#[delete("/api/v1/mqtt/shared-subscriptions/{id}/queue")]
async fn purge_shared_queue(
    admin: Data<Admin>,
    caller: Caller,
    id: Path<String>,
    counted: Params<Counted>,
) -> Answer<Removed> {
    let owner = QueueOwner::Group(group(&id)?);
    Ok(removed(&caller, admin.purge(&owner, counted.up_to).await?))
}

pub(super) type PeekQuery = (Params<Limit>, Params<After>, Params<Preview>);

async fn peek(
    request: &HttpRequest,
    admin: &Admin,
    owner: QueueOwner,
    (limit, after, preview): PeekQuery,
) -> Answer<Page<MessageView>> {
    let limit = limit.get()?;
    Ok(page(
        request,
        limit,
        admin
            .peek(&owner, after.get()?.as_ref(), limit, preview.get()?)
            .await?,
    ))
}

pub(super) fn removed(caller: &Caller, removed: usize) -> Json<Removed> {
    caller.note(format!("removed {removed} messages"));
    Json(Removed { removed })
}

fn group(id: &str) -> Result<GroupId, ApiError> {
    group_id(id)
        .ok_or_else(|| ApiError::invalid_path("id", "expected $share/<name>/<filter>, URL-encoded"))
}
