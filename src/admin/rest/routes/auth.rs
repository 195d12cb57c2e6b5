//! Login and logout.

use actix_web::http::header::SET_COOKIE;
use actix_web::web::{Data, Json};
use actix_web::{HttpRequest, HttpResponse, get, post};

use super::module;
use crate::rest::access::{LOGIN_LIFETIME_S, cookie};
use crate::rest::model::{LoginRequest, LoginResponse, LoginSession};
use crate::rest::{Access, ApiError, Body, Caller, Module};

/// Anyone can send a login, so its body is small.
type LoginBody = Body<LoginRequest, 16_384>;

pub(super) fn routes() -> Module {
    module!(log_in, log_out, get_session)
}

/// Log in
///
/// The login is valid on all nodes for 12 hours.
#[utoipa::path(
    tag = "Access",
    security(()),
    request_body = LoginRequest,
    responses((status = 200, description = "The login's token.", body = LoginResponse))
)]
#[post("/api/v1/auth/login")]
async fn log_in(
    request: HttpRequest,
    access: Data<Access>,
    login: LoginBody,
) -> Result<HttpResponse, ApiError> {
    let (caller, token, expires_at) = access
        .log_in(&login.username, &login.password, &request)
        .await?;
    let cookie = login_cookie(&request, &token, LOGIN_LIFETIME_S);
    Ok(HttpResponse::Ok()
        .insert_header((SET_COOKIE, cookie))
        .json(LoginResponse {
            token,
            expires_at,
            session: caller.session(),
        }))
}

/// Log out
///
/// Ends the login on all nodes. It has no effect on an API token.
#[utoipa::path(tag = "Access", responses((status = 204, description = "The login has ended.")))]
#[post("/api/v1/auth/logout")]
async fn log_out(
    request: HttpRequest,
    access: Data<Access>,
    caller: Caller,
) -> Result<HttpResponse, ApiError> {
    access.log_out(&caller).await?;
    Ok(HttpResponse::NoContent()
        .insert_header((SET_COOKIE, login_cookie(&request, "", 0)))
        .finish())
}

/// Show the caller's name and role
#[utoipa::path(tag = "Access", responses((status = 200, description = "The caller.", body = LoginSession)))]
#[get("/api/v1/auth/session")]
async fn get_session(caller: Caller) -> Json<LoginSession> {
    Json(caller.session())
}

fn login_cookie(request: &HttpRequest, token: &str, lifetime_s: u64) -> String {
    // The scheme may come from a proxy's header. A forged one only affects the sender's own cookie.
    cookie::login(
        token,
        lifetime_s,
        request.connection_info().scheme() == "https",
    )
}
