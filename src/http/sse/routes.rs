//! Answers requests for `/mqtt-sse`, `/mqtt` and `/mqtt/stats`.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use serde_json::json;
use troupemq_config::web;
use troupemq_mqtt::{QoS, ReasonCode, SubscriptionFilter, topic_name};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::caller::{Caller, Credentials, Denial};
use troupemq_server::listener::websocket::forwarded;
use troupemq_session::auth::Refusal;
use troupemq_session::mount::MountPoint;
use troupemq_telemetry::{RateLimited, warn_limited};

use super::replay::{self, Replay};
use super::request::Request;
use super::response::{Response, sharing};
use super::router::{Full, Joined, Listener};
use super::{Service, event};

const METHODS: &str = "GET, HEAD, OPTIONS";
/// How long a new filter may take to reach all nodes. It covers a fail-over.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest topic filter of a stream. A stream keeps several copies.
const FILTER_BYTES_MAX: usize = 4096;

static BAD_QOS: RateLimited = RateLimited::new(Duration::from_secs(10));
static FULL: RateLimited = RateLimited::new(Duration::from_secs(10));

/// What the connection tells about the caller.
pub(super) struct Peer {
    pub(super) address: IpAddr,
    pub(super) certificate: Option<Bytes>,
}

/// A response, and the stream that follows it, if any.
pub(super) struct Answer {
    pub(super) response: Response,
    pub(super) stream: Option<(Caller, Listener, Box<Replay>)>,
}

impl From<Response> for Answer {
    fn from(response: Response) -> Self {
        Self {
            response,
            stream: None,
        }
    }
}

#[derive(Clone, Copy)]
enum Route {
    Stream,
    LastValue,
    Stats,
}

fn route(path: &str) -> Option<Route> {
    match path.trim_end_matches('/') {
        "/mqtt" => Some(Route::LastValue),
        "/mqtt/stats" => Some(Route::Stats),
        path => (path == "/mqtt-sse" || path.starts_with("/mqtt-sse/")).then_some(Route::Stream),
    }
}

pub(super) async fn answer(service: &Service, request: &Request, peer: &Peer) -> Answer {
    let (Answer { response, stream }, is_ambient) = match admit(service, request, peer).await {
        Ok((route, caller)) => {
            let is_ambient = caller.is_anonymous() || peer.certificate.is_some();
            let answer = match route {
                Route::Stream => open(service, request, caller)
                    .await
                    .unwrap_or_else(Answer::from),
                Route::LastValue => last_value(service, request, &caller)
                    .await
                    .unwrap_or_else(|refusal| refusal)
                    .into(),
                Route::Stats if caller.mount_point().is_some() => Response::error(
                    "403 Forbidden",
                    "the counters cover all tenants, so they need a login without a mount point",
                )
                .refused("forbidden")
                .into(),
                Route::Stats => stats(service).into(),
            };
            (answer, is_ambient)
        }
        Err(response) => (response.into(), false),
    };
    let is_event_source = request.accepts_events
        && request.method == "GET"
        && matches!(route(&request.path), Some(Route::Stream));
    let response = if is_event_source {
        response.for_event_source()
    } else {
        response
    };
    let sharing = sharing(
        &service.settings.allowed_origins,
        request.origin.as_deref(),
        is_ambient,
    );
    Answer {
        response: response.shared(sharing),
        stream,
    }
}

/// Finds the route and authenticates the caller, or returns the final response.
async fn admit(
    service: &Service,
    request: &Request,
    peer: &Peer,
) -> Result<(Route, Caller), Response> {
    let route = route(&request.path);
    let route = route.ok_or_else(|| {
        Response::error(
            "404 Not Found",
            "the paths are /mqtt-sse, /mqtt and /mqtt/stats",
        )
    })?;
    match request.method.as_str() {
        "GET" | "HEAD" => {}
        "OPTIONS" => return Err(preflight()),
        _ => {
            return Err(
                Response::error("405 Method Not Allowed", "use GET").header("Allow", METHODS)
            );
        }
    }
    let refuse = |refusal| refused(request, refusal);
    let credentials = request
        .credentials(&service.settings.cookie_name)
        .map_err(refuse)?;
    let lines = request.forwarded_for.iter().map(String::as_bytes);
    let address = forwarded::client_ip(peer.address, lines, &service.settings.trusted_proxies);
    let credentials = Credentials {
        address: Some(address),
        certificate: peer.certificate.clone(),
        ..credentials
    };
    let caller = service
        .callers
        .authenticate(credentials)
        .await
        .map_err(refuse)?;
    // After DNS rebinding, another site's page counts as same-origin, so CORS does not stop it. It
    // has no login.
    let host = request.host.as_deref().filter(|_| caller.is_anonymous());
    if let Some(name) =
        host.and_then(|host| web::foreign_host(&service.settings.allowed_hosts, host))
    {
        let message = format!(
            "the host name '{name}' is not allowed; add it to <sse><allowed-hosts>, or use an IP address"
        );
        return Err(Response::error("403 Forbidden", &message).refused("forbidden"));
    }
    Ok((route, caller))
}

fn preflight() -> Response {
    Response::new("200 OK")
        .header("Content-Length", "0")
        .header("Allow", METHODS)
        .header("Access-Control-Allow-Methods", METHODS)
        .header(
            "Access-Control-Allow-Headers",
            "Authorization, Cache-Control, Content-Type, Last-Event-ID, X-Requested-With",
        )
        .header("Access-Control-Max-Age", "600")
}

fn refused(request: &Request, Refusal { code, reason, .. }: Refusal) -> Response {
    let response = match code {
        ReasonCode::ServerBusy | ReasonCode::ServerUnavailable => {
            return Response::unavailable(reason);
        }
        ReasonCode::ConnectionRateExceeded => Response::error("429 Too Many Requests", reason)
            .header("Retry-After", "5")
            .temporary(reason),
        ReasonCode::Banned => Response::error("403 Forbidden", reason),
        _ => {
            let challenge = if request.is_from_script {
                "Bearer realm=\"TroupeMQ\""
            } else {
                "Basic realm=\"TroupeMQ\""
            };
            Response::error("401 Unauthorized", reason).header("WWW-Authenticate", challenge)
        }
    };
    response.refused("unauthenticated")
}

fn requested_qos(service: &Service, request: &Request) -> QoS {
    let Some(text) = request.parameter("qos") else {
        return service.settings.default_qos;
    };
    text.parse()
        .ok()
        .and_then(QoS::from_bits)
        .unwrap_or_else(|| {
            warn_limited!(
                BAD_QOS,
                "an SSE request has a qos other than 0, 1 or 2; using <default-qos>"
            );
            service.settings.default_qos
        })
}

fn requested_filter(service: &Service, request: &Request) -> Result<SubscriptionFilter, Response> {
    let text = request
        .parameter("topic")
        .map_or_else(|| service.settings.default_topic.clone(), ByteString::from);
    let session = &service.node.settings.session;
    let bytes_max = FILTER_BYTES_MAX.min(session.max_topic_length.into());
    if text.len() > bytes_max {
        return Err(Response::bad_request(&format!(
            "the topic filter is longer than {bytes_max} bytes"
        )));
    }
    match SubscriptionFilter::parse(&text) {
        Ok(filter) if filter.share.is_some() => Err(Response::bad_request(
            "a stream cannot be a shared subscription",
        )),
        Ok(filter) if filter.has_wildcard() && !session.wildcard_subscriptions => {
            Err(Response::bad_request("wildcard subscriptions are disabled"))
        }
        Ok(filter) => Ok(filter),
        Err(_) => Err(Response::bad_request(
            "the topic filter is not valid; in a URL, write # as %23 and + as %2B",
        )),
    }
}

/// Checks that the caller may subscribe with one of these levels of QoS, and returns the filter
/// with its mount point.
async fn authorize(
    caller: &Caller,
    own: &SubscriptionFilter,
    levels: &[QoS],
) -> Result<ByteString, Response> {
    let full = match caller
        .mount_point()
        .and_then(MountPoint::new)
        .map(|it| it.mount_filter(own))
    {
        None => own.filter.clone(),
        Some(Ok(full)) => full.filter,
        Some(Err(ReasonCode::NotAuthorized)) => return Err(Response::forbidden(&own.filter)),
        Some(Err(_)) => {
            return Err(Response::bad_request(
                "the topic filter is not valid under the mount point",
            ));
        }
    };
    for qos in levels {
        match caller.authorize_subscribe(own, *qos).await {
            Ok(()) => return Ok(full),
            Err(Denial::Unavailable) => {
                return Err(Response::unavailable(
                    "the authorization service is unavailable",
                ));
            }
            Err(Denial::Forbidden) => {}
        }
    }
    Err(Response::forbidden(&own.filter))
}

async fn open(service: &Service, request: &Request, caller: Caller) -> Result<Answer, Response> {
    let filter = requested_filter(service, request)?;
    let qos = requested_qos(service, request);
    let full_filter = authorize(&caller, &filter, &[qos]).await?;
    if !service.node.accepts_clients() {
        return Err(Response::unavailable("this node is not ready"));
    }
    if request.method == "HEAD" {
        return Ok(Response::ended_stream("").into());
    }
    let Joined {
        listener,
        mut is_subscribed,
    } = service.router.join(&full_filter, qos).map_err(full)?;
    if !matches!(
        tokio::time::timeout(SUBSCRIBE_TIMEOUT, is_subscribed.wait_for(|is| *is)).await,
        Ok(Ok(_))
    ) {
        return Err(Response::unavailable(
            "the cluster did not confirm the subscription in time",
        ));
    }
    let replay = Box::new(Replay::new(listener.queue.start()));
    let stream = Some((caller, listener, replay));
    Ok(Answer {
        response: Response::stream(!request.is_http_1_0),
        stream,
    })
}

fn full(limit: Full) -> Response {
    let (element, response) = match limit {
        Full::Node => (
            "max-connections",
            Response::unavailable("this node has too many open streams"),
        ),
        // As in RESTHeart, the stream ends at once.
        Full::Filter => (
            "max-connections-per-topic",
            Response::ended_stream("")
                .closing()
                .temporary("the filter has too many open streams"),
        ),
    };
    warn_limited!(FULL, "refusing an SSE stream: <sse><{element}> is reached");
    response.refused("limit")
}

async fn last_value(
    service: &Service,
    request: &Request,
    caller: &Caller,
) -> Result<Response, Response> {
    let Some(topic) = request.parameter("topic").filter(|topic| !topic.is_empty()) else {
        return Err(Response::bad_request(
            "the query parameter topic is missing",
        ));
    };
    if !topic_name::is_valid(topic) {
        return Err(Response::bad_request(
            "topic must be a topic name, without wildcards",
        ));
    }
    let filter = SubscriptionFilter {
        share: None,
        filter: topic.into(),
    };
    let full_topic = authorize(
        caller,
        &filter,
        &[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce],
    )
    .await?;
    if service.settings.cache_len_max == 0 {
        return Err(Response::error(
            "404 Not Found",
            "the last-message cache is off",
        ));
    }
    if !service.node.accepts_clients() {
        return Err(Response::unavailable("this node is not ready"));
    }
    let wall_ms = clock::wall_ms();
    let mount_point = caller.mount_point().and_then(MountPoint::new);
    let last = replay::last_value(&service.node, &service.router, &full_topic, wall_ms);
    match last.and_then(|event| event.seen_under(mount_point.as_ref())) {
        Some(event) => Ok(Response::json("200 OK", event::last_value(&event, wall_ms))),
        None => Err(Response::error(
            "404 Not Found",
            &format!("no message is cached for the topic {topic}"),
        )),
    }
}

fn stats(service: &Service) -> Response {
    let metrics = &service.router.metrics;
    let stats = json!({
        "topicFilters": metrics.filters.get(),
        "totalListeners": metrics.streams.get(),
        "cachedMessages": metrics.cached.get(),
        "messagesReceived": metrics.received.get(),
        "messagesDropped": metrics.dropped_total(),
    });
    Response::json("200 OK", stats.to_string().into())
}
