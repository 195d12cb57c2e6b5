//! Tests how many bytes a node writes for large queued messages.

use tokio::task::JoinSet;
use troupemq_mqtt::{QoS, ReasonCode};

use super::{create_session, payload};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const LEN: usize = 200_000;
const SESSIONS: usize = 40;
const PUBLISHERS: usize = 4;

/// The bytes that the process passed to `write` or caused to be written, whichever is more.
fn written_bytes(node: &Node) -> usize {
    let io = node.proc_file("io");
    let of = |name| io.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse::<usize>().unwrap();
    of("wchar:").max(of("write_bytes:"))
}

/// `TROUPEMQ_QUEUED_MB` sets the size of the run.
#[tokio::test]
async fn large_queued_messages_are_written_at_most_four_times() {
    let _permit = acquire(Weight::Cluster);
    let megabytes = std::env::var("TROUPEMQ_QUEUED_MB").map_or(100, |text| text.parse::<usize>().unwrap());
    let count = megabytes * 1_000_000 / LEN;
    let node = Node::ready(Config::default());
    for session in 0..SESSIONS {
        create_session(node.mqtt(), &format!("queue-{session}")).await;
    }
    let (address, before) = (node.mqtt(), written_bytes(&node));
    let publish = |first: usize| async move {
        let mut publisher = Client::connect(address, &Options::v5(&format!("publisher-{first}"))).await;
        for number in (first..count).step_by(PUBLISHERS) {
            let topic = format!("queue-{}", number * 7 % SESSIONS);
            assert_eq!(publisher.publish(&topic, &payload(number, LEN), QoS::AtLeastOnce).await, ReasonCode::Success);
        }
    };
    (0..PUBLISHERS).map(publish).collect::<JoinSet<()>>().join_all().await;
    let percent = (written_bytes(&node) - before) * 100 / (count * LEN);
    println!("{megabytes} MB of payload were written {}.{:02} times", percent / 100, percent % 100);
    assert!((200..=400).contains(&percent), "{percent} %");
}
