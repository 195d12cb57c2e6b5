//! Simulator runs: determinism, guarantees under faults, and detection of injected bugs.

use std::collections::BTreeSet;

use troupemq_core::fault_injection::{
    ChannelFault, QueueFault, RoutingFault, ServingFault, inject_channel_fault, inject_queue_fault,
    inject_routing_fault, inject_serving_fault,
};

use crate::sim::plan::shards_for;
use crate::sim::*;
use troupemq_core::signal::removal::RemovalReason;

#[test]
#[cfg_attr(
    not(tokio_unstable),
    ignore = "needs tokio's seeded RNG: --cfg tokio_unstable, which .cargo/config.toml sets"
)]
fn a_seed_gives_the_same_run_twice() {
    let options = Options {
        chaos_ms: 12_000,
        aloud: std::env::var_os("SIM_ALOUD").is_some(),
        ..Options::default()
    };
    let mut faults = 0;
    for seed in [1, 2] {
        let runs = [run(seed, &options), run(seed, &options)];
        faults += runs[0].coverage.count("faults");
        let differing = runs[0]
            .trace
            .iter()
            .zip(&runs[1].trace)
            .enumerate()
            .find(|(_, (a, b))| a != b);
        assert_eq!(runs[0].hash, runs[1].hash, "seed {seed}: {differing:?}");
    }
    assert!(faults > 3, "{faults}");
}

/// Runs drawn plans until they have covered all of these situations together, and both one shard
/// and several.
#[test]
fn nothing_acknowledged_is_lost_under_faults() {
    let options = Options {
        chaos_ms: 30_000,
        aloud: std::env::var_os("SIM_ALOUD").is_some(),
        ..Options::default()
    };
    let mut missing = vec![
        "faults",
        "terms",
        "messages acknowledged",
        "messages delivered again",
        "messages told as expired",
        "takeovers",
        "retained messages looked at",
        "last values compared",
        "replicas compared",
        "presence messages",
        "presence tables compared",
        "events with a version",
    ];
    let mut shards = BTreeSet::new();
    for seed in 1..=10 {
        let coverage = passes_with(Scenario::Mixed, seed, &options);
        missing.retain(|what| coverage.count(what) == 0);
        shards.insert(shards_for(seed));
        if missing.is_empty() && shards.len() > 1 {
            return;
        }
    }
    panic!("no seed covers {missing:?}");
}

/// A scenario must expose each fault that it is aimed at with one of these seeds. Nearly every seed
/// does, so a change to the broker that alters the runs does not hide a fault.
const AIMED_SEEDS: std::ops::Range<u64> = 1..6;

fn aimed_options(plant: Option<InjectedFault>) -> Options {
    Options {
        chaos_ms: 12_000,
        plant,
        ..Options::default()
    }
}

/// Asserts that the unchanged broker passes a seed of a scenario.
fn passes(scenario: Scenario, seed: u64) -> Coverage {
    passes_with(scenario, seed, &aimed_options(None))
}

fn passes_with(scenario: Scenario, seed: u64, options: &Options) -> Coverage {
    let outcome = run_scenario(seed, scenario, options);
    assert!(
        outcome.failure.is_none(),
        "{}",
        Report {
            outcome: &outcome,
            options,
            lines: 60
        }
        .of_scenario(scenario)
    );
    outcome.coverage
}

/// Runs seeds until one has more than each of these counts. All of them must pass. Any change of
/// timing alters what a seed covers, so no test relies on a particular one.
fn covers(scenario: Scenario, counts: &[(&str, u64)]) {
    covers_with(scenario, &aimed_options(None), counts);
}

fn covers_with(scenario: Scenario, options: &Options, counts: &[(&str, u64)]) {
    let is_enough = |seed| {
        let coverage = passes_with(scenario, seed, options);
        eprintln!("seed {seed}:\n{coverage}");
        counts
            .iter()
            .all(|(what, count)| coverage.count(what) > *count)
    };
    assert!(
        (1..=10).any(is_enough),
        "no seed of {scenario:?} exceeds {counts:?}"
    );
}

/// Asserts that each fault fails some seed of the scenario, and that this seed passes without it.
fn finds(scenario: Scenario, faults: &[InjectedFault]) {
    let mut seeds = BTreeSet::new();
    for fault in faults {
        let options = aimed_options(Some(*fault));
        let found = AIMED_SEEDS
            .into_iter()
            .find_map(|seed| Some((seed, run_scenario(seed, scenario, &options).failure?)));
        let Some((seed, failure)) = found else {
            panic!("{scenario:?} does not find {fault:?} with the seeds {AIMED_SEEDS:?}")
        };
        eprintln!("{fault:?}, seed {seed}: {failure}");
        seeds.insert(seed);
    }
    for seed in seeds {
        passes(scenario, seed);
    }
}

/// See `single_node_test`.
const ON_ONE_NODE: InjectedFault = InjectedFault::CommitPastPendingFlush;

/// Defines a test per scenario, and a `match` that does not compile if a fault has no test.
macro_rules! injected_fault_tests {
    ($($test:ident: $scenario:ident finds $($fault:ident),+;)+) => {
        $(
            #[test]
            fn $test() {
                finds(Scenario::$scenario, &[$(InjectedFault::$fault),+]);
            }
        )+

        const TESTED: &[InjectedFault] = &[ON_ONE_NODE, $($(InjectedFault::$fault),+),+];

        const _: fn(InjectedFault) = |fault| match fault {
            ON_ONE_NODE | $($(InjectedFault::$fault)|+)|+ => {}
        };
    };
}

injected_fault_tests! {
    power_cuts_expose_unflushed_entries_and_votes: PowerCuts finds AcknowledgeBeforeFlush, VoteNotPersisted;
    isolation_exposes_early_acknowledgements_and_wrong_wills: Isolation finds PubackBeforeStored, NodeDownNotProposed, WillStaysDue;
    transfers_expose_events_and_resends_that_take_effect_twice: Transfers finds TakePositionNotChecked, ResendAppliedAgain;
    snapshots_expose_messages_missing_from_queues: Snapshots finds SnapshotWithoutQueues, ExpiryNotTold;
    a_lagging_node_exposes_early_subacks_and_qos_2_duplicates: LaggingNode finds SubackNotVisible, Qos2IdentifierNotStored;
}

#[test]
fn every_injected_fault_has_a_test() {
    assert_eq!(
        TESTED.iter().collect::<BTreeSet<_>>(),
        InjectedFault::ALL.iter().collect()
    );
}

#[test]
fn an_old_will_never_follows_the_next_birth_message() {
    covers(
        Scenario::Takeovers,
        &[
            ("wills compared with birth messages", 20),
            ("last values compared", 50),
            ("retained messages answered", 20),
            ("values compared with answers", 10),
        ],
    );
}

#[test]
fn a_durable_consumer_writes_everything_in_order_through_failovers() {
    covers(
        Scenario::Consumers,
        &[
            ("messages written by the consumer", 50),
            ("messages written again", 0),
        ],
    );
}

#[test]
fn queues_and_stores_keep_their_guarantees_through_kills() {
    let options = Options {
        chaos_ms: 26_000,
        ..Options::default()
    };
    let situations = [
        "power losses of all nodes",
        "queue messages acknowledged",
        "queue messages received again",
        "queue messages received after a transfer",
        "events replayed",
        "events shared in a group",
    ];
    covers_with(
        Scenario::Channels,
        &options,
        &situations.map(|what| (what, 0)),
    );
}

/// Each fault must break the invariant that it is aimed at.
#[test]
fn kills_expose_each_fault_in_queues_and_stores() {
    let mut seeds = BTreeSet::new();
    for fault in ChannelFault::ALL {
        let expected = match fault {
            ChannelFault::DeadNodeLosesMessages => "no receiver acknowledged it",
            ChannelFault::LiveLeasesEnded => "while a live receiver",
            ChannelFault::AcknowledgedComesAgain => "after its acknowledgement was committed",
            ChannelFault::CursorSkips | ChannelFault::CursorRepeats => "got sequence",
            ChannelFault::TagsNotStored => "and is now",
            ChannelFault::SentEventsForgotten => "never processed event",
        };
        inject_channel_fault(Some(*fault));
        let failure = |seed| run_scenario(seed, Scenario::Channels, &aimed_options(None)).failure;
        let found = AIMED_SEEDS
            .into_iter()
            .find(|seed| failure(*seed).is_some_and(|failure| failure.contains(expected)));
        inject_channel_fault(None);
        seeds.insert(found.unwrap_or_else(|| panic!("no seed of {AIMED_SEEDS:?} finds {fault:?}")));
    }
    for seed in seeds {
        passes(Scenario::Channels, seed);
    }
}

#[test]
fn each_queue_delivers_or_reports_what_it_accepted() {
    let reasons = [
        "Shared Subscription Ended",
        "Session Expired",
        "Clean Start",
    ];
    covers(Scenario::EndingQueues, &reasons.map(|reason| (reason, 0)));
}

/// Each fault must break the check of the queue that it is aimed at.
#[test]
fn ending_queues_and_gateways_expose_each_missing_report_and_wait() {
    for fault in QueueFault::ALL {
        let ending = |expected| (Scenario::EndingQueues, expected);
        let (scenario, expected) = match fault {
            QueueFault::NotCounted(RemovalReason::GroupEnded) => ending("$share/ends/t/# accepted"),
            QueueFault::NotCounted(RemovalReason::SessionExpired) => ending("expires accepted"),
            QueueFault::NotCounted(RemovalReason::CleanStart) => ending("starts-clean accepted"),
            QueueFault::MemberNotAwaited => ending("$share/stays-"),
            QueueFault::HeldMessagesRouted => (Scenario::Gateways, "its publisher could wait"),
            // See `grace_test`.
            QueueFault::GraceEndsEarly | QueueFault::GraceNeverUsedUp => continue,
            other => panic!("{other:?} has no invariant"),
        };
        inject_queue_fault(Some(*fault));
        let failure = |seed| run_scenario(seed, scenario, &aimed_options(None)).failure;
        let found = AIMED_SEEDS
            .into_iter()
            .find(|seed| failure(*seed).is_some_and(|failure| failure.contains(expected)));
        inject_queue_fault(None);
        let seed = found.unwrap_or_else(|| panic!("no seed of {AIMED_SEEDS:?} finds {fault:?}"));
        if seed != 1 {
            passes(scenario, seed);
        }
    }
}

#[test]
fn publishers_that_take_over_while_they_wait_lose_no_acknowledged_message() {
    covers(
        Scenario::Gateways,
        &[
            ("publishers gone while their messages waited", 2),
            ("samples of a steady lone subscriber", 50),
        ],
    );
}

#[test]
fn nothing_acknowledged_is_lost_in_an_upgrade_from_the_previous_release() {
    let options = Options {
        chaos_ms: 20_000,
        ..Options::default()
    };
    covers_with(Scenario::Upgrade, &options, &[("upgrades finished", 0)]);
}

#[test]
fn devices_that_share_backlogs_get_what_plain_queues_would_hold() {
    let situations = [
        ("seconds with shared backlogs", 5),
        ("messages delivered to the fleet", 100),
        ("messages told as expired", 10),
        ("Queue Purged", 0),
        ("Clean Start", 0),
        ("faults", 0),
    ];
    covers(Scenario::Fleets, &situations);
}

#[test]
fn unlimited_queues_refuse_messages_without_room_and_drop_none() {
    let situations = [("messages refused", 0), ("seconds with shared backlogs", 5)];
    covers(Scenario::LowRoom, &situations);
}

#[test]
fn keys_stay_in_order_while_they_move_between_members() {
    covers(Scenario::HashedGroups, &[("keys moved", 5)]);
}

#[test]
fn tenants_with_the_same_names_stay_apart() {
    covers(Scenario::Tenants, &[("messages delivered to tenants", 50)]);
}

/// Each fault must break the invariant that it is aimed at.
#[test]
fn hashed_groups_and_tenants_expose_each_fault_in_routing() {
    for fault in RoutingFault::ALL {
        let (scenario, expected) = match fault {
            RoutingFault::KeyMovesEarly => (Scenario::HashedGroups, "while another member held"),
            RoutingFault::NewestOfKeyFirst => (Scenario::HashedGroups, "arrived after"),
            RoutingFault::PrefixInLowerCase => (Scenario::Tenants, "from outside the tenant"),
            RoutingFault::SessionKeyWithoutPrefix => (Scenario::Tenants, "session of another"),
        };
        inject_routing_fault(Some(*fault));
        let failure = |seed| run_scenario(seed, scenario, &aimed_options(None)).failure;
        let found = AIMED_SEEDS
            .into_iter()
            .find(|seed| failure(*seed).is_some_and(|failure| failure.contains(expected)));
        inject_routing_fault(None);
        let seed = found.unwrap_or_else(|| panic!("no seed of {AIMED_SEEDS:?} finds {fault:?}"));
        if seed != 1 {
            passes(scenario, seed);
        }
    }
}

#[test]
fn a_node_that_was_declared_dead_skips_no_expired_message_silently() {
    let options = Options {
        chaos_ms: 20_000,
        ..Options::default()
    };
    for seed in [1, 4] {
        let outcome = run_scenario(seed, Scenario::LongCuts, &options);
        let report = Report {
            outcome: &outcome,
            options: &options,
            lines: 60,
        };
        assert!(
            outcome.failure.is_none(),
            "{}",
            report.of_scenario(Scenario::LongCuts)
        );
        assert!(outcome.coverage.count("messages owed to clean sessions") > 100);
    }
}

#[test]
fn clean_sessions_miss_nothing_during_short_cuts() {
    covers(
        Scenario::ShortCuts,
        &[("messages owed to clean sessions", 100)],
    );
}

#[test]
fn no_message_expires_early_after_a_clock_was_ahead() {
    covers(Scenario::ClockSteps, &[("lifetimes checked", 20)]);
}

#[test]
fn large_payloads_arrive_intact_and_are_deleted_afterwards() {
    covers(Scenario::LargePayloads, &[("large payloads delivered", 50)]);
}

#[test]
fn sessions_fetch_large_retained_messages_without_filling_the_disks() {
    let coverage = passes(Scenario::Firmware, 1);
    let fetched = coverage.count("large retained messages fetched by persistent sessions");
    // A copy for each fetch would take at least three times as much.
    let bytes = coverage.count("bytes between nodes");
    assert!(
        fetched > 48 && bytes < fetched * 300_000,
        "{fetched} {bytes}"
    );
}

#[test]
fn messages_over_a_byte_limit_are_reported_as_dropped() {
    covers(
        Scenario::SmallBudgets,
        &[("messages reported as dropped", 20)],
    );
}

#[test]
fn damage_on_several_nodes_is_repaired_and_loses_nothing() {
    covers(Scenario::Damage, &[("records repaired", 10)]);
}

#[test]
fn a_full_disk_refuses_messages_until_it_is_drained() {
    covers(Scenario::FullDisk, &[("messages refused", 0)]);
}

#[test]
fn a_node_is_refilled_while_the_disks_stay_full() {
    let options = Options {
        chaos_ms: 72_000,
        ..Options::default()
    };
    // A refill is checked after a long absence.
    let situations = ["messages refused", "snapshots installed", "long absences"];
    covers_with(
        Scenario::Refills,
        &options,
        &situations.map(|what| (what, 0)),
    );
}

/// Long enough for one node to stay behind for 14 s, and to return.
fn one_slow_node() -> Options {
    Options {
        chaos_ms: 18_000,
        ..Options::default()
    }
}

/// Each fault must break the invariant that it is aimed at. The next three tests run the first seed
/// without a fault.
#[test]
fn stalled_disks_and_firewalls_expose_each_fault_in_serving_leases() {
    for fault in ServingFault::ALL {
        let (scenario, expected) = match fault {
            ServingFault::CatchUpEndsByTimer => (Scenario::StalledDisk, "acknowledged with 0x10"),
            ServingFault::LaggingNodeNotExcluded => (Scenario::StalledDisk, "delayed by the nodes"),
            ServingFault::RefusalEndsLease => (Scenario::Resets, "acknowledged with 0x10"),
        };
        inject_serving_fault(Some(*fault));
        let found = AIMED_SEEDS.into_iter().find(|seed| {
            let failure = run_scenario(*seed, scenario, &one_slow_node()).failure;
            eprintln!("{fault:?}, seed {seed}: {failure:?}");
            failure.is_some_and(|failure| failure.contains(expected))
        });
        inject_serving_fault(None);
        let seed = found.unwrap_or_else(|| panic!("no seed of {AIMED_SEEDS:?} finds {fault:?}"));
        if seed != 1 {
            passes_with(scenario, seed, &one_slow_node());
        }
    }
}

#[test]
fn a_node_with_a_stalled_disk_delays_others_once_and_closes_its_clients() {
    covers_with(
        Scenario::StalledDisk,
        &one_slow_node(),
        &[("clients closed by a slow node", 0)],
    );
}

#[test]
fn a_node_behind_a_slow_link_delays_others_once_and_closes_its_clients() {
    passes_with(Scenario::SlowLink, 5, &one_slow_node());
    covers_with(
        Scenario::SlowLink,
        &one_slow_node(),
        &[("clients closed by a slow node", 0)],
    );
}

#[test]
fn a_node_behind_a_firewall_that_resets_acknowledges_nothing_with_stale_routes() {
    covers_with(
        Scenario::Resets,
        &one_slow_node(),
        &[
            ("firewalls that reset", 1),
            ("messages published right after a SUBACK", 50),
        ],
    );
}

#[test]
fn nothing_acknowledged_is_lost_on_five_nodes() {
    let options = Options {
        nodes: 5,
        chaos_ms: 20_000,
        ..Options::default()
    };
    covers_with(Scenario::Mixed, &options, &[("faults", 3)]);
}

#[test]
fn seven_nodes_keep_serving_without_one_of_three_zones() {
    let options = Options {
        nodes: 7,
        chaos_ms: 21_000,
        ..Options::default()
    };
    covers_with(Scenario::Zones, &options, &[("zones lost", 1)]);
}

#[test]
fn any_six_seeds_cover_three_five_and_seven_nodes() {
    assert_eq!(
        (10..16).map(nodes_for).collect::<BTreeSet<_>>(),
        [3, 5, 7].into()
    );
}

mod slow {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn the_channels_scenario_passes_many_seeds() {
        for seed in 2..6 {
            passes_with(
                Scenario::Channels,
                seed,
                &Options {
                    chaos_ms: 60_000,
                    ..Options::default()
                },
            );
        }
    }

    /// `SIM_RUNS='resets:1 fleets:1..100:15'` runs other scenarios, seeds and seconds of faults,
    /// without the build of `make sim`. `SIM_NODES` fixes the number of nodes.
    #[test]
    fn further_seeds_pass() {
        let runs = std::env::var("SIM_RUNS").unwrap_or_else(|_| "mixed:3..5".to_owned());
        let nodes = std::env::var("SIM_NODES")
            .ok()
            .map(|it| it.parse().unwrap());
        let mut failed = Vec::new();
        let mut coverage = Coverage::default();
        for run in runs.split_whitespace() {
            let mut parts = run.split(':');
            let name = parts.next().unwrap();
            let scenario = Scenario::from_str(name, false).unwrap();
            let number = |text: &str| text.parse::<u64>().unwrap();
            let seeds = parts.next().unwrap();
            let seeds = seeds.split_once("..").map_or_else(
                || number(seeds)..number(seeds) + 1,
                |(first, end)| number(first)..number(end),
            );
            let chaos_s = parts.next().map_or(60, number);
            for seed in seeds {
                let options = Options {
                    nodes: nodes.unwrap_or_else(|| nodes_for(seed)),
                    chaos_ms: chaos_s * 1_000,
                    plant: None,
                    aloud: std::env::var_os("SIM_ALOUD").is_some(),
                };
                let outcome = run_scenario(seed, scenario, &options);
                let run = format!("{name}:{seed}:{chaos_s}");
                eprintln!(
                    "{run}: {} s, {}",
                    outcome.simulated_ms / 1_000,
                    outcome.failure.as_deref().unwrap_or("passed")
                );
                coverage.merge(&outcome.coverage);
                failed.extend(outcome.failure.map(|_| run));
            }
        }
        eprintln!("{coverage}");
        assert!(failed.is_empty(), "{failed:?}");
    }
}
