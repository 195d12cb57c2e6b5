//! The keys of `<jwks-url>`. After a failure, the previous keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::consumer::Reporter;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{Jwt, Refusal, Request, Verdict};

use super::endpoint::Endpoint;
use super::key_set::{self, Schedule};
use super::settings::JwksSettings;

/// Keeps a JWT authenticator's fetched keys current. It makes a login wait if its key is unknown.
#[derive(Clone)]
pub struct JwksFetcher(Arc<Inner>);

struct Inner {
    jwt: Jwt,
    endpoint: Endpoint,
    refresh_interval: Duration,
    schedule: Schedule,
}

impl JwksFetcher {
    /// Returns `None` if no URL is configured. Blocks.
    ///
    /// # Errors
    /// The TLS stores are unusable.
    pub fn new(settings: &JwksSettings, jwt: Jwt) -> Result<Option<Self>, StartError> {
        let Some(target) = &settings.target else {
            return Ok(None);
        };
        let endpoint = Endpoint::new(target, "jwks-url")?;
        let refresh_interval = settings.refresh_interval;
        Ok(Some(Self(Arc::new(Inner {
            jwt,
            endpoint,
            refresh_interval,
            schedule: Schedule::default(),
        }))))
    }

    /// Fetches until the node stops.
    pub fn start(&self, context: &ServiceContext) {
        let reporter = self.0.endpoint.start(context, "jwks").reporter.clone();
        context.spawn(
            context
                .stopping()
                .run_until_cancelled_owned(Arc::clone(&self.0).run(reporter)),
        );
    }
}

impl RemoteAuthenticator for JwksFetcher {
    fn accepts_logins(&self) -> bool {
        false
    }

    fn begin(&self, request: &Request, _: Option<&str>) -> RemoteAnswer {
        if !self.0.jwt.lacks_key_for(request) {
            return RemoteAnswer::Now(None);
        }
        let inner = Arc::clone(&self.0);
        let request = request.clone();
        RemoteAnswer::Later(Box::pin(async move {
            let is_current = inner
                .schedule
                .refresh(inner.endpoint.timeout, || {
                    !inner.jwt.lacks_key_for(&request)
                })
                .await;
            (!is_current && inner.jwt.lacks_key_for(&request))
                .then_some(Verdict::Refuse(Refusal::UNAVAILABLE))
        }))
    }
}

impl Inner {
    async fn run(self: Arc<Self>, reporter: Reporter) {
        let mut in_use = None;
        loop {
            self.schedule.begin_fetch();
            let body = key_set::get(
                &self.endpoint.client,
                &self.endpoint.url,
                key_set::MEDIA_TYPES,
            )
            .await;
            let outcome = body.and_then(|body| self.take(body, &mut in_use));
            match &outcome {
                Ok(()) => reporter.running(),
                Err(error) => {
                    reporter.failing(&format!("cannot get the keys from <jwks-url>: {error}"))
                }
            }
            self.schedule
                .end_fetch(outcome.is_err(), self.refresh_interval)
                .await;
        }
    }

    /// Puts a key set into use, unless it is the one in use.
    fn take(&self, body: Vec<u8>, in_use: &mut Option<Vec<u8>>) -> Result<(), String> {
        if in_use.as_ref() == Some(&body) {
            return Ok(());
        }
        let (keys, warnings) = key_set::parse(&body)?;
        warnings
            .iter()
            .for_each(|warning| tracing::warn!("JWT key from <jwks-url>: {warning}"));
        let names: Vec<_> = keys.iter().filter_map(|key| key.id.clone()).collect();
        tracing::info!(
            keys = keys.len(),
            ?names,
            "fetched JWT keys; they apply to new connections"
        );
        self.jwt.replace_fetched(keys);
        *in_use = Some(body);
        Ok(())
    }
}
