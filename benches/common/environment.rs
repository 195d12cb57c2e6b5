//! Settings and paths that all benchmarks share.
//!
//! - `TROUPEMQ_BENCH_BROKER`: the program under test
//! - `TROUPEMQ_BENCH_SCENES=a,b`: the scenes to run, or `all` to add the optional scenes to the
//!   default ones
//! - `TROUPEMQ_BENCH_NODES=1,3`: the cluster sizes, in the suites that run on several
//! - `TROUPEMQ_BENCH_SHARDS=3`: the shards of each cluster, in place of each program's default
//! - `TROUPEMQ_BENCH_QUICK=1` or `--quick`: small numbers
//! - `TROUPEMQ_BENCH_KEEP=1`: keep the nodes' configuration, data and logs in `target/bench`

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::LazyLock;

use super::Failure;

/// The program that Cargo built with the benchmarks: `target/PROFILE/troupemq`.
pub(crate) const BUILT_PROGRAM: &str = env!("CARGO_BIN_EXE_troupemq");

/// A broker binary.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    /// How the report names it.
    pub name: &'static str,
    pub path: PathBuf,
}

impl Program {
    /// `TROUPEMQ_BENCH_BROKER`, or else `target/release/troupemq`.
    pub(crate) fn under_test() -> Result<Self, Failure> {
        let path = match text("TROUPEMQ_BENCH_BROKER") {
            Some(path) => path.into(),
            None => BUILT_PROGRAM.into(),
        };
        Self::at("TroupeMQ", path)
    }

    /// Fails if the file does not exist.
    pub(crate) fn at(name: &'static str, path: PathBuf) -> Result<Self, Failure> {
        if !path.is_file() {
            return Err(format!(
                "{} not found; build it first: cargo build --release",
                path.display()
            )
            .into());
        }
        Ok(Self { name, path })
    }
}

/// The scenes that are to run.
#[derive(Debug, Clone)]
pub(crate) struct Scenes(Option<Vec<String>>);

impl Scenes {
    /// Fails if a selected scene is not among the `known`.
    pub(crate) fn read(known: impl Iterator<Item = &'static str>) -> Result<Self, Failure> {
        let allowed: Vec<&str> = std::iter::once("all").chain(known).collect();
        let names = text("TROUPEMQ_BENCH_SCENES").map(|names| {
            names
                .split(',')
                .map(|name| name.trim().to_owned())
                .collect()
        });
        let scenes = Self(names);
        if let Some(unknown) = scenes
            .0
            .iter()
            .flatten()
            .find(|name| !allowed.contains(&name.as_str()))
        {
            return Err(format!(
                "TROUPEMQ_BENCH_SCENES names {unknown:?}; allowed: {}",
                allowed.join(", ")
            )
            .into());
        }
        Ok(scenes)
    }

    pub(crate) fn wants(&self, scene: &str, is_optional: bool) -> bool {
        self.0.as_ref().map_or(!is_optional, |names| {
            names.iter().any(|name| name == "all" || name == scene)
        })
    }
}

pub(crate) fn cluster_sizes() -> Result<Vec<usize>, Failure> {
    let list = text("TROUPEMQ_BENCH_NODES").unwrap_or_else(|| "1,3".to_owned());
    positive_numbers(&list).ok_or_else(|| {
        format!("TROUPEMQ_BENCH_NODES is {list:?}; give positive numbers, such as 1,3").into()
    })
}

/// Parses a list with commas.
pub(crate) fn positive_numbers(list: &str) -> Option<Vec<usize>> {
    list.split(',')
        .map(|number| {
            number
                .trim()
                .parse::<usize>()
                .ok()
                .filter(|number| *number > 0)
        })
        .collect()
}

pub(crate) fn is_quick() -> bool {
    env::args().any(|argument| argument == "--quick") || is_set("TROUPEMQ_BENCH_QUICK")
}

/// The value for a full run or for a quick one.
pub(crate) fn pick<T>(full: T, quick: T) -> T {
    if is_quick() { quick } else { full }
}

/// `SEED`, or else a random number that stays the same during a run.
pub(crate) fn seed() -> Result<u64, Failure> {
    static RANDOM: LazyLock<u32> = LazyLock::new(rand::random);
    number("SEED", u64::from(*RANDOM))
}

/// Shell assignments for the common variables and those in `others`, if set. Program paths are
/// omitted.
pub(crate) fn variables(others: &[&str]) -> Vec<String> {
    let mut variables: Vec<String> = env::vars()
        .filter(|(name, _)| name.starts_with("TROUPEMQ_BENCH_") || others.contains(&name.as_str()))
        .filter(|(name, _)| {
            !["_BROKER", "_BASE", "_COMMIT", "_GENERATOR"]
                .iter()
                .any(|end| name.ends_with(end))
        })
        .map(|(name, value)| format!("{name}={value} "))
        .collect();
    variables.sort();
    variables
}

/// The directory that the nodes' data go to: `target/bench`, on the same disk as the build.
pub(crate) fn bench_directory() -> Result<PathBuf, Failure> {
    let target = Path::new(BUILT_PROGRAM)
        .ancestors()
        .nth(2)
        .ok_or("the program is not inside a target directory")?
        .join("bench");
    fs::create_dir_all(&target)?;
    Ok(target)
}

/// Whether the nodes' directories are kept after the run.
pub(crate) fn keeps_directories() -> bool {
    is_set("TROUPEMQ_BENCH_KEEP")
}

fn is_set(name: &str) -> bool {
    text(name).is_some_and(|value| value == "1")
}

pub(crate) fn text(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) fn number<T: FromStr>(name: &str, default: T) -> Result<T, Failure> {
    match text(name) {
        None => Ok(default),
        Some(value) => value.parse().map_err(|_| {
            format!("{name} is {value:?}, which is not a number in the allowed range").into()
        }),
    }
}
