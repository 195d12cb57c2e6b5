//! Runs a program under callgrind, and reads inclusive instruction counts while it runs.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::Failure;

/// Callgrind appends the numbers of the dump and of the thread.
const OUTPUT: &str = "callgrind.out";

/// A trait method of a type. It must be called through a trait object, so that it is not inlined.
pub(crate) struct Method {
    pub of_type: &'static str,
    pub name: &'static str,
}

pub(crate) fn is_installed() -> bool {
    Command::new("valgrind")
        .arg("--version")
        .output()
        .is_ok_and(|output| output.status.success())
}

/// The command that runs `program`, with callgrind's files in `directory`.
pub(crate) fn command(program: &Path, directory: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command
        .args([
            "--tool=callgrind",
            "--quiet",
            "--separate-threads=yes",
            "--compress-strings=no",
            "--compress-pos=no",
        ])
        // Valgrind runs one thread at a time. Without this option, a busy thread can starve the
        // others.
        .arg("--fair-sched=try")
        .arg(format!(
            "--callgrind-out-file={}",
            directory.join(OUTPUT).display()
        ))
        .arg(vgdb_prefix(directory))
        .arg(program);
    command
}

fn vgdb_prefix(directory: &Path) -> String {
    format!("--vgdb-prefix={}", directory.join("vgdb").display())
}

/// The counters of a process that [`command`] started.
pub(crate) struct Counters<'a> {
    pub pid: u32,
    pub directory: &'a Path,
}

impl Counters<'_> {
    pub(crate) fn reset(&self) -> Result<(), Failure> {
        self.send("zero")
    }

    /// The counts since the last reset.
    pub(crate) fn take(&self) -> Result<Profile, Failure> {
        self.send("dump")?;
        let prefix = format!("{OUTPUT}.");
        let mut threads = Vec::new();
        for entry in fs::read_dir(self.directory)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(&prefix) {
                threads.push(fs::read_to_string(entry.path())?);
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Profile { threads })
    }

    /// `--max-invoke-ms=0` avoids ptrace, which containers often forbid. The broker's timers wake
    /// it often enough.
    fn send(&self, request: &str) -> Result<(), Failure> {
        let output = Command::new("vgdb")
            .arg(vgdb_prefix(self.directory))
            .arg(format!("--pid={}", self.pid))
            .args(["--max-invoke-ms=0", "--cmd-time-out=120", request])
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("cannot run vgdb, which is part of valgrind: {error}"))?;
        if !output.status.success() {
            return Err(format!(
                "vgdb {request} failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            )
            .into());
        }
        Ok(())
    }
}

/// One dump, in callgrind's format without compression.
pub(crate) struct Profile {
    threads: Vec<String>,
}

impl Profile {
    /// The instructions of the method and of all that it calls. Fails if it did not run.
    pub(crate) fn inclusive(&self, method: &Method) -> Result<f64, Failure> {
        let of_type = format!("::{} as ", method.of_type);
        let name = format!(">::{}", method.name);
        let mut is_inside = false;
        let mut sum = 0.0;
        for line in self.threads.iter().flat_map(|text| text.lines()) {
            if let Some(function) = line.strip_prefix("fn=") {
                is_inside = function.starts_with("<troupemq")
                    && function.contains(&of_type)
                    && function.ends_with(&name);
            } else if is_inside && line.starts_with(|first: char| first.is_ascii_digit()) {
                // A source line, and either its own cost or the inclusive cost of a call.
                sum += line
                    .split_whitespace()
                    .nth(1)
                    .map_or(Ok(0.0), str::parse::<f64>)?;
            }
        }
        if sum > 0.0 {
            return Ok(sum);
        }
        let Method { of_type, name } = method;
        Err(format!(
            "callgrind saw no `{of_type}::{name}`; use a program with symbols, or correct the name in instructions.rs"
        ).into())
    }
}
