//! Removes subscriptions that a client is no longer permitted to have, and the messages they
//! queued.
//!
//! Permissions are checked on connect, on re-authentication and after a change of the users or
//! roles. Forbidden subscriptions are removed before anything else is delivered. Queued messages
//! that match no remaining subscription are dropped, with the reason that HiveMQ gives when an
//! extension prevents a message.

use std::sync::Arc;

use actix::Context;
use bytestring::ByteString;

use crate::actor::context::{ServerContext, withdrawn};
use crate::actor::findings::Kind;
use crate::actor::mailbox::inbox::Mailbox;
use crate::actor::mailbox::messages::Identity;
use crate::actor::shared;
use crate::auth::Principal;
use crate::auth::principal::Refreshed;
use crate::cluster::SubmitError;
use crate::mqtt::{Delivery, GroupId, QoS, ReasonCode, Source, SubscriptionFilter, topic_filter};
use crate::replica::command::QueueStep;
use crate::replica::{Command, ConnectionRef, State};
use crate::session::kubemq;
use crate::signal::DropReason;

use super::Client;

/// Allows for the clock of the node that received a message. Later messages skip a check.
const CLOCK_SKEW_MS: u64 = 60_000;

/// Subscriptions removed from the session for lack of permission.
#[derive(Debug, Default)]
pub(super) struct Withdrawn(Vec<SubscriptionFilter>);

/// Finds the stored subscriptions that the client is not permitted to have.
pub(super) fn forbidden_filters(node: &ServerContext, identity: &Identity, principal: &Principal) -> Vec<SubscriptionFilter> {
    if principal.is_unrestricted() {
        return Vec::new();
    }
    let forbidden = |state: &State| Some(withdrawn::forbidden(state.session(identity.client())?, principal));
    node.cluster().and_then(|cluster| cluster.read(identity.shard, forbidden)?).unwrap_or_default()
}

/// Removes subscriptions on all nodes. Also returns `Ok` if the connection was taken over, because
/// the shard then closes it.
pub(super) async fn withdraw(
    node: Arc<ServerContext>,
    identity: Identity,
    connection: ConnectionRef,
    filters: Vec<SubscriptionFilter>,
) -> Result<Vec<SubscriptionFilter>, SubmitError> {
    if filters.is_empty() {
        return Ok(filters);
    }
    let command = Command::Unsubscribe { client: identity.client().clone(), connection, filters: filters.clone() };
    let submitted = node.cluster().ok_or(SubmitError::Unavailable)?.submit_everywhere(identity.shard, command);
    submitted.await?;
    withdrawn::report(&node, &identity.facts, &filters);
    Ok(filters)
}

/// The most withdrawn filters remembered per connection. A client that exceeds this through
/// repeated re-authentication is disconnected.
const WITHDRAWN_MAX: usize = 1_000;

impl Withdrawn {
    fn add(&mut self, filters: Vec<SubscriptionFilter>) {
        let new: Vec<_> = filters.into_iter().filter(|filter| !self.0.contains(filter)).collect();
        self.0.extend(new);
    }

    fn has_group(&self, group: &GroupId) -> bool {
        self.0.iter().any(|filter| filter.share.as_ref() == Some(&group.share) && filter.filter == group.filter)
    }

    fn matches(&self, topic: &str) -> bool {
        self.0.iter().any(|filter| filter.share.is_none() && topic_filter::matches(&filter.filter, topic))
    }
}

impl Client {
    fn withdrawn(&self) -> Option<&Withdrawn> {
        self.extras.get()?.withdrawn.as_deref()
    }

    /// Stops deliveries for these subscriptions, including deliveries that are already waiting.
    pub(super) fn revoke(&mut self, filters: Vec<SubscriptionFilter>) {
        if filters.is_empty() {
            return;
        }
        self.extras.get_mut().withdrawn.get_or_insert_default().add(filters);
        for delivery in self.delayed.take() {
            let allowed = self.allowed(delivery);
            self.delayed.get_mut().extend(allowed);
        }
    }

    /// Allows deliveries again for filters that the client is subscribing to again.
    pub(super) fn restore<'a>(&mut self, filters: impl Iterator<Item = &'a SubscriptionFilter>) {
        let Some(extras) = self.extras.existing() else { return };
        let Some(withdrawn) = &mut extras.withdrawn else { return };
        filters.for_each(|filter| withdrawn.0.retain(|gone| gone != filter));
        extras.withdrawn.take_if(|withdrawn| withdrawn.0.is_empty());
    }

    /// Subscribes an accepted client to reloads of the credentials, and applies any that happened
    /// during its login.
    pub(super) fn follow_credentials(&mut self) {
        if let Some(service) = self.local.node().auth_service().filter(|_| self.admission.is_accepted()) {
            service.watch(self.connection.connection, Mailbox::new(Arc::clone(&self.inbox)), &self.principal);
            self.refresh_permissions();
        }
    }

    /// Gives the client the permissions that it has under the current credentials. It is
    /// disconnected if its user is gone or its Will is forbidden, because only the end of a
    /// connection can discard a Will.
    pub(super) fn refresh_permissions(&mut self) {
        let Some(service) = self.local.node().auth_service() else { return };
        if !self.admission.is_accepted() || self.has_ended() {
            return;
        }
        let reason = match service.refresh(&self.principal) {
            Refreshed::Unchanged => return,
            Refreshed::Changed(principal) if self.is_will_allowed(&principal) => {
                self.reauthorize(&principal);
                self.principal = Arc::new(principal);
                return self.machine.set_principal(Arc::clone(&self.principal));
            }
            Refreshed::Changed(_) => "the will may not be published any more",
            Refreshed::UserRemoved => service.revocation(&self.principal),
        };
        if let Some(identity) = &self.identity {
            self.note_finding(identity.client(), Kind::Revoked, reason, identity.facts.username.as_deref().unwrap_or_default());
        }
        self.flags.will_revoked = true;
        self.machine.disconnect(ReasonCode::NotAuthorized, reason, true, self.now, &mut self.effects);
    }

    fn is_will_allowed(&self, principal: &Principal) -> bool {
        let (Some(cluster), Some(identity)) = (self.local.node().cluster(), &self.identity) else { return true };
        let will = |state: &State| Some(Arc::clone(&state.session(identity.client())?.will.as_ref()?.message));
        let will = cluster.read(identity.shard, will).flatten();
        will.is_none_or(|will| principal.may_publish(kubemq::will_topic(&will.topic), will.qos, will.retain))
    }

    /// Checks the session's subscriptions against new permissions.
    pub(super) fn reauthorize(&mut self, principal: &Principal) {
        let Some(identity) = self.identity.clone() else { return };
        let filters = forbidden_filters(self.local.node(), &identity, principal);
        self.revoke(filters);
        // Also check pending SUBSCRIBEs, which were authorized with the old permissions.
        self.defer(std::future::ready(identity), |identity, client, ctx| client.withdraw_forbidden(identity, ctx));
    }

    fn withdraw_forbidden(&mut self, identity: Identity, ctx: &mut Context<Self>) {
        let node = Arc::clone(self.local.node());
        let filters = forbidden_filters(&node, &identity, &self.principal);
        if filters.is_empty() {
            return;
        }
        if self.withdrawn().is_some_and(|withdrawn| withdrawn.0.len() > WITHDRAWN_MAX) {
            let reason = "too many subscriptions were revoked";
            self.machine.disconnect(ReasonCode::QuotaExceeded, reason, true, self.now, &mut self.effects);
            return self.run_effects(ctx);
        }
        self.revoke(filters.clone());
        let withdrawn = withdraw(node, identity, self.connection, filters);
        self.defer_first(withdrawn, |withdrawn, client, ctx| {
            if withdrawn.is_err() {
                client.unavailable();
            }
            client.disconnect_if_assigned();
            client.run_effects(ctx);
        });
    }

    /// Returns the delivery, unless the client may not read it or it matches only withdrawn subscriptions.
    pub(super) fn allowed(&mut self, delivery: Delivery) -> Option<Delivery> {
        if matches!(delivery.source, Source::Queue { .. }) && self.disconnect_if_assigned() {
            return None;
        }
        if !self.principal.may_receive(&delivery.message.topic) || self.was_withdrawn_offline(&delivery) {
            return self.prevent(&delivery);
        }
        let (Some(withdrawn), Some(identity)) = (self.withdrawn(), &self.identity) else { return Some(delivery) };
        if let Source::Share { group, seq } = &delivery.source {
            if !withdrawn.has_group(group) {
                return Some(delivery);
            }
            if delivery.qos != QoS::AtMostOnce {
                self.return_to_group(group, *seq);
                return None;
            }
        } else {
            let topic = &delivery.message.topic;
            if !withdrawn.matches(topic) || self.still_subscribed(withdrawn, identity.client(), topic) {
                return Some(delivery);
            }
        }
        self.prevent(&delivery)
    }

    /// Whether the message was queued for a subscription that was removed, for lack of permission, before this
    /// connection began.
    fn was_withdrawn_offline(&self, Delivery { source, message, .. }: &Delivery) -> bool {
        let (Source::Queue { .. }, Some(identity)) = (source, &self.identity) else { return false };
        let node = self.local.node();
        message.received_at_ms <= identity.facts.connected_at_ms.saturating_add(CLOCK_SKEW_MS)
            && node.auth_service().is_some_and(|service| service.built_in().is_some())
            && !self.has_grammar()
            && !self.principal.has_rule_to_receive(&message.topic)
            && !self.still_subscribed(&Withdrawn::default(), identity.client(), &message.topic)
    }

    /// Returns a delayed delivery, unless a reload of the ACL has forbidden it meanwhile. A message of
    /// a shared subscription then returns to its group. It cannot circulate, because `allowed` drops it
    /// if it comes back. Deliveries with KubeMQ's grammar no longer have the topics that the ACL names.
    pub(super) fn still_readable(&mut self, delivery: Delivery) -> Option<Delivery> {
        if self.has_grammar() || self.principal.may_receive(&delivery.message.topic) {
            return Some(delivery);
        }
        if let Source::Share { group, seq } = &delivery.source {
            self.return_to_group(group, *seq);
            return None;
        }
        self.prevent(&delivery)
    }

    fn return_to_group(&mut self, group: &GroupId, seq: u64) {
        shared::refuse(self.local.node(), group, seq, self.connection);
        if let Some(extras) = self.extras.existing() {
            extras.shared.release(group, seq);
        }
    }

    fn prevent(&mut self, delivery: &Delivery) -> Option<Delivery> {
        if let Source::Queue { seq } = delivery.source {
            self.sent_seq = self.sent_seq.max(seq);
        }
        self.not_delivered(delivery, QueueStep::Dropped(DropReason::ExtensionPreventedOutbound));
        None
    }

    /// Disconnects the client if it has unsent messages assigned by a shared subscription that was
    /// withdrawn. Only the end of the connection returns those messages to the group.
    pub(super) fn disconnect_if_assigned(&mut self) -> bool {
        let (Some(withdrawn), Some(identity)) = (self.withdrawn(), &self.identity) else { return false };
        let unsent =
            |state: &State| state.assigned_after(identity.client(), self.sent_seq).any(|group| withdrawn.has_group(group));
        let parts = self.local.node().cluster().and_then(|cluster| cluster.read(identity.shard, unsent)).unwrap_or_default();
        if parts {
            let reason = "a shared subscription is not allowed any more";
            self.machine.disconnect(ReasonCode::ServerBusy, reason, true, self.now, &mut self.effects);
        }
        parts
    }

    /// Whether a remaining subscription matches. The routing table may still hold withdrawn ones.
    fn still_subscribed(&self, withdrawn: &Withdrawn, client: &ByteString, topic: &str) -> bool {
        let subscriptions = self.local.node().routing.subscriptions_of(client);
        let mut subscriptions = subscriptions.iter().map(|(filter, ..)| filter).filter(|filter| filter.share.is_none());
        subscriptions.any(|filter| topic_filter::matches(&filter.filter, topic) && !withdrawn.0.contains(filter))
    }
}
