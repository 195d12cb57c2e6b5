//! Tests of TLS between nodes.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tokio::net::TcpStream;
use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::kit::wait_refusal;
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::{Trio, alive};
use crate::harness::wire::WiredTrio;
use crate::harness::{SOON, wait};
use crate::mqtt::transports::pki::Pki;

/// The broker checks for changed files every 10 s.
const TAKEN_UP: Duration = Duration::from_secs(40);
const OPTIONAL: &str = "<optional>true</optional>";

/// The TLS elements inside `<tcp>` for a node's files.
fn block(files: &Path, node: &str, more: &str) -> String {
    let files = files.display();
    format!(
        "<tls><keystore><path>{files}/{node}.crt</path><private-key-path>{files}/{node}.key</private-key-path></keystore>\
         <truststore><path>{files}/ca.pem</path></truststore>{more}</tls>"
    )
}

/// Replaces a node's certificate and key, each atomically, as a renewal does.
fn put(files: &Path, node: &str, (certificate, key): (String, String)) {
    for (end, content) in [("crt", certificate), ("key", key)] {
        let new = files.join("new");
        fs::write(&new, content).expect("a file");
        fs::rename(new, files.join(format!("{node}.{end}"))).expect("a file");
    }
}

/// Three certificates, each for one node.
fn issue(pki: &Pki, files: &Path) {
    for node in ["node1", "node2", "node3"] {
        put(files, node, pki.node(&[node.to_owned()]));
    }
}

fn with_tls(config: &mut Config, files: &Path, more: &str) {
    let cluster = config.cluster.as_mut().expect("a cluster");
    cluster.transport = block(files, &cluster.node_name, more);
}

fn trio(pki: &Pki) -> Trio {
    issue(pki, pki.path());
    Trio::new(Weight::Cluster, |config| with_tls(config, pki.path(), ""))
}

fn wait_log(node: &Node, words: &[&str]) {
    let is_there = || {
        node.stderr()
            .lines()
            .any(|line| words.iter().all(|word| line.contains(word)))
    };
    wait::until(&format!("{} logs {words:?}", node.name), TAKEN_UP, || {
        is_there().then_some(())
    });
}

/// Whether each established link was encrypted, in log order.
fn links(node: &Node) -> Vec<bool> {
    let log = node.stderr();
    log.lines()
        .filter(|line| line.contains("peer link is up"))
        .map(|line| line.contains("encrypted=true"))
        .collect()
}

/// Waits until each node has both links to both peers, with TLS.
pub(crate) fn wait_links_encrypted(trio: &Trio) {
    for node in &trio.nodes {
        wait::until("four links are encrypted", SOON, || {
            let is_encrypted = |(key, value): &(String, f64)| {
                key.starts_with("troupemq_peer_link_encrypted{") && *value == 1.0
            };
            (node.metrics().into_iter().filter(is_encrypted).count() == 4).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_capture_between_nodes_without_settings_has_no_payload() {
    let wired = WiredTrio::ready(Weight::Cluster, |_| {}).await;
    let trio = &wired.trio;
    let payload = "confidential".repeat(1000);
    wired.capture();
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for (topic, options) in [
        ("direct", Options::v5("confidential-1")),
        ("stored", Options::v5("confidential-2").persistent()),
    ] {
        let mut subscriber = Client::connect(trio.mqtt(1), &options).await;
        subscriber.subscribe(topic, QoS::AtLeastOnce).await;
        publisher
            .publish(topic, payload.as_bytes(), QoS::AtLeastOnce)
            .await;
        assert_eq!(subscriber.text().await, payload);
    }
    let capture = wired.capture();
    assert!(capture.len() > 2 * payload.len(), "{}", capture.len());
    assert!(!String::from_utf8_lossy(&capture).contains("confidential"));
    wait_links_encrypted(trio);
}

/// The certificate presented on a node's cluster port, or `None` if this authority did not sign it.
async fn shown(pki: &Pki, node: &Node) -> Option<Vec<u8>> {
    let port = node.config.cluster.as_ref()?.port;
    let stream = TcpStream::connect(SocketAddr::from((node.config.address(), port)))
        .await
        .ok()?;
    let name = node.name.clone().try_into().ok()?;
    let stream = pki
        .client(Some(("observer", &[])))
        .connect(name, stream)
        .await
        .ok()?;
    Some(stream.get_ref().1.peer_certificates()?.first()?.to_vec())
}

#[tokio::test]
async fn nodes_with_tls_serve_fail_over_and_come_back() {
    let pki = Pki::new();
    let mut trio = trio(&pki);
    trio.start_all();
    for node in &trio.nodes {
        let links = links(node);
        assert!(
            links.len() >= 4 && links.iter().all(|encrypted| *encrypted),
            "{}: {links:?}",
            node.name
        );
    }
    let options = Options::v5("kept").persistent();
    let mut client = Client::connect(trio.mqtt(2), &options).await;
    client.subscribe("to/kept", QoS::ExactlyOnce).await;
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    publisher.reaches(&mut client, "to/kept").await;
    client.ping().await;
    // Large enough to be split into parts and to exceed every buffer on the way.
    let large = vec![b'x'; 3 * 1024 * 1024];
    publisher.publish("to/kept", &large, QoS::AtLeastOnce).await;
    assert_eq!(client.message().await.payload.len(), large.len());
    // The SUBACK of a new subscription proves that the earlier PUBACK is stored, which a PINGRESP
    // would not. So the message is not redelivered after the kill.
    client.subscribe("unused", QoS::ExactlyOnce).await;
    drop(client);

    trio.nodes[2].kill();
    publisher
        .publish("to/kept", b"while a node is down", QoS::ExactlyOnce)
        .await;
    let mut client = wait::until_async("the client comes elsewhere", SOON, async || {
        Client::try_connect(trio.mqtt(1), &options).await.ok()
    })
    .await;
    assert!(client.session_present());
    assert_eq!(client.text().await, "while a node is down");
    client.ping().await;
    client.disconnect().await;

    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    let mut client = Client::connect(trio.mqtt(2), &options).await;
    publisher
        .publish("to/kept", b"home again", QoS::ExactlyOnce)
        .await;
    assert_eq!(client.text().await, "home again");
    assert!(links(&trio.nodes[2]).iter().all(|encrypted| *encrypted));
}

#[tokio::test]
async fn renewed_certificates_are_taken_up_without_a_restart() {
    let pki = Pki::new();
    let mut trio = trio(&pki);
    trio.start_all();
    let mut client = Client::connect(trio.mqtt(0), &Options::v5("through")).await;
    client.subscribe("through", QoS::AtLeastOnce).await;
    let before = shown(&pki, &trio.nodes[1]).await;
    let links_before = links(&trio.nodes[0]);
    // Another authority signs from now on; both are trusted for a while.
    let next = Pki::new();
    let read = |pki: &Pki| fs::read_to_string(pki.path().join("ca.pem")).expect("a file");
    fs::write(pki.path().join("ca.pem"), read(&pki) + &read(&next)).expect("a file");
    issue(&next, pki.path());
    let renewed = wait::until_async(
        "all nodes show their new certificates",
        TAKEN_UP,
        async || {
            shown(&next, &trio.nodes[0]).await?;
            shown(&next, &trio.nodes[2]).await?;
            shown(&next, &trio.nodes[1]).await
        },
    )
    .await;
    assert!(before.is_some_and(|before| before != renewed));
    // Existing links stayed up, and new ones use the new certificates.
    assert_eq!(links(&trio.nodes[0]), links_before, "no link was lost");
    client.publish("through", b"still", QoS::AtLeastOnce).await;
    assert_eq!(client.text().await, "still");
    trio.nodes[2].kill();
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    // An incomplete change is logged and has no effect.
    fs::write(pki.path().join("node1.key"), "no key").expect("a file");
    wait_log(
        &trio.nodes[0],
        &[
            "ERROR",
            "cannot use the cluster's changed TLS files",
            "node1.key",
        ],
    );
    assert!(alive(&trio.nodes[0]) == 3 && trio.nodes[0].is_up());
}

#[test]
fn a_certificate_from_an_untrusted_ca_is_refused_and_all_nodes_warn() {
    let pki = Pki::new();
    let mut trio = trio(&pki);
    trio.start_all();
    let expiry = |node: &Node| {
        let mut samples = node.metrics().into_iter();
        let is_wanted =
            |key: &str| key.contains("tls_expiry_timestamp") && key.contains("node1.crt");
        samples.find(|(key, _)| is_wanted(key)).expect("a sample")
    };
    let before = expiry(&trio.nodes[0]);
    let own = ["node1".to_owned()];
    put(pki.path(), "node1", Pki::new().node_until(&own, 3000));
    wait_log(
        &trio.nodes[0],
        &["keeping the previous", "node1.crt", "is not signed by a CA"],
    );

    // New links use the previous certificate.
    trio.nodes[2].kill();
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    let wait_for_warning = |is_expected: bool| {
        for node in &trio.nodes {
            wait::until("the warning is current", TAKEN_UP, || {
                let warnings = node.status()?["warnings"].to_string();
                let warns =
                    warnings.contains("node1 refused to reload the TLS files for its peers");
                (warns == is_expected).then_some(())
            });
        }
        assert_eq!(
            trio.nodes[0].metric("troupemq_refused_reloads") > 0.0,
            is_expected
        );
    };
    wait_for_warning(true);
    assert_eq!(expiry(&trio.nodes[0]), before);

    put(pki.path(), "node1", pki.node_until(&own, 3000));
    wait_for_warning(false);
    wait::until("the new expiry is reported", TAKEN_UP, || {
        (expiry(&trio.nodes[0]) != before).then_some(())
    });
}

/// The third node is misconfigured in one way after another, and finally configured correctly.
#[tokio::test]
async fn a_node_with_mismatched_tls_settings_is_refused_and_both_logs_say_why() {
    let pki = Pki::new();
    let mut trio = trio(&pki);
    for node in &mut trio.nodes[..2] {
        let policy = ("TROUPEMQ_BOOTSTRAP".to_owned(), "majority".to_owned());
        node.env.push(policy);
        node.launch();
    }
    trio.nodes[0].wait_ready();
    trio.nodes[1].wait_ready();
    let right = trio.nodes[2]
        .config
        .cluster
        .as_ref()
        .expect("a cluster")
        .transport
        .clone();
    let files = pki.path();
    let own = ["node3".to_owned()];
    let wrong = |trio: &mut Trio, transport: &str, own_log: &[&[&str]], others_log: &[&[&str]]| {
        trio.nodes[2]
            .config
            .cluster
            .as_mut()
            .expect("a cluster")
            .transport = transport.to_owned();
        trio.nodes[2].launch();
        own_log
            .iter()
            .for_each(|words| wait_log(&trio.nodes[2], words));
        others_log
            .iter()
            .for_each(|words| wait_log(&trio.nodes[0], words));
        wait_refusal(&trio.nodes[2], own_log[0].last().expect("a reason"));
        assert!(!trio.nodes[2].has_ended(), "it waits");
        assert_eq!(alive(&trio.nodes[0]), 2);
        trio.nodes[2].kill();
    };
    wrong(
        &mut trio,
        "",
        &[&[
            "WARN",
            "the peer refuses the certificate of this node: it is missing; configure",
        ]],
        &[&["WARN", "the certificate of the peer is missing"]],
    );

    put(files, "node3", pki.node_until(&own, 2020));
    let expired = [
        "the peer refuses the certificate of this node: it has expired; renew it",
        "the certificate of the peer has expired",
    ];
    wrong(
        &mut trio,
        &right,
        &[
            &["WARN", expired[0]],
            &["ERROR", "expired at 2020-01-01 00:00 UTC; renew it"],
        ],
        &[&["WARN", expired[1]]],
    );
    let checked = trio.nodes[2].config_check();
    assert!(
        checked.code == Some(0)
            && checked
                .stderr
                .contains("its certificate has expired; renew it"),
        "{checked:?}"
    );

    put(files, "node3", Pki::new().node(&own));
    let untrusted = "is not signed by a CA in the trust store";
    wrong(
        &mut trio,
        &right,
        &[&[
            "WARN",
            "the peer refuses the certificate of this node",
            untrusted,
        ]],
        &[&["WARN", "the certificate of the peer", untrusted]],
    );

    put(files, "node3", pki.node(&["node4".to_owned()]));
    let other = "the certificate of node3 is for node4; allowed: node3";
    wrong(
        &mut trio,
        &right,
        &[&["WARN", "refused by the peer", other]],
        &[&["WARN", "refused: ", other]],
    );

    put(files, "node3", pki.node(&own));
    trio.nodes[2]
        .config
        .cluster
        .as_mut()
        .expect("a cluster")
        .transport = right;
    trio.nodes[2].launch();
    trio.wait_ready_one(2);
    let lines = trio.nodes[0]
        .stderr()
        .lines()
        .filter(|line| line.contains("peer connection refused"))
        .count();
    assert!(lines < 60, "{lines} lines: not each attempt is told");
}

#[tokio::test]
async fn a_cluster_adds_certificates_one_node_at_a_time() {
    let pki = Pki::new();
    issue(&pki, pki.path());
    let mut trio = Trio::ready(Weight::Cluster);
    for more in [OPTIONAL, ""] {
        for node in 0..3 {
            let mut client =
                Client::connect(trio.mqtt((node + 1) % 3), &Options::v5("through")).await;
            client.subscribe("through", QoS::AtLeastOnce).await;
            assert!(trio.nodes[node].stop().success());
            with_tls(&mut trio.nodes[node].config, pki.path(), more);
            trio.nodes[node].launch();
            // The cluster keeps serving meanwhile.
            client.publish("through", b"x", QoS::AtLeastOnce).await;
            assert_eq!(client.text().await, "x");
            trio.wait_ready_one(node);
            client.disconnect().await;
            assert!(links(&trio.nodes[node]).iter().all(|encrypted| *encrypted));
        }
    }
    wait_links_encrypted(&trio);
    for node in &trio.nodes {
        assert!(shown(&pki, node).await.is_some(), "{}", node.name);
    }
}
