use std::rc::Rc;
use std::sync::Arc;

use super::*;
use crate::actor::fixture::{local, message};
use crate::actor::mailbox::inbox::{Inbox, Mailbox};
use crate::actor::publish::delivery;
use crate::actor::retained::Watch;
use crate::mqtt::{ProtocolVersion, SubscriptionIds};
use crate::replica::{ConnectionRef, ShardId};
use crate::signal::ConnectionFacts;

fn grant() -> Grant {
    let facts = ConnectionFacts {
        client_id: "c".into(),
        client_id_assigned: false,
        client_ip: None,
        node_ip: None,
        listener_port: None,
        secure: false,
        protocol: ProtocolVersion::V5,
        username: None,
        details: Default::default(),
        connected_at_ms: 0,
    };
    Grant {
        facts: Arc::new(facts),
        connection: ConnectionRef::from_key((1, 1, 1)),
        shard: ShardId(0),
        may_have_entries: false,
        window: 10,
    }
}

#[actix_rt::test]
async fn a_held_qos_0_value_precedes_a_newer_stored_value_of_its_topic() {
    let value = |topic: &str, bytes| {
        Arc::new(Message {
            topic: topic.into(),
            retain: true,
            ..Message::clone(&message(bytes))
        })
    };
    let qos0 = |bytes| {
        Box::new(delivery(
            &value("t", bytes),
            QoS::AtMostOnce,
            false,
            SubscriptionIds::new(),
        ))
    };
    for (topic, is_subscribed, expected) in [
        ("t", false, &[1][..]),
        ("t", true, &[1]),
        ("other", false, &[]),
    ] {
        let local = local();
        let client = Arc::new(Inbox::default());
        let mut queue = Queue::new(Rc::clone(&local), 1, Mailbox::new(Arc::clone(&client)));
        queue.granted(grant());
        let watch = Watch::start(&local, 1, 0, ["#".into()].into_iter());
        queue.push(qos0(1), false);
        queue.deliver(&mut Context::new());
        assert!(client.is_empty());
        if is_subscribed {
            drop(watch);
        }
        queue.sync_retained();
        // A value that arrives in the same turn as the entry may be newer.
        queue.push(qos0(3), false);
        let entry = QueueEntry {
            seq: 1,
            qos: QoS::AtLeastOnce,
            retain: false,
            retained_origin: false,
            subscription_ids: SubscriptionIds::new(),
            message: Some(value(topic, 2)),
            routing_ns: None,
        };
        assert!(matches!(
            queue.order_entry(&grant(), &entry, &mut Batch::default()),
            EntryStep::Send
        ));
        let mut items = Vec::new();
        client.take(&mut items);
        let size = |item| {
            if let ClientItem::Deliver(it) = item {
                Some(it.message.payload.len())
            } else {
                None
            }
        };
        assert_eq!(
            items.into_iter().filter_map(size).collect::<Vec<_>>(),
            expected,
            "{topic} {is_subscribed}"
        );
    }
}
