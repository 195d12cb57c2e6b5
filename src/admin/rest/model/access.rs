//! Logins and the audit log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Timestamp;

/// A viewer may read. An operator may also make changes and download files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Viewer,
    Operator,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct LoginRequest {
    pub username: String,
    pub password: String,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoginResponse {
    /// A bearer token for all nodes. Browsers get it as a cookie too.
    pub token: String,
    pub expires_at: Timestamp,
    pub session: LoginSession,
}

/// The caller's identity.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct LoginSession {
    /// The name of the user or API token.
    pub name: String,
    pub role: Role,
    /// Whether the caller has access without credentials.
    pub anonymous: bool,
    /// The node that answered.
    pub node: String,
}

/// One line of `audit.log`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct AuditEntry {
    pub time: Timestamp,
    /// The node that received the request.
    pub node: String,
    pub user: String,
    pub address: Option<String>,
    pub method: String,
    /// The path and query, as they were sent.
    pub path: String,
    /// Null if the caller disconnected before the response. The change may have been made.
    pub status: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The user's identifier at the provider of single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sub: Option<String>,
}

impl AuditEntry {
    /// Whether it is a successful login or logout, or a read of the audit log.
    pub(crate) fn is_routine(&self) -> bool {
        let path = self.path.split('?').next().unwrap_or_default();
        self.status.is_some_and(|status| status < 400)
            && matches!(
                path.strip_prefix("/api/v1/"),
                Some("auth/login" | "auth/logout" | "auth/oidc/callback" | "management/audit-log")
            )
    }
}

/// An entry of the audit log, with its description.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AuditItem {
    #[serde(flatten)]
    pub entry: AuditEntry,
    /// What the user did, in parts. Those at odd positions are names.
    pub action: Vec<String>,
}

/// What the console's login page offers.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SingleSignOn {
    /// The address at which a login with single sign-on ends.
    pub(crate) console_url: String,
    /// Whether there are also users with a password.
    pub(crate) has_users: bool,
}
