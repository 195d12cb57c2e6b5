//! The flush time of each node in `cluster status` and the API.

use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::admin::rest::api::{self, Api};
use crate::cluster::faults::disks::Disks;
use crate::harness::permit::Weight;
use crate::harness::script::start;
use crate::harness::trio::Trio;
use crate::harness::{SOON, program, wait};

const WARNING: &str = "node3 is limited by its data volume";

#[tokio::test]
async fn a_node_warns_of_a_peer_whose_flushes_are_slow() {
    let mut trio = Trio::new(Weight::Cluster, api::enable);
    let disks = Disks::of(&mut trio);
    trio.start_all();
    let observer = &trio.nodes[0];
    wait::until("idle nodes have a flush time", 3 * SOON, || {
        (observer.status()?["flushes"].as_object()?.len() == 3).then_some(())
    });

    disks.delay(2, Duration::from_millis(200));
    let _load = start(
        Command::new(program())
            .args("bench fleet --quiet --devices 10 --rate 50 --duration 20m".split(' '))
            .arg(trio.mqtt(0).to_string()),
    );
    let is_slow = |flushes: &Value| {
        flushes["saturated"] == true && flushes["milliseconds"].as_f64() >= Some(100.0)
    };
    let names_the_peer = |report: &Value| {
        is_slow(&report["flushes"]["node3"]) && report["warnings"].to_string().contains(WARNING)
    };
    wait::until("the status names the slow node", 9 * SOON, || {
        observer.status().filter(names_the_peer)
    });
    let api = Api::of(observer);
    for path in ["cluster", "management/overview"] {
        let report = api.json(path).await;
        assert!(names_the_peer(&report), "{report}");
    }
    assert!(is_slow(
        &api.json("cluster/nodes").await["items"][2]["flushes"]
    ));
    let table = observer.admin(&["status"]).stdout;
    assert!(table.contains(WARNING), "{table}");
    let row = table.lines().find(|line| line.starts_with("node3 "));
    let flush_ms = row.and_then(|row| row.split_whitespace().nth(6)?.strip_suffix("ms"));
    assert!(flush_ms.is_some(), "{table}");
    assert!(
        trio.nodes[2]
            .stderr()
            .contains("this node is limited by its data volume")
    );
}
