//! The request to an authentication service, and its answer. The names follow EMQX's HTTP
//! authenticator, and the permissions are those of a JWT.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytestring::ByteString;
use serde_json::{Map, Value};
use troupemq_config::attributes::{AttributeNames, Attributes};
use troupemq_config::rbac::{Role, claim};
use troupemq_mqtt::codec::has_discouraged;
use troupemq_session::auth::Request;
use troupemq_telemetry::{RateLimited, warn_limited};

use super::settings::HttpAuthSettings;
use crate::remote_login::Grant;

/// Roles that one answer may name.
const ROLES_MAX: usize = 100;
/// Seconds since the epoch from which a date must be in the wrong unit.
const EXPIRY_MAX_S: u64 = 100_000_000_000;

static FOREIGN_MEMBER: RateLimited = RateLimited::new(Duration::from_secs(600));

const DEFAULT_MEMBERS: [&str; 7] = [
    "clientid",
    "username",
    "password",
    "password_base64",
    "peerhost",
    "listener",
    "cert_common_name",
];

/// The body for a login. As in EMQX, a missing user name or password is empty.
pub(super) fn request_body(
    settings: &HttpAuthSettings,
    request: &Request,
    address: Option<&str>,
) -> Vec<u8> {
    let password = request
        .password
        .as_deref()
        .and_then(|password| str::from_utf8(password).ok());
    // Takes the place of a password that is not UTF-8.
    let password_base64 = request
        .password
        .as_ref()
        .filter(|_| password.is_none())
        .map(|bytes| STANDARD.encode(bytes));
    let value = |name: &str| match name {
        "clientid" => Some(&*request.client_id),
        "username" => request.user_name.as_deref().or(Some("")),
        "password" if request.password.is_none() => Some(""),
        "password" => password,
        "password_base64" => password_base64.as_deref(),
        "peerhost" => address,
        "listener" => Some(&*request.listener),
        "cert_common_name" => request
            .certificate
            .as_ref()
            .and_then(|names| names.common_name.as_deref()),
        _ => None,
    };
    let defaults = DEFAULT_MEMBERS.into_iter().filter(|name| match *name {
        "clientid" => settings.sends_client_id,
        "peerhost" => settings.sends_address,
        _ => true,
    });
    settings
        .format
        .body(defaults, value, &Attributes::default())
}

/// Reads a boolean, also as the text of a form or the integer of a database.
fn flag(value: &Value) -> Option<bool> {
    match (value.as_str(), value.as_u64()) {
        (Some("true" | "1"), _) | (_, Some(1)) => Some(true),
        (Some("false" | "0" | ""), _) | (_, Some(0)) => Some(false),
        _ => value.as_bool(),
    }
}

/// Whether a member has a form that cannot be meant for this broker. EMQX does not know these three,
/// so a backend may use their names for something else.
fn is_foreign(name: &str, value: &Value) -> bool {
    let lacks = |is_own: fn(&Value) -> bool| {
        value
            .as_array()
            .is_none_or(|items| !items.is_empty() && !items.iter().any(is_own))
    };
    match name {
        "username" => value.as_str().is_none_or(str::is_empty),
        "roles" => lacks(Value::is_string),
        "permissions" => lacks(Value::is_object) && value.get("topic").is_none(),
        _ => false,
    }
}

/// Reads an optional member. `null` counts as absent. A foreign form counts as empty, so that a mistake
/// cannot give a client the default permissions. Any other wrong value is an error.
fn member<T>(
    answer: &Map<String, Value>,
    name: &str,
    allowed: &str,
    read: impl FnOnce(&Value) -> Option<T>,
) -> Result<Option<T>, String> {
    let value = answer.get(name).filter(|value| !value.is_null());
    if value.is_some_and(|value| is_foreign(name, value)) {
        warn_limited!(
            FOREIGN_MEMBER,
            "\"{name}\" in the HTTP service's answer to a login counts as empty, because it is not {allowed}"
        );
        return Ok(read(&Value::Array(Vec::new())));
    }
    value
        .map(|value| {
            read(value).ok_or_else(|| format!("\"{name}\" in the answer must be {allowed}"))
        })
        .transpose()
}

impl Grant {
    /// Reads an answer that allows a login. An error repeats nothing from it.
    pub(super) fn of(
        answer: &Map<String, Value>,
        attribute_names: &[String],
    ) -> Result<Self, String> {
        if claim::has_emqx_acl(answer) {
            return Err("\"acl\" in the answer must be rewritten as \"permissions\"".to_owned());
        }
        let name = |value: &Value| {
            value
                .as_str()
                .filter(|name| !has_discouraged(name))
                .map(ByteString::from)
        };
        let names = |value: &Value| -> Option<Vec<String>> {
            value
                .as_array()
                .filter(|names| names.len() <= ROLES_MAX)?
                .iter()
                .map(|name| name.as_str().map(str::to_owned))
                .collect()
        };
        let permissions = member(answer, "permissions", "an array of objects", |value| {
            value.is_array().then(|| claim::permissions(value))
        })?;
        let permissions = permissions
            .transpose()
            .map_err(|error| error.reason().replace("the token", "the answer"))?;
        let date = |value: &Value| {
            value
                .as_u64()
                .filter(|seconds| *seconds < EXPIRY_MAX_S)
                .map(|seconds| seconds * 1000)
        };
        Ok(Self {
            user_name: member(
                answer,
                "username",
                "a name without control characters",
                name,
            )?,
            is_superuser: member(answer, "is_superuser", "true or false", flag)?.unwrap_or(false),
            permissions: permissions
                .map(|permissions| Arc::new(Role::new(ByteString::new(), permissions))),
            role_names: member(answer, "roles", "an array of up to 100 names", names)?,
            expires_at_ms: member(answer, "expire_at", "whole seconds since 1970", date)?,
            attribute_names: AttributeNames::from_json(
                answer
                    .get("client_attrs")
                    .and_then(Value::as_object)
                    .into_iter()
                    .flatten(),
            ),
            attributes: Attributes::from_json(attribute_names, |name| {
                answer.get("client_attrs")?.get(name)
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::QoS;
    use troupemq_session::auth::Verdict;

    use super::*;

    fn grant(body: &str) -> Result<Grant, String> {
        Grant::of(&serde_json::from_str(body).unwrap(), &["team".to_owned()])
    }

    /// Whether the client `c` of the user `u` may publish to `u/c` and to `other`.
    fn access(body: &str, is_unrestricted_by_default: bool) -> Option<[bool; 2]> {
        let grant = grant(body).unwrap();
        let request = Request {
            client_id: "c".into(),
            user_name: Some("u".into()),
            wall_ms: 5000,
            ..Request::default()
        };
        let Verdict::Accept { principal, .. } =
            grant.verdict(&request, is_unrestricted_by_default, None)
        else {
            return None;
        };
        Some(["u/c", "other"].map(|topic| principal.may_publish(topic, QoS::AtMostOnce, false)))
    }

    #[test]
    fn an_answer_gives_the_permissions_that_it_names() {
        let own = r#"{"result":"allow","permissions":[{"topic":"${{username}}/${{clientid}}"}]"#;
        assert_eq!(access(&format!("{own}}}"), true), Some([true, false]));
        assert_eq!(
            access(&format!(r#"{own},"username":"v"}}"#), true),
            Some([false, false])
        );
        assert_eq!(access(&format!(r#"{own},"expire_at":5}}"#), true), None);
        assert_eq!(access(r#"{"result":"allow"}"#, false), Some([false, false]));
        assert_eq!(access(r#"{"result":"allow"}"#, true), Some([true, true]));
        assert_eq!(
            access(r#"{"result":"allow","permissions":[]}"#, true),
            Some([false, false])
        );
        assert_eq!(
            access(r#"{"result":"allow","roles":["unknown"]}"#, true),
            Some([false, false])
        );
        assert_eq!(
            access(r#"{"result":"allow","is_superuser":true}"#, false),
            Some([true, true])
        );
    }

    #[test]
    fn a_superuser_and_attributes_are_read_as_emqx_reads_them() {
        for (value, expected) in [
            ("1", true),
            (r#""true""#, true),
            ("0", false),
            (r#""false""#, false),
            ("null", false),
        ] {
            assert_eq!(
                grant(&format!(r#"{{"is_superuser":{value}}}"#))
                    .unwrap()
                    .is_superuser,
                expected,
                "{value}"
            );
        }
        for (value, expected) in [
            (r#"{"team":"a"}"#, Some("a")),
            (r#"{"team":null}"#, None),
            ("[]", None),
        ] {
            assert_eq!(
                grant(&format!(r#"{{"client_attrs":{value}}}"#))
                    .unwrap()
                    .attributes
                    .get("team"),
                expected,
                "{value}"
            );
        }
    }

    #[test]
    fn a_member_in_a_foreign_form_gives_no_permission() {
        for body in [r#"{"roles":"admin"}"#, r#"{"permissions":["read"]}"#] {
            assert_eq!(access(body, true), Some([false, false]), "{body}");
        }
        assert_eq!(access(r#"{"username":""}"#, true), Some([true, true]));
    }

    #[test]
    fn an_ambiguous_member_is_an_error() {
        for member in [
            r#""is_superuser":"no""#,
            r#""acl":[]"#,
            r#""permissions":{"topic":"a"}"#,
            r#""roles":["a",1]"#,
            r#""permissions":[{"topik":"a"}]"#,
            r#""expire_at":1893456000000"#,
        ] {
            assert!(grant(&format!("{{{member}}}")).is_err(), "{member}");
        }
    }
}
