//! Ages the three nodes of `config/cluster` under a memory limit that the kernel enforces.
//!
//! In each round, the clients come back with new client IDs, reply topics, groups and retained
//! topics, a backend abandons its session, and a node restarts. Each test prints its figures.

mod constant;
mod growing;
mod load;
mod nodes;
mod soak;

use std::time::Duration;

use crate::harness::memory_limit::MIB;
use crate::harness::permit::Weight;

#[derive(Debug, Clone, Copy)]
struct Scale {
    weight: Weight,
    limit_bytes: u64,
    /// The rounds with constant live state. Each third of them must span a journal.
    rounds: usize,
    /// The rounds before those, and the shortest time from one round to the next. A shard remembers a
    /// publisher of retained messages for ten minutes, so its state grows until then.
    warm_up: (usize, Duration),
    /// The devices of one round. As many clients connect at a time.
    devices: usize,
    /// The cluster must admit this many offline sessions.
    sessions: usize,
    /// The operator deletes this many of them.
    deleted: usize,
    /// The retained file that devices download at the mark.
    firmware_bytes: usize,
}

mod heavy {
    use super::*;

    const SMALL: Scale = Scale {
        weight: Weight::Cluster,
        limit_bytes: 256 * MIB,
        rounds: 12,
        warm_up: (0, Duration::ZERO),
        devices: 60,
        sessions: 900,
        deleted: 600,
        firmware_bytes: 6_000_000,
    };

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn with_constant_live_state_memory_disk_and_start_level_off() {
        constant::levels_off(SMALL).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn an_outgrown_cluster_refuses_more_and_survives_failures() {
        growing::is_refused_and_survives(SMALL).await;
    }
}

mod slow {
    mod alone {
        use super::super::*;

        /// The chart's default pods.
        const FULL: Scale = Scale {
            weight: Weight::Whole,
            limit_bytes: 1024 * MIB,
            rounds: 36,
            warm_up: (40, Duration::from_secs(15)),
            devices: 600,
            sessions: 350_000,
            deleted: 100_000,
            firmware_bytes: 20_000_000,
        };

        #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
        async fn memory_disk_and_start_level_off_through_many_rounds() {
            constant::levels_off(FULL).await;
        }

        #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
        async fn one_gib_holds_350_000_sessions_refuses_more_and_survives_failures() {
            growing::is_refused_and_survives(FULL).await;
        }
    }
}
