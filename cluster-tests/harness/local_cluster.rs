//! The three nodes of `make cluster`, for the tests of the manual's pages.

use std::collections::HashMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use troupemq_config::settings::SHARDS;

use crate::harness::script::run;
use crate::harness::{SOON, http, ports, program, repository, wait};

/// The MQTT, WebSocket, HTTP, cluster and REST API ports that `config/cluster` gives the three
/// nodes.
pub(crate) const PORTS: [[u16; 3]; 5] = [
    [1883, 1884, 1885],
    [8000, 8001, 8002],
    [8080, 8081, 8082],
    [7001, 7002, 7003],
    [8888, 8889, 8890],
];
pub(crate) const MQTT: [u16; 3] = PORTS[0];
const HTTP: [u16; 3] = PORTS[2];
const START: Duration = Duration::from_secs(60);
/// The number of Raft groups: the shards and `meta`.
const GROUPS: usize = SHARDS as usize + 1;

/// `make cluster`, running in a temporary directory on free ports.
pub(crate) struct Cluster {
    folder: tempfile::TempDir,
    /// The free port that replaces each documented one.
    pub ports: HashMap<u16, u16>,
    make: Child,
}

impl Cluster {
    pub(crate) fn start() -> Self {
        let folder = tempfile::Builder::new()
            .prefix("local-cluster-")
            .tempdir()
            .expect("a directory");
        let path = folder.path();
        let ports: HashMap<u16, u16> = PORTS
            .iter()
            .flatten()
            .map(|port| (*port, ports::reserve()))
            .collect();
        fs::create_dir_all(path.join("target/fast")).expect("a directory");
        symlink(program(), path.join("target/fast/troupemq")).expect("a link");
        symlink(repository().join("Makefile"), path.join("Makefile")).expect("a link");
        let to = path.join("config/cluster");
        fs::create_dir_all(&to).expect("a directory");
        let files = ["node1.xml", "node2.xml", "node3.xml"];
        for file in files {
            let text =
                fs::read_to_string(repository().join("config/cluster").join(file)).expect("a file");
            fs::write(to.join(file), with_ports(&text, &ports)).expect("a file");
        }
        fs::copy(
            repository().join("config/cluster/run.sh"),
            to.join("run.sh"),
        )
        .expect("a file");
        // The broker is already built, so `true` stands in for cargo.
        let mut make = Command::new("make");
        make.args(["-s", "CARGO=true", "cluster"])
            .current_dir(path)
            .stdin(Stdio::null());
        let log = fs::File::create(path.join("make.log")).expect("a file");
        let make = make
            .stdout(log.try_clone().expect("a file"))
            .stderr(log)
            .spawn()
            .expect("make starts");
        Self {
            folder,
            ports,
            make,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }

    /// A shell that runs `script` against this cluster, and stops at the first failure.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let script = with_ports(script, &self.ports);
        let mut shell = Command::new("bash");
        shell
            .args(["-ec", &format!("PATH=$PWD/target/fast:$PATH\n{script}")])
            .current_dir(self.path());
        shell
    }

    fn http(&self, index: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.ports[&HTTP[index]]))
    }

    fn samples(&self, index: usize) -> Option<HashMap<String, f64>> {
        let (status, page) = http::get(self.http(index), "/metrics")?;
        (status == 200).then(|| http::samples(&page))
    }

    pub(crate) fn wait_ready(&self, nodes: &[usize]) {
        wait::until("the addresses are printed", START, || {
            self.log().contains("Ctrl-C stops").then_some(())
        });
        for index in nodes {
            wait::until("the node is ready and sees its peers", START, || {
                let (status, _) = http::get(self.http(*index), "/api/v1/health/readiness")?;
                let alive = self
                    .samples(*index)?
                    .get("com_hivemq_cluster_nodes_count")
                    .copied();
                (status == 200 && alive == Some(nodes.len() as f64)).then_some(())
            });
        }
    }

    /// Moves all leadership to the first node. It leads after bootstrap, but a busy machine can
    /// cause elections.
    pub(crate) fn lead(&self, name: &str) {
        wait::until("the first node leads all groups", SOON, || {
            if by_group(&self.samples(0)?, "is_leader")
                .iter()
                .filter(|value| **value == 1.0)
                .count()
                == GROUPS
            {
                return Some(());
            }
            let mut command = Command::new(program());
            command.args([
                "cluster",
                "transfer-leadership",
                "--to",
                name,
                "--data",
                "data-cluster/node2",
            ]);
            run(command.current_dir(self.path()), SOON);
            None
        });
    }

    /// Waits until the cluster has `count` subscriptions in total.
    pub(crate) fn wait_subscriptions(&self, count: usize) {
        wait::until(&format!("{count} subscriptions"), SOON, || {
            let of = |index| {
                self.samples(index)?
                    .get("com_hivemq_subscriptions_overall_current")
                    .copied()
            };
            let sum: f64 = (0..3).map(of).sum::<Option<f64>>()?;
            (sum == count as f64).then_some(())
        });
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.path().join("make.log")).unwrap_or_default()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for name in ["node1", "node2", "node3"] {
            let pid = fs::read_to_string(self.path().join(format!("data-cluster/{name}.pid")))
                .unwrap_or_default();
            if let Some(pid) = pid.trim().parse().ok().and_then(Pid::from_raw) {
                _ = kill_process(pid, Signal::KILL);
            }
        }
        // `make` exits when the last node has exited.
        _ = self.make.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

/// Replaces each number in `text` that is a key of `ports`.
pub(crate) fn with_ports(text: &str, ports: &HashMap<u16, u16>) -> String {
    let mut made = String::new();
    for part in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let number = part.trim_end_matches(|c: char| !c.is_ascii_digit());
        match number.parse().ok().and_then(|port: u16| ports.get(&port)) {
            Some(port) => made += &part.replacen(number, &port.to_string(), 1),
            None => made += part,
        }
    }
    made
}

/// The values of one metric, for all Raft groups.
fn by_group(samples: &HashMap<String, f64>, name: &str) -> Vec<f64> {
    let prefix = format!("troupemq_raft_{name}{{");
    samples
        .iter()
        .filter(|(series, _)| series.starts_with(&prefix))
        .map(|(_, value)| *value)
        .collect()
}
