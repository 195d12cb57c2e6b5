//! The test harness: broker processes, their configuration, an MQTT client, and waiting for
//! conditions.

pub mod client;
pub mod config;
pub mod events;
pub mod evidence;
pub mod frozen_arbiters;
pub mod hashes;
pub mod http;
pub mod jobs;
pub mod jwt;
pub mod kit;
pub mod large;
pub mod local_cluster;
pub mod memory_limit;
pub mod node;
pub mod permit;
pub mod ports;
pub mod rbac;
pub mod records;
pub mod roamer;
pub mod script;
pub mod skipped;
pub mod spread;
pub mod trio;
pub mod wait;
pub mod wire;

use std::path::PathBuf;
use std::time::Duration;

/// The default timeout for expected events. It is long because other tests share the CPU.
pub const SOON: Duration = Duration::from_secs(20);
/// How long a test waits to conclude that nothing arrives.
pub const QUIET: Duration = Duration::from_millis(400);

/// The repository root.
pub fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the package lies in the repository")
        .to_owned()
}

/// The program under test: `TROUPEMQ_BIN`, or the dev build.
pub fn program() -> PathBuf {
    let path = std::env::var_os("TROUPEMQ_BIN")
        .map_or_else(|| repository().join("target/debug/troupemq"), PathBuf::from);
    assert!(
        path.exists(),
        "no program at {}: build it with `make test-build`, or name it in TROUPEMQ_BIN",
        path.display()
    );
    path
}
