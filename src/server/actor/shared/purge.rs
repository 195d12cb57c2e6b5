//! An operator's purge of a group's queue. Only the dispatcher knows which entries the members have
//! been sent, so it removes the others itself, and dispatches nothing meanwhile.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use actix::fut::ActorFutureExt;
use actix::{AsyncContext, Context, WrapFuture};
use tokio::sync::oneshot;

use super::SharedSubscription;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::GroupItem;
use crate::mqtt::{GroupId, QoS};
use crate::replica::command::QueueStep;
use crate::replica::{Command, Found, QueueOwner, State};
use crate::signal::Receiver;
use crate::signal::removal::{Removal, RemovalReason};

/// The entries that one command removes.
const BATCH_MAX: usize = 1024;

/// The purges that have not ended. They run one at a time, so that no entry is counted twice.
#[derive(Debug, Default)]
pub(super) struct Purges {
    /// The `seq` before which each one removes entries, and the receiver of their number.
    pub(super) waiting: VecDeque<(u64, oneshot::Sender<usize>)>,
    is_running: bool,
}

/// Removes the entries before a `seq` that no member has in flight, and returns their number. `None`
/// if this node does not lead the group's shard until the end.
pub async fn purge(node: &Arc<ServerContext>, group: &GroupId, before_seq: u64) -> Option<usize> {
    if node.leader(node.shard_of_group(group)) != Some(node.id()) {
        return None;
    }
    let (reply, removed) = oneshot::channel();
    let dispatcher = node.groups.ensure(node, group);
    dispatcher.post(GroupItem::Purge { before_seq, reply });
    // The mailbox would keep the request alive after the dispatcher has stopped.
    drop(dispatcher);
    removed.await.ok()
}

impl SharedSubscription {
    /// Starts a purge that waits. Returns true while one runs.
    pub(super) fn run_purge(&mut self, ctx: &mut Context<Self>) -> bool {
        if self.purges.is_running {
            return true;
        }
        let Some((before_seq, reply)) = self.purges.waiting.pop_front() else {
            return false;
        };
        self.purges.is_running = true;
        self.release_acknowledgements();
        let in_flight = self.dispatcher.in_flight_through(before_seq);
        let sent = in_flight.map(|(seq, _)| seq).collect();
        let removing = remove_unsent(Arc::clone(&self.node), self.group.clone(), before_seq, sent);
        ctx.spawn(removing.into_actor(self).map(|removed, actor, ctx| {
            actor.purges.is_running = false;
            actor.forget_purged_offers();
            if let Some(removed) = removed {
                let _caller_has_left = reply.send(removed);
            }
            actor.advance(ctx);
        }));
        true
    }

    fn forget_purged_offers(&mut self) {
        let skipped = self.dispatcher.skipped().map(|(seq, _)| seq);
        let offered = self.dispatcher.waiting_after(0).chain(skipped);
        let read = |state: &State| state.missing_in_group(&self.group, offered);
        for seq in self.node.read(self.shard, read).unwrap_or_default() {
            self.forget(seq);
        }
    }
}

/// `None` if a command fails.
async fn remove_unsent(
    node: Arc<ServerContext>,
    group: GroupId,
    before_seq: u64,
    sent: BTreeSet<u64>,
) -> Option<usize> {
    let shard = node.shard_of_group(&group);
    // The entries that members have finished leave the queue first.
    node.submit(shard, Command::no_op()).await.ok()?;
    let mut after = 0;
    let mut removed = 0;
    loop {
        let read = |state: &State| state.read_group_queue(&group, after, BATCH_MAX).found;
        let mut batch = node.read(shard, read)?;
        batch.retain(|it| it.seq < before_seq);
        let Some(last) = batch.last() else {
            return Some(removed);
        };
        after = last.seq;
        batch.retain(|it| !sent.contains(&it.seq));
        removed += batch.len();
        let purge = Command::Purge {
            owner: QueueOwner::Group(group.clone()),
            seqs: batch.iter().map(|it| it.seq).collect(),
        };
        node.submit(shard, purge).await.ok()?;
        let seqs = batch.iter().map(|it| it.seq);
        let gone = node.read(shard, |state| state.missing_in_group(&group, seqs))?;
        batch.retain(|it| gone.binary_search(&it.seq).is_err());
        if !batch.is_empty() {
            remove_reserved(&node, &group, batch).await?;
        }
    }
}

/// The shard leaves the entries of the prefetch window to the dispatcher, which also counts them.
async fn remove_reserved(node: &ServerContext, group: &GroupId, batch: Vec<Found>) -> Option<()> {
    let steps = batch.iter().map(|it| (it.seq, QueueStep::Completed));
    let command = Command::AcknowledgeShared {
        group: group.clone(),
        steps: steps.collect(),
    };
    node.submit(node.shard_of_group(group), command)
        .await
        .ok()?;
    let qos = |it: Found| it.entry.map_or(QoS::AtLeastOnce, |entry| entry.qos);
    node.report_local_removal(&Removal::of(
        batch.into_iter().map(qos),
        || Receiver::SharedSubscription(group.full()),
        RemovalReason::Purged,
        clock::wall_ms(),
    )?);
    Some(())
}
