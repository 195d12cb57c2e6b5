//! Adds idle connections to the cluster that holds the stored sessions.

use std::thread;
use std::time::Instant;

use super::Bench;
use super::footprint::Footprint;
use super::probe::{Probes, describe};
use crate::Failure;
use crate::common::fleet::Fleet;

const HANDSHAKES: usize = 768;

pub(crate) fn run(bench: &mut Bench<'_>) -> Result<(), Failure> {
    let per_node = bench.settings.connections;
    let clients = per_node * bench.trio.nodes.len();
    let label = |what: &str| format!("{clients} connections: {what}");
    // The node that was just filled is still freeing memory.
    thread::sleep(bench.settings.measure);
    let before = Footprint::read(&bench.trio)?;
    let began = Instant::now();
    let _fleet = Fleet::connect(&bench.settings.program, &bench.trio, clients, HANDSHAKES)?;
    bench.add(
        &label("connecting"),
        format!("{:.1} s", began.elapsed().as_secs_f64()),
        None,
    );

    let mut probes = bench
        .runtime
        .block_on(Probes::connect(&bench.trio.mqtt(), bench.trio.shards))?;
    let latency = bench
        .runtime
        .block_on(probes.measure(bench.settings.measure))?;
    bench.add(&label("latency"), describe(&latency), None);
    let bytes = Footprint::read(&bench.trio)?.above(before).memory_bytes / per_node as f64;
    bench.add(
        &label("memory of all nodes"),
        format!("{bytes:.0} bytes per connection"),
        None,
    );
    let connected = bench.trio.sum("com_hivemq_networking_connections_current");
    let goal = Some(("all".to_owned(), connected >= clients as f64));
    bench.add(
        &label("still connected, including the probes"),
        format!("{connected:.0}"),
        goal,
    );
    Ok(())
}
