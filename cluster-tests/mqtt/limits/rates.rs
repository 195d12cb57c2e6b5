//! Tests of rate limits (`connect-overload-protection`, `incoming-bandwidth-throttling`) and of
//! behaviour under load.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const HELD: &str = "troupemq_connects_held_total";
const REFUSED: &str = "troupemq_connects_refused_total";

/// Starts a node with a second, rate-limited TCP listener. Also returns that listener's address.
fn protected(rate: &str, burst: u32) -> (Node, SocketAddr) {
    let listeners = format!(
        "<tcp-listener><port>0</port><bind-address>127.0.0.1</bind-address><connect-overload-protection><connect-rate>{rate}\
         </connect-rate><connect-burst-size>{burst}</connect-burst-size></connect-overload-protection></tcp-listener>"
    );
    let node = Node::ready(Config {
        listeners,
        ..Config::default()
    });
    let stdout = node.stdout();
    let line = |line: &str| {
        line.trim()
            .strip_prefix("TCP Listener")
            .and_then(|rest| rest.trim().parse().ok())
    };
    let address = stdout
        .lines()
        .filter_map(line)
        .next_back()
        .unwrap_or_else(|| panic!("no listener in {stdout}"));
    (node, address)
}

#[tokio::test]
async fn connections_beyond_a_listeners_rate_wait_and_are_served() {
    let _permit = acquire(Weight::Node);
    let (node, address) = protected("1", 3);
    let began = Instant::now();
    let storm: Vec<_> = (0..7)
        .map(|n| {
            tokio::spawn(
                async move { Client::connect(address, &Options::v5(&format!("c{n}"))).await },
            )
        })
        .collect();
    // The other listener has no rate.
    for n in 0..50 {
        Client::connect(node.mqtt(), &Options::v5(&format!("other{n}")))
            .await
            .ping()
            .await;
    }
    let mut clients = Vec::new();
    for client in storm {
        clients.push(client.await.expect("served"));
    }
    // Three at once, four more at one a second. At a higher rate, a short stall of the test would
    // refill the bucket.
    assert!(
        began.elapsed() >= Duration::from_millis(3_990),
        "all in after {:?}",
        began.elapsed()
    );
    for client in &mut clients {
        client.ping().await;
    }
    assert_eq!((node.metric(HELD), node.metric(REFUSED)), (4.0, 0.0));
}

#[tokio::test]
async fn a_flood_of_connects_is_refused_in_part_and_others_are_served() {
    const FLOOD: usize = 60;
    let _permit = acquire(Weight::Node);
    let (node, address) = protected("2", 4);
    // MQTT 3 has no return code for this, so its connections are just closed.
    let mut flood = Vec::new();
    for n in 0..FLOOD {
        let id = format!("c{n}");
        let options = if n % 2 == 0 {
            Options::v5(&id)
        } else {
            Options::v3(&id)
        };
        flood.push(tokio::spawn(async move {
            (
                options.version(),
                Client::try_connect(address, &options).await,
            )
        }));
    }
    let mut other = Client::connect(node.mqtt(), &Options::v5("other")).await;
    other.subscribe("t", QoS::AtLeastOnce).await;
    other.publish("t", b"served", QoS::AtLeastOnce).await;
    assert_eq!(other.text().await, "served");
    let mut served = 0;
    let mut told = 0;
    let mut closed = 0;
    for connecting in flood {
        match connecting.await.expect("a result") {
            (_, Ok(_)) => served += 1,
            (version, Err(ConnectError::Refused(connack))) => {
                assert_eq!(
                    (version.is_v5(), connack.reason_code),
                    (true, ReasonCode::ConnectionRateExceeded)
                );
                assert!(
                    connack
                        .properties
                        .reason_string
                        .as_ref()
                        .is_some_and(|reason| reason.contains("connect rate"))
                );
                told += 1;
            }
            (_, Err(ConnectError::Socket(_))) => closed += 1,
        }
    }
    // The burst, plus two per second during the maximum wait of five seconds. A busy machine may
    // admit more.
    assert!(served >= 13, "{served} served");
    assert_eq!(node.metric(REFUSED), (told + closed) as f64);
    assert!(told > 10 && closed > 10, "{told} told, {closed} closed");
    assert!(
        node.stderr()
            .contains("connect-overload-protection/connect-rate"),
        "{}",
        node.stderr()
    );
    // The listener recovers after the flood.
    wait::until_async("the listener lets in clients again", SOON, async || {
        Client::try_connect(address, &Options::v5("later"))
            .await
            .ok()
            .map(drop)
    })
    .await;
}

#[tokio::test]
async fn the_node_keeps_the_incoming_bandwidth_limit_and_starves_no_client() {
    const RATE: usize = 100_000;
    const BYTES: usize = 300_000;
    let _permit = acquire(Weight::Node);
    let more = format!(
        "<restrictions><incoming-bandwidth-throttling>{RATE}</incoming-bandwidth-throttling></restrictions>"
    );
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    // The message takes longer than the Keep Alive. The timer must pause while the broker is not
    // reading.
    let mut sender = Client::connect(node.mqtt(), &Options::v5("sender").keep_alive(1)).await;
    let mut other = Client::connect(node.mqtt(), &Options::v5("other")).await;
    let began = Instant::now();
    let sending = tokio::spawn(async move {
        sender
            .publish("t", &vec![b'x'; BYTES], QoS::AtLeastOnce)
            .await;
        sender.ping().await;
        (began.elapsed(), sender)
    });
    let mut pings = 0;
    while !sending.is_finished() {
        other.ping().await;
        pings += 1;
    }
    let (took, mut sender) = sending.await.expect("sent");
    // A tenth of a second's worth may have been saved up.
    let least = Duration::from_millis((BYTES * 1000 / RATE - 100) as u64);
    assert!(took >= least, "{BYTES} bytes in {took:?}");
    assert!(pings >= 5, "{pings} pings answered in {took:?}");
    // No client's reads are paused any more.
    assert_eq!(
        node.metric("com_hivemq_overload_protection_clients_backpressure_active"),
        0.0
    );
    sender.ping().await;
    // A client that is really silent still times out.
    assert_eq!(sender.closed().await, Some(ReasonCode::KeepAliveTimeout));
}

/// Credits (docs/internals/overload.md): a heavy sender waits for the next tick, a light sender is
/// served as usual, and nothing is lost.
#[tokio::test]
async fn the_busiest_publisher_is_paused_during_overload() {
    const MESSAGES: usize = 6_000;
    const CREDITS: &str = "com_hivemq_overload_protection_credits_per_tick";
    const HELD: &str = "com_hivemq_overload_protection_clients_backpressure_active";
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let mut busy = Client::connect(node.mqtt(), &Options::v5("busy")).await;
    let mut quiet = Client::connect(node.mqtt(), &Options::v5("quiet")).await;
    quiet.subscribe("t", QoS::AtMostOnce).await;
    assert_eq!(
        node.metric(CREDITS),
        0.0,
        "nobody is held back without need"
    );
    // A pause of ten seconds raises the mean of the last ten event-loop lag samples to one second.
    node.signal(rustix::process::Signal::STOP);
    tokio::time::sleep(Duration::from_secs(10)).await;
    node.signal(rustix::process::Signal::CONT);
    wait::until("clients have credits", SOON, || {
        (node.metric(CREDITS) > 0.0).then_some(())
    });
    let sending = tokio::spawn(async move {
        for _ in 0..MESSAGES {
            busy.publish("t", b"x", QoS::AtMostOnce).await;
        }
        busy.ping().await;
    });
    let mut was_held = false;
    let mut came = 0;
    while came < MESSAGES {
        assert_eq!(quiet.text().await, "x");
        came += 1;
        if came % 50 == 0 {
            was_held |= node.metric(HELD) > 0.0;
        }
    }
    sending.await.expect("all sent");
    quiet.ping().await;
    assert!(
        was_held,
        "{MESSAGES} messages are more than anybody may send in a tick"
    );
    wait::until("it is over", SOON, || {
        (node.metric(CREDITS) == 0.0).then_some(())
    });
}

/// After a pause, a node must not time out clients whose packets are waiting in its sockets.
#[tokio::test]
async fn clients_that_pinged_in_time_outlive_a_pause_of_the_node() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let mut clients = Vec::new();
    for n in 0..10 {
        clients
            .push(Client::connect(node.mqtt(), &Options::v5(&format!("c{n}")).keep_alive(2)).await);
    }
    let mut silent = Client::connect(node.mqtt(), &Options::v5("silent").keep_alive(2)).await;
    node.signal(rustix::process::Signal::STOP);
    tokio::time::sleep(Duration::from_secs(2)).await;
    for client in &mut clients {
        client
            .send(&troupemq_mqtt::Packet::Pingreq)
            .await
            .expect("sent");
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    node.signal(rustix::process::Signal::CONT);
    for client in &mut clients {
        let alive = client.try_ping().await;
        assert!(alive.is_ok(), "{alive:?}, {:?}", client.disconnect);
    }
    assert_eq!(silent.closed().await, Some(ReasonCode::KeepAliveTimeout));
}

/// With many concurrent senders, no connection is starved or timed out.
#[tokio::test]
async fn throttled_clients_share_the_incoming_bandwidth() {
    const CLIENTS: usize = 20;
    let _permit = acquire(Weight::Node);
    let more = "<restrictions><incoming-bandwidth-throttling>200000</incoming-bandwidth-throttling></restrictions>".to_owned();
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let mut clients = Vec::new();
    for n in 0..CLIENTS {
        clients
            .push(Client::connect(node.mqtt(), &Options::v5(&format!("c{n}")).keep_alive(2)).await);
    }
    let began = Instant::now();
    let mut sending = Vec::new();
    for mut client in clients {
        sending.push(tokio::spawn(async move {
            client
                .publish("t", &vec![b'x'; 30_000], QoS::AtLeastOnce)
                .await;
            let at = Instant::now();
            client.disconnect().await;
            at
        }));
    }
    let mut ends = Vec::new();
    for end in sending {
        ends.push(end.await.expect("acknowledged").duration_since(began));
    }
    ends.sort();
    // With fair turns, all clients finish late. Served one after another, half would finish in half
    // the time. An arbiter with few clients finishes early, so check the slower half.
    let middle = ends[CLIENTS / 2];
    let last = ends[CLIENTS - 1];
    assert!(middle > last * 3 / 4, "{ends:?}");
}

/// Small messages take the fast path and are copied to the socket. Large ones go through the queue
/// and are written without a copy.
#[tokio::test]
async fn small_and_large_messages_arrive_whole_and_in_order() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut subscriber = Client::connect(node.mqtt(), &Options::v5("subscriber")).await;
    subscriber.subscribe("t", QoS::AtLeastOnce).await;
    let text =
        |number: usize| format!("{number:04}").repeat([1, 1, 1023, 1, 1024, 1, 2500][number % 7]);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        // Within the subscriber's window, beyond it, and within it again.
        for count in [7, 120, 7] {
            for number in 0..count {
                publisher.publish("t", text(number).as_bytes(), qos).await;
            }
            for number in 0..count {
                assert!(
                    subscriber.text().await == text(number),
                    "message {number} of {count}, {qos:?}"
                );
            }
        }
    }
}

/// A shared subscription fills the socket without using the connection's own queue. That queue
/// starts later and must see that the socket is full.
#[tokio::test]
async fn qos_0_waits_for_a_socket_that_a_shared_subscription_has_filled() {
    const LARGE: usize = 30;
    const SMALL: usize = 1_500;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    let mut slow = Client::connect(node.mqtt(), &Options::v5("slow").persistent()).await;
    slow.subscribe("$share/g/large", QoS::AtLeastOnce).await;
    slow.subscribe("small", QoS::AtMostOnce).await;
    for _ in 0..LARGE {
        publisher
            .publish("large", &vec![0; 500_000], QoS::AtLeastOnce)
            .await;
    }
    wait::until("the socket is full", SOON, || {
        (node.metric("com_hivemq_mqtt_connection_not_writable_current") > 0.0).then_some(())
    });
    for _ in 0..SMALL {
        publisher.publish("small", b"x", QoS::AtMostOnce).await;
        publisher.ping().await;
    }
    let mut small = 0;
    for _ in 0..LARGE + SMALL {
        small += usize::from(slow.message().await.topic == "small");
    }
    assert_eq!(small, SMALL);
}

fn limited_to(soft: usize, hard: usize) -> Node {
    let mut node = Node::new(Config::default());
    node.within = vec![
        "bash".into(),
        "-c".into(),
        format!(r#"ulimit -Sn {soft} && ulimit -Hn {hard} && exec "$0" "$@""#),
    ];
    node
}

fn with_open_files(soft: usize, hard: usize) -> Node {
    let mut node = limited_to(soft, hard);
    node.start();
    node.wait_ready();
    node
}

/// Shells and systemd set a soft limit of 1,024 files. The descriptor table starts at 64 entries,
/// and growing it stalls all threads.
#[tokio::test]
async fn a_node_accepts_as_many_clients_as_the_hard_open_file_limit_allows() {
    let _permit = acquire(Weight::Node);
    let node = with_open_files(100, 1000);
    let table = node
        .proc_file("status")
        .lines()
        .find_map(|line| line.strip_prefix("FDSize:")?.trim().parse::<u32>().ok());
    assert!(table >= Some(1000), "{table:?}");
    let mut clients = Vec::new();
    for number in 0..120 {
        clients.push(Client::connect(node.mqtt(), &Options::v5(&format!("client-{number}"))).await);
    }
}

#[tokio::test]
async fn connections_cannot_use_up_the_file_descriptors_of_the_storage() {
    const FILES: usize = 300;
    let _permit = acquire(Weight::Node);
    let node = with_open_files(FILES, FILES);
    let mut client = Client::connect(node.mqtt(), &Options::v5("client").persistent()).await;
    client.subscribe("t", QoS::AtLeastOnce).await;
    let flood: Vec<_> = (0..FILES)
        .map(|_| std::net::TcpStream::connect(node.mqtt()).unwrap())
        .collect();
    wait::until("a quarter is closed", SOON, || {
        (node.metric(REFUSED) >= (FILES / 4) as f64).then_some(())
    });
    let http: Vec<_> = (0..FILES / 2)
        .map(|_| std::net::TcpStream::connect(node.http()).unwrap())
        .collect();
    // Write more than one memtable of the log, so that the engine needs new files.
    for _ in 0..20 {
        client
            .publish("t", &vec![0; 500_000], QoS::AtLeastOnce)
            .await;
        client.message().await;
    }
    assert!(node.stderr().contains("ulimit -Hn"), "{}", node.stderr());
    drop((flood, http));
    assert_eq!(node.metric("troupemq_ready"), 1.0);
}

#[test]
fn a_node_with_a_too_low_open_file_limit_refuses_to_start() {
    let _permit = acquire(Weight::Node);
    let refusal = limited_to(20, 20).refused();
    assert!(
        refusal.stderr.contains("the open file limit is 20")
            && refusal.stderr.contains("ulimit -Hn"),
        "{}",
        refusal.stderr
    );
    assert!(!refusal.stderr.contains("panicked"), "{}", refusal.stderr);
}

/// Only a connection's first request has a time limit.
#[test]
fn http_connections_that_stall_in_a_second_request_do_not_block_health_probes() {
    use std::io::{Read, Write};

    const FILES: usize = 300;
    let _permit = acquire(Weight::Node);
    let node = with_open_files(FILES, FILES);
    let stalled = |_| {
        let mut stream = std::net::TcpStream::connect(node.http()).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        stream
            .write_all(b"GET /nothing HTTP/1.1\r\nHost: node\r\n\r\n")
            .unwrap();
        stream.read_exact(&mut [0]).expect("an answer");
        // The node may have closed by now.
        let _ = stream.write_all(b"G");
        stream
    };
    let _stalled: Vec<_> = (0..FILES / 4).map(stalled).collect();
    assert_eq!(node.metric("troupemq_ready"), 1.0);
}

/// Subscribers send DISCONNECT and close while more than one write is pending for them. There are
/// enough of them for the close pacer to defer some. The node is paused meanwhile, so that it sees
/// the DISCONNECT and the close together.
#[tokio::test]
async fn disconnect_discards_the_will_even_if_writes_to_the_client_fail() {
    const CLIENTS: usize = 200;
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let mut watcher = Client::connect(node.mqtt(), &Options::v5("watcher")).await;
    watcher.subscribe("will", QoS::AtMostOnce).await;
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for is_published_first in [true, false] {
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            let options = Options::v5(&format!("client-{number}")).will("will", "false", 0);
            clients.push(Client::connect(node.mqtt(), &options).await);
            clients[number].subscribe("t", QoS::AtMostOnce).await;
        }
        let mut publish = async |now: bool| {
            for _ in 0..if now { 4 } else { 0 } {
                publisher.publish("t", &[0; 40_000], QoS::AtMostOnce).await;
            }
        };
        node.signal(rustix::process::Signal::STOP);
        publish(is_published_first).await;
        for mut client in clients {
            client.send_bytes(&[0xE0, 0]).await.expect("DISCONNECT");
        }
        publish(!is_published_first).await;
        node.signal(rustix::process::Signal::CONT);
        let connections = || node.metric("com_hivemq_networking_connections_current");
        wait::until("all have gone", SOON, || {
            (connections() == 2.0).then_some(())
        });
        watcher.nothing().await;
    }
}
