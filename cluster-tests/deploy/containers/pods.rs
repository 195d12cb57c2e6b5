//! Containers that stand in for the pods of a StatefulSet.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use super::engine::{Engine, IMAGE};
use crate::harness::permit::{Permit, Weight, acquire};
use crate::harness::script::Finished;
use crate::harness::{http, wait};

/// The target for a new or restarted cluster is 10 s. A debug build on a busy machine takes longer.
pub(crate) const READY: Duration = Duration::from_secs(45);
const HTTP_PORT: u16 = 8080;
pub(crate) const MQTT_PORT: u16 = 1883;

/// The addresses of the running pods by index.
pub(crate) type Places = Mutex<BTreeMap<usize, Ipv4Addr>>;

pub(crate) struct Pods {
    pub engine: &'static Engine,
    /// The prefix of the pod names. It also resolves to all pods, like a headless service.
    pub name: String,
    prefix: String,
    next_address: AtomicU8,
    pub places: Places,
    /// The DNS name that the pods use for discovery.
    pub discovery: String,
    /// The DNS server for names that the engine does not know.
    pub name_server: Option<Ipv4Addr>,
    _permit: Permit,
}

impl Pods {
    /// Creates the network, without pods. Returns `None` if the test is skipped.
    pub(crate) fn new(test: &str, name: &str, weight: Weight) -> Option<Self> {
        let permit = acquire(weight);
        let engine = super::engine::engine(test)?;
        let prefix = engine.network(name);
        Some(Self {
            engine,
            name: name.to_owned(),
            prefix,
            next_address: AtomicU8::new(10),
            places: Places::default(),
            discovery: name.to_owned(),
            name_server: None,
            _permit: permit,
        })
    }

    /// Starts `count` pods at once with empty volumes, and waits until all are ready.
    pub(crate) fn ready(test: &str, name: &str, weight: Weight, count: usize) -> Option<Self> {
        let pods = Self::new(test, name, weight)?;
        pods.start_all(0..count, count);
        pods.wait_ready(0..count);
        Some(pods)
    }

    pub(crate) fn pod(&self, index: usize) -> String {
        format!("{}-{index}", self.name)
    }

    fn volume(&self, index: usize) -> String {
        format!("{}-data-{index}", self.name)
    }

    /// The network's address prefix, such as `10.176.3.`.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Starts a pod at a new address. `expected` is its `expected-nodes` setting.
    pub(crate) fn start(&self, index: usize, expected: usize) {
        let pod = self.pod(index);
        let address = self.unused_address();
        let data = format!("{}:/opt/hivemq/data", self.volume(index));
        let expected = format!("TROUPEMQ_EXPECTED_NODES={expected}");
        let ip = address.to_string();
        let discovery = format!("HIVEMQ_DNS_DISCOVERY_ADDRESS={}", self.discovery);
        let mut arguments = vec![
            "run",
            "--detach",
            "--name",
            &pod,
            "--hostname",
            &pod,
            "--network",
            &self.name,
            "--ip",
            &ip,
        ];
        arguments.extend([
            "--network-alias",
            &self.name,
            "--volume",
            &data,
            "--read-only",
            "--cap-drop",
            "ALL",
        ]);
        for variable in [
            "HIVEMQ_ALLOW_ALL_CLIENTS=true",
            "TROUPEMQ_CLUSTER=true",
            "TROUPEMQ_CLUSTER_SECRET=a-secret-of-the-tests",
            &discovery,
            &expected,
        ] {
            arguments.extend(["--env", variable]);
        }
        let name_server = self.name_server.map(|address| address.to_string());
        if let Some(address) = &name_server {
            arguments.extend(["--dns", address]);
        }
        arguments.push(IMAGE);
        self.engine.docker(&arguments);
        self.places.lock().expect("no panic").insert(index, address);
    }

    pub(crate) fn start_all(&self, indices: impl IntoIterator<Item = usize>, expected: usize) {
        std::thread::scope(|scope| {
            for index in indices {
                scope.spawn(move || self.start(index, expected));
            }
        });
    }

    pub(crate) fn unused_address(&self) -> Ipv4Addr {
        let last = self.next_address.fetch_add(1, Ordering::Relaxed);
        format!("{}{last}", self.prefix)
            .parse()
            .expect("an address")
    }

    /// Sends SIGKILL to these pods at once and removes them.
    pub(crate) fn kill(&self, indices: impl IntoIterator<Item = usize>) {
        let indices: Vec<usize> = indices.into_iter().collect();
        let names: Vec<String> = indices.iter().map(|index| self.pod(*index)).collect();
        let mut arguments = vec!["kill"];
        arguments.extend(names.iter().map(String::as_str));
        self.engine.docker(&arguments);
        indices.into_iter().for_each(|index| self.remove(index));
    }

    fn remove(&self, index: usize) {
        self.engine
            .docker(&["rm", "--force", "--volumes", &self.pod(index)]);
        self.places.lock().expect("no panic").remove(&index);
    }

    /// Deletes the volume of a removed pod.
    pub(crate) fn lose_volume(&self, index: usize) {
        self.engine.docker(&["volume", "rm", &self.volume(index)]);
    }

    pub(crate) fn address(&self, index: usize) -> Ipv4Addr {
        let places = self.places.lock().expect("no panic");
        *places
            .get(&index)
            .unwrap_or_else(|| panic!("{} does not run", self.pod(index)))
    }

    pub(crate) fn mqtt(&self, index: usize) -> SocketAddr {
        (self.address(index), MQTT_PORT).into()
    }

    /// `troupemq` with these arguments, in the pod.
    pub(crate) fn exec(&self, index: usize, arguments: &[&str]) -> Finished {
        let pod = self.pod(index);
        self.engine
            .try_docker(&[&["exec", &pod, "troupemq"][..], arguments].concat())
    }

    pub(crate) fn is_ready(&self, index: usize) -> bool {
        probe(self.address(index), "readiness").is_some_and(|(status, _)| status == 200)
    }

    pub(crate) fn is_alive(&self, index: usize) -> bool {
        probe(self.address(index), "liveness").is_some_and(|(status, _)| status == 200)
    }

    /// Waits until these pods are ready, and returns how long that took.
    #[track_caller]
    pub(crate) fn wait_ready(&self, indices: impl IntoIterator<Item = usize>) -> Duration {
        let began = Instant::now();
        for index in indices {
            let deadline = began + READY;
            while !self.is_ready(index) {
                assert!(
                    Instant::now() < deadline,
                    "{} is not ready within {READY:?}: {:?}\n{}",
                    self.pod(index),
                    probe(self.address(index), "readiness"),
                    self.engine.logs(&self.pod(index))
                );
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        began.elapsed()
    }

    /// Waits until a pod sees `count` live members.
    #[track_caller]
    pub(crate) fn wait_members(&self, index: usize, count: u64) {
        wait::until(
            &format!("{} sees {count} nodes alive", self.pod(index)),
            READY,
            || {
                let (_, body) = probe(self.address(index), "cluster")?;
                let body: serde_json::Value = serde_json::from_str(&body).ok()?;
                (body["details"]["cluster-size"].as_u64() == Some(count)).then_some(())
            },
        );
    }

    /// The id of the cluster that a pod is in.
    pub(crate) fn cluster_id(&self, index: usize) -> Option<String> {
        let (_, body) = probe(self.address(index), "cluster")?;
        let body: serde_json::Value = serde_json::from_str(&body).ok()?;
        body["details"]["cluster-id"].as_str().map(str::to_owned)
    }

    /// The reason why a pod is not ready.
    pub(crate) fn waits_for(&self, index: usize) -> Option<String> {
        let (_, body) = probe(self.address(index), "cluster")?;
        let body: serde_json::Value = serde_json::from_str(&body).ok()?;
        body["details"]["waiting-for"].as_str().map(str::to_owned)
    }
}

impl Drop for Pods {
    fn drop(&mut self) {
        let all = std::mem::take(&mut *self.places.lock().expect("no panic"));
        let names: Vec<String> = all.keys().map(|index| self.pod(*index)).collect();
        if std::thread::panicking() {
            for name in &names {
                let log = self.engine.logs(name);
                let from = log.lines().count().saturating_sub(60);
                eprintln!(
                    "--- {name}\n{}",
                    log.lines().skip(from).collect::<Vec<_>>().join("\n")
                );
            }
        }
        let mut arguments = vec!["rm", "--force", "--volumes"];
        arguments.extend(names.iter().map(String::as_str));
        _ = self.engine.try_docker(&arguments);
        _ = self.engine.try_docker(&["network", "rm", &self.name]);
        for index in 0..=4 {
            _ = self
                .engine
                .try_docker(&["volume", "rm", "--force", &self.volume(index)]);
        }
    }
}

/// Calls a probe as the kubelet does. Returns the status code and body.
pub(crate) fn probe(address: Ipv4Addr, path: &str) -> Option<(u16, String)> {
    http::get(
        (address, HTTP_PORT).into(),
        &format!("/api/v1/health/{path}"),
    )
}
