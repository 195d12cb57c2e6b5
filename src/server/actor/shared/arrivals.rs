//! Passes the entries from another node's dispatcher to local members, in order.
//!
//! A large message is not sent with its entry. This node reads it from its own replica, and the
//! member's later entries of that group wait behind it [MQTT-4.6.0-6].

use std::sync::Arc;

use bytestring::ByteString;

use super::{in_flight, queries, reports};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::member_backlog::{Arrival, BacklogKey, Joined};
use crate::actor::mailbox::messages::HubItem;
use crate::actor::worker::fetch::{self, Lookup};
use crate::mqtt::{Delivery, GroupId, Message, Source};
use crate::replica::{ConnectionRef, NodeId, State};

/// Handles an entry for a local member.
pub(crate) fn arrive(
    node: &Arc<ServerContext>,
    from: NodeId,
    (client, to): (&ByteString, ConnectionRef),
    (group, seq): (GroupId, u64),
    arrival: Arrival,
) {
    if !node.is_local(to.key()) {
        return; // an earlier incarnation, whose end the dispatcher sees in the routing table
    }
    if queries::is_replaced(node, &group, from) {
        return; // the new leader may already have given the entry to another member
    }
    let is_finished = in_flight::record(node, &group, |record| {
        record.pass(to, client, [seq]);
        record.is_finished(seq)
    });
    if is_finished == Some(true) {
        return reports::report(node, &group, vec![seq]);
    }
    let key = (to.connection, group);
    match node.groups.backlogs.join(&key, seq, arrival) {
        Joined::Passed(delivery) => post(node, to.connection, delivery),
        Joined::First => drop(tokio::spawn(serve(Arc::clone(node), key))),
        Joined::Waiting => {}
    }
}

/// Delivers the entries of a member's backlog until it is empty.
async fn serve(node: Arc<ServerContext>, key: BacklogKey) {
    let (connection, group) = &key;
    let mut served = None;
    while let Some((seq, arrival)) = node.groups.backlogs.next(&key, served) {
        served = Some(seq);
        match arrival {
            Arrival::Whole(delivery) => post(&node, *connection, delivery),
            Arrival::Stored(delivery) => {
                take_stored(
                    Arc::clone(&node),
                    *connection,
                    (group.clone(), seq),
                    delivery,
                )
                .await
            }
        }
    }
}

/// Delivers a large message to a local member from the local replica, unless it has left the queue.
pub(crate) async fn take_stored(
    node: Arc<ServerContext>,
    connection: u64,
    (group, seq): (GroupId, u64),
    delivery: impl FnOnce(Arc<Message>, Source) -> Delivery,
) {
    let read = |state: &State| Some(state.read_group_queue(&group, seq.saturating_sub(1), 1));
    let lookup = fetch::read_message(&node, (node.shard_of_group(&group), seq), read).await;
    if let Lookup::Found(message) = lookup {
        post(
            &node,
            connection,
            Box::new(delivery(message, Source::Share { group, seq })),
        );
    }
}

fn post(node: &ServerContext, connection: u64, delivery: Box<Delivery>) {
    if let Some(hub) = node.hub_of(connection) {
        hub.post(HubItem::Dispatch {
            connection,
            delivery,
        });
    }
}
