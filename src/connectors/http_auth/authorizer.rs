//! Asks a web service whether a client may publish or subscribe to a topic. The connections cache
//! the answers.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prometheus::{IntCounterVec, Opts};
use troupemq_mqtt::QoS;
use troupemq_server::actor::auth::authorizer::{RemoteAuthorizer, Subject};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::authorization::{Question, ServiceAnswer};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::endpoint::Endpoint;
use super::request::RequestFormat;
use super::response::Reply;
use super::settings::{AuthorizeSettings, HttpAuthSettings};
use crate::remote_login::{Failure, Key, RequestKind, Requests, System};

const DEFAULT_MEMBERS: [&str; 8] = [
    "clientid", "username", "peerhost", "listener", "topic", "action", "qos", "retain",
];

static OVERLOADED: RateLimited = RateLimited::new(Duration::from_secs(10));
static REJECTED: RateLimited = RateLimited::new(Duration::from_secs(600));
static UNAUTHORIZED: RateLimited = RateLimited::new(Duration::from_secs(600));

/// The client of the service. It has its own connections and its own limit on requests, so that it
/// cannot starve logins.
#[derive(Clone)]
pub struct HttpAuthorizer(Arc<Requests<Service>>);

struct Service {
    settings: AuthorizeSettings,
    endpoint: Endpoint,
    results: IntCounterVec,
}

impl HttpAuthorizer {
    /// Returns `None` without `<authorize>`. Blocks.
    ///
    /// # Errors
    /// The TLS stores are unusable.
    pub fn new(settings: &HttpAuthSettings) -> Result<Option<Self>, StartError> {
        let Some(settings) = &settings.authorize else {
            return Ok(None);
        };
        let options = Opts::new(
            "troupemq_http_authorization_requests_total",
            "Requests about topics to the HTTP service.",
        );
        let results = IntCounterVec::new(options, &["result"])
            .map_err(|error| StartError(error.to_string()))?;
        for result in ["allow", "deny", "ignore", "unavailable"] {
            results.with_label_values(&[result]);
        }
        let endpoint = Endpoint::new(&settings.target, "security/authentication/http/authorize")?;
        let service = Service {
            settings: settings.clone(),
            endpoint,
            results,
        };
        Ok(Some(Self(Requests::new(
            service,
            settings.requests_max,
            settings.target.timeout,
        ))))
    }

    /// Allows requests. Until then, the service counts as unavailable.
    ///
    /// # Errors
    /// It was started before.
    pub fn start(&self, context: &ServiceContext) -> Result<(), StartError> {
        self.0.start(context);
        context
            .node()
            .metrics
            .register(Box::new(self.0.system.results.clone()))
            .map_err(|error| StartError(error.to_string()))
    }
}

impl RemoteAuthorizer for HttpAuthorizer {
    fn authorize(
        &self,
        subject: &Subject,
        question: &Question,
        generation: u64,
    ) -> BoxFuture<'static, ServiceAnswer> {
        let body = request_body(&self.0.system.settings.format, subject, question);
        let Some(key) = self.0.key(&[&generation.to_be_bytes(), &body]) else {
            return Box::pin(ready(ServiceAnswer::Unavailable));
        };
        let tenant = subject.mount_point.as_ref();
        let address = subject.address.as_deref();
        let mut waiter = self.0.join_for(tenant, key, body.into(), address);
        Box::pin(async move {
            let outcome = waiter.outcome().await;
            if matches!(outcome, Err(Failure::NoTurn)) {
                waiter.system().count(ServiceAnswer::Unavailable);
                warn_limited!(
                    OVERLOADED,
                    "refusing messages and subscriptions that got no turn at the authorization service; raise \
                     <max-concurrent-requests> in <authorize> if it can take more"
                );
            }
            outcome.unwrap_or(ServiceAnswer::Unavailable)
        })
    }

    fn is_started(&self) -> bool {
        self.0.key(&[]).is_some()
    }

    fn cache_ttl(&self) -> Duration {
        self.0.system.settings.cache_ttl
    }
}

impl System for Service {
    type Answer = ServiceAnswer;
    const NAME: &'static str = "http-authorization";
    const CONSEQUENCE: &'static str =
        "messages and subscriptions without a cached answer are refused";
    const KIND: RequestKind = RequestKind::Topic;

    async fn answer(&self, _: Key, body: &Bytes) -> Result<ServiceAnswer, String> {
        let answer = self.ask(body).await;
        self.count(
            answer
                .as_ref()
                .copied()
                .unwrap_or(ServiceAnswer::Unavailable),
        );
        answer
    }
}

impl Service {
    async fn ask(&self, body: &Bytes) -> Result<ServiceAnswer, String> {
        let response = self.settings.format.send(&self.endpoint, body).await?;
        if response.status == 401 {
            warn_limited!(
                UNAUTHORIZED,
                "the authorization service answered 401, which denies the topic; if permitted topics are refused, check <header> \
                 and <authorization>, because the service may be refusing the broker's own credentials"
            );
        }
        Ok(match response.reply()? {
            Reply::Allow(_) => ServiceAnswer::Allow,
            Reply::Deny => ServiceAnswer::Deny,
            Reply::Rejected => {
                warn_limited!(
                    REJECTED,
                    status = response.status,
                    "the authorization service rejected a request, which denies the topic; if permitted topics are refused, check <url>"
                );
                ServiceAnswer::Rejected
            }
            Reply::Ignore => ServiceAnswer::Ignore,
        })
    }

    fn count(&self, answer: ServiceAnswer) {
        let result = match answer {
            ServiceAnswer::Allow => "allow",
            ServiceAnswer::Deny | ServiceAnswer::Rejected => "deny",
            ServiceAnswer::Ignore => "ignore",
            ServiceAnswer::Unavailable => "unavailable",
        };
        self.results.with_label_values(&[result]).inc();
    }
}

/// As in EMQX, all values are strings, and a missing one is empty.
pub(super) fn request_body(
    format: &RequestFormat,
    subject: &Subject,
    question: &Question,
) -> Vec<u8> {
    let value = |name: &str| match name {
        "clientid" => Some(&*subject.client_id),
        "username" => subject.user_name.as_deref(),
        "peerhost" => subject.address.as_deref(),
        "listener" => Some(&*subject.listener),
        "cert_common_name" => subject.common_name.as_deref(),
        "mountpoint" => subject.mount_point.as_deref(),
        "topic" => Some(&*question.topic),
        "action" => Some(question.action.name()),
        "qos" => Some(match question.qos {
            QoS::AtMostOnce => "0",
            QoS::AtLeastOnce => "1",
            QoS::ExactlyOnce => "2",
        }),
        "retain" => Some(if question.retain { "true" } else { "false" }),
        _ => None,
    };
    format.body(
        DEFAULT_MEMBERS,
        |name| value(name).or(Some("")),
        &subject.attributes,
    )
}
