//! Power failures in a cluster.

use rustix::process::Signal;
use tokio::task::JoinHandle;
use troupemq_mqtt::{QoS, ReasonCode};

use super::power::Disk;
use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

/// Messages acknowledged before the power fails.
const ACKNOWLEDGED_MIN: usize = 200;

fn disks(trio: &Trio) -> Option<Vec<Disk>> {
    trio.nodes.iter().map(Disk::new).collect()
}

fn holder() -> Options {
    Options::v5("holder").persistent()
}

async fn hold(trio: &Trio) {
    let mut client = Client::connect(trio.mqtt(0), &holder()).await;
    client.subscribe("held/#", QoS::ExactlyOnce).await;
    client.disconnect().await;
}

/// Publishes numbers until the connection ends; returns how many were acknowledged.
fn publishing(
    trio: &Trio,
    node: usize,
    qos: QoS,
) -> (JoinHandle<usize>, tokio::sync::watch::Receiver<usize>) {
    let address = trio.mqtt(node);
    let (tell, told) = tokio::sync::watch::channel(0);
    let task = tokio::spawn(async move {
        let mut client =
            Client::connect(address, &Options::v5(&format!("publisher-{}", qos as u8))).await;
        let mut acknowledged = 0;
        let topic = format!("held/{}", qos as u8);
        loop {
            let mut message = publish(&topic, acknowledged.to_string().as_bytes(), qos);
            message.retain = true;
            let Ok(code) = client.try_publish(message).await else {
                break;
            };
            if code.is_error() {
                break;
            }
            acknowledged += 1;
            _ = tell.send(acknowledged);
        }
        acknowledged
    });
    (task, told)
}

async fn enough(told: &mut [tokio::sync::watch::Receiver<usize>]) {
    for told in told {
        tokio::time::timeout(4 * SOON, told.wait_for(|count| *count >= ACKNOWLEDGED_MIN))
            .await
            .expect("in time")
            .unwrap();
    }
}

/// Tries again after Server unavailable (0x88), because a node that is ready can pause to catch up.
async fn connect(address: std::net::SocketAddr, options: &Options) -> Client {
    let attempt = async || match Client::try_connect(address, options).await {
        Err(ConnectError::Refused(it)) if it.reason_code == ReasonCode::ServerUnavailable => None,
        result => Some(result.unwrap()),
    };
    wait::until_async("the node accepts a client", SOON, attempt).await
}

/// Asserts that all acknowledged messages arrive in order. Each topic may have one more,
/// unacknowledged message.
async fn holds(address: std::net::SocketAddr, acknowledged: [(QoS, usize); 2]) {
    let mut client = connect(address, &holder()).await;
    assert!(client.session_present());
    let mut counts = [0, 0];
    while let Ok(message) = client.try_message(std::time::Duration::from_secs(3)).await {
        let at = usize::from(message.topic.as_bytes().ends_with(b"2"));
        let (_, count) = acknowledged[at];
        // If the unacknowledged message was queued but not retained, a correction follows it.
        if message.retain && counts[at] == count + 1 {
            println!("{}: a correction", message.topic);
            assert_eq!(&*message.payload, (count - 1).to_string().as_bytes());
            continue;
        }
        assert_eq!(
            &*message.payload,
            counts[at].to_string().as_bytes(),
            "{}",
            message.topic
        );
        counts[at] += 1;
    }
    client.disconnect().await;
    for ((qos, acknowledged), count) in acknowledged.into_iter().zip(counts) {
        println!("{qos:?}: {acknowledged} acknowledged, {count} there");
        assert!(
            count == acknowledged || count == acknowledged + 1,
            "{qos:?}: {acknowledged} acknowledged, {count} there"
        );
    }
}

/// Asserts that the nodes have the same retained messages, none older than the last acknowledged
/// one.
async fn agree(addresses: &[std::net::SocketAddr], acknowledged: [(QoS, usize); 2]) {
    for (qos, acknowledged) in acknowledged {
        let topic = format!("held/{}", qos as u8);
        let mut found = Vec::new();
        for address in addresses {
            let mut client = connect(*address, &Options::v5("looks")).await;
            client.subscribe(&topic, QoS::AtLeastOnce).await;
            found.push(client.text().await.parse::<usize>().unwrap());
            client.disconnect().await;
        }
        assert!(
            found.iter().all(|number| *number == found[0]) && found[0] + 1 >= acknowledged,
            "{found:?}, {acknowledged}"
        );
    }
}

/// The power fails on all nodes at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_data_survives_a_power_failure_of_all_nodes() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    let Some(mut disks) = disks(&trio) else {
        return;
    };
    trio.start_all();
    hold(&trio).await;
    let (once, once_told) = publishing(&trio, 0, QoS::AtLeastOnce);
    let (exactly, exactly_told) = publishing(&trio, 1, QoS::ExactlyOnce);
    enough(&mut [once_told, exactly_told]).await;
    if !disks.iter().all(Disk::power_fails) {
        return;
    }
    trio.nodes.iter_mut().for_each(Node::kill);
    let acknowledged = [
        (QoS::AtLeastOnce, once.await.unwrap()),
        (QoS::ExactlyOnce, exactly.await.unwrap()),
    ];
    disks.iter_mut().for_each(Disk::power_is_back);
    trio.start_all();
    agree(&trio.all_mqtt(), acknowledged).await;
    holds(trio.mqtt(2), acknowledged).await;
    trio.nodes.iter_mut().for_each(Node::kill);
}

/// Two nodes acknowledge while the third is paused. One of the two loses power and the other stays
/// down, so the messages must come from the disk that lost power.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_acknowledged_by_two_nodes_survive_a_power_failure_of_one() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    let Some(mut disks) = disks(&trio) else {
        return;
    };
    trio.start_all();
    hold(&trio).await;
    trio.nodes[2].signal(Signal::STOP);
    let (once, once_told) = publishing(&trio, 0, QoS::AtLeastOnce);
    let (exactly, exactly_told) = publishing(&trio, 0, QoS::ExactlyOnce);
    enough(&mut [once_told, exactly_told]).await;
    let power_failed = disks[1].power_fails();
    trio.nodes[1].kill();
    trio.nodes[0].kill();
    if !power_failed {
        return;
    }
    let acknowledged = [
        (QoS::AtLeastOnce, once.await.unwrap()),
        (QoS::ExactlyOnce, exactly.await.unwrap()),
    ];
    disks[1].power_is_back();
    trio.nodes[1].launch();
    trio.nodes[2].signal(Signal::CONT);
    trio.nodes[1].wait_ready();
    // The third node must keep up for a while before it serves again, and reports that it is ready
    // during the first seconds of such a pause.
    let options = Options::v5("waits");
    let connects = async || Client::try_connect(trio.mqtt(2), &options).await.ok();
    let client = wait::until_async("the third node serves", SOON, connects).await;
    client.disconnect().await;
    agree(&trio.all_mqtt()[1..], acknowledged).await;
    holds(trio.mqtt(1), acknowledged).await;
    trio.nodes[1..].iter_mut().for_each(Node::kill);
}
