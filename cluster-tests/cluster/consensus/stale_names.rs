//! Nodes whose advertised host names lead nowhere, as with a stale DNS cache.
//!
//! All nodes listen on 127.0.0.1 and advertise `127.2`. That is no IP address literal, so the
//! broker treats it as a host name. The resolver turns it into 127.0.0.2 without DNS. The test
//! listens there and never answers.

use std::fs;

use tokio::net::{TcpListener, TcpStream};
use troupemq_mqtt::QoS;

use super::{set_env, wait_voters};
use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};
use crate::mqtt::transports::pki::Pki;

fn port(node: &Node) -> u16 {
    node.config.cluster.as_ref().expect("a cluster").port
}

/// Three nodes with stale names. `seeds` picks each node's seeds from all ports.
fn trio(pki: Option<&Pki>, seeds: impl Fn(u16, &[u16]) -> Vec<u16>) -> Trio {
    Trio::new(Weight::Cluster, |config| {
        let cluster = config.cluster.as_mut().expect("a cluster");
        cluster.all_ports = seeds(cluster.port, &cluster.all_ports);
        cluster.more = "<expected-nodes>3</expected-nodes>".to_owned();
        cluster.transport = "<external-address>127.2</external-address>".to_owned();
        if let Some(pki) = pki {
            let (certificate, key) = pki.node(std::slice::from_ref(&cluster.node_name));
            let files = pki.path().join(&cluster.node_name).display().to_string();
            fs::write(format!("{files}.crt"), certificate).unwrap();
            fs::write(format!("{files}.key"), key).unwrap();
            cluster.transport.push_str(&format!(
                "<tls><keystore><path>{files}.crt</path><private-key-path>{files}.key</private-key-path></keystore>\
                 <truststore><path>{}/ca.pem</path></truststore></tls>",
                pki.path().display()
            ));
        }
    })
}

async fn assert_connected(trio: &mut Trio) {
    let stale = trio
        .nodes
        .iter()
        .map(|node| std::net::TcpListener::bind(("127.0.0.2", port(node))).unwrap());
    let _stale: Vec<_> = stale.collect();
    trio.start_all();
    wait_voters(&trio.nodes[0], 3);
    for (node, peer) in trio
        .nodes
        .iter()
        .flat_map(|node| trio.nodes.iter().map(move |peer| (node, peer)))
    {
        let is_direct = |line: &str| {
            line.contains(&peer.name)
                && (line.contains("relayed=false")
                    || line.contains("from a relay to a direct connection"))
        };
        wait::until(
            &format!("{} reaches {} directly", node.name, peer.name),
            SOON,
            || (node.name == peer.name || node.stderr().lines().any(is_direct)).then_some(()),
        );
    }
    let mut subscriber = Client::connect(trio.mqtt(1), &Options::v5("subscriber")).await;
    subscriber.subscribe("t", QoS::AtLeastOnce).await;
    Client::connect(trio.mqtt(2), &Options::v5("publisher"))
        .await
        .publish("t", b"across", QoS::AtLeastOnce)
        .await;
    assert_eq!(subscriber.text().await, "across");
}

/// node3 is the only seed. It dials the others at their source addresses, and tells each of them
/// the other's address.
#[tokio::test]
async fn nodes_are_dialed_at_the_address_they_connect_from() {
    assert_connected(&mut trio(None, |_, all| vec![all[2]])).await;
}

#[tokio::test]
async fn nodes_with_tls_are_dialed_at_the_address_they_connect_from() {
    let pki = Pki::new();
    assert_connected(&mut trio(Some(&pki), |_, all| vec![all[2]])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_find_each_other_through_the_seed_service_alone() {
    let mut trio = trio(None, |own, _| vec![own]);
    let ports: Vec<u16> = trio.nodes.iter().map(port).collect();
    let service = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = service.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        // Each of three clients must reach another node, whatever the order in which they connect.
        for index in [0, 1, 1, 2, 0, 2, 1].into_iter().cycle() {
            let (mut client, _) = service.accept().await.unwrap();
            let port = ports[index];
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(
                    &mut client,
                    &mut TcpStream::connect(("127.0.0.1", port)).await?,
                )
                .await
            });
        }
    });
    trio.nodes
        .iter_mut()
        .for_each(|node| set_env(node, "TROUPEMQ_SEED_SERVICE", &address));
    assert_connected(&mut trio).await;
}
