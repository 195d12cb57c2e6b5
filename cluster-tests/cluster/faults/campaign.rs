//! Every kind of sender and receiver runs during a seeded sequence of faults. The verifier then
//! checks the recorded history.
//!
//! `TROUPEMQ_FAULTS_SEED` runs one seed, `TROUPEMQ_FAULTS_STEPS` sets the number of faults, and
//! `TROUPEMQ_FAULTS_MINUTES` keeps running new seeds for that long.

mod accounts;
mod connectors;
mod forwarder;
mod kubemq;
mod plan;
mod presence;
mod sessions;
mod stage;
mod workload;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::random::from_environment;
use super::verifier::{Fault, Rule};
use stage::Stage;

/// The violations that are printed for each rule.
const SHOWN: usize = 10;

mod heavy {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn nothing_acknowledged_is_lost_and_nothing_comes_twice_whatever_fails() {
        campaign("campaign", 102, plan::REQUIRED).await;
    }
}

mod slow {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn nothing_acknowledged_is_lost_in_a_long_campaign() {
        super::campaign("long-campaign", 103, super::plan::KINDS).await;
    }
}

/// The environment overrides `seed` and `steps`.
async fn campaign(test: &str, seed: u64, steps: usize) {
    let began = Instant::now();
    let time = Duration::from_secs(60 * from_environment("TROUPEMQ_FAULTS_MINUTES").unwrap_or(0));
    let first = from_environment("TROUPEMQ_FAULTS_SEED").unwrap_or(seed);
    let steps = from_environment("TROUPEMQ_FAULTS_STEPS").map_or(steps, |steps| steps as usize);
    let mut failed = Vec::new();
    for seed in first.. {
        let Some(faults) = run(test, seed, steps).await else {
            return;
        };
        if !faults.is_empty() {
            failed.push(seed);
        }
        if began.elapsed() >= time {
            println!(
                "seeds {first} to {seed} with {steps} faults each in {:?}, {} failed",
                began.elapsed(),
                failed.len()
            );
            break;
        }
    }
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed, see above; again: TROUPEMQ_FAULTS_SEED=.. TROUPEMQ_FAULTS_STEPS={steps}"
    );
}

/// Runs one seed on a new cluster. Returns the violations, or `None` if the test is skipped.
async fn run(test: &str, seed: u64, steps: usize) -> Option<Vec<Fault>> {
    let began = Instant::now();
    let mut stage = Stage::start(test, seed).await?;
    // Every receiver must be at work when the first fault comes.
    stage.settle(|rule| rule == Rule::Traffic).await;
    let plan = plan::draw(seed, steps);
    let names: Vec<String> = plan.iter().map(|(_, action)| action.to_string()).collect();
    println!(
        "seed {seed}: ready after {:?} for {steps} faults: {}",
        began.elapsed(),
        names.join("; ")
    );
    let mut faults = Vec::new();
    for (pause, action) in plan {
        tokio::time::sleep(pause).await;
        faults.extend(stage.inject(action));
    }
    let recorder = stage.recorder().clone();
    faults.extend(stage.end().await);
    println!(
        "seed {seed}: {} violations in {} records, {:?}",
        faults.len(),
        recorder.records().len(),
        began.elapsed()
    );
    if !faults.is_empty() {
        let report = faults.iter().map(ToString::to_string);
        eprintln!(
            "seed {seed}: the history and all violations are in {}",
            recorder.save(&format!("{test}-{seed}"), report).display()
        );
        let mut by_rule: BTreeMap<Rule, Vec<&Fault>> = BTreeMap::new();
        faults
            .iter()
            .for_each(|fault| by_rule.entry(fault.rule).or_default().push(fault));
        for (rule, faults) in by_rule {
            eprintln!("{} times {rule:?}:", faults.len());
            faults
                .iter()
                .take(SHOWN)
                .for_each(|fault| eprintln!("  {}", fault.what));
        }
    }
    Some(faults)
}
