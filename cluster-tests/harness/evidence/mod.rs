//! Ties the guarantees and the normative statements to the tests that ran.
//!
//! `guarantees` maps the documented guarantees to tests, `source` checks that `make test` runs a
//! cited test, and `results` reads the outcome of a run, from which `make test` prints its report.

pub mod cases;
mod guarantees;
mod results;
pub mod source;

use std::collections::BTreeSet;
use std::fs;

use results::{Outcome, Results};

use crate::harness::skipped;
use crate::mqtt::conformance::manifest::{Side, VERSIONS};

const LONGEST_SHOWN: usize = 10;

/// Fails if a cited test did not run or failed. What rests on a test that the machine made return
/// early is not counted as proved, which fails in CI.
#[test]
#[ignore = "`make test` runs it last, with the results of the others in TROUPEMQ_RESULTS"]
fn report() {
    let path = std::env::var("TROUPEMQ_RESULTS")
        .expect("TROUPEMQ_RESULTS names nextest's junit.xml or the output of cargo test");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let skipped = skipped::all();
    let results = Results::parse(
        &text,
        &skipped.keys().map(String::as_str).collect::<Vec<_>>(),
    );
    for (test, seconds) in results.longest(LONGEST_SHOWN) {
        println!("Longest tests: {seconds:>5.0} s  {test}");
    }
    for (test, reason) in &skipped {
        println!("Skipped: {test}: {reason}");
    }
    let mut missing = BTreeSet::new();
    let mut is_proved = |tests: &[&str]| {
        let outcomes: Vec<Outcome> = tests.iter().map(|test| results.of(test)).collect();
        let not_passed = tests
            .iter()
            .zip(&outcomes)
            .filter(|(_, outcome)| **outcome == Outcome::NotPassed);
        missing.extend(not_passed.map(|(test, _)| (*test).to_owned()));
        outcomes.iter().all(|outcome| *outcome == Outcome::Passed)
    };
    for version in &VERSIONS {
        let statements = version.statements();
        let of_server: Vec<_> = statements
            .iter()
            .filter(|statement| statement.side != Side::Client)
            .collect();
        let provable: Vec<_> = of_server
            .iter()
            .filter(|statement| statement.unprovable.is_none())
            .collect();
        println!(
            "{}: {} normative statements: {} of the server's {} proved in this run, {} not provable, {} of clients only",
            version.name,
            statements.len(),
            provable
                .iter()
                .filter(|statement| is_proved(&statement.tests()))
                .count(),
            provable.len(),
            of_server.len() - provable.len(),
            statements.len() - of_server.len(),
        );
    }
    let guarantees = guarantees::all();
    let unproved: Vec<_> = guarantees
        .iter()
        .filter(|guarantee| !is_proved(&guarantee.tests))
        .collect();
    println!(
        "Guarantees: {} of {} proved in this run",
        guarantees.len() - unproved.len(),
        guarantees.len()
    );
    for guarantee in &unproved {
        println!("Not proved: {}: {}", guarantee.page, guarantee.quote);
    }
    assert!(
        missing.is_empty(),
        "these tests are cited as proof, and failed or did not run: {missing:#?}"
    );
    assert!(
        unproved.is_empty() || std::env::var_os("CI").is_none(),
        "CI must prove every guarantee; see the skipped tests above"
    );
}
