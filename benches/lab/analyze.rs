//! The time and memory of `lab analyze` and of tshark on one capture. Both write their output to a
//! file.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::capture::{self, OPEN_CONNECTIONS, Totals};
use crate::Failure;
use crate::common::environment::{Program, bench_directory};
use crate::common::proc;
use crate::common::process::Process;
use crate::common::report::Report;

const SPEEDUP_GOAL: f64 = 5.0;
/// A capture four times as large, with as many open connections, may need this much more memory.
const MEMORY_GROWTH_GOAL: f64 = 1.25;

struct Cost {
    seconds: f64,
    megabytes: f64,
}

pub(crate) fn run(program: &Program, megabytes: u64, report: &mut Report) -> Result<(), Failure> {
    let folder = tempfile::tempdir_in(bench_directory()?)?;
    let file = folder.path().join("capture.pcap");
    let output = folder.path().join("output");
    let quarter = analyze(
        program,
        &file,
        capture::write(&file, megabytes * 250_000)?,
        &output,
    )?;
    let totals = capture::write(&file, megabytes * 1_000_000)?;
    let ours = analyze(program, &file, totals, &output)?;
    let what = format!(
        "Analysis of {megabytes} MB: {} packets, {} connections, {OPEN_CONNECTIONS} open at a time",
        totals.packets, totals.connections
    );
    let describe =
        |cost: &Cost| format!("{:.2} s, {:.0} MB of memory", cost.seconds, cost.megabytes);
    report.add(&what, program.name, describe(&ours), None);
    let growth = ours.megabytes / quarter.megabytes;
    // In a smaller capture, the timelines of the open connections are still filling.
    let goal = (megabytes >= 1000).then(|| {
        (
            format!("<= {MEMORY_GROWTH_GOAL}"),
            growth <= MEMORY_GROWTH_GOAL,
        )
    });
    report.add(
        "Memory, relative to a quarter of that capture",
        program.name,
        format!("{growth:.2}"),
        goal,
    );

    let tshark = measure(
        Command::new("tshark")
            .args(["-n", "-Y", "mqtt", "-r"])
            .arg(&file),
        &output,
    )?;
    let listed = BufReader::new(File::open(&output)?).lines().count();
    if listed as u64 != totals.packets {
        return Err(format!("tshark listed {listed} of {} packets", totals.packets).into());
    }
    report.add(&what, "tshark -Y mqtt", describe(&tshark), None);
    let speedup = tshark.seconds / ours.seconds;
    report.add(
        "Speed, relative to tshark",
        program.name,
        format!("{speedup:.1}"),
        Some((format!(">= {SPEEDUP_GOAL}"), speedup >= SPEEDUP_GOAL)),
    );
    Ok(())
}

/// Runs the default analysis with its timelines, and checks that it accounts for every packet.
fn analyze(program: &Program, file: &Path, totals: Totals, output: &Path) -> Result<Cost, Failure> {
    let cost = measure(
        Command::new(&program.path)
            .args(["lab", "analyze", "--json"])
            .arg(file),
        output,
    )?;
    let mut connections = 0;
    let mut packets = 0;
    // Each connection is on a line of its own.
    for line in BufReader::new(File::open(output)?).lines() {
        let line = line?;
        let Some((head, _)) = line.split_once(",\"timeline\":") else {
            continue;
        };
        let connection: serde_json::Value = serde_json::from_str(&format!("{head}}}"))?;
        let counts = ["packets_up", "packets_down"]
            .into_iter()
            .filter_map(|name| connection[name].as_object())
            .flatten();
        packets += counts.filter_map(|(_, count)| count.as_u64()).sum::<u64>();
        connections += 1;
    }
    if (connections, packets) != (totals.connections, totals.packets) {
        return Err(format!(
            "lab analyze reported {connections} connections and {packets} packets for {totals:?}"
        )
        .into());
    }
    Ok(cost)
}

fn measure(command: &mut Command, output: &Path) -> Result<Cost, Failure> {
    command.stdin(Stdio::null()).stdout(File::create(output)?);
    let start = Instant::now();
    let process = Process::start(command)?;
    let mut megabytes = 0.0;
    loop {
        megabytes = proc::peak_bytes(process.pid()).map_or(megabytes, |bytes| bytes as f64 / 1e6);
        let status = process.child().try_wait()?;
        match status {
            Some(status) if status.success() => {
                return Ok(Cost {
                    seconds: start.elapsed().as_secs_f64(),
                    megabytes,
                });
            }
            Some(status) => {
                return Err(format!("{} failed: {status}", command.get_program().display()).into());
            }
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}
