//! The texts of users and roles.

use serde_json::Value;

use crate::auth::Attributes;
use crate::config::rbac::{Permission, json};

/// A user. Its text has the fields in this order, separated by U+0000. It is not JSON, because
/// every node keeps it in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserRecord<'a> {
    /// `1` or `0`.
    pub is_enabled: bool,
    /// See [`super::hashes`]. Empty for a user without a password.
    pub hashes: &'a str,
    pub roles: Vec<&'a str>,
    /// The client ids that the user may connect with; empty for any. They follow the roles, each
    /// after [`CLIENT_ID`].
    pub client_ids: Vec<&'a str>,
    /// Names and values. They follow the client ids, each as `name=value` after [`ATTRIBUTE`].
    pub attributes: Vec<(&'a str, &'a str)>,
}

/// No role's id has a control character, so earlier releases take such a field for a deleted role.
const CLIENT_ID: char = '\u{1}';
const ATTRIBUTE: char = '\u{2}';
const USER_NAME: &str = "${{username}}";

impl Default for UserRecord<'_> {
    fn default() -> Self {
        Self {
            is_enabled: true,
            hashes: "",
            roles: Vec::new(),
            client_ids: Vec::new(),
            attributes: Vec::new(),
        }
    }
}

impl<'a> UserRecord<'a> {
    pub fn decode(text: &'a str) -> Self {
        let mut fields = text.split('\0');
        let is_enabled = fields.next() == Some("1");
        let hashes = fields.next().unwrap_or_default();
        let client_ids = fields
            .clone()
            .filter_map(|field| field.strip_prefix(CLIENT_ID))
            .collect();
        let attributes = fields
            .clone()
            .filter_map(|field| field.strip_prefix(ATTRIBUTE)?.split_once('='))
            .collect();
        let roles = fields
            .filter(|field| !field.starts_with([CLIENT_ID, ATTRIBUTE]))
            .collect();
        Self {
            is_enabled,
            hashes,
            roles,
            client_ids,
            attributes,
        }
    }

    pub fn encode(&self) -> String {
        debug_assert!(
            self.roles
                .iter()
                .chain(&self.client_ids)
                .all(|id| !id.contains('\0'))
        );
        let mut text = [
            &[if self.is_enabled { "1" } else { "0" }, self.hashes],
            self.roles.as_slice(),
        ]
        .concat()
        .join("\0");
        for id in &self.client_ids {
            text.extend(['\0', CLIENT_ID]);
            text.push_str(id);
        }
        for (name, value) in &self.attributes {
            debug_assert!(!name.contains(['\0', '=']) && !value.contains('\0'));
            text.extend(['\0', ATTRIBUTE]);
            text.extend([*name, "=", *value]);
        }
        text
    }

    pub(crate) fn login_attributes(&self) -> Attributes {
        self.attributes
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    /// In an entry of `client_ids`, `${{username}}` stands for `name`, and a final `*` for any
    /// text.
    pub(crate) fn allows_client_id(&self, name: &str, client_id: &str) -> bool {
        let matches = |pattern: &&str| match pattern.strip_suffix('*') {
            Some(prefix) => client_id.starts_with(&prefix.replace(USER_NAME, name)),
            None => client_id == pattern.replace(USER_NAME, name),
        };
        self.client_ids.is_empty() || self.client_ids.iter().any(matches)
    }
}

/// Whether a text is valid as an entry of [`UserRecord::client_ids`]. A mistyped pattern would lock
/// its user out.
pub fn is_client_id_pattern(pattern: &str) -> bool {
    let literal = pattern
        .strip_suffix('*')
        .unwrap_or(pattern)
        .replace(USER_NAME, "");
    !literal.contains('*') && !literal.contains("${")
}

/// The text of a role: a JSON array.
pub fn encode_permissions(permissions: &[Permission]) -> String {
    permissions
        .iter()
        .map(json::to_json)
        .collect::<Value>()
        .to_string()
}

/// A permission that this release cannot read allows nothing.
pub fn decode_permissions(text: &str) -> Vec<Permission> {
    let list: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
    list.iter()
        .filter_map(|value| Some(json::from_json(value).ok()?.0))
        .collect()
}
