//! Streams the messages of topic filters as server-sent events, for the console and `troupemq sub`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, get};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use troupemq_core::replica::presence_read::Start;
use troupemq_mqtt::Message;
use troupemq_server::actor::context::ServerContext;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{LiveEnd, LiveLimits, LiveSubscription, Overflow, SubscribeError};
use troupemq_server::presence::{self, Feed, Update};

use super::record::Recorder;
use troupemq_admin::rest::model::{MessageView, PayloadEncoding};
use troupemq_admin::rest::{ApiError, Caller, Params};

/// The most streams on one node.
const STREAMS_MAX: usize = 32;
const FILTERS_MAX: usize = 16;
const QUEUED_MAX: usize = 10_000;
const QUEUED_BYTES_MAX: usize = 8 * 1024 * 1024;
const PAYLOAD_BYTES_DEFAULT: usize = 64 * 1024;
/// The most that a stream sends of one payload.
pub const PAYLOAD_BYTES_MAX: usize = 1024 * 1024;
/// Waiting messages are added to a write until it has this size.
const WRITE_BYTES: usize = 64 * 1024;
const PRESENCE_PAGE: usize = 128;
/// An idle stream sends a comment this often. The write finds a reader that has gone.
const HEARTBEAT: Duration = Duration::from_secs(2);

/// The permits for streams.
pub(super) struct Streams(Arc<Semaphore>);

impl Default for Streams {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(STREAMS_MAX)))
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct StreamQuery {
    payload_bytes: Option<usize>,
}

/// Subscribe to topic filters
///
/// The stream starts with the event `subscribed`. Each `message` has a message as JSON. A reader
/// that falls behind loses the oldest messages, and `skipped` gives their `count`. The event `end`
/// gives the `reason` why the node ends the stream. Earlier retained messages are not sent.
#[utoipa::path(
    tag = "Messages",
    params(
        ("topic" = Vec<String>, Query, description = "A topic filter. Up to 16 may be given.", min_items = 1, max_items = 16),
        ("payloadBytes" = Option<usize>, Query, description = "Longer payloads are cut. The default is 65536.", maximum = 1_048_576)
    ),
    responses((status = 200, description = "An endless stream of server-sent events", content_type = "text/event-stream", body = String))
)]
#[get("/api/v1/mqtt/subscribe")]
pub(super) async fn subscribe_to_topics(
    recorder: Data<Recorder>,
    streams: Data<Streams>,
    caller: Caller,
    request: HttpRequest,
    query: Params<StreamQuery>,
) -> Result<HttpResponse, ApiError> {
    let filters = filters(request.query_string())?;
    let size_fault = |filter: &String| recorder.context.node().topic_size_fault(filter);
    if let Some(fault) = filters.iter().find_map(size_fault) {
        return Err(ApiError::invalid_query("topic", fault));
    }
    let payload_bytes = query.payload_bytes.unwrap_or(PAYLOAD_BYTES_DEFAULT);
    if payload_bytes > PAYLOAD_BYTES_MAX {
        return Err(ApiError::invalid_query(
            "payloadBytes",
            format_args!("it must be at most {PAYLOAD_BYTES_MAX}"),
        ));
    }
    let is_full = |_| {
        ApiError::unavailable(format_args!(
            "This node already serves {STREAMS_MAX} subscriptions"
        ))
    };
    let permit = Arc::clone(&streams.0)
        .try_acquire_owned()
        .map_err(is_full)?;
    let limits = LiveLimits {
        name: "rest-api".into(),
        messages_max: QUEUED_MAX,
        bytes_max: QUEUED_BYTES_MAX,
        overflow: Overflow::DropOldest,
    };
    let subscription = recorder
        .context
        .client()
        .subscribe(&filters, limits)
        .await
        .map_err(|error| match error {
            SubscribeError::InvalidFilter(_) => ApiError::invalid_query("topic", error),
            _ => ApiError::unavailable("The node is starting or cannot reach a majority"),
        })?;
    let mut first = Vec::new();
    write_event(&mut first, "subscribed", &json!({ "topics": filters }));
    let node = Arc::clone(recorder.context.node());
    let selected = filters
        .iter()
        .filter_map(|filter| presence::selected(&node, filter));
    let feeds = selected
        .map(|clients| Feed::new(&node, clients, Start::Snapshot))
        .collect();
    let source = Source {
        subscription,
        node,
        feeds,
        page: VecDeque::new(),
    };
    let stream = Stream {
        source,
        caller,
        payload_bytes,
        stopping: recorder.context.stopping(),
        _permit: permit,
    };
    let writes = futures_util::stream::unfold((Some(stream), first), async |(stream, mut out)| {
        let mut stream = stream?;
        let ended = if out.is_empty() {
            stream.next(&mut out).await.err()
        } else {
            None
        };
        if let Some(reason) = &ended {
            write_event(&mut out, "end", &json!({ "reason": reason }));
        }
        Some((
            Ok::<_, Infallible>(Bytes::from(out)),
            (ended.is_none().then_some(stream), Vec::new()),
        ))
    });
    // nginx would otherwise hold the events back.
    Ok(HttpResponse::Ok()
        .content_type("text/event-stream")
        .insert_header(("X-Accel-Buffering", "no"))
        .streaming(writes))
}

fn filters(query: &str) -> Result<Vec<String>, ApiError> {
    let pairs = url::form_urlencoded::parse(query.as_bytes());
    let filters: Vec<String> = pairs
        .filter(|(name, _)| name == "topic")
        .map(|(_, filter)| filter.into_owned())
        .collect();
    match filters.len() {
        0 => Err(ApiError::missing_query("topic")),
        1..=FILTERS_MAX => Ok(filters),
        _ => Err(ApiError::invalid_query(
            "topic",
            format_args!("it is given more than {FILTERS_MAX} times"),
        )),
    }
}

/// The live messages, and presence while none of those waits.
struct Source {
    subscription: LiveSubscription,
    node: Arc<ServerContext>,
    feeds: Vec<Feed>,
    page: VecDeque<Arc<Message>>,
}

impl Source {
    fn try_next(&mut self) -> Option<Result<Arc<Message>, LiveEnd>> {
        self.page
            .pop_front()
            .map(Ok)
            .or_else(|| self.subscription.try_recv())
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Arc<Message>, LiveEnd>> {
        if self.page.is_empty() {
            if let Poll::Ready(live) = self.subscription.poll_recv(cx) {
                return Poll::Ready(live);
            }
            for feed in &mut self.feeds {
                match feed.poll_next(cx, PRESENCE_PAGE) {
                    Poll::Pending => continue,
                    Poll::Ready(Update::TooFarBehind) => {
                        return Poll::Ready(Err(LiveEnd::Overflow));
                    }
                    Poll::Ready(Update::Complete(_)) => {}
                    Poll::Ready(Update::Page(page)) => {
                        let render = |state| {
                            presence::message(&self.node, state, page.retain, clock::wall_ms())
                        };
                        self.page.extend(page.states.iter().filter_map(render));
                    }
                }
                cx.waker().wake_by_ref();
            }
        }
        self.page
            .pop_front()
            .map_or(Poll::Pending, |message| Poll::Ready(Ok(message)))
    }
}

struct Stream {
    source: Source,
    caller: Caller,
    payload_bytes: usize,
    stopping: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Stream {
    /// Waits for something to write, and appends it. The error is the reason why the stream ends.
    async fn next(&mut self, out: &mut Vec<u8>) -> Result<(), String> {
        let waiting = tokio::time::timeout(HEARTBEAT, poll_fn(|cx| self.source.poll_next(cx)));
        let mut next = self
            .stopping
            .run_until_cancelled(waiting)
            .await
            .ok_or("the node is stopping")?
            .ok();
        if !self.caller.is_valid() {
            return Err("the login or token is no longer valid".to_owned());
        }
        match self.source.subscription.take_dropped() {
            0 if next.is_none() => out.extend_from_slice(b":\n\n"),
            0 => {}
            count => write_event(out, "skipped", &json!({ "count": count })),
        }
        while let Some(received) = next {
            let message = received.map_err(|end| end.to_string())?;
            write_event(
                out,
                "message",
                &MessageView::of(&message, self.payload_bytes),
            );
            next = if out.len() < WRITE_BYTES {
                self.source.try_next()
            } else {
                None
            };
        }
        Ok(())
    }
}

/// Compact JSON has no line breaks, so a message cannot forge an event.
fn write_event(out: &mut Vec<u8>, name: &str, data: &impl Serialize) {
    out.extend_from_slice(format!("event: {name}\ndata: ").as_bytes());
    let _infallible = serde_json::to_writer(&mut *out, data);
    out.extend_from_slice(b"\n\n");
}

/// The bytes of a message's payload. `None` if its encoding is invalid.
pub fn decode_payload(message: &MessageView) -> Option<Vec<u8>> {
    match message.payload_encoding {
        PayloadEncoding::Utf8 => Some(message.payload.clone().into_bytes()),
        PayloadEncoding::Base64 => STANDARD.decode(&message.payload).ok(),
    }
}

/// Encodes a payload in base64, even if it is text.
pub fn encode_base64(payload: &[u8]) -> (String, PayloadEncoding) {
    (STANDARD.encode(payload), PayloadEncoding::Base64)
}
