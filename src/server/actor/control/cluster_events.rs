//! Converts cluster events into routing changes, and into messages for hubs, outbox consumers and
//! the signal bus.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::actor::context::ServerContext;
use crate::actor::context::observers::Seen;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{ConsumerItem, GroupItem, HubItem};
use crate::actor::order::earlier_wills;
use crate::actor::publish::backpressure;
use crate::actor::shared;
use crate::cluster::{Hooks, PeerMessage};
use crate::mqtt::{QoS, ReasonCode};
use crate::replica::access::{self, AccessChanges};
use crate::replica::{
    ConnectionRef, Event, NodeId, ShardId, State, StoredLimits, Subject, consumer,
};
use crate::routing::RouteState;
use crate::signal::removal::{Removal, RemovalReason};
use crate::signal::{Lifecycle, Receiver};
use crate::telemetry::event_log::Event as Recorded;

use super::{drain, peer_messages, skipped_events};

/// The server's implementation of the cluster's hooks.
pub struct NodeHooks(pub Arc<ServerContext>);

impl Hooks for NodeHooks {
    fn shard_loaded(&self, shard: ShardId, state: &State) {
        let routing = &self.0.routing;
        // Update the table in place. Publishers keep matching while a snapshot replaces a running
        // replica.
        let waiting: BTreeSet<_> = state.waiting_groups().collect();
        waiting
            .iter()
            .for_each(|group| routing.set_waiting(group, shard.0, true));
        for session in state.stored_sessions() {
            for (filter, _, _) in routing.subscriptions_of(&session.client) {
                if !session.subscriptions.contains_key(&filter) {
                    routing.unsubscribe(&session.client, &filter);
                }
            }
            let created = state.number_of(&Subject::Session(session.client.clone()));
            let state = RouteState {
                connection: session.connection.map(ConnectionRef::key),
                persistent: session.is_persistent(),
            };
            routing.set_state(shard.0, &session.client, state);
            // The route may be that of an earlier session.
            if let Some((route, created)) = routing.client(&session.client).zip(created) {
                route.raise_session_index(created);
            }
            for record in session.subscriptions.values() {
                routing.subscribe(
                    shard.0,
                    &session.client,
                    &record.filter,
                    record.options,
                    record.identifier,
                );
            }
        }
        for client in routing.clients_of(shard.0) {
            if state.stored_session(&client).is_none() {
                routing.remove_client(&client);
            }
        }
        for (group, _) in state.declared() {
            routing.set_declared(group, true);
        }
        routing.for_each_group(|group| {
            if routing.is_waiting(group, shard.0) && !waiting.contains(group) {
                routing.set_waiting(group, shard.0, false);
            }
            if self.0.shard_of_group(group) == shard
                && routing.is_declared(group)
                && !state.is_declared(group)
            {
                routing.set_declared(group, false);
            }
        });
        if shard == access::SHARD {
            self.0.guard.operator_bans().load(state.access());
        }
        earlier_wills::on_shard_loaded(&self.0, shard, state);
        skipped_events::on_shard_loaded(&self.0, shard, state);
        // A snapshot skips events, so connections must compare themselves with the new state.
        for hub in self.0.hubs() {
            hub.post(HubItem::Reconcile { shard });
        }
        self.0.groups.notify_all();
        self.0.presence.wake_all();
        if let Some(service) = self
            .0
            .auth_service()
            .filter(|service| shard == access::SHARD && service.built_in().is_some())
        {
            service.notify_watchers();
        }
        self.0
            .observers
            .each(|observer| observer.shard_loaded(shard, state));
    }

    fn shard_replaced(&self, shard: ShardId, former: &State, state: &State) {
        self.0.report_skipped_retained(shard, former, state);
    }

    fn pressed(&self) -> bool {
        self.0.is_backpressured()
    }

    fn applied(&self, shard: ShardId, events: &[Event], leads: bool) {
        self.early_events(shard, events);
        let mut outbox = None;
        for event in events {
            if let Event::Outbox { position, .. } = event {
                outbox = Some(*position);
            }
            self.0.observers.before_event(event, &self.0.routing);
            self.event(shard, event, leads);
        }
        self.0.presence.applied(events);
        self.0.renderer.count_unheard_lifecycle(
            &mut events
                .iter()
                .filter_map(|event| self.bypassed_lifecycle(event)),
        );
        self.0
            .observers
            .each(|observer| observer.applied(shard, events, leads));
        if let Some(position) = outbox {
            self.0.outbox_handled.lock().insert(shard, position);
            for consumer in self.0.outbox_consumers() {
                consumer.post(ConsumerItem::Look);
            }
        }
    }

    fn outbox_repaired(&self) {
        self.0
            .outbox_consumers()
            .iter()
            .for_each(|consumer| consumer.post(ConsumerItem::Look));
    }

    fn message_lost(&self, topic: &str) {
        let receiver = || Receiver::Consumer(topic.into());
        if let Some(removal) = Removal::of(
            [QoS::AtLeastOnce],
            receiver,
            RemovalReason::Damaged,
            clock::wall_ms(),
        ) {
            self.0.report_local_removal(&removal);
        }
    }

    fn access_changed(&self, changes: &AccessChanges) {
        self.0.update_bans(changes);
        if let Some(service) = self.0.auth_service() {
            service.access_changed(changes);
        }
    }

    fn leadership(&self, shard: ShardId, leads: bool) {
        if let Some(consumer) = self.0.outbox_consumers().get(usize::from(shard.0)) {
            consumer.post(ConsumerItem::Leads(leads));
        }
        shared::leadership(&self.0, shard, leads);
        self.0
            .observers
            .each(|observer| observer.leadership(shard, leads));
    }

    fn peer_message(&self, from: NodeId, message: PeerMessage) {
        self.peer_message_for(from, message, &[]);
    }

    fn peer_message_for(&self, from: NodeId, message: PeerMessage, sessions: &[u64]) {
        peer_messages::handle(&self.0, from, message, sessions);
    }

    fn reports_expiry(&self) -> bool {
        self.0.routing.has_dollar_filters() || !self.0.knows_subscriptions()
    }

    fn presence_bytes(&self) -> Option<usize> {
        crate::presence::ended_bytes_max(&self.0)
    }

    fn stored_limits(&self) -> Option<StoredLimits> {
        let resources = self.0.resources();
        Some(StoredLimits {
            queue_bytes_max: resources.queue_max_bytes,
            reject: resources.reject_when_full,
        })
    }

    fn member_wait_s(&self) -> Option<u32> {
        Some(self.0.resources().member_wait_s)
    }

    fn grace_period_s(&self) -> Option<u32> {
        Some(self.0.resources().grace_period_s)
    }

    fn has_unlimited_queues(&self) -> Option<bool> {
        Some(self.0.resources().has_unlimited_queues)
    }

    fn applied_through(&self, index: u64, events: &[Event]) {
        for event in events {
            if let Event::Subscribed { client, .. } = event
                && let Some(route) = self.0.routing.client(client)
            {
                route.raise_session_index(index);
            }
        }
    }

    fn suspects_changed(&self) {
        self.0.groups.notify_all();
    }

    fn rebalance(&self) {
        tokio::spawn(drain::rebalance(Arc::clone(&self.0)));
    }

    fn incarnation_lost(&self) {
        // Withdrawals do not wait for a node that was declared dead.
        if let Some(generations) = self.0.auth_service().and_then(|it| it.login_generations()) {
            generations.forget_all();
        }
        self.0.live.interrupt(None);
        for hub in self.0.hubs() {
            hub.post(HubItem::CloseAll {
                reason_code: ReasonCode::ServerBusy,
                tell_shard: false,
            });
        }
    }
}

impl NodeHooks {
    /// Handles the events that must precede all others of the same entries: a dispatcher has to know
    /// of a wait before it learns that its last member has left.
    fn early_events(&self, shard: ShardId, events: &[Event]) {
        let mut retained_index = None;
        for event in events {
            if let Event::Removed {
                removal,
                index,
                node,
                incarnation,
            } = event
            {
                let is_counted_here = self.0.is_local((*node, *incarnation, 0));
                self.0.report_removal(
                    removal,
                    Seen {
                        entry: Some((shard, *index)),
                        is_counted_here,
                    },
                );
            } else if matches!(event, Event::WillDue) {
                if let Some(consumer) = self.0.outbox_consumers().get(usize::from(shard.0)) {
                    consumer.post(ConsumerItem::Look);
                }
            } else if let Event::Waiting { group, is_waiting } = event {
                self.0.routing.set_waiting(group, shard.0, *is_waiting);
                self.0.groups.notify(std::slice::from_ref(group));
            } else if let Event::Retained {
                message,
                former,
                index,
            } = event
            {
                self.0.report_retained(message, former.as_deref());
                retained_index = Some(*index);
            }
        }
        if let Some(index) = retained_index {
            self.0.retained_changes.set_reported(shard, index);
        }
    }

    fn event(&self, shard: ShardId, event: &Event, leads: bool) {
        let node = &self.0;
        match event {
            Event::Connected {
                client,
                connection,
                persistent,
                took_over,
                facts,
                at_ms,
            } => {
                if !consumer::is_internal(client) {
                    node.guard
                        .connected(node, facts, *connection, *took_over, *at_ms, leads);
                }
                let state = RouteState {
                    connection: Some(connection.key()),
                    persistent: *persistent,
                };
                node.routing.set_state(shard.0, client, state);
                if *persistent {
                    backpressure::reconnected(node, client);
                }
                node.groups.member_changed(node, client);
            }
            Event::Disconnected { client, .. } => {
                node.routing.set_state(
                    shard.0,
                    client,
                    RouteState {
                        connection: None,
                        persistent: true,
                    },
                );
                node.groups.member_changed(node, client);
            }
            Event::SessionRemoved {
                client,
                expired_at_ms,
            } => {
                if let Some(at_ms) = expired_at_ms.filter(|_| leads) {
                    node.events.record(&Recorded::SessionExpired {
                        client_id: client,
                        at_ms,
                    });
                }
                let groups = node.groups.of_client(node, client);
                node.routing.remove_client(client);
                node.groups.notify(&groups);
            }
            Event::Close {
                connection,
                reason_code,
                ..
            } => {
                if node.is_local(connection.key()) {
                    match node.hub_of(connection.connection) {
                        Some(hub) => hub.post(HubItem::Close {
                            connection: connection.connection,
                            reason_code: *reason_code,
                        }),
                        None => node.live.interrupt(Some(connection.connection)),
                    }
                }
            }
            Event::Subscribed {
                client,
                subscription,
            } => {
                let record = subscription;
                if consumer::name_of(client).is_some() {
                    node.routing.set_state(
                        shard.0,
                        client,
                        RouteState {
                            connection: None,
                            persistent: true,
                        },
                    );
                }
                node.routing.subscribe(
                    shard.0,
                    client,
                    &record.filter,
                    record.options,
                    record.identifier,
                );
                node.groups.subscription_changed(&record.filter);
            }
            Event::Unsubscribed { client, filter } => {
                node.routing.unsubscribe(client, filter);
                node.groups.subscription_changed(filter);
            }
            Event::Queued { client } => self.queued(client),
            Event::GroupQueued { group } => {
                if leads {
                    node.groups.ensure(node, group).post(GroupItem::Look);
                }
            }
            Event::GroupRemoved { group } => {
                node.groups.remove(group);
                node.limits.windows.remove_group(group);
            }
            Event::GroupDeclared { group, declared } => {
                node.routing.set_declared(group, *declared);
                if leads {
                    node.groups.ensure(node, group).post(GroupItem::Look);
                }
            }
            // See `applied`.
            Event::Unheard { .. }
            | Event::Removed { .. }
            | Event::Retained { .. }
            | Event::Waiting { .. }
            | Event::WillDue => {}
            Event::Outbox { position, event } => {
                earlier_wills::on_outbox_event(node, shard, *position, event)
            }
        }
    }

    /// Returns a lifecycle event that bypassed the outbox, if this node submitted it and so must
    /// count it.
    fn bypassed_lifecycle<'a>(&self, event: &'a Event) -> Option<&'a Lifecycle> {
        let Event::Unheard {
            lifecycle,
            node,
            incarnation,
        } = event
        else {
            return None;
        };
        self.0
            .is_local((*node, *incarnation, 0))
            .then_some(lifecycle)
    }

    fn queued(&self, client: &str) {
        let connection = self
            .0
            .routing
            .client(client)
            .and_then(|route| route.state().connection);
        if let Some(connection) = connection.filter(|c| self.0.is_local(*c))
            && let ConnectionRef { connection, .. } = ConnectionRef::from_key(connection)
            && let Some(hub) = self.0.hub_of(connection)
        {
            hub.post(HubItem::Queued { connection });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::fixture;
    use crate::actor::mailbox::inbox::Mailbox;
    use crate::mqtt::packet::{RetainHandling, SubscriptionOptions};
    use crate::mqtt::{GroupId, QoS, SubscriptionFilter};
    use crate::replica::command::{DeclareCommand, SubscriptionRecord};
    use crate::replica::{Batch, Command, Proposal};

    const SHARDS: u16 = 3;

    /// The hooks of a node whose cluster is not connected yet.
    fn starting() -> NodeHooks {
        let node = Arc::clone(fixture::local().node());
        node.connect_outbox_consumers((0..SHARDS).map(|_| Mailbox::new(Arc::default())).collect());
        NodeHooks(node)
    }

    fn group_in(shard: u16) -> GroupId {
        let mut groups = (0..100).map(|number| GroupId {
            share: format!("g{number}").into(),
            filter: "t/+".into(),
        });
        groups
            .find(|group| ShardId::of_group(group, SHARDS) == ShardId(shard))
            .unwrap()
    }

    fn declaring(shard: u16) -> State {
        let declare = DeclareCommand {
            node: 1,
            groups: vec![group_in(shard)],
            queue_limit: 10,
            discard_oldest: false,
        };
        let commands = Arc::new(vec![Command::Declare(declare)]);
        let batch = Batch {
            node: 1,
            incarnation: 1,
            first_seq: 1,
            commands,
            is_volatile: false,
        };
        let mut state = State::new(ShardId(shard));
        state.apply(
            1,
            &Proposal {
                at_ms: 1,
                batches: vec![batch],
            },
        );
        state
    }

    fn declared(hooks: &NodeHooks) -> [bool; 3] {
        [0, 1, 2].map(|shard| hooks.0.routing.is_declared(&group_in(shard)))
    }

    #[actix_rt::test]
    async fn a_changed_subscription_notifies_only_its_own_group() {
        let hooks = starting();
        let options = SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        };
        let groups = [0, 1, 2].map(group_in);
        let filter = |group: &GroupId| SubscriptionFilter {
            share: Some(group.share.clone()),
            filter: group.filter.clone(),
        };
        for group in &groups {
            hooks
                .0
                .groups
                .actors
                .lock()
                .insert(group.clone(), Mailbox::new(Arc::default()));
            let subscription = SubscriptionRecord {
                filter: filter(group),
                options,
                identifier: None,
            };
            hooks.event(
                ShardId(0),
                &Event::Subscribed {
                    client: "c".into(),
                    subscription,
                },
                false,
            );
        }
        hooks.event(
            ShardId(0),
            &Event::Unsubscribed {
                client: "c".into(),
                filter: filter(&groups[1]),
            },
            false,
        );
        assert_eq!(
            groups.map(|group| hooks.0.groups.get(&group).unwrap().len()),
            [1, 2, 1]
        );
    }

    #[actix_rt::test]
    async fn declared_groups_are_routed_in_any_shard_load_order() {
        for order in [[0, 1, 2], [2, 0, 1], [1, 2, 0]] {
            let hooks = starting();
            for shard in order {
                hooks.shard_loaded(ShardId(shard), &declaring(shard));
            }
            assert_eq!(declared(&hooks), [true; 3], "{order:?}");
        }
    }

    #[actix_rt::test]
    async fn a_snapshot_during_the_start_withdraws_only_the_declarations_of_its_shard() {
        let hooks = starting();
        for shard in 0..SHARDS {
            hooks.shard_loaded(ShardId(shard), &declaring(shard));
        }
        hooks.shard_loaded(ShardId(1), &State::new(ShardId(1)));
        assert_eq!(declared(&hooks), [true, false, true]);
    }
}
