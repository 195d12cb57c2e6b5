//! Edge nodes that use npm's `sparkplug-client`. The script checks the certificates, and this test
//! the order.

use std::process::Command;
use std::time::Duration;

use troupemq_mqtt::QoS;

use super::{Host, kind_of, make_aware};
use crate::harness::client::Options;
use crate::harness::permit::Weight;
use crate::harness::repository;
use crate::harness::script::{interop_skipped, start};
use crate::harness::trio::Trio;
use crate::mqtt::interop::javascript::modules;

const WITHIN: Duration = Duration::from_secs(90);

#[tokio::test]
async fn certificates_and_order_hold_when_the_node_of_sparkplug_client_is_killed() {
    if interop_skipped("sparkplug-client") {
        return;
    }
    let mut trio = Trio::ready_with(Weight::Cluster, make_aware);
    let mut hosts = Host::of_each_kind(&trio, &[1, 2], "spBv1.0/plant/+/moves").await;
    let mut killer = Host::subscribe(
        trio.mqtt(2),
        &Options::v5("killer"),
        "kill",
        QoS::AtMostOnce,
    )
    .await;
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", modules())
        .arg(repository().join("cluster-tests/mqtt/interop/javascript/sparkplug_checks.js"));
    let script = start(command.args(trio.all_mqtt().iter().map(ToString::to_string)));
    if killer.client.try_message(WITHIN).await.is_ok() {
        trio.nodes[0].kill();
    }
    let finished = script.finish(WITHIN);
    assert_eq!(
        finished.code,
        Some(0),
        "{}\n{}",
        finished.stdout,
        finished.stderr
    );
    assert_eq!(
        finished
            .stdout
            .lines()
            .filter(|line| line.starts_with("ok "))
            .count(),
        3,
        "{}",
        finished.stdout
    );

    // The last death is that of the script's exit.
    let expected = ["NBIRTH", "NBIRTH", "NDEATH", "NBIRTH", "NDEATH"];
    for host in &mut hosts {
        let mut seen = Vec::new();
        while seen.len() < expected.len() {
            seen.extend(
                Some(kind_of(&host.next().await).to_owned())
                    .filter(|kind| expected.contains(&kind.as_str())),
            );
        }
        assert_eq!(seen, expected, "{}", host.name);
    }
}
