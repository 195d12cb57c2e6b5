//! The oracle records what clients send and receive, and fails on the first inconsistency.
//!
//! Each invariant has its own file: `delivery` (at least once, exactly once, order), `accounts`,
//! `expired`, `lifetime`, `retained`, `last_value`, `will`, `availability`, `lifecycle`, `presence`,
//! `cluster_events`, `key_order`, `queue_order`, `tenants`, `responsiveness`, `grace`, `backpressure` and
//! `low_memory`. Checks that need an idle system, such as that no acknowledged message is missing, are in the `at_rest`
//! functions.

mod accounts;
mod answers;
mod availability;
mod backpressure;
mod cluster_events;
mod delivery;
mod expired;
mod grace;
mod key_order;
mod last_value;
mod lifecycle;
mod lifetime;
pub(super) mod losses;
mod low_memory;
mod presence;
mod queue_order;
pub(super) mod refusals;
pub(super) mod removals;
pub(super) mod replica_checks;
mod responsiveness;
mod retained;
mod shortages;
mod tenants;
mod unreported;
mod will;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use crate::mqtt::packet::Publish;
use crate::mqtt::{Message, QoS, ReasonCode};
use troupemq_core::signal::DropReason;
use troupemq_core::signal::removal::RemovalReason;
use troupemq_core::signal::shortage::Shortage;

use crate::sim::clients::workload::{
    GATEWAY_PREFIX, LONE_SUBSCRIBER, Profile, RACE_PREFIX, STATUS_PREFIX,
};
use crate::sim::clients::{fleet, payload};
use crate::sim::coverage::Coverage;
use crate::sim::oracle::losses::Loss;
use crate::sim::oracle::removals::{RemovalKey, Removed};
use crate::sim::plan::Plan;
use crate::sim::trace::Trace;

use accounts::Accounts;
use answers::Answers;
use availability::Availability;
use backpressure::Backpressure;
use cluster_events::ClusterEvents;
use delivery::Deliveries;
use expired::Expiries;
use grace::Graces;
pub(crate) use grace::QueueView;
use key_order::KeyOrders;
use last_value::LastValues;
use lifecycle::Lifecycles;
use lifetime::Lifetimes;
use low_memory::LowMemory;
use presence::Presences;
use queue_order::QueueOrders;
pub(crate) use responsiveness::Request;
use responsiveness::Responsiveness;
use retained::Retained;
use shortages::Shortages;
use unreported::Unreported;
use will::Wills;

/// How a connection ended, as its client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Disconnect,
    /// Closed without DISCONNECT.
    Abort,
    /// Left open; the client connects elsewhere.
    Takeover,
    /// Closed by the node, or the node is gone.
    ByNode,
}

/// A message that was published, or is about to be.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub publisher: usize,
    /// Which of the publisher's sessions sent it. Order holds only within a session.
    pub session: usize,
    pub topic: String,
    pub qos: QoS,
    pub expiry_s: Option<u32>,
    pub retain: bool,
    /// It is retained and empty.
    pub is_deletion: bool,
    pub padding_bytes: usize,
    /// For a device's birth message, the will of the connection that sent it.
    pub birth_of: Option<usize>,
    /// How often the PUBLISH was sent.
    pub sends: u32,
    pub first_sent_ms: u64,
    pub acked_ms: Option<u64>,
}

pub(crate) struct Oracle {
    pub trace: Trace,
    pub coverage: Coverage,
    /// The first violation found.
    pub failure: Option<String>,
    pub profiles: Vec<Profile>,
    pub messages: Vec<Published>,
    /// The number of probe topics for which the collector has a SUBACK.
    pub probe_topics: usize,
    pub cluster_events: ClusterEvents,
    plan: Rc<Plan>,
    /// Messages that were sent once and refused with 0x97. They must reach nobody.
    refused: BTreeSet<usize>,
    /// Messages that reached somebody.
    arrived: BTreeSet<usize>,
    /// When each node last had no serving lease, or had not caught up.
    stale_ms: Vec<u64>,
    accounts: Accounts,
    answers: Answers,
    availability: Availability,
    lifetimes: Lifetimes,
    deliveries: Deliveries,
    expiries: Expiries,
    key_orders: KeyOrders,
    queue_orders: QueueOrders,
    retained: Retained,
    last_values: LastValues,
    wills: Wills,
    lifecycles: Lifecycles,
    presences: Presences,
    shortages: Shortages,
    low_memory: LowMemory,
    unreported: Unreported,
    graces: Graces,
    backpressure: Backpressure,
    /// `None` unless a slow node or zone is the only fault.
    responsiveness: Option<Responsiveness>,
}

impl Oracle {
    pub(crate) fn new(trace: Trace, plan: Rc<Plan>, profiles: Vec<Profile>, nodes: usize) -> Self {
        Self {
            trace,
            coverage: Coverage::default(),
            failure: None,
            messages: Vec::new(),
            probe_topics: 0,
            cluster_events: ClusterEvents::default(),
            graces: Graces::new(&plan.queues, &profiles),
            plan,
            refused: BTreeSet::new(),
            arrived: BTreeSet::new(),
            stale_ms: vec![0; nodes],
            accounts: Accounts::new(&profiles),
            answers: Answers::default(),
            availability: Availability::new(profiles.len()),
            lifetimes: Lifetimes::default(),
            deliveries: Deliveries::new(&profiles),
            expiries: Expiries::default(),
            key_orders: KeyOrders::default(),
            queue_orders: QueueOrders::default(),
            retained: Retained::new(profiles.len(), nodes),
            last_values: LastValues::default(),
            wills: Wills::default(),
            lifecycles: Lifecycles::new(&profiles),
            presences: Presences::default(),
            shortages: Shortages::default(),
            low_memory: LowMemory::default(),
            unreported: Unreported::new(nodes),
            backpressure: Backpressure::default(),
            responsiveness: None,
            profiles,
        }
    }

    pub(crate) fn fail(&mut self, what: String) {
        if self.failure.is_none() {
            self.failure = Some(what);
        }
    }

    pub(crate) fn name(&self, client: usize) -> &str {
        &self.profiles[client].id
    }

    pub(crate) fn message_created(&mut self, message: Published) -> usize {
        self.messages.push(message);
        self.messages.len() - 1
    }

    pub(crate) fn message_sent(&mut self, message: usize, now_ms: u64) -> Published {
        let published = &mut self.messages[message];
        published.sends += 1;
        if published.sends == 1 {
            published.first_sent_ms = now_ms;
        } else {
            self.coverage.hit("messages sent again by their publisher");
        }
        let Published {
            publisher,
            topic,
            qos,
            expiry_s,
            padding_bytes,
            sends,
            ..
        } = &*published;
        let name = &self.profiles[*publisher].id;
        let qos = *qos as u8;
        self.trace.record(
            now_ms,
            format_args!(
                "{name} sends m{message} on {topic}, QoS {qos}, expiry {expiry_s:?}, padding {padding_bytes}, try {sends}"
            ),
        );
        published.clone()
    }

    /// Records a PUBACK or PUBREC.
    pub(crate) fn acknowledged(&mut self, message: usize, code: ReasonCode, now_ms: u64) {
        if code.is_error() {
            self.coverage.hit("messages refused");
            if code == ReasonCode::QuotaExceeded {
                self.check_refused_message(message, now_ms);
            }
            // A full queue that refuses a message does not keep it from the other subscribers.
            let may_be_partial = if self.plan.is_unlimited() {
                self.plan.may_lack_room() && self.messages[message].qos == QoS::AtLeastOnce
            } else {
                self.plan.may_fill_queues() && self.plan.queues.strategy == "reject"
            };
            if code == ReasonCode::QuotaExceeded
                && !may_be_partial
                && self.messages[message].sends == 1
            {
                self.refused.insert(message);
                self.check_refusal(message);
            }
            return;
        }
        self.coverage.hit("messages acknowledged");
        self.messages[message].acked_ms.get_or_insert(now_ms);
        self.check_new_topic(message);
        if code == ReasonCode::NoMatchingSubscribers
            && let Some(subscriber) = self
                .deliveries
                .owed_to(&self.profiles, &self.messages[message])
        {
            let subscriber = self.name(subscriber);
            self.fail(format!(
                "m{message} was acknowledged with 0x10, but {subscriber} had its SUBACK before"
            ));
        }
        let published = &self.messages[message];
        if let Some(connection) = published.birth_of {
            self.availability
                .birth_acknowledged(&published.topic, connection);
        } else if published.retain && !published.topic.starts_with(RACE_PREFIX) {
            self.retained.acknowledged(&self.messages, message);
        }
    }

    pub(crate) fn refused_by_node(&mut self, node: usize, message: usize, now_ms: u64) {
        self.trace
            .record(now_ms, format_args!("node {node} refuses m{message}"));
        self.deliveries.refused(message);
    }

    /// Records that a node's metric has counted a report that it could not store.
    pub(crate) fn report_not_stored(&mut self, node: usize, now_ms: u64) {
        self.trace
            .record(now_ms, format_args!("node {node} cannot store a report"));
        self.unreported.counted(node, now_ms);
    }

    pub(crate) fn lost_at_node(&mut self, node: usize, loss: Loss, now_ms: u64) {
        self.trace
            .record(now_ms, format_args!("node {node} has raised {loss:?}"));
        match loss {
            Loss::Undelivered(message, receiver) => self.unreported.raised(
                (node, self.stale_ms[node]),
                (message, &self.messages[message]),
                receiver,
                &self.shortages,
            ),
            // It excuses no missing report.
            Loss::WithoutMemory(_) => self.coverage.hit("drops for memory that one node reports"),
            Loss::Unretained(label) => {
                // A Will needs no disk space.
                let published = payload::message_of(label.as_bytes()).map(|it| &self.messages[it]);
                let sent_ms = published.map_or(now_ms, |it| it.first_sent_ms);
                let lacks_room = self.shortages.pressures(sent_ms, now_ms).next().is_some()
                    || (published.is_some() && self.shortages.may_refuse(sent_ms, now_ms));
                if lacks_room && published.is_none_or(|it| it.qos == QoS::AtMostOnce) {
                    if let Some(message) = payload::message_of(label.as_bytes()) {
                        self.retained.not_retained(message);
                    }
                    self.last_values.not_retained(label);
                }
            }
        }
    }

    /// Records that a node has started, or has installed a snapshot.
    pub(crate) fn state_loaded(&mut self, node: usize, now_ms: u64) {
        self.last_values.state_loaded(node, now_ms);
    }

    fn check_refusal(&mut self, message: usize) {
        if self.refused.contains(&message) && self.arrived.contains(&message) {
            self.fail(format!("m{message} was refused with 0x97, but delivered"));
        }
    }

    pub(crate) fn removed(&mut self, key: RemovalKey, removed: Removed) {
        if let Err(what) = self.accounts.removed(key, removed) {
            self.fail(what);
        }
    }

    pub(crate) fn connect_sent(&mut self, client: usize, now_ms: u64) {
        self.accounts
            .connecting(client, &self.profiles[client], now_ms);
        self.lifecycles.connect_sent(client);
        self.session_requested(client, now_ms);
    }

    pub(crate) fn connected(
        &mut self,
        (client, node): (usize, usize),
        will: Option<usize>,
        present: bool,
        expected: bool,
        now_ms: u64,
    ) {
        let profile = &self.profiles[client];
        if let Some(keys) = self.key_orders.of(profile) {
            keys.left(client, now_ms);
        }
        if let Err(what) =
            tenants::connected(profile, self.lifecycles.connects_sent(client), present)
        {
            self.fail(what);
        }
        self.graces
            .connection_changed(&self.profiles[client], now_ms);
        self.coverage.hit("connections accepted");
        if expected && !present {
            self.fail(format!("the session of {} is lost", self.name(client)));
        }
        if !self.profiles[client].persistent {
            if present {
                self.fail(format!(
                    "{} asked for a new session but resumed an old one",
                    self.name(client)
                ));
            }
            self.deliveries.session_ended(client);
            self.presences.session_ended(client);
        }
        if present {
            self.last_values.resumed(client, node);
        } else {
            self.check_new_session(client);
        }
        self.low_memory.online.insert(client);
        self.lifecycles.connected(client);
        self.wills.connected(will);
    }

    pub(crate) fn ended(&mut self, client: usize, will: Option<usize>, how: Ending, now_ms: u64) {
        if how == Ending::Takeover {
            self.coverage.hit("takeovers");
        }
        if how == Ending::ByNode {
            self.deliveries.ended_by_node(client);
        }
        self.accounts
            .ended(client, &self.profiles[client], how, now_ms);
        let profile = &self.profiles[client];
        self.graces.connection_changed(profile, now_ms);
        // A publisher that leaves with DISCONNECT may never resend, so its messages do not wait.
        let is_gateway = profile
            .topics
            .iter()
            .any(|it| it.starts_with(GATEWAY_PREFIX));
        if profile.id == LONE_SUBSCRIBER || (is_gateway && how == Ending::Disconnect) {
            self.backpressure.disturbed(now_ms);
        }
        self.low_memory.online.remove(&client);
        self.wills.ended(will, how, now_ms);
        self.retained.left(client);
        self.last_values.left(client);
        if let Some(keys) = self.key_orders.of(&self.profiles[client]) {
            keys.left(client, now_ms);
        }
    }

    pub(crate) fn puback_sent(&mut self, client: usize, packet_id: u16) {
        if let Some(keys) = self.key_orders.of(&self.profiles[client]) {
            keys.acknowledged(client, packet_id);
        }
    }

    /// From now on, checks that the other nodes' clients are served whatever the `slow` nodes do.
    pub(crate) fn expect_service(&mut self, slow: Vec<usize>, now_ms: u64) {
        self.responsiveness = Some(Responsiveness::new(slow, now_ms));
    }

    /// Checks a request that has no response yet.
    pub(crate) fn waits(&mut self, client: usize, node: usize, request: Request, now_ms: u64) {
        if let Some(Err(what)) = self
            .responsiveness
            .as_mut()
            .map(|check| check.waits(node, request, now_ms))
        {
            self.fail(format!("{}: {what}", self.name(client)));
        }
    }

    /// Records that a node has closed a connection that its client still used.
    pub(crate) fn closed_by(&mut self, client: usize, node: usize) {
        match self
            .responsiveness
            .as_ref()
            .map(|check| check.closed_by(node))
        {
            Some(Ok(())) => self.coverage.hit("clients closed by a slow node"),
            Some(Err(what)) => self.fail(format!("{}: {what}", self.name(client))),
            None => {}
        }
    }

    pub(crate) fn subscribing(&mut self, client: usize, node: usize, now_ms: u64) {
        self.retained
            .subscribing((client, &self.profiles[client]), node, now_ms);
        self.availability.subscribing(client);
    }

    pub(crate) fn subscribed(&mut self, client: usize, now_ms: u64) {
        self.last_values.subscribed(client);
        if self.profiles[client].persistent {
            self.retained.subscribed(client);
        }
        self.lifecycles.subscribed(&self.profiles[client]);
        if self.accounts.has(client) {
            self.accounts
                .subscribed(client, &self.profiles[client], now_ms);
        } else {
            self.deliveries.subscribed(client, now_ms);
        }
    }

    /// Called once a visitor has waited long enough for its retained messages.
    pub(crate) fn visited(&mut self, client: usize, node: usize, now_ms: u64) {
        self.coverage.hit("retained messages looked at");
        if let Err(what) = self.retained.visited(&self.messages, client, node, now_ms) {
            self.fail(format!("{}: {what}", self.name(client)));
        }
    }

    /// Records that a node has a cut link. It may delay retained messages until it catches up.
    pub(crate) fn node_cut_off(&mut self, node: usize, now_ms: u64) {
        self.retained.node_cut_off(node, now_ms);
    }

    /// Records that a node reads nothing from its clients.
    pub(crate) fn node_is_stale(&mut self, node: usize, now_ms: u64) {
        self.stale_ms[node] = now_ms;
        self.wills.node_is_stale(node, now_ms);
        if let Some(check) = &mut self.responsiveness {
            check.paused(node, now_ms);
        }
    }

    /// Records that a node reads from its clients in the step that began at `since_ms`.
    pub(crate) fn node_serves(&mut self, node: usize, since_ms: u64) {
        if let Some(check) = self
            .responsiveness
            .as_mut()
            .filter(|_| self.stale_ms[node] == since_ms)
        {
            check.resumed(node, since_ms);
        }
    }

    /// Records that a node's process has ended, or begins to stop.
    pub(crate) fn node_ends(&mut self, node: usize, now_ms: u64) {
        self.wills.node_ends(node, now_ms);
    }

    /// Records that a majority of the voters may be down or still starting.
    pub(crate) fn majority_restarts(&mut self, now_ms: u64) {
        self.lifetimes.majority_restarts(now_ms);
    }

    /// Records by how much a wall clock is ahead.
    pub(crate) fn clock_read(&mut self, offset_ms: i64) {
        self.lifetimes.clock_read(offset_ms);
    }

    pub(crate) fn clock_stepped(&mut self, now_ms: u64) {
        self.lifetimes.clock_stepped(now_ms);
    }

    /// Records that other files leave only `spare_bytes` of a volume above its reserve.
    pub(crate) fn space_taken(&mut self, spare_bytes: u64, now_ms: u64) {
        self.shortages.space_taken(spare_bytes, now_ms);
    }

    pub(crate) fn space_freed(&mut self, now_ms: u64) {
        self.shortages.space_freed(now_ms);
    }

    /// The client ids and shared subscriptions for `queues_sampled`.
    pub(crate) fn queue_names(&self) -> impl Iterator<Item = &str> {
        self.graces.names()
    }

    /// `is_healthy` means that no node or link has a fault.
    pub(crate) fn queues_sampled(
        &mut self,
        views: &[(String, QueueView)],
        is_healthy: bool,
        now_ms: u64,
    ) {
        self.shortages.sample(is_healthy, now_ms);
        let Some(limit) = self.plan.queues.messages_max else {
            return;
        };
        for (name, view) in views {
            let conditions = (&self.shortages, &self.lifetimes);
            match self.graces.sample(name, *view, conditions, now_ms) {
                Ok(true) => self
                    .coverage
                    .hit("samples of queues after their grace periods"),
                Ok(false) => {}
                Err(what) => self.fail(what),
            }
            if view.messages > limit as usize && self.shortages.at_reserve_ms().is_some() {
                self.coverage
                    .hit("samples of queues beyond their limits at the disk reserve");
            }
            self.check_offline_queue(name, *view, now_ms);
            if name == LONE_SUBSCRIBER {
                self.backpressure
                    .sample(*view, limit, &self.shortages, now_ms);
                let is_checked = self.backpressure.is_steady();
                self.coverage
                    .add("samples of a steady lone subscriber", is_checked.into());
            }
        }
    }

    pub(crate) fn will_created(&mut self, client: usize, node: usize, delay_s: u32) -> usize {
        self.wills.created(client, node, delay_s)
    }

    /// Checks a message that reached a client's application.
    pub(crate) fn delivered(
        &mut self,
        client: usize,
        node: usize,
        publish: &Publish,
        packet_id: u16,
        now_ms: u64,
    ) {
        self.coverage.hit("messages delivered");
        let (label, padding) = payload::split(&publish.payload);
        self.last_values.delivered(client, publish, &label);
        let parsed = label
            .split_at_checked(1)
            .map(|(kind, number)| (kind, number.parse::<usize>()));
        let receiver = &self.profiles[client];
        let is_tenant = receiver.tenant.is_some();
        self.coverage
            .add("messages delivered to tenants", u64::from(is_tenant));
        let sender = match parsed {
            Some(("m", Ok(message))) => self.messages.get(message).map(|it| it.publisher),
            Some(("w", Ok(will))) => self.wills.client_of(will),
            _ => None,
        };
        let checked = sender
            .map(|it| tenants::delivered(receiver, &self.profiles[it], &publish.topic, &label));
        match checked {
            Some(Err(what)) => return self.fail(format!("{}: {what}", receiver.id)),
            // Only the watcher's copy of a report is counted.
            Some(Ok(())) if is_tenant && publish.topic.starts_with('$') => return,
            _ => {}
        }
        let deletes = |it: &Published| it.is_deletion && *it.topic == *publish.topic;
        let checked = match parsed {
            None if self.messages.iter().rev().any(deletes) => {
                self.coverage.hit("deletions delivered");
                Ok(())
            }
            Some(("m", Ok(message))) if message < self.messages.len() => {
                if padding != payload::padding(message, self.messages[message].padding_bytes) {
                    Err(format!(
                        "the payload of m{message} on {} is damaged",
                        publish.topic
                    ))
                } else if publish.topic.starts_with("$expired/") {
                    self.expired(publish, message, packet_id, now_ms)
                } else if publish.topic.starts_with("$dropped/") {
                    self.dropped(publish, message, now_ms)
                } else {
                    self.arrived.insert(message);
                    self.check_refusal(message);
                    self.message_delivered(client, node, publish, message, packet_id, now_ms)
                }
            }
            Some(("w", Ok(will))) => self.will_delivered(client, publish, will, packet_id),
            Some(("{", _)) if publish.topic.starts_with("$presence/") => {
                self.coverage.hit("presence messages");
                self.presences
                    .delivered(client, &self.profiles[client], &publish.payload)
            }
            Some(("{", _)) if publish.topic.starts_with("$cluster-events/") => {
                self.coverage.hit("cluster events");
                self.cluster_events.delivered(&publish.payload, packet_id)
            }
            Some(("{", _)) => self.event_delivered(publish, &label, packet_id),
            _ => Err(format!("{label} on {} was never published", publish.topic)),
        };
        if let Err(what) = checked {
            self.fail(format!("{}: {what}", self.name(client)));
        }
    }

    fn event_delivered(
        &mut self,
        publish: &Publish,
        payload: &str,
        packet_id: u16,
    ) -> Result<(), String> {
        tenants::event_delivered(&lifecycle::client_of(&publish.topic), payload)?;
        self.lifecycles
            .delivered(&self.profiles, &publish.topic, payload, packet_id)?;
        // An event that was stored before cluster version 7 has no version.
        let Ok(version) = property(publish, &["troupemq-version"]).parse() else {
            return Ok(());
        };
        self.coverage.hit("events with a version");
        self.presences.version(
            &lifecycle::client_of(&publish.topic),
            version,
            payload.contains("\"Event type\":\"CONNECTED\""),
        )
    }

    fn will_delivered(
        &mut self,
        client: usize,
        publish: &Publish,
        will: usize,
        packet_id: u16,
    ) -> Result<(), String> {
        // Only one persistent session subscribes to wills. A copy with RETAIN comes from the store.
        if self.profiles[client].persistent && !publish.retain {
            self.wills.delivered(will, packet_id)?;
        }
        // A CONNECT that got no response may take effect after a later one.
        if !publish.topic.contains(STATUS_PREFIX) || !self.wills.was_accepted(will) {
            return Ok(());
        }
        self.coverage.hit("wills compared with birth messages");
        match publish.retain {
            false => self
                .availability
                .will_delivered(client, &publish.topic, will),
            true if !self.retained.is_visiting(client) => Ok(()),
            true => self
                .availability
                .will_retained(client, &publish.topic, will),
        }
    }

    fn expired(
        &mut self,
        publish: &Publish,
        message: usize,
        packet_id: u16,
        now_ms: u64,
    ) -> Result<(), String> {
        let receiver = property(
            publish,
            &[
                "hmq-exp-client",
                "hmq-exp-shared-subscription",
                "hmq-exp-consumer",
            ],
        );
        self.trace
            .record(now_ms, format_args!("m{message} expired for {receiver}"));
        if self.expiries.reported(
            &self.messages,
            (message, receiver),
            &publish.topic,
            packet_id,
        )? {
            self.coverage.hit("messages told as expired");
        }
        let is_stored = (self.profiles.iter()).any(|it| it.persistent && it.id == receiver);
        self.check_lifetime(message, 0, is_stored, now_ms)
            .map_err(|what| format!("{what} (queued for {receiver})"))
    }

    fn dropped(&mut self, publish: &Publish, message: usize, now_ms: u64) -> Result<(), String> {
        let receiver = property(
            publish,
            &[
                "hmq-drop-client",
                "hmq-drop-shared-subscription",
                "hmq-drop-consumer",
            ],
        );
        let reason = property(publish, &["hmq-drop-reason"]);
        self.trace.record(
            now_ms,
            format_args!("m{message} was dropped for {receiver}: {reason}"),
        );
        self.coverage.hit("messages reported as dropped");
        self.deliveries.dropped(message, receiver);
        if let Some(client) = self.profiles.iter().position(|it| it.id == receiver)
            && self.plan.may_fill_queues()
        {
            self.retained.settled(&self.messages, client, message);
        }
        let is_for_room = grace::is_for_room(reason);
        let is_at_limit = is_for_room || reason == DropReason::ClientMessageQueueFull.text();
        if !is_at_limit || !self.plan.may_fill_queues() {
            return Ok(());
        }
        self.accounts.overflowed(message, receiver);
        let published = &self.messages[message];
        if receiver == LONE_SUBSCRIBER {
            self.backpressure.reported(message, published.first_sent_ms);
        }
        self.coverage
            .add("messages dropped for lack of room", is_for_room.into());
        if reason == Shortage::Memory.text() {
            return self.check_memory_drop(message, receiver, now_ms);
        }
        // The checks of the grace period know no limit in bytes.
        if !self.plan.queues.has_small_budgets {
            let conditions = (&self.shortages, &self.lifetimes);
            self.graces
                .dropped(published, (receiver, reason), conditions, now_ms)
                .map_err(|what| format!("m{message} {what}"))?;
        }
        Ok(())
    }

    /// Whether a receiver's loss of a message was reported on `$expired`, or with `may_drop` on
    /// `$dropped`.
    pub(crate) fn is_reported(&self, message: usize, receiver: &str, may_drop: bool) -> bool {
        self.expiries.is_reported(message, receiver)
            || (may_drop && self.deliveries.is_dropped(message, receiver))
    }

    #[cfg(test)]
    pub(crate) fn has_received(&self, client: usize, message: usize) -> bool {
        self.deliveries.has_received(client, message)
    }

    fn check_lifetime(
        &mut self,
        message: usize,
        left_s: u32,
        is_stored: bool,
        now_ms: u64,
    ) -> Result<(), String> {
        if self
            .lifetimes
            .check(message, &self.messages[message], left_s, is_stored, now_ms)?
        {
            self.coverage.hit("lifetimes checked");
        }
        Ok(())
    }

    fn message_delivered(
        &mut self,
        client: usize,
        node: usize,
        publish: &Publish,
        message: usize,
        packet_id: u16,
        now_ms: u64,
    ) -> Result<(), String> {
        let published = &self.messages[message];
        if *publish.topic != *published.topic {
            return Err(format!(
                "m{message} was published to {} but delivered on {}",
                published.topic, publish.topic
            ));
        }
        if published.sends == 0 {
            return Err(format!("m{message} was delivered before it was published"));
        }
        // A copy with RETAIN comes from the store, and not from the session's queue.
        if published.retain && !publish.retain && self.profiles[client].persistent {
            self.deliveries
                .delivered(&self.messages, client, message, publish.qos, packet_id)?;
        }
        if let Some(connection) = published.birth_of {
            // A message that is still on its way may follow a newer retained one.
            // A node without a lease takes forwarded messages, but may apply the will later.
            let is_direct = !self.profiles[client].persistent || publish.qos == QoS::AtMostOnce;
            let was_stale = is_direct && self.stale_ms[node] >= published.first_sent_ms;
            if !publish.retain && !was_stale {
                self.availability
                    .birth_delivered(client, &published.topic, connection);
            }
            return Ok(());
        }
        if published.retain {
            let is_fetched = publish.retain && self.profiles[client].persistent;
            self.coverage.add(
                "large retained messages fetched by persistent sessions",
                u64::from(is_fetched && published.padding_bytes > 0),
            );
            self.answers.delivered(&self.messages, message, client);
            return self.retained.delivered(
                &self.messages,
                client,
                node,
                message,
                publish.retain,
                now_ms,
            );
        }
        self.accounts.delivered(client, message, published)?;
        if let Some(keys) = self.key_orders.of(&self.profiles[client]) {
            let has_moved = keys.delivered(
                &self.messages,
                message,
                publish,
                (client, node),
                &self.stale_ms,
            )?;
            self.coverage.add("keys moved", u64::from(has_moved));
        }
        self.coverage.add(
            "large payloads delivered",
            u64::from(published.padding_bytes > 0),
        );
        if self
            .deliveries
            .delivered(&self.messages, client, message, publish.qos, packet_id)?
        {
            self.coverage.hit("messages delivered again");
        } else if fleet::is_member(&self.profiles[client]) && publish.qos != QoS::AtMostOnce {
            self.coverage.hit("messages delivered to the fleet");
            self.queue_orders
                .delivered(&self.messages, (client, publish.qos), message)?;
        }
        publish
            .properties
            .message_expiry_interval
            .map_or(Ok(()), |left_s| {
                self.check_lifetime(message, left_s, false, now_ms)
            })
    }

    /// Like `at_rest`, for the subscribers of retained messages.
    pub(crate) fn retained_at_rest(&mut self, retained: &[Arc<Message>]) {
        match self
            .answers
            .at_rest(&self.messages, &self.profiles, retained)
        {
            Ok(compared) => self.coverage.add("values compared with answers", compared),
            Err(what) => self.fail(what),
        }
        let run = (&self.messages[..], &self.profiles[..]);
        if let Err(what) = self.last_values.at_rest(run, retained, &mut self.coverage) {
            self.fail(what);
        }
    }

    fn lone_subscriber_at_rest(&self) -> Result<(), String> {
        let client = self.profiles.iter().position(|it| it.id == LONE_SUBSCRIBER);
        let is_lost = |message: &&usize| {
            self.messages[**message].acked_ms.is_some()
                && client.is_some_and(|client| !self.deliveries.has_received(client, **message))
        };
        let lost = self.backpressure.dropped.iter().find(is_lost);
        lost.map_or(Ok(()), |message| {
            Err(format!(
                "m{message} was acknowledged and dropped, although its publisher could wait"
            ))
        })
    }

    /// Checks that nothing is missing. All faults must have ended, and all clients must be idle.
    pub(crate) fn at_rest(&mut self, online: &[usize], run_ms: u64) {
        let missing = self
            .deliveries
            .at_rest(
                &self.messages,
                &self.profiles,
                &self.expiries,
                self.plan.may_have_dropped(run_ms),
            )
            .and_then(|()| {
                self.deliveries.clean_sessions_at_rest(
                    &self.messages,
                    &self.profiles,
                    (&self.expiries, &self.unreported),
                    &mut self.coverage,
                )
            })
            .and_then(|()| {
                for reason in RemovalReason::ALL {
                    self.coverage.add(
                        reason.text(),
                        self.accounts.reported(|_, other| other == *reason),
                    );
                }
                self.accounts
                    .at_rest(&self.messages, &self.profiles, |message, queue| {
                        self.deliveries.is_dropped(message, queue)
                    })
            })
            .and_then(|()| self.lone_subscriber_at_rest())
            .and_then(|()| self.retained.at_rest(&self.messages, &self.profiles))
            .and_then(|()| self.wills.at_rest(&self.profiles))
            .and_then(|()| self.lifecycles.at_rest(&self.profiles, online))
            .and_then(|()| self.presences.at_rest(&self.profiles, online))
            .map(|tables| self.coverage.add("presence tables compared", tables));
        if let Err(what) = missing {
            self.fail(what);
        }
    }
}

/// The value of the first of these user properties that a message has.
fn property<'a>(publish: &'a Publish, names: &[&str]) -> &'a str {
    let properties = &publish.properties.user_properties;
    names
        .iter()
        .find_map(|wanted| properties.iter().find(|(name, _)| name == wanted))
        .map_or("", |(_, value)| value.as_ref())
}

/// Whether a filter, without any share prefix, matches a topic.
fn matches(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    for part in filter.split('/') {
        match (part, levels.next()) {
            ("#", _) => return true,
            (_, None) => return false,
            ("+", Some(_)) => {}
            (part, Some(level)) if part != level => return false,
            _ => {}
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod exceptions_test;
