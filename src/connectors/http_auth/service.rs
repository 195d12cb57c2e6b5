//! Asks a web service whether a client may connect.

use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, Value};
use troupemq_config::{Config, attributes};
use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{FileRbac, Request};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::decision;
use super::endpoint::Endpoint;
use super::response::Reply;
use super::settings::HttpAuthSettings;
use crate::remote_login::{Backend, Decision, Grant, RemoteLogins};

/// The most unused attributes that the warning names.
const LOGGED_NAMES_MAX: usize = 10;

static NO_PERMISSIONS: RateLimited = RateLimited::new(Duration::from_secs(60));
static REJECTED: RateLimited = RateLimited::new(Duration::from_secs(600));
static UNAUTHORIZED: RateLimited = RateLimited::new(Duration::from_secs(600));

/// The authenticator. Clones share its cache.
#[derive(Clone)]
pub struct HttpAuthenticator(Arc<RemoteLogins<Service>>);

struct Service {
    settings: HttpAuthSettings,
    endpoint: Endpoint,
    /// Says which attributes are used. It is set at the start.
    config: OnceLock<Arc<Config>>,
    unused_attributes_warning: Once,
}

impl HttpAuthenticator {
    /// Returns `None` if the settings are disabled. The service is not asked about a login for
    /// which `is_local` is true. Blocks.
    ///
    /// # Errors
    /// The TLS stores are unusable.
    pub fn new(
        settings: &HttpAuthSettings,
        rbac: Option<FileRbac>,
        is_local: impl Fn(&Request) -> bool + Send + Sync + 'static,
    ) -> Result<Option<Self>, StartError> {
        let Some(target) = &settings.target else {
            return Ok(None);
        };
        let endpoint = Endpoint::new(target, "security/authentication/http")?;
        let service = Service {
            settings: settings.clone(),
            endpoint,
            config: OnceLock::new(),
            unused_attributes_warning: Once::new(),
        };
        Ok(Some(Self(RemoteLogins::new(
            service,
            settings.limits,
            rbac,
            Box::new(is_local),
        )?)))
    }

    /// Allows requests. Until then, clients are refused.
    ///
    /// # Errors
    /// It was started before.
    pub fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        self.0
            .backend()
            .config
            .get_or_init(|| Arc::clone(context.config()));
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

    async fn ask(&self, body: &Bytes) -> Result<(Decision, usize), String> {
        let response = self.settings.format.send(&self.endpoint, body).await?;
        if response.status == 401 {
            warn_limited!(
                UNAUTHORIZED,
                "the HTTP service answered 401, which denies the login; if valid clients are refused, check <authorization>, \
                 because the service may be refusing the broker's own credentials"
            );
        }
        let decision = match response.reply()? {
            Reply::Allow(answer) => Decision::Allow(Arc::new(self.grant(&answer)?)),
            Reply::Deny => Decision::Deny,
            Reply::Rejected => {
                warn_limited!(
                    REJECTED,
                    status = response.status,
                    "the HTTP service rejected a request, which denies the login; if valid clients are refused, check <url>"
                );
                Decision::Deny
            }
            Reply::Ignore => Decision::Ignore,
        };
        Ok((decision, response.body.len()))
    }

    fn is_unrestricted_by_default(&self) -> bool {
        self.settings.is_unrestricted_by_default
    }
}

impl Service {
    fn grant(&self, answer: &Map<String, Value>) -> Result<Grant, String> {
        let config = self.config.get().ok_or("the node is starting")?;
        let grant = Grant::of(answer, config.attribute_names())?;
        if grant.names_no_permissions()
            && !self.is_unrestricted_by_default()
            && !self.settings.authorizes()
        {
            warn_limited!(
                NO_PERMISSIONS,
                "the HTTP service allowed a client without permissions, so it can neither publish nor subscribe; add \
                 \"permissions\" to the answer, add <authorize>, or set <without-permissions>ALL</without-permissions>"
            );
        }
        if let Some(sent) = answer.get("client_attrs").and_then(Value::as_object) {
            self.warn_of_unused(sent, config);
        }
        Ok(grant)
    }

    /// An unused attribute may be meant to separate tenants, unless another one already does.
    fn warn_of_unused(&self, sent: &Map<String, Value>, config: &Config) {
        let mut unused = sent
            .keys()
            .filter(|name| !config.attribute_names().contains(name))
            .peekable();
        if unused.peek().is_none()
            || config
                .loaded
                .settings
                .topic_access
                .mount_point_attributes
                .iter()
                .any(|name| sent.contains_key(name))
        {
            return;
        }
        self.unused_attributes_warning.call_once(|| {
            let names: Vec<_> = unused
                .filter(|name| attributes::is_name(name))
                .take(LOGGED_NAMES_MAX)
                .collect();
            tracing::warn!(
                ?names,
                "the HTTP service answered a login with client_attrs that nothing uses; if they separate tenants, give the \
                 listener a <mount-point> with ${{{{attr.NAME}}}}, because these clients otherwise share all topics"
            );
        });
    }
}
