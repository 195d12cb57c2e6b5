//! Retained messages, and publishing.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, delete, get, post};
use serde::Deserialize;
use troupemq_mqtt::{topic_filter, topic_name};
use utoipa::IntoParams;

use super::paging::{After, Counted, Limit, PAYLOAD_BYTES_MAX, Preview, page};
use super::queues::removed;
use super::{Answer, RawPayload, module, no_content};
use crate::rest::model::{
    MessageResponse, MessageView, Page, PublishRequest, PublishResponse, Removed, Selection,
    TopicLevel,
};
use crate::rest::{ApiError, Body, Caller, Module, Params};
use crate::service::Admin;

const NOT_A_TOPIC: &str = "a topic must not be empty or contain +, # or NUL";
const NOT_A_FILTER: &str = "a topic filter must not be empty, + and # must be whole levels, and # must be last; encode them as %2B and %23";

pub(super) fn routes() -> Module {
    module!(
        list_retained,
        count_retained,
        delete_matching_retained,
        download_retained_payload,
        list_retained_levels,
        get_retained,
        delete_retained,
        publish_message
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ListQuery {
    /// A topic filter. The default is `#`.
    filter: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeleteQuery {
    /// A topic filter. `#` deletes all.
    filter: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct TreeQuery {
    /// A topic. Without it, the first levels are listed. An empty one is the first level of `/a`.
    parent: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct TopicQuery {
    topic: String,
}

/// List retained messages
#[utoipa::path(
    tag = "Retained messages",
    params(ListQuery, Limit, After, Preview),
    responses((status = 200, description = "Ordered by topic.", body = Page<MessageView>))
)]
#[get("/api/v1/mqtt/retained")]
async fn list_retained(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<ListQuery>,
    limit: Params<Limit>,
    after: Params<After>,
    preview: Params<Preview>,
) -> Answer<Page<MessageView>> {
    let filter = query.filter.as_deref().unwrap_or("#");
    let limit = limit.get()?;
    check_filter("filter", filter)?;
    Ok(page(
        &request,
        limit,
        admin
            .retained(filter, after.get()?.as_ref(), limit, preview.get()?)
            .await?,
    ))
}

/// Count the retained messages that match a filter
#[utoipa::path(
    tag = "Retained messages",
    params(ListQuery),
    responses((status = 200, description = "The number of messages.", body = Selection))
)]
#[get("/api/v1/mqtt/retained-count")]
async fn count_retained(admin: Data<Admin>, query: Params<ListQuery>) -> Answer<Selection> {
    let filter = query.filter.as_deref().unwrap_or("#");
    check_filter("filter", filter)?;
    admin.count_retained(filter).await.map(Json)
}

/// Download the whole payload of a retained message
#[utoipa::path(
    tag = "Retained messages",
    params(TopicQuery),
    responses(
        (status = 200, description = "The payload.", body = RawPayload, content_type = "application/octet-stream"),
        (status = 404, description = "The topic has no retained message.")
    )
)]
#[get("/api/v1/mqtt/retained-payload")]
async fn download_retained_payload(
    admin: Data<Admin>,
    query: Params<TopicQuery>,
) -> Result<HttpResponse, ApiError> {
    if !topic_name::is_valid(&query.topic) {
        return Err(ApiError::invalid_query("topic", NOT_A_TOPIC));
    }
    Ok(RawPayload(admin.retained_message(&query.topic)?.payload.clone()).download())
}

/// Delete the retained messages that match a filter
///
/// Subscribers are not notified.
#[utoipa::path(
    tag = "Retained messages",
    params(DeleteQuery, Counted),
    responses((status = 200, description = "The number of messages.", body = Removed))
)]
#[delete("/api/v1/mqtt/retained")]
async fn delete_matching_retained(
    admin: Data<Admin>,
    caller: Caller,
    query: Params<DeleteQuery>,
    counted: Params<Counted>,
) -> Answer<Removed> {
    check_filter("filter", &query.filter)?;
    Ok(removed(
        &caller,
        admin.delete_retained(&query.filter, counted.up_to).await?,
    ))
}

/// List one level of the topics that have retained messages
#[utoipa::path(
    tag = "Retained messages",
    params(TreeQuery, Limit, After),
    responses((status = 200, description = "Ordered by name.", body = Page<TopicLevel>))
)]
#[get("/api/v1/mqtt/retained-tree")]
async fn list_retained_levels(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<TreeQuery>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<TopicLevel>> {
    let parent = query.parent.as_deref();
    let limit = limit.get()?;
    if parent.is_some_and(|parent| !parent.is_empty() && !topic_name::is_valid(parent)) {
        return Err(ApiError::invalid_query("parent", NOT_A_TOPIC));
    }
    Ok(page(
        &request,
        limit,
        admin
            .retained_levels(parent, after.get()?.as_ref(), limit)
            .await?,
    ))
}

/// Show a retained message
///
/// The slashes of the topic need no encoding. A payload is cut at 1 MiB.
#[utoipa::path(tag = "Retained messages", responses((status = 200, description = "The message.", body = MessageResponse)))]
#[get("/api/v1/mqtt/retained/{topic:.+}")]
async fn get_retained(admin: Data<Admin>, topic: Path<String>) -> Answer<MessageResponse> {
    let message = admin.retained_message(check_topic(&topic)?)?;
    Ok(Json(MessageResponse {
        message: MessageView::of(&message, PAYLOAD_BYTES_MAX),
    }))
}

/// Delete a retained message
///
/// Subscribers are not notified.
#[utoipa::path(tag = "Retained messages", responses((status = 204, description = "The message is deleted.")))]
#[delete("/api/v1/mqtt/retained/{topic:.+}")]
async fn delete_retained(
    admin: Data<Admin>,
    topic: Path<String>,
) -> Result<HttpResponse, ApiError> {
    match admin.delete_retained(check_topic(&topic)?, None).await? {
        0 => Err(ApiError::not_found(topic.as_str())),
        _ => Ok(no_content()),
    }
}

/// Publish a message
///
/// The response comes when the message is stored as durably as its QoS requires. Topic permissions do not apply.
#[utoipa::path(
    tag = "Messages",
    request_body = PublishRequest,
    responses(
        (status = 200, description = "The message is published.", body = PublishResponse),
        (status = 409, description = "A storage limit is reached.")
    )
)]
#[post("/api/v1/mqtt/publish")]
async fn publish_message(
    admin: Data<Admin>,
    caller: Caller,
    message: Body<PublishRequest>,
) -> Answer<PublishResponse> {
    caller.note(format!(
        "qos {}, retain {}, topic {}",
        message.qos, message.retain, message.topic
    ));
    admin.publish(message.0).await.map(Json)
}

pub(super) fn check_filter(name: &str, filter: &str) -> Result<(), ApiError> {
    if topic_filter::is_valid(filter) {
        Ok(())
    } else {
        Err(ApiError::invalid_query(name, NOT_A_FILTER))
    }
}

fn check_topic(topic: &str) -> Result<&str, ApiError> {
    if topic_name::is_valid(topic) {
        Ok(topic)
    } else {
        Err(ApiError::invalid_path("topic", NOT_A_TOPIC))
    }
}
