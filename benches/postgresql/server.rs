//! A PostgreSQL server with default settings, on the same disk as the nodes.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::common::nodes::free_address;
use crate::common::{Failure, environment};

/// The server refuses to run as root.
const NOBODY: u32 = 65_534;
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Stopped when it is dropped.
pub(crate) struct Server {
    programs: PathBuf,
    port: u16,
    child: Child,
    _directory: TempDir,
}

impl Server {
    pub(crate) fn start() -> Result<Self, Failure> {
        let programs = programs()?;
        let directory = tempfile::tempdir_in(environment::bench_directory()?)?;
        let is_root = directory.path().metadata()?.uid() == 0;
        if is_root {
            chown(directory.path(), Some(NOBODY), Some(NOBODY))?;
        }
        let command = |name: &str| {
            let mut command = Command::new(programs.join(name));
            if is_root {
                command.uid(NOBODY).gid(NOBODY);
            }
            command
                .current_dir("/")
                .arg("-D")
                .arg(directory.path().join("data"));
            command
        };
        output(command("initdb").args([
            "--username=postgres",
            "--auth=trust",
            "--encoding=UTF8",
            "--no-locale",
        ]))?;
        let port = free_address()?.port();
        let log = directory.path().join("log");
        let arguments = [
            "-h",
            "127.0.0.1",
            "-p",
            &port.to_string(),
            "-k",
            "",
            "-c",
            "fsync=on",
        ];
        let child = command("postgres")
            .args(arguments)
            .stderr(File::create(&log)?)
            .spawn()?;
        let server = Self {
            programs,
            port,
            child,
            _directory: directory,
        };
        let began = Instant::now();
        while server.sql("SELECT 1").is_err() {
            if began.elapsed() > READY_WITHIN {
                return Err(
                    format!("PostgreSQL does not start: {}", fs::read_to_string(log)?).into(),
                );
            }
            sleep(Duration::from_millis(100));
        }
        Ok(server)
    }

    pub(crate) fn url(&self, user: &str) -> String {
        format!(
            "postgresql://{user}@127.0.0.1:{}/postgres?sslmode=disable",
            self.port
        )
    }

    /// Runs statements as the superuser, and returns the rows with `|` between the values.
    pub(crate) fn sql(&self, statements: &str) -> Result<String, Failure> {
        output(Command::new(self.programs.join("psql")).args([
            "-XqAt",
            "-c",
            statements,
            &self.url("postgres"),
        ]))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGKILL would leave the server's other processes running.
        let _ = Command::new("kill")
            .args(["-QUIT", &self.child.id().to_string()])
            .status();
        let _ = self.child.wait();
    }
}

/// `TROUPEMQ_POSTGRESQL_BIN`, or else the newest of Debian's versions.
fn programs() -> Result<PathBuf, Failure> {
    let newest = || {
        let versions = fs::read_dir("/usr/lib/postgresql")
            .ok()?
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let folder = |version: &u32| PathBuf::from(format!("/usr/lib/postgresql/{version}/bin"));
        versions
            .filter(|version| folder(version).join("initdb").exists())
            .max()
            .as_ref()
            .map(folder)
    };
    let found = environment::text("TROUPEMQ_POSTGRESQL_BIN")
        .map(PathBuf::from)
        .or_else(newest);
    Ok(found.ok_or(
        "PostgreSQL not found; install the package postgresql, or set TROUPEMQ_POSTGRESQL_BIN",
    )?)
}

fn output(command: &mut Command) -> Result<String, Failure> {
    let output = command
        .output()
        .map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
