//! Kills a leader, restarts it, and fills it again after its data is deleted.

use std::fs;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::Bench;
use super::probe::{Probes, describe};
use crate::Failure;
use crate::common::nodes::{Node, Trio};

const READY_WITHIN: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);
/// The limit for the p99 during a snapshot, divided by the p99 before it. The nodes share this
/// machine's cores, so some slowdown is expected.
const SLOWDOWN_MAX: f64 = 10.0;
/// A client that waits for more than this share of the time to fill the node has stalled.
const STALL_SHARE: f64 = 0.25;

fn others(trio: &Trio, node: usize) -> Vec<SocketAddr> {
    trio.mqtt()
        .into_iter()
        .filter(|address| *address != trio.nodes[node].mqtt)
        .collect()
}

/// Kills the leader of the first shard. Returns it, and the time until the clients of the other
/// nodes have completed a round through every shard.
pub(crate) fn kill_leader(bench: &mut Bench<'_>) -> Result<(usize, Duration), Failure> {
    let Bench { runtime, trio, .. } = bench;
    let victim = trio.wait_leaders()?[&0];
    let mut probes = runtime.block_on(Probes::connect(&others(trio, victim), trio.shards))?;
    let killed_at = trio.nodes[victim].kill();
    runtime.block_on(probes.round())?;
    let took = killed_at.elapsed();
    trio.nodes[victim].reap();
    Ok((victim, took))
}

/// Starts a stopped node. Returns the time until it is ready.
pub(crate) fn restart(bench: &mut Bench<'_>, node: usize) -> Result<Duration, Failure> {
    let took = launch(&mut bench.trio.nodes[node])?;
    bench.trio.wait_ready()?;
    Ok(took)
}

/// Kills a node, deletes its data and starts it. Reports the latency on the other nodes before
/// that start and after it. Returns the time until the node is ready.
pub(crate) fn refill(
    bench: &mut Bench<'_>,
    node: usize,
    label: &dyn Fn(&str) -> String,
) -> Result<Duration, Failure> {
    let Bench {
        runtime,
        trio,
        settings,
        ..
    } = bench;
    let mut probes = runtime.block_on(Probes::connect(&others(trio, node), trio.shards))?;
    let emptied = &mut trio.nodes[node];
    emptied.reap();
    fs::remove_dir_all(emptied.data())?;
    let earlier_snapshots = shard_snapshots(emptied)?;
    // The first round includes the failover.
    runtime.block_on(probes.round())?;
    let before = runtime.block_on(probes.measure(settings.measure))?;
    // Polling the node blocks, so it must not run on the probes' thread.
    let (ready, is_ready) = oneshot::channel();
    let (during, took) = thread::scope(|scope| {
        scope.spawn(|| ready.send(launch(emptied)));
        runtime.block_on(probes.during(async { is_ready.await? }))
    })?;
    let snapshots = shard_snapshots(emptied)? - earlier_snapshots;
    trio.wait_ready()?;

    let took_s = took.as_secs_f64();
    let by_snapshot = settings.goal(
        "one snapshot for each shard".to_owned(),
        snapshots == usize::from(trio.shards),
    );
    let slowdown = during.at(0.99) / before.at(0.99);
    let is_fast = settings.goal(
        format!("<= {SLOWDOWN_MAX:.0} times"),
        slowdown <= SLOWDOWN_MAX,
    );
    let longest = during.at(1.0) / 1000.0 / took_s;
    let never_stalls = settings.goal(format!("<= {STALL_SHARE}"), longest <= STALL_SHARE);
    bench.add(
        &label("filling an emptied node, until it is ready"),
        format!("{took_s:.1} s, {snapshots} snapshots"),
        by_snapshot,
    );
    bench.add(
        &label("latency on the other nodes before that"),
        describe(&before),
        None,
    );
    bench.add(
        &label("latency on the other nodes meanwhile"),
        describe(&during),
        None,
    );
    bench.add(
        &label("p99 meanwhile, divided by p99 before"),
        format!("{slowdown:.1} times"),
        is_fast,
    );
    bench.add(
        &label("longest round, divided by the time to fill"),
        format!("{longest:.3}"),
        never_stalls,
    );
    Ok(took)
}

fn launch(node: &mut Node) -> Result<Duration, Failure> {
    let began = Instant::now();
    node.launch()?;
    while node.samples().get("troupemq_ready") != Some(&1.0) {
        if began.elapsed() > READY_WITHIN {
            return Err(format!(
                "the node is not ready after {READY_WITHIN:?}; its log: {}",
                node.log_tail()
            )
            .into());
        }
        thread::sleep(POLL);
    }
    Ok(began.elapsed())
}

/// How many snapshots of shards the node has received, according to its log.
fn shard_snapshots(node: &Node) -> Result<usize, Failure> {
    let log = fs::read_to_string(node.data().with_file_name("log"))?;
    Ok(log
        .lines()
        .filter(|line| line.contains("snapshot received") && !line.contains("meta"))
        .count())
}
