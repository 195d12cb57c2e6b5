//! The scene `limit`: the loads of the other scenes at once, with each node in a cgroup of 512 MiB.

use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use super::loads::{self, SESSIONS};
use super::scenes::GIGABYTE;
use super::{QUEUE_MAX, divisor};
use crate::common::Failure;
use crate::common::measure::{self, MIB};
use crate::common::nodes::Node;
use crate::common::suite::Run;

const LIMIT_BYTES: u64 = 512 * MIB;

/// A memory cgroup, until this is dropped. With cgroup v1, it is below this process's own. With v2,
/// it is below the root, because no other group with processes passes the memory controller on.
struct Cgroup(PathBuf);

impl Cgroup {
    fn create(number: usize) -> Result<Self, Failure> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let (parent, limit) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (
                format!("/sys/fs/cgroup/memory{path}"),
                "memory.limit_in_bytes",
            ),
            None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
        };
        let group = Self(
            PathBuf::from(parent).join(format!("troupemq-bench-{}-{number}", std::process::id())),
        );
        let limited = fs::create_dir(&group.0)
            .and_then(|()| fs::write(group.0.join(limit), LIMIT_BYTES.to_string()));
        limited.map_err(|error| {
            format!("cannot limit the memory of {}: {error}", group.0.display())
        })?;
        Ok(group)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

pub(crate) fn run(run: &mut Run<'_>) -> Result<(), Failure> {
    // Declared first, so that the nodes end before their groups are removed.
    let groups = (0..run.nodes)
        .map(Cgroup::create)
        .collect::<Result<Vec<_>, _>>()?;
    let mut trio = run.start(QUEUE_MAX, "")?;
    for (node, group) in trio.nodes.iter_mut().zip(&groups) {
        node.reap();
        node.cgroup = Some(group.0.clone());
    }
    trio.start_all()?;
    trio.wait_ready()?;
    let nodes = trio.mqtt();
    let scale = divisor();
    let program = run.program;
    let devices = 40_000 / scale;
    loads::sessions(&nodes, "firmware", devices, true);
    loads::sessions(&nodes, "expiry", SESSIONS, false);
    loads::sessions(&nodes, "writes", SESSIONS, false);
    let deadline = Instant::now() + Duration::from_secs(5 + 30 * run.nodes as u64 / scale as u64);
    let (firmware, running) = measure::peak(&trio, || {
        let firmware = thread::scope(|scope| {
            scope.spawn(|| loads::queue(nodes[0], "expiry", GIGABYTE / scale, Some(deadline)));
            scope.spawn(|| loads::queue(nodes[nodes.len() - 1], "writes", GIGABYTE / scale, None));
            scope.spawn(|| drop(loads::stall(&nodes, 900 / scale)));
            scope.spawn(|| {
                loads::flood(program, &nodes, "fanin --warm-up 1 --session-expiry 60", 10).unwrap()
            });
            loads::publish_firmware(nodes[0], "firmware")
        });
        thread::sleep(deadline.saturating_duration_since(Instant::now()) + Duration::from_secs(2));
        measure::settle(&trio);
        Ok(firmware)
    })?;
    let has_survived = measure::all_serve(&trio);
    trio.nodes.iter_mut().for_each(Node::reap);
    trio.start_all()?;
    let ((), restarted) = measure::peak(&trio, || {
        trio.wait_ready()?;
        loads::receive_firmware(&nodes, "firmware", devices / 100, &firmware);
        measure::settle(&trio);
        Ok(())
    })?;
    let value = format!(
        "peak {} MiB, after a restart {} MiB",
        running / MIB,
        restarted / MIB
    );
    let is_met = has_survived && measure::all_serve(&trio) && restarted <= running;
    run.add_goal(
        "All loads under a limit of 512 MiB",
        value,
        "not killed, no more after a restart",
        is_met,
    );
    Ok(())
}
