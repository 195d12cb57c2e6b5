//! Many Wills at once, each with many connected subscribers.

use std::time::Duration;

use rustix::process::Signal;
use troupemq_mqtt::QoS::AtMostOnce;

use super::waiting_publishers::{connect, limited_node};
use crate::harness::client::Options;
use crate::harness::kit::{CONNECTIONS, wait_metric};
use crate::harness::large;
use crate::harness::permit::{Weight, acquire};

#[tokio::test(flavor = "multi_thread")]
async fn wills_with_many_subscribers_all_arrive_and_take_little_memory() {
    const WILLS: usize = 2_500;
    const DELAY_S: u32 = 4;
    let _permit = acquire(Weight::Node);
    let Some(mut node) = limited_node() else {
        return;
    };
    let mut backends = connect(&node, 600, &Options::v5("backend"), Some("state")).await;
    let device = Options::v5("device").persistent();
    let device = device.will("state", "Offline", DELAY_S);
    let device = device.with(|it| it.will.as_mut().unwrap().qos = AtMostOnce);
    let devices = connect(&node, WILLS, &device, None).await;
    let (peak_before, _) = node.memory_bytes();
    drop(devices);
    wait_metric(&node, CONNECTIONS, |count| count == 600.0);
    // After this pause, all Wills are due at once.
    node.signal(Signal::STOP);
    tokio::time::sleep(Duration::from_secs(DELAY_S.into())).await;
    node.signal(Signal::CONT);
    // The others' messages fit into their sockets.
    for backend in backends.iter_mut().step_by(75) {
        for _ in 0..WILLS {
            assert_eq!(backend.text().await, "Offline");
        }
    }
    let grown_mib = node.memory_bytes().0.saturating_sub(peak_before) / large::MIB;
    // The queues may use their share of the budget. A delivery that waits for a hub takes 80 bytes.
    assert!(grown_mib < 96, "the peak grew by {grown_mib} MiB");
}
