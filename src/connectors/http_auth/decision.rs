//! The request to an authentication service, and its answer. The names follow EMQX's HTTP
//! authenticator, and the permissions are those of a JWT.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytestring::ByteString;
use serde::Serialize;
use serde_json::{Map, Value};
use troupemq_config::rbac::{Role, claim};
use troupemq_mqtt::codec::has_discouraged;
use troupemq_session::auth::Request;

use super::settings::HttpAuthSettings;
use crate::remote_login::{Decision, Grant};

/// Roles that one answer may name.
const ROLES_MAX: usize = 100;
/// Seconds since the epoch from which a date must be in the wrong unit.
const EXPIRY_MAX_S: u64 = 100_000_000_000;

#[derive(Serialize)]
struct Login<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    clientid: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    username: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<&'a str>,
    /// Takes the place of a password that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    password_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peerhost: Option<&'a str>,
    listener: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cert_common_name: Option<&'a str>,
}

/// The JSON body for a login.
pub(super) fn request_body(settings: &HttpAuthSettings, request: &Request, address: Option<&str>) -> Vec<u8> {
    let password = request.password.as_deref().and_then(|password| str::from_utf8(password).ok());
    let login = Login {
        clientid: settings.sends_client_id.then_some(&*request.client_id),
        username: request.user_name.as_deref(),
        password,
        password_base64: request.password.as_ref().filter(|_| password.is_none()).map(|bytes| STANDARD.encode(bytes)),
        peerhost: address.filter(|_| settings.sends_address),
        listener: &request.listener,
        cert_common_name: request.certificate.as_ref().and_then(|names| names.common_name.as_deref()),
    };
    // A struct of strings always serializes.
    serde_json::to_vec(&login).unwrap_or_default()
}

impl Decision {
    /// Reads a response. An error says why it is no answer, and repeats nothing from the body.
    pub(super) fn of(status: u16, body: &[u8]) -> Result<Self, String> {
        match status {
            200 => {}
            204 => return Ok(Self::Allow(Arc::default())),
            401 | 403 => return Ok(Self::Deny),
            404 => {
                return Err(
                    "the service answered with HTTP status 404; check <url>, or answer 403 for an unknown user".to_owned()
                );
            }
            _ => return Err(format!("the service answered with HTTP status {status}")),
        }
        let answer: Map<String, Value> =
            serde_json::from_slice(body).map_err(|_| "the answer is not a JSON object".to_owned())?;
        match answer.get("result").and_then(Value::as_str) {
            Some("allow") => Ok(Self::Allow(Arc::new(Grant::of(&answer)?))),
            Some("deny") => Ok(Self::Deny),
            Some("ignore") => Ok(Self::Ignore),
            _ => Err("the answer needs a \"result\" of \"allow\", \"deny\" or \"ignore\"".to_owned()),
        }
    }
}

/// Reads an optional member. `null` counts as absent, and any other wrong type is an error.
fn member<T>(
    answer: &Map<String, Value>,
    name: &str,
    allowed: &str,
    read: impl FnOnce(&Value) -> Option<T>,
) -> Result<Option<T>, String> {
    let value = answer.get(name).filter(|value| !value.is_null());
    value.map(|value| read(value).ok_or_else(|| format!("\"{name}\" in the answer must be {allowed}"))).transpose()
}

impl Grant {
    fn of(answer: &Map<String, Value>) -> Result<Self, String> {
        // EMQX's rules can deny, so ignoring them could allow too much.
        member(answer, "acl", "rewritten as \"permissions\"", |_| None::<()>)?;
        let name = |value: &Value| value.as_str().filter(|name| !name.is_empty() && !has_discouraged(name)).map(ByteString::from);
        let names = |value: &Value| -> Option<Vec<String>> {
            value
                .as_array()
                .filter(|names| names.len() <= ROLES_MAX)?
                .iter()
                .map(|name| name.as_str().map(str::to_owned))
                .collect()
        };
        let permissions = member(answer, "permissions", "an array", |value| value.is_array().then(|| claim::permissions(value)))?;
        let permissions = permissions.transpose().map_err(|error| error.reason().replace("the token", "the answer"))?;
        let date = |value: &Value| value.as_u64().filter(|seconds| *seconds < EXPIRY_MAX_S).map(|seconds| seconds * 1000);
        Ok(Self {
            user_name: member(answer, "username", "a name without control characters", name)?,
            is_superuser: member(answer, "is_superuser", "true or false", Value::as_bool)?.unwrap_or(false),
            permissions: permissions.map(|permissions| Arc::new(Role { id: ByteString::new(), permissions })),
            role_names: member(answer, "roles", "an array of up to 100 names", names)?,
            expires_at_ms: member(answer, "expire_at", "whole seconds since 1970", date)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::QoS;
    use troupemq_session::auth::Verdict;

    use super::*;

    /// Whether the client `c` of the user `u` may publish to `u/c` and to `other`.
    fn access(body: &str, is_unrestricted_by_default: bool) -> Option<[bool; 2]> {
        let Ok(Decision::Allow(grant)) = Decision::of(200, body.as_bytes()) else { panic!("{body}") };
        let request = Request { client_id: "c".into(), user_name: Some("u".into()), wall_ms: 5000, ..Request::default() };
        let Verdict::Accept { principal, .. } = grant.verdict(&request, is_unrestricted_by_default, None) else { return None };
        Some(["u/c", "other"].map(|topic| principal.may_publish(topic, QoS::AtMostOnce, false)))
    }

    #[test]
    fn an_answer_gives_the_permissions_that_it_names() {
        let own = r#"{"result":"allow","permissions":[{"topic":"${{username}}/${{clientid}}"}]"#;
        assert_eq!(access(&format!("{own}}}"), true), Some([true, false]));
        assert_eq!(access(&format!(r#"{own},"username":"v"}}"#), true), Some([false, false]));
        assert_eq!(access(&format!(r#"{own},"expire_at":5}}"#), true), None);
        assert_eq!(access(r#"{"result":"allow"}"#, false), Some([false, false]));
        assert_eq!(access(r#"{"result":"allow"}"#, true), Some([true, true]));
        assert_eq!(access(r#"{"result":"allow","permissions":[]}"#, true), Some([false, false]));
        assert_eq!(access(r#"{"result":"allow","roles":["unknown"]}"#, true), Some([false, false]));
        assert_eq!(access(r#"{"result":"allow","is_superuser":true}"#, false), Some([true, true]));
    }

    #[test]
    fn an_ambiguous_response_is_an_error() {
        assert_eq!(
            [Decision::of(401, b""), Decision::of(200, br#"{"result":"deny"}"#)],
            [Ok(Decision::Deny), Ok(Decision::Deny)]
        );
        for status in [201, 302, 404, 429, 500] {
            assert!(Decision::of(status, br#"{"result":"allow"}"#).is_err(), "{status}");
        }
        let members =
            [r#""is_superuser":"false""#, r#""acl":[]"#, r#""permissions":[{"topik":"a"}]"#, r#""expire_at":1893456000000"#];
        let bodies = members.map(|member| format!(r#"{{"result":"allow",{member}}}"#));
        for body in bodies.iter().map(String::as_str).chain(["", "<html>", "{}", r#"{"result":true}"#]) {
            assert!(Decision::of(200, body.as_bytes()).is_err(), "{body}");
        }
    }
}
