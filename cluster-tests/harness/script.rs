//! Runs external programs with a deadline.

use std::io::Read;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::{repository, skipped};

/// The output and exit status of a program.
#[derive(Debug)]
pub(crate) struct Finished {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Whether the tests with third-party clients are skipped.
pub(crate) fn interop_skipped(test: &str) -> bool {
    let skipped = std::env::var("TROUPEMQ_SKIP_INTEROP").is_ok_and(|value| value == "1");
    if skipped {
        skipped::leave_out(&format!(
            "{test} is left out, as TROUPEMQ_SKIP_INTEROP=1 says"
        ));
    }
    skipped
}

/// The Python interpreter that has the client packages: `TROUPEMQ_PYTHON`, or the one in `.venv`.
pub(crate) fn python() -> PathBuf {
    let path = std::env::var_os("TROUPEMQ_PYTHON")
        .map_or_else(|| repository().join(".venv/bin/python"), PathBuf::from);
    assert!(
        path.exists(),
        "no Python with the MQTT clients at {}: run `make test-needs` (or set TROUPEMQ_SKIP_INTEROP=1)",
        path.display()
    );
    path
}

/// Starts a program, which is killed when the guard is dropped.
pub(crate) fn start(command: &mut Command) -> Running {
    let program = command.get_program().to_string_lossy().into_owned();
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let child = child.unwrap_or_else(|error| {
        panic!(
            "{program} does not start: {error}; run `make test-needs` (or set TROUPEMQ_SKIP_INTEROP=1)"
        )
    });
    Running {
        child: Some(child),
        program,
    }
}

/// Runs a program to completion.
pub(crate) fn run(command: &mut Command, within: Duration) -> Finished {
    start(command).finish(within)
}

pub(crate) struct Running {
    child: Option<Child>,
    program: String,
}

impl Running {
    /// SIGKILL.
    pub(crate) fn kill(mut self) {
        self.end();
    }

    /// Sends SIGINT, and waits like [`Self::finish`].
    pub(crate) fn interrupt(self, within: Duration) -> Finished {
        let child = self.child.as_ref().expect("a running program");
        kill_process(Pid::from_child(child), Signal::INT).expect("the process can be signalled");
        self.finish(within)
    }

    /// Waits for the program to exit and collects its output. The output must fit into the pipes,
    /// unless it is read elsewhere.
    pub(crate) fn finish(mut self, within: Duration) -> Finished {
        let mut child = self.child.take().expect("a running program");
        let mut out = child.stdout.take().expect("piped");
        let mut err = child.stderr.take().expect("piped");
        let stdout = std::thread::spawn(move || read_all(&mut out));
        let stderr = std::thread::spawn(move || read_all(&mut err));
        let deadline = Instant::now() + within;
        let status = loop {
            match child.try_wait().expect("the process can be asked") {
                Some(status) => break status,
                None if Instant::now() > deadline => {
                    _ = child.kill();
                    _ = child.wait();
                    let stdout = stdout.join().expect("reader");
                    let stderr = stderr.join().expect("reader");
                    panic!(
                        "{} has not ended within {within:?}; it said: {stdout}\n{stderr}",
                        self.program
                    );
                }
                None => std::thread::sleep(Duration::from_millis(10)),
            }
        };
        Finished {
            code: status.code(),
            stdout: stdout.join().expect("reader"),
            stderr: stderr.join().expect("reader"),
        }
    }

    fn end(&mut self) {
        if let Some(mut child) = self.child.take() {
            _ = child.kill();
            _ = child.wait();
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end();
    }
}

fn read_all(from: &mut impl Read) -> String {
    let mut bytes = Vec::new();
    _ = from.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}
