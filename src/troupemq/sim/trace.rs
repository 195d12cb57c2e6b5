//! The event trace: a hash of all events, to compare two runs of a seed, and the latest events as
//! text.

use std::collections::VecDeque;
use std::fmt;

use xxhash_rust::xxh3::Xxh3;

/// Maximum lines kept for failure reports and comparisons.
const LINES_MAX: usize = 100_000;

pub(crate) struct Trace {
    hash: Xxh3,
    lines: VecDeque<String>,
    /// Whether to also print each line to standard error.
    pub aloud: bool,
}

impl Trace {
    pub(crate) fn new(aloud: bool) -> Self {
        Self {
            hash: Xxh3::new(),
            lines: VecDeque::new(),
            aloud,
        }
    }

    pub(crate) fn record(&mut self, now_ms: u64, what: fmt::Arguments<'_>) {
        let line = format!("{:>9.3} {what}", now_ms as f64 / 1000.0);
        self.hash.update(line.as_bytes());
        if self.aloud {
            eprintln!("{line}");
        }
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash.digest()
    }

    pub(crate) fn last(&self, lines: usize) -> Vec<String> {
        self.lines
            .iter()
            .skip(self.lines.len().saturating_sub(lines))
            .cloned()
            .collect()
    }
}
