//! Tests of the order in which connections get their turns.

use futures_util::future::join_all;
use tokio::net::TcpListener;

use super::Admission::{Admitted, Left, Refused};
use super::*;
use crate::actor::mailbox::transport::ListenerName;

/// The two ends of a connection.
type Pair = (std::net::TcpStream, TcpStream);

fn endpoint() -> Endpoint {
    Endpoint {
        listener: Arc::new(ListenerName {
            name: "tcp".into(),
            kind: "TCP Listener",
        }),
        proxy_protocol: false,
        tls: None,
        web_socket: None,
        address: None,
        idle_timeout: DELAY_MAX,
    }
}

/// Also pauses the clock.
async fn connections(count: usize) -> Vec<Pair> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut pairs = Vec::new();
    for _ in 0..count {
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        pairs.push((client, listener.accept().await.unwrap().0));
    }
    tokio::time::pause();
    pairs
}

fn enter(backlog: &Arc<Backlog>, (client, server): &Pair) -> Entry {
    backlog.enter(server, client.local_addr().unwrap(), &endpoint())
}

/// The decision on each connection, and its second.
async fn decide(entries: Vec<Entry>, pairs: &[Pair]) -> Vec<(Admission, u64)> {
    let began = Instant::now();
    let all = entries.into_iter().zip(pairs);
    join_all(all.map(|(entry, (_, server))| async move {
        let admission = match entry {
            Entry::Decided(admission) => admission,
            Entry::Waits(place) => place.wait(server, &endpoint()).await,
        };
        (admission, began.elapsed().as_secs())
    }))
    .await
}

/// Lets a client of this arbiter give up twice a second.
fn keep_giving_up() {
    let window = HandshakePacer::current().window();
    window.note_abandoned();
    actix_rt::spawn(async move {
        loop {
            sleep(Duration::from_millis(500)).await;
            window.note_abandoned();
        }
    });
}

async fn decide_on_seven(pairs: &[Pair]) -> Vec<(Admission, u64)> {
    let backlog = Backlog::with_rate(ConnectOverload {
        rate: 0.9,
        burst: 2.0,
    });
    let entries = pairs.iter().map(|pair| enter(&backlog, pair)).collect();
    decide(entries, pairs).await
}

#[actix_rt::test]
async fn after_the_burst_connections_go_in_order_and_a_full_backlog_refuses_the_newest() {
    let pairs = connections(7).await;
    let expected = [
        (Admitted, 0),
        (Admitted, 0),
        (Admitted, 1),
        (Admitted, 2),
        (Admitted, 3),
        (Admitted, 4),
        (Refused, 0),
    ];
    assert_eq!(decide_on_seven(&pairs).await, expected);
}

#[actix_rt::test]
async fn while_clients_give_up_the_newest_goes_first_and_a_full_backlog_refuses_the_oldest() {
    let pairs = connections(7).await;
    keep_giving_up();
    let expected = [
        (Admitted, 0),
        (Admitted, 0),
        (Refused, 0),
        (Admitted, 4),
        (Admitted, 3),
        (Admitted, 2),
        (Admitted, 1),
    ];
    assert_eq!(decide_on_seven(&pairs).await, expected);
}

#[actix_rt::test]
async fn the_order_returns_although_the_stream_of_connects_goes_on() {
    tokio::time::pause();
    let window = HandshakePacer::current().window();
    window.note_abandoned();
    for _ in 0..4 {
        sleep(Duration::from_millis(500)).await;
        drop(window.begin(false));
    }
    assert!(window.has_impatient_clients());
    assert_eq!(order(), Order::OldestFirst);
}

#[actix_rt::test]
async fn a_connection_that_newer_ones_keep_passing_is_refused() {
    let pairs = connections(6).await;
    keep_giving_up();
    let backlog = Backlog::with_rate(ConnectOverload {
        rate: 0.9,
        burst: 1.0,
    });
    let first = pairs[..2]
        .iter()
        .map(|pair| enter(&backlog, pair))
        .collect();
    let newer = async {
        for pair in pairs[2..].chunks(1) {
            let decided = decide(vec![enter(&backlog, &pair[0])], pair).await;
            assert_eq!(decided, [(Admitted, 1)]);
        }
    };
    let (decided, ()) = tokio::join!(decide(first, &pairs), newer);
    assert_eq!(decided, [(Admitted, 0), (Refused, 5)]);
}

#[cfg(target_os = "linux")]
#[actix_rt::test]
async fn a_client_that_has_left_takes_no_token_unless_it_has_published() {
    use std::io::Write;
    const CONNECT: &[u8] = b"\x10\x0D\0\x04MQTT\x04\x02\0\0\0\x01c";
    let leave = |(client, server): &Pair, more: &[u8]| {
        let mut client: &std::net::TcpStream = client;
        client.write_all(&[CONNECT, more].concat()).unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();
        while !crate::listener::departure::is_closed(server) {
            std::thread::yield_now();
        }
    };
    let pairs = connections(5).await;
    let backlog = Backlog::with_rate(ConnectOverload {
        rate: 0.9,
        burst: 1.0,
    });
    leave(&pairs[0], b"");
    let entries = pairs.iter().map(|pair| enter(&backlog, pair)).collect();
    leave(&pairs[3], b"\x30\x03\0\x01t");
    leave(&pairs[4], b"");
    let decided = decide(entries, &pairs).await;
    assert_eq!(
        decided[..4],
        [(Left, 0), (Admitted, 0), (Admitted, 1), (Admitted, 2)]
    );
    assert_eq!(decided[4].0, Left);
}

#[actix_rt::test]
async fn setting_only_the_rate_of_the_default_keeps_the_default_burst() {
    let pairs = connections(1).await;
    let backlog = Backlog::with_rate(ConnectOverload {
        rate: 100.0,
        ..ConnectOverload::SPARE_CPU
    });
    let entries = (0..2_000).map(|_| enter(&backlog, &pairs[0]));
    let admitted = entries.filter(|entry| matches!(entry, Entry::Decided(Admitted)));
    assert_eq!(admitted.count(), 1_000);
}

#[actix_rt::test]
async fn without_a_rate_an_idle_arbiter_admits_every_connection_at_once() {
    let pairs = connections(1).await;
    for is_plain in [true, false] {
        let backlog = Backlog::paced(is_plain);
        let mut entries = (0..2 * WAITING_MAX).map(|_| enter(&backlog, &pairs[0]));
        assert!(entries.all(|entry| matches!(entry, Entry::Decided(Admitted))));
    }
}
