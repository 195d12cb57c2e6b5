//! Lets the benchmark runner read a broker's CPU time at exact points of a scenario.

use std::io::{self, Write};

use crate::load::{Failure, Mark, Observer};

/// Only `benches/side_by_side/generator.rs` sets it.
const VARIABLE: &str = "TROUPEMQ_BENCH_MARKS";

/// If [`VARIABLE`] is set, prints each mark and waits for a line on standard input.
pub(super) struct Marks;

impl Observer for Marks {
    fn at(&mut self, mark: Mark) -> Result<(), Failure> {
        if std::env::var_os(VARIABLE).is_none() {
            return Ok(());
        }
        writeln!(io::stdout(), "{mark:?}")
            .and_then(|()| io::stdin().read_line(&mut String::new()))
            .map(drop)
            .map_err(|error| Failure::Local {
                what: "report a mark",
                reason: error.to_string(),
            })
    }
}
