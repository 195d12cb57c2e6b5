//! Runs three nodes of RabbitMQ, NATS or rmqtt on free loopback ports, and kills them on drop.

pub(crate) mod nats;
pub(crate) mod rabbitmq;
pub(crate) mod rmqtt;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;
use troupemq_load::TargetPlan;

use self::rabbitmq::Epmd;
use super::broker::program::{BrokerProgram, Kind};
use super::broker::{LOG, wait_until_ready};
use super::logins::{self, Login};
use crate::common::environment::{bench_directory, keeps_directories};
use crate::common::nodes::free_addresses;
use crate::common::process::Process;
use crate::common::slow_flush::SlowFlush;
use crate::common::{Failure, keystore};

const NODES: usize = 3;
const READY_WITHIN: Duration = Duration::from_secs(90);

/// The fields are dropped in this order. A RabbitMQ node that outlived its epmd would start
/// another.
pub(crate) struct PeerCluster {
    pub mqtt: Vec<SocketAddr>,
    kind: Kind,
    native: Vec<SocketAddr>,
    /// The TLS settings and the login with which a client gets in.
    client: TargetPlan,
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
    /// The address of each node for the NATS protocol, or for rmqtt's gRPC.
    native: &'a [SocketAddr],
    slow_flush: Option<&'a SlowFlush>,
    security: Option<&'a Security>,
}

/// The key and the users of a cluster whose clients need TLS and a login.
pub(crate) struct Security {
    pub files: TempDir,
    keystore: PathBuf,
    logins: Vec<Login>,
}

impl Security {
    pub(crate) fn create(users: usize) -> Result<Self, Failure> {
        let files = TempDir::new()?;
        Ok(Self {
            keystore: keystore::ecdsa(files.path())?,
            logins: logins::generate(files.path(), users)?,
            files,
        })
    }

    /// It logs in as the last user, because RabbitMQ imports the users while it starts.
    fn client(&self) -> TargetPlan {
        logins::client(self.logins.last())
    }
}

impl PeerCluster {
    /// Starts the nodes, and waits until each accepts an MQTT client.
    pub(crate) fn start(
        program: &BrokerProgram,
        slow_flush: Option<&SlowFlush>,
        security: Option<&Security>,
    ) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new()
            .prefix("peers-")
            .disable_cleanup(keeps_directories())
            .tempdir_in(bench_directory()?)?;
        let epmd = (program.kind == Kind::Rabbitmq)
            .then(|| Epmd::start(&program.path))
            .transpose()?;
        let mut mqtt = free_addresses(3 * NODES)?;
        let native = mqtt.split_off(2 * NODES);
        let cluster = mqtt.split_off(NODES);
        let mut peers = Self {
            mqtt,
            kind: program.kind,
            native,
            client: security.map(Security::client).unwrap_or_default(),
            nodes: Vec::new(),
            epmd,
            directory,
        };
        for index in 0..NODES {
            if program.kind == Kind::Rmqtt && index > 0 {
                thread::sleep(rmqtt::START_INTERVAL);
            }
            let home = peers.home(index);
            fs::create_dir(&home)?;
            let plan = NodePlan {
                index,
                home: &home,
                mqtt: peers.mqtt[index],
                cluster: &cluster,
                native: &peers.native,
                slow_flush,
                security,
            };
            let mut command = match &peers.epmd {
                Some(epmd) => rabbitmq::configure(&program.path, &plan, epmd)?,
                None if program.kind == Kind::Rmqtt => rmqtt::configure(&program.path, &plan)?,
                None => nats::configure(program, &plan)?,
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
            wait_until_ready(
                node,
                peers.mqtt[index],
                peers.client.clone(),
                &peers.home(index),
                READY_WITHIN,
            )?;
        }
        if program.kind == Kind::Rmqtt {
            rmqtt::wait_for_cluster(&peers.mqtt, peers.client.clone())?;
        }
        Ok(peers)
    }

    /// The node whose failure causes an election on the path of a message.
    pub(crate) fn leader(&self) -> Result<usize, Failure> {
        match self.kind {
            Kind::Nats | Kind::NatsSync => nats::leader(self.native[0], &self.client),
            Kind::Rmqtt => Ok(rmqtt::LEADER),
            // A quorum queue's first leader is the node of its subscriber, so that of the backend
            // fails in every round.
            _ => Ok(0),
        }
    }

    /// Copies the nodes' logs to a directory that outlives the cluster, and returns it.
    pub(crate) fn keep_logs(&self) -> Result<PathBuf, Failure> {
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
