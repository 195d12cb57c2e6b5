//! A node's process, which ends with `troupemq local` even if that is killed.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::{env, io};

use clap::Args;
use rustix::process::{Pid, Signal, getppid, kill_process, set_parent_process_death_signal};

// Only a process itself can ask to end with its parent, and `pre_exec` is unsafe. So each node
// begins as this hidden command.
#[derive(Debug, Args)]
pub(super) struct ChildArgs {
    parent: i32,
    #[arg(last = true)]
    arguments: Vec<OsString>,
}

impl ChildArgs {
    /// Runs the program again with the arguments. It returns only if that fails.
    pub(super) fn exec(&self) -> io::Error {
        if let Err(error) = set_parent_process_death_signal(Some(Signal::KILL)) {
            return error.into();
        }
        if Pid::as_raw(getppid()) != self.parent {
            return io::Error::other("`troupemq local` has ended");
        }
        match env::current_exe() {
            Ok(program) => Command::new(program).args(&self.arguments).exec(),
            Err(error) => error,
        }
    }
}

/// Dropping it kills the process.
pub(super) struct Process {
    child: Child,
    pid_file: PathBuf,
    is_frozen: bool,
}

impl Process {
    /// Starts a node, with the files `.log` and `.pid` beside its data directory. Call it on the
    /// main thread, because the kernel kills the node when the calling thread ends.
    pub(super) fn start(program: &Path, config: &Path, data: &Path) -> io::Result<Self> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(data.with_extension("log"))?;
        let child = Command::new(program)
            .args(["local", "child", &std::process::id().to_string(), "--"])
            .args(["start", "--config"])
            .arg(config)
            .arg("--data")
            .arg(data)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // The terminal's Ctrl-C must not reach the node, or it would get two stop signals.
            .process_group(0)
            .spawn()?;
        let process = Self {
            child,
            pid_file: data.with_extension("pid"),
            is_frozen: false,
        };
        fs::write(&process.pid_file, format!("{}\n", process.child.id()))?;
        Ok(process)
    }

    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    pub(super) fn set_frozen(&mut self, is_frozen: bool) {
        self.is_frozen = is_frozen;
        self.signal(if is_frozen {
            Signal::STOP
        } else {
            Signal::CONT
        });
    }

    /// Stops the node as planned, and waits for its end.
    pub(super) async fn stop(mut self) {
        self.signal(Signal::TERM);
        self.set_frozen(false);
        while self.exit_status().is_none() {
            tokio::time::sleep(super::POLL).await;
        }
    }

    fn signal(&mut self, signal: Signal) {
        // Once the status has been read, the id may be that of another process.
        if self.exit_status().is_none() {
            _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        _ = self.child.wait();
        _ = fs::remove_file(&self.pid_file);
    }
}
