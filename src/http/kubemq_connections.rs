//! KubeMQ's connections endpoint: this node's clients of listeners with KubeMQ's topic grammar.

use actix_web::http::header::CACHE_CONTROL;
use actix_web::web::{Data, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;

use super::http::{App, read_only};
use troupemq_admin::rest::may_view;

const FORBIDDEN: &str = "this port lists connections only to its own machine; ask a listener of <rest-api>, as a viewer";

pub(super) fn configure(routes: &mut ServiceConfig) {
    routes.service(read_only("/api/mqtt/connections", connections));
}

async fn connections(request: HttpRequest, app: Data<App>) -> HttpResponse {
    if !may_view(&request) {
        return HttpResponse::Forbidden()
            .json(json!({ "error": true, "error_string": FORBIDDEN, "data": null }));
    }
    let connections = app.health.kubemq_connections();
    let body = json!({ "error": false, "error_string": "", "data": { "total": connections.len(), "connections": connections } });
    HttpResponse::Ok()
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(body)
}
