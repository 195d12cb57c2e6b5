//! Gives the REST API its OpenID Connect provider, because `http` does not depend on `connectors`.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use reqwest::Url;
use troupemq_connectors::http_auth::{OidcClient, RedeemError};

use crate::config::jwt::Key;
use crate::config::settings::OidcSettings;
use crate::service::ServiceContext;
use troupemq_admin::rest::{ApiError, IdentityProvider, StartProvider};

pub(super) fn provider_factory(context: &ServiceContext) -> StartProvider {
    let context = context.clone();
    Box::new(move |settings| Arc::new(Provider(OidcClient::start(&context, settings))))
}

struct Provider(OidcClient);

impl IdentityProvider for Provider {
    fn keys(&self) -> Arc<[Key]> {
        self.0.keys()
    }

    fn authorization_endpoint(&self) -> Option<Url> {
        self.0.authorization_endpoint()
    }

    fn refresh(&self) -> LocalBoxFuture<'_, bool> {
        Box::pin(self.0.refresh())
    }

    fn redeem<'a>(
        &'a self,
        settings: &'a OidcSettings,
        grant: &'a [(&str, &str)],
    ) -> LocalBoxFuture<'a, Result<(String, Option<String>), ApiError>> {
        Box::pin(async move { self.0.redeem(settings, grant).await.map_err(api_error) })
    }

    fn user_info<'a>(
        &'a self,
        access_token: &'a str,
    ) -> LocalBoxFuture<'a, Option<serde_json::Value>> {
        Box::pin(self.0.user_info(access_token))
    }
}

fn api_error(
    RedeemError {
        cause, is_refusal, ..
    }: RedeemError,
) -> ApiError {
    if is_refusal {
        ApiError::unauthorized(format_args!(
            "The identity provider refused the login: {cause}"
        ))
    } else {
        ApiError::unavailable(format_args!(
            "The identity provider is not available ({cause})"
        ))
    }
}
