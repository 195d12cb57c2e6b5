//! The test harness: broker processes, their configuration, an MQTT client, and waiting for
//! conditions.

pub(crate) mod client;
pub(crate) mod config;
pub(crate) mod events;
pub(crate) mod evidence;
pub(crate) mod frozen_arbiters;
pub(crate) mod hashes;
pub(crate) mod http;
pub(crate) mod jobs;
pub(crate) mod jwt;
pub(crate) mod kit;
pub(crate) mod large;
pub(crate) mod local_cluster;
pub(crate) mod memory_limit;
pub(crate) mod node;
pub(crate) mod numbered;
pub(crate) mod permit;
pub(crate) mod ports;
pub(crate) mod rbac;
pub(crate) mod records;
pub(crate) mod roamer;
pub(crate) mod script;
pub(crate) mod skipped;
pub(crate) mod spread;
pub(crate) mod trio;
pub(crate) mod wait;
pub(crate) mod wire;

use std::path::PathBuf;
use std::time::Duration;

/// The default timeout for expected events. It is long because other tests share the CPU.
pub(crate) const SOON: Duration = Duration::from_secs(20);
/// How long a test waits to conclude that nothing arrives.
pub(crate) const QUIET: Duration = Duration::from_millis(400);

/// The repository root.
pub(crate) fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the package lies in the repository")
        .to_owned()
}

/// The program under test: `TROUPEMQ_BIN`, or the dev build.
pub(crate) fn program() -> PathBuf {
    let path = std::env::var_os("TROUPEMQ_BIN")
        .map_or_else(|| repository().join("target/debug/troupemq"), PathBuf::from);
    assert!(
        path.exists(),
        "no program at {}: build it with `make test-build`, or name it in TROUPEMQ_BIN",
        path.display()
    );
    path
}
