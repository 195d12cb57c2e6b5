//! Ties the guarantees and the normative statements to the tests that ran.
//!
//! `guarantees` maps the documented guarantees to tests, `source` checks that the suite runs a
//! cited test, and `results` reads the outcome of a run, from which each tier prints its report.

mod guarantees;
mod results;
pub(crate) mod source;

use std::collections::BTreeSet;
use std::fs;

use results::{Outcome, Results};

use crate::harness::skipped;
use crate::mqtt::conformance::manifest::{Side, VERSIONS};

const LONGEST_SHOWN: usize = 10;

#[test]
#[ignore = "`make test-all` runs it last, with the results of the others in TROUPEMQ_RESULTS"]
fn report() {
    print_report(Tier::All);
}

#[test]
#[ignore = "`make test` runs it last, with the results of the others in TROUPEMQ_RESULTS"]
fn report_the_first_tier() {
    print_report(Tier::First);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tier {
    /// The first test of each guarantee, and the statements' tests without third-party clients.
    First,
    All,
}

/// Fails if a cited test of the tier did not run or failed. What rests on a test that the machine
/// made return early is not counted as proved, which fails in CI.
fn print_report(tier: Tier) {
    let folder = std::env::var("TROUPEMQ_RESULTS").expect(
        "TROUPEMQ_RESULTS names a folder with nextest's JUnit files or the output of cargo test",
    );
    let files: Vec<String> = fs::read_dir(&folder)
        .unwrap_or_else(|error| panic!("{folder}: {error}"))
        .map(|file| fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    let skipped = skipped::all();
    let results = Results::parse(
        &files.iter().map(String::as_str).collect::<Vec<_>>(),
        &skipped.keys().map(String::as_str).collect::<Vec<_>>(),
    );
    for (test, seconds) in results.longest(LONGEST_SHOWN) {
        println!("Longest tests: {seconds:>5.0} s  {test}");
    }
    for (test, reason) in &skipped {
        println!("Skipped: {test}: {reason}");
    }
    let mut missing = BTreeSet::new();
    let mut is_proved = |tests: &[&str], may_be_absent: bool| {
        let mut have_all_passed = true;
        for test in tests {
            let outcome = results.of(test);
            if outcome == Outcome::NotPassed || (outcome == Outcome::Absent && !may_be_absent) {
                missing.insert((*test).to_owned());
            }
            have_all_passed &= outcome == Outcome::Passed;
        }
        have_all_passed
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
                .filter(|statement| is_proved(&statement.tests(), tier == Tier::First))
                .count(),
            provable.len(),
            of_server.len() - provable.len(),
            statements.len() - of_server.len(),
        );
    }
    let mut guarantees = guarantees::all();
    let mut verdict = "proved in this run";
    if tier == Tier::First {
        verdict = "passed their first test";
        guarantees.retain(|guarantee| guarantee.is_in_first_tier);
        for guarantee in &mut guarantees {
            guarantee.tests.truncate(1);
        }
    }
    let unproved: Vec<_> = guarantees
        .iter()
        .filter(|guarantee| !is_proved(&guarantee.tests, false))
        .collect();
    println!(
        "Guarantees: {} of {} {verdict}",
        guarantees.len() - unproved.len(),
        guarantees.len()
    );
    for guarantee in &unproved {
        println!("Not proved: {}", guarantee.title);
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
