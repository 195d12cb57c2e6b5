//! Repeats and refusals in a cluster of two releases.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::old_program;
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::several_shards;
use crate::harness::jobs::refuse;
use crate::harness::kit::{publisher, subscribe_as, subscriber};
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, leader_of, wait_balanced};

#[tokio::test]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn a_member_on_an_older_node_gets_a_repeat_and_a_refused_job_is_reported() {
    let mut trio = Trio::new(Weight::Cluster, several_shards);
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

/// The older node merges the copies that it routes or delivers. No subscriber misses a message.
#[tokio::test]
#[ignore = "needs the program of the release before in TROUPEMQ_OLD_BIN"]
async fn nodes_of_two_releases_serve_each_identifier_once_and_let_a_member_leave() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes[2].program = Some(old_program());
    trio.start_all();
    trio.wait_ready();
    let mut clients = Vec::new();
    for node in [0, 2] {
        let kept = Options::v5(&format!("kept-{node}")).persistent();
        for options in [Options::v5(&format!("clean-{node}")), kept] {
            let mut client = Client::connect(trio.mqtt(node), &options).await;
            subscribe_as(&mut client, "a/b", AtLeastOnce, Some(1)).await;
            subscribe_as(&mut client, "a/#", AtLeastOnce, Some(2)).await;
            clients.push(client);
        }
    }
    let mut member = Client::connect(trio.mqtt(0), &Options::v5("").manual_ack()).await;
    member.subscribe("$share/g/a/b", AtLeastOnce).await;
    for node in [0, 2] {
        let payload = node.to_string();
        let mut source = publisher(trio.mqtt(node)).await;
        source.publish("a/b", payload.as_bytes(), AtLeastOnce).await;
        for client in &mut clients {
            let mut identifiers = Vec::new();
            while identifiers.len() < 2 {
                let copy = client.message().await;
                assert_eq!(copy.payload, payload);
                identifiers.extend(copy.properties.subscription_identifiers.iter().copied());
            }
            identifiers.sort_unstable();
            assert_eq!(identifiers, [1, 2]);
        }
    }
    // The cluster cannot store a wait for the backlog yet, which must not fail the UNSUBSCRIBE.
    member.unsubscribe("$share/g/a/b").await;
}
