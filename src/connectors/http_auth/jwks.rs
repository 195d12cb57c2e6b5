//! Fetches the issuer's key set: at the start, periodically, and when a token names an unknown key.
//! After a failure, the previous keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::ACCEPT;
use tokio::sync::{Notify, watch};
use troupemq_config::jwt::{self, Material};
use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::consumer::Reporter;
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::{Jwt, Refusal, Request, Verdict};

use super::endpoint::{self, Endpoint};
use super::settings::JwksSettings;
use crate::http_client;

/// The shortest time between two fetches, so that forged tokens cannot flood the issuer.
const PAUSE: Duration = Duration::from_secs(1);
/// The time until a failed fetch is repeated.
const RETRY: Duration = Duration::from_secs(5);

/// Keeps a JWT authenticator's fetched keys current. It makes a login wait if its key is unknown.
#[derive(Clone)]
pub struct JwksFetcher(Arc<Inner>);

struct Inner {
    jwt: Jwt,
    endpoint: Endpoint,
    refresh_interval: Duration,
    wanted: Notify,
    progress: watch::Sender<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    begun: u64,
    ended: u64,
    has_failed: bool,
}

impl JwksFetcher {
    /// Returns `None` if no URL is configured. Blocks.
    ///
    /// # Errors
    /// The TLS stores are unusable.
    pub fn new(settings: &JwksSettings, jwt: Jwt) -> Result<Option<Self>, StartError> {
        let Some(target) = &settings.target else { return Ok(None) };
        let (endpoint, refresh_interval) = (Endpoint::new(target, "jwks-url")?, settings.refresh_interval);
        Ok(Some(Self(Arc::new(Inner {
            jwt,
            endpoint,
            refresh_interval,
            wanted: Notify::new(),
            progress: watch::Sender::default(),
        }))))
    }

    /// Fetches until the node stops.
    pub fn start(&self, context: &ServiceContext) {
        let reporter = self.0.endpoint.start(context, "jwks").reporter.clone();
        context.spawn(context.stopping().run_until_cancelled_owned(Arc::clone(&self.0).run(reporter)));
    }
}

impl RemoteAuthenticator for JwksFetcher {
    fn begin(&self, request: &Request, _: Option<&str>) -> RemoteAnswer {
        if !self.0.jwt.lacks_key_for(request) {
            return RemoteAnswer::Now(None);
        }
        let (inner, request) = (Arc::clone(&self.0), request.clone());
        let mut progress = inner.progress.subscribe();
        // Only a fetch that begins from now on is sure to see a key that was just published.
        let begun = progress.borrow().begun;
        inner.wanted.notify_one();
        RemoteAnswer::Later(Box::pin(async move {
            let is_decided = |progress: &Progress| progress.ended > begun || !inner.jwt.lacks_key_for(&request);
            let fetched = tokio::time::timeout(PAUSE + inner.endpoint.timeout, progress.wait_for(is_decided)).await;
            let is_current = fetched.is_ok_and(|progress| progress.is_ok_and(|progress| !progress.has_failed));
            (!is_current && inner.jwt.lacks_key_for(&request)).then_some(Verdict::Refuse(Refusal::UNAVAILABLE))
        }))
    }
}

impl Inner {
    async fn run(self: Arc<Self>, reporter: Reporter) {
        let mut in_use = None;
        loop {
            self.progress.send_modify(|progress| progress.begun += 1);
            let outcome = self.fetch().await.and_then(|body| self.take(body, &mut in_use));
            match &outcome {
                Ok(()) => reporter.running(),
                Err(error) => reporter.failing(&format!("cannot get the keys from <jwks-url>: {error}")),
            }
            let has_failed = outcome.is_err();
            self.progress.send_modify(|progress| (progress.ended, progress.has_failed) = (progress.begun, has_failed));
            tokio::time::sleep(PAUSE).await;
            let interval = if has_failed { RETRY.min(self.refresh_interval) } else { self.refresh_interval };
            _ = tokio::time::timeout(interval.saturating_sub(PAUSE), self.wanted.notified()).await;
        }
    }

    async fn fetch(&self) -> Result<Vec<u8>, String> {
        let request =
            self.endpoint.client.get(self.endpoint.url.clone()).header(ACCEPT, "application/jwk-set+json, application/json");
        let response = request.send().await.map_err(http_client::describe)?;
        match response.status().as_u16() {
            200 => endpoint::body(response).await,
            status @ 300..400 => Err(format!("HTTP status {status}; redirects are not followed, so configure the final URL")),
            status => Err(format!("HTTP status {status}")),
        }
    }

    /// Puts a key set into use, unless it is the one in use.
    fn take(&self, body: Vec<u8>, in_use: &mut Option<Vec<u8>>) -> Result<(), String> {
        if in_use.as_ref() == Some(&body) {
            return Ok(());
        }
        let (mut keys, warnings) = jwt::parse_key_set(&body).map_err(|error| format!("the response {error}"))?;
        warnings.iter().for_each(|warning| tracing::warn!("JWT key from <jwks-url>: {warning}"));
        // Anyone who can read the URL could sign with such a key.
        keys.retain(|key| !matches!(key.material, Material::Secret(_)));
        if keys.is_empty() {
            return Err("the key set has only secret keys, which are not accepted from a URL".to_owned());
        }
        let names: Vec<_> = keys.iter().filter_map(|key| key.id.clone()).collect();
        tracing::info!(keys = keys.len(), ?names, "fetched JWT keys; they apply to new connections");
        self.jwt.replace_fetched(keys);
        *in_use = Some(body);
        Ok(())
    }
}
