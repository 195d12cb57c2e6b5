//! `troupemq-sim`: simulates seeds until one fails or the limit is reached.

use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use troupemq::sim::{self, Coverage, Options, Report, Scenario};
use troupemq_core::fault_injection::{
    ChannelFault, InjectedFault, QueueFault, RoutingFault, ServingFault, inject_channel_fault,
    inject_queue_fault, inject_routing_fault, inject_serving_fault,
};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Simulate a cluster under faults. A seed always produces the same run.
#[derive(Debug, Parser)]
struct Arguments {
    /// Seeds to simulate, as FIRST..END (END is excluded).
    #[arg(long, default_value = "1..11")]
    seeds: String,
    /// The clients and faults to simulate.
    #[arg(long, value_enum, default_value_t)]
    scenario: Scenario,
    /// Take the scenarios in turn, each for six seeds.
    #[arg(long, conflicts_with = "scenario")]
    all_scenarios: bool,
    /// Number of nodes. By default the seed chooses 3, 5 or 7.
    #[arg(long, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(2..=32))]
    nodes: Option<usize>,
    /// Start no further seed after this many simulated hours.
    #[arg(long)]
    hours: Option<f64>,
    /// Simulated seconds of fault injection per seed.
    #[arg(long, default_value_t = 120)]
    chaos_s: u64,
    /// Enable a deliberate bug, to check that the simulator detects it.
    #[arg(long, value_parser = parse_fault)]
    plant: Option<InjectedFault>,
    /// Like --plant, for the scenario `channels`. Repeat it with --replay.
    #[arg(long, value_parser = parse_channel_fault)]
    plant_in_channels: Option<ChannelFault>,
    /// Like --plant, for the scenarios `stalled-disk`, `slow-link` and `resets`. Repeat it with
    /// --replay.
    #[arg(long, value_parser = parse_serving_fault)]
    plant_in_serving: Option<ServingFault>,
    /// Like --plant, for the scenario `ending-queues`, `grace-periods` and `gateways`. Repeat it with --replay.
    #[arg(long, value_parser = parse_queue_fault)]
    plant_in_queues: Option<QueueFault>,
    /// Like --plant, for the scenarios `hashed-groups` and `tenants`. Repeat it with --replay.
    #[arg(long, value_parser = parse_routing_fault)]
    plant_in_routing: Option<RoutingFault>,
    /// Simulate only this seed and print all its events.
    #[arg(long)]
    replay: Option<u64>,
    /// Continue after a failure.
    #[arg(long)]
    keep_going: bool,
    /// Number of events to print with a failure.
    #[arg(long, default_value_t = 40)]
    lines: usize,
}

fn parse_fault(name: &str) -> Result<InjectedFault, String> {
    one_of(&InjectedFault::ALL, name)
}

fn parse_channel_fault(name: &str) -> Result<ChannelFault, String> {
    one_of(ChannelFault::ALL, name)
}

fn parse_serving_fault(name: &str) -> Result<ServingFault, String> {
    one_of(ServingFault::ALL, name)
}

fn parse_queue_fault(name: &str) -> Result<QueueFault, String> {
    one_of(QueueFault::ALL, name)
}

fn parse_routing_fault(name: &str) -> Result<RoutingFault, String> {
    one_of(RoutingFault::ALL, name)
}

fn one_of<T: Copy + std::fmt::Debug>(faults: &[T], name: &str) -> Result<T, String> {
    let known = || {
        faults
            .iter()
            .map(|fault| format!("{fault:?}"))
            .collect::<Vec<_>>()
            .join(", ")
    };
    faults
        .iter()
        .copied()
        .find(|fault| format!("{fault:?}") == name)
        .ok_or_else(|| format!("expected one of: {}", known()))
}

fn seeds(text: &str) -> Option<std::ops::Range<u64>> {
    let (first, end) = text.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

/// Six seeds in a row cover every number of nodes.
fn scenario_for(seed: u64) -> Scenario {
    let all = Scenario::value_variants();
    all[usize::try_from(seed / 6).unwrap_or(0) % all.len()]
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seeds = match (arguments.replay, seeds(&arguments.seeds)) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(seeds)) => seeds,
        (None, None) => {
            eprintln!(
                "troupemq-sim: --seeds {} is not of the form FIRST..END",
                arguments.seeds
            );
            return ExitCode::from(2);
        }
    };
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stderr)
            .without_time()
            .init();
    }
    inject_channel_fault(arguments.plant_in_channels);
    inject_serving_fault(arguments.plant_in_serving);
    inject_queue_fault(arguments.plant_in_queues);
    inject_routing_fault(arguments.plant_in_routing);
    let begun = Instant::now();
    let mut coverage = Coverage::default();
    let mut simulated_ms = 0;
    let mut run = 0_u64;
    let mut failed = 0_u64;
    for seed in seeds {
        if arguments
            .hours
            .is_some_and(|hours| simulated_ms as f64 / 3_600_000.0 >= hours)
        {
            break;
        }
        let options = Options {
            nodes: arguments.nodes.unwrap_or_else(|| sim::nodes_for(seed)),
            chaos_ms: arguments.chaos_s * 1000,
            plant: arguments.plant,
            aloud: arguments.replay.is_some(),
        };
        let scenario = if arguments.all_scenarios {
            scenario_for(seed)
        } else {
            arguments.scenario
        };
        let outcome = sim::run_scenario(seed, scenario, &options);
        simulated_ms += outcome.simulated_ms;
        run += 1;
        coverage.merge(&outcome.coverage);
        if outcome.failure.is_some() {
            failed += 1;
            let lines = if options.aloud { 0 } else { arguments.lines };
            print!(
                "{}",
                Report {
                    outcome: &outcome,
                    options: &options,
                    lines
                }
                .of_scenario(scenario)
            );
            if !arguments.keep_going {
                break;
            }
        }
        if run.is_multiple_of(10) || options.aloud || outcome.failure.is_some() {
            let hours = simulated_ms as f64 / 3_600_000.0;
            println!(
                "seed {seed}: {run} run, {hours:.2} simulated hours, {failed} failed, hash {:016x}",
                outcome.hash
            );
        }
    }
    let hours = simulated_ms as f64 / 3_600_000.0;
    println!(
        "{run} seeds, {hours:.2} simulated hours in {:.0} s, {failed} failed",
        begun.elapsed().as_secs_f64()
    );
    print!("{coverage}");
    if failed > 0 {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}
