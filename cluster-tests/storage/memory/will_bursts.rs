//! Many Wills at once, each with many connected subscribers.

use rustix::process::Signal;
use troupemq_mqtt::QoS::AtMostOnce;

use super::waiting_publishers::{connect, limited_node};
use crate::harness::client::Options;
use crate::harness::large;
use crate::harness::permit::{Weight, acquire};

#[tokio::test(flavor = "multi_thread")]
async fn wills_with_many_subscribers_all_arrive_and_take_little_memory() {
    const WILLS: usize = 1_000;
    let _permit = acquire(Weight::Node);
    let Some(mut node) = limited_node() else {
        return;
    };
    let mut backends = connect(&node, 600, &Options::v5("backend"), Some("state")).await;
    let device = Options::v5("device").will("state", "Offline", 0);
    let device = device.with(|it| it.will.as_mut().unwrap().qos = AtMostOnce);
    let devices = connect(&node, WILLS, &device, None).await;
    let (peak_before, _) = node.memory_bytes();
    node.signal(Signal::STOP);
    drop(devices);
    node.signal(Signal::CONT);
    // The others' messages fit into their sockets.
    for backend in backends.iter_mut().step_by(75) {
        for _ in 0..WILLS {
            assert_eq!(backend.text().await, "Offline");
        }
    }
    let grown_mib = node.memory_bytes().0.saturating_sub(peak_before) / large::MIB;
    assert!(grown_mib < 30, "the peak grew by {grown_mib} MiB");
}
