//! Clients, their connections and their subscriptions. The routes below `mqtt/clients` are
//! HiveMQ's.

use actix_web::web::{Data, Json, Path};
use actix_web::{HttpRequest, HttpResponse, delete, get, post};
use serde::Deserialize;
use troupemq_server::actor::auth::authorizer::Selector;
use utoipa::IntoParams;

use super::paging::{After, LIMIT_MAX, Limit, links, page, within};
use super::{Answer, deletion_response, module, no_content};
use crate::rest::model::{
    AddedSubscription, CheckRequest, CheckResponse, ClientItem, ClientResponse, ClientSubscription,
    ConnectionResponse, ConnectionState, Diagnosis, FindingKind, FindingList, Links, ListTotals,
    NewSubscription, Page, Reauthorized, Subscription,
};
use crate::rest::{ApiError, Body, Caller, Module, Params};
use crate::service::{
    Admin, ClientSearch, FindingOrder, FindingPage, FindingSearch, Listing, parse_network,
};

const LIMIT_MIN: usize = 50;
const LIMIT_DEFAULT: usize = 500;

pub(super) fn routes() -> Module {
    module!(
        list_clients,
        get_client,
        delete_client,
        get_connection,
        disconnect_client,
        list_subscriptions,
        add_subscription,
        remove_subscription,
        search_subscriptions,
        get_totals,
        list_findings,
        diagnose_client,
        check_permission,
        clear_authorization_cache
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct ClientQuery {
    /// The most clients to return. The default is 500.
    #[param(minimum = 50, maximum = 2500)]
    limit: Option<usize>,
    /// A part of the client id, in any case.
    client_id: Option<String>,
    /// Another spelling of `clientId`, which takes precedence.
    clientid: Option<String>,
    /// A part of the user name.
    username: Option<String>,
    /// An IP address, or a network such as `192.0.2.0/24`.
    address: Option<String>,
    /// A topic that one of the client's subscriptions matches, or a filter that covers one of them.
    topic: Option<String>,
    connected: Option<bool>,
    /// The name of the node that has the connection.
    node: Option<String>,
    /// The prefix of a tenant, such as `acme/`. The final `/` is optional.
    mount_point: Option<String>,
    /// Whether the items have more than the id.
    details: Option<bool>,
    /// Whether the items have the kinds of their findings. That asks all nodes, and can take a second.
    findings: Option<bool>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct FindingQuery {
    #[param(inline)]
    kind: Option<FindingKind>,
    /// A part of the client id, in any case.
    client_id: Option<String>,
    /// Leaves out the findings that have not occurred for this long.
    #[param(format = Int64, maximum = 4294967295u32)]
    within_seconds: Option<u32>,
    #[param(inline)]
    sort: Option<FindingOrder>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct WillQuery {
    /// Discards the client's will instead of publishing it.
    prevent_will_message: Option<bool>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct SubscriptionQuery {
    /// A topic or a filter. It selects the subscriptions that match at least one of its topics.
    /// `$share/<name>/#` selects the members of shared subscriptions.
    filter: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct FilterQuery {
    /// The filter as the client's list of subscriptions shows it.
    topic_filter: String,
}

/// A client must meet all conditions. A misspelled one is refused, because it would select every client.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct CacheQuery {
    /// The whole user name.
    username: Option<String>,
    /// The `id` of one client, or the id that clients of any tenant connect with.
    client_id: Option<String>,
    /// Another spelling of `clientId`, which takes precedence.
    clientid: Option<String>,
    /// The prefix of a tenant, such as `acme/`.
    mount_point: Option<String>,
}

/// List and search clients
///
/// The list includes offline sessions, and is ordered by client id. A page may be short or empty;
/// only the last page has no `_links`.
#[utoipa::path(
    tag = "Clients",
    params(ClientQuery, After),
    responses((status = 200, description = "A page.", body = Page<ClientItem>))
)]
#[get("/api/v1/mqtt/clients")]
async fn list_clients(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<ClientQuery>,
    after: Params<After>,
) -> Answer<Page<ClientItem>> {
    let ClientQuery {
        limit,
        client_id,
        clientid,
        username,
        address,
        topic,
        connected,
        node,
        mount_point,
        details,
        findings,
    } = query.0;
    let limit = within(
        "limit",
        limit.unwrap_or(LIMIT_DEFAULT),
        LIMIT_MIN..=LIMIT_MAX,
    )?;
    // A form sends its empty fields too.
    let [client_id, username, address, topic, node, mount_point] = [
        client_id.or(clientid),
        username,
        address,
        topic,
        node,
        mount_point,
    ]
    .map(|text| text.filter(|text| !text.is_empty()));
    let address = address
        .as_deref()
        .map(parse_network)
        .transpose()
        .map_err(|why| ApiError::invalid_query("address", why))?;
    if let Some(topic) = &topic {
        super::retained::check_filter("topic", topic)?;
    }
    let search = ClientSearch {
        client_id,
        username,
        address,
        topic,
        connected,
        node,
        mount_point,
    };
    let Listing { mut items, next } = admin
        .clients(
            &search,
            after.get()?.as_ref(),
            limit,
            details.unwrap_or(false),
        )
        .await?;
    if findings == Some(true) {
        admin.mark_findings(&mut items).await;
    }
    Ok(page(&request, limit, Listing { items, next }))
}

/// Count the sessions, subscriptions, retained messages and users
#[utoipa::path(tag = "Clients", responses((status = 200, description = "The numbers.", body = ListTotals)))]
#[get("/api/v1/mqtt/totals")]
async fn get_totals(admin: Data<Admin>) -> Answer<ListTotals> {
    admin.list_totals().await.map(Json)
}

/// List the clients that have findings
///
/// It includes ids that were refused, and answers without a majority.
#[utoipa::path(tag = "Clients", params(FindingQuery, Limit, After), responses((status = 200, description = "The clients.", body = FindingList)))]
#[get("/api/v1/mqtt/findings")]
async fn list_findings(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<FindingQuery>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<FindingList> {
    let FindingQuery {
        kind,
        client_id,
        within_seconds,
        sort,
    } = query.0;
    let search = FindingSearch {
        client_id: client_id.unwrap_or_default(),
        within_s: within_seconds,
        is_for_overview: false,
    };
    let limit = limit.get()?;
    let after = after.get()?.map(|cursor| cursor.key(|_| Vec::new()));
    let page = FindingPage {
        kind,
        order: sort.unwrap_or_default(),
        after: after.transpose()?.map(String::from),
        limit,
    };
    let (list, next) = admin.finding_list(search, page).await;
    Ok(Json(FindingList {
        links: links(&request, limit, next),
        ..list
    }))
}

/// Show a client
#[utoipa::path(tag = "Clients", responses((status = 200, description = "The client, without its password.", body = ClientResponse)))]
#[get("/api/v1/mqtt/clients/{clientId}")]
async fn get_client(admin: Data<Admin>, id: Path<String>) -> Answer<ClientResponse> {
    let client = admin.client(&id).await?;
    Ok(Json(ClientResponse { client }))
}

/// Delete a client's session
///
/// A connected client is disconnected with 0x98.
#[utoipa::path(
    tag = "Clients",
    params(WillQuery),
    responses((status = 204, description = "The session has ended.",
        headers(
            ("TroupeMQ-Removed" = String, description = "The number of stored messages that it held."),
            ("TroupeMQ-Removed-In-Memory" = String, description = "An estimate of those in its connection's memory, if it had any.")
        )))
)]
#[delete("/api/v1/mqtt/clients/{clientId}")]
async fn delete_client(
    admin: Data<Admin>,
    id: Path<String>,
    query: Params<WillQuery>,
) -> Result<HttpResponse, ApiError> {
    admin
        .delete_client(&id, query.prevent_will_message != Some(true))
        .await
        .map(deletion_response)
}

/// Show whether a client is connected
#[utoipa::path(tag = "Clients", responses((status = 200, description = "The state.", body = ConnectionResponse)))]
#[get("/api/v1/mqtt/clients/{clientId}/connection")]
async fn get_connection(admin: Data<Admin>, id: Path<String>) -> Answer<ConnectionResponse> {
    Ok(Json(ConnectionResponse {
        connection: ConnectionState {
            connected: admin.is_connected(&id).await?,
        },
    }))
}

/// Disconnect a client
///
/// The client gets 0x98, and keeps its session. Nothing happens if it is offline.
#[utoipa::path(tag = "Clients", params(WillQuery), responses((status = 204, description = "The client is not connected.")))]
#[delete("/api/v1/mqtt/clients/{clientId}/connection")]
async fn disconnect_client(
    admin: Data<Admin>,
    id: Path<String>,
    query: Params<WillQuery>,
) -> Result<HttpResponse, ApiError> {
    admin
        .disconnect(&id, query.prevent_will_message != Some(true))
        .await
        .map(|()| no_content())
}

/// List a client's subscriptions
///
/// A page has up to 10,000.
#[utoipa::path(tag = "Clients", params(After), responses((status = 200, description = "A page.", body = Page<Subscription>)))]
#[get("/api/v1/mqtt/clients/{clientId}/subscriptions")]
async fn list_subscriptions(
    request: HttpRequest,
    admin: Data<Admin>,
    id: Path<String>,
    after: Params<After>,
) -> Answer<Page<Subscription>> {
    let Listing { items, next } = admin.subscriptions(&id, after.get()?.as_ref()).await?;
    let links = next.map(|cursor| Links {
        next: format!("{}?cursor={cursor}", request.path()),
    });
    Ok(Json(Page {
        links,
        ..Page::of(items)
    }))
}

/// Subscribe a client
///
/// It needs the permission. The filter includes the client's mount point, if it has one.
/// A subscription to the same filter is replaced. No retained messages are sent.
#[utoipa::path(
    tag = "Clients",
    request_body = NewSubscription,
    responses(
        (status = 201, description = "The subscription holds on all serving nodes.", body = AddedSubscription),
        (status = 409, description = "The client lacks the permission, or uses KubeMQ's topic grammar.")
    )
)]
#[post("/api/v1/mqtt/clients/{clientId}/subscriptions")]
async fn add_subscription(
    admin: Data<Admin>,
    caller: Caller,
    id: Path<String>,
    new: Body<NewSubscription>,
) -> Result<HttpResponse, ApiError> {
    caller.note(new.topic_filter.clone());
    let added: AddedSubscription = admin.add_subscription(&id, &new).await?;
    Ok(HttpResponse::Created().json(added))
}

/// Unsubscribe a client
///
/// The messages that are already queued stay.
#[utoipa::path(
    tag = "Clients",
    params(FilterQuery),
    responses(
        (status = 204, description = "The subscription is removed."),
        (status = 409, description = "The client uses KubeMQ's topic grammar.")
    )
)]
#[delete("/api/v1/mqtt/clients/{clientId}/subscriptions")]
async fn remove_subscription(
    admin: Data<Admin>,
    id: Path<String>,
    query: Params<FilterQuery>,
) -> Result<HttpResponse, ApiError> {
    admin
        .remove_subscription(&id, &query.topic_filter)
        .await
        .map(|()| no_content())
}

/// Show why a client gets no messages
///
/// It answers also for an id that has no session, and without a majority. A node forgets its findings when it stops.
#[utoipa::path(tag = "Clients", responses((status = 200, description = "Findings, counters and permissions.", body = Diagnosis)))]
#[get("/api/v1/mqtt/clients/{clientId}/diagnosis")]
async fn diagnose_client(admin: Data<Admin>, id: Path<String>) -> Json<Diagnosis> {
    Json(admin.diagnosis(&id).await)
}

/// Check whether a client may use a topic
///
/// It changes nothing, so a viewer may call it. An authorization service is asked anew, whatever is cached.
#[utoipa::path(tag = "Clients", request_body = CheckRequest, responses((status = 200, description = "The result.", body = CheckResponse)))]
#[post("/api/v1/access/check")]
async fn check_permission(
    admin: Data<Admin>,
    request: Body<CheckRequest>,
) -> Answer<CheckResponse> {
    admin.check_permission(&request).await.map(Json)
}

/// Check the logins and subscriptions of clients again
///
/// All nodes discard their cached answers, and ask the HTTP service or the database about the selected clients again. They close a
/// connection whose login is refused or has changed, and remove denied subscriptions. Without a parameter, every client is selected.
/// The subscriptions of an offline session are checked when it resumes.
#[utoipa::path(
    tag = "Clients",
    params(CacheQuery),
    responses(
        (status = 200, description = "It is done on all serving nodes.", body = Reauthorized),
        (status = 409, description = "No HTTP service or database decides about clients."),
        (status = 503, description = "A node or the service did not answer. Repeat the request.")
    )
)]
#[delete("/api/v1/access/cache")]
async fn clear_authorization_cache(
    admin: Data<Admin>,
    query: Params<CacheQuery>,
) -> Answer<Reauthorized> {
    let CacheQuery {
        username,
        client_id,
        clientid,
        mount_point,
    } = query.0;
    let client_id = client_id.or(clientid);
    for (name, value) in [
        ("username", &username),
        ("clientId", &client_id),
        ("mountPoint", &mount_point),
    ] {
        if value.as_deref() == Some("") {
            return Err(ApiError::invalid_query(
                name,
                "it is empty; leave it out to select every client",
            ));
        }
    }
    admin
        .reauthorize(Selector {
            user_name: username,
            client_id,
            mount_point,
        })
        .await
        .map(Json)
}

/// List and search the subscriptions of all clients
///
/// The list is ordered by client id. A page may be short or empty; only the last page has no `_links`.
/// If a client changes its subscriptions between two pages, some of them may be skipped or repeated.
#[utoipa::path(
    tag = "Clients",
    params(SubscriptionQuery, Limit, After),
    responses((status = 200, description = "A page.", body = Page<ClientSubscription>))
)]
#[get("/api/v1/mqtt/subscriptions")]
async fn search_subscriptions(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Params<SubscriptionQuery>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<ClientSubscription>> {
    let filter = query.filter.as_deref().filter(|filter| !filter.is_empty());
    let limit = limit.get()?;
    if let Some(filter) = filter {
        super::retained::check_filter("filter", filter)?;
    }
    Ok(page(
        &request,
        limit,
        admin
            .all_subscriptions(filter, after.get()?.as_ref(), limit)
            .await?,
    ))
}
