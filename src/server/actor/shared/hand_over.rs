//! Hands entries to the members that were chosen for them, on this node and on others.

use std::iter;
use std::sync::Arc;

use actix::Context;
use ahash::AHashSet;
use tokio::time::Instant;

use crate::actor::mailbox::clock;
use crate::actor::worker::fetch::RELOADED_BYTES_MIN;
use crate::cluster::PeerMessage;
use crate::mqtt::{Delivery, Message, QoS, Source};
use crate::queue::Dispatched;
use crate::queue::dispatch::MemberProperties;
use crate::replica::command::{Assignment, QueueStep};
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::replica::{ConnectionRef, ShardId, State};
use crate::routing::Member;

use super::assign::Moving;
use super::read_ahead::AHEAD_MAX;
use super::{BUSY_RETRY, RESEND, RETRY, SharedSubscription, in_flight};

impl SharedSubscription {
    pub(super) fn dispatch(&mut self, through: u64, ctx: &mut Context<Self>) {
        // Entries for an unresponsive node would come back, and reach the other members after later
        // ones.
        let is_unresponsive =
            |node| self.recovery.awaits(node) || !self.cluster.is_responsive(node);
        let has_skipped = self.dispatcher.skip_nodes(is_unresponsive);
        let chosen = self.choose_members(through);
        self.hand_over(chosen, false, ctx);
        self.scan_parked(ctx);
        if has_skipped {
            self.retry_after(RETRY, ctx);
        }
    }

    /// `is_probed` says that the members have just answered that they can send.
    pub(super) fn hand_over(
        &mut self,
        chosen: Vec<Dispatched>,
        is_probed: bool,
        ctx: &mut Context<Self>,
    ) {
        let mut refused = None;
        let mut assignments = Vec::new();
        let mut busy = AHashSet::new();
        let mut local = std::mem::take(&mut self.local);
        let mut steps = Vec::new();
        let mut large = Vec::new();
        // With keys, the member whose link did not take an entry. Its further entries must not
        // overtake that one.
        let mut failed = None;
        for handed in chosen {
            // Its last member may have refused it just before it left.
            if self.dispatcher.earlier_deliveries(handed.seq) > 0 && !self.is_queued(handed.seq) {
                self.forget(handed.seq);
                continue;
            }
            let Some(message) = self.entries.message(handed.seq) else {
                if self.entries.contains(handed.seq) {
                    steps.push((handed.seq, QueueStep::Completed));
                }
                self.forget(handed.seq);
                continue;
            };
            let Some(member) = self.members.get(&handed.member) else {
                continue;
            };
            // Only at QoS 1 can a member already have the message. An assigned QoS 2 message has
            // left this queue.
            let nobody_has_it = self.prefetch.is_known(handed.seq)
                || message.qos.min(member.options.qos) != QoS::AtLeastOnce;
            if nobody_has_it
                && message.expires_at_ms().is_some()
                && message.is_expired(clock::wall_ms())
            {
                self.forget(handed.seq);
                steps.push((handed.seq, QueueStep::Expired));
                continue;
            }
            if message.qos.min(member.options.qos) == QoS::ExactlyOnce {
                // A busy member stays busy for this turn, so that later entries do not overtake the
                // one it could not take.
                if busy.contains(&handed.member)
                    || self.was_blocked(handed.member)
                    || self.is_busy(handed.member, member)
                {
                    busy.insert(handed.member);
                    self.dispatcher.give_back(handed.seq);
                    refused = Some(BUSY_RETRY);
                    continue;
                }
                if !is_probed && self.needs_probe(handed.member, member) {
                    self.probe(handed, ctx);
                    continue;
                }
                let client = member.route.client.clone();
                let shard = ShardId(member.route.shard);
                assignments.push(Assignment {
                    seq: handed.seq,
                    client: client.clone(),
                    retain: message.retain && member.options.retain_as_published,
                    subscription_ids: member.identifier.into_iter().collect(),
                });
                self.moving.insert(
                    handed.seq,
                    Moving {
                        member: handed.member,
                        client,
                        shard,
                        is_stored: false,
                    },
                );
                self.entries.remove(handed.seq);
                self.dispatcher.moved(handed.seq);
                continue;
            }
            if message.payload.len() >= RELOADED_BYTES_MIN {
                large.push(handed.seq);
            }
            let connection = ConnectionRef::from_key(handed.member);
            let delivery = self.delivery(handed.seq, message, member);
            if self.node.is_local(handed.member) {
                local.push((handed, Box::new(delivery)));
            } else if failed != Some(handed.member) && self.send(connection, member, delivery) {
                self.unconfirmed.insert(handed.seq, Instant::now());
            } else {
                failed = self.keyed.as_ref().map(|_| handed.member);
                self.dispatcher.give_back(handed.seq);
                refused = Some(RETRY);
            }
        }
        self.unload_if_short(large);
        self.post(&mut local);
        local.shrink_to(AHEAD_MAX);
        self.local = local;
        self.submit_steps(steps);
        self.assign(assignments, ctx);
        if let Some(pause) = refused {
            self.retry_after(pause, ctx);
        }
    }

    /// Frees the messages of entries in flight, if they could keep the shard's other dispatchers
    /// and connectors from reading.
    fn unload_if_short(&mut self, seqs: Vec<u64>) {
        let is_short = || self.cluster.read(self.shard, State::is_fetch_budget_short);
        if seqs.is_empty() || is_short() != Some(true) {
            return;
        }
        for seq in seqs {
            if self.dispatcher.holder(seq).is_some() {
                self.entries.unload(seq);
            }
        }
    }

    /// Sends overdue entries to their members again.
    pub(super) fn hand_over_again(&mut self) {
        let overdue = self
            .unconfirmed
            .iter()
            .filter(|(_, at)| at.elapsed() >= RESEND);
        for seq in overdue.map(|(seq, _)| *seq).collect::<Vec<_>>() {
            self.resend(seq);
        }
    }

    /// A member that has the entry, or has finished it, does not get it twice. Returns false if the
    /// link does not take it.
    pub(super) fn resend(&mut self, seq: u64) -> bool {
        // The member's node acknowledged it directly, while this node was unreachable or not yet
        // the leader.
        if !self.is_queued(seq) {
            self.forget(seq);
            return true;
        }
        let holder = self
            .dispatcher
            .holder(seq)
            .filter(|key| !self.node.is_local(*key));
        let Some((key, member)) = holder.and_then(|key| Some((key, self.holder(key)?))) else {
            self.unconfirmed.remove(&seq);
            return true;
        };
        let connection = ConnectionRef::from_key(key);
        // The member may have subscribed again with QoS 2, which never takes this path.
        let qos_max = member.options.qos.min(QoS::AtLeastOnce);
        let is_sent = if let Some(message) = self.entries.message(seq) {
            let qos = message.qos.min(qos_max);
            self.send(
                connection,
                member,
                Delivery {
                    qos,
                    ..self.delivery(seq, message, member)
                },
            )
        } else {
            let (qos, retain) = self.entries.unloaded(seq).unwrap_or((qos_max, false));
            let retain = retain && member.options.retain_as_published;
            self.send_stored(connection, member, seq, (qos.min(qos_max), retain))
        };
        if is_sent {
            self.unconfirmed.insert(seq, Instant::now());
        }
        is_sent
    }

    fn is_queued(&self, seq: u64) -> bool {
        let read = |state: &State| {
            state
                .read_group_queue(&self.group, seq.saturating_sub(1), 1)
                .found
                .first()
                .map(|found| found.seq)
        };
        self.node.read(self.shard, read).flatten() == Some(seq)
    }

    fn delivery(&self, seq: u64, message: Arc<Message>, member: &Member) -> Delivery {
        Delivery {
            qos: message.qos.min(member.options.qos),
            retain: message.retain && member.options.retain_as_published,
            subscription_ids: member.identifier.into_iter().collect(),
            dup: false,
            earlier_deliveries: self.dispatcher.earlier_deliveries(seq),
            source: Source::Share {
                group: self.group.clone(),
                seq,
            },
            message,
        }
    }

    /// Posts each local member's deliveries at once, so that they leave in one write.
    fn post(&self, local: &mut Vec<(Dispatched, Box<Delivery>)>) {
        if local.is_empty() {
            return;
        }
        local.sort_by_key(|(handed, _)| handed.member);
        in_flight::record(&self.node, &self.group, |record| {
            for run in local.chunk_by(|(one, _), (other, _)| one.member == other.member) {
                if let Some((first, _)) = run.first()
                    && let Some(member) = self.members.get(&first.member)
                {
                    let seqs = run.iter().map(|(handed, _)| handed.seq);
                    record.pass(
                        ConnectionRef::from_key(first.member),
                        &member.route.client,
                        seqs,
                    );
                }
            }
        });
        let mut local = local.drain(..).peekable();
        while let Some((Dispatched { member, .. }, first)) = local.next() {
            let connection = ConnectionRef::from_key(member).connection;
            let following =
                iter::from_fn(|| Some(local.next_if(|(next, _)| next.member == member)?.1));
            if let Some(hub) = self.node.hub_of(connection) {
                hub.dispatch(connection, iter::once(first).chain(following));
            }
        }
    }

    /// Sends a delivery to a member on another node. Returns false if the link does not take it.
    fn send(&self, connection: ConnectionRef, member: &Member, delivery: Delivery) -> bool {
        let Source::Share { group, seq } = delivery.source else {
            return false;
        };
        if delivery.message.payload.len() > INLINE_BYTES_MAX {
            return self.send_stored(connection, member, seq, (delivery.qos, delivery.retain));
        }

        let dispatch = PeerMessage::Dispatch {
            group,
            seq,
            message: delivery.message,
            qos: delivery.qos,
            retain: delivery.retain,
            properties: MemberProperties {
                subscription_ids: delivery.subscription_ids,
                earlier_deliveries: delivery.earlier_deliveries,
            },
            dup: delivery.dup,
            client: member.route.client.clone(),
            connection,
        };
        self.cluster.send(connection.node, dispatch)
    }

    /// Like `send`, but the member's node reads the message from its own replica.
    fn send_stored(
        &self,
        connection: ConnectionRef,
        member: &Member,
        seq: u64,
        (qos, retain): (QoS, bool),
    ) -> bool {
        let dispatch = PeerMessage::DispatchStored {
            group: self.group.clone(),
            seq,
            qos,
            retain,
            properties: MemberProperties {
                subscription_ids: member.identifier.into_iter().collect(),
                earlier_deliveries: self.dispatcher.earlier_deliveries(seq),
            },
            dup: false,
            client: member.route.client.clone(),
            connection,
        };
        self.cluster.send(connection.node, dispatch)
    }
}
