//! Slow and hung workers, and responders that do not answer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode;

use super::{enable, grammar_address, single};
use crate::harness::client::{Client, Options, publish};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

const TIMEOUT: &str = "<queue-ack-timeout-seconds>3</queue-ack-timeout-seconds>";

async fn fill(node: &Node, queues: &[&str], jobs: usize) {
    let mut sender = Client::connect(grammar_address(node), &Options::v5(queues[0])).await;
    for (job, queue) in queues.iter().cycle().take(jobs).enumerate() {
        sender
            .publish(
                &format!("queues/{queue}"),
                job.to_string().as_bytes(),
                AtLeastOnce,
            )
            .await;
    }
}

async fn worker(node: &Node, options: Options, queues: &[&str]) -> Client {
    let mut client = Client::connect(grammar_address(node), &options.manual_ack()).await;
    for queue in queues {
        client
            .subscribe(&format!("$share/g/queues/{queue}"), AtLeastOnce)
            .await;
    }
    client
}

/// Handles jobs one after another, and expects each only once.
async fn work(worker: &mut Client, jobs: usize, each: Duration) {
    let mut done = BTreeSet::new();
    for _ in 0..jobs {
        let job = worker.message().await;
        tokio::time::sleep(each).await;
        worker.puback(&job).await;
        assert!(done.insert(job.payload));
    }
}

#[tokio::test]
async fn a_slow_worker_finishes_its_backlog_without_repeating_a_job() {
    let _permit = acquire(Weight::Node);
    let node = single(TIMEOUT);
    let finishes = async |options: Options, queues: &[&str]| {
        fill(&node, queues, 10).await;
        let mut worker = worker(&node, options, queues).await;
        work(&mut worker, 10, Duration::from_millis(500)).await;
        worker.nothing().await;
    };
    tokio::join!(
        Box::pin(finishes(Options::v5("one-queue"), &["a"])),
        Box::pin(finishes(
            Options::v5("two-queues").receive_maximum(u16::MAX),
            &["b", "c"]
        )),
        Box::pin(finishes(
            Options::v5("one-at-a-time").receive_maximum(1),
            &["d", "e", "f", "g", "h", "i", "j", "k"]
        )),
    );
    let delivered = "kubemq_mqtt_operations_total{operation=\"deliver_queues\",status=\"success\"}";
    wait::until("each job is counted once", SOON, || {
        (node.metric(delivered) == 30.0).then_some(())
    });
    assert!(!node.stderr().contains("no PUBACK in time"));
}

#[tokio::test]
async fn a_slow_worker_gets_no_further_jobs_and_loses_all_when_it_hangs() {
    let _permit = acquire(Weight::Node);
    let node = single(&format!("{TIMEOUT}<sub-buff-size>20</sub-buff-size>"));
    fill(&node, &["a"], 30).await;
    let mut slow = worker(&node, Options::v5("slow"), &["a"]).await;
    work(&mut slow, 2, Duration::from_millis(500)).await;
    let mut fast = worker(&node, Options::v5("fast"), &["a"]).await;
    let first = fast.message().await;
    assert_eq!(first.payload, "20");
    fast.puback(&first).await;
    work(&mut fast, 27, Duration::ZERO).await;
    assert!(
        node.stderr()
            .lines()
            .any(|line| line.contains("no PUBACK in time") && line.contains("\"slow\""))
    );
}

#[tokio::test]
async fn a_lone_worker_may_acknowledge_a_job_after_the_next_one() {
    let _permit = acquire(Weight::Node);
    let node = single(TIMEOUT);
    fill(&node, &["a"], 4).await;
    let mut worker = worker(&node, Options::v5("paho"), &["a"]).await;
    tokio::time::sleep(Duration::from_millis(3600)).await;
    work(&mut worker, 2, Duration::ZERO).await;
    // Only the jobs that it never acknowledges come again.
    for job in ["2", "3", "2", "3"] {
        assert_eq!(worker.text().await, job);
    }
}

#[tokio::test]
async fn a_consumer_on_another_node_gets_the_jobs_of_a_hung_worker_after_one_timeout() {
    let timeout = "<queue-ack-timeout-seconds>6</queue-ack-timeout-seconds>";
    let trio = Trio::ready_with(Weight::Cluster, |config| enable(config, timeout, ""));
    fill(&trio.nodes[0], &["a"], 4).await;
    let mut hung = worker(&trio.nodes[0], Options::v5("hung"), &["a"]).await;
    hung.message().await;
    let began = Instant::now();
    work(
        &mut worker(&trio.nodes[1], Options::v5("other"), &["a"]).await,
        4,
        Duration::ZERO,
    )
    .await;
    assert!(began.elapsed() < Duration::from_secs(11));
}

#[tokio::test]
async fn a_channel_without_a_responder_does_not_block_requests_on_others() {
    let _permit = acquire(Weight::Node);
    let node = single(
        "<rpc-max-pending>32</rpc-max-pending><rpc-timeout-seconds>300</rpc-timeout-seconds>",
    );
    let mut client = Client::connect(grammar_address(&node), &Options::v5("me")).await;
    let mut request = async |topic: &str| {
        let mut packet = publish(topic, b"x", AtLeastOnce);
        packet.properties.response_topic = Some("$reply/me/in".into());
        client.try_publish(packet).await.unwrap()
    };
    for _ in 0..32 {
        assert_eq!(request("commands/dead").await, ReasonCode::Success);
    }
    assert_eq!(request("commands/dead").await, ReasonCode::QuotaExceeded);
    assert_eq!(request("commands/other").await, ReasonCode::Success);
}
