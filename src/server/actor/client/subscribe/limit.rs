//! Enforces the limit on a client's subscriptions.

use std::time::Duration;

use crate::actor::client::Client;
use crate::mqtt::ReasonCode;
use crate::replica::State;
use crate::replica::command::SubscriptionRecord;
use crate::routing::filter_weight;
use crate::session::{Subscription, Ticket};
use crate::telemetry::RateLimited;

static AT_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(5));

impl Client {
    /// Stores the subscriptions, unless the session would then have too many.
    pub(in crate::actor::client) fn subscribe_within_limit(
        &mut self,
        ticket: Ticket,
        subscriptions: Vec<Subscription>,
    ) {
        self.grant_subscribed(&subscriptions);
        // In `storing_bytes`, each filter that is not stored yet counts at least a record, and at
        // least its weight.
        let pending_bytes = self.inbound.storing_bytes();
        let pending_at_most = pending_bytes / size_of::<SubscriptionRecord>();
        let (stored, _) = self.count_subscriptions(&[]);
        let count = stored + pending_at_most + subscriptions.len();
        let weight = self.weight_with(&subscriptions) + pending_bytes;
        if self.rules().limits.allows_subscriptions(count, weight) {
            return self.subscribe(ticket, subscriptions);
        }
        // No further packet is handled until then, so none overtakes this one.
        self.extras.get_mut().subscribe.counts_subscriptions = true;
        self.defer(
            std::future::ready(subscriptions),
            move |subscriptions, client, ctx| {
                client.extras.get_mut().subscribe.counts_subscriptions = false;
                let (stored, new) = client.count_subscriptions(&subscriptions);
                let count = stored + new.len();
                let weight = client.weight_with(new);
                if count == stored || client.rules().limits.allows_subscriptions(count, weight) {
                    return client.subscribe(ticket, subscriptions);
                }
                let client_id = client
                    .identity
                    .as_ref()
                    .map(|it| crate::actor::auth::loggable_id(it.client()));
                crate::warn_limited!(
                    AT_LIMIT,
                    ?client_id,
                    "refused a SUBSCRIBE beyond restrictions/per-client/max-subscriptions"
                );
                client.note_too_many_subscriptions();
                let codes = vec![ReasonCode::QuotaExceeded; subscriptions.len()];
                client
                    .machine
                    .handle_subscribed(ticket, &codes, client.now, &mut client.effects);
                client.run_effects(ctx);
            },
        );
    }

    /// The weight of the session's subscriptions and of `new` ones.
    pub(in crate::actor::client) fn weight_with<'a>(
        &self,
        new: impl IntoIterator<Item = &'a Subscription>,
    ) -> usize {
        let routing = &self.local.node().routing;
        let stored = self
            .identity
            .as_ref()
            .map_or(0, |it| routing.weight_of(it.client()));
        new.into_iter()
            .fold(stored, |sum, it| sum + filter_weight(&it.filter))
    }

    /// The number of the session's subscriptions, and those in `asked` that it lacks.
    fn count_subscriptions<'a>(&self, asked: &'a [Subscription]) -> (usize, Vec<&'a Subscription>) {
        let (Some(identity), Some(cluster)) = (&self.identity, self.local.node().cluster()) else {
            return (0, Vec::new());
        };
        let count = |state: &State| {
            let stored = &state.session(identity.client())?.subscriptions;
            Some((
                stored.len(),
                asked
                    .iter()
                    .filter(|it| !stored.contains_key(&it.filter))
                    .collect(),
            ))
        };
        cluster
            .read(identity.shard, count)
            .flatten()
            .unwrap_or_default()
    }

    pub(in crate::actor::client) fn counts_subscriptions(&self) -> bool {
        self.extras
            .get()
            .is_some_and(|extras| extras.subscribe.counts_subscriptions)
    }
}
