//! Runs three nodes of RabbitMQ or NATS on free loopback ports, and kills them on drop.

pub(crate) mod rabbitmq;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use troupemq_load::{TargetPlan, TlsPlan};

use self::rabbitmq::Epmd;
use super::broker::program::{BrokerProgram, Kind};
use super::broker::{LOG, wait_until_ready};
use super::logins::{self, Login};
use crate::common::environment::{bench_directory, keeps_directories};
use crate::common::nodes::free_addresses;
use crate::common::process::Process;
use crate::common::slow_flush::{self, SlowFlush};
use crate::common::{Failure, keystore, nats};

const NODES: usize = 3;
const READY_WITHIN: Duration = Duration::from_secs(90);

/// The fields are dropped in this order. A RabbitMQ node that outlived its epmd would start
/// another.
pub(crate) struct PeerCluster {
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
        let login = self.logins.last();
        TargetPlan {
            tls: Some(TlsPlan {
                ca_file: None,
                insecure: true,
                identity: None,
                server_name: None,
                resume: false,
            }),
            username: login.map(|login| login.name.clone()),
            password: login.map(|login| login.password.clone()),
            ..TargetPlan::default()
        }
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
                security,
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
            let client = security.map(Security::client).unwrap_or_default();
            wait_until_ready(
                node,
                peers.mqtt[index],
                client,
                &peers.home(index),
                READY_WITHIN,
            )?;
        }
        Ok(peers)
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

/// Writes a node's configuration, and returns the command that starts it. With the default
/// `ack_wait`, a delivery that a killed node took with it would be repeated only after 30 s.
fn configure_nats(
    program: &Path,
    plan: &NodePlan<'_>,
    client: SocketAddr,
) -> Result<Command, Failure> {
    let server = nats::config(plan.index, client, plan.cluster, &plan.home.join("data"));
    let (users, tls) = plan.security.map(nats_security).unwrap_or_default();
    let file = plan.home.join("nats.conf");
    fs::write(
        &file,
        format!(
            "{server}{users}mqtt {{ {tls}listen: {}, stream_replicas: {NODES}, ack_wait: \"5s\" }}\n",
            plan.mqtt
        ),
    )?;
    let mut command = slow_flush::command(program, plan.slow_flush);
    command.arg("-c").arg(file);
    Ok(command)
}

/// The section of the users, and the listener's setting for TLS. Both allow a handshake as much time
/// as the clients do.
fn nats_security(
    Security {
        keystore, logins, ..
    }: &Security,
) -> (String, String) {
    let user = |Login { name, password }: &Login| {
        format!("{{ user: {name:?}, password: {password:?} }}\n")
    };
    let users: String = logins.iter().map(user).collect();
    (
        format!("authorization {{ timeout: 20, users: [\n{users}] }}\n"),
        format!("tls {{ cert_file: {keystore:?}, key_file: {keystore:?}, timeout: 20 }}, "),
    )
}
