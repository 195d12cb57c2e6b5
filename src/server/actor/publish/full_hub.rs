//! Posts a fan-out to a hub while the hubs' inboxes are over their budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{connection_of, delivery};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::{HubItem, HubMailbox, LocalTarget};
use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::routing::Matches;
use crate::signal::shortage::Shortage;
use crate::signal::{DropCause, DropReason, Receiver};

/// A shorter list of receivers is no larger than its message.
pub(super) const TARGETS_MIN: usize = 4;

/// Posts the message with packed receivers. If there is no room for those either, it is dropped as
/// by their in-memory queues.
#[cold]
pub(super) fn post(
    node: &ServerContext,
    hub: &HubMailbox,
    message: &Arc<Message>,
    matches: &Matches,
    targets: &[LocalTarget],
) {
    let bytes_max = node.resources().hub_inboxes_bytes() / node.hubs().len().max(1);
    match hub.packer.pack(targets, bytes_max) {
        Some(packed) => hub.post_packed(Arc::clone(message), packed),
        None => {
            report_dropped(node, message, matches, targets);
            let missed = targets.iter().filter(|it| it.qos != QoS::AtMostOnce);
            let connections: Vec<u64> = missed.map(|it| it.connection).collect();
            if node.resources().has_unlimited_queues && !connections.is_empty() {
                hub.post(HubItem::Overflowed { connections });
            }
        }
    }
}

fn report_dropped(
    node: &ServerContext,
    message: &Arc<Message>,
    matches: &Matches,
    targets: &[LocalTarget],
) {
    let local = matches.clients.iter().filter_map(|found| {
        let at = connection_of(found.route.state()).filter(|it| node.is_local(it.key()))?;
        Some((at.connection, &found.route.client))
    });
    let clients: BTreeMap<_, _> = local.collect();
    let now_ms = clock::wall_ms();
    for target in targets {
        let Some(&client) = clients.get(&target.connection) else {
            continue;
        };
        let qos = target.qos;
        let (reason, cause) = if qos == QoS::AtMostOnce {
            (DropReason::Qos0MemoryExceeded, None)
        } else {
            let cause = DropCause::Shortage(Shortage::QueueMemory);
            (cause.reason(), Some(cause))
        };
        let lost = delivery(message, qos, false, SubscriptionIds::new());
        let receiver = Receiver::Client(client.clone());
        node.signals
            .dropped_because(&lost, receiver, reason, cause, now_ms);
    }
}
