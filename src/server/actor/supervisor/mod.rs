//! The add-on supervisor actor. It receives every signal on its node, renders it and publishes the
//! result.
//!
//! Node-local signals (drops from in-memory queues, dead messages) are published to the cluster.
//! Outbox events are in every node's log. Each node delivers those to its own clients that no
//! replicated queue serves, and the shards' outbox consumers serve the replicated queues. So every
//! receiver gets each event once.
//!
//! | File | Contents |
//! | --- | --- |
//! | `state/signal_bus.rs` | Carries the node's signals to the actor |
//! | `removals.rs` | Raises the signals for messages that queues lose with their owners |
//! | `state/render.rs` | The interface of `addon`, which turns a signal into a message |
//! | `mod.rs` | The actor |

mod removals;
pub mod state;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use actix::{Actor, Context};
use bytestring::ByteString;

use crate::actor::context::ServerContext;
use crate::actor::flow::receiver_window::NAME_CHARS_MAX;
use crate::actor::mailbox::critical::Critical;
use crate::actor::mailbox::inbox::{Inbox, InboxHandler, InboxPressure, Mailbox, watch_inbox};
use crate::actor::publish::Stored;
use crate::actor::supervisor::state::render::Renderer;
use crate::actor::supervisor::state::signal_bus::{BusItem, BusListener, PENDING_MAX};
use crate::addon::AddonSettings;
use crate::addon::cluster_events::ClusterEvents;
use crate::addon::dead::{fits, is_broker_event, record_without_subscribers};
use crate::addon::render::{record_all_rendered, record_unpublished};
use crate::addon::{AddonCounter, lifecycle, on_enqueued, record, record_rendered, render};
use crate::internal_client::InternalClient;
use crate::mqtt::{GroupId, Message};
use crate::replica::{NodeId, OutboxEvent};
use crate::signal::namespace::{Annotation, Namespace, is_in_namespace};
use crate::signal::{DropReason, Dropped, Lifecycle, Receiver, Signal};
use crate::telemetry::{EventLog, Metrics, RateLimited};

/// The log names one receiver whose queue drops messages in each such period.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// Implements the actors' `Renderer` interface with the add-ons.
pub struct AddonRenderer {
    settings: AddonSettings,
    metrics: Arc<Metrics>,
    events: EventLog,
    warnings: RateLimited,
    /// Knows the names of the nodes. The context owns this renderer.
    names: OnceLock<(Weak<ServerContext>, Arc<ClusterEvents>)>,
}

impl AddonRenderer {
    pub fn new(settings: AddonSettings, metrics: Arc<Metrics>) -> Self {
        Self {
            settings,
            metrics,
            events: EventLog::default(),
            warnings: RateLimited::new(WARNING_PERIOD),
            names: OnceLock::new(),
        }
    }

    /// Also records dropped messages in the event log.
    #[must_use]
    pub fn with_events(mut self, events: EventLog) -> Self {
        self.events = events;
        self
    }

    /// Lets DISCONNECTED events name their node.
    pub fn connect(&self, client: &InternalClient) {
        self.names.get_or_init(|| {
            (
                Arc::downgrade(client.node()),
                Arc::clone(&client.cluster_events),
            )
        });
    }

    fn name_of(&self, node: NodeId) -> Option<ByteString> {
        let (context, events) = self.names.get()?;
        events.name_of(context.upgrade()?.cluster()?, node)
    }

    fn write(&self, signal: &Signal) {
        if let Signal::Dropped(dropped) = signal {
            self.events.record_drop(dropped);
            self.warn(dropped);
        }
    }

    fn warn(&self, dropped: &Dropped) {
        let Dropped {
            receiver, reason, ..
        } = dropped;
        if *reason == DropReason::ClientMessageQueueFull
            && let Some(suppressed) = self.warnings.admit(Instant::now())
        {
            let (kind, name) = match receiver {
                Receiver::Client(client) => ("client", client),
                Receiver::SharedSubscription(name)
                | Receiver::SharedSubscriptionMember {
                    shared_subscription: name,
                    ..
                } => ("shared", name),
                Receiver::Consumer(consumer) => ("consumer", consumer),
            };
            let (cause, remedy) = match (dropped.shortage(), receiver) {
                (Some(shortage), _) => (shortage.detail(), shortage.remedy()),
                (None, Receiver::Consumer(_)) => (
                    "its destination is too slow or cannot be reached",
                    "Check the connector with `troupemq connector list`, or enlarge its queue.",
                ),
                (None, _) => (
                    "its subscriber keeps falling behind or has been away for too long",
                    "Make it read faster, delete its session if it is abandoned, or raise max-queue-size. For a persistent session that catches up, set a grace-period or a longer one.",
                ),
            };
            let receiver = name.chars().take(NAME_CHARS_MAX).collect::<String>();
            tracing::warn!(
                kind,
                ?receiver,
                suppressed,
                "a full queue is dropping messages, because {cause}. {remedy}"
            );
        }
    }
}

impl Renderer for AddonRenderer {
    fn render(&self, signal: &Signal, now_ms: u64, count: bool) -> Option<Arc<Message>> {
        let mut rendered = render(signal, &self.settings, now_ms);
        if let (Signal::Lifecycle(event), Some(message)) = (signal, &mut rendered.message) {
            let origin = lifecycle::origin_properties(event, |node| self.name_of(node));
            message.user_properties.splice(..0, origin);
        }
        if count {
            record(&self.metrics, signal, &rendered);
            self.write(signal);
        }
        rendered.message.map(Arc::new)
    }

    /// All outbox consumers and the supervisor call this. The first call renders and caches.
    fn render_outbox(&self, event: &OutboxEvent, now_ms: u64) -> Option<Arc<Message>> {
        let make = || self.render(&signal_of(event)?, now_ms, false);
        match event {
            OutboxEvent::Publish { message, .. } => Some(Arc::clone(message)),
            OutboxEvent::Dropped(dropped) => dropped.rendered.get_or_make(make),
            OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
                expired.rendered.get_or_make(make)
            }
            OutboxEvent::Lifecycle(lifecycle) => lifecycle.rendered.get_or_make(make),
            // These messages are in the member's replicated queue.
            OutboxEvent::Assigned { .. }
            | OutboxEvent::AssignedFrom { .. }
            | OutboxEvent::Returned { .. } => None,
        }
    }

    fn count(&self, signal: &Signal, made: bool, now_ms: u64) {
        if made {
            record_rendered(&self.metrics, signal);
            self.write(signal);
        } else {
            self.render(signal, now_ms, true);
        }
    }

    fn count_outbox(&self, event: &OutboxEvent, now_ms: u64) {
        let made = match event {
            OutboxEvent::Dropped(dropped) => dropped.rendered.is_made(),
            OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
                expired.rendered.is_made()
            }
            OutboxEvent::Lifecycle(lifecycle) => lifecycle.rendered.is_made(),
            _ => false,
        };
        if made && let OutboxEvent::Lifecycle(_) = event {
            self.metrics.addon(AddonCounter::LifecyclePublished, 1);
        } else if event.is_will() {
            self.metrics.hivemq.wills_published_total.inc();
        } else if let Some(signal) = signal_of(event) {
            self.count(&signal, made, now_ms);
        }
    }

    fn pass_over(&self, event: &Lifecycle) -> Option<ByteString> {
        let topic = lifecycle::topic_to_publish(event, &self.settings)?;
        event.rendered.pass_over();
        Some(topic)
    }

    fn count_unheard(&self, topic: &ByteString) {
        record_without_subscribers(&self.metrics, (None, topic), 1, &self.settings);
    }

    fn count_without_subscribers(&self, signal: &Signal) -> bool {
        self.count_all_without_subscribers(std::slice::from_ref(signal))
    }

    fn count_all_without_subscribers(&self, signals: &[Signal]) -> bool {
        let Some(signal) = signals.first() else {
            return true;
        };
        let (namespace, is_enabled, message) = match signal {
            Signal::Dead(dead) => (Namespace::Dead, self.settings.dead, &dead.message),
            Signal::Dropped(dropped) => {
                (Namespace::Dropped, self.settings.dropped, &dropped.message)
            }
            Signal::Expired(expired) => {
                (Namespace::Expired, self.settings.expired, &expired.message)
            }
            Signal::Lifecycle(_) => return false,
        };
        if !is_enabled {
            record_unpublished(&self.metrics, signal, signals.len());
        } else if !is_in_namespace(&message.topic, namespace) && fits([namespace], &message.topic) {
            record_all_rendered(&self.metrics, signal, signals.len());
            record_without_subscribers(
                &self.metrics,
                (Some(namespace), &message.topic),
                signals.len(),
                &self.settings,
            );
        } else {
            return false;
        }
        for signal in signals {
            self.write(signal);
        }
        true
    }

    fn count_unheard_lifecycle(&self, events: &mut dyn Iterator<Item = &Lifecycle>) {
        let mut ordinary = 0;
        for event in events {
            if lifecycle::is_ordinary(event, &self.settings) {
                ordinary += 1;
            } else if let Some(topic) = lifecycle::topic_to_publish(event, &self.settings) {
                self.metrics.addon(AddonCounter::LifecyclePublished, 1);
                self.count_unheard(&topic);
            } else {
                self.count(
                    &Signal::Lifecycle(Box::new(event.clone())),
                    false,
                    event.at_ms,
                );
            }
        }
        if ordinary > 0 {
            self.metrics
                .addon(AddonCounter::LifecyclePublished, ordinary);
            record_without_subscribers(
                &self.metrics,
                (None, lifecycle::ORDINARY_TOPIC),
                ordinary,
                &self.settings,
            );
        }
    }

    fn annotate_ended(&self, group: &GroupId, now_ms: u64) -> Option<Annotation> {
        crate::addon::dropped::of_ended_group(group, &self.settings, now_ms)
    }

    fn enqueued(&self, message: &Message, receivers: usize) {
        if let Some(count) = on_enqueued(message, receivers) {
            self.metrics.addon(count.counter, count.by);
        }
    }

    fn lifecycle_wanted(&self) -> bool {
        self.settings.lifecycle.enabled
    }
}

/// The signal that corresponds to an outbox event, if any.
fn signal_of(event: &OutboxEvent) -> Option<Signal> {
    match event {
        OutboxEvent::Dropped(dropped) => Some(Signal::Dropped(dropped.clone())),
        OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
            Some(Signal::Expired(expired.clone()))
        }
        OutboxEvent::Lifecycle(lifecycle) => Some(Signal::Lifecycle(Box::new(lifecycle.clone()))),
        // These carry a message to publish, or one in a member's replicated queue.
        OutboxEvent::Publish { .. }
        | OutboxEvent::Assigned { .. }
        | OutboxEvent::AssignedFrom { .. }
        | OutboxEvent::Returned { .. } => None,
    }
}

/// The add-on supervisor actor.
pub struct Supervisor {
    _critical: Critical,
    client: InternalClient,
    renderer: Arc<dyn Renderer>,
    inbox: Arc<Inbox<BusItem>>,
    pressure: Arc<InboxPressure>,
    batch: Vec<BusItem>,
}

/// The sending side of the supervisor's inbox.
pub struct SupervisorMailbox {
    mail: Mailbox<BusItem>,
    pressure: Arc<InboxPressure>,
}

impl BusListener for SupervisorMailbox {
    fn post(&self, item: BusItem) {
        self.pressure.post(&self.mail, item);
    }

    fn pending(&self) -> usize {
        self.mail.len()
    }

    fn is_full(&self) -> bool {
        self.pressure.is_any()
    }
}

impl Supervisor {
    /// Starts the supervisor on the current arbiter.
    pub fn start_for(client: InternalClient, renderer: Arc<dyn Renderer>) -> SupervisorMailbox {
        let inbox = Arc::new(Inbox::default());
        let pressure = Arc::new(InboxPressure::new(PENDING_MAX - 1));
        let supervisor = Self {
            _critical: Critical("the add-on supervisor"),
            client,
            renderer,
            inbox: Arc::clone(&inbox),
            pressure: Arc::clone(&pressure),
            batch: Vec::new(),
        };
        supervisor.start();
        SupervisorMailbox {
            mail: Mailbox::new(inbox),
            pressure,
        }
    }

    fn handle_item(&self, item: BusItem) {
        let now_ms = crate::actor::mailbox::clock::wall_ms();
        if matches!(&item, BusItem::Local(Signal::Dead(dead)) if !is_broker_event(&dead.message)) {
            self.client
                .node()
                .metrics
                .dead_without_events
                .fetch_add(1, Ordering::Relaxed);
        }
        match item {
            BusItem::Local(signal)
                if !self.client.has_subscribers()
                    && self.renderer.count_without_subscribers(&signal) =>
            {
                self.client.signal_handled(&signal);
            }
            BusItem::Local(signal) => {
                let stored = self
                    .renderer
                    .render(&signal, now_ms, true)
                    .and_then(|message| self.client.publish(&message));
                match stored {
                    Some(stored) => self.wait(stored, signal),
                    None => self.client.signal_handled(&signal),
                }
            }
            BusItem::Outbox { event } if matches!(*event, OutboxEvent::ExpiredUnheard(_)) => {}
            BusItem::Outbox { event } => {
                // A published message can have any topic. All other events use add-on topics.
                let may_have_subscribers =
                    matches!(*event, OutboxEvent::Publish { .. }) || self.client.has_subscribers();
                if may_have_subscribers
                    && let Some(message) = self.renderer.render_outbox(&event, now_ms)
                {
                    self.client.deliver_local(&message);
                }
            }
        }
    }

    /// The signal stays pending until its message is stored, which bounds the backlog behind a slow
    /// shard.
    fn wait(&self, stored: Stored, signal: Signal) {
        let client = self.client.clone();
        actix_rt::spawn(async move {
            if let Err(error) = stored.await {
                client.not_stored();
                tracing::debug!(
                    %error,
                    "an add-on message was not stored for its persistent receivers"
                );
            }
            client.signal_handled(&signal);
        });
    }
}

impl Actor for Supervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        watch_inbox(ctx);
    }
}

impl InboxHandler for Supervisor {
    type Item = BusItem;

    fn inbox(&self) -> &Arc<Inbox<BusItem>> {
        &self.inbox
    }

    fn on_mail(&mut self, _: &mut Self::Context) {
        let mut batch = std::mem::take(&mut self.batch);
        self.pressure.take(&self.inbox, &mut batch);
        for item in batch.drain(..) {
            self.handle_item(item);
        }
        self.batch = batch;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::addon::fixture::{all_on, facts, message};
    use crate::mqtt::{Origin, QoS};
    use crate::signal::{ConnectionFacts, Dead, Expired, LifecycleEvent, RenderedOnce};

    /// The metrics after `way`, without those that describe the machine.
    fn count(settings: AddonSettings, way: &dyn Fn(&AddonRenderer)) -> Vec<String> {
        let metrics = Arc::new(Metrics::new().unwrap());
        way(&AddonRenderer::new(settings, Arc::clone(&metrics)));
        let counters = ["_messages_", "_publish_", "_topics_"];
        metrics
            .encode()
            .lines()
            .filter(|line| counters.iter().any(|part| line.contains(part)))
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn a_signal_without_subscribers_is_counted_as_if_its_messages_had_been_published() {
        let qos = QoS::AtLeastOnce;
        let reason = DropReason::ClientMessageQueueFull;
        let receiver = || Receiver::Client("c".into());
        let mut counted = 0;
        for topic in [
            "t",
            "$dead/t",
            "$dropped/$expired/t",
            &"t".repeat(65_525),
            &"t".repeat(65_535),
        ] {
            let message = || Arc::new(message(topic));
            let rendered = RenderedOnce::default;
            for signal in [
                Signal::Dead(Dead {
                    message: message(),
                    at_ms: 0,
                }),
                Signal::Dropped(Dropped {
                    message: message(),
                    qos,
                    receiver: receiver(),
                    reason,
                    cause: None,
                    at_ms: 0,
                    rendered: rendered(),
                }),
                Signal::Expired(Expired {
                    message: message(),
                    qos,
                    receiver: receiver(),
                    at_ms: 0,
                    rendered: rendered(),
                }),
            ] {
                let publish = |renderer: &AddonRenderer| {
                    let mut next = renderer.render(&signal, 0, true);
                    while let Some(message) = next {
                        next = renderer.render(&Signal::Dead(Dead { message, at_ms: 0 }), 0, true);
                    }
                };
                for (dead, dropped) in [(true, true), (false, true), (true, false)] {
                    let settings = || AddonSettings {
                        dead,
                        dropped,
                        ..all_on()
                    };
                    let is_counted = std::cell::Cell::new(false);
                    let at_once = count(settings(), &|renderer| {
                        is_counted.set(renderer.count_without_subscribers(&signal))
                    });
                    assert_eq!(
                        at_once,
                        count(
                            settings(),
                            if is_counted.get() { &publish } else { &|_| {} }
                        )
                    );
                    counted += usize::from(is_counted.get());
                }
            }
        }
        assert_eq!(counted, 31);
    }

    #[test]
    fn lifecycle_events_without_subscribers_are_counted_as_if_published() {
        let client = |client_id: &str| Lifecycle {
            version: 0,
            ended_on: None,
            event: LifecycleEvent::Connected {
                user_properties: Vec::new(),
            },
            at_ms: 0,
            facts: Arc::new(ConnectionFacts {
                client_id: client_id.into(),
                username: None,
                ..facts()
            }),
            rendered: RenderedOnce::default(),
        };
        // Two ordinary ids, one that needs the full check, and two that form no valid topic.
        let events = [
            client("a"),
            client("b/+"),
            client(&"c".repeat(40_000)),
            client(&"/".repeat(30_000)),
            client("\0"),
        ];
        let at_once = count(all_on(), &|renderer| {
            renderer.count_unheard_lifecycle(&mut events.iter())
        });
        let one_by_one = count(all_on(), &|renderer| {
            for event in &events {
                let topic = renderer.pass_over(event);
                renderer.count_outbox(&OutboxEvent::Lifecycle(event.clone()), 0);
                topic.iter().for_each(|topic| renderer.count_unheard(topic));
            }
        });
        assert_eq!(at_once, one_by_one);
    }

    #[test]
    fn only_wills_among_a_shards_publishes_are_counted_as_wills() {
        let metrics = Arc::new(Metrics::new().unwrap());
        let renderer = AddonRenderer::new(all_on(), Arc::clone(&metrics));
        let by_client = Arc::new(message("t"));
        let republished = Arc::new(Message {
            origin: Origin::Extension,
            ..message("$dead/t")
        });
        for (message, dead_known, counted) in [
            (&by_client, true, 0),
            (&republished, false, 0),
            (&by_client, false, 1),
        ] {
            renderer.count_outbox(
                &OutboxEvent::Publish {
                    message: Arc::clone(message),
                    dead_known,
                },
                0,
            );
            assert_eq!(
                metrics.hivemq.wills_published_total.get(),
                counted,
                "{message:?}"
            );
        }
    }
}
