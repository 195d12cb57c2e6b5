//! The login button: the authorization code flow with PKCE (OpenID Connect Core, section 3.1).

use std::sync::Arc;
use std::time::Instant;

use actix_web::http::StatusCode;
use actix_web::http::header::{HeaderValue, LOCATION, SET_COOKIE};
use actix_web::{HttpRequest, HttpResponse, ResponseError};
use serde::Deserialize;
use troupemq_session::auth::jwt::bearer::mismatch;
use url::Url;
use utoipa::IntoParams;

use super::attempt::{self, Attempt};
use super::{Failure, Identity, Oidc, provider_unavailable};
use crate::rest::ApiError;
use crate::rest::access::guard::client_ip;
use crate::rest::access::{Access, cookie};
use crate::rest::model::{SingleSignOn, Timestamp};

pub(crate) const CALLBACK: &str = "/api/v1/auth/oidc/callback";

/// The query with which the provider sends the browser back.
#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct AuthorizationResponse {
    /// The authorization code.
    code: Option<String>,
    /// Identifies the login attempt.
    state: Option<String>,
    /// The issuer that answers (RFC 9207).
    iss: Option<String>,
    /// Why there is no code.
    error: Option<String>,
    /// The provider's explanation of the error.
    error_description: Option<String>,
}

/// The steps of a login, with the settings at the time of one request.
pub(crate) struct LoginFlow<'a> {
    access: &'a Access,
    oidc: Arc<Oidc>,
    console: Url,
}

impl<'a> LoginFlow<'a> {
    pub(crate) fn new(access: &'a Access) -> Result<Self, ApiError> {
        let flow = access.oidc().and_then(|oidc| {
            Some(Self {
                access,
                console: oidc.settings.console_url.clone()?,
                oidc,
            })
        });
        flow.ok_or_else(|| {
            ApiError::missing(
                "The login button is off; add <oidc> with <console-url> to <rest-api><auth>",
            )
        })
    }

    pub(crate) fn describe(&self) -> SingleSignOn {
        SingleSignOn {
            console_url: self.console.to_string(),
            has_users: !self.access.settings().users.is_empty(),
        }
    }

    /// Redirects the browser to the provider.
    pub(crate) async fn begin(&self, page: &str) -> Result<HttpResponse, ApiError> {
        let Oidc {
            settings, provider, ..
        } = &*self.oidc;
        if provider.authorization_endpoint().is_none() && !provider.refresh().await {
            return Err(provider_unavailable());
        }
        let missing = || {
            ApiError::missing(
                "The provider's discovery document has no https URL as authorization_endpoint",
            )
        };
        let mut url = provider.authorization_endpoint().ok_or_else(missing)?;
        let attempt = Attempt::new(page, Timestamp::now().0);
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &settings.client_id)
            .append_pair("redirect_uri", &self.redirect_uri())
            .append_pair("scope", &settings.scopes)
            .append_pair("state", &attempt.state())
            .append_pair("nonce", &attempt.nonce())
            .append_pair("code_challenge", &attempt.challenge())
            .append_pair("code_challenge_method", "S256");
        let cookie = cookie::attempt(
            &attempt.state(),
            attempt.cookie_value(),
            attempt::LIFETIME_S,
            self.is_secure(),
        );
        Ok(redirect(&url, cookie))
    }

    /// Starts a login, and redirects the browser to the console. `render` makes the response for an
    /// error.
    pub(crate) async fn finish(
        &self,
        request: &HttpRequest,
        answer: &AuthorizationResponse,
        render: impl Fn(ApiError) -> HttpResponse,
    ) -> HttpResponse {
        let refuse = |failure: Failure| render(self.access.refuse(request, failure));
        let state = answer.state.as_deref().unwrap_or_default();
        let kept = cookie::get(request, &cookie::attempt_name(state, self.is_secure()));
        let Some(attempt) = kept.and_then(|kept| Attempt::resume(kept, state, Timestamp::now().0))
        else {
            let why = "This login was not started in this browser, is finished, or took more than 10 minutes; log in again";
            return refuse(ApiError::unauthorized(why).into());
        };
        let mut response = match self.identify(request, answer, &attempt).await {
            Ok(identity) => {
                let lifetime_s = self.oidc.settings.login_lifetime_s;
                self.access
                    .audit_login(request, Some(&identity.person), StatusCode::FOUND, None);
                let (token, _) = self
                    .access
                    .start_login(identity.to_login_user(), &self.oidc.fingerprint, lifetime_s)
                    .await;
                redirect(
                    &attempt.return_url(&self.console),
                    cookie::login(&token, lifetime_s, self.is_secure()),
                )
            }
            Err(failure) => refuse(failure),
        };
        if let Ok(removal) = HeaderValue::from_str(&cookie::attempt(state, "", 0, self.is_secure()))
        {
            response.headers_mut().append(SET_COOKIE, removal);
        }
        response
    }

    async fn identify(
        &self,
        request: &HttpRequest,
        answer: &AuthorizationResponse,
        attempt: &Attempt,
    ) -> Result<Identity, Failure> {
        let settings = &self.oidc.settings;
        let (token, access_token) = self
            .redeem(request, answer.code(&settings.issuer)?, attempt)
            .await?;
        // This token comes from the provider, so a wrong signature suggests a new key with the old
        // id.
        let mut claims = self
            .oidc
            .verify(&token, vec![settings.client_id.clone()], |_| true)
            .await?
            .claims;
        let why = if claims["nonce"] != attempt.nonce() {
            "The nonce of the ID token does not belong to this login".to_owned()
        } else if claims
            .get("azp")
            .is_some_and(|party| *party != settings.client_id)
        {
            format!(
                "The ID token was issued to another client: {}",
                mismatch(claims.get("azp"), [&settings.client_id])
            )
        } else if !claims["sub"].is_string() {
            "The ID token has no 'sub'".to_owned()
        } else {
            if super::identity::find(&claims, &settings.roles_claim).is_none()
                && let Some(access_token) = access_token
                && let Some(info) = self.oidc.provider.user_info(&access_token).await
            {
                super::identity::add_user_info(&mut claims, info);
            }
            return Identity::from_claims(&claims, settings);
        };
        Err(ApiError::unauthorized(why).into())
    }

    /// Anyone can begin a login and send a code, so refused codes are throttled to protect the
    /// provider.
    async fn redeem(
        &self,
        request: &HttpRequest,
        code: &str,
        attempt: &Attempt,
    ) -> Result<(String, Option<String>), ApiError> {
        let throttle = &self.access.throttle;
        let address = client_ip(request);
        if let Some(seconds) = throttle.lock().codes_blocked_s(address, Instant::now()) {
            return Err(ApiError::throttled(seconds));
        }
        let redirect_uri = self.redirect_uri();
        let verifier = attempt.verifier();
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri.as_str()),
            ("code_verifier", verifier.as_str()),
        ];
        let result = self.oidc.provider.redeem(&self.oidc.settings, &grant).await;
        if result
            .as_ref()
            .is_err_and(|error| error.status_code() == StatusCode::UNAUTHORIZED)
        {
            throttle.lock().count_code(address, Instant::now());
        }
        result
    }

    /// It never depends on the request, whose `Host` the sender chooses.
    fn redirect_uri(&self) -> String {
        format!(
            "{}{CALLBACK}",
            self.console
                .as_str()
                .strip_suffix("/console/")
                .unwrap_or_default()
        )
    }

    fn is_secure(&self) -> bool {
        self.console.scheme() == "https"
    }
}

impl AuthorizationResponse {
    fn code(&self, issuer: &str) -> Result<&str, ApiError> {
        if let Some(found) = self.iss.as_deref().filter(|iss| *iss != issuer) {
            return Err(ApiError::unauthorized(format_args!(
                "The answer comes from another issuer: {}",
                mismatch(Some(&found.into()), [&issuer.to_owned()])
            )));
        }
        if let Some(error) = &self.error {
            let description = self
                .error_description
                .as_ref()
                .map(|text| format!(" ({text:.300})"))
                .unwrap_or_default();
            return Err(ApiError::unauthorized(format_args!(
                "The identity provider refused the login: {error:.64}{description}"
            )));
        }
        self.code
            .as_deref()
            .ok_or_else(|| ApiError::missing_query("code"))
    }
}

fn redirect(to: &Url, cookie: String) -> HttpResponse {
    HttpResponse::Found()
        .insert_header((LOCATION, to.as_str()))
        .insert_header((SET_COOKIE, cookie))
        .finish()
}
