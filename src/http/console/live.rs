//! The routes whose data the nodes produce only on request: a traffic sample, and a node's
//! settings.

#![allow(
    unused_qualifications,
    reason = "utoipa expands `params(..)` to qualified paths"
)]

use actix_web::get;
use actix_web::web::{Data, Json};
use serde::Deserialize;
use troupemq_cluster::Cluster;
use utoipa::IntoParams;

use super::record::Recorder;
use super::record::busiest::Busiest;
use super::record::node::NodeDetails;
use troupemq_admin::rest::model::Role;
use troupemq_admin::rest::{ApiError, Caller, Params};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct NodeDetailsQuery {
    /// The node's name. By default, the node that answers.
    node: Option<String>,
}

/// Sample the busiest topics and clients
///
/// Every node samples its MQTT connections for two seconds, and reuses the result for three.
#[utoipa::path(tag = "Monitoring", responses((status = 200, description = "Up to 20 of each, busiest first", body = Busiest)))]
#[get("/api/v1/mqtt/busiest")]
pub(super) async fn get_busiest(recorder: Data<Recorder>) -> Json<Busiest> {
    Json(recorder.busiest().await)
}

/// Get a node's listeners and settings
#[utoipa::path(
    tag = "Monitoring",
    params(NodeDetailsQuery),
    responses((status = 200, description = "The node", body = NodeDetails), (status = 404, description = "There is no such node."))
)]
#[get("/api/v1/management/node")]
pub(super) async fn get_node(
    recorder: Data<Recorder>,
    caller: Caller,
    query: Params<NodeDetailsQuery>,
) -> Result<Json<NodeDetails>, ApiError> {
    let mut details = match &query.node {
        None => recorder.own_details(),
        Some(name) => {
            let members = recorder
                .context
                .node()
                .cluster()
                .map(Cluster::members)
                .unwrap_or_default();
            let member = members
                .iter()
                .find(|member| member.name == *name)
                .ok_or_else(|| ApiError::not_found(name))?;
            let details = recorder.details(member.id).await;
            details.ok_or_else(|| {
                ApiError::unavailable(format_args!(
                    "Node {name} does not answer, or runs an older release"
                ))
            })?
        }
    };
    // The settings name the API's accounts and the systems behind the connectors.
    if caller.role != Role::Operator {
        details.settings.clear();
    }
    Ok(Json(details))
}
