//! The scene `volume`: publishers fill volumes of 128 MiB, consumers drain them, and publishing
//! resumes.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::QUEUE_MAX;
use super::loads;
use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::measure;
use crate::common::nodes::Node;
use crate::common::suite::Run;

const SESSIONS: usize = 20;
const PAYLOAD_BYTES: usize = 20_000;

/// A tmpfs, until this is dropped.
struct Volume(PathBuf);

impl Volume {
    fn mount(at: PathBuf) -> Result<Self, Failure> {
        fs::create_dir_all(&at)?;
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=128m", "tmpfs"])
            .arg(&at)
            .status()?;
        if mounted.success() {
            Ok(Self(at))
        } else {
            Err("mounting a tmpfs needs root".into())
        }
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

pub(crate) fn run(run: &mut Run<'_>) -> Result<(), Failure> {
    let mut trio = run.start(QUEUE_MAX, "")?;
    trio.nodes.iter_mut().for_each(Node::reap);
    let _volumes = trio
        .nodes
        .iter()
        .map(|node| Volume::mount(node.data()))
        .collect::<Result<Vec<_>, _>>()?;
    trio.start_all()?;
    trio.wait_ready()?;
    let nodes = trio.mqtt();
    let payload = loads::payload(PAYLOAD_BYTES);
    loads::sessions(&nodes, "volume", SESSIONS, false);
    let (acknowledged, _) = measure::peak(&trio, || {
        // One publisher for each session, until its first refusal.
        let fill = |number: usize| {
            let mut publisher = Client::connect(
                nodes[number % nodes.len()],
                &format!("filling-{number}"),
                false,
            );
            (0..)
                .take_while(|_| publisher.is_accepted(&format!("volume/{number}"), &payload))
                .count()
        };
        let counts: Vec<usize> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..SESSIONS)
                .map(|number| scope.spawn(move || fill(number)))
                .collect();
            threads
                .into_iter()
                .map(|thread| thread.join().unwrap())
                .collect()
        });
        for (number, count) in counts.iter().enumerate() {
            let mut consumer = Client::connect(nodes[0], &format!("volume-{number}"), true);
            consumer.receive(*count, |_, received| assert!(received == payload));
            consumer.disconnect();
        }
        let mut publisher = Client::connect(nodes[0], "resuming", false);
        measure::until("publishing resumes", || {
            publisher.is_accepted("volume/0", &payload)
        })?;
        Ok(counts.iter().sum::<usize>())
    })?;
    let value = format!(
        "{} MB acknowledged and received, then publishing resumed",
        acknowledged * PAYLOAD_BYTES / 1_000_000
    );
    run.add_goal(
        "Volumes of 128 MiB filled",
        value,
        "no exit, no loss",
        measure::all_serve(&trio),
    );
    Ok(())
}
