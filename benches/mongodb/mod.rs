//! The MongoDB sink against a paho subscriber that writes batches with pymongo.
//!
//! Each drains the same backlog from one node into one `mongod`, with majority and journal and
//! batches of up to 200. `TROUPEMQ_MONGOD` and `TROUPEMQ_PYTHON` name the programs, and
//! `common/environment.rs` lists the other variables.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::{self, Program, pick};
use crate::common::nodes::{Shape, Trio, free_address};
use crate::common::process::Process;
use crate::common::report::Report;
use crate::common::sinks::{self, PAYLOAD, tool};
use crate::common::suite::{Scene, Suite};

const RATIO_MIN: f64 = 2.0;

pub(crate) const SUITE: Suite = Suite {
    scenes: &[Scene::new(
        "sink",
        "its rate against paho with pymongo",
        |run| compare(run.program, run.report),
    )],
    feature: Some("mongodb"),
    ..Suite::new("mongodb", "the MongoDB sink")
};

fn compare(program: &Program, report: &mut Report) -> Result<(), Failure> {
    let messages = pick(200_000, 20_000);
    let port = free_address()?.port();
    let uri = format!("mongodb://127.0.0.1:{port}");
    let sink = "<mongo-sink><topic>readings</topic><database>troupemq_bench</database><collection>sink</collection></mongo-sink>";
    let more = format!("<mongodb><uri>{uri}</uri>{sink}</mongodb>");
    let trio = Trio::start_as(
        program,
        &Shape {
            nodes: 1,
            queue_max: messages,
            more: &more,
            ..Shape::default()
        },
    )?;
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
    report.add(
        "sink",
        program.name,
        format!("{sink_rate:.0} messages/s"),
        None,
    );

    let mqtt_port = node.port().to_string();
    let subscriber = |more: &[&str]| {
        sinks::subscriber_rate(
            "mongodb/subscriber.py",
            &[&[&*uri, &*mqtt_port], more].concat(),
        )
    };
    let durable = subscriber(&["durable", &messages.to_string()])?;
    let early = subscriber(&["early", &messages.to_string(), "--early-ack"])?;
    report.add(
        "subscriber that acknowledges after the write",
        "pymongo",
        format!("{durable:.0} messages/s"),
        None,
    );
    report.add(
        "subscriber that acknowledges before the write",
        "pymongo",
        format!("{early:.0} messages/s"),
        None,
    );
    let goal = (
        format!("at least {RATIO_MIN}"),
        sink_rate >= RATIO_MIN * durable,
    );
    report.add(
        "sink / equally durable subscriber",
        program.name,
        format!("{:.1}", sink_rate / durable),
        Some(goal),
    );
    report.add(
        "sink / subscriber that acknowledges early",
        program.name,
        format!("{:.1}", sink_rate / early),
        None,
    );
    Ok(())
}

fn start_mongod(port: u16, data: &Path) -> Result<Process, Failure> {
    let mut command = Command::new(tool(
        "TROUPEMQ_MONGOD",
        ".peers/mongodb/bin/mongod",
        "mongod",
    ));
    command.args([
        "--bind_ip",
        "127.0.0.1",
        "--port",
        &port.to_string(),
        "--nounixsocket",
        "--wiredTigerCacheSizeGB",
        "0.5",
    ]);
    Process::start(command.arg("--dbpath").arg(data).stdout(Stdio::null()))
        .map_err(|error| format!("{error}, or set TROUPEMQ_MONGOD").into())
}
