//! The console's login with single sign-on. While it is configured, these routes need no
//! credentials.

use actix_web::http::header::{ACCEPT, CONTENT_SECURITY_POLICY, ContentType};
use actix_web::web::{Data, Json};
use actix_web::{HttpRequest, HttpResponse, ResponseError, get};
use maud::{DOCTYPE, html};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{Answer, module};
use crate::rest::access::{AuthorizationResponse, LoginFlow};
use crate::rest::model::SingleSignOn;
use crate::rest::{Access, ApiError, Module, Params};

pub(super) fn routes() -> Module {
    module!(
        get_single_sign_on,
        begin_single_sign_on,
        finish_single_sign_on
    )
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ReturnTo {
    /// The page to open after the login: a path below `/console/`. Other values are ignored.
    #[serde(rename = "return")]
    page: Option<String>,
}

/// Show whether the console has single sign-on
#[utoipa::path(
    tag = "Access",
    security(()),
    responses(
        (status = 200, description = "The login button is on.", body = SingleSignOn),
        (status = 404, description = "The login button is off.")
    )
)]
#[get("/api/v1/auth/oidc")]
async fn get_single_sign_on(access: Data<Access>) -> Answer<SingleSignOn> {
    Ok(Json(LoginFlow::new(&access)?.describe()))
}

/// Begin a login with single sign-on
#[utoipa::path(
    tag = "Access",
    security(()),
    params(ReturnTo),
    responses((status = 302, description = "A redirect to the provider."), (status = 404, description = "The login button is off."))
)]
#[get("/api/v1/auth/oidc/login")]
async fn begin_single_sign_on(
    request: HttpRequest,
    access: Data<Access>,
    to: Params<ReturnTo>,
) -> Result<HttpResponse, ApiError> {
    let begun = LoginFlow::new(&access)?
        .begin(to.page.as_deref().unwrap_or_default())
        .await;
    Ok(begun.unwrap_or_else(|error| error_response(&request, &error)))
}

/// Finish a login with single sign-on
///
/// This is the redirect URI to register at the provider. Any node can finish a login.
#[utoipa::path(
    tag = "Access",
    security(()),
    params(AuthorizationResponse),
    responses(
        (status = 302, description = "A redirect to the console, with the login's cookie."),
        (status = 404, description = "The login button is off.")
    )
)]
#[get("/api/v1/auth/oidc/callback")]
async fn finish_single_sign_on(
    request: HttpRequest,
    access: Data<Access>,
    answer: Params<AuthorizationResponse>,
) -> Result<HttpResponse, ApiError> {
    Ok(LoginFlow::new(&access)?
        .finish(&request, &answer, |error| error_response(&request, &error))
        .await)
}

/// Browsers navigate to these routes, so they get an error as a page.
fn error_response(request: &HttpRequest, error: &ApiError) -> HttpResponse {
    const CONSOLE: &str = "../../../../console/";
    if !request
        .headers()
        .get(ACCEPT)
        .and_then(|types| types.to_str().ok())
        .is_some_and(|types| types.contains("text/html"))
    {
        return error.error_response();
    }
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                // The page's address may hold a code.
                meta name="referrer" content="no-referrer";
                title { "The login failed – TroupeMQ" }
                link rel="icon" href={ (CONSOLE) "assets/icon.svg" };
                link rel="stylesheet" href={ (CONSOLE) "assets/console.css" };
            }
            body {
                main {
                    div class="card login stack" {
                        h1 { "The login failed" }
                        p class="notice bad" { (error.to_string()) }
                        a class="button" href=(CONSOLE) { "Back to the console" }
                    }
                }
            }
        }
    };
    HttpResponse::build(error.status_code())
        .content_type(ContentType::html())
        .insert_header((
            CONTENT_SECURITY_POLICY,
            "default-src 'none'; style-src 'self'; img-src 'self'",
        ))
        .body(page.into_string())
}
