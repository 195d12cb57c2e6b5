//! The HTTP client for requests that the broker sends to other services.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response, Url};
use tokio::time::Instant;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};
use troupemq_config::tls::{ClientTls, TlsError};

const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// Below the idle timeout of common servers, so that few requests meet a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// A request whose connection fails within this time is sent once more.
const RESEND_WITHIN: Duration = Duration::from_secs(1);

/// A client cannot be built.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    #[error(transparent)]
    Stores(#[from] TlsError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Client(#[from] reqwest::Error),
}

/// Builds a client for requests to `url`. `timeout` covers a whole request with its response body.
/// Performs blocking I/O.
///
/// The client follows no redirect and ignores proxy variables, so credentials reach only the
/// configured host.
pub(crate) fn build(url: &Url, tls: &ClientTls, timeout: Duration) -> Result<Client, BuildError> {
    let tls = if url.scheme() == "https" {
        tls.load()?.rustls_config()?
    } else {
        // Plain HTTP must work on a system without root certificates.
        ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth()
    };
    let builder = Client::builder()
        .tls_backend_preconfigured(tls)
        .user_agent(concat!("TroupeMQ/", env!("CARGO_PKG_VERSION")))
        .redirect(Policy::none())
        .no_proxy()
        .connect_timeout(timeout.min(CONNECT_TIMEOUT_MAX))
        .timeout(timeout)
        .pool_idle_timeout(IDLE_TIMEOUT);
    Ok(builder.build()?)
}

/// Sends a request that is safe to repeat. If its connection fails within `RESEND_WITHIN`, it is
/// sent once more, because the server may have closed a pooled connection just then.
pub(crate) async fn send_repeatable(request: RequestBuilder) -> reqwest::Result<Response> {
    let began = Instant::now();
    let copy = request.try_clone();
    let error = match request.send().await {
        Err(error)
            if !error.is_connect() && !error.is_timeout() && began.elapsed() < RESEND_WITHIN =>
        {
            error
        }
        result => return result,
    };
    copy.ok_or(error)?.send().await
}

/// Describes a failed request by its root cause. The text omits the URL, which may contain a
/// secret.
pub(crate) fn describe(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return if error.is_connect() {
            "connecting timed out"
        } else {
            "the request timed out"
        }
        .to_owned();
    }
    let error = error.without_url();
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    if error.is_connect() {
        format!("cannot connect: {cause}")
    } else {
        format!("the request failed: {cause}")
    }
}

/// Reads a response body. Returns `None` if it has more than `bytes_max` bytes.
pub(crate) async fn read_body(
    mut response: Response,
    bytes_max: usize,
) -> Result<Option<Vec<u8>>, reqwest::Error> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > bytes_max {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}
