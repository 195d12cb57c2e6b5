//! Runs three nodes of RabbitMQ or NATS on free loopback ports, and kills them on drop.

pub mod rabbitmq;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use self::rabbitmq::Epmd;
use super::broker::program::{BrokerProgram, Kind};
use super::broker::{LOG, wait_until_ready};
use crate::common::environment::{bench_directory, keeps_directories};
use crate::common::nodes::free_addresses;
use crate::common::process::Process;
use crate::common::slow_flush::{self, SlowFlush};
use crate::common::{Failure, nats};

const NODES: usize = 3;
const READY_WITHIN: Duration = Duration::from_secs(90);

/// The fields are dropped in this order. A RabbitMQ node that outlived its epmd would start
/// another.
pub struct PeerCluster {
    pub mqtt: Vec<SocketAddr>,
    pub nodes: Vec<Process>,
    epmd: Option<Epmd>,
    directory: TempDir,
}

/// The directory and addresses of one node.
struct NodePlan<'a> {
    index: usize,
    home: &'a Path,
    mqtt: SocketAddr,
    /// The address on which each node accepts the others.
    cluster: &'a [SocketAddr],
    slow_flush: Option<&'a SlowFlush>,
}

impl PeerCluster {
    /// Starts the nodes, and waits until each accepts an MQTT client.
    pub fn start(program: &BrokerProgram, slow_flush: Option<&SlowFlush>) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new()
            .prefix("peers-")
            .disable_cleanup(keeps_directories())
            .tempdir_in(bench_directory()?)?;
        let epmd = (program.kind == Kind::Rabbitmq)
            .then(|| Epmd::start(&program.path))
            .transpose()?;
        let mut mqtt = free_addresses(3 * NODES)?;
        let nats_clients = mqtt.split_off(2 * NODES);
        let cluster = mqtt.split_off(NODES);
        let mut peers = Self {
            mqtt,
            nodes: Vec::new(),
            epmd,
            directory,
        };
        for (index, nats_client) in nats_clients.into_iter().enumerate() {
            let home = peers.home(index);
            fs::create_dir(&home)?;
            let plan = NodePlan {
                index,
                home: &home,
                mqtt: peers.mqtt[index],
                cluster: &cluster,
                slow_flush,
            };
            let mut command = match &peers.epmd {
                Some(epmd) => rabbitmq::configure(&program.path, &plan, epmd)?,
                None => configure_nats(&program.path, &plan, nats_client)?,
            };
            let log = File::create(home.join(LOG))?;
            command
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log);
            peers.nodes.push(Process::start_with(
                &mut command,
                Some(peers.directory.path()),
            )?);
        }
        for (index, node) in peers.nodes.iter().enumerate() {
            wait_until_ready(node, peers.mqtt[index], &peers.home(index), READY_WITHIN)?;
        }
        Ok(peers)
    }

    /// Copies the nodes' logs to a directory that outlives the cluster, and returns it.
    pub fn keep_logs(&self) -> Result<PathBuf, Failure> {
        let kept = self.directory.path().with_extension("logs");
        fs::create_dir_all(&kept)?;
        for index in 0..NODES {
            fs::copy(
                self.home(index).join(LOG),
                kept.join(format!("node{index}.log")),
            )?;
        }
        Ok(kept)
    }

    fn home(&self, index: usize) -> PathBuf {
        self.directory.path().join(format!("node{index}"))
    }
}

/// Writes a node's configuration, and returns the command that starts it. With the default
/// `ack_wait`, a delivery that a killed node took with it would be repeated only after 30 s.
fn configure_nats(
    program: &Path,
    plan: &NodePlan<'_>,
    client: SocketAddr,
) -> Result<Command, Failure> {
    let server = nats::config(plan.index, client, plan.cluster, &plan.home.join("data"));
    let file = plan.home.join("nats.conf");
    fs::write(
        &file,
        format!(
            "{server}mqtt {{ listen: {}, stream_replicas: {NODES}, ack_wait: \"5s\" }}\n",
            plan.mqtt
        ),
    )?;
    let mut command = slow_flush::command(program, plan.slow_flush);
    command.arg("-c").arg(file);
    Ok(command)
}
