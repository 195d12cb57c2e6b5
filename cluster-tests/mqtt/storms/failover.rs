//! A storm of impatient TLS devices behind HAProxy, during which a node is killed.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::{connect_rate, encoded};
use crate::harness::client::{Client, Options};
use crate::harness::kit::{before_marker, publisher};
use crate::harness::permit::Weight;
use crate::harness::script::{Running, interop_skipped, start};
use crate::harness::trio::Trio;
use crate::harness::{SOON, ports, wait};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::relay::{Way, Wire};
use crate::mqtt::transports::{KINDS, address, way};

/// Their attempts exceed the rate of two nodes threefold. The storm thus never ends if the tokens go
/// to the connections that have waited longest.
const DEVICES: usize = 240;
const RATE: u32 = 10;
const RETRY: Duration = Duration::from_secs(1);

/// What has become of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Connected,
    /// The device gave up, and no CONNACK followed.
    Abandoned,
    Refused,
    /// The device gave up while its CONNACK was on the way.
    AcceptedTooLate,
    /// The other side closed the connection, before or after a CONNACK.
    Cut,
}

/// The start and the outcome of each attempt, by the payload of its Will.
type Attempts = Mutex<BTreeMap<String, (Instant, Outcome)>>;

async fn device(number: usize, way: Way, balancer: SocketAddr, attempts: Arc<Attempts>) {
    let patience = Duration::from_secs(2 + number as u64 % 4);
    for attempt in 0..u64::MAX {
        let name = format!("{number}/{attempt}");
        let began = Instant::now();
        let record = |outcome| {
            _ = attempts
                .lock()
                .unwrap()
                .insert(name.clone(), (began, outcome))
        };
        let options = Options::v5(&format!("device{number}")).persistent();
        let connect = encoded(&options.will("gone", &name, 0).packet());
        match timeout_at(began + patience, way.connect(balancer)).await {
            Err(_) => record(Outcome::Abandoned),
            Ok(Err(_)) => record(Outcome::Refused),
            Ok(Ok(mut wire)) => {
                _ = wire.write_all(&connect).await;
                let outcome = await_connack(&mut wire, began + patience).await;
                record(outcome);
                if outcome == Outcome::Connected {
                    _ = wire.read_to_end(&mut Vec::new()).await;
                    record(Outcome::Cut);
                }
            }
        }
        sleep(RETRY).await;
    }
}

/// A device that gives up still reads, so that the test knows whether the node has accepted it.
async fn await_connack(wire: &mut dyn Wire, deadline: Instant) -> Outcome {
    let mut bytes = [0; 256];
    let is_success = |bytes: &[u8]| bytes[3] == 0;
    match timeout_at(deadline, wire.read(&mut bytes)).await {
        Ok(Ok(4..)) if is_success(&bytes) => Outcome::Connected,
        Ok(Ok(4..)) => Outcome::Refused,
        Ok(_) => Outcome::Cut,
        Err(_) => {
            _ = wire.shutdown().await;
            match wire.read(&mut bytes).await {
                Ok(4..) if is_success(&bytes) => Outcome::AcceptedTooLate,
                _ => Outcome::Abandoned,
            }
        }
    }
}

/// On each node, one device sends its CONNECT and gives up before the node reads it. The storm alone
/// has few of these, because most of its devices give up before their handshake.
async fn abandon_connects(trio: &mut Trio, way: &Way, balancer: SocketAddr) {
    let mut wires = Vec::new();
    for _ in &trio.nodes {
        wires.push(way.connect(balancer).await.expect("opened"));
    }
    let ports = Vec::from_iter(trio.nodes.iter().map(|node| address(node, KINDS[1]).port()));
    for node in &mut trio.nodes {
        node.signal(Signal::STOP);
    }
    for (number, wire) in wires.iter_mut().enumerate() {
        let options = Options::v5(&format!("abandoned{number}")).persistent();
        let connect = encoded(&options.will("gone", "abandoned", 0).packet());
        wire.write_all(&connect).await.expect("sent");
        wire.shutdown().await.expect("closed");
    }
    wait::until("HAProxy has passed on each close", SOON, || {
        let sockets = trio.nodes[0].proc_file("net/tcp");
        let closed = sockets
            .lines()
            .filter(|line| is_in_close_wait(line, &ports));
        (closed.count() == wires.len()).then_some(())
    });
    for node in &mut trio.nodes {
        node.signal(Signal::CONT);
    }
}

/// For a line of `/proc/net/tcp`, and these local ports.
fn is_in_close_wait(line: &str, ports: &[u16]) -> bool {
    let fields = Vec::from_iter(line.split_whitespace());
    let has_port = |port: &u16| fields[1].ends_with(&format!(":{port:04X}"));
    fields[3] == "08" && ports.iter().any(has_port)
}

fn start_haproxy(pki: &Pki, trio: &Trio) -> (Running, SocketAddr) {
    let front = SocketAddr::from(([127, 0, 0, 1], ports::reserve()));
    let mut config = format!(
        "global\n maxconn 1000\n nbthread 1\ndefaults\n mode tcp\n timeout connect 2s\n timeout client 1h\n \
         timeout server 1h\n option redispatch 1\nlisten mqtt\n bind {front}\n balance leastconn\n"
    );
    for node in &trio.nodes {
        let (name, address) = (&node.name, address(node, KINDS[1]));
        let check = format!("check port {} inter 1s fall 2", node.http().port());
        _ = writeln!(config, " server {name} {address} {check}");
    }
    let file = pki.path().join("haproxy.cfg");
    std::fs::write(&file, config).expect("a file");
    let haproxy = start(Command::new("haproxy").args(["-db", "-q", "-f"]).arg(file));
    wait::until("HAProxy listens", SOON, || {
        std::net::TcpStream::connect(front).ok()
    });
    (haproxy, front)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn all_devices_connect_and_no_false_will_is_published() {
    if interop_skipped("haproxy") {
        return;
    }
    let pki = Pki::new();
    let listener = format!(
        "<tls-tcp-listener><port>0</port><bind-address>127.0.0.1</bind-address>{}\
         <tls><keystore><path>{}/server.pem</path></keystore></tls></tls-tcp-listener>",
        connect_rate(RATE),
        pki.path().display()
    );
    let mut trio = Trio::ready_with(Weight::Cluster, |it| it.listeners.clone_from(&listener));
    let watching = Options::v5("watcher").persistent();
    let watcher = Client::subscribed(trio.mqtt(0), &watching, &["gone"]).await;
    watcher.disconnect().await;
    let (_haproxy, balancer) = start_haproxy(&pki, &trio);
    let attempts = Arc::<Attempts>::default();
    let way = way(KINDS[1], &pki, None);
    abandon_connects(&mut trio, &way, balancer).await;
    let mut devices = JoinSet::new();
    for number in 0..DEVICES {
        devices.spawn(device(number, way.clone(), balancer, Arc::clone(&attempts)));
    }
    let count = |outcome| {
        let attempts = attempts.lock().unwrap();
        attempts.values().filter(|it| it.1 == outcome).count()
    };
    wait::until("the third node has a device", SOON, || {
        (count(Outcome::Connected) > 2 * RATE as usize).then_some(())
    });
    trio.nodes[2].kill();
    let killed = Instant::now();
    wait::until("all devices are connected", 2 * SOON, || {
        (count(Outcome::Connected) == DEVICES).then_some(())
    });
    let mut watcher = Client::connect(trio.mqtt(0), &watching).await;
    let mut publisher = publisher(trio.mqtt(0)).await;
    let wills = before_marker(&mut publisher, &mut watcher, "gone").await;
    // Only the kill, or the device itself, may end a connection that a node has accepted.
    let is_true = |will: &String| match attempts.lock().unwrap().get(will) {
        Some((began, Outcome::Cut)) => *began < killed,
        attempt => matches!(attempt, Some((_, Outcome::AcceptedTooLate))),
    };
    let false_wills: Vec<_> = wills.iter().filter(|will| !is_true(will)).collect();
    assert!(false_wills.is_empty(), "{false_wills:?} of {attempts:?}");
    assert_eq!(count(Outcome::Connected), DEVICES);
    assert!(
        count(Outcome::Abandoned) > 0 && count(Outcome::Cut) > 0,
        "the storm was too easy: {attempts:?}"
    );
}
