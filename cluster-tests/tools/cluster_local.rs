//! `troupemq local` and its drill, in an empty folder and on free ports.

use std::collections::HashMap;
use std::fs;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::local_cluster::{PORTS, with_ports};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Finished, Running, run, start};
use crate::harness::{SOON, ports, program, repository, wait};

const NAMES: [&str; 3] = ["node1", "node2", "node3"];
const DRILL: &str = "drill --devices 9 --duration 4";
const FLEET: &str = "-- --rate 20 --command-rate 5 --pause 200ms --json drill.json";

struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn command(&self, arguments: &str) -> Command {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!(r#"exec "$0" local {arguments}"#)])
            .arg(program().canonicalize().unwrap())
            .env("TMPDIR", self.0.path())
            .current_dir(&self.0);
        shell
    }

    #[track_caller]
    fn expect(&self, arguments: &str, code: i32, text: &str) -> Finished {
        let finished = run(&mut self.command(arguments), 6 * SOON);
        let has_text = finished.stdout.contains(text) || finished.stderr.contains(text);
        assert!(
            finished.code == Some(code) && has_text,
            "{arguments}: {finished:?}"
        );
        finished
    }

    fn start(&self) -> Running {
        _ = fs::remove_file(self.0.path().join("printed"));
        let running = start(&mut self.command("--free-ports >printed 2>&1"));
        self.wait_for("Ctrl-C stops all three");
        running
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap_or_default()
    }

    fn wait_for(&self, text: &str) {
        wait::until(text, 3 * SOON, || {
            self.read("printed").contains(text).then_some(())
        });
    }

    fn pids(&self) -> [u32; 3] {
        NAMES.map(|name| {
            self.read(&format!("data-cluster/{name}.pid"))
                .trim()
                .parse()
                .unwrap()
        })
    }

    fn files(&self) -> usize {
        fs::read_dir(&self.0).unwrap().count()
    }

    /// Writes the files of `config/cluster` with free ports and a further section. Returns the port
    /// that replaces each usual one.
    fn write_configs(&self, section: &str) -> HashMap<u16, u16> {
        let ports = PORTS
            .as_flattened()
            .iter()
            .map(|port| (*port, ports::reserve()))
            .collect();
        for file in NAMES.map(|name| format!("{name}.xml")) {
            let text = fs::read_to_string(repository().join("config/cluster").join(&file)).unwrap();
            let text =
                with_ports(&text, &ports).replace("</hivemq>", &format!("{section}</hivemq>"));
            fs::write(self.0.path().join(file), text).unwrap();
        }
        ports
    }
}

fn has_ended(pid: &u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).map_or(true, |stat| stat.contains(") Z "))
}

#[test]
fn nodes_fail_and_return_on_request_and_never_outlive_the_command() {
    let _permit = acquire(Weight::Cluster);
    let folder = Folder::new();
    let running = folder.start();
    assert!(
        folder
            .read("printed")
            .contains("try: troupemq local kill node3")
    );
    folder.expect("--free-ports", 1, "already running");
    folder.expect("kill node1", 0, "Killed node1.");
    folder.wait_for("Event: node1 was lost.");
    folder.expect("freeze node1", 1, "node1 is not running");
    folder.expect("restart node1", 0, "node1 is ready.");
    folder.wait_for("Event: node1 is back");
    assert_eq!(
        folder
            .read("printed")
            .matches("Event: node1 was lost.")
            .count(),
        1
    );
    folder.expect("freeze node2", 0, "Froze node2.");
    folder.wait_for("Event: node2 was lost.");
    folder.expect("resume node2", 0, "node2 is ready.");
    folder.expect("freeze node3", 0, "Froze node3.");
    let pids = folder.pids();
    running.kill();
    wait::until("the nodes end", SOON, || {
        pids.iter().all(has_ended).then_some(())
    });
    folder.expect("kill node1", 1, "is not running with the folder");

    let running = folder.start();
    let pids = folder.pids();
    assert_eq!(running.interrupt(3 * SOON).code, Some(0));
    assert!(pids.iter().all(has_ended));
    assert_eq!(folder.read("data-cluster/node1.pid"), "");
}

#[test]
fn a_drill_leaves_only_its_report() {
    let _permit = acquire(Weight::Cluster);
    let folder = Folder::new();
    let finished = folder.expect(&format!("{DRILL} {FLEET}"), 0, "Event: node1 was lost.");
    assert!(
        finished.stderr.contains("The failover of node1 has ended"),
        "{finished:?}"
    );
    let result = "Nothing is missing and no state is wrong";
    assert!(finished.stdout.starts_with(result), "{finished:?}");
    let page = folder.read("drill.html");
    assert!(page.contains(result) && page.contains(">node3 (127.0.0.1:"));
    let report: Value = serde_json::from_str(&folder.read("drill.json")).unwrap();
    let killed_ms = report["actions"][0]["at_ms"].as_f64().unwrap();
    let kill = format!("node1 was killed at {:.1} s", killed_ms / 1000.0);
    assert!(
        page.contains(&kill) && finished.stdout.contains(&kill),
        "{finished:?}"
    );
    // The kill is on the time axis of the charts, so node1 has clients until then.
    let series = report["series"].as_array().unwrap();
    let before = series.partition_point(|slice| slice["at_ms"].as_f64() < Some(killed_ms));
    assert_ne!(report["connected_by_server"][0][before - 1], 0, "{report}");
    assert!(killed_ms >= report["begin_ms"].as_f64().unwrap() + 1000.0);
    assert_eq!(folder.files(), 2);
}

#[test]
fn a_drill_fails_if_readings_are_missing() {
    let _permit = acquire(Weight::Cluster);
    let folder = Folder::new();
    folder.write_configs(
        "<restrictions><prevented-messages><outbound><topic-filter>f/readings/#</topic-filter></outbound></prevented-messages></restrictions>",
    );
    let waits = "--keep-alive 2 --connect-timeout 2 --drain 1";
    folder.expect(
        &format!("{DRILL} --config-dir . {FLEET} --topic f {waits}"),
        1,
        "logs and data are kept",
    );
    let report: Value = serde_json::from_str(&folder.read("drill.json")).unwrap();
    assert!(
        report["figures"]["readings_missing"].as_f64() > Some(0.0),
        "{report}"
    );
}

#[test]
fn mistakes_are_explained() {
    let _permit = acquire(Weight::Cluster);
    let folder = Folder::new();
    folder.expect("kill node4", 2, "node1, node2, node3");
    folder.expect("drill --devices 0", 2, "devices");
    folder.expect("drill -- --qos 0", 2, "use --qos 1 or 2");
    folder.expect("drill --config-dir .", 2, "node1.xml");
    assert_eq!(folder.files(), 0);

    let port = folder.write_configs("")[&8081];
    let _taken = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    let finished = folder.expect("--config-dir .", 1, "node2 has failed");
    assert!(finished.stderr.contains(&port.to_string()), "{finished:?}");
}
