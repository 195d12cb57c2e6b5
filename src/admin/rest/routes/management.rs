//! Diagnostic archives, the log level and the audit log.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, get, post, put};
use serde::Deserialize;
use utoipa::IntoParams;

use super::paging::{After, Limit, links};
use super::{Answer, ZipFile, module};
use crate::rest::model::{
    AuditItem, DiagnosticArchive, DiagnosticArchiveResponse, LogLevel, LogLevelRequest, Page,
};
use crate::rest::{ApiError, Body, Caller, Module, Operator, Params, audit_sentence};
use crate::service::{Admin, Listing};

type LogLevelBody = Body<LogLevelRequest, 4096>;

pub(super) fn routes() -> Module {
    module!(
        create_archive,
        list_archives,
        download_archive,
        list_log_levels,
        set_log_level,
        list_audit_entries
    )
}

/// Create a diagnostic archive
///
/// It has the status, metrics, settings and recent logs of every node, without secrets. A node
/// keeps its last five archives.
#[utoipa::path(tag = "Management", responses((status = 200, description = "The archive.", body = DiagnosticArchiveResponse)))]
#[post("/api/v1/management/diagnostic-archives")]
async fn create_archive(admin: Data<Admin>) -> Answer<DiagnosticArchiveResponse> {
    Ok(Json(DiagnosticArchiveResponse {
        diagnostic_archive: admin.create_archive().await?,
    }))
}

/// List diagnostic archives
#[utoipa::path(tag = "Management", responses((status = 200, description = "Newest first.", body = Page<DiagnosticArchive>)))]
#[get("/api/v1/management/diagnostic-archives")]
async fn list_archives(admin: Data<Admin>) -> Json<Page<DiagnosticArchive>> {
    Json(admin.archives().await)
}

/// Download a diagnostic archive
#[utoipa::path(
    tag = "Management",
    responses((status = 200, description = "One folder for each node.", body = ZipFile, content_type = "application/zip"))
)]
#[get("/api/v1/management/files/diagnostic-archives/{id}")]
async fn download_archive(
    admin: Data<Admin>,
    _operator: Operator,
    id: Path<String>,
) -> Result<HttpResponse, ApiError> {
    Ok(ZipFile(admin.archive_file(&id).await?).download(&id))
}

/// Show the log level of each node
#[utoipa::path(tag = "Management", responses((status = 200, description = "Ordered by node.", body = Page<LogLevel>)))]
#[get("/api/v1/management/log-level")]
async fn list_log_levels(admin: Data<Admin>) -> Json<Page<LogLevel>> {
    Json(admin.log_levels().await)
}

/// Change the log level
///
/// The change lasts until the node restarts.
#[utoipa::path(
    tag = "Management",
    request_body = LogLevelRequest,
    responses(
        (status = 200, description = "The nodes that changed.", body = Page<LogLevel>),
        (status = 404, description = "There is no such node."),
        (status = 409, description = "The node's log output cannot be changed.")
    )
)]
#[put("/api/v1/management/log-level")]
async fn set_log_level(
    admin: Data<Admin>,
    caller: Caller,
    body: LogLevelBody,
) -> Answer<Page<LogLevel>> {
    caller.note(serde_json::to_string(&body.0).unwrap_or_default());
    admin
        .set_log_level(body.node.as_deref(), &body.level)
        .await
        .map(Json)
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct AuditQuery {
    /// `false` leaves out successful logins and logouts, and reads of the audit log.
    logins: Option<bool>,
}

/// List the entries of all nodes' audit logs
///
/// A page has at most 1,000.
#[utoipa::path(
    tag = "Access",
    params(AuditQuery, Limit, After),
    responses((status = 200, description = "Newest first.", body = Page<AuditItem>))
)]
#[get("/api/v1/management/audit-log")]
async fn list_audit_entries(
    request: HttpRequest,
    admin: Data<Admin>,
    _operator: Operator,
    query: Params<AuditQuery>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<AuditItem>> {
    let limit = limit.get()?;
    let with_logins = query.logins != Some(false);
    let (Listing { items, next }, missing_nodes) = admin
        .audit_log(with_logins, after.get()?.as_ref(), limit)
        .await?;
    let items = items
        .into_iter()
        .map(|entry| AuditItem {
            action: audit_sentence::of(&entry),
            entry,
        })
        .collect();
    Ok(Json(Page {
        items,
        links: links(&request, limit, next),
        missing_nodes,
    }))
}
