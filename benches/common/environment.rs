//! Settings and paths that all benchmarks share.
//!
//! - `TROUPEMQ_BENCH_BROKER`: the program under test
//! - `TROUPEMQ_BENCH_SCENES=a,b`: the scenes to run
//! - `TROUPEMQ_BENCH_QUICK=1` or `--quick`: small numbers
//! - `TROUPEMQ_BENCH_KEEP=1`: keep the nodes' configuration, data and logs in `target/bench`

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::Failure;

/// A broker binary.
#[derive(Debug, Clone)]
pub struct Program {
    /// How the report names it.
    pub name: &'static str,
    pub path: PathBuf,
}

impl Program {
    /// `TROUPEMQ_BENCH_BROKER`, or else `target/release/troupemq`.
    pub fn under_test() -> Result<Self, Failure> {
        let path = match text("TROUPEMQ_BENCH_BROKER") {
            Some(path) => path.into(),
            None => profile_directory()?.join("troupemq"),
        };
        Self::at("TroupeMQ", path)
    }

    /// Fails if the file does not exist.
    pub fn at(name: &'static str, path: PathBuf) -> Result<Self, Failure> {
        if !path.is_file() {
            return Err(format!("{} not found; build it first: cargo build --release", path.display()).into());
        }
        Ok(Self { name, path })
    }
}

/// The scenes that are to run.
#[derive(Debug, Clone)]
pub struct Scenes(Option<Vec<String>>);

impl Scenes {
    pub fn read() -> Self {
        Self(text("TROUPEMQ_BENCH_SCENES").map(|names| names.split(',').map(|name| name.trim().to_owned()).collect()))
    }

    pub fn wants(&self, scene: &str) -> bool {
        self.0.as_ref().is_none_or(|names| names.iter().any(|name| name == scene))
    }
}

pub fn is_quick() -> bool {
    env::args().any(|argument| argument == "--quick") || is_set("TROUPEMQ_BENCH_QUICK")
}

/// The command that repeats a run: `make TARGET` with the seed and the result of `variables`.
pub fn command(target: &str, seed: u64, others: &[&str]) -> String {
    format!("SEED={seed} {}make {target}", variables(others).concat())
}

/// Shell assignments for the common variables and those in `others`, if set. Program paths are
/// omitted.
pub fn variables(others: &[&str]) -> Vec<String> {
    let mut variables: Vec<String> = env::vars()
        .filter(|(name, _)| name.starts_with("TROUPEMQ_BENCH_") || others.contains(&name.as_str()))
        .filter(|(name, _)| !name.ends_with("_BROKER") && !name.ends_with("_BASE"))
        .map(|(name, value)| format!("{name}={value} "))
        .collect();
    variables.sort();
    variables
}

/// The directory that the nodes' data go to: `target/bench`, on the same disk as the build.
pub fn bench_directory() -> Result<PathBuf, Failure> {
    let target = profile_directory()?.parent().ok_or("the benchmark executable is not inside a target directory")?.join("bench");
    fs::create_dir_all(&target)?;
    Ok(target)
}

/// Whether the nodes' directories are kept after the run.
pub fn keeps_directories() -> bool {
    is_set("TROUPEMQ_BENCH_KEEP")
}

/// `target/release`, found from `target/release/deps/cluster-…`.
pub fn profile_directory() -> Result<PathBuf, Failure> {
    let program = env::current_exe()?;
    let directory = program.parent().and_then(Path::parent);
    Ok(directory.ok_or("the benchmark executable is not inside a target directory")?.to_owned())
}

fn is_set(name: &str) -> bool {
    text(name).is_some_and(|value| value == "1")
}

pub fn text(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

pub fn number<T: FromStr>(name: &str, default: T) -> Result<T, Failure> {
    match text(name) {
        None => Ok(default),
        Some(value) => {
            value.parse().map_err(|_| format!("{name} is {value:?}, which is not a number in the allowed range").into())
        }
    }
}
