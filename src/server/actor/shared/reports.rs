//! Takes the results of deliveries from a member to the group's dispatcher or shard.

use std::sync::Arc;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::GroupItem;
use crate::cluster::PeerMessage;
use crate::mqtt::GroupId;
use crate::replica::command::QueueStep;
use crate::replica::{Command, ConnectionRef};

use super::in_flight;

/// Reports entries that a local member has finished to the dispatcher, on any node.
pub(crate) fn report(node: &ServerContext, group: &GroupId, seqs: Vec<u64>) {
    // A leader that is elected after this finds the entries in the record.
    in_flight::update(node, group, |record| record.finish(&seqs));
    let shard = node.shard_of_group(group);
    let reached = match node.leader(shard) {
        Some(leader) if leader == node.id() => return done(node, group, seqs),
        Some(leader) => {
            let entries = seqs.iter().map(|seq| (*seq, true)).collect();
            node.send(
                leader,
                PeerMessage::DispatchDone {
                    group: group.clone(),
                    entries,
                },
            )
        }
        None => false,
    };
    if !reached {
        // The leader is unreachable, so submit the acknowledgements directly. They are stored once
        // there is one.
        submit_steps(
            node,
            group,
            seqs.into_iter()
                .map(|seq| (seq, QueueStep::Completed))
                .collect(),
        );
    }
}

/// Removes an entry that expired or was dropped at a local member. The shard raises the signal,
/// once. The dispatcher is notified only afterwards, because its own command would record the entry
/// as completed.
pub(crate) fn discard(
    node: &Arc<ServerContext>,
    group: GroupId,
    seq: u64,
    step: QueueStep,
    connection: ConnectionRef,
) {
    let command = Command::AcknowledgeShared {
        group: group.clone(),
        steps: vec![(seq, step)],
    };
    discard_by(command, node, group, seq, connection);
}

/// Like `discard`, for an entry that the member may not read.
pub(crate) fn withhold(
    node: &Arc<ServerContext>,
    group: GroupId,
    seq: u64,
    connection: ConnectionRef,
) {
    discard_by(withholding(&group, vec![seq]), node, group, seq, connection);
}

/// The command that drops entries which no member may read.
pub(super) fn withholding(group: &GroupId, seqs: Vec<u64>) -> Command {
    let group = group.clone();
    Command::WithholdShared { group, seqs }
}

/// Like `discard`, with the command that removes the entry.
pub(crate) fn discard_by(
    command: Command,
    node: &Arc<ServerContext>,
    group: GroupId,
    seq: u64,
    connection: ConnectionRef,
) {
    let submitted = node.submit(node.shard_of_group(&group), command);
    let node = Arc::clone(node);
    tokio::spawn(async move {
        match submitted.await {
            Ok(_) => report(&node, &group, vec![seq]),
            Err(_) => refuse(&node, &group, seq, connection),
        }
    });
}

/// Returns an entry that a local connection cannot take, so that another member gets it.
pub(crate) fn refuse(node: &ServerContext, group: &GroupId, seq: u64, connection: ConnectionRef) {
    in_flight::update(node, group, |record| record.refuse(connection, seq));
    match node.leader(node.shard_of_group(group)) {
        Some(leader) if leader == node.id() => refused(node, group, seq, connection),
        // If this message is lost, the dispatcher sends the entry again later.
        Some(leader) => {
            let _ = node.send(
                leader,
                PeerMessage::DispatchRefused {
                    group: group.clone(),
                    seq,
                    connection,
                },
            );
        }
        None => {}
    }
}

/// Passes a member's refusal to the local dispatcher.
pub(crate) fn refused(node: &ServerContext, group: &GroupId, seq: u64, connection: ConnectionRef) {
    if let Some(mailbox) = node.groups.get(group) {
        let member = connection.key();
        mailbox.post(GroupItem::Refused { seq, member });
    }
}

/// Passes finished entries to the local dispatcher, or submits them if there is none.
pub(crate) fn done(node: &ServerContext, group: &GroupId, seqs: Vec<u64>) {
    match node.groups.get(group) {
        Some(mailbox) => mailbox.post(GroupItem::Done(seqs)),
        None => submit_steps(
            node,
            group,
            seqs.into_iter()
                .map(|seq| (seq, QueueStep::Completed))
                .collect(),
        ),
    }
}

/// Submits steps without the dispatcher, which offers the entries again if they stay in the queue.
fn submit_steps(node: &ServerContext, group: &GroupId, steps: Vec<(u64, QueueStep)>) {
    if steps.is_empty() {
        return;
    }
    let command = Command::AcknowledgeShared {
        group: group.clone(),
        steps,
    };
    if node
        .submit_nowait(node.shard_of_group(group), command)
        .is_err()
    {
        tracing::debug!(
            group = %group.full(),
            "acknowledged entries could not be stored and may be delivered again"
        );
    }
}
