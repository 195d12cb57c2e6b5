//! What a session records of its login, so that any node can check its Will against the current users
//! and roles.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::AuthService;
use super::authorizer::Subject;
use crate::auth::built_in::UserRecord;
use crate::auth::certificate::fingerprint;
use crate::auth::{Attributes, Principal, Request};
use crate::mqtt::Message;
use crate::replica::NodeId;
use crate::session::kubemq;
use crate::session::mount::own_client_id;
use crate::signal::ConnectionFacts;

const USER_REMOVED: &str = "the user was removed or disabled";
/// Hexadecimal digits of a digest, which only has to show a change.
const DIGEST_LEN: usize = 16;

/// Its JSON is `ConnectionFacts::login`, and so a data format.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct WillLogin {
    by: Source,
    /// Nobody has verified the user name in the facts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    nameless: bool,
    /// The user name of a changed answer, if it is not that in the facts.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// The `certificate::digests` of the client's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<String>,
    /// Set if the authorization service decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<ServiceFacts>,
    /// The node that has the credentials of a remote login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) node: Option<NodeId>,
    /// The service has denied the Will in the last withdrawal.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) denied: bool,
}

/// Where the client's own permissions come from.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Source {
    #[default]
    Nothing,
    /// A built-in user or one of File RBAC, with digests of what the login has used.
    User {
        password: Option<String>,
        attributes: Option<String>,
    },
    Mosquitto {
        listener: String,
        password: bool,
    },
    /// A token or a remote login. `allows` is the decision of the permissions that it carried itself.
    Grant {
        allows: bool,
        roles: Vec<ByteString>,
    },
}

/// The parts of a `Subject` that the facts lack.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ServiceFacts {
    listener: String,
    cn: Option<ByteString>,
    attributes: BTreeMap<String, String>,
}

fn digest(text: &str) -> String {
    fingerprint(text.as_bytes())
        .chars()
        .take(DIGEST_LEN)
        .collect()
}

fn password_digest(user_record: &str) -> String {
    digest(UserRecord::decode(user_record).hashes)
}

fn attributes_digest(attributes: &Attributes) -> String {
    let parts = attributes
        .iter()
        .flat_map(|(name, value)| [name, "=", value, "\0"]);
    digest(&parts.collect::<String>())
}

pub(crate) fn own_id(facts: &ConnectionFacts) -> &str {
    own_client_id(&facts.client_id, facts.mount_point())
}

/// The topic as the client wrote it.
pub(crate) fn own_topic<'a>(facts: &ConnectionFacts, will: &'a Message) -> &'a str {
    let topic = kubemq::will_topic(&will.topic);
    topic
        .strip_prefix(facts.mount_point().unwrap_or_default())
        .unwrap_or(topic)
}

fn permits(principal: &Principal, facts: &ConnectionFacts, will: &Message) -> bool {
    principal.may_publish(own_topic(facts, will), will.qos, will.retain)
}

impl WillLogin {
    pub(crate) fn new(
        principal: &Principal,
        listener: &str,
        subject: Option<&Subject>,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Self {
        let by = if principal.has_user_roles() {
            Source::User {
                password: principal.proved_user_record().map(password_digest),
                attributes: principal
                    .has_user_attributes()
                    .then(|| attributes_digest(principal.attributes())),
            }
        } else if principal.has_acl() || principal.is_in_password_file() {
            Source::Mosquitto {
                listener: listener.to_owned(),
                password: principal.is_in_password_file(),
            }
        } else if let Some(roles) = principal.roles() {
            let (carried, named): (Vec<_>, Vec<_>) =
                roles.iter().cloned().partition(|role| role.id.is_empty());
            let carried = Principal::new(
                principal.user_name().cloned(),
                own_id(facts).into(),
                Some(carried.into()),
            );
            Source::Grant {
                allows: permits(&carried, facts, will),
                roles: named.iter().map(|role| role.id.clone()).collect(),
            }
        } else {
            Source::Nothing
        };
        Self {
            by,
            nameless: principal.user_name().is_none()
                && subject.is_none_or(|it| it.user_name.is_none()),
            user: None,
            certificate: principal.certificate().map(str::to_owned),
            service: subject.map(|it| ServiceFacts {
                listener: listener.to_owned(),
                cn: it.common_name.clone(),
                attributes: it
                    .attributes
                    .iter()
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .collect(),
            }),
            node: None,
            denied: false,
        }
    }

    /// The record for a changed answer to the same remote login. `principal` has its scope.
    pub(crate) fn renewed(
        self,
        principal: &Principal,
        request: &Request,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Self {
        let user = principal.user_name().map(|name| &**name);
        let subject = principal.asks_service().then(|| Subject {
            user_name: user.map(Arc::from),
            common_name: request.certificate.clone().and_then(|it| it.common_name),
            attributes: principal.attributes().clone(),
            ..Subject::default()
        });
        Self {
            user: user
                .filter(|name| Some(*name) != facts.username.as_deref())
                .map(str::to_owned),
            certificate: self.certificate,
            node: self.node,
            // The service has never allowed the Will of a former superuser.
            denied: subject.is_some() && (self.denied || self.service.is_none()),
            ..Self::new(principal, &request.listener, subject.as_ref(), facts, will)
        }
    }

    pub(crate) fn of(facts: &ConnectionFacts) -> Option<Self> {
        serde_json::from_str(facts.login()?).ok()
    }

    pub(crate) fn user_name<'a>(&'a self, facts: &'a ConnectionFacts) -> Option<&'a str> {
        let name = self.user.as_deref().or(facts.username.as_deref());
        name.filter(|_| !self.nameless)
    }

    /// What the authorization service was told about the client, if it decides.
    pub(crate) fn subject(&self, facts: &ConnectionFacts) -> Option<Subject> {
        self.service.as_ref().map(|it| Subject {
            client_id: own_id(facts).into(),
            user_name: self.user_name(facts).map(Arc::from),
            address: facts.client_ip.clone(),
            listener: it.listener.as_str().into(),
            common_name: it.cn.clone(),
            attributes: it.attributes.clone().into_iter().collect(),
            mount_point: facts.mount_point().map(Arc::from),
        })
    }
}

impl AuthService {
    /// Whether the node has users or ACLs that can change while it runs.
    pub(crate) fn has_local_users(&self) -> bool {
        self.rbac.is_some() || !self.policies.is_empty()
    }

    /// Whether the client's own permissions allow its Will now, or `None` if it has none. The error
    /// says why its login has ended.
    pub(crate) fn check_will(
        &self,
        login: &WillLogin,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Result<Option<bool>, &'static str> {
        let certificate = self.built_in().zip(login.certificate.as_deref());
        if certificate.is_some_and(|(users, digests)| users.is_certificate_revoked(digests)) {
            return Err("the client certificate is revoked");
        }
        let user = login.user_name(facts);
        match &login.by {
            Source::Nothing => Ok(None),
            Source::User {
                password,
                attributes,
            } => {
                let Some((rbac, user)) = self.rbac.as_ref().zip(user) else {
                    return Ok(Some(true));
                };
                let request = Request {
                    client_id: own_id(facts).into(),
                    ..Request::default()
                };
                let current = rbac.principal(&user.into(), &request).ok_or(USER_REMOVED)?;
                if let Some(users) = self.built_in() {
                    users
                        .revocation(&current)
                        .map_or(Ok(()), |it| Err(it.reason))?;
                    if password.is_some()
                        && *password != users.user(user).as_deref().map(password_digest)
                    {
                        return Err("the password was changed");
                    }
                }
                if attributes
                    .as_ref()
                    .is_some_and(|it| *it != attributes_digest(current.attributes()))
                {
                    return Err("the user's attributes were changed");
                }
                Ok(Some(permits(&current, facts, will)))
            }
            Source::Mosquitto { listener, password } => {
                let Some(policy) = self.policies.iter().find(|it| it.policy().covers(listener))
                else {
                    return Ok(Some(true));
                };
                if *password && user.is_some_and(|user| policy.lacks_user(user)) {
                    return Err(USER_REMOVED);
                }
                Ok(policy.may_write(user, own_id(facts), own_topic(facts, will)))
            }
            Source::Grant { allows, roles } => {
                let roles = roles
                    .iter()
                    .filter_map(|id| self.rbac.as_ref()?.role(id))
                    .collect();
                let named = Principal::new(user.map(Into::into), own_id(facts).into(), Some(roles));
                Ok(Some(*allows || permits(&named, facts, will)))
            }
        }
    }

    /// Like `check_will`, for a session of a backup or of an older release, which records only a user
    /// name. A user counts only if no other authenticator can have admitted the client.
    pub(crate) fn check_will_by_name(
        &self,
        facts: &ConnectionFacts,
        will: &Message,
    ) -> Result<Option<bool>, &'static str> {
        if self
            .session_acls()
            .is_some_and(|acls| acls.denies_write(facts, own_topic(facts, will)))
        {
            return Ok(Some(false));
        }
        let Some((rbac, user)) = self.rbac.as_ref().zip(facts.username.as_deref()) else {
            return Ok(None);
        };
        let is_built_in = self
            .built_in()
            .is_some_and(|users| users.user(user).is_some());
        let settings = rbac.settings();
        let file_decides = settings.listener_names.is_none() && !settings.next_instead_of_fail;
        let is_listed = is_built_in || (file_decides && rbac.roles_of(&user.into()).is_some());
        let has_others =
            self.has_tokens || self.login_generations().is_some() || !self.policies.is_empty();
        let must_be_listed = !has_others
            && (file_decides
                || (self.built_in().is_some() && rbac.roles_of(&user.into()).is_none()));
        if !is_listed && !must_be_listed {
            return Ok(None);
        }
        let login = WillLogin {
            by: Source::User {
                password: None,
                attributes: None,
            },
            ..WillLogin::default()
        };
        Ok(self
            .check_will(&login, facts, will)?
            .filter(|_| !self.has_tokens))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_keeps_its_encoding() {
        for text in [
            r#"{"by":"nothing","nameless":true,"node":7,"denied":true}"#,
            r#"{"by":"nothing","user":"ann"}"#,
            r#"{"by":{"user":{"password":"1","attributes":null}},"certificate":"a b"}"#,
            r#"{"by":{"mosquitto":{"listener":"l","password":true}}}"#,
            r#"{"by":{"grant":{"allows":false,"roles":["r"]}},"service":{"listener":"l","cn":null,"attributes":{"a":"\u0000"}}}"#,
        ] {
            let login: WillLogin = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&login).unwrap(), text);
        }
        assert_eq!(password_digest("1\0abc\0role"), "ba7816bf8f01cfea");
        let attributes = Attributes::from_iter([("a".to_owned(), "b".to_owned())]);
        assert_eq!(attributes_digest(&attributes), digest("a=b\0"));
    }
}
