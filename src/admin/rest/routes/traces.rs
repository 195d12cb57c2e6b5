//! Trace recordings. All routes but that of the lines are HiveMQ's.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpResponse, delete, get, patch, post};

use super::paging::Limit;
use super::{Answer, ZipFile, module, no_content};
use crate::rest::model::{
    NewTraceRequest, Page, TraceChangeRequest, TraceLine, TraceRecording, TraceResponse, TraceState,
};
use crate::rest::{ApiError, Body, Caller, Module, Operator, Params};
use crate::service::Admin;

pub(super) fn routes() -> Module {
    module!(
        list_traces,
        create_trace,
        get_trace,
        stop_trace,
        delete_trace,
        list_trace_lines,
        download_trace
    )
}

/// List trace recordings
#[utoipa::path(tag = "Trace recordings", responses((status = 200, description = "Ordered by name. A download now would lack the lines of `missingNodes`.", body = Page<TraceRecording>)))]
#[get("/api/v1/management/trace-recordings")]
async fn list_traces(admin: Data<Admin>) -> Json<Page<TraceRecording>> {
    Json(Page {
        missing_nodes: admin.unreachable_nodes(),
        ..Page::of(admin.traces())
    })
}

/// Create a trace recording
///
/// All nodes record the selected packets between `startAt` and `endAt`.
#[utoipa::path(
    tag = "Trace recordings",
    request_body = NewTraceRequest,
    responses((status = 201, description = "The recording.", body = TraceResponse))
)]
#[post("/api/v1/management/trace-recordings")]
async fn create_trace(
    admin: Data<Admin>,
    caller: Caller,
    body: Body<NewTraceRequest>,
) -> Result<HttpResponse, ApiError> {
    caller.note(serde_json::to_string(&body.trace_recording).unwrap_or_default());
    let recording = admin.create_trace(body.0.trace_recording).await?;
    Ok(HttpResponse::Created().json(TraceResponse::from(recording)))
}

/// Show a trace recording
#[utoipa::path(tag = "Trace recordings", responses((status = 200, description = "The recording.", body = TraceResponse)))]
#[get("/api/v1/management/trace-recordings/{name}")]
async fn get_trace(admin: Data<Admin>, name: Path<String>) -> Answer<TraceResponse> {
    Ok(Json(admin.trace(&name)?.into()))
}

/// Stop a trace recording
#[utoipa::path(
    tag = "Trace recordings",
    request_body = TraceChangeRequest,
    responses((status = 200, description = "The recording.", body = TraceResponse))
)]
#[patch("/api/v1/management/trace-recordings/{name}")]
async fn stop_trace(
    admin: Data<Admin>,
    name: Path<String>,
    body: Body<TraceChangeRequest>,
) -> Answer<TraceResponse> {
    if body.trace_recording.state != TraceState::Stopped {
        return Err(ApiError::invalid(
            "The field 'state' can only be changed to STOPPED",
        ));
    }
    Ok(Json(admin.stop_trace(&name).await?.into()))
}

/// Delete a trace recording and its files
#[utoipa::path(tag = "Trace recordings", responses((status = 204, description = "The recording is deleted.")))]
#[delete("/api/v1/management/trace-recordings/{name}")]
async fn delete_trace(admin: Data<Admin>, name: Path<String>) -> Result<HttpResponse, ApiError> {
    admin.delete_trace(&name).await.map(|()| no_content())
}

/// Show the latest lines of a trace recording
///
/// They come from the last 256 KiB of each node's file. Like a download, this needs the role operator.
#[utoipa::path(
    tag = "Trace recordings",
    params(Limit),
    responses((status = 200, description = "Oldest first.", body = Page<TraceLine>))
)]
#[get("/api/v1/management/trace-recordings/{name}/lines")]
async fn list_trace_lines(
    admin: Data<Admin>,
    _operator: Operator,
    name: Path<String>,
    limit: Params<Limit>,
) -> Answer<Page<TraceLine>> {
    admin.trace_lines(&name, limit.get()?).await.map(Json)
}

/// Download a trace recording
#[utoipa::path(
    tag = "Trace recordings",
    responses((status = 200, description = "One text file for each node.", body = ZipFile, content_type = "application/zip"))
)]
#[get("/api/v1/management/files/trace-recordings/{name}")]
async fn download_trace(
    admin: Data<Admin>,
    _operator: Operator,
    name: Path<String>,
) -> Result<HttpResponse, ApiError> {
    Ok(ZipFile(admin.trace_file(&name).await?).download(&name))
}
