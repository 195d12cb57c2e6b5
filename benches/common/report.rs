//! Prints benchmark results as a Markdown table.

use std::time::Duration;

use super::machine::Machine;

pub(crate) struct Report {
    head: String,
    rows: Vec<Row>,
    quick: bool,
    busy: Option<String>,
}

struct Row {
    what: String,
    program: &'static str,
    value: String,
    /// The goal and whether it was met. Only the program under test has one.
    goal: Option<(String, bool)>,
}

/// Times in ms, in any order.
#[derive(Debug, Default, Clone)]
pub(crate) struct Times(Vec<f64>);

impl Times {
    pub(crate) fn push(&mut self, time: Duration) {
        self.0.push(time.as_secs_f64() * 1000.0);
    }

    pub(crate) fn extend(&mut self, others: Self) {
        self.0.extend(others.0);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The quantile `part`, between 0 and 1.
    pub(crate) fn at(&self, part: f64) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_by(f64::total_cmp);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a position in the list"
        )]
        let position = (sorted.len().saturating_sub(1) as f64 * part).ceil() as usize;
        sorted.get(position).copied().unwrap_or(f64::NAN)
    }
}

impl Report {
    /// `command` repeats the run. A `quick` run is marked as such at the end of the report.
    pub(crate) fn new(command: &str, quick: bool) -> Self {
        let machine = Machine::read();
        let head = format!(
            "Nodes and load on one machine: {}, {} cores, Linux {}, load average {} at the start. `{command}`",
            machine.processor, machine.cores, machine.kernel, machine.load_average,
        );
        println!("{head}");
        Self {
            head,
            rows: Vec::new(),
            quick,
            busy: machine.busy,
        }
    }

    /// Times with their median, p99 and maximum; `goal_ms` is for the p99.
    pub(crate) fn times(
        &mut self,
        what: &str,
        program: &'static str,
        times: &Times,
        goal_ms: Option<f64>,
    ) {
        self.worst_times(what, program, &[times], goal_ms);
    }

    /// Like [`Self::times`], with the highest of each figure among several series.
    pub(crate) fn worst_times(
        &mut self,
        what: &str,
        program: &'static str,
        series: &[&Times],
        goal_ms: Option<f64>,
    ) {
        let [p50, p99, max] = [0.5, 0.99, 1.0].map(|part| {
            series
                .iter()
                .map(|times| times.at(part))
                .fold(f64::NAN, f64::max)
        });
        let count: usize = series.iter().map(|times| times.len()).sum();
        let value = format!("p50 {p50:.0}, p99 {p99:.0}, max {max:.0} ms ({count} readings)");
        self.add(
            what,
            program,
            value,
            goal_ms.map(|goal| (format!("p99 <= {goal:.0} ms"), p99 <= goal)),
        );
    }

    pub(crate) fn add(
        &mut self,
        what: &str,
        program: &'static str,
        value: String,
        goal: Option<(String, bool)>,
    ) {
        eprintln!("    {program}: {what}: {value}");
        let goal = goal.filter(|_| program == "TroupeMQ");
        self.rows.push(Row {
            what: what.to_owned(),
            program,
            value,
            goal,
        });
    }

    /// Returns false if a goal was missed.
    pub(crate) fn finish(self, took: Duration) -> bool {
        if !self.rows.is_empty() {
            println!("\n{}\n", self.head);
            println!("| Figure | Program | Measured | Goal | Reached |");
            println!("| --- | --- | --- | --- | --- |");
        }
        for row in &self.rows {
            let (goal, reached) = match &row.goal {
                Some((goal, reached)) => (goal.as_str(), if *reached { "yes" } else { "**no**" }),
                None => ("", ""),
            };
            println!(
                "| {} | {} | {} | {goal} | {reached} |",
                row.what, row.program, row.value
            );
        }
        println!("\nTook {} s.", took.as_secs());
        if self.quick {
            println!(
                "Quick run with small numbers. This is a smoke test; do not quote its figures."
            );
        }
        if let Some(busy) = &self.busy {
            println!("{busy}");
        }
        self.rows
            .iter()
            .all(|row| row.goal.as_ref().is_none_or(|(_, reached)| *reached))
    }
}
