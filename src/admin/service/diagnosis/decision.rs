//! Says what allows or denies a topic: a permission, or the authorization service. This module is
//! pure.

use troupemq_mqtt::{QoS, SubscriptionFilter};
use troupemq_session::auth::Principal;
use troupemq_session::auth::principal::Rule;
use troupemq_session::authorization::{Decision, Question, ServiceAnswer};

use crate::rest::model::{CheckResponse, ClientPermissions, DecisionSource, PermissionRule};
use crate::service::users::permission_view;

const RULES_MAX: usize = 200;
const UNRESTRICTED: &str = "The client may use every topic, because no permissions apply to it.";
const UNKNOWN: &str = "The permissions are not known: the client is not connected, and no enabled user with roles is known for it.";

fn rule_view((role, permission): Rule<'_>) -> PermissionRule {
    PermissionRule {
        role: role.id.to_string(),
        permission: permission_view(permission),
    }
}

/// `has_service` tells whether the node has an authorization service.
pub(super) fn view(principal: Option<&Principal>, has_service: bool) -> ClientPermissions {
    let rules: Vec<PermissionRule> = principal
        .into_iter()
        .flat_map(Principal::rules)
        .take(RULES_MAX)
        .map(rule_view)
        .collect();
    let detail = match principal {
        Some(principal) if has_service && principal.is_superuser() => {
            "The client is a superuser, so the authorization service is not asked about it."
        }
        _ if has_service && rules.is_empty() => {
            "The authorization service decides. Check a topic to see its answer."
        }
        _ if has_service => {
            "The authorization service decides. If it answers `ignore`, these permissions apply."
        }
        None => UNKNOWN,
        Some(principal) if principal.has_acl() => {
            "A Mosquitto ACL file decides. Check a topic to see its result."
        }
        Some(principal) if !principal.has_own_permissions() => UNRESTRICTED,
        Some(_) if rules.is_empty() => {
            "The client has no permission, so it can neither publish nor subscribe. Give its user a role."
        }
        Some(_) => "The client may do what one of these permissions allows.",
    };
    let mounted = principal
        .and_then(Principal::mount_point)
        .map(|it| format!(" The client's mount point is {}.", it.prefix()));
    ClientPermissions {
        detail: format!("{detail}{}", mounted.unwrap_or_default()),
        rules,
    }
}

/// A publish or a subscription, with the topic as the client writes it.
pub(super) struct Attempt<'a> {
    pub(super) is_publish: bool,
    pub(super) filter: &'a SubscriptionFilter,
    pub(super) qos: QoS,
    pub(super) retain: bool,
}

impl Attempt<'_> {
    pub(super) fn question(&self) -> Question {
        match self.is_publish {
            true => Question::publish(&self.filter.filter, self.qos, self.retain),
            false => Question::subscribe(self.filter, self.qos),
        }
    }

    /// `answer` is `None` if the service is not asked about the client.
    pub(super) fn decide(
        &self,
        principal: Option<&Principal>,
        answer: Option<ServiceAnswer>,
    ) -> CheckResponse {
        let by_service = |allowed, detail| CheckResponse {
            source: DecisionSource::Service,
            ..response(allowed, detail)
        };
        match answer {
            None => self.by_permissions(principal),
            Some(ServiceAnswer::Allow) => {
                by_service(Some(true), "The authorization service allows it.")
            }
            Some(ServiceAnswer::Deny) => {
                by_service(Some(false), "The authorization service denies it.")
            }
            Some(ServiceAnswer::Rejected) => by_service(
                Some(false),
                "The authorization service rejects the request with a 4xx status.",
            ),
            Some(ServiceAnswer::Unavailable) => {
                by_service(None, "The authorization service did not answer.")
            }
            Some(ServiceAnswer::Ignore) => {
                let own = self.by_permissions(principal);
                let detail = format!(
                    "The authorization service leaves it to the client's permissions. {}",
                    own.detail
                );
                CheckResponse { detail, ..own }
            }
        }
    }

    fn by_permissions(&self, principal: Option<&Principal>) -> CheckResponse {
        let Some(principal) = principal else {
            return response(None, &format!("{UNKNOWN} Name a user to check it."));
        };
        if !principal.has_own_permissions() && !principal.asks_service() {
            return response(Some(true), UNRESTRICTED);
        }
        if principal.decide(&self.question(), ServiceAnswer::Ignore) != Decision::Allowed {
            return response(Some(false), "No permission allows it.");
        }
        let rule = match self.is_publish {
            true => principal.rule_to_publish(&self.filter.filter, self.qos, self.retain),
            false => principal.rule_to_subscribe(self.filter, self.qos),
        };
        let Some(rule) = rule.map(rule_view) else {
            return response(Some(true), "The Mosquitto ACL file allows it.");
        };
        let of_role = if rule.role.is_empty() {
            String::new()
        } else {
            format!(" of the role {}", rule.role)
        };
        let detail = format!(
            "The permission {}{of_role} allows it.",
            rule.permission.topic
        );
        CheckResponse {
            rule: Some(rule),
            ..response(Some(true), &detail)
        }
    }
}

/// `allowed` is `None` if it is not known.
fn response(allowed: Option<bool>, detail: &str) -> CheckResponse {
    CheckResponse {
        allowed: allowed == Some(true),
        known: allowed.is_some(),
        detail: detail.to_owned(),
        ..CheckResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_names_the_source_of_the_decision() {
        use DecisionSource::{Permissions, Service};
        let filter = SubscriptionFilter {
            share: None,
            filter: "a".into(),
        };
        let attempt = Attempt {
            is_publish: true,
            filter: &filter,
            qos: QoS::AtLeastOnce,
            retain: false,
        };
        let free = Principal::anonymous();
        let asking = Principal::anonymous().asking_service(0);
        for (principal, answer, expected) in [
            (Some(&free), None, (Some(true), Permissions)),
            (None, Some(ServiceAnswer::Allow), (Some(true), Service)),
            (
                Some(&asking),
                Some(ServiceAnswer::Deny),
                (Some(false), Service),
            ),
            (
                Some(&asking),
                Some(ServiceAnswer::Unavailable),
                (None, Service),
            ),
            (
                Some(&asking),
                Some(ServiceAnswer::Ignore),
                (Some(false), Permissions),
            ),
            (None, Some(ServiceAnswer::Ignore), (None, Permissions)),
        ] {
            let response = attempt.decide(principal, answer);
            assert_eq!(
                (response.known.then_some(response.allowed), response.source),
                expected,
                "{response:?}"
            );
            assert_eq!(
                response.detail.contains("authorization service"),
                answer.is_some()
            );
        }
    }
}
