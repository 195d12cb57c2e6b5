//! Kills and a frozen leader, under load.

use rustix::process::Signal;
use troupemq_mqtt::QoS;

use super::relay::Relay;
use super::server::Postgres;
use super::{publish_each, section, sink};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, wait_balanced};
use crate::integrations::mongodb::connector;
use crate::integrations::mongodb::numbered::Numbered;

/// The publisher resends nothing, and the table has no unique index for messages.
#[tokio::test]
async fn each_acknowledged_message_has_one_row_after_a_frozen_runner_and_kills_of_runner_server_and_all_nodes()
 {
    let Some(mut postgres) = Postgres::ready() else {
        return;
    };
    let relay = Relay::to(&postgres);
    let section = section(&relay.url, &sink("n", "t", &[]));
    let mut trio = Trio::ready_with(Weight::Cluster, |config| config.more.clone_from(&section));
    wait_balanced(&trio);

    // The frozen node keeps its lock until the server ends the transaction. Then it wakes up and
    // repeats its batch.
    let runner = connector::runner(&trio);
    relay.stop_commit_of("frozen");
    publish_each(&trio.nodes[(runner + 1) % 3], [("n/frozen", "frozen")]).await;
    let held = relay.stopped();
    trio.nodes[runner].signal(Signal::STOP);
    assert_eq!(postgres.payloads("t", 1), ["frozen"]);
    drop(held);
    let publishers = [("n/1", QoS::AtLeastOnce), ("n/2", QoS::ExactlyOnce)]
        .map(|(topic, qos)| (topic, Numbered::start(trio.all_mqtt(), topic, qos)));
    let wait_for_more = || {
        publishers
            .iter()
            .for_each(|(_, publisher)| publisher.wait_for_more(30))
    };
    trio.nodes[runner].signal(Signal::CONT);
    trio.wait_ready_one(runner);
    wait_for_more();

    // The server commits a batch that stays in the queue.
    wait_balanced(&trio);
    let runner = connector::runner(&trio);
    relay.stop_commit_of("n/1");
    let held = relay.stopped();
    held.commit();
    trio.nodes[runner].kill();
    drop(held);
    wait_for_more();
    trio.nodes[runner].launch();
    trio.wait_ready_one(runner);

    connector::runner(&trio);
    postgres.kill();
    wait_for_more();
    postgres.start();
    wait_for_more();

    trio.nodes.iter_mut().for_each(Node::kill);
    trio.start_all();
    wait_for_more();
    let acknowledged = publishers.map(|(topic, publisher)| (topic, publisher.finish()));
    publish_each(&trio.nodes[0], [("n/last", "last")]).await;
    postgres.payloads("t WHERE topic = 'n/last'", 1);
    trio.nodes
        .iter()
        .for_each(|node| connector::wait_for(node, "backlog_messages", 0));

    assert_eq!(
        postgres.sql("SELECT topic, payload FROM t GROUP BY 1, 2 HAVING count(*) > 1"),
        [""; 0],
        "duplicates"
    );
    for (topic, acknowledged) in acknowledged {
        let stored = postgres.payloads(&format!("t WHERE topic = '{topic}'"), 0);
        let mut stored: Vec<u64> = stored
            .iter()
            .map(|payload| payload.parse().unwrap())
            .collect();
        stored.retain(|number| acknowledged.binary_search(number).is_ok());
        assert_eq!(stored, acknowledged, "{topic}");
    }
}
