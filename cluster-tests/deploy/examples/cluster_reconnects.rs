//! Runs the commands of `docs/connect-storm.md` and `docs/reliable-client.md` on one cluster.

use std::collections::HashMap;
use std::fs;

use crate::deploy::kubernetes::guide::blocks_of;
use crate::harness::local_cluster::{Cluster, MQTT, with_ports};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, python, run, start};
use crate::harness::{SOON, wait};

#[test]
fn the_pages_on_connect_storms_and_reliable_clients_print_the_documented_output() {
    if interop_skipped("the reliable client") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let cluster = Cluster::start();
    cluster.wait_ready(&[0, 1, 2]);
    run_storms(&cluster);
    cluster.wait_subscriptions(0);
    kill_the_node_of_a_device(&cluster);
}

fn run_storms(cluster: &Cluster) {
    let blocks = blocks_of("docs/connect-storm.md");
    let reports: Vec<String> = blocks
        .iter()
        .filter(|block| block.info == "sh")
        .map(|block| output_of(cluster, &with_small_load(&block.text)))
        .collect();
    let documented = blocks.iter().find(|block| block.info == "text");
    for line in documented.expect("a report").text.lines() {
        let label = line.trim_start().split("  ").next().unwrap_or_default();
        assert!(reports[0].contains(label), "{label}: {}", reports[0]);
    }
    assert!(cluster.path().join("comparison.html").is_file());
}

fn with_small_load(script: &str) -> String {
    let script = script
        .replace(" --json ", " --hold 0 --json ")
        .replace(" pubsub ", " pubsub --warm-up 0 ");
    let mut previous = "";
    let words = script.split(' ').map(|word| {
        let small = match std::mem::replace(&mut previous, word) {
            "--clients" => "30",
            "--rate" => "100",
            "--pairs" | "--duration" => "1",
            _ => return word.to_owned(),
        };
        small.to_owned() + word.trim_start_matches(|c: char| c.is_ascii_digit())
    });
    words.collect::<Vec<_>>().join(" ")
}

fn kill_the_node_of_a_device(cluster: &Cluster) {
    let blocks = blocks_of("docs/reliable-client.md");
    let [program, command, failure, documented] = &blocks[..] else {
        panic!("{} blocks", blocks.len())
    };
    let (kill, publish) = failure.text.split_once('\n').expect("two commands");
    fs::write(cluster.path().join("device.py"), &program.text).expect("a file");
    let command = command
        .text
        .replace("python3", r#"exec >device.txt "$PYTHON" -u"#);
    let _device = start(cluster.shell(&command).env("PYTHON", python()));
    let printed = || fs::read_to_string(cluster.path().join("device.txt")).unwrap_or_default();
    let node_with = |session: &str| {
        wait::until(session, 3 * SOON, || {
            let text = printed();
            MQTT.iter()
                .position(|port| text.contains(&format!("{}, {session}", cluster.ports[port])))
        })
    };

    // The device chooses its nodes at random. On the page, it moves from node3 to node1.
    let first = node_with("session present: False");
    cluster.wait_subscriptions(1);
    output_of(
        cluster,
        &kill.replace("node3", &format!("node{}", first + 1)),
    );
    let second = node_with("session present: True");
    let chosen = HashMap::from([(MQTT[2], MQTT[first]), (MQTT[0], MQTT[second])]);
    let survivors: Vec<usize> = (0..3).filter(|node| *node != first).collect();
    cluster.wait_ready(&survivors);
    output_of(cluster, &with_ports(publish, &chosen));

    // Attempts that fail during the election add lines between the documented ones.
    let expected = with_ports(&with_ports(&documented.text, &chosen), &cluster.ports);
    wait::until(&format!("the device prints {expected}"), SOON, || {
        let text = printed();
        let mut lines = text.lines();
        let is_complete = expected.lines().all(|next| lines.any(|line| line == next));
        is_complete.then_some(())
    });
}

fn output_of(cluster: &Cluster, script: &str) -> String {
    let finished = run(&mut cluster.shell(script), 3 * SOON);
    assert_eq!(finished.code, Some(0), "{script}: {finished:?}");
    finished.stdout
}
