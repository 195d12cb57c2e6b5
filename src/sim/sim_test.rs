//! Simulator runs: determinism, guarantees under faults, and detection of injected bugs.

use std::time::Instant;

use super::*;

/// The seeds that every test run simulates.
const SEEDS: std::ops::Range<u64> = 1..4;

#[test]
#[cfg_attr(not(tokio_unstable), ignore = "needs tokio's seeded RNG: --cfg tokio_unstable, which .cargo/config.toml sets")]
fn a_seed_gives_the_same_run_twice() {
    let options = Options { chaos_ms: 12_000, aloud: std::env::var_os("SIM_ALOUD").is_some(), ..Options::default() };
    let mut faults = 0;
    for seed in [1, 2] {
        let runs = [run(seed, &options), run(seed, &options)];
        faults += runs[0].coverage.count("faults");
        let differing = runs[0].trace.iter().zip(&runs[1].trace).enumerate().find(|(_, (a, b))| a != b);
        assert_eq!(runs[0].hash, runs[1].hash, "seed {seed}: {differing:?}");
    }
    assert!(faults > 3, "{faults}");
}

#[test]
fn nothing_acknowledged_is_lost_under_faults() {
    let options = Options { chaos_ms: 30_000, aloud: std::env::var_os("SIM_ALOUD").is_some(), ..Options::default() };
    let mut coverage = Coverage::default();
    for seed in SEEDS {
        let outcome = run(seed, &options);
        coverage.merge(&outcome.coverage);
        assert!(outcome.failure.is_none(), "{}", Report { outcome: &outcome, options: &options, lines: 60 });
    }
    for what in [
        "faults",
        "terms",
        "messages acknowledged",
        "messages delivered again",
        "messages told as expired",
        "takeovers",
        "retained messages looked at",
    ] {
        assert!(coverage.count(what) > 0, "no {what}\n{coverage}");
    }
}

/// Each injected fault must be detected within its seed range; usually one of the first seeds does.
/// The other tests show that runs pass without an injected fault.
#[test]
#[cfg_attr(not(tokio_unstable), ignore = "needs tokio's seeded RNG: --cfg tokio_unstable, which .cargo/config.toml sets")]
fn every_planted_fault_is_found() {
    let injected = [
        (InjectedFault::AcknowledgeBeforeFlush, 2..40),
        (InjectedFault::Qos2IdentifierNotStored, 1..20),
        (InjectedFault::ResendAppliedAgain, 4..24),
        (InjectedFault::WillStaysDue, 1..20),
        (InjectedFault::PubackBeforeStored, 1..20),
        (InjectedFault::ExpiryNotTold, 1..20),
    ];
    let mut missed = Vec::new();
    for (plant, seeds) in injected {
        let options = Options { chaos_ms: 30_000, plant: Some(plant), ..Options::default() };
        let begun = Instant::now();
        let found = seeds.clone().find_map(|seed| Some((seed, run(seed, &options).failure?)));
        eprintln!("{plant:?} after {:.1} s, by seed: {found:?}", begun.elapsed().as_secs_f64());
        if found.is_none() {
            missed.push((plant, seeds));
        }
    }
    assert!(missed.is_empty(), "not found, with these seeds: {missed:?}");
}
