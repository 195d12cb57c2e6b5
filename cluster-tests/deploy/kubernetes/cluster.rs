//! Starts nodes as the chart's pods would run: with its `config.xml` and environment, one address
//! per node, and host names that resolve as the headless Service's would.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use troupemq_mqtt::packet::Connect;
use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::{Config, Files};
use crate::harness::memory_limit::MIB;
use crate::harness::node::{Node, private_hosts};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, http, ports, program, wait};
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::relay::Way;
use crate::storage::disk::cluster_failures::leave_out;

use super::manifest::{Manifest, list, number, text};
use super::pod::{Pod, contents};
use super::sets::{CERT_MANAGER, CLUSTER_TLS, MONITORING, SMALL};
use super::tools::{succeeded, tools};

/// Time allowed for a replica to join and become a voter on a busy machine.
const JOINED: Duration = Duration::from_secs(60);
/// The exit status of a node that is restarted after leaving the cluster.
const WRONG_CONFIGURATION: i32 = 2;
const PORTS: [&str; 10] = [
    "listeners.mqtt.port",
    "listeners.websocket.port",
    "tls.mqttPort",
    "tls.websocketPort",
    "cluster.port",
    "http.port",
    "health.port",
    "prometheus.port",
    "restApi.port",
    "restApi.localPort",
];
/// A stub for the uses of kubectl in `Pods::shell`.
const KUBECTL: &str = r#"
kubectl() {
  case $* in
    "-n mqtt exec"*" troupemq-0 -- troupemq "*) while [ "$1" != -- ]; do shift; done; "$TROUPEMQ" "${@:3}" ;;
    "-n mqtt get secret troupemq-users "*'{.data.password}') printf %s "$USERS_PASSWORD" | base64 ;;
    "-n mqtt get secret troupemq-users "*'{.data.credentials\.xml}') printf %s "$USERS_FILE" | base64 ;;
    "-n mqtt rollout status "*) ;;
    *) echo "no stub for: kubectl $*" >&2 && return 1 ;;
  esac
}
"#;

/// The pods of one release.
pub(crate) struct Pods {
    pub manifest: Manifest,
    /// The argument of helm that gives the pods free ports.
    pub own_ports: String,
    nodes: Vec<Node>,
    hosts: PathBuf,
    /// The memory limit of the pods that are launched from now on.
    memory_bytes: Option<u64>,
    pub pki: Pki,
    /// Declared last, so that the nodes stop before their files are deleted.
    home: tempfile::TempDir,
}

/// Prints the reason and returns `None` if the chart cannot be rendered or per-process host names
/// are unavailable.
pub(crate) fn pods(test: &str, values: &str) -> Option<Pods> {
    let tools = tools(test)?;
    if !private_hosts() {
        leave_out("a mount namespace is not permitted here");
        return None;
    }
    let own_ports = format!(
        "--set={}",
        PORTS
            .map(|name| format!("{name}={}", ports::reserve()))
            .join(",")
    );
    let rendered = succeeded(test, tools.template(values, &[&own_ports]));
    let manifest = tools.objects(&[rendered]).remove(0);
    let home = tempfile::Builder::new()
        .prefix("troupemq-")
        .tempdir()
        .expect("a directory");
    let hosts = home.path().join("hosts");
    let pods = Pods {
        manifest,
        own_ports,
        nodes: Vec::new(),
        hosts,
        memory_bytes: None,
        pki: Pki::new(),
        home,
    };
    pods.resolve(0);
    Some(pods)
}

/// Addresses that no other test listens on.
fn ip(ordinal: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 101 + ordinal as u8)
}

impl Pods {
    /// Publishes the pod names and the Service name, as the headless Service would.
    fn resolve(&self, count: usize) {
        let set = self.manifest.stateful_set();
        let pod = text(&set["metadata"]["name"]);
        let peers = text(&set["spec"]["serviceName"]);
        let names = (0..count)
            .map(|ordinal| format!("{0} {pod}-{ordinal}.{peers}\n{0} {peers}\n", ip(ordinal)));
        // The seed Service forwards to any pod.
        let text: String = std::iter::once(format!("127.0.0.1 localhost\n{} {pod}-seed\n", ip(0)))
            .chain(names)
            .collect();
        // Overwritten in place, because the file is bind-mounted.
        fs::write(&self.hosts, text).expect("a file");
    }

    /// Starts the next pod without waiting for it.
    pub(crate) fn launch(&mut self, expected_nodes: usize) {
        let ordinal = self.nodes.len();
        let root = self.home.path().join(ordinal.to_string());
        let pod = Pod::new(&self.manifest, ordinal, &root, &self.pki);
        // Each pod has its own loopback interface, so its address stands in for that too.
        let address = ip(ordinal).to_string();
        let config = pod
            .config
            .replace(">127.0.0.1</bind", ">0.0.0.0</bind")
            .replace("0.0.0.0", &address);
        let files = Files {
            config,
            declared: None,
        };
        let mut node = Node::within(
            &root.join("home"),
            &pod.name,
            Config {
                files: Some(files),
                ..Config::default()
            },
        );
        node.hosts = Some(self.hosts.clone());
        node.env = pod
            .env
            .into_iter()
            .map(|(name, value)| (name, value.replace("127.0.0.1", &address)))
            .collect();
        let founders = node
            .env
            .iter_mut()
            .find(|(name, _)| name == "EXPECTED_NODES")
            .expect("the number of founders");
        founders.1 = expected_nodes.to_string();
        if let Some(bytes) = self.memory_bytes
            && !node.limit_memory(bytes)
        {
            self.memory_bytes = None;
        }
        self.nodes.push(node);
        self.resolve(self.nodes.len());
        self.nodes[ordinal].launch();
    }

    /// Restarts the only pod from a new manifest, with its data.
    pub(crate) fn upgrade(&mut self, manifest: Manifest) {
        assert_eq!(self.nodes.len(), 1);
        assert!(self.nodes.remove(0).stop().success());
        self.manifest = manifest;
        self.launch(1);
        self.wait_ready(0);
    }

    /// Runs shell commands and returns their output. `kubectl exec` gets the first pod's
    /// environment, and port 11883 leads to that pod.
    pub(crate) fn shell(&self, script: &str) -> String {
        let mut command = Command::new("bash");
        command
            .env_clear()
            .env("PATH", std::env::var("PATH").unwrap_or_default());
        command
            .envs(self.nodes[0].env.clone())
            .env("TROUPEMQ", program());
        if let Some(users) = self.manifest.find("Secret", "troupemq-users").map(contents) {
            command
                .env("USERS_PASSWORD", &users["password"])
                .env("USERS_FILE", &users["credentials.xml"]);
        }
        let pod = format!(
            "-h {} -p {}",
            ip(0),
            self.manifest.port("mqtt").unwrap_or_default()
        );
        let script = format!("{KUBECTL}{}", script.replace("-h 127.0.0.1 -p 11883", &pod));
        succeeded(
            &script,
            run(command.args(["-euo", "pipefail", "-c", &script]), JOINED),
        )
    }

    pub(crate) fn at(&self, ordinal: usize, port: &str) -> SocketAddr {
        SocketAddr::from((
            ip(ordinal),
            self.manifest
                .port(port)
                .unwrap_or_else(|| panic!("no port {port}")),
        ))
    }

    /// The response to one of the StatefulSet's probes, or `None` if there is none.
    fn probe(&self, ordinal: usize, kind: &str) -> Option<u16> {
        let get = &self.manifest.container()[format!("{kind}Probe")]["httpGet"];
        Some(http::get(self.at(ordinal, text(&get["port"])), text(&get["path"]))?.0)
    }

    pub(crate) fn wait_ready(&self, ordinal: usize) {
        wait::until("the readiness probe is content", JOINED, || {
            (self.probe(ordinal, "readiness") == Some(200)).then_some(())
        });
    }

    /// Members by name, and whether each is alive, as the first pod sees it.
    fn members(&self) -> Option<Vec<(String, bool)>> {
        let status = self.nodes[0].status()?;
        let member = |known: &Value| {
            Some((
                known["name"].as_str()?.to_owned(),
                known["alive"].as_bool()?,
            ))
        };
        let mut members: Vec<(String, bool)> = list(&status["members"])
            .iter()
            .map(member)
            .collect::<Option<_>>()?;
        members.sort();
        Some(members)
    }

    fn wait_members(&self, what: &str, expected: &[(&str, bool)]) {
        wait::until(what, JOINED, || {
            let members = self.members()?;
            members
                .iter()
                .map(|(name, alive)| (name.as_str(), *alive))
                .eq(expected.iter().copied())
                .then_some(())
        });
    }

    /// Waits until every group has the given number of voters.
    fn wait_voters(&self, count: usize) {
        wait::until(&format!("{count} voters in every group"), JOINED, || {
            let status = self.nodes[0].status()?;
            let groups = list(&status["groups"]);
            let all = groups
                .iter()
                .all(|group| list(&group["voters"]).len() == count && group["changing"] == false);
            (all && !groups.is_empty()).then_some(())
        });
    }

    pub(crate) fn user(&self) -> Options {
        let users = contents(self.manifest.get("Secret", "troupemq-users"));
        Options::v5("visitor")
            .username(&users["user"])
            .password(&users["password"])
    }
}

/// Follows docs/kubernetes-operations.md: starts one pod, then three, adds a fourth, removes it,
/// and restarts one.
#[tokio::test]
async fn pods_bootstrap_grow_and_shrink_as_documented() {
    let _permit = acquire(Weight::Cluster);
    let Some(mut pods) = pods("pods of the chart", MONITORING) else {
        return;
    };
    let founders = number(&pods.manifest.stateful_set()["spec"]["replicas"]) as usize;
    assert_eq!(founders, 3);
    pods.launch(founders);
    for kind in ["startup", "liveness"] {
        wait::until("a pod alone answers", SOON, || {
            (pods.probe(0, kind) == Some(200)).then_some(())
        });
    }
    assert_eq!(
        pods.probe(0, "readiness"),
        Some(503),
        "a pod alone is alive and not ready"
    );
    let (_, told) = http::get(pods.at(0, "health"), "/api/v1/health/readiness").expect("an answer");
    assert!(told.contains("waiting-for"), "{told}");
    pods.launch(founders);
    pods.launch(founders);
    (0..3).for_each(|ordinal| pods.wait_ready(ordinal));
    let three = [
        ("troupemq-0", true),
        ("troupemq-1", true),
        ("troupemq-2", true),
    ];
    pods.wait_members("three members", &three);
    pods.wait_voters(3);
    let shown = pods.nodes[0].admin(&["status"]);
    let address = format!("troupemq-2.troupemq-peers:{}", pods.at(2, "cluster").port());
    assert!(shown.stdout.contains(&address), "{}", shown.stdout);

    scraped(&pods);
    // The generated user can read the add-on topics. Other clients are rejected.
    let mut user = Client::connect(pods.at(1, "mqtt"), &pods.user()).await;
    assert_eq!(
        user.subscribe("$client-events/#", QoS::AtLeastOnce).await,
        ReasonCode::GrantedQoS1
    );
    let stranger = Client::try_connect(pods.at(2, "mqtt"), &Options::v5("stranger")).await;
    assert!(
        matches!(stranger, Err(ConnectError::Refused(_))),
        "without a password"
    );
    user.disconnect().await;

    // Scale up: raise `expected-nodes`, then add a pod.
    pods.launch(founders + 1);
    pods.wait_ready(3);
    pods.wait_voters(4);
    // Scale down: the node leaves, and refuses to start when the kubelet restarts it.
    let left = pods.nodes[3].admin(&["leave"]);
    assert_eq!(left.code, Some(0), "{left:?}");
    assert!(pods.nodes[3].wait_ended().success());
    let refused = pods.nodes[3].refused();
    assert_eq!(
        refused.status.code(),
        Some(WRONG_CONFIGURATION),
        "{}",
        refused.stderr
    );
    assert!(
        refused.stderr.contains("left cluster"),
        "{}",
        refused.stderr
    );
    pods.wait_members("three members again", &three);

    // SIGTERM does not change the membership, and the pod resumes from its volume.
    assert!(pods.nodes[2].stop().success());
    pods.wait_members(
        "a member that is away",
        &[three[0], three[1], ("troupemq-2", false)],
    );
    pods.nodes[2].launch();
    pods.wait_ready(2);
    pods.wait_members("all are back", &three);
}

#[tokio::test]
async fn the_pods_of_a_small_cluster_keep_the_queues_of_a_fleet_through_a_kill() {
    const DEVICES: usize = 100;
    let _permit = acquire(Weight::Cluster);
    let Some(mut pods) = pods("small cluster", SMALL) else {
        return;
    };
    let resources = &pods.manifest.container()["resources"];
    let memory = ["requests", "limits"].map(|kind| text(&resources[kind]["memory"]));
    assert_eq!(memory, ["256Mi"; 2]);
    pods.memory_bytes = Some(256 * MIB);
    (0..3).for_each(|_| pods.launch(3));
    if pods.memory_bytes.is_none() {
        return;
    }
    (0..3).for_each(|ordinal| pods.wait_ready(ordinal));
    pods.wait_voters(3);
    let user = pods.user();
    let device = |number: usize| {
        let name = |connect: &mut Connect| connect.client_id = format!("device-{number}").into();
        user.clone().persistent().with(name)
    };
    for number in 0..DEVICES {
        Client::subscribed(pods.at(number % 3, "mqtt"), &device(number), &["firmware"])
            .await
            .disconnect()
            .await;
    }
    let firmware = vec![7; 100_000];
    let mut backend = Client::connect(pods.at(0, "mqtt"), &user).await;
    backend
        .publish("firmware", &firmware, QoS::AtLeastOnce)
        .await;

    pods.nodes[0].kill();
    pods.nodes[0].launch();
    (0..3).for_each(|ordinal| pods.wait_ready(ordinal));
    for number in 0..DEVICES {
        let mut client = Client::connect(pods.at(number % 3, "mqtt"), &device(number)).await;
        assert!(client.message().await.payload == firmware);
    }
    for (ordinal, node) in pods.nodes.iter().enumerate() {
        let (_, page) = http::get(pods.at(ordinal, "metrics"), "/metrics").expect("metrics");
        let metrics = http::samples(&page);
        let gauge = |name| metrics[&format!("troupemq_memory_{name}")] as u64;
        assert_eq!(["limit_bytes", "full"].map(gauge), [256 * MIB, 0]);
        assert_eq!(node.memory_limit().oom_kills(), 0);
    }
}

/// The endpoint that the ServiceMonitor scrapes serves every series that the alerts use.
fn scraped(pods: &Pods) {
    let endpoint = &pods.manifest.get("ServiceMonitor", "troupemq")["spec"]["endpoints"][0];
    let (status, page) =
        http::get(pods.at(0, text(&endpoint["port"])), text(&endpoint["path"])).expect("metrics");
    assert_eq!(status, 200);
    let there: BTreeSet<&str> = page
        .lines()
        .filter_map(|line| line.split([' ', '{']).next())
        .collect();
    let groups = list(&pods.manifest.get("PrometheusRule", "troupemq")["spec"]["groups"]);
    let mut asked = BTreeSet::new();
    for rule in groups.iter().flat_map(|group| list(&group["rules"])) {
        let words = text(&rule["expr"]).split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let series: Vec<&str> = words
            .filter(|word| {
                ["troupemq_", "com_hivemq_"]
                    .iter()
                    .any(|prefix| word.starts_with(prefix))
            })
            .collect();
        // Prometheus generates `up` itself.
        assert!(
            !series.is_empty() || text(&rule["expr"]).starts_with("up{"),
            "{rule}"
        );
        asked.extend(series);
    }
    let missing = crate::admin::monitoring::metrics::unknown(&asked, &there);
    assert!(
        missing.is_empty() && asked.len() >= 8,
        "{missing:?} of {asked:?}"
    );
}

/// All pods share one certificate for their peer names, as issued by cert-manager.
#[tokio::test]
async fn pods_with_tls_between_them_find_each_other() {
    let _permit = acquire(Weight::Cluster);
    let Some(mut pods) = pods("pods with TLS between them", CLUSTER_TLS) else {
        return;
    };
    (0..3).for_each(|_| pods.launch(3));
    (0..3).for_each(|ordinal| pods.wait_ready(ordinal));
    pods.wait_members(
        "three members",
        &[
            ("troupemq-0", true),
            ("troupemq-1", true),
            ("troupemq-2", true),
        ],
    );
    for (ordinal, node) in pods.nodes.iter().enumerate() {
        let log = node.stderr();
        let up = || log.lines().filter(|line| line.contains("peer link is up"));
        assert!(
            up().count() >= 4 && up().all(|line| line.contains("encrypted=true")),
            "{log}"
        );
        let (_, page) = http::get(pods.at(ordinal, "metrics"), "/metrics").expect("metrics");
        let metrics = http::samples(&page);
        let encrypted = metrics.iter().filter(|(name, value)| {
            name.starts_with("troupemq_peer_link_encrypted{") && **value == 1.0
        });
        assert_eq!(encrypted.count(), 4, "two links to each of two");
    }
}

#[tokio::test]
async fn with_tls_clients_connect_only_with_the_certificate() {
    let _permit = acquire(Weight::Node);
    let values = format!("replicas: 1\n{CERT_MANAGER}");
    let Some(mut pods) = pods("pod with TLS", &values) else {
        return;
    };
    pods.launch(1);
    pods.wait_ready(0);
    assert_eq!(pods.manifest.port("mqtt"), None);
    let services = pods
        .manifest
        .of_kind("Service")
        .flat_map(|service| list(&service["spec"]["ports"]));
    let names: BTreeSet<&str> = services.map(|port| text(&port["name"])).collect();
    assert_eq!(names, ["cluster", "http", "metrics", "mqtts", "wss"].into());
    for (port, fragment) in [("mqtts", None), ("wss", Some(1000))] {
        let way = Way {
            tls: Some(pods.pki.client(None)),
            fragment,
            ..Way::default()
        };
        let relay = way.relay(pods.at(0, port)).await;
        let mut client = Client::connect(relay, &pods.user()).await;
        client.subscribe("a", QoS::AtLeastOnce).await;
        client.publish("a", port.as_bytes(), QoS::AtLeastOnce).await;
        assert_eq!(client.text().await, port);
    }
}
