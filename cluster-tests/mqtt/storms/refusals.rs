//! Each refused connect is counted once, under its cause, and has a line in `event.log`.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use tokio::task::JoinSet;

use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, ports, wait};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::{KINDS, address, config};

/// Checks the causes of the refusals so far.
#[track_caller]
fn assert_counted(node: &Node, expected: &[&str]) {
    let counted = || {
        let mut causes = Vec::new();
        for (series, count) in node.metrics() {
            if let Some(cause) = series.strip_prefix("troupemq_connect_refusals_total{cause=\"") {
                causes.extend(vec![cause.replace("\"}", ""); count as usize]);
            }
        }
        causes.sort();
        (causes.len() >= expected.len()).then_some(causes)
    };
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    let what = format!("{expected:?} are counted");
    assert_eq!(wait::until(&what, SOON, counted), expected);
}

async fn expect_refusal(address: SocketAddr, options: &Options) {
    let outcome = Client::try_connect(address, options).await;
    assert!(outcome.is_err(), "{} was accepted", options.client_id());
}

#[tokio::test]
async fn each_refusal_is_counted_and_logged_once() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let rbac = Rbac::new(&[User::password("u", "pw", "r")], &[("r", &["a/#"])], "");
    let mut config = Config {
        mqtt_port: ports::reserve(),
        listeners: format!(
            "<tcp-listener><port>0</port><bind-address>127.0.0.1</bind-address><connect-overload-protection>\
             <connect-rate>0.001</connect-rate></connect-overload-protection></tcp-listener>\
             <tls-tcp-listener><port>0</port><bind-address>127.0.0.1</bind-address>\
             <tls><keystore><path>{}/server.pem</path></keystore></tls></tls-tcp-listener>",
            pki.path().display()
        ),
        mqtt: "<retained-messages><enabled>false</enabled></retained-messages>".into(),
        more: format!(
            "<security>{}</security><restrictions><max-connections>20</max-connections>\
             <per-client><max-topic-levels>3</max-topic-levels></per-client></restrictions>",
            rbac.element()
        ),
        ..Config::default()
    };
    api::enable(&mut config);
    let node = Node::ready(config);
    let ban = serde_json::json!({"clientId": "banned"});
    assert_eq!(Api::of(&node).post("mqtt/bans", &ban).await.0, 201);
    let login = |client_id: &str| Options::v5(client_id).username("u").password("pw");
    let will = |topic| login("will").will(topic, "gone", 0);
    let (plain, limited) = (node.mqtt(), address(&node, KINDS[0]));
    let mut connected = vec![Client::connect(limited, &login("first")).await];
    let cases = [
        ("will-denied", plain, will("b")),
        ("will-topic", plain, will("$a")),
        ("will-topic", plain, will("a/b/c/d")),
        ("will-retain", plain, will("a/b").retained_will()),
        ("empty-client-id", plain, Options::v3("").persistent()),
        ("protocol", plain, login("control\u{1}")),
        ("banned", plain, login("banned")),
        ("wrong-password", plain, login("c").password("wrong")),
        ("unknown-user", plain, login("c").username("nobody")),
        ("credentials", plain, Options::v5("anonymous")),
        (
            "authentication-method",
            plain,
            Options::v5("c").authentication("none", ""),
        ),
        ("connect-rate", limited, login("c")),
    ];
    let mut expected = Vec::new();
    for (cause, address, options) in cases {
        expect_refusal(address, &options).await;
        expected.push(cause);
        assert_counted(&node, &expected);
    }
    let without_tls = Client::raw(address(&node, KINDS[1]), login("c").version()).await;
    let mut without_tls = without_tls.expect("a socket");
    without_tls.send(&login("c").packet()).await.expect("sent");
    expected.push("tls-handshake");
    assert_counted(&node, &expected);
    while let Ok(client) = Client::try_connect(plain, &login(&connected.len().to_string())).await {
        connected.push(client);
    }
    expected.push("max-connections");
    assert_counted(&node, &expected);
    let log = wait::until("the last refusal is logged", SOON, || {
        let log = std::fs::read_to_string(node.data().join("log/event.log")).ok()?;
        log.contains("was refused, cause: max-connections, reason: the node has reached")
            .then_some(log)
    });
    let lines = log.matches("was refused").count() + log.matches("failed to authenticate").count();
    assert_eq!(lines, expected.len(), "{log}");
}

#[test]
fn a_handshake_that_times_out_is_a_refusal() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let node = Node::ready(config(&pki, "NONE", Duration::from_secs(1)));
    let header = "PROXY TCP4 192.0.2.1 10.0.0.1 49152 1883\r\n";
    let stalled = [
        (KINDS[0], "PROXY TCP4".to_owned()),
        (KINDS[1], format!("{header}\x16\x03\x01")),
        (KINDS[2], format!("{header}GET /mqtt")),
    ];
    let _open = stalled.map(|(kind, start)| {
        let mut socket = TcpStream::connect(address(&node, kind)).unwrap();
        socket.write_all(start.as_bytes()).unwrap();
        socket
    });
    assert_counted(&node, &["handshake-timeout"; 3]);
    wait::until("the log has a warning", SOON, || {
        (node.stderr() + &node.stdout())
            .contains("failed: timed out")
            .then_some(())
    });
}

#[tokio::test]
async fn a_burst_fills_max_connections_exactly() {
    const MAX: usize = 50;
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: format!("<restrictions><max-connections>{MAX}</max-connections></restrictions>"),
        ..Config::default()
    });
    let devices = Vec::from_iter((0..3 * MAX).map(|number| Options::v5(&number.to_string())));
    let mut burst = JoinSet::new();
    for device in devices.clone() {
        let address = node.mqtt();
        burst.spawn(async move { Client::try_connect(address, &device).await.ok() });
    }
    let connected = Vec::from_iter(burst.join_all().await.into_iter().flatten());
    assert_eq!(connected.len(), MAX);
    assert_counted(&node, &["max-connections"; 2 * MAX]);
    drop(connected);
    let mut again = Vec::new();
    for device in &devices[..MAX] {
        let connect = async || Client::try_connect(node.mqtt(), device).await.ok();
        again.push(wait::until_async("an earlier connection has ended", SOON, connect).await);
    }
    expect_refusal(node.mqtt(), &devices[MAX]).await;
}
