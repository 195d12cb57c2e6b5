//! A message that returns to its shared subscription has the number of its deliveries.

use troupemq_mqtt::QoS::AtLeastOnce;

use crate::harness::client::{Client, Options, user_property};
use crate::harness::jobs::DELIVERY_COUNT;
use crate::harness::kit::{publisher, subscribe_as};
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, wait_balanced};

/// A member's node reads the large message from its own replica.
#[tokio::test]
async fn a_repeat_is_marked_on_every_node_unless_its_member_cannot_take_the_property() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.declared = vec![("g", "small"), ("g", "large")];
    });
    wait_balanced(&trio);
    let mut source = publisher(trio.mqtt(0)).await;
    for (topic, bytes) in [("small", 100), ("large", 1_100_000)] {
        let filter = format!("$share/g/{topic}");
        let member = async |node: usize, options: Options, identifier| {
            let mut member = Client::connect(trio.mqtt(node), &options.manual_ack()).await;
            subscribe_as(&mut member, &filter, AtLeastOnce, identifier).await;
            let job = member.message().await;
            (member, job)
        };
        source.publish(topic, &vec![7; bytes], AtLeastOnce).await;
        for (node, count) in [(0, None), (1, Some("2")), (2, Some("3")), (0, Some("4"))] {
            let (member, job) = member(node, Options::v5(""), Some(9)).await;
            assert_eq!(user_property(&job, DELIVERY_COUNT), count);
            assert_eq!(job.properties.subscription_identifiers[..], [9]);
            assert_eq!((job.payload.len(), job.dup), (bytes, false));
            member.reset();
        }
        let small = Options::v5("small").maximum_packet_size(bytes as u32 + 20);
        for options in [small, Options::v3("old")] {
            let (member, job) = member(1, options, None).await;
            assert_eq!(job.properties.user_properties, []);
            member.reset();
        }
        let (mut last, job) = member(2, Options::v5(""), None).await;
        assert_eq!(user_property(&job, DELIVERY_COUNT), Some("7"));
        last.puback(&job).await;
        last.disconnect().await;
    }
}
