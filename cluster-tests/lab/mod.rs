//! Tests of `troupemq lab`, against this broker and Mosquitto.

mod captures;
mod experiment;
mod walk_through;

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::script::{self, Finished};
use crate::harness::{SOON, ports, program, wait};

/// A process that ends with the test.
struct Background(Child);

impl Background {
    fn listening(command: &mut Command, port: u16) -> Self {
        let process = Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        wait::until("the port is open", SOON, || TcpStream::connect(("127.0.0.1", port)).ok());
        process
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(folder: &Path, arguments: &str) -> Command {
    let mut command = Command::new(program());
    command.current_dir(folder).arg("lab").args(arguments.split_whitespace());
    command
}

fn lab(folder: &Path, arguments: &str) -> Finished {
    script::run(&mut command(folder, arguments), Duration::from_secs(90))
}

fn json(finished: &Finished) -> Value {
    serde_json::from_str(&finished.stdout).unwrap_or_else(|error| panic!("{error}: {}{}", finished.stdout, finished.stderr))
}

fn node(keep_alive: &str) -> Node {
    Node::ready(Config { mqtt: format!("<keep-alive>{keep_alive}</keep-alive>"), ..Config::default() })
}

fn mosquitto(folder: &Path) -> (Background, u16) {
    let (port, config) = (ports::reserve(), folder.join("mosquitto.conf"));
    std::fs::write(&config, format!("listener {port} 127.0.0.1\nallow_anonymous true\n")).unwrap();
    let program = if Path::new("/usr/sbin/mosquitto").exists() { "/usr/sbin/mosquitto" } else { "mosquitto" };
    (Background::listening(Command::new(program).arg("-c").arg(config), port), port)
}
