//! Tests how many bytes a node writes for queued messages.

use tokio::task::JoinSet;
use troupemq_mqtt::{QoS, ReasonCode};

use super::segments::bytes_in;
use super::{create_session, payload};
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;
use crate::integrations::kubemq::{enable, grammar_address};

const LEN: usize = 200_000;
const SESSIONS: usize = 40;
const PUBLISHERS: usize = 4;

/// The bytes that the process passed to `write` or caused to be written, whichever is more.
fn written_bytes(node: &Node) -> usize {
    let io = node.proc_file("io");
    let of = |name| {
        io.lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap()
            .trim()
            .parse::<usize>()
            .unwrap()
    };
    of("wchar:").max(of("write_bytes:"))
}

/// `TROUPEMQ_QUEUED_MB` sets the size of the run.
#[tokio::test]
async fn large_queued_messages_are_written_once() {
    let _permit = acquire(Weight::Cluster);
    let megabytes =
        std::env::var("TROUPEMQ_QUEUED_MB").map_or(100, |text| text.parse::<usize>().unwrap());
    let count = megabytes * 1_000_000 / LEN;
    let node = Node::ready(Config::default());
    for session in 0..SESSIONS {
        create_session(node.mqtt(), &format!("queue-{session}")).await;
    }
    let address = node.mqtt();
    let before = written_bytes(&node);
    let send = |first: usize| async move {
        let mut publisher =
            Client::connect(address, &Options::v5(&format!("publisher-{first}"))).await;
        for number in (first..count).step_by(PUBLISHERS) {
            let topic = format!("queue-{}", number * 7 % SESSIONS);
            assert_eq!(
                publisher
                    .publish(&topic, &payload(number, LEN), QoS::AtLeastOnce)
                    .await,
                ReasonCode::Success
            );
        }
    };
    (0..PUBLISHERS)
        .map(send)
        .collect::<JoinSet<()>>()
        .join_all()
        .await;
    let percent = (written_bytes(&node) - before) * 100 / (count * LEN);
    println!(
        "{megabytes} MB of payload were written {}.{:02} times",
        percent / 100,
        percent % 100
    );
    assert!((100..=130).contains(&percent), "{percent} %");
}

/// The webhook's port is closed, so its messages stay queued.
#[tokio::test]
async fn the_messages_of_a_store_a_kubemq_queue_and_a_connector_are_written_once() {
    const MESSAGES: usize = 50;
    let _permit = acquire(Weight::Node);
    let url = format!("http://127.0.0.1:{}/", ports::reserve());
    let more = format!(
        "<webhooks><webhook><name>h</name><url>{url}</url><topic>hook</topic></webhook></webhooks>"
    );
    let mut config = Config {
        more,
        ..Config::default()
    };
    enable(&mut config, "", "");
    let mut node = Node::ready(config);
    let channels = grammar_address(&node);
    for (address, topic) in [
        (channels, "store/log"),
        (channels, "queues/jobs"),
        (node.mqtt(), "hook"),
    ] {
        let mut publisher = Client::connect(address, &Options::v5("publisher")).await;
        for number in 0..MESSAGES {
            assert_eq!(
                publisher
                    .publish(topic, &payload(number, LEN), QoS::AtLeastOnce)
                    .await,
                ReasonCode::Success,
                "{topic}"
            );
        }
    }
    let payload_bytes = 3 * MESSAGES * LEN;
    let appended = node.metric("troupemq_storage_log_appended_bytes_total");
    assert!(
        (1.0..1.1).contains(&(appended / payload_bytes as f64)),
        "{appended}"
    );
    // The stop writes the rest of the state.
    assert!(node.stop().success());
    let state_bytes = bytes_in(&node, "state");
    assert!(
        state_bytes < MESSAGES * LEN / 4,
        "the state has {state_bytes} bytes, so it has copies"
    );
}

/// The padding of the log's batches depends on timing, so this counts their entries and the files
/// of the state.
#[tokio::test]
async fn a_queued_message_of_64_bytes_takes_at_most_220_in_the_log_and_the_state() {
    const QUEUES: usize = 10;
    const MESSAGES: usize = 10_000;
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    for session in 0..QUEUES {
        create_session(node.mqtt(), &format!("queue-{session}")).await;
    }
    let appended = |node: &Node| node.metric("troupemq_storage_log_appended_bytes_total");
    let before = appended(&node);
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..MESSAGES {
        let message = publish(
            &format!("queue-{}", number / 100 % QUEUES),
            &payload(number, 64),
            QoS::AtLeastOnce,
        );
        if number % 100 == 99 {
            assert_eq!(
                publisher.try_publish(message).await.unwrap(),
                ReasonCode::Success
            );
        } else {
            publisher.start_publish(message).await.unwrap();
        }
    }
    let log_bytes = appended(&node) - before;
    // The stop writes the rest of the state. Its journal then has each record once.
    assert!(node.stop().success());
    let journal = std::fs::read(node.data().join("state/0.jnl")).unwrap();
    let journal_bytes = journal.iter().rposition(|byte| *byte != 0).unwrap() as f64;
    // Each record is written to a table too.
    let per_message = (log_bytes + 2.0 * journal_bytes) / MESSAGES as f64;
    println!(
        "{per_message:.0} bytes per message: {log_bytes} in the log, {journal_bytes} in the state's journal"
    );
    assert!((150.0..=220.0).contains(&per_message), "{per_message}");
}
