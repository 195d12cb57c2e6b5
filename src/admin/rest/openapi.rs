//! The OpenAPI document, which is generated from the handlers. It also tells an unknown path from
//! a wrong method, and finds unknown query parameters.

use std::time::Duration;

use actix_web::body::BoxBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::StatusCode;
use actix_web::http::header::{ALLOW, ContentType, HeaderName, HeaderValue};
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, ResponseError, get};
use bytes::Bytes;
use serde_json::{Value, json};
use troupemq_telemetry::{RateLimited, warn_limited};
use utoipa::OpenApi;

use super::model::Errors;
use super::{ApiError, Module};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "TroupeMQ REST API",
        description = "Any node answers for the whole cluster. GET needs the role viewer. The other methods, downloads and the audit \
                       log need the role operator. Ids in paths are URL-encoded."
    ),
    paths(get_openapi),
    components(schemas(Errors))
)]
struct Base;

/// The errors that the middleware, the extractors and the admin service can give on any route.
const COMMON_ERRORS: [(&str, &str); 5] = [
    ("400", "A parameter or the body is invalid."),
    ("401", "The credentials are missing or wrong."),
    (
        "403",
        "The role, the origin or the host name is not allowed.",
    ),
    ("429", "There were too many failed logins."),
    (
        "503",
        "The node is starting, has no majority, or waits for a node that is down or not upgraded.",
    ),
];
const BODY_ERRORS: [(&str, &str); 3] = [
    ("408", "The body arrived too slowly."),
    ("413", "The body is too large."),
    ("415", "The body is not `application/json`."),
];

const IGNORED_PARAMETERS: HeaderName = HeaderName::from_static("troupemq-ignored-parameters");
const IGNORED_BYTES_MAX: usize = 256;
static IGNORED: RateLimited = RateLimited::new(Duration::from_secs(60));

pub(super) struct Document {
    json: Bytes,
    /// Each path template with its methods.
    methods: Vec<(String, String)>,
    /// The path template, method and query parameters of each operation.
    parameters: Vec<(String, String, Vec<String>)>,
}

impl Document {
    pub(super) fn of(modules: &[Module]) -> Self {
        let mut openapi = Base::openapi();
        modules
            .iter()
            .for_each(|module| openapi.merge(module.openapi.as_ref().clone()));
        let mut document = serde_json::to_value(openapi).unwrap_or_default();
        let mut methods = Vec::new();
        let mut parameters = Vec::new();
        for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
            let Some(operations) = item.as_object_mut() else {
                continue;
            };
            operations
                .values_mut()
                .for_each(|operation| complete(path, operation));
            for (method, operation) in &*operations {
                let in_query = operation["parameters"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|it| it["in"] == "query");
                let names = in_query
                    .filter_map(|it| it["name"].as_str().map(str::to_owned))
                    .collect();
                parameters.push((path.clone(), method.to_uppercase(), names));
            }
            methods.push((
                path.clone(),
                operations
                    .keys()
                    .map(|method| method.to_uppercase())
                    .collect::<Vec<_>>()
                    .join(", "),
            ));
        }
        document["components"]["securitySchemes"] = json!({
            "token": { "type": "http", "scheme": "bearer", "description": "An API token, a login's token, or a JWT of the identity provider." },
            "password": { "type": "http", "scheme": "basic" },
        });
        document["security"] = json!([{ "token": [] }, { "password": [] }]);
        Self {
            json: document.to_string().into(),
            methods,
            parameters,
        }
    }

    fn methods_of(&self, path: &str) -> Option<&str> {
        self.methods
            .iter()
            .find(|(template, _)| matches(template, path))
            .map(|(_, methods)| methods.as_str())
    }

    /// The names in a request's query that its operation does not have, URL-encoded and joined by
    /// commas.
    fn unknown_parameters(&self, request: &HttpRequest) -> Option<String> {
        let query = Some(request.query_string()).filter(|query| !query.is_empty())?;
        let is_requested = |template, method: &String| {
            method == request.method().as_str() && matches(template, request.path())
        };
        let (.., known) = self
            .parameters
            .iter()
            .find(|(template, method, _)| is_requested(template, method))?;
        let unknown = url::form_urlencoded::parse(query.as_bytes())
            .filter(|(name, _)| known.iter().all(|known| known != name));
        let names: Vec<String> = unknown
            .map(|(name, _)| url::form_urlencoded::byte_serialize(name.as_bytes()).collect())
            .collect();
        let mut text = names.join(", ");
        text.truncate(IGNORED_BYTES_MAX);
        (!text.is_empty()).then_some(text)
    }
}

fn matches(template: &str, path: &str) -> bool {
    let is_same = |(wanted, part): (&str, &str)| {
        wanted == part || (wanted.starts_with('{') && !part.is_empty())
    };
    template.split('/').count() == path.split('/').count()
        && template.split('/').zip(path.split('/')).all(is_same)
}

/// A middleware that names unknown query parameters in a header and in the log. Refusing them would
/// break the programs that send some.
pub(super) async fn report_ignored(
    request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, actix_web::Error> {
    let mut response = next.call(request).await?;
    let document = response
        .request()
        .app_data::<Data<Document>>()
        .filter(|_| response.status().is_success());
    if let Some(names) =
        document.and_then(|document| document.unknown_parameters(response.request()))
        && let Ok(value) = HeaderValue::from_str(&names)
    {
        warn_limited!(
            IGNORED,
            route = response.request().match_pattern(),
            names,
            "ignored unknown query parameters of a REST request"
        );
        response.headers_mut().insert(IGNORED_PARAMETERS, value);
    }
    Ok(response)
}

/// Adds the errors that a handler does not list itself, and gives all errors their schema.
fn complete(path: &str, operation: &mut Value) {
    let has_body = operation.get("requestBody").is_some();
    let has_parameter = |name: &str| {
        let all = operation.get("parameters").and_then(Value::as_array);
        all.is_some_and(|all| all.iter().any(|parameter| parameter["name"] == name))
    };
    let gone = has_parameter("cursor").then_some(("410", "The cursor is not valid anymore."));
    let unmet = has_parameter("If-Match").then_some((
        "412",
        "The condition does not hold, so nothing was changed.",
    ));
    let Some(responses) = operation
        .get_mut("responses")
        .and_then(Value::as_object_mut)
    else {
        return;
    };
    let not_found = path
        .contains('{')
        .then_some(("404", "There is no such resource."));
    let is_off = (path.starts_with("/api/v1/access/") && !path.ends_with("/check")).then_some((
        "409",
        "Built-in users are off, another import runs, or the users would take too much memory.",
    ));
    let of_body = BODY_ERRORS.into_iter().filter(|_| has_body);
    for (status, description) in COMMON_ERRORS
        .into_iter()
        .chain(not_found)
        .chain(gone)
        .chain(unmet)
        .chain(is_off)
        .chain(of_body)
    {
        responses
            .entry(status)
            .or_insert_with(|| json!({ "description": description }));
    }
    for (_, response) in responses
        .iter_mut()
        .filter(|(status, _)| status.starts_with(['4', '5']))
    {
        response["content"] =
            json!({ "application/json": { "schema": { "$ref": "#/components/schemas/Errors" } } });
    }
}

/// This document
#[utoipa::path(tag = "Management", responses((status = 200, description = "OpenAPI 3.1.", body = Object)))]
#[get("/api/v1/openapi.json")]
pub(super) async fn get_openapi(document: Data<Document>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(ContentType::json())
        .body(document.json.clone())
}

/// Answers a request that no handler took.
pub(super) async fn no_route(request: HttpRequest, document: Data<Document>) -> HttpResponse {
    let Some(methods) = document.methods_of(request.path()) else {
        return ApiError::not_found(request.path()).error_response();
    };
    let detail = format!(
        "The method {} is not allowed here; allowed: {methods}",
        request.method()
    );
    let mut response = ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed", detail)
        .error_response();
    if let Ok(methods) = HeaderValue::from_str(methods) {
        response.headers_mut().insert(ALLOW, methods);
    }
    response
}
