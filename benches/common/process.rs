//! Child processes that end when they are dropped, or when the runner gets a signal.

use std::path::{Path, PathBuf};
use std::process::{self, Child, Command};
use std::sync::Arc;
use std::{fs, thread};

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;
use rustix::process::{Pid, getpriority_process, setpriority_process};
use tokio::signal::unix::{SignalKind, signal};

use super::environment::keeps_directories;
use super::{Failure, new_runtime};

/// A process, and the directory to remove with it.
type Entry = (Arc<Mutex<Child>>, Option<PathBuf>);

/// All running processes, for cleanup on a signal, when no destructor runs.
static RUNNING: Mutex<Vec<Entry>> = Mutex::new(Vec::new());

pub(crate) struct Process(Arc<Mutex<Child>>);

impl Process {
    pub(crate) fn start(command: &mut Command) -> Result<Self, Failure> {
        Self::start_with(command, None)
    }

    /// [`kill_all`] also removes `directory`.
    pub(crate) fn start_with(
        command: &mut Command,
        directory: Option<&Path>,
    ) -> Result<Self, Failure> {
        let child = command.spawn().map_err(|error| {
            format!(
                "cannot run {}: {error}; install it",
                command.get_program().display()
            )
        })?;
        let child = Arc::new(Mutex::new(child));
        RUNNING
            .lock()
            .push((Arc::clone(&child), directory.map(Path::to_path_buf)));
        Ok(Self(child))
    }

    /// Do not block while holding the guard, because [`kill_all`] needs it.
    pub(crate) fn child(&self) -> MutexGuard<'_, Child> {
        self.0.lock()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child().id()
    }

    /// Sends a signal such as `STOP`.
    pub(crate) fn signal(&self, name: &str) -> Result<(), Failure> {
        send_signal(self.pid(), name)
    }

    /// Kills the process, and waits until it is gone.
    pub(crate) fn end(&self) {
        end(&self.0);
        RUNNING
            .lock()
            .retain(|(child, _)| !Arc::ptr_eq(child, &self.0));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

/// `pid` must be that of a [`Process`] that has not been ended.
pub(crate) fn send_signal(pid: u32, name: &str) -> Result<(), Failure> {
    output(Command::new("kill").args([format!("-{name}"), pid.to_string()])).map(drop)
}

/// Raises the niceness of each thread of a [`Process`]. Its later threads inherit that.
pub(crate) fn lower_priority(pid: u32, by: i32) -> Result<(), Failure> {
    for entry in fs::read_dir(format!("/proc/{pid}/task"))? {
        let id = entry?.file_name().to_string_lossy().parse()?;
        let task = Some(Pid::from_raw(id).ok_or("a thread has the id 0")?);
        match getpriority_process(task).and_then(|own| setpriority_process(task, own + by)) {
            Ok(()) | Err(Errno::SRCH) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Runs a short command, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String, Failure> {
    let name = command.get_program().display().to_string();
    let output = command
        .output()
        .map_err(|error| format!("cannot run {name}: {error}; install it"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{name} failed: {}", reason.trim()).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Ends the newest process first, because it may depend on an older one.
pub(crate) fn kill_all() {
    for (child, directory) in RUNNING.lock().drain(..).rev() {
        end(&child);
        if let Some(directory) = directory.filter(|_| !keeps_directories()) {
            let _ = fs::remove_dir_all(directory);
        }
    }
}

/// Makes SIGINT and SIGTERM end the child processes too.
pub(crate) fn kill_all_on_signal() {
    thread::spawn(|| {
        let runtime = new_runtime().unwrap();
        runtime.block_on(async {
            let mut interrupt = signal(SignalKind::interrupt()).unwrap();
            let mut terminate = signal(SignalKind::terminate()).unwrap();
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
        });
        kill_all();
        process::exit(130);
    });
}

fn end(child: &Mutex<Child>) {
    let mut child = child.lock();
    let _ = child.kill();
    let _ = child.wait();
}
