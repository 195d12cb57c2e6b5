//! KubeMQ channels.

use std::sync::Arc;

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, delete, get, post};
use futures_util::future::BoxFuture;
use serde::Deserialize;
use utoipa::IntoParams;

use super::paging::{After, Limit, Preview, page};
use super::queues::{PeekQuery, removed};
use super::{Answer, module, no_content};
use crate::rest::model::{
    Channel, ChannelMessage, ChannelResponse, ChannelType, NewChannel, Page, Removed, Returned,
};
use crate::rest::{ApiError, Body, Caller, Module, Params};
use crate::service::{Cursor, Listing};

/// The result of a channel operation.
pub type Pending<'a, T> = BoxFuture<'a, Result<T, ApiError>>;

/// The channel operations. The composition root implements them, because this crate does not
/// depend on KubeMQ's.
pub trait ChannelAdmin: Send + Sync + 'static {
    /// Up to `max` channels whose names follow `after`, in order.
    fn list<'a>(
        &'a self,
        kind: ChannelType,
        search: &'a str,
        after: Option<&'a str>,
        max: usize,
    ) -> Pending<'a, Vec<Channel>>;
    fn show<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, Channel>;
    fn create<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, ()>;
    fn delete<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, ()>;
    /// The oldest messages of a queue or a store, from the sequence `first` on.
    fn peek<'a>(
        &'a self,
        kind: ChannelType,
        name: &'a str,
        first: u64,
        max: usize,
        payload_bytes_max: usize,
    ) -> Pending<'a, Vec<ChannelMessage>>;
    /// Moves a queue's messages to the queue `to`, or else each to the one that it came from.
    /// Returns their number.
    fn send_back<'a>(&'a self, name: &'a str, to: Option<&'a str>) -> Pending<'a, usize>;
    /// Empties a queue, and returns the number of messages.
    fn purge<'a>(&'a self, name: &'a str) -> Pending<'a, usize>;
}

type Channels = Data<dyn ChannelAdmin>;

pub fn routes(channels: Arc<dyn ChannelAdmin>) -> Module {
    let Module { openapi, routes } = handlers();
    Module {
        openapi,
        routes: Arc::new(move |config| routes(config.app_data(Data::from(Arc::clone(&channels))))),
    }
}

pub(in crate::rest) fn handlers() -> Module {
    module!(
        list_channels,
        create_channel,
        get_channel,
        delete_channel,
        peek_channel,
        purge_channel,
        return_messages
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ChannelQuery {
    /// Without it, all types are listed.
    #[serde(rename = "type")]
    #[param(inline)]
    kind: Option<ChannelType>,
    /// A part of the name, or a pattern with `*` and `>`.
    search: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ChannelPath {
    #[serde(rename = "type")]
    #[param(inline)]
    kind: ChannelType,
    name: String,
}

/// List channels
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelQuery, Limit, After),
    responses((status = 200, description = "Ordered by type and name.", body = Page<Channel>))
)]
#[get("/api/v1/kubemq/channels")]
async fn list_channels(
    request: HttpRequest,
    channels: Channels,
    query: Params<ChannelQuery>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<Channel>> {
    // A key is the index of the type, a slash and the name.
    let limit = limit.get()?;
    let key = after
        .get()?
        .map(|cursor| cursor.key(|_| Vec::new()))
        .transpose()?;
    let position = key.as_deref().map(|key| {
        let position = key
            .split_once('/')
            .and_then(|(index, name)| Some((index.parse::<usize>().ok()?, name)));
        position.ok_or_else(|| ApiError::invalid_query("cursor", "it belongs to another list"))
    });
    let position = position.transpose()?;
    let mut items = Vec::new();
    for (index, kind) in ChannelType::ALL
        .into_iter()
        .enumerate()
        .skip(position.map_or(0, |(index, _)| index))
    {
        if items.len() <= limit && query.kind.is_none_or(|wanted| wanted == kind) {
            let after = position
                .filter(|(at, _)| *at == index)
                .map(|(_, name)| name);
            items.extend(
                channels
                    .list(
                        kind,
                        query.search.as_deref().unwrap_or_default(),
                        after,
                        limit + 1 - items.len(),
                    )
                    .await?,
            );
        }
    }
    let has_more = items.len() > limit;
    items.truncate(limit);
    let next = items
        .last()
        .filter(|_| has_more)
        .map(|last| Cursor::after(&format!("{}/{}", last.kind as usize, last.name)));
    Ok(page(&request, limit, Listing { items, next }))
}

/// Create a channel
///
/// Creating one that exists changes nothing.
#[utoipa::path(
    tag = "KubeMQ channels",
    request_body = NewChannel,
    responses(
        (status = 201, description = "The channel exists.", body = ChannelResponse),
        (status = 409, description = "There are too many channels.")
    )
)]
#[post("/api/v1/kubemq/channels")]
async fn create_channel(
    channels: Channels,
    caller: Caller,
    new: Body<NewChannel>,
) -> Result<HttpResponse, ApiError> {
    caller.note(serde_json::to_string(&new.0).unwrap_or_default());
    channels.create(new.kind, &new.name).await?;
    Ok(HttpResponse::Created().json(ChannelResponse {
        channel: channels.show(new.kind, &new.name).await?,
    }))
}

/// Show a channel
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath),
    responses((status = 200, description = "The channel.", body = ChannelResponse))
)]
#[get("/api/v1/kubemq/channels/{type}/{name}")]
async fn get_channel(channels: Channels, path: Path<ChannelPath>) -> Answer<ChannelResponse> {
    Ok(Json(ChannelResponse {
        channel: channels.show(path.kind, &path.name).await?,
    }))
}

/// Delete a channel and its messages
#[utoipa::path(tag = "KubeMQ channels", params(ChannelPath), responses((status = 204, description = "The channel is deleted.")))]
#[delete("/api/v1/kubemq/channels/{type}/{name}")]
async fn delete_channel(
    channels: Channels,
    path: Path<ChannelPath>,
) -> Result<HttpResponse, ApiError> {
    channels
        .delete(path.kind, &path.name)
        .await
        .map(|()| no_content())
}

/// Show the messages of a queue or a store
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath, Limit, After, Preview),
    responses((status = 200, description = "Oldest first. They stay in the channel.", body = Page<ChannelMessage>))
)]
#[get("/api/v1/kubemq/channels/{type}/{name}/messages")]
async fn peek_channel(
    request: HttpRequest,
    channels: Channels,
    path: Path<ChannelPath>,
    query: PeekQuery,
) -> Answer<Page<ChannelMessage>> {
    if !matches!(path.kind, ChannelType::Queues | ChannelType::EventsStore) {
        return Err(ApiError::invalid_path(
            "type",
            "only queues and events_store hold messages",
        ));
    }
    let limit = query.0.get()?;
    let first = Cursor::number(query.1.get()?.as_ref())?;
    let items = channels
        .peek(path.kind, &path.name, first, limit, query.2.get()?)
        .await?;
    // A page may also end at a limit in bytes, so only a look beyond it tells whether more follow.
    let next = match items.last().map(|last| last.sequence + 1) {
        Some(next) => channels
            .peek(path.kind, &path.name, next, 1, 0)
            .await?
            .first()
            .map(|_| Cursor::after_number(next)),
        None => None,
    };
    Ok(page(&request, limit, Listing { items, next }))
}

/// Purge a queue
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath),
    responses((status = 200, description = "The number of messages.", body = Removed))
)]
#[delete("/api/v1/kubemq/channels/{type}/{name}/messages")]
async fn purge_channel(
    channels: Channels,
    caller: Caller,
    path: Path<ChannelPath>,
) -> Answer<Removed> {
    if path.kind != ChannelType::Queues {
        return Err(ApiError::invalid_path(
            "type",
            "only queues can be purged; delete a store instead",
        ));
    }
    Ok(removed(&caller, channels.purge(&path.name).await?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ReturnQuery {
    /// The queue that gets all messages.
    to: Option<String>,
}

/// Send a dead-letter queue's messages back
///
/// Each waiting message moves to the queue that it came from. One that came from none stays. A message that is
/// sent back has no limit on its deliveries, so it does not become a dead letter again.
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath, ReturnQuery),
    responses((status = 200, description = "The number of messages.", body = Returned))
)]
#[post("/api/v1/kubemq/channels/{type}/{name}/return")]
async fn return_messages(
    channels: Channels,
    caller: Caller,
    path: Path<ChannelPath>,
    query: Params<ReturnQuery>,
) -> Answer<Returned> {
    if path.kind != ChannelType::Queues {
        return Err(ApiError::invalid_path(
            "type",
            "only the messages of a queue can be sent back",
        ));
    }
    let returned = channels
        .send_back(&path.name, query.to.as_deref().filter(|to| !to.is_empty()))
        .await?;
    caller.note(format!("sent {returned} messages back"));
    Ok(Json(Returned { returned }))
}
