//! Tests of `troupemq bench`: every scene against one node and against mosquitto, with both
//! protocol versions, over TLS and WebSocket. They also check that it reports lost messages.

mod faults;
mod fleet;
pub(crate) mod fleet_failover;
mod outage;
mod storms;
mod transports;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Running, interop_skipped, run, start};
use crate::harness::trio::Trio;
use crate::harness::{SOON, ports, program, repository, wait};

/// Timeout for a short scene on a busy machine.
const WITHIN: Duration = Duration::from_secs(60);
/// Options that keep message scenes short.
const SHORT: &str = "--warm-up 50ms --duration 200ms";

/// Builds the command from space-separated arguments.
fn bench(server: SocketAddr, arguments: &str) -> Command {
    let mut command = Command::new(program());
    command
        .arg("bench")
        .args(arguments.split_whitespace())
        .arg(server.to_string())
        .args(["--quiet", "--json", "-"]);
    command
}

/// Runs a scene. Returns the exit status and the JSON output.
fn play(server: SocketAddr, arguments: &str) -> (Option<i32>, Value) {
    let finished = run(&mut bench(server, arguments), WITHIN);
    let json = serde_json::from_str(&finished.stdout);
    (
        finished.code,
        json.unwrap_or_else(|error| panic!("{arguments}: {error} in {finished:?}")),
    )
}

/// Runs a scene that must succeed.
#[track_caller]
fn fine(server: SocketAddr, arguments: &str) -> Value {
    let (code, json) = play(server, arguments);
    assert_eq!(
        code,
        Some(0),
        "{arguments}: {:?} {:?}",
        json["faults"],
        json["figures"]
    );
    assert_eq!(json["ok"], true, "{arguments}");
    json
}

#[track_caller]
fn figure(json: &Value, key: &str) -> f64 {
    json["figures"][key]
        .as_f64()
        .unwrap_or_else(|| panic!("no {key} in {}", json["figures"]))
}

/// The number of failures of a kind whose reason contains a text.
fn failures(json: &Value, kind: &str, reason: &str) -> f64 {
    let all = json["failures"]
        .as_array()
        .expect("a list of failures")
        .iter();
    let matching = all.filter(|failure| {
        failure["kind"] == kind && failure["reason"].to_string().contains(reason)
    });
    matching
        .filter_map(|failure| failure["count"].as_f64())
        .sum()
}

/// Mosquitto, on a port of its own.
fn mosquitto(home: &TempDir, more: &str) -> (Running, SocketAddr) {
    let port = ports::reserve();
    let file = home.path().join("mosquitto.conf");
    std::fs::write(
        &file,
        format!(
            "listener {port} 127.0.0.1\nuser root\nset_tcp_nodelay true\nlog_dest none\n{more}\n"
        ),
    )
    .expect("a file");
    let path = format!("{}:/usr/sbin", std::env::var("PATH").unwrap_or_default());
    let running = start(
        Command::new("mosquitto")
            .arg("-c")
            .arg(file)
            .env("PATH", path),
    );
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    wait::until("mosquitto listens", SOON, || {
        std::net::TcpStream::connect(address).ok()
    });
    (running, address)
}

/// The message scenes, each with its number of receivers per message. Without a rate, a message
/// counts as in flight until it is received, so that no queue overflows.
fn flows() -> [(String, f64); 6] {
    [
        (format!("pubsub --pairs 4 --qos 0 {SHORT}"), 1.0),
        (format!("pubsub --pairs 4 --qos 1 --rate 200 {SHORT}"), 1.0),
        (
            format!("pubsub --pairs 4 --qos 2 --until-received {SHORT}"),
            1.0,
        ),
        (
            format!("fanout --subscribers 5 --qos 1 --until-received {SHORT}"),
            5.0,
        ),
        (
            format!("fanin --publishers 5 --in-flight 2 --qos 1 --until-received {SHORT}"),
            1.0,
        ),
        (
            format!(
                "shared --publishers 4 --members 3 --qos 2 --in-flight 4 --until-received {SHORT}"
            ),
            1.0,
        ),
    ]
}

/// Runs every scene and checks the totals in its JSON.
fn every_scene(server: SocketAddr, version: &str) {
    for (scene, copies) in flows() {
        let json = fine(server, &format!("{scene} --mqtt {version}"));
        let sent = figure(&json, "sent");
        assert!(
            sent > 0.0 && figure(&json, "received") == sent * copies,
            "{scene}: {}",
            json["figures"]
        );
        let counted = json["times_ms"]["latency"]["count"].as_f64().unwrap();
        assert!(
            counted > 0.0 && counted <= sent * copies,
            "{scene}: {counted} of {sent}"
        );
        if !scene.contains("--qos 0") {
            assert_eq!(figure(&json, "acknowledged"), sent, "{scene}");
        }
        let p99 = json["times_ms"]["latency"]["p99"].as_f64().unwrap();
        assert!(
            p99 > 0.0 && p99 <= json["times_ms"]["latency"]["max"].as_f64().unwrap(),
            "{scene}"
        );
        for key in ["lost", "doubled", "out_of_order"] {
            assert_eq!(figure(&json, key), 0.0, "{scene}: {key}");
        }
    }
    let json = fine(
        server,
        &format!("connect --clients 40 --hold 100ms --interval 50 --mqtt {version}"),
    );
    assert_eq!(
        (
            figure(&json, "connected"),
            figure(&json, "not_connected"),
            figure(&json, "lost")
        ),
        (40.0, 0.0, 0.0)
    );
    assert_eq!(json["times_ms"]["connect"]["count"], 40);
    assert!(
        json["load_tool"]["busiest_thread"]
            .as_f64()
            .is_some_and(|busy| busy > 0.0),
        "{}",
        json["load_tool"]
    );
    let per_second = |slice: &Value| slice["connects_per_s"].as_f64().unwrap();
    assert!(
        json["series"]
            .as_array()
            .unwrap()
            .iter()
            .any(|slice| per_second(slice) > 0.0),
        "{}",
        json["series"]
    );
    for pace in ["--rate 200", "--burst --session-expiry 60"] {
        let json = fine(
            server,
            &format!(
                "connect --clients 20 --hold 0 {pace} --source 127.0.0.1..127.0.0.3 --mqtt {version}"
            ),
        );
        assert_eq!(figure(&json, "connected"), 20.0, "{pace}");
    }
    let json = fine(
        server,
        &format!(
            "connect --clients 10 --hold 0 --session-expiry 60 --resume --subscribe --mqtt {version}"
        ),
    );
    assert_eq!(figure(&json, "sessions_resumed"), 10.0);
    assert_eq!(json["times_ms"]["subscribe"]["count"], 10);
    let json = fine(
        server,
        &format!("retained --messages 300 --publishers 3 --subscribers 2 --mqtt {version}"),
    );
    assert_eq!(
        (figure(&json, "retained"), figure(&json, "received")),
        (300.0, 600.0)
    );
    let json = fine(
        server,
        &format!("offline --sessions 5 --messages 60 --publishers 2 --qos 2 --mqtt {version}"),
    );
    assert_eq!(
        (figure(&json, "acknowledged"), figure(&json, "received")),
        (300.0, 300.0)
    );
    assert!(
        figure(&json, "fill_per_s") > 0.0 && figure(&json, "drain_per_s") > 0.0,
        "{}",
        json["figures"]
    );
}

#[test]
fn every_scenario_passes_against_a_node_and_cleans_up() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    for version in ["3.1.1", "5"] {
        every_scene(node.mqtt(), version);
    }
    let left = || {
        node.metric("com_hivemq_messages_retained_current")
            + node.metric("com_hivemq_sessions_persistent_active")
    };
    wait::until("retained messages and sessions are gone", SOON, || {
        (left() == 0.0).then_some(())
    });
    fine(
        node.mqtt(),
        "retained --messages 7 --publishers 2 --topic stays --keep",
    );
    assert_eq!(node.metric("com_hivemq_messages_retained_current"), 7.0);
}

/// The retained messages exceed the socket buffers and the QoS 0 limits, because they are all due
/// at once.
#[test]
fn retained_messages_of_qos_0_all_come_however_many_there_are() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let json = fine(
        node.mqtt(),
        "retained --messages 3000 --payload 4096 --publishers 4 --subscribers 3 --qos 0",
    );
    assert_eq!(
        (figure(&json, "retained"), figure(&json, "received")),
        (3_000.0, 9_000.0)
    );
    assert_eq!(node.metric("com_hivemq_messages_dropped_count"), 0.0);
}

#[test]
fn every_scenario_passes_against_mosquitto() {
    if interop_skipped("load") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let home = TempDir::new().expect("a directory");
    let (_running, address) = mosquitto(&home, "allow_anonymous true\nmax_queued_messages 100000");
    for version in ["3.1.1", "5"] {
        every_scene(address, version);
    }
}

#[test]
fn an_interrupt_ends_a_scenario_with_partial_results() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let child = bench(
        node.mqtt(),
        "pubsub --pairs 2 --rate 100 --warm-up 0 --duration 10m",
    )
    .stdout(std::process::Stdio::piped())
    .spawn();
    let mut child = child.expect("the program starts");
    let published = || node.metric("com_hivemq_messages_incoming_publish_count") > 20.0;
    wait::until("messages flow", SOON, || published().then_some(()));
    kill_process(Pid::from_child(&child), Signal::INT).expect("the process can be signalled");
    wait::until("it ends", SOON, || {
        child.try_wait().expect("the process can be asked")
    });
    let output = child.wait_with_output().expect("its output");
    let json: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(
        (output.status.code(), &json["interrupted"]),
        (Some(0), &Value::Bool(true)),
        "{}",
        json["faults"]
    );
    assert!(
        figure(&json, "sent") > 20.0 && figure(&json, "received") == figure(&json, "sent"),
        "{}",
        json["figures"]
    );
}

#[test]
fn clients_go_on_at_the_next_node_and_nothing_acknowledged_is_lost() {
    let mut trio = Trio::ready(Weight::Cluster);
    let servers: Vec<String> = trio.all_mqtt().iter().map(ToString::to_string).collect();
    let arguments = "failover --pairs 6 --rate 200 --qos 2 --warm-up 0 --duration 10m --drain 15s";
    let started = std::time::Instant::now();
    let mut command = Command::new(program());
    command
        .arg("bench")
        .args(arguments.split(' '))
        .args(servers)
        .args(["--quiet", "--json", "-"]);
    let mut child = command
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("the program starts");
    let incoming =
        |node: usize| trio.nodes[node].metric("com_hivemq_messages_incoming_publish_count");
    wait::until("messages flow on each node", SOON, || {
        (0..3).all(|node| incoming(node) > 50.0).then_some(())
    });
    trio.nodes[2].kill();
    let connections =
        |node: usize| trio.nodes[node].metric("com_hivemq_networking_connections_current");
    wait::until("all are at the others", WITHIN, || {
        (connections(0) + connections(1) == 12.0).then_some(())
    });
    // The measurement must include traffic after the reconnect.
    let after =
        [0, 1].map(|node| trio.nodes[node].metric("com_hivemq_messages_incoming_publish_count"));
    let flows =
        || [0, 1].map(|node| trio.nodes[node].metric("com_hivemq_messages_incoming_publish_count"));
    wait::until("messages flow again", WITHIN, || {
        (flows().iter().sum::<f64>() > after.iter().sum::<f64>() + 200.0).then_some(())
    });
    kill_process(Pid::from_child(&child), Signal::INT).expect("the process can be signalled");
    wait::until("it ends", WITHIN, || {
        child.try_wait().expect("the process can be asked")
    });
    let output = child.wait_with_output().expect("its output");
    let json: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(
        output.status.code(),
        Some(0),
        "{} {}",
        json["faults"],
        json["figures"]
    );
    assert!(
        figure(&json, "connections_lost") >= 4.0,
        "{}",
        json["figures"]
    );
    assert_eq!(
        json["times_ms"]["reconnect"]["count"],
        figure(&json, "connections_lost")
    );
    // A client gets nothing while it reconnects, and both publishers and subscribers reconnected.
    let times = &json["times_ms"];
    let ms = |name: &str, key: &str| times[name][key].as_f64().expect("a time");
    let gaps = ["publisher_gap", "subscriber_gap"].map(|name| ms(name, "max"));
    assert!(
        gaps[0].max(gaps[1]) >= ms("reconnect", "max")
            && gaps[0].min(gaps[1]) >= ms("reconnect", "min"),
        "{times}"
    );
    assert_eq!(
        failures(&json, "connections lost", ""),
        figure(&json, "connections_lost")
    );
    let start_s = figure(&json, "gap_start_s");
    assert!(
        start_s > 0.0 && start_s + gaps[1] / 1000.0 < started.elapsed().as_secs_f64(),
        "the gap lies within the run: {}",
        json["figures"]
    );
}

#[test]
fn a_run_gives_a_table_and_a_page_that_report_repeats_from_its_file() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut command = Command::new(program());
    let file = TempDir::new().expect("a directory");
    let json = file.path().join("result.json");
    command
        .args([
            "bench",
            "connect",
            &node.mqtt().to_string(),
            "--clients",
            "5",
            "--hold",
            "1500ms",
            "--json",
        ])
        .arg(&json);
    let page = file.path().join("result.html");
    command
        .args([
            "--label",
            "one node",
            "--user",
            "ann",
            "--password",
            "not-for-sharing",
            "--html",
        ])
        .arg(&page);
    let finished = run(command.current_dir(repository()), WITHIN);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    for part in [
        "connects",
        "SYN to CONNACK",
        "per second",
        "p99",
        "one node",
        "hold 1.5 s",
        &node.mqtt().to_string(),
    ] {
        assert!(finished.stdout.contains(part), "{part}: {finished:?}");
    }
    assert!(
        finished.stderr.contains("holding: 5 connected"),
        "{finished:?}"
    );
    let [saved, page] = [&json, &page].map(|path| std::fs::read_to_string(path).expect("a file"));
    assert_eq!(
        figure(&serde_json::from_str(&saved).expect("JSON"), "connected"),
        5.0
    );
    assert!(
        [&saved, &page, &finished.stdout]
            .iter()
            .all(|text| !text.contains("not-for-sharing"))
    );
    let report = run(
        Command::new(program())
            .args(["bench", "report", "--html", "-"])
            .arg(&json),
        WITHIN,
    );
    for part in [
        "one node",
        "Connected clients",
        "Connects per second",
        "Latency, p99",
        "SYN to CONNACK",
    ] {
        assert!(
            page.contains(part) && report.stdout.contains(part),
            "{part}: {page} {report:?}"
        );
    }
}

#[test]
fn connecting_clients_subscribe_although_their_sessions_have_queued_messages() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let storm = "connect --clients 3 --hold 0 --session-expiry 600 --subscribe --client-id fleet --topic fleet";
    assert_eq!(
        figure(
            &fine(node.mqtt(), &format!("{storm} --keep")),
            "sessions_resumed"
        ),
        0.0
    );
    // This publishes one message to each client's topic.
    fine(
        node.mqtt(),
        "retained --messages 3 --publishers 1 --topic fleet --keep",
    );
    wait::until("each session has a message", SOON, || {
        (node.metric("com_hivemq_messages_queued_count") == 3.0).then_some(())
    });
    assert_eq!(figure(&fine(node.mqtt(), storm), "sessions_resumed"), 3.0);
}
