//! Runs `config/examples/device-table` and `workers` through a scale to zero, a failover and a
//! restore into a new cluster.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::process::Command;

use troupemq_mqtt::QoS::AtLeastOnce;

use super::kit::examples;
use crate::admin::backup::api;
use crate::harness::client::{Client, Options, user_property};
use crate::harness::config::Files;
use crate::harness::jobs::backlog;
use crate::harness::kit::publisher;
use crate::harness::permit::Weight;
use crate::harness::script::{self, interop_skipped, python};
use crate::harness::trio::{Trio, wait_balanced};
use crate::harness::{SOON, wait};
use crate::mqtt::interop::javascript::modules;

/// A cluster with the declarations of an example.
fn cluster(example: &str) -> Trio {
    let path = examples().join(example);
    let declared = fs::read_to_string(path.join("declared-shared-subscriptions.xml")).unwrap();
    Trio::ready_with(Weight::Cluster, |config| {
        api::with_api(config);
        config.files = Some(Files {
            config: config.xml(),
            declared: Some(declared.clone()),
        });
    })
}

/// The addresses of all nodes, beginning with this one.
fn nodes_from(trio: &Trio, first: usize) -> Vec<String> {
    let address = |index: usize| trio.mqtt((first + index) % 3).to_string();
    (0..3).map(address).collect()
}

/// Replaces the cluster with a new one at the same addresses, and restores a backup of node1.
fn restore_into_new_cluster(trio: &mut Trio, running: Range<usize>) {
    let file = api::download(&trio.nodes[0], &api::create(&trio.nodes[0]));
    trio.nodes[running].iter_mut().for_each(|node| node.kill());
    for node in &trio.nodes {
        fs::remove_dir_all(node.data()).unwrap();
    }
    trio.start_all();
    api::restore(&trio.nodes[0], &api::upload(&trio.nodes[0], &file));
}

fn wait_backlog(trio: &Trio, nodes: Range<usize>, subscription: &str, messages: u64) {
    for node in &trio.nodes[nodes] {
        let what = format!("{} has {messages} for {subscription}", node.name);
        wait::until(&what, 2 * SOON, || {
            (backlog(node, subscription) == Some(messages)).then_some(())
        });
    }
}

#[tokio::test]
async fn the_table_of_devices_stays_right() {
    const GROUP: &str = "$share/table/$client-events/#";
    const QUERY: &str = "import sqlite3, sys
for row in sqlite3.connect(sys.argv[1]).execute('SELECT client_id FROM devices WHERE connected'): print(*row)";
    if interop_skipped("the table of devices") {
        return;
    }
    let mut trio = cluster("device-table");
    let folder = tempfile::tempdir().unwrap();
    let database = folder.path().join("devices.db");
    let start = |trio: &Trio, first| {
        let mut command = Command::new(python());
        command.arg(examples().join("device-table/table.py"));
        script::start(command.arg(&database).args(nodes_from(trio, first)))
    };
    let connect = async |trio: &Trio, node: usize, numbers: Range<usize>| {
        let mut cars = Vec::new();
        for number in numbers {
            let options = Options::v5(&format!("car-{number}")).expiry(600 * (number as u32 % 2));
            let attempt = async || Client::try_connect(trio.mqtt(node), &options).await.ok();
            cars.push(wait::until_async("a car connects", 2 * SOON, attempt).await);
        }
        cars
    };
    let expect = |numbers: Range<usize>| {
        let expected: BTreeSet<String> = numbers.map(|it| format!("car-{it}")).collect();
        wait::until(&format!("the table shows {expected:?}"), 3 * SOON, || {
            let mut query = Command::new(python());
            let rows = script::run(query.args(["-c", QUERY]).arg(&database), SOON).stdout;
            (rows.lines().map(str::to_owned).collect::<BTreeSet<_>>() == expected).then_some(())
        });
    };

    let tables = [start(&trio, 0), start(&trio, 2)];
    let mut cars = connect(&trio, 2, 0..20).await;
    expect(0..20);

    drop(tables);
    for car in cars.split_off(15) {
        car.disconnect().await;
    }
    let _tables = [start(&trio, 0), start(&trio, 2)];
    expect(0..15);

    trio.nodes[2].kill();
    cars = connect(&trio, 1, 0..10).await;
    expect(0..10);
    for car in cars {
        car.disconnect().await;
    }
    expect(0..0);
    wait_backlog(&trio, 0..2, GROUP, 0);

    restore_into_new_cluster(&mut trio, 0..2);
    let _cars = connect(&trio, 2, 0..20).await;
    expect(0..20);
}

#[tokio::test]
async fn the_workers_finish_every_good_job_and_set_the_bad_ones_aside() {
    const JOBS: &str = "$share/resize/jobs/#";
    const BAD_JOBS: &str = "$share/bad-jobs/$dropped/jobs/#";
    if interop_skipped("the workers") {
        return;
    }
    let mut trio = cluster("workers");
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("output");
    let start = |trio: &Trio, first| {
        let mut command = Command::new("sh");
        command
            .args(["-c", r#"exec node "$@" >>"$0""#])
            .arg(&output);
        command.arg(examples().join("workers/worker.js"));
        command.env("NODE_PATH", modules());
        script::start(command.args(nodes_from(trio, first)))
    };
    let printed = || fs::read_to_string(&output).unwrap_or_default();
    let send = async |trio: &Trio, jobs: Vec<String>| {
        let mut source = publisher(trio.mqtt(0)).await;
        for job in jobs {
            let code = source.publish("jobs/resize", job.as_bytes(), AtLeastOnce);
            assert!(!code.await.is_error());
        }
    };
    let photos = |numbers: Range<usize>| numbers.map(|it| format!("photo-{it}")).collect();
    let wait_done = |job: usize| {
        let line = format!("done photo-{job}\n");
        wait::until(&line, 3 * SOON, || printed().contains(&line).then_some(()));
    };

    // The walkthrough. A new leader would count the deliveries again.
    wait_balanced(&trio);
    let jobs = ["huge", "notes.txt", "photo-17"];
    send(&trio, jobs.map(str::to_owned).into()).await;
    wait_backlog(&trio, 0..3, JOBS, 3);
    for node in 0..3 {
        assert_eq!(start(&trio, node).finish(3 * SOON).code, Some(1));
    }
    let worker = start(&trio, 0);
    wait_backlog(&trio, 0..3, JOBS, 0);
    let page = fs::read_to_string(examples().join("workers/README.md")).unwrap();
    let documented = format!("crashed\n{}```", printed());
    assert!(page.contains(&documented), "{documented}");

    // The last worker stops in the middle of the jobs, and no job runs twice.
    send(&trio, photos(20..30)).await;
    wait_done(20);
    assert_eq!(worker.interrupt(SOON).code, Some(0));
    send(&trio, photos(30..50)).await;
    let workers = [start(&trio, 2), start(&trio, 1)];
    wait_done(31);
    assert!((20..30).all(|job| printed().matches(&format!("photo-{job}\n")).count() <= 1));

    trio.nodes[2].kill();
    (20..50).for_each(wait_done);
    wait_backlog(&trio, 0..2, JOBS, 0);
    drop(workers);

    send(&trio, photos(50..55)).await;
    restore_into_new_cluster(&mut trio, 0..2);
    wait_backlog(&trio, 0..3, JOBS, 5);
    let _worker = start(&trio, 2);
    (50..55).for_each(wait_done);
    wait_backlog(&trio, 0..3, BAD_JOBS, 2);
    let mut reader = Client::subscribed(trio.mqtt(1), &Options::v5("reader"), &[BAD_JOBS]).await;
    for (job, code) in [("huge", "131"), ("notes.txt", "128")] {
        let report = reader.message().await;
        assert_eq!(report.payload, job);
        assert_eq!(user_property(&report, "troupemq-reason-code"), Some(code));
    }
}
