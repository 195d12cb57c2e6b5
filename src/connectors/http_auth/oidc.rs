//! The requests to an OpenID Connect provider: discovery, its keys, redeeming an authorization
//! code, and UserInfo. After a failure, the previous endpoints and keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, Url};
use serde_json::Value;
use tokio_util::sync::DropGuard;
use troupemq_config::jwt::Key;
use troupemq_config::settings::OidcSettings;
use troupemq_config::tls::ClientTls;
use troupemq_server::consumer::Reporter;
use troupemq_server::service::ServiceContext;
use url::form_urlencoded;

use super::endpoint;
use super::key_set::{self, Schedule};
use crate::http_client;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const JSON: &str = "application/json";

/// Keeps a provider's endpoints and keys current, until it is dropped or the node stops.
pub struct OidcClient {
    inner: Arc<Inner>,
    _stop: DropGuard,
}

/// Why a code was not exchanged for a token.
#[derive(Debug)]
pub struct RedeemError {
    pub cause: String,
    /// The provider answered with a refusal. Otherwise it is unavailable.
    pub is_refusal: bool,
}

struct Inner {
    issuer: String,
    tls: ClientTls,
    schedule: Schedule,
    /// `None` until a fetch has succeeded.
    fetched: RwLock<Option<Arc<Fetched>>>,
}

struct Fetched {
    client: Client,
    discovery: Discovery,
    key_set: Vec<u8>,
    keys: Arc<[Key]>,
}

/// The provider's metadata (OpenID Connect Discovery, section 3).
#[derive(Debug)]
struct Discovery {
    jwks_uri: Url,
    /// An issuer of tokens for programs may have neither endpoint.
    authorization_endpoint: Option<Url>,
    token_endpoint: Option<Url>,
    /// The provider supports `client_secret_post`, and not the default `client_secret_basic`.
    needs_secret_in_body: bool,
    accepts_secret_in_body: bool,
    userinfo_endpoint: Option<Url>,
}

impl OidcClient {
    /// Does not wait for the provider. It is listed as the connector `oidc`.
    pub fn start(context: &ServiceContext, settings: &OidcSettings) -> Self {
        let issuer = settings.issuer.clone();
        let tls = settings.tls.clone();
        let inner = Arc::new(Inner {
            issuer,
            tls,
            schedule: Schedule::default(),
            fetched: RwLock::default(),
        });
        let stop = context.stopping();
        let reporter = context.client().reporter("oidc", "oidc");
        context.spawn(
            stop.clone()
                .run_until_cancelled_owned(Arc::clone(&inner).run(reporter)),
        );
        Self {
            inner,
            _stop: stop.drop_guard(),
        }
    }

    pub fn keys(&self) -> Arc<[Key]> {
        self.inner
            .fetched()
            .map(|fetched| Arc::clone(&fetched.keys))
            .unwrap_or_default()
    }

    pub fn authorization_endpoint(&self) -> Option<Url> {
        self.inner
            .fetched()?
            .discovery
            .authorization_endpoint
            .clone()
    }

    /// Fetches the endpoints and keys again. Returns whether that succeeded.
    pub async fn refresh(&self) -> bool {
        let is_first = self.inner.fetched().is_none();
        self.inner
            .schedule
            .refresh(REQUEST_TIMEOUT, || {
                is_first && self.inner.fetched().is_some()
            })
            .await
    }

    /// Sends `grant` to the token endpoint, with the client's credentials. Returns the ID token,
    /// unverified, and the access token.
    ///
    /// # Errors
    /// The provider refuses the request, or gives no usable answer.
    pub async fn redeem(
        &self,
        settings: &OidcSettings,
        grant: &[(&str, &str)],
    ) -> Result<(String, Option<String>), RedeemError> {
        let unavailable = |cause: String| RedeemError {
            cause,
            is_refusal: false,
        };
        if self.inner.fetched().is_none() {
            self.refresh().await;
        }
        let unknown = || unavailable("its token endpoint is unknown".to_owned());
        let fetched = self.inner.fetched().ok_or_else(unknown)?;
        let mut is_in_body = fetched.discovery.needs_secret_in_body;
        loop {
            let request = fetched
                .token_request(settings, grant, is_in_body)
                .ok_or_else(unknown)?;
            let (status, body) = send(request).await.map_err(unavailable)?;
            let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
            // Some providers do not decode the secret in the header. Others offer both methods but
            // hold a client to one, so the default comes first.
            let may_try_body = !is_in_body
                && fetched.discovery.accepts_secret_in_body
                && settings.client_secret.is_some();
            if !may_try_body || answer["error"] != "invalid_client" {
                return Ok((
                    id_token(status, &body)?,
                    answer["access_token"].as_str().map(str::to_owned),
                ));
            }
            is_in_body = true;
        }
    }

    /// The claims at the UserInfo endpoint (OpenID Connect Core, section 5.3), if it has any in JSON.
    pub async fn user_info(&self, access_token: &str) -> Option<Value> {
        let fetched = self.inner.fetched()?;
        let request = fetched
            .client
            .get(fetched.discovery.userinfo_endpoint.clone()?);
        let claims = match send(request.bearer_auth(access_token).header(ACCEPT, JSON)).await {
            Ok((200, body)) => {
                serde_json::from_slice(&body).map_err(|_| "it is not JSON".to_owned())
            }
            Ok((status, _)) => Err(format!("HTTP status {status}")),
            Err(error) => Err(error),
        };
        claims
            .inspect_err(
                |error| tracing::warn!(%error, "cannot use the answer of the UserInfo endpoint"),
            )
            .ok()
    }
}

async fn send(request: RequestBuilder) -> Result<(u16, Vec<u8>), String> {
    let response = request.send().await.map_err(http_client::describe)?;
    Ok((response.status().as_u16(), endpoint::body(response).await?))
}

impl Inner {
    fn fetched(&self) -> Option<Arc<Fetched>> {
        self.fetched.read().clone()
    }

    async fn run(self: Arc<Self>, reporter: Reporter) {
        let mut client = None;
        loop {
            self.schedule.begin_fetch();
            // After a failure, a new client reads the trust store again.
            match self.fetch(client.take()).await {
                Ok(fetched) => {
                    client = Some(fetched.client.clone());
                    *self.fetched.write() = Some(Arc::new(fetched));
                    reporter.running();
                }
                Err(error) => reporter.failing(&error),
            }
            self.schedule
                .end_fetch(client.is_none(), REFRESH_INTERVAL)
                .await;
        }
    }

    async fn fetch(&self, client: Option<Client>) -> Result<Fetched, String> {
        let url = format!(
            "{}/.well-known/openid-configuration",
            self.issuer.trim_end_matches('/')
        );
        let url =
            Url::parse(&url).map_err(|error| format!("<oidc><issuer> is not a URL: {error}"))?;
        let client = match client {
            Some(client) => client,
            None => self
                .build_client(&url)
                .await
                .map_err(|error| format!("cannot set up the HTTP client for <oidc>: {error}"))?,
        };
        let discovery = key_set::get(&client, &url, JSON)
            .await
            .and_then(|body| Discovery::parse(&body, &self.issuer));
        let discovery = discovery
            .map_err(|error| format!("cannot use the discovery document at {url}: {error}"))?;
        let no_keys =
            |error: String| format!("cannot get the keys from the provider's jwks_uri: {error}");
        let body = key_set::get(&client, &discovery.jwks_uri, key_set::MEDIA_TYPES)
            .await
            .map_err(no_keys)?;
        let (keys, skipped) = key_set::parse(&body).map_err(no_keys)?;
        if self
            .fetched()
            .is_none_or(|previous| previous.key_set != body)
        {
            // Skipped keys are normal: many providers also publish a key for encryption.
            tracing::info!(
                keys = keys.len(),
                ?skipped,
                "fetched the keys for single sign-on"
            );
        }
        Ok(Fetched {
            client,
            discovery,
            key_set: body,
            keys: keys.into(),
        })
    }

    async fn build_client(&self, url: &Url) -> Result<Client, String> {
        let url = url.clone();
        let tls = self.tls.clone();
        let build = move || {
            http_client::build(&url, &tls, REQUEST_TIMEOUT).map_err(|error| error.to_string())
        };
        tokio::task::spawn_blocking(build)
            .await
            .map_err(|error| error.to_string())?
    }
}

impl Fetched {
    fn token_request(
        &self,
        settings: &OidcSettings,
        grant: &[(&str, &str)],
        is_secret_in_body: bool,
    ) -> Option<RequestBuilder> {
        let mut request = self.client.post(self.discovery.token_endpoint.clone()?);
        let mut form = grant.to_vec();
        let id = settings.client_id.as_str();
        match &settings.client_secret {
            None => form.push(("client_id", id)),
            Some(secret) if is_secret_in_body => {
                form.extend([("client_id", id), ("client_secret", secret.expose())])
            }
            Some(secret) => {
                // RFC 6749 section 2.3.1 encodes both parts before Basic authentication does.
                let encode = |text: &str| {
                    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>()
                };
                request = request.basic_auth(encode(id), Some(encode(secret.expose())));
            }
        }
        let body = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(form)
            .finish();
        Some(
            request
                .header(ACCEPT, JSON)
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(body),
        )
    }
}

impl Discovery {
    fn parse(body: &[u8], issuer: &str) -> Result<Self, String> {
        let document: Value =
            serde_json::from_slice(body).map_err(|error| format!("it is not JSON: {error}"))?;
        if document["issuer"] != issuer {
            return Err(format!(
                "its issuer is {}, but <issuer> is \"{issuer}\"; they must be exactly equal",
                document["issuer"]
            ));
        }
        let is_allowed = |url: &Url| {
            url.scheme() == "https" || (url.scheme() == "http" && issuer.starts_with("http:"))
        };
        let url = |name: &str| {
            let parse = |text: &str| {
                Url::parse(text)
                    .ok()
                    .filter(is_allowed)
                    .ok_or_else(|| format!("its {name} is not an https URL"))
            };
            document[name].as_str().map(parse).transpose()
        };
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let supports =
            |method: &str| methods.is_some_and(|all| all.iter().any(|one| one == method));
        Ok(Self {
            jwks_uri: url("jwks_uri")?.ok_or("it has no jwks_uri")?,
            // Bearer tokens work without it, so an unusable value only disables the login button.
            authorization_endpoint: url("authorization_endpoint").ok().flatten(),
            token_endpoint: url("token_endpoint")?,
            userinfo_endpoint: url("userinfo_endpoint").ok().flatten(),
            accepts_secret_in_body: supports("client_secret_post"),
            needs_secret_in_body: supports("client_secret_post")
                && !supports("client_secret_basic"),
        })
    }
}

/// Reads the answer of the token endpoint. An error omits `error_description`, which may quote the
/// code.
fn id_token(status: u16, body: &[u8]) -> Result<String, RedeemError> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let cause = match (
        status,
        answer["id_token"].as_str(),
        answer["error"].as_str(),
    ) {
        (200, Some(token), _) => return Ok(token.to_owned()),
        (.., Some(error @ ("invalid_client" | "unauthorized_client"))) => {
            format!("{error}; check <client-id> and <client-secret>")
        }
        (.., Some(error)) => format!("{error:.64}"),
        (200, ..) => "its answer has no ID token".to_owned(),
        _ => format!("HTTP status {status}"),
    };
    Err(RedeemError {
        cause,
        is_refusal: matches!(status, 200 | 400 | 401 | 403),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://login.example";

    fn discovery(name: &str, value: Value) -> Result<Discovery, String> {
        let mut document = json!({"issuer": ISSUER, "jwks_uri": "https://keys.example/"});
        document[name] = value;
        Discovery::parse(document.to_string().as_bytes(), ISSUER)
    }

    #[test]
    fn the_document_needs_the_exact_issuer_and_encrypted_endpoints() {
        for (name, value, expected) in [
            ("issuer", json!("https://login.example/"), "exactly equal"),
            ("jwks_uri", json!(null), "no jwks_uri"),
            (
                "jwks_uri",
                json!("http://keys.example/"),
                "not an https URL",
            ),
            (
                "token_endpoint",
                json!("http://login.example/token"),
                "not an https URL",
            ),
        ] {
            let error = discovery(name, value).unwrap_err();
            assert!(error.contains(expected), "{name}: {error}");
        }
        assert_eq!(
            discovery("authorization_endpoint", json!("javascript:0"))
                .unwrap()
                .authorization_endpoint,
            None
        );
    }

    #[test]
    fn the_secret_goes_into_the_body_only_if_the_provider_requires_it() {
        let in_body = |methods| {
            discovery("token_endpoint_auth_methods_supported", methods)
                .unwrap()
                .needs_secret_in_body
        };
        let cases = [
            json!(null),
            json!(["client_secret_post", "client_secret_basic"]),
            json!(["client_secret_post"]),
        ];
        assert_eq!(cases.map(in_body), [false, false, true]);
    }

    #[test]
    fn a_refusal_differs_from_an_outage_and_omits_the_description() {
        for (status, body, cause, is_refusal) in [
            (
                400,
                r#"{"error":"invalid_grant","error_description":"code 123"}"#,
                "invalid_grant",
                true,
            ),
            (
                200,
                r#"{"access_token":"a"}"#,
                "its answer has no ID token",
                true,
            ),
            (502, "<html>", "HTTP status 502", false),
        ] {
            let error = id_token(status, body.as_bytes()).unwrap_err();
            assert_eq!(
                (error.cause.as_str(), error.is_refusal),
                (cause, is_refusal)
            );
        }
    }
}
