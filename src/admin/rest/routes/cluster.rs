//! The state of the cluster, and the commands of `troupemq cluster`. Unknown parameters are
//! refused, because a misspelled `node` would select the wrong node.

use actix_web::web::{Bytes, Data, Json};
use actix_web::{HttpRequest, HttpResponse, get, post};
use futures_util::{StreamExt, stream};
use serde::Deserialize;
use utoipa::{IntoParams, IntoResponses};

use super::{Answer, module};
use crate::rest::model::{CommandEvent, CommandResponse, NodeItem, Page, StatusReport};
use crate::rest::{AdminSocket, ApiError, Module, Params};
use crate::service::{Admin, ClusterCommand};

pub(super) fn routes() -> Module {
    module!(
        get_cluster,
        list_nodes,
        drain_node,
        undrain_node,
        rebalance_clients,
        leave_cluster,
        forget_member,
        transfer_leadership,
        accept_loss
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct NodeQuery {
    /// The member that runs the request. The default is the node that receives it.
    node: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ConfirmQuery {
    /// The member that runs the request. The default is the node that receives it.
    node: Option<String>,
    /// Must be `true`, because the command cannot be undone.
    confirm: bool,
}

impl ConfirmQuery {
    fn check(&self) -> Result<(), ApiError> {
        if self.confirm {
            Ok(())
        } else {
            Err(ApiError::invalid_query(
                "confirm",
                "it must be true, because this cannot be undone",
            ))
        }
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct ForgetQuery {
    /// The member that runs the request. The default is the node that receives it.
    node: Option<String>,
    /// The name of the dead member.
    member: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct TransferQuery {
    /// The member that runs the request. The default is the node that receives it.
    node: Option<String>,
    /// The new leader. The default is the most up-to-date voter.
    to: Option<String>,
    /// `meta` or a shard number. The default is all groups that `node` leads.
    group: Option<String>,
}

/// Show members, Raft groups and the quorum margin
#[utoipa::path(
    tag = "Cluster",
    params(NodeQuery),
    responses(
        (status = 200, description = "One node's view.", body = StatusReport),
        (status = 404, description = "There is no such node.")
    )
)]
#[get("/api/v1/cluster")]
async fn get_cluster(admin: Data<Admin>, query: Params<NodeQuery>) -> Answer<StatusReport> {
    admin.status_of(query.node.as_deref()).await.map(Json)
}

/// List the members with their clients and leaderships
#[utoipa::path(tag = "Cluster", responses((status = 200, description = "Ordered by name.", body = Page<NodeItem>)))]
#[get("/api/v1/cluster/nodes")]
async fn list_nodes(admin: Data<Admin>) -> Json<Page<NodeItem>> {
    Json(Page::of(admin.nodes()))
}

/// The responses of every command.
#[derive(IntoResponses)]
#[expect(dead_code, reason = "it only describes the responses")]
enum CommandResponses {
    /// The command has finished.
    #[response(status = 200)]
    Finished(#[to_schema] CommandResponse),
    /// There is no such node.
    #[response(status = 404)]
    NotFound,
    /// The command was refused, or could not finish. It is safe to repeat it.
    #[response(status = 409)]
    Refused,
}

/// On the admin socket, a command for this node is answered with 202 as soon as it reports progress.
/// The body then has one [`CommandEvent`] per line.
async fn run(
    request: &HttpRequest,
    admin: &Admin,
    node: Option<&str>,
    command: ClusterCommand,
) -> Result<HttpResponse, ApiError> {
    if node.is_some() || request.app_data::<AdminSocket>().is_none() {
        return Ok(HttpResponse::Ok().json(admin.command(node, command).await?));
    }
    let mut events = Box::pin(admin.start_command(command));
    match events.next().await {
        Some(CommandEvent::Done(message)) => Ok(HttpResponse::Ok().json(CommandResponse {
            message,
            progress: Vec::new(),
        })),
        Some(CommandEvent::Failed(error)) => Err(ApiError::conflict(error)),
        first => {
            let line = |event| serde_json::to_string(&event).map(|json| Bytes::from(json + "\n"));
            Ok(HttpResponse::Accepted()
                .content_type("application/x-ndjson")
                .streaming(stream::iter(first).chain(events).map(line)))
        }
    }
}

/// Move clients and leadership off a node
///
/// The drain continues if the caller stops waiting.
#[utoipa::path(tag = "Cluster", params(NodeQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/drain")]
async fn drain_node(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<NodeQuery>,
) -> Result<HttpResponse, ApiError> {
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::Drain,
    )
    .await
}

/// End a drain
#[utoipa::path(tag = "Cluster", params(NodeQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/undrain")]
async fn undrain_node(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<NodeQuery>,
) -> Result<HttpResponse, ApiError> {
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::Undrain,
    )
    .await
}

/// Disconnect excess clients from nodes that have more than their share
#[utoipa::path(tag = "Cluster", params(NodeQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/rebalance")]
async fn rebalance_clients(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<NodeQuery>,
) -> Result<HttpResponse, ApiError> {
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::Rebalance,
    )
    .await
}

/// Remove a node from the cluster permanently and stop it
#[utoipa::path(tag = "Cluster", params(ConfirmQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/leave")]
async fn leave_cluster(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<ConfirmQuery>,
) -> Result<HttpResponse, ApiError> {
    query.check()?;
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::Leave,
    )
    .await
}

/// Remove a dead member
#[utoipa::path(tag = "Cluster", params(ForgetQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/forget")]
async fn forget_member(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<ForgetQuery>,
) -> Result<HttpResponse, ApiError> {
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::Forget {
            member: query.member.clone(),
        },
    )
    .await
}

/// Transfer Raft leadership
#[utoipa::path(tag = "Cluster", params(TransferQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/transfer-leadership")]
async fn transfer_leadership(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<TransferQuery>,
) -> Result<HttpResponse, ApiError> {
    let TransferQuery { to, group, .. } = &query.0;
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::TransferLeadership {
            to: to.clone(),
            group: group.clone(),
        },
    )
    .await
}

/// Let a node that lost its data vote
///
/// Acknowledged data that no remaining disk holds is lost.
#[utoipa::path(tag = "Cluster", params(ConfirmQuery), responses(CommandResponses))]
#[post("/api/v1/cluster/accept-loss")]
async fn accept_loss(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<ConfirmQuery>,
) -> Result<HttpResponse, ApiError> {
    query.check()?;
    run(
        &request,
        &admin,
        query.node.as_deref(),
        ClusterCommand::AcceptLoss,
    )
    .await
}
