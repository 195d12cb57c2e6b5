//! The texts of users and roles.

use serde_json::Value;

use crate::config::rbac::{Permission, json};

/// A user. Its text has the fields in this order, separated by U+0000. It is not JSON, because every
/// node keeps it in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserRecord<'a> {
    /// `1` or `0`.
    pub is_enabled: bool,
    /// See [`super::hashes`]. Empty for a user without a password.
    pub hashes: &'a str,
    pub roles: Vec<&'a str>,
}

impl Default for UserRecord<'_> {
    fn default() -> Self {
        Self { is_enabled: true, hashes: "", roles: Vec::new() }
    }
}

impl<'a> UserRecord<'a> {
    pub fn decode(text: &'a str) -> Self {
        let mut fields = text.split('\0');
        Self { is_enabled: fields.next() == Some("1"), hashes: fields.next().unwrap_or_default(), roles: fields.collect() }
    }

    pub fn encode(&self) -> String {
        debug_assert!(self.roles.iter().all(|id| !id.contains('\0')));
        [&[if self.is_enabled { "1" } else { "0" }, self.hashes], self.roles.as_slice()].concat().join("\0")
    }
}

/// The text of a role: a JSON array.
pub fn encode_permissions(permissions: &[Permission]) -> String {
    permissions.iter().map(json::to_json).collect::<Value>().to_string()
}

/// A permission that this release cannot read allows nothing.
pub fn decode_permissions(text: &str) -> Vec<Permission> {
    let list: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
    list.iter().filter_map(|value| Some(json::from_json(value).ok()?.0)).collect()
}
