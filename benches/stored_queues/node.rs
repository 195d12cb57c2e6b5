//! Starts, kills and inspects the node under test.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use crate::common::blocking_client::Client;
use crate::common::environment::Program;
use crate::common::nodes::{Shape, Trio};
use crate::common::proc;

const READY_WITHIN: Duration = Duration::from_secs(120);
const QUEUE_MAX: usize = 1_000_000;

pub(crate) struct Node {
    pub address: SocketAddr,
    alone: Trio,
}

impl Node {
    pub(crate) fn start(program: &Program) -> Self {
        let alone = Trio::start_as(
            program,
            &Shape {
                nodes: 1,
                queue_max: QUEUE_MAX,
                more: "",
                ..Shape::default()
            },
        )
        .expect("the node starts");
        let address = alone.nodes[0].mqtt;
        Self { address, alone }
    }

    pub(crate) fn kill(&mut self) {
        self.alone.nodes[0].kill();
        self.alone.nodes[0].reap();
    }

    /// Restarts the node and waits until it accepts a client.
    pub(crate) fn start_again(&mut self) {
        self.alone.nodes[0].launch().expect("the program starts");
        let began = Instant::now();
        while !Client::is_served(self.address) {
            assert!(
                began.elapsed() < READY_WITHIN,
                "the node is not ready; its log: {}",
                self.alone.nodes[0].log_tail()
            );
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Bytes of resident memory.
    pub(crate) fn resident(&self) -> u64 {
        self.status("VmRSS:")
    }

    /// Peak resident memory since the start.
    pub(crate) fn peak(&self) -> u64 {
        self.status("VmHWM:")
    }

    fn status(&self, name: &str) -> u64 {
        let pid = self.alone.nodes[0].pid().expect("the node runs");
        proc::status_bytes(pid, name).expect("the node runs")
    }
}
