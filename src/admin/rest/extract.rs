//! Extractors for queries and JSON bodies that name the cause of an error.

use std::future::{Ready, ready};
use std::ops::Deref;
use std::time::Duration;

use actix_web::dev::Payload;
use actix_web::error::QueryPayloadError;
use actix_web::http::StatusCode;
use actix_web::http::header::{self, Header, IfMatch, IfNoneMatch};
use actix_web::web::Query;
use actix_web::{FromRequest, HttpRequest};
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use serde::de::DeserializeOwned;

use super::ApiError;
use super::model::Precondition;

/// The size limit of a JSON body.
pub(crate) const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The query of a request.
#[derive(Debug)]
pub struct Params<T>(pub T);

impl<T: DeserializeOwned> FromRequest for Params<T> {
    type Error = ApiError;
    type Future = Ready<Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        ready(parse_query(request.query_string()).map(Self))
    }
}

fn parse_query<T: DeserializeOwned>(query: &str) -> Result<T, ApiError> {
    let parse = |query: &str| {
        Query::<T>::from_query(query)
            .map(Query::into_inner)
            .map_err(|error| match error {
                QueryPayloadError::Deserialize(error) => error.to_string(),
                other => other.to_string(),
            })
    };
    let named =
        |error: &str, prefix: &str| Some(error.strip_prefix(prefix)?.trim_matches('`').to_owned());
    parse(query).map_err(|error| {
        if let Some(name) = named(&error, "missing field ") {
            return ApiError::missing_query(&name);
        }
        if let Some(name) = named(&error, "duplicate field ") {
            return ApiError::invalid_query(&name, "it is given more than once");
        }
        // The error does not name the parameter, so find the one that causes it alone.
        let pair = query
            .split('&')
            .find(|pair| parse(pair).is_err_and(|alone| alone == error));
        ApiError::invalid_query(
            pair.and_then(|pair| pair.split('=').next())
                .unwrap_or_default(),
            error,
        )
    })
}

impl FromRequest for Precondition {
    type Error = ApiError;
    type Future = Ready<Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, _: &mut Payload) -> Self::Future {
        let read = || {
            Ok(Self {
                if_match: condition(request, &IfMatch::Items(Vec::new()))?,
                if_none_match: condition(request, &IfNoneMatch::Items(Vec::new()))?,
            })
        };
        ready(read())
    }
}

/// The parser skips malformed tags and returns `empty`, which must not pass for no condition.
fn condition<H: Header + PartialEq>(
    request: &HttpRequest,
    empty: &H,
) -> Result<Option<H>, ApiError> {
    if !request.headers().contains_key(H::name()) {
        return Ok(None);
    }
    match H::parse(request) {
        Ok(parsed) if parsed != *empty => Ok(Some(parsed)),
        _ => Err(ApiError::invalid(format_args!(
            "The header {} must be *, or an ETag with its quotation marks",
            H::name()
        ))),
    }
}

/// A JSON body of at most `MAX` bytes.
#[derive(Debug)]
pub(crate) struct Body<T, const MAX: usize = BODY_BYTES_MAX>(pub T);

impl<T: DeserializeOwned, const MAX: usize> FromRequest for Body<T, MAX> {
    type Error = ApiError;
    type Future = LocalBoxFuture<'static, Result<Self, ApiError>>;

    fn from_request(request: &HttpRequest, payload: &mut Payload) -> Self::Future {
        let text = |name| {
            request
                .headers()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let media_type = text(header::CONTENT_TYPE)
            .and_then(|value| value.split(';').next())
            .unwrap_or_default();
        let is_json = media_type.trim().eq_ignore_ascii_case("application/json");
        let reading = read_body(request, payload.take(), MAX, BODY_TIMEOUT);
        Box::pin(async move {
            let bytes = reading.await?;
            if !is_json {
                let detail = "Send the body with the header 'Content-Type: application/json'";
                return Err(ApiError::new(
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    "Unsupported media type",
                    detail,
                ));
            }
            let json = bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&bytes);
            // serde would also fill a struct from an array.
            if json.trim_ascii_start().first() != Some(&b'{') {
                return Err(ApiError::invalid("The body must be a JSON object in UTF-8"));
            }
            serde_json::from_slice(json).map(Self).map_err(|error| {
                ApiError::invalid(format_args!(
                    "The body is invalid: {}",
                    without_value(&error.to_string())
                ))
            })
        })
    }
}

/// Removes the value from an error such as ``invalid type: integer `1234`, expected a string``. It
/// may be a password.
fn without_value(error: &str) -> String {
    match error
        .rsplit_once(", expected ")
        .filter(|_| error.starts_with("invalid type: "))
    {
        Some((found, expected)) => {
            format!(
                "{}, expected {expected}",
                found
                    .split(['`', '"'])
                    .next()
                    .unwrap_or_default()
                    .trim_end()
            )
        }
        None => error.to_owned(),
    }
}

/// Reads a body that is not empty.
pub(super) fn read_body(
    request: &HttpRequest,
    payload: Payload,
    bytes_max: usize,
    timeout: Duration,
) -> impl Future<Output = Result<Vec<u8>, ApiError>> + use<> {
    let length = request
        .headers()
        .get(header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok()?.parse::<usize>().ok());
    async move {
        if length.is_some_and(|length| length > bytes_max) {
            return Err(too_large(bytes_max));
        }
        let bytes = tokio::time::timeout(timeout, read(payload, bytes_max))
            .await
            .map_err(|_| {
                let detail = format!("The body did not arrive within {} s", timeout.as_secs());
                ApiError::new(StatusCode::REQUEST_TIMEOUT, "Request timeout", detail)
            })??;
        if bytes.is_empty() {
            Err(ApiError::missing_body())
        } else {
            Ok(bytes)
        }
    }
}

async fn read(mut payload: Payload, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = payload.next().await {
        let chunk = chunk
            .map_err(|error| ApiError::invalid(format_args!("The body cannot be read: {error}")))?;
        if bytes.len() + chunk.len() > bytes_max {
            return Err(too_large(bytes_max));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

fn too_large(bytes_max: usize) -> ApiError {
    ApiError::too_large(format_args!(
        "The body is larger than the limit of {bytes_max} bytes"
    ))
}

impl<T> Deref for Params<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T, const MAX: usize> Deref for Body<T, MAX> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, serde::Deserialize)]
    struct Example {
        topic: String,
        limit: Option<u16>,
    }

    #[test]
    fn an_error_names_the_parameter() {
        let error = |query| parse_query::<Example>(query).unwrap_err().to_string();
        assert_eq!(
            error("limit=5"),
            "Required URL parameter 'topic' is missing"
        );
        assert_eq!(
            error("topic=a&limit=x"),
            "Query parameter 'limit' is invalid: invalid digit found in string"
        );
        assert_eq!(
            error("topic=a&topic=b"),
            "Query parameter 'topic' is invalid: it is given more than once"
        );
        let parsed = parse_query::<Example>("topic=a%2Fb&limit=5&other").unwrap();
        assert_eq!((parsed.topic.as_str(), parsed.limit), ("a/b", Some(5)));
    }
}
