//! The handlers of the backup routes.

#![allow(
    unused_qualifications,
    reason = "utoipa expands `params(..)` to qualified paths"
)]

use std::io;
use std::sync::Arc;
use std::time::Duration;

use actix_web::body::SizedStream;
use actix_web::http::StatusCode;
use actix_web::http::header::{ContentDisposition, ContentType};
use actix_web::web::{Data, Json, Path, Payload, ServiceConfig};
use actix_web::{HttpResponse, ResponseError, delete, get, post};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use tokio::io::AsyncWriteExt;
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::error::BackupError;
use super::file::{HEADER_BYTES, read_header};
use super::folder::{self, EXTENSION, Partial};
use super::model::{BackupList, BackupResponse};
use super::schedule::Scheduler;
use super::service::Backups;
use super::space::STEP_BYTES;
use crate::rest::{ApiError, Caller, Operator, Params};

/// An upload ends if no bytes arrive for this long.
const UPLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(OpenApi)]
#[openapi(paths(
    list_backups,
    create_backup,
    get_backup,
    restore_backup,
    delete_backup,
    download_backup,
    upload_backup
))]
pub(crate) struct Document;

/// The bytes of a backup file.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(
    dead_code,
    reason = "it only describes the body in the OpenAPI document"
)]
struct BackupFile(Vec<u8>);

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct RestoreQuery {
    /// Whether to restore users, roles, revoked certificates and bans. By default, only the backup of another cluster brings them.
    access: Option<bool>,
}

pub(super) fn configure(config: &mut ServiceConfig) {
    config.service((
        list_backups,
        create_backup,
        get_backup,
        restore_backup,
        delete_backup,
        download_backup,
        upload_backup,
    ));
}

fn checked(id: &str) -> Result<&str, ApiError> {
    let expected =
        "an id has up to 128 letters, digits and the characters - _ . such as 20200506-081317";
    if folder::is_id(id) {
        Ok(id)
    } else {
        Err(ApiError::invalid_path("backupId", expected))
    }
}

/// Lists the backups of all live nodes.
#[utoipa::path(tag = "Backups", responses((status = 200, description = "The backups", body = BackupList)))]
#[get("/api/v1/management/backups")]
async fn list_backups(
    backups: Data<Backups>,
    scheduler: Data<Option<Scheduler>>,
) -> Result<Json<BackupList>, ApiError> {
    let survey = backups.survey().await?;
    let mut items: Vec<_> = survey
        .backups
        .into_values()
        .map(|(_, backup)| backup)
        .collect();
    items.sort_by(|one, other| (other.created_at, &other.id).cmp(&(one.created_at, &one.id)));
    let schedule = scheduler.get_ref().as_ref().map(Scheduler::status);
    Ok(Json(BackupList {
        items,
        missing_nodes: survey.missing_nodes,
        schedule,
    }))
}

/// Starts a backup of the whole cluster.
#[utoipa::path(tag = "Backups", responses((status = 200, description = "The backup has started", body = BackupResponse)))]
#[post("/api/v1/management/backups")]
async fn create_backup(
    backups: Data<Backups>,
    caller: Caller,
) -> Result<Json<BackupResponse>, ApiError> {
    let backup = backups.into_inner().create().await?;
    caller.note(format!("backup {}", backup.id));
    Ok(Json(BackupResponse { backup }))
}

/// Shows a backup's state and progress.
#[utoipa::path(
    tag = "Backups",
    params(("backupId" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")),
    responses((status = 200, description = "The backup", body = BackupResponse))
)]
#[get("/api/v1/management/backups/{backupId}")]
async fn get_backup(
    backups: Data<Backups>,
    id: Path<String>,
) -> Result<Json<BackupResponse>, ApiError> {
    Ok(Json(BackupResponse {
        backup: backups.find(checked(&id)?).await?.1,
    }))
}

/// Starts to merge a backup into the running cluster.
#[utoipa::path(
    tag = "Backups",
    params(("backupId" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$"), RestoreQuery),
    responses((status = 200, description = "The restore has started", body = BackupResponse))
)]
#[post("/api/v1/management/backups/{backupId}")]
async fn restore_backup(
    backups: Data<Backups>,
    id: Path<String>,
    query: Params<RestoreQuery>,
) -> Result<Json<BackupResponse>, ApiError> {
    Ok(Json(BackupResponse {
        backup: backups.restore(checked(&id)?, query.access).await?,
    }))
}

/// Deletes a backup's file.
#[utoipa::path(
    tag = "Backups",
    params(("backupId" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")),
    responses((status = 204, description = "The file is deleted"))
)]
#[delete("/api/v1/management/backups/{backupId}")]
async fn delete_backup(backups: Data<Backups>, id: Path<String>) -> Result<HttpResponse, ApiError> {
    backups.delete(checked(&id)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Downloads a backup's file. It holds all payloads, so this needs the role operator.
#[utoipa::path(
    tag = "Backups",
    params(("backupId" = String, Path, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")),
    responses((status = 200, description = "The file", body = BackupFile, content_type = "application/octet-stream"))
)]
#[get("/api/v1/management/files/backups/{backupId}")]
async fn download_backup(
    backups: Data<Backups>,
    id: Path<String>,
    _: Operator,
) -> Result<HttpResponse, ApiError> {
    let (node, backup) = backups.find(checked(&id)?).await?;
    let bytes = backup.bytes.ok_or_else(|| {
        ApiError::invalid("The backup is not complete, so there is no file to download")
    })?;
    let name = ContentDisposition::attachment(format!("{}{EXTENSION}", backup.id));
    let chunks = stream::try_unfold(
        (backups, backup.id, 0),
        move |(backups, id, offset)| async move {
            if offset >= bytes {
                return Ok(None);
            }
            let chunk = backups
                .read(node, &id, offset)
                .await
                .map_err(io::Error::other)?;
            let next = offset + chunk.len() as u64;
            if chunk.is_empty() {
                Err(io::Error::from(io::ErrorKind::UnexpectedEof))
            } else {
                Ok(Some((chunk, (backups, id, next))))
            }
        },
    );
    Ok(HttpResponse::Ok()
        .content_type(ContentType::octet_stream())
        .insert_header(name)
        .body(SizedStream::new(bytes, chunks)))
}

/// Uploads and verifies a backup file, which can then be restored by its id.
#[utoipa::path(
    tag = "Backups",
    request_body(content = BackupFile, content_type = "application/octet-stream"),
    responses((status = 200, description = "The file is intact and stored", body = BackupResponse))
)]
#[post("/api/v1/management/files/backups")]
async fn upload_backup(
    backups: Data<Backups>,
    mut body: Payload,
    caller: Caller,
) -> Result<Json<BackupResponse>, ApiError> {
    let backups = backups.into_inner();
    let received = receive(&backups, &mut body).await;
    if received
        .as_ref()
        .is_err_and(|error| error.status_code() != StatusCode::REQUEST_TIMEOUT)
    {
        // Most clients read the response only after they have sent the whole body.
        while let Ok(Some(_)) = next_chunk(&mut body).await {}
    }
    let (file, partial) = received?;
    let backup = backups.adopt(file, partial).await?;
    caller.note(format!("backup {}", backup.id));
    Ok(Json(BackupResponse { backup }))
}

/// Writes the body to a new file.
async fn receive(
    backups: &Arc<Backups>,
    body: &mut Payload,
) -> Result<(std::fs::File, Partial), ApiError> {
    let mut start = Vec::new();
    while (start.len() as u64) < HEADER_BYTES
        && let Some(chunk) = next_chunk(body).await?
    {
        start.extend_from_slice(&chunk);
    }
    // Another kind of file is refused before any of it is stored.
    read_header(&start)?;
    let (file, partial) = backups
        .blocking(|backups| Ok(backups.folder.create()?))
        .await?;
    let mut file = tokio::io::BufWriter::with_capacity(256 * 1024, tokio::fs::File::from_std(file));
    let mut next = Some(bytes::Bytes::from(start));
    let mut room_bytes = 0;
    while let Some(chunk) = next {
        let bytes = chunk.len() as u64;
        if bytes > room_bytes {
            room_bytes = STEP_BYTES.max(bytes);
            backups
                .blocking(move |backups| backups.make_room(room_bytes))
                .await?;
        }
        room_bytes -= bytes;
        file.write_all(&chunk).await.map_err(BackupError::from)?;
        next = next_chunk(body).await?;
    }
    file.flush().await.map_err(BackupError::from)?;
    Ok((file.into_inner().into_std().await, partial))
}

async fn next_chunk(body: &mut Payload) -> Result<Option<bytes::Bytes>, ApiError> {
    let timed_out = |_| {
        ApiError::new(
            StatusCode::REQUEST_TIMEOUT,
            "Request timeout",
            "The upload has stalled",
        )
    };
    let chunk = tokio::time::timeout(UPLOAD_IDLE_TIMEOUT, body.next())
        .await
        .map_err(timed_out)?;
    chunk
        .transpose()
        .map_err(|error| ApiError::invalid(format_args!("The body cannot be read: {error}")))
}
