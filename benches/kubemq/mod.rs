//! KubeMQ's patterns against plain MQTT on the same nodes, and against NATS JetStream. Each scene
//! runs on one node and on three.
//!
//! `common/environment.rs` lists the environment variables. The scene `nats` needs `nats-server`.

mod nats;
mod scenes;

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use crate::common::Failure;
use crate::common::environment::pick;
use crate::common::nodes::{Shape, Trio, free_addresses};
use crate::common::suite::{Order, Run, Scene, Suite};

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new(
            "queue",
            "a queue against a shared subscription",
            scenes::queue,
        ),
        Scene::new("events", "events against publish/subscribe", scenes::events),
        Scene::new("store", "stored events", scenes::store),
        Scene::new("rpc", "queries with gRPC responders", scenes::rpc),
        Scene::new("replay", "the rate and memory of a replay", scenes::replay),
        Scene::new(
            "channels",
            "the cost of 1,000 and of 10,000 channels",
            scenes::channels,
        ),
        Scene::new(
            "nats",
            "the queue and store scenes on NATS JetStream",
            nats::run,
        ),
    ],
    feature: Some("grpc"),
    order: Order::ByScene,
    continues_on_error: true,
    notes: &[
        "TroupeMQ acknowledges a queue message or stored event after fsync on a majority of the nodes.",
        "JetStream with file storage acknowledges it after a write on a majority, and by default calls fsync every two minutes.",
    ],
    ..Suite::new(
        "kubemq",
        "KubeMQ's patterns against plain MQTT and NATS JetStream",
    )
};

/// The clients of the queue scenes, and of the scenes with pairs.
const PUBLISHERS: usize = 100;
const MEMBERS: usize = 10;
const PAIRS: usize = 20;
const IN_FLIGHT: u16 = 16;
const PAIR_IN_FLIGHT: u16 = 64;
const PAYLOAD_BYTES: usize = 64;

/// Nodes with a second listener that has KubeMQ's grammar, and a gRPC port.
pub(crate) struct Servers {
    trio: Trio,
    kubemq: Vec<SocketAddr>,
    grpc: Vec<SocketAddr>,
}

/// A `Shape` is the same for all nodes, so they are restarted with ports of their own.
fn start(run: &Run<'_>) -> Result<Servers, Failure> {
    let mut trio = Trio::start_as(
        run.program,
        &Shape {
            nodes: run.nodes,
            queue_max: 100_000,
            ..Shape::default()
        },
    )?;
    let mut kubemq = free_addresses(2 * run.nodes)?;
    let grpc = kubemq.split_off(run.nodes);
    for (node, (mqtt, grpc)) in trio.nodes.iter_mut().zip(kubemq.iter().zip(&grpc)) {
        node.reap();
        let file = node.data().with_file_name("config.xml");
        let added = format!(
            "<tcp-listener><port>{}</port><bind-address>127.0.0.1</bind-address><topic-grammar>kubemq</topic-grammar>
            </tcp-listener></listeners><kubemq><grpc><port>{}</port></grpc></kubemq>",
            mqtt.port(),
            grpc.port()
        );
        fs::write(
            &file,
            fs::read_to_string(&file)?.replace("</listeners>", &added),
        )?;
    }
    trio.start_all()?;
    trio.wait_ready()?;
    trio.wait_spread()?;
    Ok(Servers { trio, kubemq, grpc })
}

/// The warm-up and the measured time of a flow.
fn durations() -> (Duration, Duration) {
    (
        Duration::from_millis(pick(2_000, 500)),
        Duration::from_secs(pick(8, 1)),
    )
}
