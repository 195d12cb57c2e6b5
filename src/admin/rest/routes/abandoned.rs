//! Sessions that have been offline for a long time.

use actix_web::web::{Data, Json};
use actix_web::{HttpRequest, delete, get};
use serde::Deserialize;
use utoipa::IntoParams;

use super::paging::{After, Counted, Limit, links};
use super::{Answer, module};
use crate::rest::model::AbandonedSessions;
use crate::rest::{ApiError, Caller, Module, Params};
use crate::service::{AbandonedSearch, Admin};

const PATTERN_CHARS_MAX: usize = 256;
const PARAMETERS: [&str; 6] = [
    "offlineSeconds",
    "clientId",
    "subscription",
    "upTo",
    "dryRun",
    "limit",
];

pub(super) fn routes() -> Module {
    module!(list_abandoned_sessions, delete_abandoned_sessions)
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct AbandonedQuery {
    /// Selects the sessions that have been offline for at least this long.
    #[param(format = Int64, maximum = 4294967295u32)]
    offline_seconds: u32,
    /// A pattern for the whole client id, in which `*` is any text and `?` is one character. The default is `*`.
    #[param(min_length = 1, max_length = 256)]
    client_id: Option<String>,
    /// Selects the sessions that have a subscription with exactly this filter.
    #[param(min_length = 1)]
    subscription: Option<String>,
}

impl AbandonedQuery {
    fn search(&self, limit: &Limit) -> Result<AbandonedSearch<'_>, ApiError> {
        let pattern = self.client_id.as_deref().unwrap_or("*");
        if !(1..=PATTERN_CHARS_MAX).contains(&pattern.chars().count()) {
            let why = format!(
                "it must have 1 to {PATTERN_CHARS_MAX} characters; leave it out to select all ids"
            );
            return Err(ApiError::invalid_query("clientId", why));
        }
        Ok(AbandonedSearch {
            offline_s: self.offline_seconds,
            pattern,
            subscription: self.subscription.as_deref(),
            up_to: None,
            after: None,
            listed_max: limit.get()?,
        })
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct DryRun {
    /// Only lists the sessions.
    dry_run: Option<bool>,
}

/// List abandoned sessions
#[utoipa::path(
    tag = "Clients",
    params(AbandonedQuery, Limit, After),
    responses((status = 200, description = "The sessions that DELETE would remove.", body = AbandonedSessions))
)]
#[get("/api/v1/mqtt/abandoned-sessions")]
async fn list_abandoned_sessions(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<AbandonedQuery>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<AbandonedSessions> {
    let after = after.get()?;
    let search = AbandonedSearch {
        after: after.as_ref(),
        ..query.search(&limit)?
    };
    let (sessions, next) = admin.abandoned_sessions(search, true).await?;
    Ok(Json(AbandonedSessions {
        links: links(&request, search.listed_max, next),
        ..sessions
    }))
}

/// Delete abandoned sessions
///
/// It deletes all sessions that match, with their queues; `limit` shortens only the response. A session whose client
/// connects meanwhile is kept. An unknown parameter is refused. After an error, some sessions may be deleted already.
#[utoipa::path(
    tag = "Clients",
    params(AbandonedQuery, Counted, DryRun, Limit),
    responses((status = 200, description = "The deleted sessions.", body = AbandonedSessions))
)]
#[delete("/api/v1/mqtt/abandoned-sessions")]
async fn delete_abandoned_sessions(
    request: HttpRequest,
    admin: Data<Admin>,
    caller: Caller,
    query: Params<AbandonedQuery>,
    counted: Params<Counted>,
    mode: Params<DryRun>,
    limit: Params<Limit>,
) -> Answer<AbandonedSessions> {
    // A misspelled `dryRun` or `clientId` must not delete more than was meant.
    let mut parameters = url::form_urlencoded::parse(request.query_string().as_bytes());
    if let Some((name, _)) = parameters.find(|(name, _)| !PARAMETERS.contains(&name.as_ref())) {
        return Err(ApiError::invalid_query(
            &name,
            format_args!("allowed are {}", PARAMETERS.join(", ")),
        ));
    }
    let search = AbandonedSearch {
        up_to: counted.up_to,
        ..query.search(&limit)?
    };
    let (sessions, _) = admin
        .abandoned_sessions(search, mode.dry_run == Some(true))
        .await?;
    caller.note(match sessions.total {
        _ if sessions.dry_run => "dry run".to_owned(),
        1 => "deleted 1 session".to_owned(),
        total => format!("deleted {total} sessions"),
    });
    Ok(Json(sessions))
}
