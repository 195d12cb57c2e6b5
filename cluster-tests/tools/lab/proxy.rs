//! The toxics of `lab proxy`, with the test as both the client and the broker.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use serde_json::json;

use super::process::Proxy;
use super::{assert_error, fields, lab};
use crate::harness::{SOON, ports};

/// MQTT 5, Keep Alive 10, a client id with an escape sequence, and a password.
const CONNECT: &[u8] = b"\x10\x1d\0\x04MQTT\x05\xC2\0\x0a\0\0\x05c\x1b[2J\0\x01u\0\x06s3cret";
const CONNACK: &[u8] = b"\x20\x03\0\0\0";
const PINGREQ: &[u8] = b"\xC0\0";
const PINGRESP: &[u8] = b"\xD0\0";
const PUBLISH: &[u8] = b"\x30\x05\0\x01t\0x";

/// Returns the proxy, the client's socket and the broker's socket.
fn open(arguments: &str) -> (Proxy, TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = Proxy::recording(&format!(
        "--listen 127.0.0.1:0 --upstream {} {arguments}",
        listener.local_addr().unwrap()
    ));
    let client = TcpStream::connect(proxy.address()).unwrap();
    let (broker, _) = listener.accept().unwrap();
    [&client, &broker]
        .into_iter()
        .for_each(|socket| socket.set_read_timeout(Some(SOON)).unwrap());
    (proxy, client, broker)
}

fn connected(arguments: &str) -> (Proxy, TcpStream, TcpStream) {
    let (proxy, client, broker) = open(arguments);
    pass(&client, CONNECT, &broker, CONNECT);
    pass(&broker, CONNACK, &client, CONNACK);
    (proxy, client, broker)
}

#[track_caller]
fn pass(mut from: &TcpStream, sent: &[u8], mut to: &TcpStream, expected: &[u8]) {
    from.write_all(sent).unwrap();
    let mut received = vec![0; expected.len()];
    to.read_exact(&mut received).unwrap();
    assert_eq!(received, expected);
}

fn rest(mut socket: &TcpStream) -> Result<Vec<u8>, ErrorKind> {
    let mut bytes = Vec::new();
    socket
        .read_to_end(&mut bytes)
        .map(|_| bytes)
        .map_err(|error| error.kind())
}

#[test]
fn without_toxics_malformed_bytes_and_a_half_close_pass_unchanged() {
    let (_proxy, client, broker) = open("");
    let noise: Vec<u8> = (0..=255).cycle().take(20_000).collect();
    for bytes in [
        &CONNECT[..9],
        &CONNECT[9..],
        b"\xC1\x01x",
        b"\x30\xFF\xFF\xFF\xFF\xFF",
        &noise,
    ] {
        pass(&client, bytes, &broker, bytes);
    }
    client.shutdown(Shutdown::Write).unwrap();
    assert_eq!(rest(&broker), Ok(vec![]));
    pass(&broker, &noise, &client, &noise);
}

#[test]
fn toxics_change_on_an_open_connection() {
    let (mut proxy, client, broker) = connected("--toxic up:drop_pingreq");
    pass(&client, &[PINGREQ, PUBLISH].concat(), &broker, PUBLISH);
    assert_eq!(
        proxy.toxic("add down:duplicate,type=pingresp").stdout,
        "added toxic 2\n"
    );
    assert_eq!(
        proxy.toxic("list").stdout,
        "1 up:drop_pingreq\n2 down:duplicate,type=pingresp\n"
    );
    assert_eq!(proxy.toxic("remove 1").stdout, "removed 1 toxic\n");
    pass(&client, PINGREQ, &broker, PINGREQ);
    pass(&broker, PINGRESP, &client, &PINGRESP.repeat(2));
    proxy.type_line("add down:drop_pingresp");
    proxy.printed("stderr", "added toxic 3");
    pass(&broker, &[PINGRESP, PUBLISH].concat(), &client, PUBLISH);
    assert_error(
        &proxy.toxic("add down:drop_pingreq"),
        "the broker never sends PINGREQ",
    );
    assert_error(&proxy.toxic("remove 1"), "there is no toxic");
    assert_eq!(proxy.toxic("clear").stdout, "removed 2 toxics\n");
    pass(&broker, PINGRESP, &client, PINGRESP);
    drop((client, broker));
    let lost = json!([{"direction": "up", "type": "PINGREQ", "count": 1}, {"direction": "down", "type": "PINGRESP", "count": 1}]);
    assert_eq!(proxy.finish()["lost"], lost);
}

#[test]
fn an_injected_disconnect_is_never_shown_as_the_brokers() {
    let (mut proxy, client, _broker) = connected("");
    proxy.toxic("add disconnect=0x8D");
    assert_eq!(rest(&client), Ok(b"\xE0\x01\x8D".to_vec()));
    let report = proxy.finish();
    assert_eq!(
        fields(&report, "closed_by disconnect_reason_code verdict"),
        json!(["unknown", null, "closed_by_proxy"])
    );
    let trace = proxy.output("stdout");
    let lines: Vec<&str> = trace
        .lines()
        .filter(|line| line.contains("DISCONNECT"))
        .collect();
    assert!(
        matches!(lines[..], [line] if line.contains("client <- proxy   INJECTED")),
        "{trace}"
    );
    for text in [
        trace,
        proxy.output("lab.jsonl"),
        lab(proxy.folder(), "analyze lab.jsonl").stdout,
    ] {
        assert!(
            text.contains("[2J") && !text.contains('\x1b') && !text.contains("s3cret"),
            "{text}"
        );
    }
}

#[test]
fn a_reset_reaches_both_sides() {
    let (mut proxy, mut client, broker) = connected("--toxic up:reset,type=pingreq");
    client.write_all(PINGREQ).unwrap();
    assert_eq!(
        [rest(&client), rest(&broker)],
        [
            Err(ErrorKind::ConnectionReset),
            Err(ErrorKind::ConnectionReset)
        ]
    );
    assert_eq!(proxy.finish()["verdict"], "closed_by_proxy");
}

#[test]
fn a_black_hole_hides_the_brokers_close_until_it_is_removed() {
    let (mut proxy, mut client, mut broker) = connected("");
    proxy.toxic("add down:blackhole");
    broker.write_all(b"\xE0\x01\x8B").unwrap();
    broker.shutdown(Shutdown::Write).unwrap();
    proxy.printed("stdout", "proxy  <- broker  TCP FIN");
    pass(&client, PUBLISH, &broker, PUBLISH);
    client.set_nonblocking(true).unwrap();
    assert_eq!(
        client.read(&mut [0]).map_err(|error| error.kind()),
        Err(ErrorKind::WouldBlock)
    );
    client.set_nonblocking(false).unwrap();
    proxy.toxic("clear");
    assert_eq!(rest(&client), Ok(vec![]));
    drop(client);
    assert_eq!(
        fields(&proxy.finish(), "closed_by disconnect_reason_code"),
        json!(["broker", 0x8B])
    );
}

#[test]
fn delay_and_bandwidth_slow_packets_down_and_keep_their_order() {
    let (_proxy, client, broker) =
        connected("--toxic up:delay=300ms,jitter=100ms,type=pingreq --toxic down:bandwidth=1k");
    for (from, bytes, to, least_ms) in [
        (&client, [PINGREQ, PUBLISH].concat(), &broker, 200),
        (&broker, PUBLISH.repeat(50), &client, 340),
    ] {
        let start = Instant::now();
        pass(from, &bytes, to, &bytes);
        assert!(
            start.elapsed() >= Duration::from_millis(least_ms),
            "{:?}",
            start.elapsed()
        );
    }
}

#[test]
fn a_proxy_that_cannot_work_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let port = ports::reserve();
    for (arguments, expected) in [
        (
            format!("--listen 127.0.0.1:{port} --upstream localhost:{port}"),
            "is the proxy itself",
        ),
        (
            format!("--listen tls://127.0.0.1:0 --upstream 127.0.0.1:{port}"),
            "needs --listen-cert",
        ),
        (
            format!("--listen 127.0.0.1:0 --upstream 127.0.0.1:{port} --record none/a"),
            "cannot write none/a",
        ),
        (
            format!("--listen 127.0.0.1:0 --upstream 127.0.0.1:{port} --toxic drop_ping"),
            "not an MQTT packet type",
        ),
    ] {
        assert_error(&lab(folder.path(), &format!("proxy {arguments}")), expected);
    }
    let mut proxy = Proxy::recording(&format!("--listen 127.0.0.1:0 --upstream 127.0.0.1:{port}"));
    assert_error(
        &lab(
            folder.path(),
            &format!("toxic --control {} list", proxy.address()),
        ),
        "cannot control a proxy",
    );
    let report = proxy.finish();
    assert!(
        report["summary"]
            .as_str()
            .unwrap()
            .contains(&format!("cannot connect to 127.0.0.1:{port}")),
        "{report}"
    );
}
