//! Enforces the limits on a client's topic levels and subscriptions.

use std::time::Duration;

use crate::actor::context::client_rules::ClientRules;
use crate::mqtt::{Packet, PublishRefusal, ReasonCode};
use crate::replica::State;
use crate::replica::command::SubscriptionRecord;
use crate::session::{Registration, Subscription, Ticket};
use crate::telemetry::RateLimited;

use crate::actor::client::Client;

const TOO_MANY_LEVELS: &str = "the topic has more levels than restrictions/per-client/max-topic-levels allows";

static AT_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(5));

impl Client {
    pub(in crate::actor::client) fn rules(&self) -> ClientRules {
        self.local.node().client_rules.get().copied().unwrap_or_default()
    }

    /// Ends the connection, and returns true, if a topic or filter of the packet has too many levels.
    pub(in crate::actor::client) fn refuse_deep_topic(&mut self, packet: &Packet) -> bool {
        let limits = self.rules().limits;
        let code = match packet {
            Packet::Publish(publish) if limits.has_too_many_levels(&publish.topic) => {
                self.count_refusal(PublishRefusal::TopicInvalid);
                ReasonCode::TopicNameInvalid
            }
            Packet::Subscribe(subscribe) if subscribe.filters.iter().any(|it| limits.has_too_many_levels(&it.filter)) => {
                ReasonCode::TopicFilterInvalid
            }
            _ => return false,
        };
        self.machine.disconnect(code, TOO_MANY_LEVELS, true, self.now, &mut self.effects);
        true
    }

    /// Like `refuse_deep_topic`, for the Will.
    pub(in crate::actor::client) fn refuse_deep_will(&mut self, registration: &Registration) -> bool {
        let is_deep = registration.will.as_ref().is_some_and(|will| self.rules().limits.has_too_many_levels(&will.message.topic));
        if is_deep {
            self.machine.disconnect(ReasonCode::TopicNameInvalid, TOO_MANY_LEVELS, false, self.now, &mut self.effects);
            self.note_if_refused(&registration.client_id);
        }
        is_deep
    }

    /// Stores the subscriptions, unless the session would then have too many.
    pub(in crate::actor::client) fn subscribe_within_limit(&mut self, ticket: Ticket, subscriptions: Vec<Subscription>) {
        // Each filter that is not stored yet counts at least this much in `storing_bytes`.
        let pending_at_most = self.storing_bytes / size_of::<SubscriptionRecord>();
        let (stored, _) = self.count_subscriptions(&[]);
        if self.rules().limits.allows_subscriptions(stored + pending_at_most + subscriptions.len()) {
            return self.subscribe(ticket, subscriptions);
        }
        // No further packet is handled until then, so none overtakes this one.
        self.extras.get_mut().counts_subscriptions = true;
        self.defer(std::future::ready(subscriptions), move |subscriptions, client, ctx| {
            client.extras.get_mut().counts_subscriptions = false;
            let (stored, new) = client.count_subscriptions(&subscriptions);
            if new == 0 || client.rules().limits.allows_subscriptions(stored + new) {
                return client.subscribe(ticket, subscriptions);
            }
            let client_id = client.identity.as_ref().map(|it| crate::actor::auth::loggable_id(it.client()));
            crate::warn_limited!(AT_LIMIT, ?client_id, "refused a SUBSCRIBE beyond restrictions/per-client/max-subscriptions");
            let codes = vec![ReasonCode::QuotaExceeded; subscriptions.len()];
            client.machine.handle_subscribed(ticket, &codes, client.now, &mut client.effects);
            client.run_effects(ctx);
        });
    }

    /// The number of the session's subscriptions, and of those in `asked` that it lacks.
    fn count_subscriptions(&self, asked: &[Subscription]) -> (usize, usize) {
        let (Some(identity), Some(cluster)) = (&self.identity, self.local.node().cluster()) else { return (0, 0) };
        let count = |state: &State| {
            let stored = &state.session(identity.client())?.subscriptions;
            Some((stored.len(), asked.iter().filter(|it| !stored.contains_key(&it.filter)).count()))
        };
        cluster.read(identity.shard, count).flatten().unwrap_or_default()
    }
}
