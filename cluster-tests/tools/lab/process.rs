//! A running `lab proxy`.

use std::fs::{self, File};
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use super::{analyze, command, lab};
use crate::harness::script::Finished;
use crate::harness::{SOON, wait};

/// It is killed when it is dropped.
pub(crate) struct Proxy {
    child: Child,
    folder: TempDir,
}

impl Proxy {
    /// A proxy with a recording and a control port.
    pub(crate) fn recording(arguments: &str) -> Self {
        Self::start(&format!(
            "proxy --record lab.jsonl --control 127.0.0.1:0 {arguments}"
        ))
    }

    /// Runs `troupemq lab` with `arguments` in a new folder, and waits until it listens.
    pub(crate) fn start(arguments: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [stdout, stderr] =
            ["stdout", "stderr"].map(|name| File::create(folder.path().join(name)).unwrap());
        let child = command(folder.path(), arguments)
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .unwrap();
        let mut proxy = Self { child, folder };
        wait::until("the proxy listens", SOON, || {
            assert!(
                proxy.child.try_wait().unwrap().is_none(),
                "{}",
                proxy.output("stderr")
            );
            proxy
                .output("stderr")
                .contains("times are UTC")
                .then_some(())
        });
        proxy
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.announced("listening on ")
    }

    pub(crate) fn control(&self) -> SocketAddr {
        self.announced("control on ")
    }

    /// Runs `lab toxic`.
    pub(crate) fn toxic(&self, arguments: &str) -> Finished {
        lab(
            self.folder(),
            &format!("toxic --control {} {arguments}", self.control()),
        )
    }

    pub(crate) fn type_line(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Waits until `stdout` or `stderr` contains `text`, and returns all of it.
    #[track_caller]
    pub(crate) fn printed(&self, name: &str, text: &str) -> String {
        wait::until(text, SOON, || {
            Some(self.output(name)).filter(|output| output.contains(text))
        })
    }

    /// Waits for the end of the first connection, stops the proxy, and analyses that connection.
    pub(crate) fn finish(&mut self) -> Value {
        self.printed("stdout", "connection ended");
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
        assert!(wait::until("the proxy ends", SOON, || self.child.try_wait().unwrap()).success());
        analyze(self.folder(), "lab.jsonl").remove(0)
    }

    pub(crate) fn output(&self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.folder().join(name)).unwrap()).into_owned()
    }

    fn announced(&self, prefix: &str) -> SocketAddr {
        self.output("stderr")
            .split_once(prefix)
            .unwrap()
            .1
            .split([',', '\n'])
            .next()
            .unwrap()
            .parse()
            .unwrap()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
