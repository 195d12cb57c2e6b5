//! Tests of `troupemq lab`, against this broker and Mosquitto.

mod captures;
mod client;
mod experiment;
mod process;
mod proxy;
mod transports;
mod walk_through;

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::script::{self, Finished, Running};
use crate::harness::{SOON, ports, program, wait};

fn command(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(program());
    command
        .current_dir(folder)
        .arg("lab")
        .args(arguments.split_whitespace());
    command
}

fn lab(folder: &Path, arguments: &str) -> Finished {
    script::run(&mut command(folder, arguments), Duration::from_secs(110))
}

fn json(finished: &Finished) -> Value {
    serde_json::from_str(&finished.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}{}", finished.stdout, finished.stderr))
}

/// The `connections` of an undamaged file.
fn analyze(folder: &Path, file: &str) -> Vec<Value> {
    let run = lab(folder, &format!("analyze {file} --json"));
    assert_eq!(run.code, Some(0), "{file}: {}", run.stderr);
    json(&run)["connections"].as_array().unwrap().clone()
}

/// The values of some fields of an object, as an array.
fn fields(object: &Value, names: &str) -> Value {
    names
        .split(' ')
        .map(|name| {
            object
                .get(name)
                .unwrap_or_else(|| panic!("no {name} in {object}"))
                .clone()
        })
        .collect()
}

#[track_caller]
fn assert_error(run: &Finished, expected: &str) {
    assert!(
        run.code == Some(2) && run.stderr.contains(expected),
        "expected {expected:?}: {run:?}"
    );
}

fn node(keep_alive: &str) -> Node {
    Node::ready(Config {
        mqtt: format!("<keep-alive>{keep_alive}</keep-alive>"),
        ..Config::default()
    })
}

fn mosquitto_program() -> &'static str {
    if Path::new("/usr/sbin/mosquitto").exists() {
        "/usr/sbin/mosquitto"
    } else {
        "mosquitto"
    }
}

fn mosquitto(folder: &Path) -> (Running, u16) {
    let port = ports::reserve();
    let config = folder.join("mosquitto.conf");
    std::fs::write(
        &config,
        format!("listener {port} 127.0.0.1\nallow_anonymous true\nlog_dest none\n"),
    )
    .unwrap();
    let broker = script::start(Command::new(mosquitto_program()).arg("-c").arg(config));
    wait::until("Mosquitto listens", SOON, || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    (broker, port)
}
