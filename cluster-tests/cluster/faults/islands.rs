//! A cluster of three nodes in separate network namespaces, with the network between them.

use std::fs;
use std::time::{Duration, Instant};

use super::disks::Disks;
use super::net::{Net, permitted};
use crate::harness::config::{Config, Hosts};
use crate::harness::permit::Weight;
use crate::harness::repository;
use crate::harness::trio::{Trio, alive};

/// Timeout for recovery after a fault. The documented times are a few seconds, but the machine may
/// be busy.
pub(crate) const WHOLE: Duration = Duration::from_secs(60);

pub(crate) struct Islands {
    /// Declared before the network, so that the processes exit before their namespaces are removed.
    pub trio: Trio,
    pub net: Net,
    pub disks: Disks,
}

impl Islands {
    /// Starts three nodes and waits until they are ready. If namespaces are not permitted, records
    /// the skip and returns `None`.
    pub(crate) fn ready(test: &str, seed: u64, shape: impl Fn(&mut Config)) -> Option<Self> {
        let mut islands = Self::new(test, seed, shape)?;
        islands.trio.start_all();
        Some(islands)
    }

    /// Like `ready`, without starting the nodes.
    pub(crate) fn new(test: &str, seed: u64, shape: impl Fn(&mut Config)) -> Option<Self> {
        Self::with_weight(Weight::Cluster, test, seed, shape)
    }

    /// Like `new`, with another share of the machine.
    pub(crate) fn with_weight(
        weight: Weight,
        test: &str,
        seed: u64,
        shape: impl Fn(&mut Config),
    ) -> Option<Self> {
        let permitted = permitted();
        let folder = repository().join("target/faults");
        fs::create_dir_all(&folder).expect("a folder for the summary");
        for kind in ["ran", "skipped"] {
            _ = fs::remove_file(folder.join(format!("{test}.{kind}")));
        }
        let outcome = match &permitted {
            Ok(()) => (folder.join(format!("{test}.ran")), String::new()),
            Err(reason) => (
                folder.join(format!("{test}.skipped")),
                format!("{test}: {reason}\n"),
            ),
        };
        fs::write(outcome.0, outcome.1).expect("a line for the summary");
        if let Err(reason) = permitted {
            crate::harness::skipped::leave_out(&format!(
                "network namespaces are not permitted here: {reason}"
            ));
            return None;
        }
        let mut trio = Trio::new(weight, |config| {
            // The addresses are not loopback, so anonymous access must be allowed explicitly.
            config.more =
                "<security><allow-anonymous><enabled>true</enabled></allow-anonymous></security>"
                    .to_owned();
            shape(config);
        });
        let net = Net::new(seed);
        for (index, node) in trio.nodes.iter_mut().enumerate() {
            node.within = vec![
                "nsenter".to_owned(),
                format!("--net=/run/netns/{}", net.namespace(index)),
            ];
            node.config.hosts = Some(Hosts {
                own: net.address(index),
                all: net.addresses(),
            });
        }
        let disks = Disks::of(&mut trio);
        Some(Self { trio, net, disks })
    }

    /// Waits until all three nodes serve and see each other. On timeout, describes what is missing.
    pub(crate) fn whole_again(&self) -> Result<Duration, String> {
        let began = Instant::now();
        loop {
            let states: Vec<(bool, u64)> = self
                .trio
                .nodes
                .iter()
                .map(|node| (node.is_up(), alive(node)))
                .collect();
            if states.iter().all(|state| *state == (true, 3)) {
                return Ok(began.elapsed());
            }
            if began.elapsed() > WHOLE {
                return Err(format!(
                    "after {WHOLE:?} the nodes are not whole again; (ready, nodes seen): {states:?}"
                ));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
