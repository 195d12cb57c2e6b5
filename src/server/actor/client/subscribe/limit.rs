//! Enforces the limit on a client's subscriptions, and charges their memory.

use std::time::Duration;

use crate::actor::client::Client;
use crate::actor::findings::Kind;
use crate::actor::memory::charge::{Cost, Lack};
use crate::actor::memory::state::Need;
use crate::actor::memory::state::disk_budget::StoredCharge;
use crate::mqtt::ReasonCode;
use crate::replica::State;
use crate::replica::command::SubscriptionRecord;
use crate::replica::footprint::added_subscription_bytes;
use crate::routing::{Table, filter_weight};
use crate::session::{Subscription, Ticket};
use crate::telemetry::RateLimited;

static AT_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(5));

/// A device with a clean start must subscribe again after each connect. Up to this weight, it can
/// do so when the cluster has no room for growth.
const ORDINARY_WEIGHT: usize = 32;

fn price<'a>(routing: &Table, subscriptions: impl IntoIterator<Item = &'a Subscription>) -> u64 {
    subscriptions
        .into_iter()
        .map(|it| added_subscription_bytes(routing, &it.filter))
        .sum()
}

impl Client {
    /// Stores the subscriptions, unless the session would then have too many or the memory is full.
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
        let node = self.local.node();
        let bytes = price(&node.routing, &subscriptions);
        if self.rules().limits.allows_subscriptions(count, weight)
            && node.memory_admission().is_ample(Need::Growth, bytes)
            && let Ok(charge) = node.try_charge(Cost::item(Need::Growth, bytes))
        {
            return self.subscribe(ticket, subscriptions, Some(charge));
        }
        // No further packet is handled until then, so none overtakes this one.
        self.extras.get_mut().subscribe.counts_subscriptions = true;
        self.defer(
            std::future::ready(subscriptions),
            move |subscriptions, client, ctx| {
                client.extras.get_mut().subscribe.counts_subscriptions = false;
                let (stored, new) = client.count_subscriptions(&subscriptions);
                if new.is_empty() {
                    return client.subscribe(ticket, subscriptions, None);
                }
                let weight = client.weight_with(new.iter().copied());
                if !client
                    .rules()
                    .limits
                    .allows_subscriptions(stored + new.len(), weight)
                {
                    client.report_too_many_subscriptions();
                } else if let Some(charge) = client.reserve_subscriptions(new, weight) {
                    return client.subscribe(ticket, subscriptions, Some(charge));
                }
                let codes = vec![ReasonCode::QuotaExceeded; subscriptions.len()];
                client
                    .machine
                    .handle_subscribed(ticket, &codes, client.now, &mut client.effects);
                client.run_effects(ctx);
            },
        );
    }

    fn report_too_many_subscriptions(&mut self) {
        let client_id = self
            .identity
            .as_ref()
            .map(|it| crate::actor::auth::loggable_id(it.client()));
        crate::warn_limited!(
            AT_LIMIT,
            ?client_id,
            "refused a SUBSCRIBE beyond restrictions/per-client/max-subscriptions"
        );
        self.note_too_many_subscriptions();
        self.machine.set_quota_cause(None);
    }

    /// Charges the memory of `new` subscriptions, with which the session has this `weight`. Records
    /// a refusal.
    pub(in crate::actor::client) fn reserve_subscriptions<'a>(
        &mut self,
        new: impl IntoIterator<Item = &'a Subscription>,
        weight: usize,
    ) -> Option<StoredCharge> {
        let need = if !self.is_resumed && weight <= ORDINARY_WEIGHT {
            Need::Work
        } else {
            Need::Growth
        };
        let node = self.local.node();
        let charge = node.charge(Cost::item(need, price(&node.routing, new)));
        if let Err(lack) = charge {
            let finding = match lack {
                Lack::Disk => "SUBSCRIBE: a node has reached its disk reserve",
                _ => "SUBSCRIBE: the cluster's memory is full",
            };
            self.note_own(Kind::RefusedAtLimit, finding);
            let cause = (lack != Lack::Disk).then_some(crate::session::QuotaCause::Memory);
            self.machine.set_quota_cause(cause);
        }
        charge.ok()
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
        let Some(identity) = &self.identity else {
            return (0, Vec::new());
        };
        let count = |state: &State| {
            let stored = &state.stored_session(identity.client())?.subscriptions;
            Some((
                stored.len(),
                asked
                    .iter()
                    .filter(|it| !stored.contains_key(&it.filter))
                    .collect(),
            ))
        };
        self.local
            .node()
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
