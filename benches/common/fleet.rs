//! Connects more idle clients than one process has file descriptors for, by running one
//! `troupemq bench connect` per node.

use std::io;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::Failure;
use crate::common::environment::Program;
use crate::common::nodes::Trio;
use crate::common::process::Process;

const CONNECTED_WITHIN: Duration = Duration::from_secs(120);
/// Each poll is a scrape, which costs the nodes CPU time.
const POLL: Duration = Duration::from_millis(500);

/// Its clients stay connected until it is dropped.
pub(crate) struct Fleet(Vec<Process>);

impl Fleet {
    /// Returns once the nodes count all `clients`. `handshakes` of them connect at a time.
    pub(crate) fn connect(
        program: &Program,
        trio: &Trio,
        clients: usize,
        handshakes: usize,
    ) -> Result<Self, Failure> {
        let nodes = trio.nodes.len();
        let mut fleet = Self(Vec::new());
        for (number, server) in trio.mqtt().into_iter().enumerate() {
            let mut tool = Command::new(&program.path);
            tool.args([
                "bench",
                "connect",
                "--threads",
                "1",
                "--source",
                "127.0.0.1..127.0.0.8",
            ])
            .arg(format!("--client-id=fleet{number}-"))
            .arg(format!("--clients={}", (clients + number) / nodes))
            .arg(format!("--handshakes={}", handshakes / nodes))
            .arg(format!("--hold={}", CONNECTED_WITHIN.as_secs()))
            .arg(server.to_string());
            fleet.0.push(Process::start(
                tool.stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::piped()),
            )?);
        }
        let began = Instant::now();
        loop {
            thread::sleep(POLL);
            let connected = trio.sum("com_hivemq_networking_connections_current");
            if connected >= clients as f64 {
                return Ok(fleet);
            }
            fleet.check_running()?;
            if began.elapsed() > CONNECTED_WITHIN {
                return Err(format!(
                    "{connected} of {clients} clients are connected after {CONNECTED_WITHIN:?}"
                )
                .into());
            }
        }
    }

    fn check_running(&self) -> Result<(), Failure> {
        for process in &self.0 {
            let mut tool = process.child();
            if let Some(status) = tool.try_wait()? {
                let said = tool
                    .stderr
                    .take()
                    .map(io::read_to_string)
                    .transpose()?
                    .unwrap_or_default();
                return Err(format!("a load generator exited early ({status}): {said}").into());
            }
        }
        Ok(())
    }
}
