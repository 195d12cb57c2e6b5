//! Built-in users, roles and revoked certificates.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Json, Path, Payload};
use actix_web::{HttpRequest, HttpResponse, ResponseError, delete, get, post, put};
use aws_lc_rs::hmac;
use serde::Deserialize;
use troupemq_config::rbac::PasswordType;
use utoipa::IntoParams;

use super::paging::{After, Limit, page};
use super::{Answer, module, no_content, with_tag};
use crate::rest::extract::read_body;
use crate::rest::model::{
    Import, Page, Precondition, RevokedCertificate, RoleRequest, RoleUsage, Tagged, User,
    UserRequest, UserRole,
};
use crate::rest::{ApiError, Body, Caller, Module, Params};
use crate::service::Admin;
use crate::service::users::{FILE_BYTES_MAX, ImportOptions};

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// A header, because proxies log the query.
const SEED_HEADER: &str = "troupemq-password-seed";
const SEED_LEN_MIN: usize = 32;

pub(super) fn routes() -> Module {
    module!(
        list_users,
        get_user,
        put_user,
        delete_user,
        list_roles,
        get_role,
        get_role_usage,
        put_role,
        delete_role,
        list_revoked_certificates,
        revoke_certificate,
        accept_certificate,
        import_users,
        get_import,
    )
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct Search {
    /// A part of the name.
    search: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(rename_all = "camelCase")]
struct Revocation {
    /// The SHA-256 of the certificate without its signature (`tbsCertificate`). It is then refused with any signature.
    content_sha256: Option<String>,
    /// For other operators, at most 200 characters.
    note: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
struct ImportQuery {
    /// The role of the new users for which the file names none.
    role: Option<String>,
    /// `HASHED` or `PLAIN`: what `<password>` of a `credentials.xml` holds. Without it, that is detected.
    password_type: Option<String>,
    /// Generates a password for each new user for which the file has none.
    generate_passwords: Option<bool>,
    /// With `generatePasswords`: for every user in the file, even if it has a password.
    replace_passwords: Option<bool>,
    /// With `generatePasswords`: derives no SCRAM keys for them. The import is much faster, but these users cannot log in with SCRAM.
    no_scram: Option<bool>,
    /// Checks the file and generates the passwords, but imports nothing.
    dry_run: Option<bool>,
}

type ListQuery = (Params<Search>, Params<Limit>, Params<After>);

/// List and search users
///
/// A page of a search may be short or empty; only the last page has no `_links`.
#[utoipa::path(tag = "Users", params(Search, Limit, After), responses((status = 200, description = "Ordered by name.", body = Page<User>)))]
#[get("/api/v1/access/users")]
async fn list_users(
    request: HttpRequest,
    admin: Data<Admin>,
    query: ListQuery,
) -> Answer<Page<User>> {
    let search = query.0.search.as_deref().unwrap_or_default();
    let limit = query.1.get()?;
    let after = query.2.get()?;
    Ok(page(
        &request,
        limit,
        admin.users(search, after.as_ref(), limit).await?,
    ))
}

/// Show a user
#[utoipa::path(
    tag = "Users",
    responses((status = 200, description = "The user, without its password or hash.", body = User,
        headers(("ETag" = String, description = "For an operator."))))
)]
#[get("/api/v1/access/users/{name}")]
async fn get_user(
    admin: Data<Admin>,
    caller: Caller,
    name: Path<String>,
) -> Result<HttpResponse, ApiError> {
    let Tagged(user, tag) = admin.user(&name).await?;
    Ok(with_tag(&caller, &user, Some(tag)))
}

/// Add or change a user
///
/// Its connections are closed if it is disabled, gets another password or other attributes, or may no longer use their client ids.
#[utoipa::path(
    tag = "Users",
    params(Precondition),
    request_body = UserRequest,
    responses((status = 200, description = "The change holds on all serving nodes.", body = User,
        headers(("ETag" = String, description = "For an operator."))))
)]
#[put("/api/v1/access/users/{name}")]
async fn put_user(
    admin: Data<Admin>,
    caller: Caller,
    name: Path<String>,
    condition: Precondition,
    user: Body<UserRequest>,
) -> Result<HttpResponse, ApiError> {
    let sets_password =
        user.password.is_some() || user.password_hash.is_some() || user.generate_password;
    let mut note = serde_json::json!({ "setsPassword": sets_password, "enabled": user.enabled, "roles": user.roles, "clientIds": user.client_ids });
    if let Some(attributes) = &user.attributes {
        note["attributes"] = serde_json::json!(attributes);
    }
    caller.note(note.to_string());
    let (Tagged(user, tag), changes) = admin.put_user(&name, user.0, &condition).await?;
    if !changes.is_empty() {
        note["changes"] = changes.into();
        caller.note(note.to_string());
    }
    Ok(with_tag(&caller, &user, Some(tag)))
}

/// Delete a user
///
/// Its connections are closed. Their sessions stay.
#[utoipa::path(tag = "Users", params(Precondition), responses((status = 204, description = "The user is deleted on all serving nodes.")))]
#[delete("/api/v1/access/users/{name}")]
async fn delete_user(
    admin: Data<Admin>,
    name: Path<String>,
    condition: Precondition,
) -> Result<HttpResponse, ApiError> {
    admin
        .delete_user(&name, &condition)
        .await
        .map(|()| no_content())
}

/// List roles
#[utoipa::path(tag = "Users", params(Search, Limit, After), responses((status = 200, description = "Ordered by id.", body = Page<UserRole>)))]
#[get("/api/v1/access/roles")]
async fn list_roles(
    request: HttpRequest,
    admin: Data<Admin>,
    query: ListQuery,
) -> Answer<Page<UserRole>> {
    let search = query.0.search.as_deref().unwrap_or_default();
    let limit = query.1.get()?;
    let after = query.2.get()?;
    Ok(page(
        &request,
        limit,
        admin.roles(search, after.as_ref(), limit).await?,
    ))
}

/// Show a role
#[utoipa::path(
    tag = "Users",
    responses((status = 200, description = "The role.", body = UserRole, headers(("ETag" = String, description = "For an operator."))))
)]
#[get("/api/v1/access/roles/{id}")]
async fn get_role(
    admin: Data<Admin>,
    caller: Caller,
    id: Path<String>,
) -> Result<HttpResponse, ApiError> {
    let Tagged(role, tag) = admin.role(&id).await?;
    Ok(with_tag(&caller, &role, Some(tag)))
}

/// Count the users of a role
#[utoipa::path(tag = "Users", responses((status = 200, description = "The number.", body = RoleUsage)))]
#[get("/api/v1/access/roles/{id}/usage")]
async fn get_role_usage(admin: Data<Admin>, id: Path<String>) -> Answer<RoleUsage> {
    let users = admin.users_with_role(&id).await?;
    Ok(Json(RoleUsage { users }))
}

/// Add or replace a role
///
/// Subscriptions that it no longer allows are removed.
#[utoipa::path(
    tag = "Users",
    params(Precondition),
    request_body = RoleRequest,
    responses((status = 200, description = "The change holds on all serving nodes.", body = UserRole,
        headers(("ETag" = String, description = "For an operator."))))
)]
#[put("/api/v1/access/roles/{id}")]
async fn put_role(
    admin: Data<Admin>,
    caller: Caller,
    id: Path<String>,
    condition: Precondition,
    role: Body<RoleRequest>,
) -> Result<HttpResponse, ApiError> {
    let permissions = role
        .permissions
        .iter()
        .map(|it| format!("{} {}", it.activity.as_deref().unwrap_or("ALL"), it.topic));
    caller.note(permissions.collect::<Vec<_>>().join(", "));
    let Tagged(role, tag) = admin.put_role(&id, &role, &condition).await?;
    Ok(with_tag(&caller, &role, Some(tag)))
}

/// Delete a role
///
/// Its users lose its permissions. They get those of a new role with the same id.
#[utoipa::path(tag = "Users", params(Precondition), responses((status = 204, description = "The role is deleted on all serving nodes.")))]
#[delete("/api/v1/access/roles/{id}")]
async fn delete_role(
    admin: Data<Admin>,
    id: Path<String>,
    condition: Precondition,
) -> Result<HttpResponse, ApiError> {
    admin
        .delete_role(&id, &condition)
        .await
        .map(|()| no_content())
}

/// List revoked certificates
#[utoipa::path(tag = "Users", params(Limit, After), responses((status = 200, description = "A page.", body = Page<RevokedCertificate>)))]
#[get("/api/v1/access/revoked-certificates")]
async fn list_revoked_certificates(
    request: HttpRequest,
    admin: Data<Admin>,
    limit: Params<Limit>,
    after: Params<After>,
) -> Answer<Page<RevokedCertificate>> {
    let limit = limit.get()?;
    Ok(page(
        &request,
        limit,
        admin
            .revoked_certificates(after.get()?.as_ref(), limit)
            .await?,
    ))
}

/// Revoke a client certificate
///
/// The connections that presented it are closed, and new ones are refused.
#[utoipa::path(
    tag = "Users",
    params(Revocation),
    responses((status = 200, description = "It is revoked on all serving nodes.", body = RevokedCertificate))
)]
#[put("/api/v1/access/revoked-certificates/{sha256}")]
async fn revoke_certificate(
    admin: Data<Admin>,
    caller: Caller,
    sha256: Path<String>,
    query: Params<Revocation>,
) -> Answer<RevokedCertificate> {
    let Revocation {
        content_sha256,
        note,
    } = query.0;
    admin
        .revoke_certificate(&sha256, content_sha256.as_deref(), note, &caller.name)
        .await
        .map(Json)
}

/// Remove a revocation
#[utoipa::path(tag = "Users", responses((status = 204, description = "The certificate is accepted again.")))]
#[delete("/api/v1/access/revoked-certificates/{sha256}")]
async fn accept_certificate(
    admin: Data<Admin>,
    sha256: Path<String>,
) -> Result<HttpResponse, ApiError> {
    admin
        .accept_certificate(&sha256)
        .await
        .map(|()| no_content())
}

/// Import users
///
/// The body is a file of up to 64 MiB: CSV with a header, EMQX's JSON, `credentials.xml` of File RBAC, or a Mosquitto password
/// file. All of it takes effect, or nothing. The response follows at the end, which takes minutes if many
/// passwords must be hashed. The import continues if the caller leaves.
///
/// To save generated passwords before they take effect, send the request with `dryRun` and then without it. Give both the same header
/// `TroupeMQ-Password-Seed`, with at least 32 random characters. The passwords are derived from it, so keep it secret and use it for one import.
/// Without a seed, only the response has the passwords. If it is lost, import the new users again with `replacePasswords`.
#[utoipa::path(
    tag = "Users",
    params(ImportQuery),
    request_body(content = String, content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "The users exist on all serving nodes.", body = Import),
        (status = 400, description = "The file has mistakes, which are named by line.")
    )
)]
#[post("/api/v1/access/import")]
async fn import_users(
    request: HttpRequest,
    admin: Data<Admin>,
    caller: Caller,
    query: Params<ImportQuery>,
    body: Payload,
) -> Answer<Import> {
    let password_type = match query
        .password_type
        .as_deref()
        .map(str::to_ascii_uppercase)
        .as_deref()
    {
        None | Some("") => None,
        Some("HASHED") => Some(PasswordType::Hashed),
        Some("PLAIN") => Some(PasswordType::Plain),
        Some(_) => {
            return Err(ApiError::invalid_query(
                "passwordType",
                "allowed are HASHED and PLAIN",
            ));
        }
    };
    let generates_passwords = query.generate_passwords == Some(true);
    let replaces_passwords = query.replace_passwords == Some(true);
    let omits_scram = query.no_scram == Some(true);
    for (name, is_set) in [
        ("replacePasswords", replaces_passwords),
        ("noScram", omits_scram),
    ] {
        if is_set && !generates_passwords {
            return Err(ApiError::invalid_query(
                name,
                "it needs generatePasswords=true",
            ));
        }
    }
    let seed = request.headers().get(SEED_HEADER);
    if seed.is_some_and(|seed| seed.len() < SEED_LEN_MIN) {
        return Err(ApiError::invalid(format_args!(
            "The header {SEED_HEADER} needs at least {SEED_LEN_MIN} random characters"
        )));
    }
    let is_dry_run = query.dry_run == Some(true);
    let options = ImportOptions {
        role: query.0.role.filter(|role| !role.is_empty()),
        password_type,
        generates_passwords,
        replaces_passwords,
        omits_scram,
        password_seed: seed.map(|seed| hmac::Key::new(hmac::HMAC_SHA256, seed.as_bytes())),
        is_dry_run,
        users_max: None,
    };
    let bytes_max = admin.import_file_bytes_max().min(FILE_BYTES_MAX);
    let file = match read_body(&request, body.into_inner(), bytes_max, UPLOAD_TIMEOUT).await {
        Err(error)
            if bytes_max < FILE_BYTES_MAX
                && error.status_code() == StatusCode::PAYLOAD_TOO_LARGE =>
        {
            return Err(ApiError::too_large(format_args!(
                "The node has free memory for a file of {bytes_max} bytes; split the file, or give the nodes more memory"
            )));
        }
        read => read?,
    };
    let import = admin.into_inner().import_users(file, options).await?;
    let action = if is_dry_run { "checked" } else { "imported" };
    caller.note(format!(
        "{action} {} users and {} roles",
        import.users, import.roles
    ));
    Ok(Json(import))
}

/// Show the progress of an import
#[utoipa::path(
    tag = "Users",
    responses(
        (status = 200, description = "The import that runs on any node, or else the last one.", body = Import),
        (status = 404, description = "No node that answers has run an import since it started.")
    )
)]
#[get("/api/v1/access/import")]
async fn get_import(admin: Data<Admin>) -> Answer<Import> {
    admin.last_import().await.map(Json)
}
