//! Starts a single node or a cluster as local processes on free ports.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{Read, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use troupemq_cluster::node_id;

use super::delayed_links::DelayedLinks;
use super::environment::{Program, bench_directory, keeps_directories, text};
use super::measure::poll;
use super::process::{Process, output};
use super::slow_flush::{self, SlowFlush};
use super::{Failure, proc};

const READY_WITHIN: Duration = Duration::from_secs(60);
const HTTP_TIMEOUT: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(20);

/// As a queue size, this leaves `max-queue-size` out of the configuration.
pub(crate) const DEFAULT_QUEUE: usize = 0;
/// The grace period that we ship.
pub(crate) const GRACE_PERIOD_S: u32 = 300;

/// Three nodes, or one if the `Shape` says so.
pub(crate) struct Trio {
    pub nodes: Vec<Node>,
    /// The number of shards, as the first node reports it.
    pub shards: u16,
    pub links: Option<DelayedLinks>,
    /// Declared last, so that the nodes end before it is removed.
    _directory: TempDir,
}

/// The settings that vary between benchmarks.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Shape<'a> {
    /// 1 means a single node without a cluster.
    pub nodes: usize,
    /// The queue size of a session, or [`DEFAULT_QUEUE`].
    pub queue_max: usize,
    /// The in-flight window of a subscriber, if it is not the default.
    pub in_flight_max: Option<u16>,
    /// The time for which a queue may exceed its size.
    pub grace_period_s: Option<u32>,
    /// More sections of the configuration.
    pub more: &'a str,
    /// The listener's connect overload protection. Empty turns it off.
    pub protection: &'a str,
    /// A PEM file with a certificate and its key. With it, the listener uses TLS.
    pub keystore: Option<&'a Path>,
    /// The same for the links between the nodes. The certificate must be self-signed.
    pub peer_keystore: Option<&'a Path>,
    /// The port of the first node's REST API.
    pub rest_port: Option<u16>,
    pub slow_flush: Option<&'a SlowFlush>,
    /// The program whose `lab proxy` carries the links between the nodes.
    pub link_proxy: Option<&'a Path>,
}

const UNPROTECTED: &str =
    "<connect-overload-protection><enabled>false</enabled></connect-overload-protection>";

pub(crate) struct Node {
    pub mqtt: SocketAddr,
    /// The port on which it accepts the other nodes.
    pub peer_port: u16,
    /// The directory of a cgroup that the process joins before it starts.
    pub cgroup: Option<PathBuf>,
    name: String,
    http: SocketAddr,
    program: PathBuf,
    slow_flush: Option<SlowFlush>,
    home: PathBuf,
    process: Option<Process>,
}

impl Trio {
    /// Starts three nodes with the given queue size, and waits until all serve.
    pub(crate) fn start(program: &Program, queue_max: usize) -> Result<Self, Failure> {
        Self::start_as(
            program,
            &Shape {
                nodes: 3,
                queue_max,
                more: "",
                ..Shape::default()
            },
        )
    }

    /// Starts the nodes and waits until all serve.
    pub(crate) fn start_as(program: &Program, shape: &Shape<'_>) -> Result<Self, Failure> {
        let directory = tempfile::Builder::new()
            .prefix("nodes-")
            .disable_cleanup(keeps_directories())
            .tempdir_in(bench_directory()?)?;
        let ports: Vec<u16> = free_addresses(4 * shape.nodes)?
            .iter()
            .map(SocketAddr::port)
            .collect();
        let mut nodes = Vec::new();
        for index in 0..shape.nodes {
            let name = format!("node{}", index + 1);
            let home = directory.path().join(&name);
            fs::create_dir_all(&home)?;
            fs::write(home.join("config.xml"), config(index, &ports, shape))?;
            nodes.push(Node {
                mqtt: SocketAddr::from((Ipv4Addr::LOCALHOST, ports[index])),
                http: SocketAddr::from((Ipv4Addr::LOCALHOST, ports[shape.nodes + index])),
                peer_port: ports[2 * shape.nodes + index],
                cgroup: None,
                name,
                program: program.path.clone(),
                slow_flush: shape.slow_flush.cloned(),
                home,
                process: None,
            });
        }
        let (bound, proxied) = ports[2 * shape.nodes..].split_at(shape.nodes);
        let links = shape
            .link_proxy
            .map(|program| DelayedLinks::start(program, proxied, bound))
            .transpose()?;
        let mut trio = Self {
            nodes,
            shards: 0,
            links,
            _directory: directory,
        };
        trio.start_all()?;
        trio.wait_ready()?;
        let samples = trio.nodes[0].samples();
        trio.shards = (0..u16::MAX)
            .take_while(|shard| samples.contains_key(&leader_metric(&shard.to_string())))
            .last()
            .ok_or("the first node reports no shard")?
            + 1;
        Ok(trio)
    }

    pub(crate) fn start_all(&mut self) -> Result<(), Failure> {
        self.nodes.iter_mut().try_for_each(Node::launch)
    }

    /// Waits until all nodes are ready and see all alive.
    pub(crate) fn wait_ready(&self) -> Result<(), Failure> {
        let began = Instant::now();
        for node in &self.nodes {
            loop {
                let samples = node.samples();
                if samples.get("troupemq_ready") == Some(&1.0)
                    && samples.get("com_hivemq_cluster_nodes_count")
                        == Some(&(self.nodes.len() as f64))
                {
                    break;
                }
                if began.elapsed() > READY_WITHIN {
                    return Err(format!(
                        "{} is not ready; its log: {}",
                        node.home.display(),
                        node.log_tail()
                    )
                    .into());
                }
                thread::sleep(POLL);
            }
        }
        Ok(())
    }

    /// Gives each group the leader that the balancer would choose about ten seconds after the
    /// start. If a transfer fails, this waits for the balancer.
    pub(crate) fn spread_now(&self) -> Result<(), Failure> {
        let mut nodes: Vec<&Node> = self.nodes.iter().collect();
        nodes.sort_by_key(|node| node_id(&node.name));
        for (group, node) in self.groups().zip(nodes.iter().cycle()) {
            node.request_leadership(&group)?;
        }
        self.wait_spread()
    }

    /// Makes one node lead all groups. The balancer leaves them there for ten minutes.
    pub(crate) fn move_leaders_to(&self, node: &Node) -> Result<(), Failure> {
        for group in self.groups() {
            node.request_leadership(&group)?;
        }
        poll("one node leads all groups", READY_WITHIN, POLL, || {
            self.leads_all(node)
        })
    }

    pub(crate) fn leads_all(&self, node: &Node) -> bool {
        self.groups_led_by(node) == self.groups().count()
    }

    /// The names of the Raft groups, in the balancer's order.
    fn groups(&self) -> impl Iterator<Item = String> {
        let shards = (0..self.shards).map(|shard| shard.to_string());
        std::iter::once("meta".to_owned()).chain(shards)
    }

    /// Waits until leadership is balanced, which takes some time after a start.
    pub(crate) fn wait_spread(&self) -> Result<(), Failure> {
        if self.nodes.len() != 3 {
            return Ok(());
        }
        let began = Instant::now();
        loop {
            let led: Vec<usize> = self
                .nodes
                .iter()
                .map(|node| self.groups_led_by(node))
                .collect();
            let groups = self.groups().count();
            if led.iter().sum::<usize>() == groups
                && led.iter().all(|led| *led <= groups.div_ceil(3))
            {
                return Ok(());
            }
            if began.elapsed() > READY_WITHIN {
                return Err(format!("leadership is not balanced: {led:?}").into());
            }
            thread::sleep(POLL * 10);
        }
    }

    fn groups_led_by(&self, node: &Node) -> usize {
        let samples = node.samples();
        self.groups()
            .filter(|group| samples.get(&leader_metric(group)) == Some(&1.0))
            .count()
    }

    pub(crate) fn mqtt(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.mqtt).collect()
    }

    /// Waits until every shard has a leader, and returns them.
    pub(crate) fn wait_leaders(&self) -> Result<HashMap<u16, usize>, Failure> {
        let began = Instant::now();
        loop {
            let leaders = self.leaders();
            if leaders.len() == usize::from(self.shards) {
                return Ok(leaders);
            }
            if began.elapsed() > READY_WITHIN {
                return Err(format!("not every shard has a leader: {leaders:?}").into());
            }
            thread::sleep(POLL * 10);
        }
    }

    /// The node that leads each shard, as the leaders themselves say.
    pub(crate) fn leaders(&self) -> HashMap<u16, usize> {
        let mut leaders = HashMap::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let samples = node.samples();
            for shard in 0..self.shards {
                if samples.get(&leader_metric(&shard.to_string())) == Some(&1.0) {
                    leaders.insert(shard, index);
                }
            }
        }
        leaders
    }

    /// The terms of all groups added up: grows with each election.
    pub(crate) fn terms(&self) -> f64 {
        let groups = |node: &Node| {
            let samples = node.samples().into_iter();
            samples
                .filter(|(name, _)| name.starts_with("troupemq_raft_term{"))
                .map(|(_, term)| term)
                .sum::<f64>()
        };
        self.nodes.iter().map(groups).fold(0.0, f64::max)
    }

    /// The sum of a metric over all nodes and labels.
    pub(crate) fn sum(&self, name: &str) -> f64 {
        let of = |node: &Node| {
            let samples = node.samples().into_iter();
            samples
                .filter(|(key, _)| key.split('{').next() == Some(name))
                .map(|(_, value)| value)
                .sum::<f64>()
        };
        self.nodes.iter().map(of).sum()
    }

    pub(crate) fn cpu_time(&self) -> Duration {
        let pids = self.nodes.iter().filter_map(Node::pid);
        pids.filter_map(|pid| proc::cpu_time(pid).ok()).sum()
    }

    pub(crate) fn resident_bytes(&self) -> Vec<u64> {
        self.nodes
            .iter()
            .filter_map(Node::pid)
            .filter_map(|pid| proc::resident_bytes(pid).ok())
            .collect()
    }
}

impl Node {
    pub(crate) fn launch(&mut self) -> Result<(), Failure> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.home.join("log"))?;
        let mut command = slow_flush::command(&self.program, self.slow_flush.as_ref());
        if let Some(cgroup) = &self.cgroup {
            command = slow_flush::command(Path::new("sh"), self.slow_flush.as_ref());
            command
                .args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#])
                .arg(cgroup)
                .arg(&self.program);
        }
        command
            .args(["start", "--log", "info", "--config"])
            .arg(self.home.join("config.xml"))
            .arg("--data")
            .arg(self.data())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.process = Some(Process::start(&mut command)?);
        Ok(())
    }

    /// Sends SIGKILL and returns the time of sending. The process is reaped later.
    pub(crate) fn kill(&mut self) -> Instant {
        if let Some(process) = &self.process {
            let _ = process.child().kill();
        }
        Instant::now()
    }

    /// Kills the process, and waits until it is gone.
    pub(crate) fn reap(&mut self) {
        self.process = None;
    }

    /// SIGSTOP or SIGCONT.
    pub(crate) fn signal(&self, name: &str) -> Result<Instant, Failure> {
        self.process
            .as_ref()
            .ok_or("the node is not running")?
            .signal(name)?;
        Ok(Instant::now())
    }

    /// Asks for a transfer of the group's leadership to this node. A refusal is no error.
    fn request_leadership(&self, group: &str) -> Result<(), Failure> {
        Command::new(&self.program)
            .args(["cluster", "transfer-leadership"])
            .args(["--group", group, "--to", &self.name])
            .arg("--data")
            .arg(self.data())
            .output()?;
        Ok(())
    }

    /// Runs a command of the program on this node, and returns its output.
    pub(crate) fn run_command(
        &self,
        arguments: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> Result<String, Failure> {
        let mut command = Command::new(&self.program);
        output(command.args(arguments).arg("--data").arg(self.data()))
    }

    /// Takes a backup, and returns its size.
    pub(crate) fn backup_bytes(&self) -> Result<u64, Failure> {
        let file = self.home.join("backup");
        self.run_command(["backup", "create", "--output", &file.to_string_lossy()])?;
        Ok(fs::metadata(file)?.len())
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.home.join("data")
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// The metric samples by name with labels. Empty if the node does not respond.
    pub(crate) fn samples(&self) -> HashMap<String, f64> {
        let page = get(self.http, "/metrics").unwrap_or_default();
        let lines = page.lines().filter(|line| !line.starts_with('#'));
        lines
            .filter_map(|line| {
                line.rsplit_once(' ')
                    .and_then(|(name, value)| Some((name.to_owned(), value.parse().ok()?)))
            })
            .collect()
    }

    /// The last lines of its log.
    pub(crate) fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.home.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }
}

fn leader_metric(group: &str) -> String {
    format!("troupemq_raft_is_leader{{group=\"{group}\"}}")
}

/// Distinct loopback addresses that were free a moment ago.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, Failure> {
    let listeners = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<Result<Vec<_>, _>>()?;
    Ok(listeners
        .iter()
        .map(TcpListener::local_addr)
        .collect::<Result<_, _>>()?)
}

pub(crate) fn free_address() -> Result<SocketAddr, Failure> {
    Ok(free_addresses(1)?[0])
}

fn get(address: SocketAddr, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect_timeout(&address, HTTP_TIMEOUT).ok()?;
    stream.set_read_timeout(Some(HTTP_TIMEOUT)).ok()?;
    write!(
        stream,
        "GET {path} HTTP/1.0\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    )
    .ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).ok()?;
    Some(String::from_utf8_lossy(&answer).into_owned())
}

pub(crate) fn queue_size_element(queue_max: usize) -> String {
    if queue_max == DEFAULT_QUEUE {
        return String::new();
    }
    format!("<max-queue-size>{queue_max}</max-queue-size>")
}

/// Ports: MQTT of all nodes, then HTTP, then peers, then the proxies of their links.
fn config(index: usize, ports: &[u16], shape: &Shape<'_>) -> String {
    let Shape {
        nodes,
        queue_max,
        in_flight_max,
        grace_period_s,
        more,
        protection,
        keystore,
        peer_keystore,
        rest_port,
        slow_flush: _,
        link_proxy,
    } = *shape;
    let queue_size = queue_size_element(queue_max);
    let in_flight = in_flight_max
        .map(|max| format!("<max-in-flight>{max}</max-in-flight>"))
        .unwrap_or_default();
    let grace_period = grace_period_s
        .map(|seconds| format!("<grace-period>{seconds}</grace-period>"))
        .unwrap_or_default();
    let protection = if protection.is_empty() {
        UNPROTECTED
    } else {
        protection
    };
    let listener = if keystore.is_some() {
        "tls-tcp-listener"
    } else {
        "tcp-listener"
    };
    let tls = keystore
        .map(|path| {
            format!(
                "<tls><keystore><path>{}</path></keystore></tls>",
                path.display()
            )
        })
        .unwrap_or_default();
    let peer_tls = peer_keystore
        .map(|path| {
            format!(
                "<tls><keystore><path>{0}</path></keystore><truststore><path>{0}</path></truststore>\
                 <hostname-verification>false</hostname-verification></tls>",
                path.display()
            )
        })
        .unwrap_or_default();
    let rest_api = rest_port
        .filter(|_| index == 0)
        .map(|port| {
            format!(
                "<rest-api><enabled>true</enabled><listeners><http><port>{port}</port>\
                 <bind-address>127.0.0.1</bind-address></http></listeners></rest-api>"
            )
        })
        .unwrap_or_default();
    let mut cluster = String::new();
    if nodes > 1 {
        let mut peers = String::new();
        let (bound, proxied) = ports[2 * nodes..].split_at(nodes);
        let advertised = if link_proxy.is_some() { proxied } else { bound };
        for port in advertised {
            _ = write!(
                peers,
                "<node><host>127.0.0.1</host><port>{port}</port></node>"
            );
        }
        let shards = text("TROUPEMQ_BENCH_SHARDS")
            .map(|count| format!("<shards>{count}</shards>"))
            .unwrap_or_default();
        cluster = format!(
            "    <cluster><enabled>true</enabled><node-name>node{}</node-name><secret>only-for-the-bench-on-loopback</secret>
        <transport><tcp><bind-address>127.0.0.1</bind-address><bind-port>{}</bind-port>
            <external-port>{}</external-port>{peer_tls}</tcp></transport>
        <discovery><static>{peers}</static></discovery>{shards}</cluster>\n",
            index + 1,
            bound[index],
            advertised[index],
        );
    }
    format!(
        "<hivemq>
    <listeners><{listener}><port>{}</port><bind-address>127.0.0.1</bind-address>
        {protection}{tls}</{listener}></listeners>
    <http><port>{}</port><bind-address>127.0.0.1</bind-address></http>
    <mqtt>
        <receive-maximum><server-receive-maximum>1024</server-receive-maximum></receive-maximum>
        <queued-messages>{queue_size}{in_flight}{grace_period}</queued-messages>
    </mqtt>
{cluster}    <persistence><mode>file</mode></persistence>
{rest_api}{more}</hivemq>
",
        ports[index],
        ports[nodes + index],
    )
}
