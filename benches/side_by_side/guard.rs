//! Compares the counts of instructions with the limits in `limits.txt`. The counts of ordinary load
//! follow the speed of the CPU and the disk, so they have no limit.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use troupemq_load::show;

use super::figure::Figure;
use super::instructions;
use super::results::{Results, Row};
use crate::Failure;

pub(crate) const LIMITS_FILE: &str = "limits.txt";
const LIMITS_HEAD: &str =
    "# The most that one operation may cost. docs/internals/benchmarks.md describes the counts.\n";

/// The allowed ratios of a count to its limit. A lower count fails too, so that gains are recorded.
#[derive(Clone, Copy)]
struct Tolerance {
    min: f64,
    max: f64,
}

const INSTRUCTIONS: Tolerance = Tolerance {
    min: 0.9,
    max: 1.05,
};

/// The limit of these counts is not recorded. It is `FEATURE_RATIO_MAX` times the same run's count
/// without the feature.
const FEATURES: [Figure; 2] = [
    instructions::AUTHORIZED_MESSAGE,
    instructions::MOUNTED_MESSAGE,
];
const FEATURE_RATIO_MAX: f64 = 1.1;
const AT_MOST: Tolerance = Tolerance { min: 0.0, max: 1.0 };

/// The checked-in limits, by the name of the figure.
pub(crate) struct Guard(BTreeMap<String, f64>);

/// A measured count and its limit.
pub(crate) struct Check {
    pub name: String,
    pub count: f64,
    pub limit: Option<f64>,
    tolerance: Tolerance,
}

impl Guard {
    /// The file is read at run time, so that new limits need no new build.
    pub(crate) fn read() -> Result<Self, Failure> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("benches/side_by_side")
            .join(LIMITS_FILE);
        let text =
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut limits = BTreeMap::new();
        for line in text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            let parsed = line
                .split_once(' ')
                .and_then(|(name, limit)| Some((name, limit.trim().parse::<f64>().ok()?)));
            let (name, limit) = parsed.ok_or_else(|| {
                format!("{}: {line:?} is not a name and a number", path.display())
            })?;
            limits.insert(name.to_owned(), limit);
        }
        Ok(Self(limits))
    }

    /// One check for each count of instructions that was measured.
    pub(crate) fn check(&self, results: &Results<'_>) -> Vec<Check> {
        let check = |row: &Row<'_>| {
            // It is only the base of the features' limits. `clean-message` guards the same code.
            if row.figure == instructions::WARM_MESSAGE {
                return None;
            }
            if FEATURES.contains(&row.figure) {
                let without = results
                    .row(instructions::SCENE, instructions::WARM_MESSAGE)
                    .and_then(Row::ours);
                let limit = without.map(|count| count * FEATURE_RATIO_MAX);
                return Some(Check {
                    name: row.figure.name.to_owned(),
                    count: row.ours()?,
                    limit,
                    tolerance: AT_MOST,
                });
            }
            Some(Check {
                name: row.figure.name.to_owned(),
                count: row.ours()?,
                limit: self.0.get(row.figure.name).copied(),
                tolerance: INSTRUCTIONS,
            })
        };
        let rows = results.rows.iter();
        rows.filter(|row| row.scene.name == instructions::SCENE)
            .filter_map(check)
            .collect()
    }

    /// The file of limits with the measured counts. The other limits stay.
    pub(crate) fn updated(&self, checks: &[Check]) -> String {
        let mut limits = self.0.clone();
        let recorded = checks
            .iter()
            .filter(|check| FEATURES.iter().all(|figure| figure.name != check.name));
        limits.extend(recorded.map(|check| (check.name.clone(), check.count)));
        let mut text = LIMITS_HEAD.to_owned();
        for (name, limit) in limits {
            _ = writeln!(text, "{name:<30} {:>7}", show(limit).replace(',', ""));
        }
        text
    }
}

impl Check {
    /// Why the count does not match its limit.
    pub(crate) fn fault(&self) -> Option<&'static str> {
        match self.limit {
            None => Some("no limit is recorded"),
            Some(limit) if self.count > limit * self.tolerance.max => Some("above the limit"),
            Some(limit) if self.count < limit * self.tolerance.min => {
                Some("record the lower count")
            }
            Some(_) => None,
        }
    }
}
