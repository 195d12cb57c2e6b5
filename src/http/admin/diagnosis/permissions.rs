//! What a client may do: with the permissions of its connection, or else with those of its user.

use bytestring::ByteString;
use troupemq_core::replica::ConnectionRef;
use troupemq_mqtt::{QoS, SubscriptionFilter, topic_filter, topic_name};
use troupemq_server::actor::context::bridged_topics::is_brokers_own;
use troupemq_server::actor::worker::inspection;
use troupemq_session::auth::principal::Rule;
use troupemq_session::auth::{Principal, Request as Login};
use troupemq_session::kubemq;

use super::condition::Condition;
use super::topic_check::{self, Situation};
use crate::admin::Admin;
use crate::admin::clients::is_internal;
use crate::admin::peers::{Request, TIMEOUT};
use crate::admin::users::permission_view;
use crate::rest::ApiError;
use crate::rest::model::{CheckRequest, CheckResponse, CheckedActivity, ClientPermissions, PermissionRule};

const RULES_MAX: usize = 200;
const MATCHES_MAX: usize = 100;
const UNRESTRICTED: &str = "The client may use every topic, because no permissions apply to it.";
const UNKNOWN: &str =
    "The permissions are not known: the client is not connected, and no enabled user with roles is known for it.";

fn rule_view((role, permission): Rule<'_>) -> PermissionRule {
    PermissionRule { role: role.id.to_string(), permission: permission_view(permission) }
}

pub(super) fn view(principal: Option<&Principal>) -> ClientPermissions {
    let rules: Vec<PermissionRule> = principal.into_iter().flat_map(Principal::rules).take(RULES_MAX).map(rule_view).collect();
    let detail = match principal {
        None => UNKNOWN,
        Some(principal) if principal.has_acl() => "A Mosquitto ACL file decides. Check a topic to see its result.",
        Some(principal) if principal.is_unrestricted() => UNRESTRICTED,
        Some(_) if rules.is_empty() => {
            "The client has no permission, so it can neither publish nor subscribe. Give its user a role."
        }
        Some(_) => "The client may do what one of these permissions allows.",
    };
    ClientPermissions { detail: detail.to_owned(), rules }
}

/// The topic as a filter, and the levels of QoS to try.
fn parse(request: &CheckRequest) -> Result<(SubscriptionFilter, Vec<QoS>), ApiError> {
    let (topic, is_publish) = (ByteString::from(request.topic.as_str()), request.activity == CheckedActivity::Publish);
    let filter = match is_publish {
        true => topic_name::is_valid(&topic).then(|| SubscriptionFilter { share: None, filter: topic.clone() }),
        false => SubscriptionFilter::parse(&topic).ok(),
    };
    let allowed = if is_publish { "a topic without + and #" } else { "a topic or a topic filter" };
    let filter = filter.filter(|_| u16::try_from(topic.len()).is_ok());
    let filter = filter.ok_or_else(|| ApiError::invalid(format_args!("The field 'topic' is invalid: expected {allowed}")))?;
    let levels: Vec<QoS> =
        (0..=2).filter(|level| request.qos.is_none_or(|qos| qos == *level)).filter_map(QoS::from_bits).collect();
    if levels.is_empty() {
        Err(ApiError::invalid("The field 'qos' is invalid: allowed are 0 to 2"))
    } else {
        Ok((filter, levels))
    }
}

fn decide(principal: Option<&Principal>, request: &CheckRequest) -> Result<CheckResponse, ApiError> {
    let ((filter, levels), is_publish) = (parse(request)?, request.activity == CheckedActivity::Publish);
    let answer = |allowed, rule, detail: &str| CheckResponse {
        allowed,
        known: principal.is_some(),
        rule,
        detail: detail.to_owned(),
        ..CheckResponse::default()
    };
    let Some(principal) = principal else { return Ok(answer(false, None, &format!("{UNKNOWN} Name a user to check it."))) };
    let is_allowed = |qos: &QoS| match is_publish {
        true => principal.may_publish(&request.topic, *qos, request.retain),
        false => principal.may_subscribe(&filter, *qos),
    };
    let Some(qos) = levels.into_iter().find(is_allowed) else { return Ok(answer(false, None, "No permission allows it.")) };
    let rule = if is_publish {
        principal.rule_to_publish(&request.topic, qos, request.retain)
    } else {
        principal.rule_to_subscribe(&filter, qos)
    };
    Ok(match rule.map(rule_view) {
        Some(rule) => {
            let of_role = if rule.role.is_empty() { String::new() } else { format!(" of the role {}", rule.role) };
            let detail = format!("The permission {}{of_role} allows it.", rule.permission.topic);
            answer(true, Some(rule), &detail)
        }
        None => answer(true, None, if principal.has_acl() { "The Mosquitto ACL file allows it." } else { UNRESTRICTED }),
    })
}

impl Admin {
    /// The permissions that a login would get now. `None` if only a login can tell.
    pub(in crate::admin) fn stored_principal(&self, client_id: &str, user: Option<&str>) -> Option<Principal> {
        let Some(service) = self.node.auth_service() else { return Some(Principal::anonymous()) };
        service.rbac()?.principal(&user?.into(), &Login { client_id: client_id.into(), ..Login::default() })
    }

    pub(crate) async fn check_permission(&self, request: &CheckRequest) -> Result<CheckResponse, ApiError> {
        let ((asked, _), id) = (parse(request)?, request.client_id.as_str());
        self.catch_up([self.node.shard_of(id), troupemq_core::replica::access::SHARD]).await?;
        let session = self.read(self.node.shard_of(id), |state| {
            let session = state.session(id).filter(|_| !is_internal(id))?;
            let matching = session
                .subscriptions
                .iter()
                .filter(|(it, _)| !kubemq::is_marker(it) && topic_filter::overlap(&asked.filter, &it.filter));
            let situation = Situation {
                has_session: true,
                is_connected: session.connection.is_some(),
                refuses_messages: !session.queue_head.discard_oldest && Condition::of_stored_queue(state, session).is_some(),
                is_prevented: false,
                refusal: None,
                matching: matching.take(MATCHES_MAX).map(|(filter, record)| (filter.clone(), record.options.qos)).collect(),
            };
            Some((session.connection, session.facts.username.clone(), situation))
        })?;
        let (connection, own_user, mut situation) = session.unwrap_or_default();
        situation.is_prevented = match request.activity {
            CheckedActivity::Publish => self.node.settings.prevented.is_inbound(&asked.filter, id),
            CheckedActivity::Subscribe => self.node.settings.prevented.is_outbound(&asked.filter, id),
        };
        situation.refusal = self.refusal_of(request, &asked.filter);
        let user = request.username.as_deref().filter(|name| !name.is_empty()).or(own_user.as_deref());
        let live: Option<CheckResponse> = match connection.filter(|_| user == own_user.as_deref()) {
            Some(connection) => {
                self.ask(connection.node, &Request::CheckPermission(connection, request.clone()), TIMEOUT).await?
            }
            None => None,
        };
        situation.refuses_messages |= live.as_ref().is_some_and(|live| live.succeeds == Some(false));
        let answer = live.map_or_else(|| decide(self.stored_principal(id, user).as_ref(), request), Ok)?;
        Ok(topic_check::complete(request, &situation, answer))
    }

    /// Why the broker accepts no such message, whatever the permissions are.
    fn refusal_of(&self, request: &CheckRequest, topic: &str) -> Option<&'static str> {
        let settings = &self.node.settings.session;
        let is_reserved = topic_name::is_reserved(topic) && !self.node.bridged_topics.contains(topic);
        if request.activity == CheckedActivity::Subscribe {
            if is_reserved && topic.split('/').next().is_some_and(|level| self.control.is_topic_off(level)) {
                return Some("The broker publishes nothing there, because its configuration does not turn this topic on.");
            }
            let is_own = is_brokers_own(topic) || ["$presence", "$sparkplug/"].iter().any(|prefix| topic.starts_with(prefix));
            (is_reserved && !is_own && topic_name::is_valid(topic))
                .then_some("No client can publish to this topic, because it begins with $.")
        } else if is_reserved && !topic.starts_with("$reply/") {
            Some("Topics that begin with $ are reserved for the broker.")
        } else if topic.len() > usize::from(settings.max_topic_length) {
            Some("The topic is longer than restrictions/max-topic-length.")
        } else if request.retain && !settings.retained_messages {
            Some("Retained messages are turned off.")
        } else {
            None
        }
    }

    /// `None` if the connection has ended. `succeeds` is false if its in-memory queue refuses messages.
    pub(in crate::admin) async fn check_local_permission(
        &self,
        connection: ConnectionRef,
        request: &CheckRequest,
    ) -> Result<Option<CheckResponse>, ApiError> {
        let Some(view) = self.inspect(connection).await else { return Ok(None) };
        let queued = inspection::queue(&self.node, connection.connection, 0, false).await.len;
        let is_full = !self.node.settings.queue.discard_oldest && Condition::of_memory_queue(&self.node, queued).is_some();
        Ok(Some(CheckResponse { succeeds: is_full.then_some(false), ..decide(Some(&view.principal), request)? }))
    }
}
