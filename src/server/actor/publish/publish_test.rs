//! Tests that publishers cannot outrun a receiver's thread.

use futures_util::FutureExt;

use crate::actor::fixture::{local, message};
use crate::actor::mailbox::inbox::Mailbox;
use crate::actor::worker::hub::Hub;

use super::*;

const RECEIVER: u64 = 0x100;
const OTHER: u64 = 0x200;

fn hand(node: &ServerContext, connection: u64, qos: QoS) -> Option<DelayedAck> {
    let target = LocalTarget { connection, qos, retain: false, subscription_ids: SubscriptionIds::new() };
    hand_to_hubs(node, &message(1), &mut [(0, smallvec![target])], true)
}

/// The hub and the queue run on the test's thread, so they make progress only when it awaits.
#[test]
fn a_publisher_waits_for_a_queue_that_has_not_seen_its_messages() {
    actix_rt::System::new().block_on(async {
        let local = local();
        let node = Arc::clone(local.node());
        local.insert(RECEIVER, Mailbox::new(Arc::default()));
        node.connect_hubs(vec![Hub::start(local)]);
        let limit = node.settings.queue.max_queue_size;
        let mut sent = 0;
        while !node.congestion.delays_ack(&[RECEIVER]) {
            let until_late = |count| Some((count, hand(&node, RECEIVER, QoS::AtLeastOnce)?));
            let (count, mut delayed) = (1..limit).find_map(until_late).expect("a late acknowledgement");
            assert_eq!(count, limit / 16 + 1);
            assert!(hand(&node, OTHER, QoS::AtLeastOnce).is_none() && hand(&node, RECEIVER, QoS::AtMostOnce).is_none());
            let mut seen = delayed.seen.remove(0);
            assert_eq!((&mut seen).now_or_never(), None);
            let _ = seen.await;
            sent += count;
            assert_eq!(node.congestion.delays_ack(&[RECEIVER]), sent > limit / 2, "after {sent}");
        }
        let delayed = hand(&node, RECEIVER, QoS::AtLeastOnce).expect("the queue is half full");
        assert_eq!(delayed.wait().now_or_never(), None);
    });
}
