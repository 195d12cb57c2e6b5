//! Gives routing and retaining one order, so that an answer is retained after the message that it
//! answers.
//!
//! - A retained message is routed once its topic's shard has applied it. Its publisher's later
//!   messages wait behind it, but their own `Retain` commands do not, so a burst costs one commit.
//! - A Will, and a QoS 2 message of a persistent session, are delivered from an outbox before the
//!   topic's shard has consumed them. So a retained message first waits for those of its topic.
//! - A QoS 0 message waits only for a limited time. It is then routed, and retained later.
//!
//! A message waits in a task, which goes on if its connection ends.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture, maybe_done};
use smallvec::SmallVec;
use tokio::time::timeout;

use crate::actor::context::ServerContext;
use crate::actor::memory::state::disk_budget::StoredCharge;
use crate::actor::order::earlier_wills::WAIT_MAX;
use crate::actor::order::state::retain_order::{Done, PendingRetain};
use crate::actor::publish::admission::Reservations;
use crate::actor::publish::probe::Watched;
use crate::actor::publish::transit::list_bytes;
use crate::actor::publish::{Published, Submitted, route_now, route_via_outbox};
use crate::cluster::{Cluster, PublishSequence, SubmitError};
use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS, ReasonCode};
use crate::replica::event::Outcome;
use crate::replica::{Command, ConnectionRef, Position, ShardId, State};
use crate::routing::Matches;

/// About what the task of a waiting message takes, with its links in the chains.
const TASK_BYTES: usize = 2048;
/// How long a QoS 0 message waits for its `Retain` on a single node. That is applied without a flush,
/// so only a slow disk makes it take longer.
const SINGLE_NODE_WAIT_MAX: Duration = Duration::from_millis(100);

/// Where a message comes from.
pub(crate) struct Sender {
    pub(crate) sequence: Option<Arc<PublishSequence>>,
    /// Set for an MQTT client.
    pub(crate) connection: Option<ConnectionRef>,
    /// Set for a QoS 2 message of a persistent session.
    pub(crate) receive: Option<PacketId>,
}

/// Whether earlier messages of the publisher wait to be routed.
pub(crate) fn is_behind(node: &ServerContext, message: &Message) -> bool {
    message
        .publisher()
        .is_some_and(|publisher| node.retain_order.routed(publisher).is_some())
}

/// Whether an admitted message must wait for its retention, or for that of another one.
pub(crate) fn must_wait(
    node: &ServerContext,
    message: &Message,
    matches: &Matches,
    reserved: &Reservations<'_>,
    via_outbox: bool,
) -> bool {
    reserved.retained.is_some()
        && ((via_outbox && reserved.removes_older())
            || (!via_outbox && (matches.any || node.retain_order.is_retaining(message)))
            || !Unconsumed::before(reserved.cluster, message, via_outbox).is_empty())
}

/// Routes a message that `must_wait` or `is_behind`.
pub(crate) fn route(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    mut reserved: Reservations<'_>,
    sender: Sender,
) -> Published {
    let (Some(node), Some(publisher)) = (node.shared(), message.publisher().cloned()) else {
        return Published::Stored(Box::pin(std::future::ready(Err(SubmitError::Unavailable))));
    };
    let cluster = reserved.cluster.clone();
    let (before, turn) = node.retain_order.enter_routing(&publisher);
    if message.qos != QoS::AtMostOnce {
        Watched::each_usage(&node, matches, |usage| usage.mark_delayed());
    }
    // An outbox retains a message itself, but does not remove an older value in its place.
    let by_outbox = sender.receive.is_some() && !reserved.removes_older();
    let retention = reserved.retained.is_some().then(|| {
        let message = reserved.to_retain(message);
        Retention::begin(&node, &cluster, message, by_outbox, &sender)
    });
    // The shard's limits on pending commands cover a retained message, and the permit of a
    // broadcast covers its receivers.
    let bytes = TASK_BYTES
        + usize::from(by_outbox || retention.is_none() || reserved.removes_older())
            * message.memory_bytes()
        + usize::from(!reserved.has_permit()) * list_bytes(matches);
    let charge = node.memory().storing.charge(bytes);
    let capacity = reserved.retained.take_if(|_| !by_outbox);
    let disk = reserved.disk.take_if(|_| sender.receive.is_none());
    let reserved = reserved.detach();
    let (message, matches) = (Arc::clone(message), matches.clone());
    let is_qos0 = message.qos == QoS::AtMostOnce;
    let wait_max = (retention.as_ref())
        .filter(|_| is_qos0)
        .map(|retention| retention.qos0_wait_max(&cluster, &message));
    let task = tokio::spawn(async move {
        let sequence = sender.sequence.as_ref();
        let mark_broken = || _ = sequence.inspect(|it| it.mark_broken());
        let mut retaining = pin!(maybe_done(async {
            let retained = match retention {
                Some(retention) => retention.finish(&cluster, &sender).await,
                None => Ok(Retained::default()),
            };
            drop(capacity);
            retained
        }));
        match wait_max {
            Some(wait_max) => _ = timeout(wait_max, retaining.as_mut()).await,
            None => retaining.as_mut().await,
        }
        OptionFuture::from(before).await;
        let retained = retaining.as_mut().take_output();
        let is_late = retained.is_none();
        let retained = match retained {
            Some(Ok(retained)) => retained,
            Some(Err(error)) => {
                mark_broken();
                if !is_qos0 {
                    return Err(error);
                }
                Retained::default()
            }
            None => {
                // A stalled node sends its clients away, and they repeat their later messages.
                if cluster.has_peers() && cluster.is_stale() {
                    mark_broken();
                }
                Retained::default()
            }
        };
        // No client repeats a QoS 0 message, so it cannot overtake its own copy.
        if !is_qos0 && sequence.is_some_and(|sequence| sequence.is_broken()) {
            return Err(SubmitError::Unknown);
        }
        let refusal = retained.refusal.or_else(|| {
            is_superseded(&node, &message, &sender).then_some(ReasonCode::SessionTakenOver)
        });
        if let Some(code) = refusal {
            return Ok((Published::Done(code), None, None));
        }
        let published = {
            let reserved = reserved.attach(&cluster);
            match (sender.connection.zip(sender.receive), sequence) {
                (Some((connection, packet_id)), Some(sequence)) => route_via_outbox(
                    &node,
                    &message,
                    (&publisher, connection, packet_id),
                    &matches,
                    (reserved, retained.place),
                    sequence,
                ),
                _ => route_now(&node, &message, &matches, reserved, sequence),
            }
        };
        drop(turn);
        if is_late {
            retaining.await;
        }
        drop(charge);
        Ok((published, retained.visible, disk))
    });
    Published::Stored(Box::pin(async move {
        let (published, visible, disk) = task.await.unwrap_or(Err(SubmitError::Unknown))?;
        let code = match published {
            Published::Done(code) => code,
            Published::Stored(stored) => stored.await?,
        };
        OptionFuture::from(visible).await.transpose()?;
        OptionFuture::from(disk.map(StoredCharge::finish)).await;
        Ok(code)
    }))
}

/// Whether the message would follow its own copy, which the client's next connection resends.
fn is_superseded(node: &ServerContext, message: &Message, sender: &Sender) -> bool {
    let current = || {
        node.routing
            .client(message.publisher()?)?
            .state()
            .connection
    };
    message.qos != QoS::AtMostOnce
        && sender
            .connection
            .is_some_and(|own| current().is_some_and(|current| current != own.key()))
}

/// What a retained message waits for before it is routed.
enum Retention {
    Submitted(Applied),
    Waiting {
        message: Arc<Message>,
        by_outbox: bool,
        /// The publisher's earlier message on the topic. An outbox keeps that order by itself.
        before: Option<Done>,
        unconsumed: Unconsumed,
        place: Option<PendingRetain>,
    },
}

type Applied = BoxFuture<'static, Result<Retained, SubmitError>>;

#[derive(Default)]
struct Retained {
    refusal: Option<ReasonCode>,
    /// Resolves when any later subscriber finds the message. QoS 0 does not wait for that.
    visible: Option<Submitted>,
    /// Set if an outbox retains the message.
    place: Option<PendingRetain>,
}

impl Retention {
    fn begin(
        node: &ServerContext,
        cluster: &Cluster,
        message: Arc<Message>,
        by_outbox: bool,
        sender: &Sender,
    ) -> Self {
        let unconsumed = Unconsumed::before(cluster, &message, by_outbox);
        let followed = (!by_outbox).then(|| node.retain_order.follow(&message));
        let (before, place) = followed.flatten().unzip();
        if !by_outbox && before.is_none() && unconsumed.is_empty() {
            return Self::Submitted(submit(cluster, &message, sender));
        }
        Self::Waiting {
            place: place.or_else(|| node.retain_order.enter(&message)),
            message,
            by_outbox,
            before,
            unconsumed,
        }
    }

    /// A single node retains messages in the order of their submission, unless a large payload is
    /// overtaken. So an answer follows the message there even if it is routed first.
    fn qos0_wait_max(&self, cluster: &Cluster, message: &Message) -> Duration {
        let shard = ShardId::of(&message.topic, cluster.shards());
        let is_in_order = matches!(self, Self::Submitted(_))
            && !cluster.has_peers()
            && (cluster.local_shards().get(usize::from(shard.0)))
                .is_some_and(|shard| !shard.submitter.has_bulk());
        if is_in_order {
            SINGLE_NODE_WAIT_MAX
        } else {
            WAIT_MAX
        }
    }

    async fn finish(self, cluster: &Cluster, sender: &Sender) -> Result<Retained, SubmitError> {
        let (message, by_outbox, before, mut unconsumed, place) = match self {
            Self::Submitted(applied) => return applied.await,
            Self::Waiting {
                message,
                by_outbox,
                before,
                unconsumed,
                place,
            } => (message, by_outbox, before, unconsumed, place),
        };
        let message = &message;
        let incarnation = cluster.incarnation();
        if OptionFuture::from(before).await.is_some() {
            unconsumed.add_own(cluster, message);
        }
        let waiting = unconsumed.wait(cluster, message);
        let may_submit = if message.qos == QoS::AtMostOnce {
            // Nobody repeats it, so it is retained even if an outbox cannot be read.
            let _ = waiting.await;
            cluster.incarnation() == incarnation
        } else {
            matches!(timeout(WAIT_MAX, waiting).await, Ok(Ok(())))
        };
        if !may_submit {
            // Before the place is dropped, so that no later message is retained.
            sender.sequence.as_ref().inspect(|it| it.mark_broken());
            return Err(SubmitError::Unavailable);
        }
        if by_outbox {
            return Ok(Retained {
                place,
                ..Retained::default()
            });
        }
        let applied = submit(cluster, message, sender);
        drop(place);
        applied.await
    }
}

fn submit(cluster: &Cluster, message: &Arc<Message>, sender: &Sender) -> Applied {
    let shard = ShardId::of(&message.topic, cluster.shards());
    let is_acknowledged = message.qos != QoS::AtMostOnce;
    let command = Command::Retain {
        message: Arc::clone(message),
    };
    let submitted = cluster.submit_in_two_steps(shard, command, sender.sequence.as_ref());
    Box::pin(async move {
        let (outcome, everywhere) = submitted.await?;
        Ok(Retained {
            refusal: match outcome {
                Outcome::Refused(code) => Some(code),
                _ => None,
            },
            visible: is_acknowledged
                .then(|| everywhere.map(|it| it.map(|()| Outcome::Done)).boxed()),
            place: None,
        })
    })
}

/// The outboxes that have an earlier retained message of a topic, with its position. That is `None`
/// if the local replica of the outbox is behind.
struct Unconsumed(SmallVec<(ShardId, Option<Position>), 1>);

impl Unconsumed {
    fn before(cluster: &Cluster, message: &Message, via_outbox: bool) -> Self {
        let shard_of = |name: &str| ShardId::of(name, cluster.shards());
        let own = shard_of(message.publisher().map_or("", |publisher| publisher));
        let sources = || (0..cluster.shards()).map(ShardId);
        let taken = |state: &State| -> SmallVec<Position, 8> {
            sources().map(|source| state.taken(source)).collect()
        };
        // The publisher's own queue may have had a message that the local outbox lacks.
        let by_queue = cluster.read(own, taken).unwrap_or_default();
        let by_topic = cluster.read(shard_of(&message.topic), taken);
        let unconsumed = sources()
            .zip(cluster.local_shards())
            .zip(by_queue.into_iter().zip(by_topic.unwrap_or_default()))
            .filter(|((source, replica), (by_queue, by_topic))| {
                !(via_outbox && *source == own)
                    && (by_queue > by_topic || replica.retained_totals().is_none())
            })
            .filter_map(|((source, _), (by_queue, by_topic))| {
                let read = |state: &State| {
                    if state.outbox_bounds().0 < by_queue {
                        return Some((source, None));
                    }
                    let last = last_position(state, message).filter(|last| *last > by_topic)?;
                    Some((source, Some(last)))
                };
                cluster.read(source, read).flatten()
            });
        Self(unconsumed.collect())
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the publisher's own message, which has entered its outbox meanwhile.
    fn add_own(&mut self, cluster: &Cluster, message: &Message) {
        let Some(publisher) = message.publisher() else {
            return;
        };
        let source = ShardId::of(publisher, cluster.shards());
        let read = |state: &State| state.to_retain_position(publisher, &message.topic);
        let position = cluster.read(source, read).flatten();
        self.0.extend(position.map(|at| (source, Some(at))));
    }

    async fn wait(self, cluster: &Cluster, message: &Message) -> Result<(), SubmitError> {
        let shard = ShardId::of(&message.topic, cluster.shards());
        for (source, mut position) in self.0 {
            if position.is_none() {
                cluster.submit(source, Command::no_op()).await?;
                let read = |state: &State| last_position(state, message);
                position = cluster.read(source, read).flatten();
            }
            if let Some(position) = position {
                cluster.consumed(shard, source, position).await;
            }
        }
        Ok(())
    }
}

fn last_position(outbox: &State, message: &Message) -> Option<Position> {
    Some(outbox.to_retain_matching(&message.topic, None).next()?.0)
}
