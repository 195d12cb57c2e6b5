//! Roles.

use troupemq_config::rbac::{Permission, json};
use troupemq_session::auth::built_in::{ROLE, UserRecord, decode_permissions, encode_permissions};

use super::{check_name, subject};
use crate::rest::ApiError;
use crate::rest::model::{Precondition, RolePermission, RoleRequest, Tagged, UserRole, entity_tag};
use crate::service::typed_text::padding_warning;
use crate::service::{Admin, Cursor, Listing};

/// About 1,000 permissions. A change has the old and the new text in one command.
const TEXT_BYTES_MAX: usize = 128 * 1024;
/// More permissions cannot fit that text, however short they are.
const PERMISSIONS_MAX: usize = TEXT_BYTES_MAX / 64;

pub(in crate::service) fn permission_view(permission: &Permission) -> RolePermission {
    serde_json::from_value(json::to_json(permission)).unwrap_or_default()
}

fn view(id: &str, text: &str) -> UserRole {
    UserRole {
        id: id.to_owned(),
        permissions: decode_permissions(text)
            .iter()
            .map(permission_view)
            .collect(),
        warnings: Vec::new(),
    }
}

/// The text of a role's record.
pub(super) fn record_of(id: &str, permissions: &[Permission]) -> Result<String, String> {
    check_name(id).map_err(|why| format!("the role's id {why}"))?;
    let text = Some(encode_permissions(permissions)).filter(|text| text.len() <= TEXT_BYTES_MAX);
    text.ok_or_else(|| too_large(id))
}

fn too_large(id: &str) -> String {
    format!(
        "the permissions of role {id:?} take more than 128 KiB; split the role, or use placeholders"
    )
}

impl Admin {
    pub(crate) async fn roles(
        &self,
        search: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<UserRole>, ApiError> {
        self.access_records((ROLE, search), cursor, limit, view)
            .await
    }

    pub(crate) async fn role(&self, id: &str) -> Result<Tagged<UserRole>, ApiError> {
        let text = self.find_access_record(ROLE, id).await?;
        Ok(Tagged(view(id, &text), entity_tag(&text)))
    }

    pub(crate) async fn users_with_role(&self, id: &str) -> Result<usize, ApiError> {
        self.find_access_record(ROLE, id).await?;
        self.count_users(|text| UserRecord::decode(text).roles.contains(&id))
            .await
    }

    pub(crate) async fn put_role(
        &self,
        id: &str,
        request: &RoleRequest,
        condition: &Precondition,
    ) -> Result<Tagged<UserRole>, ApiError> {
        let invalid = |why: String| ApiError::invalid(format_args!("The role is invalid: {why}"));
        self.catch_up_access().await?;
        if request.permissions.len() > PERMISSIONS_MAX {
            return Err(invalid(too_large(id)));
        }
        let mut permissions = Vec::new();
        let mut warnings = Vec::from_iter(padding_warning("id", id));
        for (number, given) in (1..).zip(&request.permissions) {
            let value = serde_json::to_value(given).map_err(ApiError::internal)?;
            let parsed =
                json::check_placeholders(&given.topic).and_then(|()| json::from_json(&value));
            let (permission, advice) =
                parsed.map_err(|why| invalid(format!("permission {number}: {why}")))?;
            permissions.push(permission);
            let advice = advice.or_else(|| padding_warning("filter", &given.topic));
            warnings.extend(advice.map(|advice| format!("permission {number}: {advice}")));
        }
        let text = record_of(id, &permissions).map_err(invalid)?;
        let is_replaced = self
            .access_record(ROLE, id)?
            .is_some_and(|present| *present != *text);
        let replace = |present: Option<&str>| {
            condition.check(&subject(ROLE, id), present)?;
            Ok(Some(text.clone()))
        };
        self.change_access_record(ROLE, id, replace).await?;
        if is_replaced {
            self.check_sessions_with_role(id).await;
        }
        let role = UserRole {
            warnings,
            ..view(id, &text)
        };
        Ok(Tagged(role, entity_tag(&text)))
    }

    pub(crate) async fn delete_role(
        &self,
        id: &str,
        condition: &Precondition,
    ) -> Result<(), ApiError> {
        self.remove_access_record(ROLE, id, condition).await?;
        self.check_sessions_with_role(id).await;
        Ok(())
    }
}
