//! The routes for chart samples, the failover timeline and undelivered messages.

#![allow(
    unused_qualifications,
    reason = "utoipa expands `params(..)` to qualified paths"
)]

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, get};
use serde::{Deserialize, Serialize};
use troupemq_cluster::Cluster;
use troupemq_server::actor::mailbox::clock;
use utoipa::{IntoParams, ToSchema};

use super::record::Recorder;
use super::record::samples::{SECONDS_MAX, Series};
use super::record::timeline::{FAILOVERS_MAX, TimelineEntry};
use super::record::undelivered::UndeliveredReason;
use troupemq_admin::rest::model::Page;
use troupemq_admin::rest::{After, ApiError, LIMIT_MAX, Limit, Params, page};
use troupemq_admin::service::{Cursor, Listing};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct SampleQuery {
    /// How far to go back. Beyond one hour, the step is five minutes or more.
    #[param(minimum = 1, maximum = 604_800, default = 300)]
    seconds: Option<u32>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct FailoverQuery {
    #[param(minimum = 1, maximum = 100, default = 100)]
    limit: Option<usize>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct MissingClient {
    /// The client id. That of a tenant's client includes its mount point.
    id: String,
}

/// Get the recent history of traffic, connections and queues
#[utoipa::path(tag = "Monitoring", params(SampleQuery), responses((status = 200, description = "About 300 points at most", body = Series)))]
#[get("/api/v1/management/samples")]
pub(super) async fn list_samples(
    recorder: Data<Recorder>,
    query: Params<SampleQuery>,
) -> Result<Json<Series>, ApiError> {
    let seconds = query.seconds.unwrap_or(300);
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(ApiError::invalid_query(
            "seconds",
            format_args!("it must be from 1 to {SECONDS_MAX}"),
        ));
    }
    let members = recorder
        .context
        .node()
        .cluster()
        .map(Cluster::members)
        .unwrap_or_default();
    let names = members
        .into_iter()
        .map(|member| (member.id, member.name))
        .collect();
    let series = recorder
        .samples
        .lock()
        .series(seconds, &names, clock::wall_ms());
    Ok(Json(series))
}

/// List the failovers
///
/// A failover is a period in which a node was lost, stopped or drained. The last 100 are kept
/// in replicated state.
#[utoipa::path(tag = "Monitoring", params(FailoverQuery), responses((status = 200, description = "Newest first", body = Page<TimelineEntry>)))]
#[get("/api/v1/management/failovers")]
pub(super) async fn list_failovers(
    recorder: Data<Recorder>,
    query: Params<FailoverQuery>,
) -> Result<Json<Page<TimelineEntry>>, ApiError> {
    let limit = query.limit.unwrap_or(FAILOVERS_MAX);
    if !(1..=FAILOVERS_MAX).contains(&limit) {
        return Err(ApiError::invalid_query(
            "limit",
            format_args!("it must be from 1 to {FAILOVERS_MAX}"),
        ));
    }
    let mut entries = recorder.timeline();
    entries.truncate(limit);
    Ok(Json(Page::of(entries)))
}

/// List the clients that have not connected since a failover
///
/// They are known for a day, even if their sessions have ended.
#[utoipa::path(
    tag = "Monitoring",
    params(("id" = String, Path, description = "The `id` of the failover"), Limit, After),
    responses((status = 200, description = "Ordered by client id", body = Page<MissingClient>))
)]
#[get("/api/v1/management/failovers/{id}/missing-clients")]
pub(super) async fn list_missing_clients(
    recorder: Data<Recorder>,
    request: HttpRequest,
    id: Path<String>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Result<Json<Page<MissingClient>>, ApiError> {
    let (limit, after) = (limit.get()?, after.get()?);
    let events = recorder.context.client().cluster_events();
    let (cluster, id) = (recorder.context.node().cluster())
        .zip(id.parse::<u64>().ok())
        .filter(|(cluster, id)| events.record(cluster).failovers.contains_key(id))
        .ok_or_else(|| ApiError::not_found(&*id))?;
    let candidates = |start: &str| events.missing_clients(cluster, id, start, LIMIT_MAX);
    let after = after.map(|it| it.key(candidates)).transpose()?;
    let clients = events.missing_clients(cluster, id, &after.unwrap_or_default(), limit + 1);
    let next = (clients.len() > limit).then(|| Cursor::after(&clients[limit - 1]));
    let shown = clients.iter().take(limit);
    let items = shown
        .map(|id| MissingClient { id: id.to_string() })
        .collect();
    Ok(page(&request, limit, Listing { items, next }))
}

/// List dropped, expired and dead messages by reason
#[utoipa::path(tag = "Monitoring", responses((status = 200, description = "Each reason with up to 20 examples", body = Page<UndeliveredReason>)))]
#[get("/api/v1/mqtt/undelivered")]
pub(super) async fn list_undelivered(recorder: Data<Recorder>) -> Json<Page<UndeliveredReason>> {
    let (reasons, missing_nodes) = recorder.undelivered().await;
    Json(Page {
        missing_nodes,
        ..Page::of(reasons)
    })
}
