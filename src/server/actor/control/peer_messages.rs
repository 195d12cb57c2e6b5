//! Passes each message of a peer to the part of the node that handles it.

use std::sync::Arc;

use bytestring::ByteString;

use crate::actor::client::takeover;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::member_backlog::Arrival;
use crate::actor::memory::state::disk_budget::Allowance;
use crate::actor::publish::{forward, probe, routed_sessions};
use crate::actor::{publish, shared};
use crate::cluster::PeerMessage;
use crate::mqtt::{Delivery, Source};
use crate::replica::{ConnectionRef, NodeId};

/// `sessions` are the persistent sessions that the peer has routed the message to.
pub(super) fn handle(
    node: &Arc<ServerContext>,
    from: NodeId,
    message: PeerMessage,
    sessions: &[u64],
) {
    match message {
        PeerMessage::Publish { message } => routed_sessions::deliver(node, &message, sessions),
        PeerMessage::Numbered {
            position,
            incarnation,
            message,
        } => forward::receive(node, from, (position, incarnation), &message, sessions),
        PeerMessage::Received {
            stream,
            through,
            others,
        } => forward::acknowledged(node, from, stream, through, &others),
        PeerMessage::ReadQueue { ticket, connection } => {
            probe::for_peer(node, from, ticket, connection)
        }
        PeerMessage::QueueRead { ticket, reading } => probe::from_peer(node, ticket, reading),
        PeerMessage::Settle {
            ticket,
            shard,
            client,
            connection,
        } => takeover::for_peer(node, from, ticket, shard, client, connection),
        PeerMessage::Settling { ticket } => node.pending_takeovers.prolong(ticket),
        PeerMessage::Settled { ticket } => node.pending_takeovers.remove(ticket),
        PeerMessage::Call {
            service,
            ticket,
            body,
        } => {
            shared::queries::serve(node);
            node.on_call(from, &service, ticket, body);
        }
        PeerMessage::Response {
            ticket,
            is_error,
            body,
        } => node.on_response(ticket, is_error, body),
        PeerMessage::Load { level } => {
            let credits = &node.load.credits;
            credits.set_peer_level(from, level, clock::now().mono_ms);
        }
        PeerMessage::DiskAllowance {
            stored_bytes,
            transient_bytes,
        } => {
            let allowance = Allowance {
                stored_bytes,
                transient_bytes,
            };
            node.disk
                .set_peer_allowance(from, allowance, clock::now().mono_ms);
        }
        other => handle_shared(node, from, other),
    }
}

/// Handles the messages of shared subscriptions.
fn handle_shared(node: &Arc<ServerContext>, from: NodeId, message: PeerMessage) {
    match message {
        PeerMessage::DeliverShared {
            message,
            group,
            client,
            qos,
            retain,
            subscription_ids,
        } => {
            let given = publish::delivery(&message, qos, retain, subscription_ids);
            let source = Source::Member { group };
            deliver_to_member(node, &client, Delivery { source, ..given });
        }
        PeerMessage::Dispatch {
            group,
            seq,
            message,
            qos,
            retain,
            properties,
            dup,
            client,
            connection,
        } => {
            let source = Source::Share {
                group: group.clone(),
                seq,
            };
            let whole = Arrival::Whole(Box::new(Delivery {
                message,
                qos,
                retain,
                subscription_ids: properties.subscription_ids,
                dup,
                earlier_deliveries: properties.earlier_deliveries,
                source,
            }));
            shared::arrivals::arrive(node, from, (&client, connection), (group, seq), whole);
        }
        PeerMessage::DispatchStored {
            group,
            seq,
            qos,
            retain,
            properties,
            dup,
            client,
            connection,
        } => {
            let stored = Arrival::Stored(Box::new(move |message, source| Delivery {
                message,
                qos,
                retain,
                subscription_ids: properties.subscription_ids,
                dup,
                earlier_deliveries: properties.earlier_deliveries,
                source,
            }));
            shared::arrivals::arrive(node, from, (&client, connection), (group, seq), stored);
        }
        PeerMessage::DispatchRefused {
            group,
            seq,
            connection,
        } => shared::refused(node, &group, seq, connection),
        PeerMessage::DispatchDone { group, entries } => {
            let completed = entries.into_iter().filter(|(_, completed)| *completed);
            shared::done(node, &group, completed.map(|(seq, _)| seq).collect());
        }
        other => tracing::warn!(from, ?other, "ignored an unexpected peer message"),
    }
}

fn deliver_to_member(node: &ServerContext, client: &ByteString, delivery: Delivery) {
    let route = node.routing.client(client);
    let connection = route.and_then(|route| route.state().connection);
    match connection.filter(|key| node.is_local(*key)) {
        Some(key) => {
            publish::enqueue_local(node, ConnectionRef::from_key(key).connection, delivery)
        }
        None => tracing::trace!(%client, "the chosen member of a shared subscription is gone"),
    }
}
