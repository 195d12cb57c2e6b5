//! The outbox consumer of a shard.
//!
//! While this node leads the shard, the consumer reads every shard's outbox from the local
//! replicas. It proposes the events that match its own shard's sessions, groups and retained
//! topics, together with the new position. The position is replicated and checked on apply, so no
//! event is lost or consumed twice when the leader changes.
//!
//! For its own shard's outbox, the consumer also reports messages without subscribers, in the same
//! command.

mod due_wills;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::ActorFutureExt;
use actix::{Actor, AsyncContext, Context, WrapFuture};
use bytes::Bytes;
use bytestring::ByteString;
use tokio::time::Instant;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::critical::Critical;
use crate::actor::mailbox::inbox::{Inbox, InboxHandler, Mailbox, watch_inbox};
use crate::actor::mailbox::messages::{ConsumerItem, ConsumerMailbox};
use crate::actor::publish;
use crate::actor::publish::early_drops::stores_reports;
use crate::actor::retained::state::reservations::Reserved;
use crate::actor::supervisor::state::signal_bus::BusItem;
use crate::cluster::Cluster;
use crate::mqtt::{GroupId, Message, Origin, QoS, SubscriptionIds};
use crate::replica::broadcast::PART_TARGETS;
use crate::replica::command::TakeCommand;
use crate::replica::event::Outcome;
use crate::replica::{Command, OutboxEvent, Position, ShardId, Target, Targets};
use crate::routing::{GroupMatch, Matches};
use crate::signal::namespace::{Namespace, is_in_namespace};
use crate::signal::shortage::Shortage;
use crate::signal::{Dead, DropCause, DropReason, Dropped, Receiver, RenderedOnce, Signal};

use crate::actor::retained::limits;

/// The most events in one command.
const TAKE_MAX: usize = 1024;
/// Approximate limit on message bytes in one command. A larger message gets its own command. The
/// first event's payload counts once, because `large_payload::cut` sends it once.
const TAKE_BYTES_MAX: usize = 1024 * 1024;
/// Limit on the bytes of one message's targets in a command. A shard reaches it only if its client
/// ids are extremely long.
const TARGETS_BYTES_MAX: usize = 24 * 1024 * 1024;
/// A position that passed only events without receivers in this shard is stored at least this
/// often.
const POSITION_INTERVAL: Duration = Duration::from_secs(1);
/// It is stored at once after this many bytes of such events, so that the outbox can be trimmed.
const POSITION_BYTES: usize = 512 * 1024;
/// It is stored this soon if events of the consumer's own shard are waiting to be counted.
const COUNT_DELAY: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_millis(100);

/// The outbox consumer actor.
pub struct OutboxConsumer {
    _critical: Critical,
    node: Arc<ServerContext>,
    shard: ShardId,
    inbox: Arc<Inbox<ConsumerItem>>,
    batch: Vec<ConsumerItem>,
    leads: bool,
    busy: bool,
    /// A retry is scheduled, because this node does not know all subscriptions yet.
    is_waiting: bool,
    /// Per source, the range that was scanned without a match and whose position is not stored yet.
    seen: Vec<Seen>,
    stored_at: Instant,
    /// Scanned events of the own shard that are not counted yet.
    uncounted: Vec<Uncounted>,
    /// A timer is set to store the position in the own shard's outbox.
    to_count: bool,
    /// The next source in round-robin order.
    next: usize,
    wills: due_wills::WillChecks,
}

/// The outbox range after `from`, up to and including `to`. `from` is the stored position at the
/// start of the scan. If another leader has moved it since, a command for this range has no effect.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    from: Position,
    to: Position,
    /// The size of the events in the range.
    bytes: usize,
}

impl Seen {
    fn nothing_behind(position: Position) -> Self {
        Self {
            from: position,
            to: position,
            bytes: 0,
        }
    }

    /// A command that only advances the position.
    fn command(self, source: ShardId) -> TakeCommand {
        TakeCommand {
            source,
            from: self.from,
            to: self.to,
            enqueue: Vec::new(),
            retain: Vec::new(),
            republish: Vec::new(),
        }
    }
}

/// An event to count once in the cluster, on the node whose command consumes it from its own
/// shard's outbox.
enum Uncounted {
    Event(Arc<OutboxEvent>),
    /// A message without subscribers. `made` is true if a `$dead` message reports it.
    Dead {
        signal: Signal,
        made: bool,
    },
    /// A message without subscribers, whose `$dead` message has none either.
    Unheard(ByteString),
}

/// The result of one scan of an outbox.
struct Scanned {
    command: TakeCommand,
    /// QoS 0 messages of shared subscriptions. Each goes to one member once the command is stored.
    direct: Vec<(Arc<Message>, GroupMatch)>,
    /// Messages that exceed the retained limits. They are signalled once the command is stored.
    not_retained: Vec<(Arc<Message>, Option<Shortage>)>,
    /// Likewise, the copies that queues have no memory for, unless the shard reports them.
    not_queued: Vec<Dropped>,
    /// Capacity reserved for the messages that are retained.
    reserved: Vec<Reserved>,
    /// Events to count once the position is stored.
    uncounted: Vec<Uncounted>,
    /// `$dropped` messages that a full queue would refuse. They are counted once the command is
    /// stored.
    refused: Vec<Dropped>,
    /// The remaining capacity of the queues checked so far.
    capacities: QueueCapacities,
    /// The size of the events in the command's range.
    bytes: usize,
    /// There is nothing to store except the position.
    empty: bool,
}

/// Remaining queue capacity per owner. `None` means that the queue never refuses a message.
#[derive(Default)]
struct QueueCapacities {
    sessions: HashMap<ByteString, Option<usize>>,
    groups: HashMap<GroupId, Option<usize>>,
}

impl Scanned {
    fn only(command: TakeCommand) -> Self {
        let (direct, not_retained, reserved, uncounted, refused, capacities) = Default::default();
        Self {
            command,
            direct,
            not_retained,
            reserved,
            uncounted,
            refused,
            capacities,
            not_queued: Vec::new(),
            bytes: 0,
            empty: true,
        }
    }
}

impl OutboxConsumer {
    /// Starts a shard's consumer on the current arbiter.
    pub fn start_for(node: Arc<ServerContext>, shard: ShardId, shards: u16) -> ConsumerMailbox {
        let inbox = Arc::new(Inbox::default());
        let consumer = Self {
            _critical: Critical("an outbox consumer"),
            node,
            shard,
            inbox: Arc::clone(&inbox),
            batch: Vec::new(),
            leads: false,
            busy: false,
            is_waiting: false,
            seen: vec![Seen::default(); usize::from(shards)],
            stored_at: Instant::now(),
            uncounted: Vec::new(),
            to_count: false,
            next: 0,
            wills: due_wills::WillChecks::default(),
        };
        consumer.start();
        Mailbox::new(inbox)
    }

    /// Scans the outboxes in turn and proposes the first batch found. Scanning continues once that
    /// is applied.
    fn scan(&mut self, ctx: &mut Context<Self>) {
        if !self.leads || self.busy {
            return;
        }
        if !self.node.knows_subscriptions() {
            // An event that seems to have no subscriber now would be skipped for good by all
            // consumers.
            if !std::mem::replace(&mut self.is_waiting, true) {
                ctx.run_later(RETRY, |consumer, ctx| {
                    consumer.is_waiting = false;
                    consumer.scan(ctx);
                });
            }
            return;
        }
        let store_positions = self.stored_at.elapsed() >= POSITION_INTERVAL;
        let first = self.next;
        for source in (first..self.seen.len()).chain(0..first) {
            // Rotate, so that a busy outbox does not starve the others.
            self.next = (source + 1) % self.seen.len();
            let Ok(number) = u16::try_from(source) else {
                break;
            };
            while let Some(mut scanned) = self.scan_source(ShardId(number)) {
                self.uncounted.append(&mut scanned.uncounted);
                self.set_seen(
                    ShardId(number),
                    Seen {
                        from: scanned.command.from,
                        to: scanned.command.to,
                        bytes: scanned.bytes,
                    },
                );
                if !scanned.empty {
                    self.propose(scanned, ctx);
                    return;
                }
            }
            let is_much = self
                .seen
                .get(source)
                .is_some_and(|seen| seen.bytes >= POSITION_BYTES);
            if (store_positions || is_much)
                && let Some(command) = self.position_to_store(ShardId(number))
            {
                let none = Scanned::only(command);
                self.propose(none, ctx);
                return;
            }
        }
        if store_positions {
            self.stored_at = Instant::now();
        }
        if !self.uncounted.is_empty() && !self.to_count {
            self.to_count = true;
            ctx.run_later(COUNT_DELAY, Self::store_own);
        }
    }

    /// Stores the position in the own shard's outbox, unless a command is already pending.
    fn store_own(&mut self, ctx: &mut Context<Self>) {
        self.to_count = false;
        if self.leads
            && !self.busy
            && let Some(command) = self.position_to_store(self.shard)
        {
            self.propose(Scanned::only(command), ctx);
        }
    }

    fn stored(&self, source: ShardId) -> Position {
        let shard = self.shard;
        self.node
            .read(shard, |state| state.taken(source))
            .unwrap_or_default()
    }

    fn seen(&self, source: ShardId) -> Seen {
        let seen = self
            .seen
            .get(usize::from(source.0))
            .copied()
            .filter(|seen| seen.to > seen.from);
        seen.unwrap_or_else(|| Seen::nothing_behind(self.stored(source)))
    }

    fn set_seen(&mut self, source: ShardId, now: Seen) {
        if let Some(seen) = self.seen.get_mut(usize::from(source.0)) {
            *seen = now;
        }
    }

    fn position_to_store(&self, source: ShardId) -> Option<TakeCommand> {
        let seen = self.seen(source);
        (seen.to > seen.from).then(|| seen.command(source))
    }

    /// Scans the next part of a source's outbox. Returns `None` at its end.
    fn scan_source(&self, source: ShardId) -> Option<Scanned> {
        let partly_taken = self
            .node
            .read(self.shard, |state| state.partly_taken(source))?;
        if partly_taken.is_none() {
            return self.scan_events(source, TAKE_MAX);
        }
        // The shard takes nothing but the rest of this broadcast.
        Some(Scanned {
            empty: false,
            ..self.scan_events(source, 1)?
        })
    }

    /// Scans up to `max` events. A broadcast that is submitted in parts gets a command of its own.
    fn scan_events(&self, source: ShardId, max: usize) -> Option<Scanned> {
        let seen = self.seen(source);
        let cluster = self.node.cluster()?;
        let events = cluster.read(source, |state| state.complete_events_after(seen.to, max))?;
        if events.is_empty() {
            return None;
        }
        let now_ms = clock::wall_ms();
        let mut scanned = Scanned::only(seen.command(source));
        scanned.bytes = seen.bytes;
        let mut bytes = 0;
        let mut names = 0;
        let mut targets = 0;
        let first = events
            .first()
            .and_then(|(_, event)| reported_payload(event));
        for (at, (position, event)) in events.iter().enumerate() {
            let repeated = reported_payload(event)
                .filter(|payload| at > 0 && first.is_some_and(|first| is_same(first, payload)));
            bytes += event.size_bytes() - repeated.map_or(0, Bytes::len);
            // A large first payload must leave room for its repetitions.
            let bytes_max = TAKE_BYTES_MAX + repeated.map_or(0, Bytes::len);
            if at > 0 && (bytes > bytes_max || names > TAKE_BYTES_MAX || targets > PART_TARGETS) {
                break;
            }
            let enqueued = scanned.command.enqueue.len();
            let refused = scanned.refused.len() + scanned.not_queued.len();
            self.consume_event(cluster, event, source, now_ms, &mut scanned);
            let added = scanned.command.enqueue.get(enqueued);
            let added = added.map_or(0, |(_, targets)| targets.len());
            targets += added;
            if added > PART_TARGETS && at > 0 {
                drop(scanned);
                return self.scan_events(source, at);
            }
            if added > PART_TARGETS && seen.to > seen.from {
                return Some(Scanned {
                    empty: false,
                    ..Scanned::only(seen.command(source))
                });
            }
            names += scanned
                .command
                .enqueue
                .iter()
                .skip(enqueued)
                .flat_map(|(_, targets)| targets.iter())
                .map(target_bytes)
                .sum::<usize>();
            assert!(
                *position > scanned.command.to,
                "an outbox is consumed in order, each event once"
            );
            scanned.command.to = *position;
            scanned.bytes += event.size_bytes();
            bytes +=
                (scanned.refused.len() + scanned.not_queued.len() - refused) * size_of::<Dropped>();
        }
        let TakeCommand {
            enqueue,
            retain,
            republish,
            ..
        } = &scanned.command;
        let stores_nothing = enqueue.is_empty() && retain.is_empty() && republish.is_empty();
        scanned.empty = stores_nothing
            && scanned.direct.is_empty()
            && scanned.not_retained.is_empty()
            && scanned.not_queued.is_empty()
            && scanned.refused.is_empty();
        Some(scanned)
    }

    fn consume_event(
        &self,
        cluster: &Cluster,
        event: &Arc<OutboxEvent>,
        source: ShardId,
        now_ms: u64,
        scanned: &mut Scanned,
    ) {
        let Scanned {
            command, uncounted, ..
        } = scanned;
        let dead_known = match &**event {
            OutboxEvent::Returned { group, message } => {
                if self.node.shard_of_group(group) == self.shard {
                    command.enqueue.push((
                        Arc::clone(message),
                        vec![Target::Returned {
                            group: group.clone(),
                        }]
                        .into(),
                    ));
                }
                return;
            }
            OutboxEvent::Assigned {
                client,
                message,
                retain,
                subscription_ids,
            } => {
                if self.node.shard_of(client) == self.shard {
                    let target = assigned(client, *retain, subscription_ids);
                    command
                        .enqueue
                        .push((Arc::clone(message), vec![target].into()));
                }
                return;
            }
            OutboxEvent::AssignedFrom {
                client,
                group,
                message,
                retain,
                subscription_ids,
            } => {
                if self.node.shard_of(client) == self.shard {
                    let target = Target::Member {
                        client: client.clone(),
                        group: group.clone(),
                        retain: *retain,
                        subscription_ids: subscription_ids.clone(),
                    };
                    command
                        .enqueue
                        .push((Arc::clone(message), vec![target].into()));
                }
                return;
            }
            OutboxEvent::ExpiredUnheard(_) => {
                if source == self.shard {
                    uncounted.push(Uncounted::Event(Arc::clone(event)));
                    let report = self.node.renderer.render_outbox(event, now_ms);
                    uncounted.extend(report.map(|report| Uncounted::Unheard(report.topic.clone())));
                }
                return;
            }
            OutboxEvent::Publish { dead_known, .. } => {
                if source == self.shard && event.is_will() {
                    uncounted.push(Uncounted::Event(Arc::clone(event)));
                }
                *dead_known
            }
            OutboxEvent::Lifecycle(_) | OutboxEvent::Dropped(_) | OutboxEvent::Expired(_) => {
                if source == self.shard {
                    uncounted.push(Uncounted::Event(Arc::clone(event)));
                }
                false
            }
        };
        self.route_event(cluster, event, source, dead_known, now_ms, scanned);
    }

    /// Renders an event as a message, and adds it to `scanned` for the subscribers in this shard.
    fn route_event(
        &self,
        cluster: &Cluster,
        event: &OutboxEvent,
        source: ShardId,
        dead_known: bool,
        now_ms: u64,
        scanned: &mut Scanned,
    ) {
        let Scanned {
            command,
            direct,
            not_retained,
            reserved,
            uncounted,
            refused,
            capacities,
            not_queued,
            ..
        } = scanned;
        let rendered = match event {
            OutboxEvent::Lifecycle(lifecycle) => Some(&lifecycle.rendered),
            OutboxEvent::Dropped(dropped) => Some(&dropped.rendered),
            OutboxEvent::Expired(expired) => Some(&expired.rendered),
            _ => None,
        };
        // The consumer of the event's own shard never skips it, because it reports messages without
        // subscribers.
        if source != self.shard
            && rendered.is_some_and(|rendered| !rendered.may_concern(self.shard.0))
        {
            return;
        }
        if let OutboxEvent::Lifecycle(lifecycle) = event
            && !self.node.routing.has_dollar_filters()
        {
            // A filter that begins with a wildcard does not match it [MQTT-4.7.2-1].
            lifecycle.rendered.concerns(std::iter::empty());
            let unheard = if source == self.shard {
                self.node.renderer.pass_over(lifecycle)
            } else {
                None
            };
            uncounted.extend(unheard.map(Uncounted::Unheard));
            return;
        }
        let Some(message) = self.node.renderer.render_outbox(event, now_ms) else {
            return;
        };
        let matches = publish::matches(&self.node, &message);
        if let Some(rendered) = rendered {
            let groups = matches
                .groups
                .iter()
                .map(|found| self.node.shard_of_group(&found.group).0);
            rendered.concerns(
                matches
                    .clients
                    .iter()
                    .map(|found| found.route.shard)
                    .chain(groups),
            );
        }
        let mut targets = self.own_targets(&message, &matches, direct);
        if source == self.shard && !matches.any && !dead_known {
            command
                .republish
                .extend(self.dead(&message, now_ms, uncounted));
        }
        if message.retain
            && matches!(
                (&message.origin, event),
                (Origin::Client(_), OutboxEvent::Publish { .. })
            )
            && self.node.shard_of(&message.topic) == self.shard
        {
            // A message whose publisher was already told that it is retained skips the limit check.
            let capacity =
                (!dead_known).then(|| limits::reserve_for_will(&self.node, cluster, &message));
            match capacity {
                Some(Err(shortage)) => {
                    not_retained.push((Arc::clone(&message), shortage));
                    command.retain.push(limits::removal_of_older(&message));
                }
                Some(Ok(capacity)) => {
                    reserved.push(capacity);
                    command.retain.push(Arc::clone(&message));
                }
                None => command.retain.push(Arc::clone(&message)),
            }
        }
        self.drop_beyond_command_size(&message, &mut targets, now_ms);
        if is_in_namespace(&message.topic, Namespace::Dropped) {
            self.refuse(cluster, &message, &mut targets, capacities, refused, now_ms);
        }
        // A client's QoS 2 message was admitted when it arrived.
        let is_admitted = !event.is_will() && message.publisher().is_some();
        let context = (&*self.node, cluster);
        let receivers = matches.clients.len() + matches.groups.len();
        let (shortage, dropping) =
            self.node
                .take_targets_without_space(is_admitted, receivers, &mut targets);
        let mut targets = Targets::from(targets);
        if stores_reports(context, &message, dropping.len()) {
            targets.set_dropped(shortage, dropping);
        } else if !dropping.is_empty() {
            not_queued.extend(dropping.into_iter().map(|target| {
                let (receiver, qos) = receiver_of(target, &message);
                Dropped {
                    message: Arc::clone(&message),
                    qos,
                    receiver: crate::replica::consumer::reported(receiver),
                    reason: DropReason::ClientMessageQueueFull,
                    cause: Some(DropCause::Shortage(shortage)),
                    at_ms: now_ms,
                    rendered: RenderedOnce::default(),
                }
            }));
        }
        if !targets.is_empty() {
            let is_burst = event.is_will()
                || matches!(event, OutboxEvent::Lifecycle(_) | OutboxEvent::Expired(_));
            publish::add_options((self.shard, &mut targets), &matches, is_burst);
            command.enqueue.push((message, targets));
        }
    }

    /// The queues in this shard that store a message. Groups that get it at QoS 0 go to `direct`.
    fn own_targets(
        &self,
        message: &Arc<Message>,
        matches: &Matches,
        direct: &mut Vec<(Arc<Message>, GroupMatch)>,
    ) -> Vec<Target> {
        let mut targets: Vec<Target> = matches
            .clients
            .iter()
            .filter(|found| found.route.shard == self.shard.0)
            .filter_map(|found| publish::session_target(message, found))
            .collect();
        for found in &matches.groups {
            if self.node.shard_of_group(&found.group) != self.shard {
                continue;
            }
            if message.qos.min(found.qos) == QoS::AtMostOnce {
                direct.push((Arc::clone(message), found.clone()));
            } else {
                let queue = &self.node.settings.queue;
                targets.push(Target::Group {
                    group: found.group.clone(),
                    queue_limit: queue.max_queue_size,
                    discard_oldest: queue.discard_oldest,
                });
            }
        }
        targets
    }

    /// Removes targets whose queues are full, for a message whose loss is only counted. Otherwise a
    /// slow subscriber of `$dropped` would cause each message to be written to the log only to be
    /// dropped.
    fn refuse(
        &self,
        cluster: &Cluster,
        message: &Arc<Message>,
        targets: &mut Vec<Target>,
        capacities: &mut QueueCapacities,
        refused: &mut Vec<Dropped>,
        at_ms: u64,
    ) {
        targets.retain(|target| {
            let (capacity, receiver, qos) = match target {
                Target::Session { client, qos, .. } => {
                    let read = || {
                        cluster
                            .read(self.shard, |state| state.free_capacity(client))
                            .flatten()
                    };
                    (
                        capacities
                            .sessions
                            .entry(client.clone())
                            .or_insert_with(read),
                        crate::replica::consumer::reported(Receiver::Client(client.clone())),
                        *qos,
                    )
                }
                Target::Group { group, .. } => {
                    let read = || {
                        cluster
                            .read(self.shard, |state| state.group_free_capacity(group))
                            .flatten()
                    };
                    let receiver = Receiver::SharedSubscription(group.full());
                    (
                        capacities.groups.entry(group.clone()).or_insert_with(read),
                        receiver,
                        message.qos,
                    )
                }
                Target::Member { .. } | Target::Returned { .. } => return true,
            };
            match capacity {
                Some(0) => {
                    let message = Arc::clone(message);
                    let reason = DropReason::ClientMessageQueueFull;
                    refused.push(Dropped {
                        message,
                        qos,
                        receiver,
                        reason,
                        cause: None,
                        at_ms,
                        rendered: RenderedOnce::default(),
                    });
                    false
                }
                Some(left) => {
                    *left -= 1;
                    true
                }
                None => true,
            }
        });
    }

    /// Drops the message for targets that do not fit into one command, which would block the outbox
    /// forever.
    fn drop_beyond_command_size(
        &self,
        message: &Arc<Message>,
        targets: &mut Vec<Target>,
        now_ms: u64,
    ) {
        let mut bytes = 0;
        let fits = |target: &&Target| {
            bytes += target_bytes(target);
            bytes <= TARGETS_BYTES_MAX
        };
        let fitting = targets.iter().take_while(fits).count();
        for target in targets.drain(fitting..) {
            let (receiver, qos) = receiver_of(target, message);
            let lost = publish::delivery(message, qos, false, SubscriptionIds::new());
            self.node
                .signals
                .dropped(&lost, receiver, DropReason::InternalError, now_ms);
        }
    }

    /// Notes a message without subscribers for counting, and returns its `$dead` message if that
    /// has a subscriber.
    fn dead(
        &self,
        message: &Arc<Message>,
        now_ms: u64,
        uncounted: &mut Vec<Uncounted>,
    ) -> Option<Arc<Message>> {
        let has_subscribers =
            |report: &Arc<Message>| self.node.routing.matches(&report.topic, None).any;
        if self.node.routing.has_dollar_filters() {
            let signal = Signal::Dead(Dead {
                message: Arc::clone(message),
                at_ms: now_ms,
            });
            if let Some(report) = self
                .node
                .renderer
                .render(&signal, now_ms, false)
                .filter(has_subscribers)
            {
                uncounted.push(Uncounted::Dead { signal, made: true });
                return Some(report);
            }
        }
        uncounted.push(Uncounted::Unheard(message.topic.clone()));
        None
    }

    fn count(&self, all: Vec<Uncounted>) {
        let now_ms = clock::wall_ms();
        for uncounted in all {
            match uncounted {
                Uncounted::Event(event) => self.node.renderer.count_outbox(&event, now_ms),
                Uncounted::Dead { signal, made } => self.node.renderer.count(&signal, made, now_ms),
                Uncounted::Unheard(topic) => self.node.renderer.count_unheard(&topic),
            }
        }
    }

    fn propose(&mut self, scanned: Scanned, ctx: &mut Context<Self>) {
        let Scanned {
            command,
            direct,
            not_retained,
            reserved,
            refused,
            not_queued,
            ..
        } = scanned;
        let Some(cluster) = self.node.cluster() else {
            return;
        };
        self.busy = true;
        let source = command.source;
        let to = command.to;
        // The counts stay with the command, which may be applied after this node has lost the
        // leadership.
        let uncounted = if source == self.shard {
            std::mem::take(&mut self.uncounted)
        } else {
            Vec::new()
        };
        let enqueued: Vec<(Arc<Message>, usize)> = command
            .enqueue
            .iter()
            .map(|(message, targets)| (Arc::clone(message), targets.queued.len()))
            .collect();
        let submitted = cluster.submit(self.shard, Command::Take(Box::new(command)));
        ctx.spawn(
            submitted
                .into_actor(self)
                .map(move |outcome, consumer, ctx| {
                    consumer.busy = false;
                    if !matches!(outcome, Ok(Outcome::Done)) {
                        tracing::debug!(
                            shard = consumer.shard.0,
                            ?outcome,
                            "failed to consume outbox events; retrying"
                        );
                        consumer.reset();
                        ctx.run_later(RETRY, |consumer, ctx| consumer.scan(ctx));
                        return;
                    }
                    consumer.set_seen(source, Seen::nothing_behind(to));
                    consumer.count(uncounted);
                    for (message, receivers) in enqueued {
                        consumer.node.renderer.enqueued(&message, receivers);
                    }
                    let now_ms = clock::wall_ms();
                    for dropped in refused {
                        consumer.node.renderer.enqueued(&dropped.message, 1);
                        consumer
                            .node
                            .renderer
                            .render(&Signal::Dropped(dropped), now_ms, true);
                    }
                    for dropped in not_queued {
                        consumer
                            .node
                            .signals
                            .post(BusItem::Local(Signal::Dropped(dropped)));
                    }
                    drop(reserved);
                    for (message, shortage) in &not_retained {
                        limits::raise_not_retained(&consumer.node, message, *shortage);
                    }
                    for (message, group) in direct {
                        let given = publish::deliver_to_member(&consumer.node, &message, &group);
                        consumer
                            .node
                            .renderer
                            .enqueued(&message, usize::from(given));
                    }
                    consumer.scan(ctx);
                }),
        );
    }

    /// Restarts from the stored positions.
    fn reset(&mut self) {
        self.seen.fill(Seen::default());
        self.uncounted.clear();
    }
}

/// The payload of a dropped or expired message. Its reports for many receivers share it.
fn reported_payload(event: &OutboxEvent) -> Option<&Bytes> {
    match event {
        OutboxEvent::Dropped(dropped) => Some(&dropped.message.payload),
        OutboxEvent::Expired(expired) => Some(&expired.message.payload),
        _ => None,
    }
}

fn is_same(one: &Bytes, other: &Bytes) -> bool {
    std::ptr::eq(&**one, &**other)
}

/// The target for the chosen member of a shared subscription.
fn assigned(client: &ByteString, retain: bool, subscription_ids: &SubscriptionIds) -> Target {
    let qos = QoS::ExactlyOnce;
    let subscription_ids = subscription_ids.clone();
    Target::Session {
        client: client.clone(),
        qos,
        retain,
        subscription_ids,
        retained_origin: false,
        routing_ns: None,
    }
}

/// The receiver and the QoS for the report that a target misses a message.
fn receiver_of(target: Target, message: &Message) -> (Receiver, QoS) {
    match target {
        Target::Session { client, qos, .. } => (Receiver::Client(client), qos),
        Target::Group { group, .. } | Target::Member { group, .. } | Target::Returned { group } => {
            (Receiver::SharedSubscription(group.full()), message.qos)
        }
    }
}

/// The approximate encoded size of a target.
fn target_bytes(target: &Target) -> usize {
    const FIXED: usize = 96;
    FIXED
        + match target {
            Target::Session { client, .. } => client.len(),
            Target::Group { group, .. } | Target::Returned { group } => {
                group.share.len() + group.filter.len()
            }
            Target::Member { client, group, .. } => {
                client.len() + group.share.len() + group.filter.len()
            }
        }
}

impl Actor for OutboxConsumer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        watch_inbox(ctx);
        ctx.run_interval(POSITION_INTERVAL, |consumer, ctx| {
            consumer.update_will_rule();
            consumer.check_wills(ctx);
            consumer.scan(ctx);
        });
    }
}

impl InboxHandler for OutboxConsumer {
    type Item = ConsumerItem;

    fn inbox(&self) -> &Arc<Inbox<ConsumerItem>> {
        &self.inbox
    }

    fn on_mail(&mut self, ctx: &mut Self::Context) {
        let mut batch = std::mem::take(&mut self.batch);
        self.inbox.take(&mut batch);
        for item in batch.drain(..) {
            if let ConsumerItem::Leads(leads) = item {
                self.leads = leads;
                self.reset();
            }
        }
        self.batch = batch;
        if self.leads
            && (self.node.guard.may_have_bans()
                || self.node.records_logins()
                || self.wills.is_ending())
        {
            self.check_wills(ctx);
        }
        self.scan(ctx);
    }
}
