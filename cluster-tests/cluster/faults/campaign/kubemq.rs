//! The KubeMQ clients of a campaign: one store and two queues, used over MQTT and over gRPC.
//! `grpc_clients.py` runs the gRPC clients, and prints their part of the history.

use std::net::SocketAddr;
use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::sync::oneshot;
use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use super::workload::{PACE, Workload};
use crate::cluster::faults::history::{Recorder, What};
use crate::cluster::faults::verifier::Receiver;
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::repository;
use crate::harness::script::python;
use crate::integrations::kubemq::{enable, grammar_address, grpc_address};

const STORE: &str = "store/log";
/// The queue of the gRPC workers. They never reject a message, so it keeps its sequence.
const JOBS: &str = "queues/jobs";
/// The queue of the MQTT workers.
const TASKS: &str = "queues/tasks";

/// Opens the listener with the grammar and the gRPC port, on the node's own address.
pub(crate) fn configure(config: &mut Config) {
    let address = config.address().to_string();
    enable(
        config,
        "",
        &format!("<bind-address>{address}</bind-address>"),
    );
    config.listeners = config.listeners.replace("127.0.0.1", &address);
}

fn addresses(nodes: &[Node], listener: fn(&Node) -> SocketAddr) -> Vec<SocketAddr> {
    nodes
        .iter()
        .map(|node| SocketAddr::from((node.config.address(), listener(node).port())))
        .collect()
}

pub(crate) async fn start_mqtt(workload: &mut Workload, nodes: &[Node]) {
    let nodes = &addresses(nodes, grammar_address);
    workload
        .subscribe(
            workload.session("store-session", nodes),
            &[STORE],
            AtLeastOnce,
            Some(3_000),
        )
        .await;
    for (name, roam_ms) in [("task-worker-1", None), ("task-worker-2", Some(3_000))] {
        workload
            .subscribe(
                workload.session(name, nodes),
                &[&format!("$share/workers/{TASKS}")],
                AtLeastOnce,
                roam_ms,
            )
            .await;
    }
    workload.expect(&[
        Receiver::ordered(&["store-session"], STORE),
        Receiver::unordered(&["task-worker-1", "task-worker-2"], TASKS),
    ]);
    for (name, topic, qos) in [
        ("store-p1", STORE, AtLeastOnce),
        ("store-p2", STORE, ExactlyOnce),
        ("task-p1", TASKS, AtLeastOnce),
    ] {
        workload.publish(
            workload.session(name, nodes).interrupted(),
            topic,
            qos,
            PACE,
        );
    }
}

/// Call it after [`start_mqtt`], whose subscriber of the store gets only new events.
pub(crate) fn start_grpc(workload: &mut Workload, nodes: &[Node]) {
    workload.publish(
        workload
            .session("job-p2", &addresses(nodes, grammar_address))
            .interrupted(),
        JOBS,
        ExactlyOnce,
        PACE,
    );
    workload.expect(&[
        Receiver::ordered(&["store-follower"], STORE),
        Receiver::unordered(
            &["store-member-1", "store-member-2", "store-member-3"],
            STORE,
        ),
        Receiver::unordered(&["job-worker-1", "job-worker-2", "job-worker-3"], JOBS),
    ]);
    let grpc: Vec<String> = addresses(nodes, grpc_address)
        .iter()
        .map(ToString::to_string)
        .collect();
    let mut command = Command::new(python());
    command
        .arg("-B")
        .arg(repository().join("cluster-tests/cluster/faults/campaign/grpc_clients.py"))
        .arg(PACE.as_secs_f64().to_string());
    command
        .env(
            "PYTHONPATH",
            repository().join("cluster-tests/integrations/kubemq/clients"),
        )
        .env("KUBEMQ_GRPC", grpc.join(","));
    let mut script = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("Python starts");
    let input = script.stdin.take();
    let mut lines = BufReader::new(script.stdout.take().expect("piped")).lines();

    let (finished, senders_finished) = oneshot::channel();
    let mut stopped = workload.senders.stopped();
    workload.senders.spawn(async move {
        _ = stopped.changed().await;
        drop(input);
        senders_finished.await.expect("the script runs");
    });
    let recorder = workload.recorder.clone();
    let mut stopped = workload.receivers.stopped();
    let mut finished = Some(finished);
    workload.receivers.spawn(async move {
        loop {
            let line = tokio::select! {
                line = lines.next_line() => line.expect("text").expect("the script runs until it is killed"),
                _ = stopped.changed() => break,
            };
            match finished.take_if(|_| line == "finished") {
                Some(finished) => _ = finished.send(()),
                None => record(&recorder, &line),
            }
        }
        script.kill().await.expect("the script can be killed");
    });
}

fn record(recorder: &Recorder, line: &str) {
    let json: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    let text = |name: &str| {
        json[name]
            .as_str()
            .unwrap_or_else(|| panic!("no {name} in {line}"))
            .to_owned()
    };
    let what = match text("what").as_str() {
        "produced" => What::Produced {
            topic: text("topic"),
            payload: text("payload"),
        },
        "confirmed" => What::Confirmed(text("payload")),
        "consumed" => What::Consumed {
            payload: text("payload"),
            stored_as: text("sequence"),
        },
        "failed" => What::Closed(text("error")),
        _ => panic!("an unknown record: {line}"),
    };
    recorder.message(&text("client"), what);
}
