//! A client, a router and a broker, each in a network namespace with no link to the host.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::harness::{SOON, script, wait};

pub(crate) const CLIENT: usize = 0;
pub(crate) const ROUTER: usize = 1;
pub(crate) const BROKER: usize = 2;
pub(crate) const BROKER_ADDRESS: &str = "10.0.2.2";

/// Its processes are killed when it is dropped, which removes the namespaces.
pub(crate) struct Network {
    folder: PathBuf,
    /// The first three keep the namespaces alive.
    processes: Vec<Child>,
}

impl Network {
    /// The interface of the client and of the broker is `eth0`. Programs run in `folder`.
    pub(crate) fn new(folder: &Path) -> Self {
        let mut network = Self {
            folder: folder.to_owned(),
            processes: Vec::new(),
        };
        for log in ["client.namespace", "router.namespace", "broker.namespace"] {
            network.start(
                log,
                Command::new("unshare").args(["--net", "sh", "-c", "echo ready; exec cat"]),
            );
            network.wait_for(log, "ready");
        }
        network.shell(ROUTER, "echo 1 > /proc/sys/net/ipv4/ip_forward");
        for host in [CLIENT, BROKER] {
            let pid = network.processes[host].id();
            network.shell(
                ROUTER,
                &format!("ip link add name to{host} type veth peer name eth0 netns {pid}"),
            );
            network.shell(
                ROUTER,
                &format!("ip address add 10.0.{host}.1/24 dev to{host}; ip link set to{host} up"),
            );
            network.shell(
                host,
                &format!("ip address add 10.0.{host}.2/24 dev eth0; ip link set eth0 up"),
            );
            network.shell(host, &format!("ip route add default via 10.0.{host}.1"));
        }
        network
    }

    pub(crate) fn command(&self, host: usize, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .current_dir(&self.folder)
            .arg(format!("--net=/proc/{}/ns/net", self.processes[host].id()))
            .arg(program);
        command
    }

    pub(crate) fn shell(&self, host: usize, line: &str) {
        let run = script::run(self.command(host, "sh").args(["-ec", line]), SOON);
        assert_eq!(run.code, Some(0), "{line}: {run:?}");
    }

    /// Starts a program that writes its output to the file `log`.
    pub(crate) fn start(&mut self, log: &str, command: &mut Command) {
        let log = File::create(self.folder.join(log)).unwrap();
        self.processes.push(
            command
                .stdin(Stdio::piped())
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap(),
        );
    }

    pub(crate) fn wait_for(&self, log: &str, text: &str) {
        let has_text = || {
            fs::read_to_string(self.folder.join(log))
                .unwrap()
                .contains(text)
                .then_some(())
        };
        wait::until(&format!("{log} has {text:?}"), 2 * SOON, has_text);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for process in &mut self.processes {
            _ = process.kill();
            _ = process.wait();
        }
    }
}
