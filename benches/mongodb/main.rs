//! The MongoDB sink against a paho subscriber that writes batches with pymongo.
//!
//! Each drains the same backlog from one node into one `mongod`, with majority and journal and
//! batches of up to 200. `TROUPEMQ_MONGOD` and `TROUPEMQ_PYTHON` name the programs, and
//! `common/environment.rs` lists the other variables.

// Like a test, a benchmark prints and may panic on a broken assumption.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
// Sleeping is needed: other processes must be polled.
#![allow(clippy::disallowed_methods)]

#[path = "../stored_queues/client.rs"]
#[allow(dead_code, reason = "shared with another benchmark")]
mod client;
#[path = "../common/mod.rs"]
mod common;

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Instant;

use client::Client;
use common::Failure;
use common::environment::{self, Program};
use common::nodes::{Shape, Trio};
use common::report::Report;
use common::sinks::{self, PAYLOAD, tool};

const RATIO_MIN: f64 = 2.0;

/// Killed when it is dropped.
struct Mongod(Child);

impl Drop for Mongod {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn main() -> ExitCode {
    common::exit("mongodb", run)
}

/// Returns false if the goal was missed.
fn run() -> Result<bool, Failure> {
    let (began, quick, program) = (Instant::now(), environment::is_quick(), Program::under_test()?);
    let mut report = Report::new(&(environment::variables(&[]).concat() + "make bench-mongodb"), quick);
    let messages = if quick { 20_000 } else { 200_000 };
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let uri = format!("mongodb://127.0.0.1:{port}");
    let sink = "<mongo-sink><topic>readings</topic><database>troupemq_bench</database><collection>sink</collection></mongo-sink>";
    let more = format!("<mongodb><uri>{uri}</uri>{sink}</mongodb>");
    let trio = Trio::start_as(&program, &Shape { nodes: 1, queue_max: messages, more: &more, ..Shape::default() })?;
    let node = trio.nodes[0].mqtt;

    // The server starts afterwards, so that all three queues fill.
    for name in ["durable", "early"] {
        let mut subscriber = Client::connect(node, name, true);
        subscriber.subscribe("readings");
        subscriber.disconnect();
    }
    let mut publisher = Client::connect(node, "publisher", false);
    (0..messages).for_each(|_| publisher.publish("readings", PAYLOAD));
    publisher.await_acknowledgements();
    let data = tempfile::tempdir_in(environment::bench_directory()?)?;
    let _mongod = start_mongod(port, data.path())?;

    let sink_rate = sinks::delivery_rate(&trio, messages)?;
    report.add("sink", program.name, format!("{sink_rate:.0} messages/s"), None);

    let mqtt_port = node.port().to_string();
    let subscriber = |more: &[&str]| sinks::subscriber_rate("mongodb/subscriber.py", &[&[&*uri, &*mqtt_port], more].concat());
    let (durable, early) =
        (subscriber(&["durable", &messages.to_string()])?, subscriber(&["early", &messages.to_string(), "--early-ack"])?);
    report.add("subscriber that acknowledges after the write", "pymongo", format!("{durable:.0} messages/s"), None);
    report.add("subscriber that acknowledges before the write", "pymongo", format!("{early:.0} messages/s"), None);
    let goal = (format!("at least {RATIO_MIN}"), sink_rate >= RATIO_MIN * durable);
    report.add("sink / equally durable subscriber", program.name, format!("{:.1}", sink_rate / durable), Some(goal));
    report.add("sink / subscriber that acknowledges early", program.name, format!("{:.1}", sink_rate / early), None);
    Ok(report.finish(began.elapsed()))
}

fn start_mongod(port: u16, data: &Path) -> Result<Mongod, Failure> {
    let mut command = Command::new(tool("TROUPEMQ_MONGOD", ".peers/mongodb/bin/mongod", "mongod"));
    command.args(["--bind_ip", "127.0.0.1", "--port", &port.to_string(), "--nounixsocket", "--wiredTigerCacheSizeGB", "0.5"]);
    let child = command.arg("--dbpath").arg(data).stdout(Stdio::null()).spawn();
    Ok(Mongod(child.map_err(|error| format!("mongod does not start: {error}; install it, or set TROUPEMQ_MONGOD"))?))
}
