//! Repeats and refusals in a cluster of two releases.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::old_program;
use crate::harness::client::{Client, Options, user_property};
use crate::harness::jobs::refuse;
use crate::harness::kit::{publisher, subscribe_as, subscriber};
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, leader_of, wait_balanced};

#[tokio::test]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn a_member_on_an_older_node_gets_a_repeat_and_a_refused_job_is_reported() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes[2].program = Some(old_program());
    trio.start_all();
    wait_balanced(&trio);
    let mut filters = (0..100).map(|number| format!("$share/g{number}/jobs"));
    let filter = filters
        .find(|filter| leader_of(&trio.nodes[0], filter) == Some(0))
        .expect("node1 leads a shard");
    let mut reports = subscriber(trio.mqtt(2), &Options::v5("reports"), "$dropped/#").await;
    let mut source = publisher(trio.mqtt(0)).await;
    for node in [0, 2, 1] {
        let mut member = Client::connect(trio.mqtt(node), &Options::v5("").manual_ack()).await;
        subscribe_as(&mut member, &filter, AtLeastOnce, Some(9)).await;
        if node == 0 {
            source.publish("jobs", b"bad", AtLeastOnce).await;
        }
        let job = member.message().await;
        assert_eq!(job.properties.subscription_identifiers[..], [9]);
        if node == 1 {
            refuse(&mut member, &job, None).await;
            let report = reports.message().await;
            assert_eq!(report.payload, "bad");
            assert!(user_property(&report, "hmq-drop-reason").is_some());
        }
        member.reset();
    }
}
