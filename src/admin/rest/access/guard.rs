//! The middleware that checks origin, credentials and role, and writes the audit log.

use std::net::IpAddr;
use std::sync::Arc;

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{self, HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{Error, HttpMessage, HttpRequest, ResponseError};
use tracing::Instrument;
use troupemq_config::settings::ApiAccess;
use troupemq_server::listener::websocket::forwarded;

use super::caller::Credential;
use super::oidc::CALLBACK;
use super::{Access, Caller, LocalNode, cookie, origin};
use crate::rest::ApiError;
use crate::rest::model::{AuditEntry, Timestamp};

const LOGIN: &str = "/api/v1/auth/login";
/// The paths that the login button needs before the browser goes to the provider.
const LOGIN_BUTTON: [&str; 2] = ["/api/v1/auth/oidc", "/api/v1/auth/oidc/login"];
/// The one POST that changes nothing.
const CHECK: &str = "/api/v1/access/check";
const LOGOUT: &str = "/api/v1/auth/logout";
const SESSION: &str = "/api/v1/auth/session";
/// Longer paths and details are cut in the audit log.
const AUDIT_TEXT_BYTES_MAX: usize = 1024;

/// Marks the application that serves the admin socket. Only the node's user and root can open that.
#[derive(Debug)]
pub struct AdminSocket;

pub(in crate::rest) async fn guard(
    access: Arc<Access>,
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, Error> {
    // The path that the router sees, in which `%61` has become `a`.
    let path = request.match_info().as_str().to_owned();
    if is_monitoring(&path) {
        return next.call(request).await;
    }
    let mut audit = None;
    let span = tracing::debug_span!("request", method = %request.method(), path = cut(&path));
    let mut response = match admit(&access, &request, &path, &mut audit)
        .instrument(span.clone())
        .await
    {
        Ok(()) => next.call(request).instrument(span.clone()).await?,
        Err(error) => request.into_response(error.error_response()),
    };
    span.in_scope(|| {
        tracing::debug!(
            status = response.status().as_u16(),
            "answered a REST request"
        )
    });
    if let Some(mut audit) = audit {
        audit.entry.status = Some(response.status().as_u16());
    }
    if path == SESSION
        && is_local(response.request())
        && let Some(id) = access.local.id(&access.settings())
        && let Ok(id) = HeaderValue::from_str(id)
    {
        let name = HeaderName::from_static(LocalNode::HEADER);
        response.headers_mut().insert(name, id);
    }
    let headers = response.headers_mut();
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    headers.insert(header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    headers.insert(
        header::REFERRER_POLICY,
        HeaderValue::from_static("same-origin"),
    );
    if !headers.contains_key(header::CACHE_CONTROL) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    Ok(response)
}

/// Metrics, health and the status page need no login.
fn is_monitoring(path: &str) -> bool {
    matches!(path, "/" | "/metrics" | "/api/v1/health") || path.starts_with("/api/v1/health/")
}

async fn admit(
    access: &Arc<Access>,
    request: &ServiceRequest,
    path: &str,
    audit: &mut Option<Audit>,
) -> Result<(), ApiError> {
    let settings = access.settings();
    let headers = request.headers();
    let host = host(request.request());
    origin::check_host(
        &settings,
        host,
        request
            .app_config()
            .local_addr()
            .ip()
            .to_canonical()
            .is_loopback(),
    )?;
    if !path.starts_with("/api/") {
        return Ok(());
    }
    let has_button = settings
        .oidc
        .as_ref()
        .is_some_and(|oidc| oidc.console_url.is_some());
    // The browser comes from the provider's site. The parameter `state` protects this route
    // instead.
    if has_button && path == CALLBACK {
        return Ok(());
    }
    origin::check_site(&settings, host, headers)?;
    if path == LOGIN || (has_button && LOGIN_BUTTON.contains(&path)) {
        return Ok(());
    }
    let caller = identify(access, request.request()).await?;
    let entry = access.audit_entry(request.request(), &caller.name);
    *audit = Some(Audit {
        access: Arc::clone(access),
        entry,
        caller: caller.clone(),
    });
    if path == LOGOUT {
        caller.note("");
    } else if path != CHECK
        && ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method())
    {
        caller.require_operator()?;
    }
    request.extensions_mut().insert(caller);
    Ok(())
}

async fn identify(access: &Arc<Access>, request: &HttpRequest) -> Result<Caller, ApiError> {
    if request.app_data::<AdminSocket>().is_some()
        && let Some(caller) = Caller::new(access, Credential::AdminSocket)
    {
        return Ok(caller);
    }
    let headers = request.headers();
    let settings = access.settings();
    let authorization = headers
        .get(header::AUTHORIZATION)
        .map(|value| value.to_str().unwrap_or_default());
    if settings.authentication {
        // The proxy's header comes first, because a proxy may also send an `Authorization` header
        // of its own.
        if let Some(oidc) = access.oidc()
            && let Some(token) = oidc
                .settings
                .header
                .as_deref()
                .and_then(|name| proxy_token(request, name))
        {
            return access.authorize_signed(&oidc, token, request).await;
        }
        if let Some(value) = authorization {
            return access.authorize(value, request).await;
        }
    } else if let Some((scheme, token)) = authorization.and_then(|value| value.split_once(' '))
        && scheme.eq_ignore_ascii_case("bearer")
        && let Some(caller) = access.caller_with_token(token.trim()).await
    {
        // Any other header is ignored, because it may be meant for a proxy.
        return Ok(caller);
    }
    if let Some(token) = cookie::get(request, cookie::LOGIN)
        && let Some(caller) = access.caller_with_token(token).await
    {
        return Ok(caller);
    }
    let is_local = is_local(request);
    Caller::new(access, Credential::None { is_local }).ok_or_else(|| {
        if settings.authentication {
            ApiError::unauthorized("Log in, or send a token as 'Authorization: Bearer <token>'")
        } else {
            access.local.refusal(&settings, is_local)
        }
    })
}

/// The token in a proxy's header, with or without the scheme `Bearer`.
fn proxy_token<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    request
        .headers()
        .get(name)?
        .to_str()
        .ok()?
        .split_whitespace()
        .find(|word| !word.eq_ignore_ascii_case("bearer"))
}

/// Whether a request may see data about clients. On a listener of the API, `guard` has decided. The
/// other listeners have no logins, so they serve only this machine, and no page of another site.
pub fn may_view(request: &HttpRequest) -> bool {
    request.extensions().contains::<Caller>()
        || (is_local(request)
            && origin::check_host(&ApiAccess::default(), host(request), true).is_ok())
}

fn host(request: &HttpRequest) -> Option<&str> {
    let host = request
        .uri()
        .authority()
        .map(actix_web::http::uri::Authority::as_str);
    host.or_else(|| {
        request
            .headers()
            .get(header::HOST)
            .map(|host| host.to_str().unwrap_or("?"))
    })
}

fn is_local(request: &HttpRequest) -> bool {
    // A proxy on this machine makes every caller look local.
    let is_forwarded = ["forwarded", "x-forwarded-for", "x-real-ip", "via"]
        .into_iter()
        .any(|name| request.headers().contains_key(name));
    !is_forwarded
        && request
            .peer_addr()
            .is_some_and(|peer| peer.ip().to_canonical().is_loopback())
}

/// The peer's address, or the one that a trusted proxy reports.
pub(super) fn client_ip(request: &HttpRequest) -> Option<IpAddr> {
    let peer = request.peer_addr()?.ip().to_canonical();
    let lines = request
        .headers()
        .get_all("x-forwarded-for")
        .map(HeaderValue::as_bytes);
    let settings = request
        .app_data::<Data<Access>>()
        .map(|access| access.settings());
    Some(settings.map_or(peer, |settings| {
        forwarded::client_ip(peer, lines, &settings.trusted_proxies)
    }))
}

/// Writes the entry when it is dropped, so also if the caller disconnects during the request.
struct Audit {
    access: Arc<Access>,
    entry: AuditEntry,
    caller: Caller,
}

impl Drop for Audit {
    fn drop(&mut self) {
        let Some(note) = self.caller.note.lock().take() else {
            return;
        };
        self.entry.detail = (!note.is_empty()).then(|| cut(&note));
        self.entry.sub.clone_from(&self.caller.sub);
        self.access.admin.audit(&self.entry);
    }
}

impl Access {
    /// An entry without the result.
    pub(super) fn audit_entry(&self, request: &HttpRequest, user: &str) -> AuditEntry {
        AuditEntry {
            time: Timestamp::now(),
            node: self.admin.node_name().to_owned(),
            user: user.to_owned(),
            address: client_ip(request).map(|address| address.to_string()),
            method: cut(request.method().as_str()),
            path: cut(request
                .uri()
                .path_and_query()
                .map_or("", |path| path.as_str())),
            status: None,
            detail: None,
            sub: None,
        }
    }
}

pub(super) fn cut(text: &str) -> String {
    text.get(..text.floor_char_boundary(AUDIT_TEXT_BYTES_MAX))
        .unwrap_or_default()
        .to_owned()
}
