//! `troupemq bench fleet` against servers that stall and close connections while they have no
//! leader, as other brokers do. Each server is a proxy in front of one node.

use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;
use troupemq_mqtt::QoS;

use super::{WITHIN, bench, figure};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Running, start};
use crate::harness::wait;

const PUBLISHED: &str = "com_hivemq_messages_incoming_publish_count";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Serve,
    /// Its connections stay open, and get no answer.
    Stall,
    /// It closes all connections, also new ones.
    Close,
    /// It closes new connections, and serves the others.
    Refuse,
}

async fn proxy(node: SocketAddr) -> (SocketAddr, watch::Sender<Mode>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (control, mode) = watch::channel(Mode::Serve);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut mode = mode.clone();
            if *mode.borrow() != Mode::Serve {
                continue;
            }
            tokio::spawn(async move {
                let mut server = TcpStream::connect(node).await.unwrap();
                for stream in [&client, &server] {
                    _ = stream.set_nodelay(true);
                }
                let stops = |mode: &Mode| matches!(mode, Mode::Stall | Mode::Close);
                tokio::select! {
                    _ = copy_bidirectional(&mut client, &mut server) => return,
                    _ = mode.wait_for(stops) => {}
                }
                _ = mode.wait_for(|mode| *mode == Mode::Close).await;
            });
        }
    });
    (address, control)
}

/// Starts a fleet, and waits until its readings flow.
fn start_fleet(node: &Node, mut command: Command) -> Running {
    let running = start(&mut command);
    wait_readings(node);
    running
}

fn wait_readings(node: &Node) {
    let before = node.metric(PUBLISHED);
    wait::until("readings flow", WITHIN, || {
        (node.metric(PUBLISHED) > before + 60.0).then_some(())
    });
}

fn result(running: Running) -> Value {
    let finished = running.interrupt(WITHIN);
    serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}"))
}

/// Publishes and reconnects without a pause until `done`. Returns the longest time between two
/// acknowledgements.
async fn probe(server: SocketAddr, done: watch::Receiver<bool>) -> Duration {
    let (mut longest, mut acknowledged) = (Duration::ZERO, Instant::now());
    let mut connection = None;
    while !*done.borrow() || connection.is_none() {
        if connection.is_none() {
            connection = Client::try_connect(server, &Options::v5("probe"))
                .await
                .ok();
        }
        if let Some(mut client) = connection.take()
            && client
                .try_publish(publish("probe", b"", QoS::AtLeastOnce))
                .await
                .is_ok()
        {
            longest = longest.max(acknowledged.elapsed());
            acknowledged = Instant::now();
            connection = Some(client);
        }
        sleep(Duration::from_millis(50)).await;
    }
    longest
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_failover_time_agrees_with_a_probe_if_the_survivors_close_their_connections() {
    let _permit = acquire(Weight::Cluster);
    let node = Node::ready(Config::default());
    let (failed, fault) = proxy(node.mqtt()).await;
    let (survivor, election) = proxy(node.mqtt()).await;
    let fleet = format!(
        "fleet --devices 20 --rate 100 --command-rate 0 --dashboards 0 --pause 200ms --duration 10m {failed}"
    );
    let running = start_fleet(&node, bench(survivor, &fleet));
    let (finish, done) = watch::channel(false);
    let probing = tokio::spawn(probe(survivor, done));

    // The outage is the input of this test, so it has fixed times.
    fault.send_replace(Mode::Close);
    election.send_replace(Mode::Stall);
    sleep(Duration::from_secs(1)).await;
    election.send_replace(Mode::Close);
    sleep(Duration::from_secs(3)).await;
    election.send_replace(Mode::Serve);
    wait_readings(&node);
    finish.send_replace(true);
    let probed_ms = probing.await.unwrap().as_secs_f64() * 1000.0;

    let json = result(running);
    assert_eq!(json["ok"], true, "{}", json["faults"]);
    let reported_ms = json["times_ms"]["others_acknowledged"]["max"]
        .as_f64()
        .unwrap();
    assert!(
        probed_ms > 3_500.0 && (reported_ms / probed_ms - 1.0).abs() < 0.4,
        "{reported_ms} ms, and the probe waited {probed_ms} ms"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_queued_messages_of_a_subscriber_that_is_not_back_are_unchecked() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let (of_backend, first) = proxy(node.mqtt()).await;
    let (other, second) = proxy(node.mqtt()).await;
    let fleet = format!(
        "fleet --devices 2 --rate 200 --command-rate 0 --dashboards 0 --duration 10m \
         --keep-alive 0 --pause 100ms --connect-timeout 1 --drain 1 {of_backend}"
    );
    let running = start_fleet(&node, bench(other, &fleet));
    second.send_replace(Mode::Refuse);
    first.send_replace(Mode::Close);
    wait_readings(&node);
    let json = result(running);
    assert_eq!(figure(&json, "readings_missing"), 0.0, "{}", json["faults"]);
    assert!(
        figure(&json, "unchecked") > 0.0 && json["ok"] == false,
        "{}",
        json["figures"]
    );
    assert!(
        json["faults"].to_string().contains("readings not checked"),
        "{}",
        json["faults"]
    );
}
