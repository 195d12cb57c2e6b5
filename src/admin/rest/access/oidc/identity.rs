//! The name and role that the claims of a verified token give.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use troupemq_config::settings::OidcSettings;
use troupemq_session::auth::jwt::bearer::mismatch;

use super::Failure;
use crate::rest::ApiError;
use crate::rest::model::Role;

/// OpenID Connect's limit for `sub`. Longer names are cut.
const NAME_BYTES_MAX: usize = 255;

/// A user of the provider who has a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    #[serde(flatten)]
    pub(crate) person: Person,
    pub(crate) role: Role,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Person {
    pub(crate) name: String,
    pub(crate) sub: Option<String>,
}

impl Identity {
    pub(super) fn from_claims(claims: &Value, settings: &OidcSettings) -> Result<Self, Failure> {
        let text = |path: &str| {
            if is_email(path) && is_email_verified(claims) == Some(false) {
                return None;
            }
            let text = find(claims, path)?
                .as_str()
                .filter(|text| !text.is_empty())?;
            text.get(..text.floor_char_boundary(NAME_BYTES_MAX))
                .map(str::to_owned)
        };
        let name = match &settings.name_claim {
            Some(claim) => text(claim),
            None => text("preferred_username").or_else(|| text("email")),
        };
        let name = name
            .or_else(|| text("sub"))
            .ok_or_else(|| ApiError::unauthorized("The token has neither a name nor 'sub'"))?;
        let person = Person {
            name,
            sub: text("sub"),
        };
        match role(claims, settings) {
            Ok(role) => Ok(Self { person, role }),
            Err(why) => {
                let error =
                    ApiError::forbidden(format_args!("'{}' has no role: {why}", person.name));
                Err(Failure {
                    error,
                    person: Some(Box::new(person)),
                })
            }
        }
    }

    /// The `user` of this identity's login records.
    ///
    /// A node of an older release refuses a whole batch or file of records if one kind is unknown,
    /// and drops unknown fields. It passes this text on unchanged, and finds no such user, because
    /// the names in `config.xml` have no colon.
    pub(crate) fn to_login_user(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns `None` for a user of `config.xml`.
    pub(crate) fn from_login_user(user: &str) -> Option<Self> {
        serde_json::from_str(user).ok()
    }
}

/// Adds the claims from the UserInfo endpoint, unless they are about another user (OpenID Connect
/// Core, section 5.3.2).
pub(super) fn add_user_info(claims: &mut Value, info: Value) {
    if let (Value::Object(claims), Value::Object(info)) = (claims, info)
        && claims.get("sub") == info.get("sub")
    {
        // The token has not verified another address.
        if info
            .get("email")
            .is_some_and(|it| claims.get("email") != Some(it))
        {
            claims.remove("email_verified");
        }
        claims.extend(info);
    }
}

/// The error says why there is no role.
fn role(claims: &Value, settings: &OidcSettings) -> Result<Role, String> {
    let claim = &settings.roles_claim;
    let values = match find(claims, claim) {
        Some(Value::Array(values)) => values.as_slice(),
        Some(value) => std::slice::from_ref(value),
        None => {
            return Err(format!(
                "the token has no claim '{claim}'. Check <roles-claim>, <scopes> and the client at the provider. Entra ID leaves \
                 the groups out for a user with too many, so use application roles there."
            ));
        }
    };
    // A provider may copy the address into another claim, such as `preferred_username`.
    let is_unverified = match is_email_verified(claims) {
        Some(is_verified) => !is_verified && find(claims, claim) == claims.get("email"),
        None => is_email(claim),
    };
    if is_unverified {
        let found = claims
            .get("email_verified")
            .map_or_else(|| "no value".to_owned(), Value::to_string);
        return Err(format!(
            "the provider has not verified the address in the claim '{claim}': found {found:.64} in 'email_verified', expected \
             true. Verify the address, or use another <roles-claim>."
        ));
    }
    let has_any = |names: &[String]| {
        names.iter().any(|name| {
            values
                .iter()
                .any(|value| value.as_str() == Some(name.as_str()))
        })
    };
    if has_any(&settings.operators) {
        Ok(Role::Operator)
    } else if has_any(&settings.viewers) {
        Ok(Role::Viewer)
    } else {
        Err(format!(
            "no value of the claim '{claim}' is listed as <operator> or <viewer> in <oidc>: {}",
            mismatch(
                find(claims, claim),
                settings.operators.iter().chain(&settings.viewers)
            )
        ))
    }
}

fn is_email(path: &str) -> bool {
    matches!(path, "email" | "/email")
}

/// `None` if the token does not say. Some providers send the boolean as a string.
fn is_email_verified(claims: &Value) -> Option<bool> {
    claims
        .get("email_verified")
        .map(|flag| flag.as_bool() == Some(true) || flag.as_str() == Some("true"))
}

/// Follows a path of names that are joined by dots, or a JSON pointer as in `<jwt>`. A name may
/// contain dots itself, as a URL does.
pub(super) fn find<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    if path.starts_with('/') {
        return value.pointer(path);
    }
    let below = |at: usize| find(value.get(path.get(..at)?)?, path.get(at + 1..)?);
    value
        .get(path)
        .or_else(|| path.match_indices('.').find_map(|(at, _)| below(at)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use troupemq_config::Schema;

    use super::*;

    fn identify(more: &str, claims: &Value) -> Result<Identity, String> {
        let xml = format!(
            "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\
             <rest-api><enabled>true</enabled><listeners><http/></listeners><auth><oidc><issuer>https://login.example</issuer>\
             <client-id>mq</client-id><operator>admins</operator><viewer>readers</viewer>{more}</oidc></auth></rest-api></hivemq>"
        );
        let config = Schema::new()
            .parse(xml.as_bytes(), "c.xml", &|_| None)
            .unwrap();
        let settings = config
            .loaded
            .settings
            .rest_api
            .access
            .oidc
            .as_ref()
            .unwrap();
        Identity::from_claims(claims, settings).map_err(|failure| failure.error.to_string())
    }

    #[test]
    fn the_name_is_the_first_claim_that_is_present() {
        let mut claims = json!({"sub": "1", "email": "ann@example.com", "preferred_username": "ann", "groups": "admins"});
        assert_eq!(
            identify("<name-claim>email</name-claim>", &claims)
                .unwrap()
                .person
                .name,
            "ann@example.com"
        );
        assert_eq!(
            identify("<name-claim>upn</name-claim>", &claims)
                .unwrap()
                .person
                .name,
            "1"
        );
        for claim in ["preferred_username", "email", "sub"] {
            let name = identify("", &claims).unwrap().person.name;
            assert_eq!(claims[claim].take(), name);
        }
        assert!(
            identify("", &claims)
                .unwrap_err()
                .contains("neither a name")
        );
    }

    #[test]
    fn the_role_comes_from_a_path_to_a_string_or_an_array() {
        let claims = json!({
            "sub": "1",
            "groups": ["readers", 7, "admins"],
            "https://example.com/role": "readers",
            "resource_access": {"mq.example": {"roles": ["admins"]}},
            "similar": ["Admins", "former admins", ["admins"]],
        });
        let role = |path: &str| {
            identify(&format!("<roles-claim>{path}</roles-claim>"), &claims)
                .map(|identity| identity.role)
        };
        for path in [
            "groups",
            "resource_access.mq.example.roles",
            "/resource_access/mq.example/roles",
        ] {
            assert_eq!(role(path), Ok(Role::Operator), "{path}");
        }
        assert_eq!(role("https://example.com/role"), Ok(Role::Viewer));
        assert!(
            role("similar")
                .unwrap_err()
                .contains("no value of the claim 'similar'")
        );
        assert!(role("absent").unwrap_err().contains("application roles"));
    }

    #[test]
    fn an_unverified_address_gives_neither_a_role_nor_a_name() {
        let address = "ann@example.com";
        for (claim, flag, is_accepted) in [
            ("email", Some(json!(true)), true),
            ("email", Some(json!("true")), true),
            ("email", Some(json!(false)), false),
            ("/email", Some(json!("false")), false),
            ("email", None, false),
            ("upn", Some(json!(false)), false),
            ("upn", None, true),
        ] {
            let mut claims = json!({"sub": "1", "email": address, "upn": address});
            if let Some(flag) = flag {
                claims["email_verified"] = flag;
            }
            let more = format!("<roles-claim>{claim}</roles-claim><operator>{address}</operator>");
            match identify(&more, &claims) {
                Ok(_) => assert!(is_accepted, "{claim}: {claims}"),
                Err(why) => assert!(!is_accepted && why.contains("email_verified"), "{why}"),
            }
        }
        let claims =
            json!({"sub": "1", "email": address, "email_verified": false, "groups": "admins"});
        assert_eq!(identify("", &claims).unwrap().person.name, "1");
    }

    #[test]
    fn the_stored_form_of_an_identity_does_not_change() {
        let stored = r#"{"name":"ann","sub":"1","role":"viewer"}"#;
        assert_eq!(
            Identity::from_login_user(stored).unwrap().to_login_user(),
            stored
        );
        assert_eq!(
            ["ann", r#"["ann","1","operator"]"#].map(Identity::from_login_user),
            [None, None]
        );
    }
}
