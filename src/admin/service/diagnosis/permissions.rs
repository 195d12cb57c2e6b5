//! What a client may do: with the permissions of its connection, or else with those of its user.

use bytestring::ByteString;
use futures_util::future::{OptionFuture, join_all};
use troupemq_core::replica::ConnectionRef;
use troupemq_core::signal::ConnectionFacts;
use troupemq_mqtt::{QoS, ReasonCode, SubscriptionFilter, topic_filter, topic_name};
use troupemq_server::actor::auth::authorizer::Subject;
use troupemq_server::actor::auth::state::bridged_topics::is_brokers_own;
use troupemq_server::actor::worker::inspection;
use troupemq_session::auth::{Principal, Request as Login};
use troupemq_session::kubemq;
use troupemq_session::mount::{MountPoint, own_client_id};

use super::condition::{Condition, EmqxPrefix};
use super::decision::Attempt;
use super::text;
use super::topic_check::{self, Situation};
use crate::rest::ApiError;
use crate::rest::model::{CheckRequest, CheckResponse, CheckedActivity, DecisionSource};
use crate::service::Admin;
use crate::service::clients::is_internal;
use crate::service::peers::Request;

const MATCHES_MAX: usize = 100;
const ASKED_WITHOUT_LOGIN: &str = " The client is not connected as this user, so the request lacked its listener and what only a login gives.";

/// The topic as a filter, and the levels of QoS to try.
fn parse(request: &CheckRequest) -> Result<(SubscriptionFilter, Vec<QoS>), ApiError> {
    let topic = ByteString::from(request.topic.as_str());
    let is_publish = request.activity == CheckedActivity::Publish;
    let filter = match is_publish {
        true => topic_name::is_valid(&topic).then(|| SubscriptionFilter {
            share: None,
            filter: topic.clone(),
        }),
        false => SubscriptionFilter::parse(&topic).ok(),
    };
    let allowed = if is_publish {
        "a topic without + and #"
    } else {
        "a topic or a topic filter"
    };
    let filter = filter.filter(|_| u16::try_from(topic.len()).is_ok());
    let filter = filter.ok_or_else(|| {
        ApiError::invalid(format_args!(
            "The field 'topic' is invalid: expected {allowed}"
        ))
    })?;
    let levels: Vec<QoS> = (0..=2)
        .filter(|level| request.qos.is_none_or(|qos| qos == *level))
        .filter_map(QoS::from_bits)
        .collect();
    if levels.is_empty() {
        Err(ApiError::invalid(
            "The field 'qos' is invalid: allowed are 0 to 2",
        ))
    } else {
        Ok((filter, levels))
    }
}

fn mount_refusal(code: ReasonCode) -> &'static str {
    if code == ReasonCode::NotAuthorized {
        "A client with a mount point can use no topic that begins with $, except the reports about its messages."
    } else {
        "With the mount point, the topic is too long or not valid."
    }
}

impl Admin {
    /// The permissions that a login would get now. `None` if only a login can tell.
    pub(in crate::service) fn stored_principal(
        &self,
        id: &str,
        user: Option<&str>,
    ) -> Option<Principal> {
        let mount_point = self.mount_point(id);
        let prefix = mount_point.as_ref().map(MountPoint::prefix);
        let login = Login {
            client_id: own_client_id(id, prefix).into(),
            ..Login::default()
        };
        let principal = match self.node.auth_service() {
            Some(service) => service.rbac()?.principal(&user?.into(), &login)?,
            None => Principal::anonymous(),
        };
        Some(self.node.stored_principal(principal, prefix))
    }

    pub(crate) async fn check_permission(
        &self,
        request: &CheckRequest,
    ) -> Result<CheckResponse, ApiError> {
        let mut request = request.clone();
        if request.activity == CheckedActivity::Subscribe {
            request.topic = self.expand_queue_prefix(&request.topic);
        }
        let (own, _) = parse(&request)?;
        let id = request.client_id.as_str();
        self.catch_up([
            self.node.shard_of(id),
            troupemq_core::replica::access::SHARD,
        ])
        .await?;
        let mounted = self
            .mount_point(id)
            .map(|mount_point| mount_point.mount_filter(&own))
            .transpose();
        let asked = mounted
            .clone()
            .ok()
            .flatten()
            .unwrap_or_else(|| own.clone());
        let session = self.read(self.node.shard_of(id), |state| {
            let session = state.stored_session(id).filter(|_| !is_internal(id))?;
            let matching = session.subscriptions.iter().filter(|(it, _)| {
                !kubemq::is_marker(it) && topic_filter::overlap(&asked.filter, &it.filter)
            });
            let situation = Situation {
                has_session: true,
                is_connected: session.connection.is_some(),
                refuses_messages: !session.queue_head.discard_oldest
                    && matches!(
                        Condition::of_stored_queue(state, session),
                        Some(Condition::QueueFull { .. })
                    ),
                is_prevented: false,
                refusal: None,
                matching: matching
                    .take(MATCHES_MAX)
                    .map(|(filter, record)| (filter.clone(), record.options.qos))
                    .collect(),
            };
            Some((session.connection, Some(session.facts.clone()), situation))
        })?;
        let (connection, facts, mut situation) = session.unwrap_or_default();
        situation.is_prevented = match request.activity {
            CheckedActivity::Publish => self.node.settings.prevented.is_inbound(&asked.filter, id),
            CheckedActivity::Subscribe => {
                self.node.settings.prevented.is_outbound(&asked.filter, id)
            }
        };
        let of_mount_point = mounted
            .err()
            .filter(|_| EmqxPrefix::of(&own.filter).is_none())
            .map(mount_refusal);
        situation.refusal = of_mount_point.or_else(|| self.refusal_of(&request, &own.filter));
        let own_user = facts.as_ref().and_then(|facts| facts.username.as_deref());
        let user = request
            .username
            .as_deref()
            .filter(|name| !name.is_empty())
            .or(own_user);
        let live: Option<CheckResponse> = match connection.filter(|_| user == own_user) {
            Some(connection) => {
                self.ask(
                    connection.node,
                    &Request::CheckPermission(connection, request.clone()),
                    self.check_timeout(),
                )
                .await?
            }
            None => None,
        };
        situation.refuses_messages |= live
            .as_ref()
            .is_some_and(|live| live.succeeds == Some(false));
        let answer = match live {
            Some(answer) => answer,
            None => {
                self.decide_without_connection(&request, user, facts.as_deref())
                    .await?
            }
        };
        request.topic = asked.full().to_string();
        let mut response = topic_check::complete(&request, &situation, answer);
        if asked != own {
            response.explanation = format!(
                "With the mount point, the topic is {}. {}",
                request.topic, response.explanation
            );
        }
        Ok(response)
    }

    /// Asks the service if there is a `subject`. It is enough that one QoS is allowed.
    async fn decide(
        &self,
        request: &CheckRequest,
        principal: Option<&Principal>,
        subject: Option<&Subject>,
    ) -> Result<CheckResponse, ApiError> {
        let (filter, levels) = parse(request)?;
        let is_publish = request.activity == CheckedActivity::Publish;
        let service = self.node.authorizer().zip(subject);
        let mut responses = Vec::new();
        for qos in levels {
            let attempt = Attempt {
                is_publish,
                filter: &filter,
                qos,
                retain: request.retain,
            };
            let answer = OptionFuture::from(
                service.map(|(service, subject)| service.ask(subject, &attempt.question())),
            );
            responses.push(async move { attempt.decide(principal, answer.await) });
        }
        let responses = join_all(responses).await;
        Ok(responses
            .into_iter()
            .min_by_key(|it| (!it.allowed, it.known))
            .unwrap_or_default())
    }

    async fn decide_without_connection(
        &self,
        request: &CheckRequest,
        user: Option<&str>,
        facts: Option<&ConnectionFacts>,
    ) -> Result<CheckResponse, ApiError> {
        let id = request.client_id.as_str();
        let principal = self.stored_principal(id, user);
        let mount_point = self.mount_point(id);
        let prefix = mount_point.as_ref().map(MountPoint::prefix);
        let subject = Subject {
            client_id: own_client_id(id, prefix).into(),
            user_name: user.map(Into::into),
            address: facts.and_then(|facts| facts.client_ip.clone()),
            common_name: facts.and_then(|facts| facts.common_name()).map(Into::into),
            attributes: principal
                .as_ref()
                .map(|it| it.attributes().clone())
                .unwrap_or_default(),
            mount_point: prefix.map(Into::into),
            ..Subject::default()
        };
        let mut response = self
            .decide(request, principal.as_ref(), Some(&subject))
            .await?;
        if response.source == DecisionSource::Service && response.known {
            response.detail.push_str(ASKED_WITHOUT_LOGIN);
        }
        Ok(response)
    }

    /// Whether the filter is for one of the broker's own topics that the configuration leaves off.
    pub(super) fn is_topic_off(&self, filter: &str) -> bool {
        topic_name::is_reserved(filter)
            && !self.node.bridged_topics.contains(filter)
            && filter
                .split('/')
                .next()
                .is_some_and(|level| self.control.is_topic_off(level))
    }

    /// Why the broker accepts no such message, whatever the permissions are.
    fn refusal_of(&self, request: &CheckRequest, topic: &str) -> Option<&'static str> {
        let settings = &self.node.settings.session;
        let is_reserved =
            topic_name::is_reserved(topic) && !self.node.bridged_topics.contains(topic);
        if request.activity == CheckedActivity::Subscribe {
            if let Some(prefix) = EmqxPrefix::of(topic).filter(|_| is_reserved) {
                return Some(text::unreachable(prefix).0);
            }
            if self.is_topic_off(topic) {
                return Some(text::TOPIC_OFF);
            }
            let is_own = is_brokers_own(topic)
                || ["$presence", "$sparkplug/"]
                    .iter()
                    .any(|prefix| topic.starts_with(prefix));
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

    /// `None` if the connection has ended. `succeeds` is false if its in-memory queue refuses
    /// messages.
    pub(in crate::service) async fn check_local_permission(
        &self,
        connection: ConnectionRef,
        request: &CheckRequest,
    ) -> Result<Option<CheckResponse>, ApiError> {
        let Some(view) = self.inspect(connection).await else {
            return Ok(None);
        };
        let queued = inspection::queue(&self.node, connection.connection, 0)
            .await
            .len;
        let is_full = !self.node.settings.queue.discard_oldest
            && Condition::of_memory_queue(&self.node, queued).is_some();
        let response = self
            .decide(request, Some(&view.principal), view.subject.as_deref())
            .await?;
        Ok(Some(CheckResponse {
            succeeds: is_full.then_some(false),
            ..response
        }))
    }
}
