//! Checks `guarantees.txt`, which maps each guarantee of the README and of `docs/guarantees.md` to
//! tests.

use std::fs;
use std::sync::LazyLock;

use super::source;
use crate::harness::repository;

const README: &str = "README.md";
const GUARANTEES: &str = "docs/guarantees.md";

static TABLE: LazyLock<String> =
    LazyLock::new(|| read("cluster-tests/harness/evidence/guarantees.txt"));

pub struct Guarantee {
    pub page: &'static str,
    /// A heading of the page, or words from it.
    pub quote: &'static str,
    /// Each as `path::function`.
    pub tests: Vec<&'static str>,
}

pub fn all() -> Vec<Guarantee> {
    let mut all: Vec<Guarantee> = Vec::new();
    for line in TABLE
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        if let Some(test) = line.strip_prefix("    ") {
            all.last_mut()
                .expect("a guarantee before its tests")
                .tests
                .push(test);
        } else {
            let (page, quote) = line
                .split_once(": ")
                .unwrap_or_else(|| panic!("not `page: quote`: {line}"));
            all.push(Guarantee {
                page,
                quote,
                tests: Vec::new(),
            });
        }
    }
    all
}

fn read(page: &str) -> String {
    fs::read_to_string(repository().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

fn on_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The items of the list under the heading "Guarantees".
fn listed(page: &str) -> Vec<String> {
    let (_, rest) = page.split_once("\n## Guarantees\n").expect("the heading");
    let section = rest.split("\n## ").next().unwrap_or(rest);
    section
        .split("\n- ")
        .skip(1)
        .map(|item| on_one_line(item.split("\n\n").next().unwrap_or(item)))
        .collect()
}

#[test]
fn the_suite_runs_the_tests_of_every_guarantee() {
    let mut faults = Vec::new();
    for Guarantee { page, quote, tests } in all() {
        assert!(!tests.is_empty(), "{page}: {quote}: no test");
        faults.extend(
            tests
                .into_iter()
                .filter_map(|test| source::check(test).err()),
        );
    }
    assert!(faults.is_empty(), "guarantees.txt: {faults:#?}");
}

#[test]
fn the_table_has_every_guarantee_of_the_pages_and_no_other() {
    let all = all();
    let stale = all
        .iter()
        .filter(|row| !on_one_line(&read(row.page)).contains(row.quote));
    let mut faults: Vec<String> = stale
        .map(|row| format!("{} does not say: {}", row.page, row.quote))
        .collect();
    for page in [README, GUARANTEES] {
        let text = read(page);
        let mut promises = listed(&text);
        assert!(!promises.is_empty(), "{page} lists no guarantee");
        if page == GUARANTEES {
            promises.extend(
                text.lines()
                    .filter(|line| line.starts_with("##") && *line != "## Guarantees")
                    .map(str::to_owned),
            );
        }
        promises.retain(|promise| {
            !all.iter()
                .any(|row| row.page == page && promise.contains(row.quote))
        });
        faults.extend(
            promises
                .iter()
                .map(|promise| format!("{page} has no entry for: {promise}")),
        );
    }
    assert!(faults.is_empty(), "guarantees.txt: {faults:#?}");
}

#[test]
fn a_listed_guarantee_ends_with_its_item() {
    let page =
        "# T\n- no\n## Guarantees\n\n- One,\n  wrapped.\n- Two.\n\nProse.\n\n## Limits\n\n- no\n";
    assert_eq!(listed(page), ["One, wrapped.", "Two."]);
}
