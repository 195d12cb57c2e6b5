//! Tests of every kind of data corruption on one node. `docs/internals/storage-faults.md` lists the
//! expected outcomes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use troupemq_mqtt::QoS;

use crate::cluster::upgrade::{storage, votes_again};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::records;
use crate::harness::trio::Trio;
use crate::harness::{QUIET, SOON, wait};

/// The node that is damaged.
const VICTIM: usize = 2;
/// The number of bulk messages.
const BULK: usize = 100;
/// How often the bulk data is republished, at most, to create a table.
const GROWS_MAX: usize = 5;

fn holder() -> Options {
    Options::v5("holder").persistent()
}

/// A bulk payload. The sizes put data into blob files and tables.
fn payload(number: usize) -> Vec<u8> {
    let mut payload = super::cluster_failures::payload(number);
    payload.truncate([200_000, 90_000, 90_000, 3_000][number % 4]);
    payload
}

/// Queues the numbered messages for the holder session.
async fn queue(trio: &Trio, node: usize, numbers: std::ops::Range<usize>) {
    let mut publisher = Client::connect(trio.mqtt(node), &Options::v5("publisher")).await;
    for number in numbers {
        publisher
            .publish("held", format!("{number}").as_bytes(), QoS::AtLeastOnce)
            .await;
        publisher
            .publish_retained(
                &format!("retained/{}", number % 50),
                format!("{number}").as_bytes(),
                QoS::AtLeastOnce,
            )
            .await;
    }
    publisher.disconnect().await;
}

/// Publishes the same bulk data as retained messages.
async fn retain(trio: &Trio, topics: &[String]) {
    let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
    for (number, topic) in topics.iter().enumerate() {
        publisher
            .publish_retained(topic, &payload(number), QoS::AtLeastOnce)
            .await;
    }
    publisher.disconnect().await;
}

/// Asserts that the holder receives every queued message once and in order, and all retained
/// messages.
async fn finds_all(trio: &Trio, node: usize, count: usize) {
    let mut late = Client::connect(trio.mqtt(node), &Options::v5("late")).await;
    late.subscribe("retained/#", QoS::AtLeastOnce).await;
    let mut retained = BTreeMap::new();
    for _ in 0..count.min(50) {
        let message = late.message().await;
        retained.insert(
            message.topic.to_string(),
            String::from_utf8_lossy(&message.payload)
                .parse::<usize>()
                .unwrap(),
        );
    }
    assert_eq!(retained.len(), count.min(50));
    assert!(
        retained.values().all(|number| number + 50 >= count),
        "{retained:?}"
    );
    let mut holder = Client::connect(trio.mqtt(node), &holder()).await;
    assert!(holder.session_present());
    for number in 0..count {
        assert_eq!(holder.text().await, number.to_string());
    }
    holder.nothing().await;
    holder.disconnect().await;
}

/// The files of a class below a data directory, the largest last.
fn files(data: &Path, belongs: &dyn Fn(&str) -> bool) -> Vec<PathBuf> {
    fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(dir).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir()
                && !path
                    .file_name()
                    .unwrap()
                    .to_string_lossy()
                    .starts_with("set-aside")
            {
                collect(&path, found);
            } else if path.is_file() {
                found.push(path);
            }
        }
    }
    let mut found = Vec::new();
    collect(data, &mut found);
    found.retain(|path| belongs(&path.strip_prefix(data).unwrap().to_string_lossy()));
    // The storage engine of a running node may remove a file meanwhile.
    found.sort_by_key(|path| fs::metadata(path).map_or(0, |file| file.len()));
    found
}

/// Flips two bits in the middle of a file's content. A start would correct one.
fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let len = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("something in it")
        + 1;
    bytes[len / 2] ^= 0x06;
    fs::write(path, bytes).unwrap();
}

/// Flips one bit in the first batch of a segment. The middle of the file may be padding.
fn flip_second_block(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[4096 + 30] ^= 0x04;
    fs::write(path, bytes).unwrap();
}

/// Truncates a segment in the batch with the last queued message. Later bytes may be from an
/// earlier use of the file.
fn cut_at_last_message(path: &Path) {
    let bytes = fs::read(path).unwrap();
    let found = memchr::memmem::rfind(&bytes, b"held").expect("a queued message");
    fs::write(path, &bytes[..found]).unwrap();
}

/// Truncates a file's content by 1 KiB, or by half if that is less.
fn cut(path: &Path) {
    let bytes = fs::read(path).unwrap();
    let len = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .expect("something in it")
        + 1;
    let keep = if len > 2048 { len - 1024 } else { len / 2 };
    fs::write(path, &bytes[..keep]).unwrap();
}

fn delete(path: &Path) {
    fs::remove_file(path).unwrap();
}

struct Fault {
    what: &'static str,
    belongs: fn(&str) -> bool,
    damage: fn(&Path),
    /// Whether the node was killed instead of stopped.
    killed: bool,
}

const FAULTS: [Fault; 12] = [
    Fault {
        what: "bit of the log",
        belongs: is_segment,
        damage: flip_second_block,
        killed: true,
    },
    Fault {
        what: "tail of the log",
        belongs: is_segment,
        damage: cut_at_last_message,
        killed: true,
    },
    Fault {
        what: "tail of the state's journal",
        belongs: |f| f.starts_with("state/") && f.ends_with(".jnl"),
        damage: cut,
        killed: false,
    },
    Fault {
        what: "bit of the state's journal",
        belongs: |f| f.starts_with("state/") && f.ends_with(".jnl"),
        damage: flip,
        killed: false,
    },
    Fault {
        what: "bit of a table of the state",
        belongs: is_state_table,
        damage: flip,
        killed: true,
    },
    Fault {
        what: "tail of a table of the state",
        belongs: is_state_table,
        damage: cut,
        killed: false,
    },
    Fault {
        what: "a deleted table of the state",
        belongs: is_state_table,
        damage: delete,
        killed: true,
    },
    Fault {
        what: "a deleted `current` of the state",
        belongs: is_state_current,
        damage: delete,
        killed: false,
    },
    Fault {
        what: "a deleted segment of the log",
        belongs: is_segment,
        damage: delete,
        killed: false,
    },
    Fault {
        what: "bit of `flushed`",
        belongs: |f| f == "flushed",
        damage: flip,
        killed: true,
    },
    Fault {
        what: "tail of `identity`",
        belongs: |f| f == "identity",
        damage: cut,
        killed: false,
    },
    Fault {
        what: "a deleted `identity`",
        belongs: |f| f == "identity",
        damage: delete,
        killed: true,
    },
];

fn is_segment(file: &str) -> bool {
    file.starts_with("wal/") && file.ends_with(".seg")
}

fn is_state_table(file: &str) -> bool {
    file.starts_with("state/keyspaces/")
        && file.contains("/tables/")
        && !file.starts_with("state/keyspaces/0/")
}

fn is_state_current(file: &str) -> bool {
    file.starts_with("state/keyspaces/")
        && file.ends_with("/current")
        && !file.starts_with("state/keyspaces/0/")
}

#[tokio::test]
async fn a_damaged_node_reports_the_damage_does_not_vote_and_is_refilled_by_its_peers() {
    let mut trio = Trio::ready(Weight::Cluster);
    let mut client = Client::connect(trio.mqtt(0), &holder()).await;
    client.subscribe("held", QoS::AtLeastOnce).await;
    client.disconnect().await;
    let mut count = 100;
    queue(&trio, 0, 0..count).await;
    // More data than the engine keeps in memory, so that the state has tables.
    let bulk: Vec<String> = (0..).map(|n| format!("bulk/{n}")).take(BULK).collect();
    retain(&trio, &bulk).await;
    for fault in &FAULTS {
        // A start flushes the journals to tables.
        assert!(trio.nodes[VICTIM].stop().success());
        trio.nodes[VICTIM].launch();
        trio.wait_ready_one(VICTIM);
        queue(&trio, VICTIM, count..count + 10).await;
        count += 10;
        // A state that came as a snapshot may have no table until it grows.
        for _ in 0..GROWS_MAX {
            if !files(&trio.nodes[VICTIM].data(), &fault.belongs).is_empty() {
                break;
            }
            retain(&trio, &bulk).await;
        }
        if fault.killed {
            trio.nodes[VICTIM].kill();
        } else {
            assert!(trio.nodes[VICTIM].stop().success());
        }
        let node = &mut trio.nodes[VICTIM];
        let mut candidates = files(&node.data(), &fault.belongs);
        if fault.what.ends_with("of the log") {
            // Only the newest segment is certain to be needed.
            candidates.sort();
            // With the summary, the node could rebuild its log and would need no refill.
            fs::remove_file(node.data().join("log-summary")).unwrap();
        }
        let target = candidates
            .pop()
            .unwrap_or_else(|| panic!("no file for {}", fault.what));
        (fault.damage)(&target);
        println!(
            "{}: {}",
            fault.what,
            target.strip_prefix(node.data()).unwrap().display()
        );

        let checked = storage(&["check"], node);
        assert!(
            checked.code == Some(1) && checked.stdout.contains("damaged: "),
            "{}: {checked:?}",
            fault.what
        );
        if fault.what == "a deleted `identity`" {
            // Without the copy, the node cannot tell whose data it has.
            fs::remove_file(node.data().join("identity-copy")).unwrap();
            let refusal = node.refused();
            let names_remedy =
                refusal.stderr.contains("damaged") && refusal.stderr.contains("storage recover");
            assert!(
                !refusal.status.success() && names_remedy,
                "{}: {}",
                fault.what,
                refusal.stderr
            );
            let asked = storage(&["recover"], node);
            assert!(
                asked.code == Some(1) && asked.stdout.contains("--yes"),
                "{asked:?}"
            );
            let recovered = storage(&["recover", "--yes"], node);
            assert_eq!(recovered.code, Some(0), "{recovered:?}");
        }
        node.launch();
        // The cluster keeps working while the node is down.
        queue(&trio, 0, count..count + 10).await;
        count += 10;
        trio.wait_ready_one(VICTIM);
        let log = trio.nodes[VICTIM].stderr();
        match fault.what {
            "tail of the log" => assert!(
                log.contains("the end of the log is missing") && !log.contains("given up"),
                "{log}"
            ),
            "tail of `identity`" => assert!(
                log.contains("replaced the identity file") && !log.contains("given up"),
                "{log}"
            ),
            "a deleted `identity`" => {}
            what => assert!(
                log.contains(" is damaged at ") && log.contains("the damaged data is given up"),
                "{what}: {log}"
            ),
        }
    }
    // The repaired node must be able to stand in for an undamaged one.
    wait::until("the node votes again", SOON, || {
        trio.nodes[VICTIM]
            .stderr()
            .contains("has caught up and may vote")
            .then_some(())
    });
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let copies = same_states(&mut trio);
    println!("{copies} records on each node");
    trio.start_all();
    trio.nodes
        .iter()
        .for_each(|asked| votes_again(asked, &trio.nodes[VICTIM].name));
    trio.nodes[0].kill();
    wait::until("two nodes serve", SOON, || {
        trio.nodes[1..].iter().all(Node::is_up).then_some(())
    });
    finds_all(&trio, VICTIM, count).await;
    let mut late = Client::connect(trio.mqtt(VICTIM), &Options::v5("late")).await;
    for (number, topic) in bulk.iter().enumerate() {
        late.subscribe(topic, QoS::AtLeastOnce).await;
        assert!(late.message().await.payload == payload(number), "{topic}");
    }
}

/// Kills all nodes at once and compares their stored shard states. Returns the number of records.
fn same_states(trio: &mut Trio) -> usize {
    // Recently applied entries may be only in the log when a node is killed, and reach the state
    // after another start. Real differences remain after that start.
    let mut differs = String::new();
    for _ in 0..3 {
        trio.nodes.iter_mut().for_each(Node::kill);
        let states: Vec<Vec<_>> = trio.nodes.iter().map(shard_records).collect();
        let Some((state, node)) = states
            .iter()
            .zip(&trio.nodes)
            .find(|(state, _)| *state != &states[0])
        else {
            return states[0].len();
        };
        let first = state
            .iter()
            .zip(&states[0])
            .find(|(here, there)| here != there);
        differs = format!(
            "{} has {} records, not {}; {first:?}",
            node.name,
            state.len(),
            states[0].len()
        );
        println!("killed too soon? {differs}");
        trio.start_all();
        std::thread::sleep(QUIET * 5);
    }
    panic!("states differ: {differs}");
}

/// The records are encoded again, because replicas may store a session in different formats.
fn shard_records(node: &Node) -> Vec<(u16, Vec<u8>, Vec<u8>)> {
    (1..)
        .zip(records::loaded(node))
        .flat_map(|(group, records)| {
            records
                .into_iter()
                .map(move |(key, value)| (group, key, value))
        })
        .collect()
}

/// A single node has no peer to restore its data from.
#[tokio::test]
async fn a_single_node_discards_its_data_only_on_request_and_then_starts_empty() {
    let _permit = acquire(Weight::Node);
    let mut node = Node::ready(Config::default());
    let holder = Options::v5("holder").persistent();
    Client::connect(node.mqtt(), &holder)
        .await
        .disconnect()
        .await;
    assert!(node.stop().success());
    let refused = storage(&["recover", "--yes"], &node);
    assert!(
        refused.code == Some(1) && refused.stderr.contains("--lose-all"),
        "{refused:?}"
    );
    node.start();
    let client = Client::connect(node.mqtt(), &holder).await;
    assert!(client.session_present(), "nothing was done");
    client.disconnect().await;
    assert!(node.stop().success());
    let given_up = storage(&["recover", "--yes", "--lose-all"], &node);
    assert_eq!(given_up.code, Some(0), "{given_up:?}");
    node.start();
    assert!(
        !Client::connect(node.mqtt(), &holder)
            .await
            .session_present()
    );
    node.kill();
}
