//! Built-in users, roles and revoked certificates.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Timestamp;

#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct User {
    pub name: String,
    pub roles: Vec<String>,
    /// Those of `roles` that were deleted. They allow nothing, until a role gets the same id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted_roles: Vec<String>,
    pub enabled: bool,
    /// How it can prove its password: `PLAIN`, `SCRAM-SHA-256` and `SCRAM-SHA-512`. Empty without a password.
    pub mechanisms: Vec<Cow<'static, str>>,
    /// The client ids that it may connect with. Absent if it may use any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub client_ids: Vec<String>,
    /// The values of `${{attr.NAME}}` in a mount point and in requests to the authorization service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// After it was added: what probably does not do what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Only in the response to `generatePassword`. It cannot be shown again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub generated_password: Option<GeneratedPassword>,
}

/// A password that the broker has generated. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GeneratedPassword(pub String);

impl fmt::Debug for GeneratedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GeneratedPassword").finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GeneratedLogin {
    pub name: String,
    #[schema(value_type = String)]
    pub password: GeneratedPassword,
}

/// A field that is absent keeps its value. A new user is enabled, and has no roles.
#[derive(Default, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct UserRequest {
    pub(crate) password: Option<String>,
    /// Instead of `password`: a hash of File RBAC, or of a Mosquitto password file.
    pub(crate) password_hash: Option<String>,
    /// Instead of `password`: the broker generates one, which makes logins faster.
    #[serde(default)]
    pub(crate) generate_password: bool,
    pub(crate) roles: Option<Vec<String>>,
    pub(crate) enabled: Option<bool>,
    /// The client ids that it may connect with; an empty list allows any. `${{username}}` stands for its name, and a final `*`
    /// for any text.
    pub(crate) client_ids: Option<Vec<String>>,
    /// Replaces all attributes. They are the values of `${{attr.NAME}}` in a mount point, where an empty one means no prefix.
    pub(crate) attributes: Option<BTreeMap<String, String>>,
    /// Ignored, so that a response can be sent back.
    #[serde(rename = "name")]
    #[schema(value_type = Option<String>)]
    pub(crate) _name: Option<IgnoredAny>,
    /// Ignored too.
    #[serde(rename = "mechanisms")]
    #[schema(value_type = Option<Vec<String>>)]
    pub(crate) _mechanisms: Option<IgnoredAny>,
    /// Ignored too.
    #[serde(rename = "deletedRoles")]
    #[schema(value_type = Option<Vec<String>>)]
    pub(crate) _deleted_roles: Option<IgnoredAny>,
    /// Ignored too.
    #[serde(rename = "warnings")]
    #[schema(value_type = Option<Vec<String>>)]
    pub(crate) _warnings: Option<IgnoredAny>,
    /// Ignored too.
    #[serde(rename = "generatedPassword")]
    #[schema(value_type = Option<String>)]
    pub(crate) _generated_password: Option<IgnoredAny>,
}

/// As `<permission>` of File RBAC. A field that is absent allows everything.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RolePermission {
    /// A topic filter. It may contain `${{username}}` and `${{clientid}}`.
    pub topic: String,
    /// `ALL`, `PUBLISH` or `SUBSCRIBE`.
    pub activity: Option<String>,
    /// `ALL`, `ZERO`, `ONE`, `TWO`, `ZERO_ONE`, `ZERO_TWO` or `ONE_TWO`.
    pub qos: Option<String>,
    /// `ALL`, `RETAINED` or `NOT_RETAINED`.
    pub retain: Option<String>,
    /// `ALL`, `SHARED` or `NOT_SHARED`.
    pub shared_subscription: Option<String>,
    /// A share name, or `#` for any.
    pub shared_group: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct UserRole {
    pub id: String,
    pub permissions: Vec<RolePermission>,
    /// After a change: the permissions that probably do not do what was meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RoleRequest {
    pub(crate) permissions: Vec<RolePermission>,
    /// Ignored, so that a response can be sent back.
    #[serde(rename = "id")]
    #[schema(value_type = Option<String>)]
    _id: Option<IgnoredAny>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RoleUsage {
    /// The number of users that have the role.
    pub(crate) users: usize,
}

/// Its JSON is also the text of its record, and so a data format.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevokedCertificate {
    /// The SHA-256 of the certificate in DER, as 64 hexadecimal digits.
    pub sha256: String,
    pub revoked_at: Timestamp,
    pub revoked_by: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Import {
    pub(crate) state: ImportState,
    /// The node that runs it.
    pub(crate) node: String,
    pub(crate) started_at: Timestamp,
    /// The users in the file, once it is read.
    pub(crate) users: usize,
    /// The users that are prepared. All take effect together, at the end.
    pub(crate) done: usize,
    /// Those of them that existed before.
    pub(crate) updated: usize,
    pub(crate) roles: usize,
    /// For example, the columns that were ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) warnings: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fail_reason: Option<String>,
    /// Only in the response to `generatePasswords`. They cannot be shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) generated_passwords: Option<Vec<GeneratedLogin>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum ImportState {
    InProgress,
    Completed,
    Failed,
}
