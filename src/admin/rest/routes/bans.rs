//! Bans.

use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, delete, get, post};
use serde::Deserialize;
use utoipa::IntoParams;

use super::paging::{After, Limit, page};
use super::{Answer, module, no_content, with_tag};
use crate::rest::model::{Ban, BanRequest, BanResponse, BanStatus, Page, Precondition};
use crate::rest::{ApiError, Body, Caller, Module, Params};
use crate::service::{Admin, BanTarget};

pub(super) fn routes() -> Module {
    module!(list_bans, get_ban, add_ban, remove_ban)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct TargetQuery {
    /// Give either this or `address`.
    client_id: Option<String>,
    address: Option<String>,
}

impl TargetQuery {
    fn target(self) -> Result<BanTarget, ApiError> {
        let name = if self.address.is_some() {
            "address"
        } else {
            "clientId"
        };
        BanTarget::new(self.client_id, self.address.as_deref())
            .map_err(|why| ApiError::invalid_query(name, why))
    }
}

/// List bans
#[utoipa::path(tag = "Bans", params(Limit, After), responses((status = 200, description = "A page.", body = Page<Ban>)))]
#[get("/api/v1/mqtt/bans")]
async fn list_bans(
    request: HttpRequest,
    admin: Data<Admin>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<Ban>> {
    let limit = limit.get()?;
    Ok(page(
        &request,
        limit,
        admin.bans(after.get()?.as_ref(), limit).await?,
    ))
}

/// Show the ban of one target, and the connections that a ban would close
#[utoipa::path(
    tag = "Bans",
    params(TargetQuery),
    responses((status = 200, description = "The target's state.", body = BanStatus,
        headers(("ETag" = String, description = "For an operator, if there is a ban."))))
)]
#[get("/api/v1/mqtt/ban")]
async fn get_ban(
    admin: Data<Admin>,
    caller: Caller,
    query: Params<TargetQuery>,
) -> Result<HttpResponse, ApiError> {
    let (status, tag) = admin.ban_status(query.0.target()?).await?;
    Ok(with_tag(&caller, &status, tag))
}

/// Ban a client id, an address or a network
///
/// Connected clients are disconnected with 0x98, and all nodes refuse them with 0x8A. The ban
/// replaces an earlier one of the same target. A condition refers to that one.
#[utoipa::path(
    tag = "Bans",
    params(Precondition),
    request_body = BanRequest,
    responses(
        (status = 201, description = "The ban is in effect.", body = BanResponse),
        (status = 409, description = "There are too many bans.")
    )
)]
#[post("/api/v1/mqtt/bans")]
async fn add_ban(
    admin: Data<Admin>,
    caller: Caller,
    condition: Precondition,
    ban: Body<BanRequest>,
) -> Result<HttpResponse, ApiError> {
    caller.note(serde_json::to_string(&ban.0).unwrap_or_default());
    Ok(HttpResponse::Created().json(admin.ban(ban.0, &caller.name, &condition).await?))
}

/// Remove a ban
#[utoipa::path(
    tag = "Bans",
    params(TargetQuery, Precondition),
    responses((status = 204, description = "The ban is removed."), (status = 404, description = "There is no such ban."))
)]
#[delete("/api/v1/mqtt/bans")]
async fn remove_ban(
    admin: Data<Admin>,
    condition: Precondition,
    query: Params<TargetQuery>,
) -> Result<HttpResponse, ApiError> {
    let target = query.0.target()?;
    admin.unban(target, &condition).await.map(|()| no_content())
}
