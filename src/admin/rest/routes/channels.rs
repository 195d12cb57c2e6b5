//! KubeMQ channels.

use std::sync::Arc;

use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, ResponseError, delete, get, post};
use futures_util::future::BoxFuture;
use serde::Deserialize;
use utoipa::IntoParams;

use super::paging::{After, Counted, Limit, Preview, page};
use super::queues::{PeekQuery, removed};
use super::{Answer, RawPayload, deletion_response, module};
use crate::rest::model::{
    Channel, ChannelMessage, ChannelResponse, ChannelType, Deleted, NewChannel, Page, Removed,
    Returned, Selection, UpTo,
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
    /// Returns the number of messages that the channel held.
    fn delete<'a>(&'a self, kind: ChannelType, name: &'a str) -> Pending<'a, usize>;
    /// The oldest messages of a queue or a store, from the sequence `first` on.
    fn peek<'a>(
        &'a self,
        kind: ChannelType,
        name: &'a str,
        first: u64,
        max: usize,
        payload_bytes_max: usize,
    ) -> Pending<'a, Vec<ChannelMessage>>;
    /// The whole payload of a message that `peek` has listed. `None` if it is gone.
    fn payload<'a>(
        &'a self,
        kind: ChannelType,
        name: &'a str,
        sequence: u64,
    ) -> Pending<'a, Option<Bytes>>;
    /// Moves a queue's waiting messages before a sequence to the queue `to`, or else each to the
    /// one that it came from. Returns their number.
    fn send_back<'a>(
        &'a self,
        name: &'a str,
        to: Option<&'a str>,
        before: u64,
    ) -> Pending<'a, usize>;
    /// Removes a queue's waiting messages before a sequence, and returns their number.
    fn purge<'a>(&'a self, name: &'a str, before: u64) -> Pending<'a, usize>;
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
        download_channel_payload,
        count_channel,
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

impl ChannelPath {
    fn check_holds_messages(&self) -> Result<(), ApiError> {
        if matches!(self.kind, ChannelType::Queues | ChannelType::EventsStore) {
            return Ok(());
        }
        Err(ApiError::invalid_path(
            "type",
            "only queues and events_store hold messages",
        ))
    }
}

/// MQTT clients write a channel's dots as slashes, and cannot reach a channel with a slash in its
/// name. So a slash stands for a dot, unless a gRPC client has created such a channel.
async fn meant_name(
    channels: &Channels,
    kind: ChannelType,
    typed: &str,
) -> Result<String, ApiError> {
    let name = typed.trim();
    match channels.show(kind, name).await {
        Ok(_) => Ok(name.to_owned()),
        Err(error) if error.status_code() == StatusCode::NOT_FOUND => Ok(name.replace('/', ".")),
        Err(error) => Err(error),
    }
}

impl Counted {
    fn before_sequence(&self) -> u64 {
        self.up_to.map_or(u64::MAX, |counted| counted.next_seq)
    }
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
/// Creating one that exists changes nothing. A slash in the name of a new one stands for a dot, as in MQTT topics.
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
    let name = meant_name(&channels, new.kind, &new.name).await?;
    channels.create(new.kind, &name).await?;
    Ok(HttpResponse::Created().json(ChannelResponse {
        channel: channels.show(new.kind, &name).await?,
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
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath),
    responses((status = 204, description = "The channel is deleted.",
        headers(("TroupeMQ-Removed" = String, description = "The number of messages that it held."))))
)]
#[delete("/api/v1/kubemq/channels/{type}/{name}")]
async fn delete_channel(
    channels: Channels,
    path: Path<ChannelPath>,
) -> Result<HttpResponse, ApiError> {
    Ok(deletion_response(Deleted {
        stored: channels.delete(path.kind, &path.name).await?,
        in_memory: 0,
    }))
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
    path.check_holds_messages()?;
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

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SequenceQuery {
    /// From the list of the channel's messages.
    sequence: u64,
}

/// Download the whole payload of a message in a queue or a store
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath, SequenceQuery),
    responses(
        (status = 200, description = "The payload.", body = RawPayload, content_type = "application/octet-stream"),
        (status = 404, description = "The channel no longer has the message.")
    )
)]
#[get("/api/v1/kubemq/channels/{type}/{name}/messages/payload")]
async fn download_channel_payload(
    channels: Channels,
    path: Path<ChannelPath>,
    query: Params<SequenceQuery>,
) -> Result<HttpResponse, ApiError> {
    path.check_holds_messages()?;
    let found = channels
        .payload(path.kind, &path.name, query.sequence)
        .await?;
    let payload = found.ok_or_else(|| ApiError::not_found(query.sequence))?;
    Ok(RawPayload(payload).download())
}

/// Count the waiting messages of a queue
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath),
    responses((status = 200, description = "Without those that are delayed or in flight.", body = Selection))
)]
#[get("/api/v1/kubemq/channels/{type}/{name}/messages/count")]
async fn count_channel(channels: Channels, path: Path<ChannelPath>) -> Answer<Selection> {
    let channel = channels.show(path.kind, &path.name).await?;
    Ok(Json(Selection {
        count: usize::try_from(channel.waiting).unwrap_or(usize::MAX),
        up_to: UpTo {
            next_seq: channel.last_sequence + 1,
            ..UpTo::default()
        },
    }))
}

/// Purge a queue
///
/// As in KubeMQ, messages that are delayed or in flight stay.
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath, Counted),
    responses((status = 200, description = "The number of messages.", body = Removed))
)]
#[delete("/api/v1/kubemq/channels/{type}/{name}/messages")]
async fn purge_channel(
    channels: Channels,
    caller: Caller,
    path: Path<ChannelPath>,
    counted: Params<Counted>,
) -> Answer<Removed> {
    if path.kind != ChannelType::Queues {
        return Err(ApiError::invalid_path(
            "type",
            "only queues can be purged; delete a store instead",
        ));
    }
    let purged = channels.purge(&path.name, counted.before_sequence());
    Ok(removed(&caller, purged.await?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ReturnQuery {
    /// The queue that gets all messages. A slash stands for a dot, unless a queue has exactly this name.
    to: Option<String>,
}

/// Send a dead-letter queue's messages back
///
/// Each waiting message moves to the queue that it came from. One that came from none stays. A message that is
/// sent back has no limit on its deliveries, so it does not become a dead letter again.
#[utoipa::path(
    tag = "KubeMQ channels",
    params(ChannelPath, ReturnQuery, Counted),
    responses((status = 200, description = "The number of messages.", body = Returned))
)]
#[post("/api/v1/kubemq/channels/{type}/{name}/return")]
async fn return_messages(
    channels: Channels,
    caller: Caller,
    path: Path<ChannelPath>,
    query: Params<ReturnQuery>,
    counted: Params<Counted>,
) -> Answer<Returned> {
    if path.kind != ChannelType::Queues {
        return Err(ApiError::invalid_path(
            "type",
            "only the messages of a queue can be sent back",
        ));
    }
    let typed = query.to.as_deref().filter(|to| !to.is_empty());
    let to = match typed {
        Some(typed) => Some(meant_name(&channels, path.kind, typed).await?),
        None => None,
    };
    let returned = channels
        .send_back(&path.name, to.as_deref(), counted.before_sequence())
        .await?;
    caller.note(format!("sent {returned} messages back"));
    let to = to.filter(|to| Some(to.as_str()) != typed);
    Ok(Json(Returned { returned, to }))
}
