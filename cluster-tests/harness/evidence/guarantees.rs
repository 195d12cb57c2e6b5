//! Checks `guarantees.txt`, which maps the guarantees of the README and of the manual to tests. It
//! names each by its heading, so the pages' sentences can change.

use std::fs;
use std::sync::LazyLock;

use super::source;
use crate::harness::repository;

const README: &str = "README.md";
const GUARANTEES: &str = "docs/guarantees.md";
/// On both pages, the heading of the list of guarantees.
const LIST: &str = "## Guarantees";

static TABLE: LazyLock<String> =
    LazyLock::new(|| read("cluster-tests/harness/evidence/guarantees.txt"));

pub(crate) struct Guarantee {
    /// The entry's first line in the table.
    pub title: &'static str,
    page: &'static str,
    /// With its `#` signs.
    heading: &'static str,
    /// Whether `make test` runs its first test.
    pub is_in_first_tier: bool,
    /// Each as `path::function`.
    pub tests: Vec<&'static str>,
}

pub(crate) fn all() -> Vec<Guarantee> {
    parse(&TABLE)
}

fn parse(table: &'static str) -> Vec<Guarantee> {
    let mut all: Vec<Guarantee> = Vec::new();
    for line in table
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        if let Some(test) = line.strip_prefix("    ") {
            let guarantee = all.last_mut().expect("a guarantee before its tests");
            match test {
                "second tier" => guarantee.is_in_first_tier = false,
                _ => guarantee.tests.push(test),
            }
        } else {
            let place = line.split_once(" | ").map_or(line, |(place, _)| place);
            let (page, heading) = place
                .split_once(": ")
                .unwrap_or_else(|| panic!("not `page: heading`: {line}"));
            all.push(Guarantee {
                title: line,
                page,
                heading,
                is_in_first_tier: true,
                tests: Vec::new(),
            });
        }
    }
    all
}

fn read(page: &str) -> String {
    fs::read_to_string(repository().join(page)).unwrap_or_else(|error| panic!("{page}: {error}"))
}

/// The number of list items under [`LIST`].
fn count_listed(text: &str) -> usize {
    text.lines()
        .skip_while(|line| *line != LIST)
        .skip(1)
        .take_while(|line| !line.starts_with('#'))
        .filter(|line| line.starts_with("- "))
        .count()
}

/// Compares the table with the pages, whose text `read` returns.
fn differences(table: &[Guarantee], read: impl Fn(&str) -> String) -> Vec<String> {
    let mut faults = Vec::new();
    for Guarantee { page, heading, .. } in table {
        if !heading.starts_with('#') || !read(page).lines().any(|line| line == *heading) {
            faults.push(format!("{page} has no heading: {heading}"));
        }
    }
    let count_entries = |page: &str, heading: &str| {
        table
            .iter()
            .filter(|entry| entry.page == page && entry.heading == heading)
            .count()
    };
    for page in [README, GUARANTEES] {
        let items = count_listed(&read(page));
        let entries = count_entries(page, LIST);
        if items == 0 || entries < items {
            faults.push(format!(
                "{page} lists {items} guarantees, and the table has {entries}"
            ));
        }
    }
    for heading in read(GUARANTEES).lines() {
        if heading.starts_with("##") && count_entries(GUARANTEES, heading) == 0 {
            faults.push(format!("{GUARANTEES} has no entry for: {heading}"));
        }
    }
    faults
}

#[test]
fn the_suite_runs_the_tests_of_every_guarantee() {
    let mut faults = Vec::new();
    for Guarantee { title, tests, .. } in all() {
        assert!(!tests.is_empty(), "{title}: no test");
        faults.extend(
            tests
                .into_iter()
                .filter_map(|test| source::check(test).err()),
        );
    }
    assert!(faults.is_empty(), "guarantees.txt: {faults:#?}");
}

#[test]
fn the_table_matches_the_headings_of_the_pages() {
    let faults = differences(&all(), read);
    assert!(faults.is_empty(), "guarantees.txt: {faults:#?}");
}

#[test]
fn a_reworded_sentence_passes_and_a_new_guarantee_or_heading_fails() {
    let table = parse(
        "README.md: ## Guarantees | One\n\
         docs/guarantees.md: ## Guarantees | One\n\
         docs/guarantees.md: ## Losses\n",
    );
    let page = "# Title\n- no\n## Guarantees\n\n- One,\n  wrapped.\n\n## Losses\n\n- no\n";
    let after = |old: &str, new: &str| {
        differences(&table, |name| match name {
            GUARANTEES => page.replace(old, new),
            _ => page.to_owned(),
        })
    };
    assert_eq!(after("One,", "In other words,"), [""; 0]);
    assert_eq!(
        after("wrapped.", "wrapped.\n- Two."),
        ["docs/guarantees.md lists 2 guarantees, and the table has 1"]
    );
    assert_eq!(
        after("## Losses", "## Delays"),
        [
            "docs/guarantees.md has no heading: ## Losses",
            "docs/guarantees.md has no entry for: ## Delays"
        ]
    );
}
