//! A test of damaged messages while the third node needs a snapshot.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::mqtt::GroupId;
use crate::replica::{Command, ShardId, State, Target};
use crate::storage::Mode;

use super::kit::{Plan, TestNode, log, retain_bytes, wait_same_state};
use super::several::purge;

const SHARD: ShardId = ShardId(0);

fn workers() -> GroupId {
    GroupId {
        share: "workers".into(),
        filter: "#".into(),
    }
}

async fn enqueue(node: &TestNode, topic: &str) {
    let Command::Retain { message } = retain_bytes(topic, 1000) else {
        panic!("not a retained message")
    };
    let targets = vec![Target::Group {
        group: workers(),
        queue_limit: 1000,
        discard_oldest: false,
    }];
    node.cluster
        .submit(
            SHARD,
            Command::Enqueue {
                message,
                targets: targets.into(),
            },
        )
        .await
        .unwrap();
}

/// The segments with this topic, and an offset in the payload that follows it.
fn find(data: &Path, topic: &str) -> Vec<(fs::File, u64)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(data.join("wal")).unwrap() {
        let path = entry.unwrap().path();
        for (at, window) in (0..).zip(fs::read(&path).unwrap().windows(topic.len())) {
            if window == topic.as_bytes() {
                found.push((
                    fs::File::options().write(true).open(&path).unwrap(),
                    at + 100,
                ));
            }
        }
    }
    assert!(!found.is_empty(), "no segment has {topic:?}");
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_in_the_unapplied_log_of_a_node_that_needs_a_snapshot_is_not_given_up() {
    // So many messages at the head of a shared queue also stay in memory.
    const RESIDENT: u64 = 128;
    log();
    let plan = Plan::new(3, Mode::File);
    let mut nodes = plan.start_all().await;
    futures_util::future::join_all((0..RESIDENT).map(|_| enqueue(&nodes[0], "resident"))).await;
    wait_same_state(&[&nodes[2], &nodes[0]]).await;
    nodes.pop().unwrap().cluster.shutdown().await;
    enqueue(&nodes[0], "in the third log").await;
    {
        // The third node has stored these entries, and lost power before it wrote its state.
        let storage = plan.open(2).await.unwrap();
        let behind = storage.log(1).unwrap();
        let next = behind.last().unwrap().unwrap().0 + 1;
        let group = &nodes[0].cluster.groups()[1];
        let entries = group
            .log()
            .store()
            .read(next..=group.applied_state().last_applied().unwrap().index)
            .unwrap();
        behind
            .append(entries, Box::new(|flushed| flushed.unwrap()))
            .unwrap();
    }
    for topic in ["in two logs only", "intact", "intact"] {
        enqueue(&nodes[0], topic).await;
    }
    wait_same_state(&[&nodes[1], &nodes[0]]).await;
    for node in &nodes {
        purge(node).await;
    }
    let payloads: Vec<_> = ["in the third log", "in two logs only"]
        .into_iter()
        .flat_map(|topic| [0, 1].map(|node| find(&plan.path(node), topic)))
        .flatten()
        .collect();
    {
        // The leader already reads snapshots for the third node. Without these locks, it could
        // repair its copy before the other one is damaged.
        let _states = [0, 1].map(|node| nodes[node].cluster.local_shards()[0].state.write());
        for (segment, at) in payloads {
            segment.write_all_at(b"?", at).unwrap();
        }
    }

    let returned = plan.start(2).await;
    returned.ready().await;
    let entries = returned
        .cluster
        .read(SHARD, |state: &State| {
            state.group_queue_after(&workers(), RESIDENT, 10)
        })
        .unwrap();
    let topics: Vec<_> = entries
        .into_iter()
        .map(|entry| entry.message.unwrap().topic.to_string())
        .collect();
    assert_eq!(topics, ["in the third log", "intact", "intact"]);
}
