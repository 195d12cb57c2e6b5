//! Asks a web service whether a client may connect.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{FileRbac, Request};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::decision;
use super::endpoint::{self, Endpoint};
use super::settings::HttpAuthSettings;
use crate::http_client;
use crate::remote_login::{Backend, Decision, RemoteLogins};

static NO_PERMISSIONS: RateLimited = RateLimited::new(Duration::from_secs(60));
static UNAUTHORIZED: RateLimited = RateLimited::new(Duration::from_secs(600));

/// The authenticator. Clones share its cache.
#[derive(Clone)]
pub struct HttpAuthenticator(Arc<RemoteLogins<Service>>);

struct Service {
    settings: HttpAuthSettings,
    endpoint: Endpoint,
}

impl HttpAuthenticator {
    /// Returns `None` if the settings are disabled. The service is not asked about a login for which
    /// `is_local` is true. Blocks.
    ///
    /// # Errors
    /// The TLS stores are unusable.
    pub fn new(
        settings: &HttpAuthSettings,
        rbac: Option<FileRbac>,
        is_local: impl Fn(&Request) -> bool + Send + Sync + 'static,
    ) -> Result<Option<Self>, StartError> {
        let Some(target) = &settings.target else { return Ok(None) };
        let service = Service { settings: settings.clone(), endpoint: Endpoint::new(target, "security/authentication/http")? };
        Ok(Some(Self(RemoteLogins::new(service, settings.limits, rbac, Box::new(is_local))?)))
    }

    /// Allows requests. Until then, clients are refused.
    ///
    /// # Errors
    /// It was started before.
    pub fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        self.0.start(context)
    }
}

impl RemoteAuthenticator for HttpAuthenticator {
    fn begin(&self, request: &Request, address: Option<&str>) -> RemoteAnswer {
        self.0.begin(request, address)
    }
}

impl Backend for Service {
    const NAME: &'static str = "http-auth";
    const SYSTEM: &'static str = "the HTTP service";
    const METRIC: &'static str = "troupemq_http_auth_logins_total";

    fn request(&self, request: &Request, address: Option<&str>) -> Option<Vec<u8>> {
        Some(decision::request_body(&self.settings, request, address))
    }

    /// The HTTP client applies the timeout.
    async fn ask(&self, body: &Bytes) -> Result<(Decision, usize), String> {
        let response = self.send(body).await.map_err(http_client::describe)?;
        let status = response.status().as_u16();
        if status == 401 {
            warn_limited!(
                UNAUTHORIZED,
                "the HTTP service answered 401, which denies the login; if valid clients are refused, check <authorization>, \
                 because the service may be refusing the broker's own credentials"
            );
        }
        let answer = endpoint::body(response).await?;
        let decision = Decision::of(status, &answer)?;
        if matches!(&decision, Decision::Allow(grant) if grant.names_no_permissions()) && !self.is_unrestricted_by_default() {
            warn_limited!(
                NO_PERMISSIONS,
                "the HTTP service allowed a client without permissions, so it can neither publish nor subscribe; add \
                 \"permissions\" to the answer, or set <without-permissions>ALL</without-permissions>"
            );
        }
        Ok((decision, answer.len()))
    }

    fn is_unrestricted_by_default(&self) -> bool {
        self.settings.is_unrestricted_by_default
    }
}

impl Service {
    async fn send(&self, body: &Bytes) -> reqwest::Result<reqwest::Response> {
        let request = self.endpoint.client.post(self.endpoint.url.clone());
        let mut request = request.header(CONTENT_TYPE, "application/json").header(ACCEPT, "application/json");
        if let Some(authorization) = &self.settings.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        http_client::send_repeatable(request.body(body.clone())).await
    }
}
