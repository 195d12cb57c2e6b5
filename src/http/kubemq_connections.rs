//! KubeMQ's connections endpoint: this node's clients of listeners with KubeMQ's topic grammar.

use actix_web::HttpResponse;
use actix_web::http::header::CACHE_CONTROL;
use actix_web::web::{Data, ServiceConfig};
use serde_json::json;

use super::http::{App, read_only};

pub(super) fn configure(routes: &mut ServiceConfig) {
    routes.service(read_only("/api/mqtt/connections", connections));
}

async fn connections(app: Data<App>) -> HttpResponse {
    let connections = app.health.kubemq_connections();
    let body = json!({ "error": false, "error_string": "", "data": { "total": connections.len(), "connections": connections } });
    HttpResponse::Ok().insert_header((CACHE_CONTROL, "no-store")).json(body)
}
