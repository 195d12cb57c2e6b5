//! Errors in HiveMQ's format: `{"errors":[{"title":"..","detail":".."}]}`.

use std::fmt::{self, Display};

use actix_web::http::{StatusCode, header};
use actix_web::{HttpResponse, ResponseError};
use serde::{Deserialize, Serialize};
use troupemq_cluster::SubmitError;

use super::model::{Errors, Problem};

/// A failed request. It can be serialized, so that one node can pass on another node's error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiError {
    status: u16,
    title: String,
    detail: String,
    retry_after_s: Option<u64>,
}

/// A longer detail is cut, because it may quote the request.
const DETAIL_BYTES_MAX: usize = 2048;

impl ApiError {
    pub(crate) fn new(status: StatusCode, title: &str, detail: impl Display) -> Self {
        let mut detail = detail.to_string();
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        Self {
            status: status.as_u16(),
            title: title.to_owned(),
            detail,
            retry_after_s: None,
        }
    }

    pub fn not_found(id: impl Display) -> Self {
        Self::missing(format_args!("Resource with id '{id}' not found"))
    }

    pub(crate) fn missing(detail: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, "Resource not found", detail)
    }

    pub fn missing_query(name: &str) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "Required parameter missing",
            format_args!("Required URL parameter '{name}' is missing"),
        )
    }

    pub(crate) fn missing_body() -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "Required parameter missing",
            "The request has no body; send the JSON object, or a file that is not empty",
        )
    }

    pub fn invalid_query(name: &str, why: impl Display) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "Parameter invalid",
            format_args!("Query parameter '{name}' is invalid: {why}"),
        )
    }

    pub(crate) fn invalid_path(name: &str, why: impl Display) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "Parameter invalid",
            format_args!("URL parameter '{name}' is invalid: {why}"),
        )
    }

    /// The request's body is invalid.
    pub fn invalid(why: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "Invalid resource", why)
    }

    pub fn unauthorized(why: impl Display) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "Unauthorized", why)
    }

    pub(crate) fn forbidden(why: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Forbidden", why)
    }

    /// The request is valid, but the cluster's state does not allow it.
    pub fn conflict(why: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, "Request refused", why)
    }

    pub(crate) fn cursor_gone() -> Self {
        let detail = "The passed cursor is not valid anymore, you can request this resource without a cursor to start from the beginning";
        Self::new(StatusCode::GONE, "Cursor not valid anymore", detail)
    }

    pub(crate) fn too_large(why: impl Display) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "Request too large", why)
    }

    pub(crate) fn throttled(retry_after_s: u64) -> Self {
        let detail = format!("Too many failed logins, please try again in {retry_after_s} s");
        Self {
            retry_after_s: Some(retry_after_s),
            ..Self::new(StatusCode::TOO_MANY_REQUESTS, "Too many requests", detail)
        }
    }

    pub fn unavailable(why: impl Display) -> Self {
        let detail = format!("{why}, please try again later");
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "The endpoint is temporarily not available",
            detail,
        )
    }

    /// Some nodes still run an older version.
    #[cfg(test)]
    pub(crate) fn not_active() -> Self {
        let detail = "Not all cluster nodes support this endpoint yet, please try again later";
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "Endpoint not active yet",
            detail,
        )
    }

    pub(crate) fn internal(why: impl Display) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "Internal error", why)
    }
}

impl From<SubmitError> for ApiError {
    fn from(error: SubmitError) -> Self {
        Self::unavailable(format_args!("The change is not confirmed: {error}"))
    }
}

impl Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for ApiError {}

impl ResponseError for ApiError {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status_code());
        if self.status_code() == StatusCode::UNAUTHORIZED {
            // A Basic challenge would make browsers show their own login dialog.
            response.insert_header((header::WWW_AUTHENTICATE, "Bearer realm=\"TroupeMQ\""));
        }
        if let Some(seconds) = self.retry_after_s {
            response.insert_header((header::RETRY_AFTER, seconds));
        }
        response.json(Errors {
            errors: vec![Problem {
                title: self.title.clone(),
                detail: self.detail.clone(),
            }],
        })
    }
}

#[cfg(test)]
mod tests {
    use actix_web::body::MessageBody;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn each_error_has_its_documented_status_and_headers() {
        for (error, status) in [
            (ApiError::missing_query("a"), 400),
            (ApiError::missing_body(), 400),
            (ApiError::invalid_path("a", "why"), 400),
            (ApiError::invalid("why"), 400),
            (ApiError::unauthorized("why"), 401),
            (ApiError::forbidden("why"), 403),
            (ApiError::not_found("a"), 404),
            (ApiError::conflict("why"), 409),
            (ApiError::cursor_gone(), 410),
            (ApiError::too_large("why"), 413),
            (ApiError::throttled(7), 429),
            (ApiError::not_active(), 503),
            (ApiError::from(SubmitError::Unavailable), 503),
        ] {
            let response = error.error_response();
            let text = |name: &str| {
                response
                    .headers()
                    .get(name)
                    .map(|value| value.to_str().unwrap().to_owned())
            };
            assert_eq!(response.status().as_u16(), status, "{error}");
            assert_eq!(
                text("retry-after").as_deref(),
                (status == 429).then_some("7"),
                "{error}"
            );
            assert_eq!(
                text("www-authenticate").is_some_and(|value| value.starts_with("Bearer ")),
                status == 401,
                "{error}"
            );
        }
    }

    #[test]
    fn the_body_is_a_list_of_titles_and_details() {
        let body = ApiError::invalid_query("limit", "why")
            .error_response()
            .into_body()
            .try_into_bytes()
            .unwrap();
        let expected = json!({"errors": [{"title": "Parameter invalid", "detail": "Query parameter 'limit' is invalid: why"}]});
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), expected);
    }

    #[test]
    fn a_long_detail_is_cut_at_a_character_boundary() {
        assert_eq!(
            ApiError::invalid("€".repeat(DETAIL_BYTES_MAX)).to_string(),
            "€".repeat(DETAIL_BYTES_MAX / 3)
        );
    }
}
