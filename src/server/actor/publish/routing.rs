//! Passes an admitted message to its destinations: the shards' commands, local connections and
//! peers.

use std::borrow::Cow;
use std::future::Future;
use std::sync::Arc;

use futures_util::future::{OptionFuture, TryFutureExt, try_join_all};
use smallvec::SmallVec;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::memory::state::disk_budget::StoredCharge;
use crate::actor::retained::state::reservations::Reserved;
use crate::actor::retained::state::sent_values::is_retained;
use crate::cluster::{Cluster, PublishSequence, RunCommand, SubmitError};
use crate::fault_injection::{InjectedFault, is_injected};
use crate::mqtt::{Message, QoS, ReasonCode, topic_name};
use crate::replica::Command;
use crate::replica::event::Outcome;
use crate::routing::Matches;

use super::admission::Reservations;
use super::run::{Joining, share_of_run};
use super::{Plan, Published, Submitted, add_options, code_of, forward, hand_to_hubs};

/// An admitted message whose destinations are known.
pub(crate) struct Routing<'a> {
    node: &'a ServerContext,
    cluster: &'a Cluster,
    message: Cow<'a, Arc<Message>>,
    matches: &'a Matches,
    plan: Plan,
    charge: Option<StoredCharge>,
    /// With the message for its `Retain` command.
    retained: Option<(Reserved, Arc<Message>)>,
}

impl<'a> Routing<'a> {
    pub(crate) fn new(
        node: &'a ServerContext,
        message: &'a Arc<Message>,
        matches: &'a Matches,
        reserved: Reservations<'a>,
    ) -> Self {
        let may_queue = reserved.may_queue();
        let to_retain = reserved
            .retained
            .is_some()
            .then(|| reserved.to_retain(message));
        let Reservations {
            cluster,
            disk: charge,
            retained,
            early_drops,
            ..
        } = reserved;
        // With the flag, a subscriber's node would take the stored message for a newer one.
        let message = if may_queue || !is_retained(message) {
            Cow::Borrowed(message)
        } else {
            Cow::Owned(Arc::new(Message {
                retain: false,
                ..Message::clone(message)
            }))
        };
        let mut routing = Self {
            node,
            cluster,
            message,
            matches,
            plan: Plan::default(),
            charge,
            retained: retained.zip(to_retain),
        };
        let (plan, message) = (&mut routing.plan, &*routing.message);
        let clients = (0..)
            .zip(&matches.clients)
            .filter(|(index, _)| !early_drops.has(*index));
        let clients = clients
            .filter(|(_, found)| plan.add_client(node, message, found))
            .count();
        let groups = (matches.clients.len()..)
            .zip(&matches.groups)
            .filter(|(index, _)| !early_drops.has(*index));
        let groups = groups
            .filter(|(_, found)| plan.add_group(node, message, found))
            .count();
        early_drops.report(node, message, matches, &plan.nodes);
        early_drops.add_to_plan(node, message, matches, plan);
        if topic_name::is_reserved(&message.topic) {
            node.renderer.enqueued(message, clients + groups);
        }
        if !may_queue {
            plan.shards.clear();
        }
        for (shard, targets) in &mut plan.shards {
            add_options((*shard, targets), matches, false);
        }
        routing
    }

    /// Whether the acknowledgement waits for a shard or a peer.
    pub(crate) fn waits(&self) -> bool {
        self.retained.is_some() || !self.plan.shards.is_empty() || !self.plan.nodes.is_empty()
    }

    /// Routes a message that waits for one small command and nothing else, and leaves that command
    /// to the caller's `Run`. Any other message must be submitted.
    pub(crate) fn join(&mut self) -> Option<Joining> {
        let node = self.node;
        let message = Arc::clone(&self.message);
        if !(self.plan.nodes.is_empty() && self.plan.local.is_empty())
            || self
                .charge
                .as_ref()
                .is_some_and(|charge| charge.should_slow)
            || is_injected(InjectedFault::PubackBeforeStored)
        {
            return None;
        }
        let (shard, command) = match (self.plan.shards.as_mut_slice(), &self.retained) {
            ([(shard, targets)], None) => match RunCommand::new(Command::Enqueue {
                message,
                targets: std::mem::take(targets),
            }) {
                Ok(command) => (*shard, command),
                Err(command) => {
                    if let Command::Enqueue { targets: taken, .. } = command {
                        *targets = taken;
                    }
                    return None;
                }
            },
            ([], Some((_, message))) => (
                node.shard_of(&message.topic),
                RunCommand::new(Command::Retain {
                    message: Arc::clone(message),
                })
                .ok()?,
            ),
            _ => return None,
        };
        self.deliver_locally();
        let code = code_of(self.matches);
        let charge = self.charge.take();
        let retained = self.retained.take().map(|(reserved, _)| reserved);
        let share = if retained.is_some() {
            0
        } else {
            share_of_run(node, &self.message)
        };
        Some(Joining {
            shard,
            command,
            code,
            share,
            reserved: (charge, retained),
        })
    }

    /// Submits the message's commands, and passes it to its other receivers.
    pub(crate) fn submit(mut self, sequence: Option<&Arc<PublishSequence>>) -> Published {
        let Self {
            node,
            cluster,
            matches,
            ..
        } = self;
        let message = &Arc::clone(&self.message);
        let code = code_of(matches);
        let mut stored: SmallVec<Submitted, 1> = SmallVec::new();
        stored.extend(
            self.retained
                .take()
                .map(|(reserved, message)| retain(node, cluster, &message, reserved, sequence)),
        );
        for (shard, targets) in self.plan.shards.drain(..) {
            let command = Command::Enqueue {
                message: Arc::clone(message),
                targets,
            };
            stored.push(Box::pin(
                cluster.submit_in_sequence(shard, command, sequence),
            ));
        }
        self.deliver_locally();
        stored.extend(
            self.plan
                .nodes
                .iter()
                .filter_map(|peer| forward::send(node, cluster, *peer, message, matches)),
        );
        if stored.is_empty() || is_injected(InjectedFault::PubackBeforeStored) {
            return Published::Done(code);
        }
        match stored.into_inner() {
            Ok([only]) => once_stored(only.map_ok(|outcome| [outcome]), code, self.charge),
            Err(several) => once_stored(try_join_all(several), code, self.charge),
        }
    }

    fn deliver_locally(&mut self) {
        hand_to_hubs(self.node, &self.message, self.matches, &mut self.plan.local);
        if !self.matches.any {
            self.node.signals.dead(&self.message, clock::wall_ms());
        }
    }
}

/// Resolves with the last refusal among the outcomes, or else with `code`.
fn once_stored<T: IntoIterator<Item = Outcome>>(
    outcomes: impl Future<Output = Result<T, SubmitError>> + Send + 'static,
    code: ReasonCode,
    charge: Option<StoredCharge>,
) -> Published {
    Published::Stored(Box::pin(async move {
        let refused = |code, outcome| {
            if let Outcome::Refused(refused) = outcome {
                refused
            } else {
                code
            }
        };
        let code = outcomes.await?.into_iter().fold(code, refused);
        OptionFuture::from(charge.map(StoredCharge::finish)).await;
        Ok(code)
    }))
}

/// Submits a retained message that has no receiver. With QoS 1 or 2 this waits for all nodes, so that
/// any later subscriber finds it.
fn retain(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Arc<Message>,
    reserved: Reserved,
    sequence: Option<&Arc<PublishSequence>>,
) -> Submitted {
    let everywhere = message.qos != QoS::AtMostOnce;
    let command = Command::Retain {
        message: Arc::clone(message),
    };
    let submitted = cluster.submit_in_two_steps(node.shard_of(&message.topic), command, sequence);
    Box::pin(async move {
        let (outcome, visible) = submitted.await?;
        drop(reserved);
        if everywhere {
            visible.await?;
        }
        Ok(outcome)
    })
}
