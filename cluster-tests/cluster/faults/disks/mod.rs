//! Slow and stalled disks. Each node runs with `delay_flush.c` preloaded, which delays its `fsync`
//! and `fdatasync` on request. Reads and writes are not delayed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::node::Node;
use crate::harness::script::run;
use crate::harness::trio::Trio;
use crate::harness::{SOON, repository};

/// Longer than any test.
const STALL: Duration = Duration::from_secs(24 * 3600);

/// Compiles a C file below `cluster-tests/` to a library for `LD_PRELOAD` in `folder`.
pub(crate) fn compile_library(source: &str, folder: &Path) -> PathBuf {
    let library = folder.join("preload.so");
    let compiled = run(
        Command::new("cc")
            .args(["-shared", "-fPIC", "-Wall", "-o"])
            .arg(&library)
            .arg(repository().join("cluster-tests").join(source)),
        3 * SOON,
    );
    assert_eq!(compiled.code, Some(0), "{compiled:?}");
    library
}

/// The disks of a cluster's nodes. The directory holds the library and its control files.
pub(crate) struct Disks(TempDir);

impl Disks {
    /// Takes effect at each node's next start.
    pub(crate) fn of(trio: &mut Trio) -> Self {
        Self::of_nodes(&mut trio.nodes)
    }

    pub(crate) fn of_nodes(nodes: &mut [Node]) -> Self {
        let disks = Self(
            tempfile::Builder::new()
                .prefix("troupemq-")
                .tempdir()
                .expect("a temporary directory"),
        );
        let library = compile_library("cluster/faults/disks/delay_flush.c", disks.0.path());
        for (index, node) in nodes.iter_mut().enumerate() {
            let variables = [
                ("LD_PRELOAD", library.clone()),
                ("FLUSH_DELAY_FILE", disks.file("delay", index)),
                ("FLUSH_COUNT_FILE", disks.file("count", index)),
            ];
            node.env.extend(
                variables.map(|(name, path)| (name.to_owned(), path.display().to_string())),
            );
        }
        disks
    }

    /// Delays each flush of the node.
    pub(crate) fn delay(&self, node: usize, per_flush: Duration) {
        let next = self.file("next", node);
        fs::write(&next, per_flush.as_millis().to_string()).expect("a control file");
        fs::rename(next, self.file("delay", node)).expect("a control file");
    }

    /// Blocks each flush of the node until `restore`.
    pub(crate) fn stall(&self, node: usize) {
        self.delay(node, STALL);
    }

    /// Ends the delay, also for the flushes that are waiting.
    pub(crate) fn restore(&self, node: usize) {
        self.delay(node, Duration::ZERO);
    }

    /// How many flushes of the node have been delayed or blocked so far.
    pub(crate) fn delayed_flushes(&self, node: usize) -> u64 {
        fs::metadata(self.file("count", node)).map_or(0, |file| file.len())
    }

    fn file(&self, kind: &str, node: usize) -> PathBuf {
        self.0.path().join(format!("{kind}-{node}"))
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::QoS;

    use super::*;
    use crate::harness::QUIET;
    use crate::harness::client::{Client, Gone, Options, publish};
    use crate::harness::permit::Weight;
    use crate::harness::wait;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_stored_message_is_acknowledged_only_when_a_majority_of_disks_has_flushed_it() {
        let mut trio = Trio::new(Weight::Cluster, |_| {});
        let disks = Disks::of(&mut trio);
        trio.start_all();
        let mut subscriber =
            Client::connect(trio.mqtt(0), &Options::v5("subscriber").persistent()).await;
        subscriber.subscribe("t", QoS::AtLeastOnce).await;
        let mut publisher = Client::connect(trio.mqtt(0), &Options::v5("publisher")).await;
        (1..3).for_each(|node| disks.stall(node));
        let id = publisher
            .start_publish(publish("t", b"stored", QoS::AtLeastOnce))
            .await
            .unwrap()
            .unwrap();
        wait::until("both disks block a flush", SOON, || {
            (1..3)
                .all(|node| disks.delayed_flushes(node) > 0)
                .then_some(())
        });
        assert_eq!(publisher.step(QUIET).await, Err(Gone::Timeout));
        (1..3).for_each(|node| disks.restore(node));
        publisher.step(SOON).await.unwrap();
        assert!(publisher.session.acknowledged.contains_key(&id));
        assert_eq!(subscriber.text().await, "stored");
    }
}
