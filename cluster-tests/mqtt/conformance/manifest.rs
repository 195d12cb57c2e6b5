//! Parses the lists of normative statements, and checks that they are complete and that every proof
//! they name exists.
//!
//! `super::normative_statements_hold` checks that the named checks of `normative.py` passed and
//! were not skipped. `evidence` counts a statement as proved only if all its tests passed in the
//! run.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs;
use std::path::Path;

use super::checks;
use super::transitions::scenarios;
use crate::harness::evidence::source;
use crate::harness::repository;

/// The tests that run the checks of `normative.py` and the transition scenarios.
const NORMATIVE: &str = "cluster-tests/mqtt/conformance/mod.rs::normative_statements_hold";
const TRANSITIONS: &str = "cluster-tests/mqtt/conformance/transitions/mod.rs::sessions_keep_every_guarantee_in_every_transition";

/// A version of the standard, with the number of statements in its Appendix B.
pub(crate) struct Version {
    pub name: &'static str,
    /// How `normative.py` names it.
    pub prefix: &'static str,
    file: &'static str,
    statements: usize,
    /// Sections whose numbers do not begin with 1.
    late: &'static [(&'static str, u32)],
}

pub(crate) const VERSIONS: [Version; 2] = [
    Version {
        name: "MQTT 3.1.1",
        prefix: "311",
        file: "statements_3_1_1.txt",
        statements: 141,
        late: &[],
    },
    Version {
        name: "MQTT 5.0",
        prefix: "5",
        file: "statements_5_0.txt",
        statements: 251,
        late: &[("MQTT-2.2.1", 2)],
    },
];

/// The side that a statement applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Server,
    Client,
    Both,
}

#[derive(Debug)]
pub(crate) struct Statement {
    pub id: String,
    pub side: Side,
    text: String,
    /// Full check names, such as `5/MQTT-3.1.2-24/message-too-large-not-sent`.
    pub normative: Vec<String>,
    transitions: Vec<String>,
    /// `path::function` in `cluster-tests` or `src`.
    tests: Vec<String>,
    pub unprovable: Option<String>,
}

impl Statement {
    /// All tests that the proof rests on, as `path::function`.
    pub(crate) fn tests(&self) -> Vec<&str> {
        let runners = [
            (&self.normative, NORMATIVE),
            (&self.transitions, TRANSITIONS),
        ];
        let runners = runners
            .into_iter()
            .filter(|(cited, _)| !cited.is_empty())
            .map(|(_, runner)| runner);
        self.tests
            .iter()
            .map(String::as_str)
            .chain(runners)
            .collect()
    }

    fn is_proved(&self) -> bool {
        !(self.normative.is_empty() && self.transitions.is_empty() && self.tests.is_empty())
    }
}

impl Version {
    pub(crate) fn statements(&self) -> Vec<Statement> {
        let text =
            fs::read_to_string(directory().join(self.file)).expect("the list is in the repository");
        parse(&text, self.prefix).unwrap_or_else(|error| panic!("{}:{error}", self.file))
    }
}

fn directory() -> std::path::PathBuf {
    repository().join("cluster-tests/mqtt/conformance")
}

/// Parses a list. Errors include the line number.
fn parse(text: &str, prefix: &str) -> Result<Vec<Statement>, String> {
    let mut statements: Vec<Statement> = Vec::new();
    for (number, line) in text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'))
    {
        let wrong = |what: &str| format!("{}: {what}: {line}", number + 1);
        let Some(detail) = line.strip_prefix("    ") else {
            let (id, side) = line.split_once(' ').ok_or_else(|| wrong("no side"))?;
            let side = match side {
                "server" => Side::Server,
                "client" => Side::Client,
                "both" => Side::Both,
                _ => return Err(wrong("an unknown side")),
            };
            statements.push(Statement {
                id: id.to_owned(),
                side,
                text: String::new(),
                normative: Vec::new(),
                transitions: Vec::new(),
                tests: Vec::new(),
                unprovable: None,
            });
            continue;
        };
        let statement = statements
            .last_mut()
            .ok_or_else(|| wrong("no statement before"))?;
        let of_check = |name: &str| match name.split_once('/') {
            Some(_) => format!("{prefix}/{name}"),
            None => format!("{prefix}/{}/{name}", statement.id),
        };
        match detail.split_once(": ") {
            _ if statement.text.is_empty() => detail.clone_into(&mut statement.text),
            Some(("normative", names)) => {
                statement.normative.extend(names.split(' ').map(of_check))
            }
            Some(("transition", names)) => statement
                .transitions
                .extend(names.split(' ').map(str::to_owned)),
            Some(("test" | "unit", name)) => statement.tests.push(name.to_owned()),
            Some(("unprovable", reason)) => statement.unprovable = Some(reason.to_owned()),
            None if detail == "observed" => statement.normative.push(of_check("observed")),
            _ => return Err(wrong("neither a proof nor a reason")),
        }
    }
    Ok(statements)
}

#[test]
fn every_statement_is_listed_once() {
    for version in &VERSIONS {
        let mut sections: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
        for statement in version.statements() {
            let (section, number) = statement.id.rsplit_once('-').expect("a numbered statement");
            let fresh = sections
                .entry(section.to_owned())
                .or_default()
                .insert(number.parse().expect("a number"));
            assert!(fresh, "{} has {} twice", version.file, statement.id);
        }
        let total: usize = sections.values().map(BTreeSet::len).sum();
        assert_eq!(total, version.statements, "{}", version.file);
        for (section, numbers) in sections {
            let first = version
                .late
                .iter()
                .find(|(late, _)| *late == section)
                .map_or(1, |(_, first)| *first);
            let last = *numbers.last().expect("not empty");
            let missing: Vec<u32> = (first..=last)
                .filter(|number| !numbers.contains(number))
                .collect();
            assert!(
                missing.is_empty(),
                "{} lacks {section} {missing:?}",
                version.file
            );
        }
    }
}

#[test]
fn every_statement_of_the_server_has_a_proof_or_a_reason() {
    for version in &VERSIONS {
        for statement in version.statements() {
            let id = format!("{} {}", version.name, statement.id);
            assert!(statement.text.ends_with('.'), "{id} has no text");
            match (&statement.unprovable, statement.is_proved()) {
                (Some(reason), false) => {
                    assert!(!reason.is_empty() && statement.side != Side::Client, "{id}")
                }
                (Some(_), true) => panic!("{id} has both a proof and a reason why there is none"),
                (None, false) => assert_eq!(
                    statement.side,
                    Side::Client,
                    "{id} has neither a proof nor a reason"
                ),
                (None, true) => {}
            }
        }
    }
}

#[test]
fn every_proof_exists() {
    let checks: HashSet<String> = checks::listed().into_iter().collect();
    let observer = fs::read_to_string(directory().join("normative/mqttraw.py")).expect("its codec");
    for version in &VERSIONS {
        for statement in version.statements() {
            let id = format!("{} {}", version.name, statement.id);
            for check in &statement.normative {
                let known = match check.strip_suffix("/observed") {
                    Some(_) => observer.contains(&format!("'{}'", statement.id)),
                    None => checks.contains(check),
                };
                assert!(known, "{id}: there is no check {check}");
            }
            for scenario in &statement.transitions {
                assert!(
                    scenarios::ALL.iter().any(|known| known.name == *scenario),
                    "{id}: there is no scenario {scenario}"
                );
            }
            for test in statement.tests() {
                assert_eq!(source::check(test), Ok(()), "{id}");
            }
        }
    }
}

/// Every statement that a check or a source comment cites must be listed.
#[test]
fn every_statement_named_elsewhere_is_listed() {
    // Comments add the version if both standards use the number for different statements.
    let mut all = HashSet::new();
    for version in &VERSIONS {
        let listed: HashSet<String> = version
            .statements()
            .into_iter()
            .map(|statement| statement.id)
            .collect();
        for check in checks::listed() {
            let mut parts = check.split('/');
            if parts.next() == Some(version.prefix) {
                let id = parts.next().expect("a statement");
                // A check for a section without numbered statements is filed under the section.
                let is_section = id.matches('-').count() == 1;
                assert!(listed.contains(id) || is_section, "{check}");
            }
        }
        let number = version.name.trim_start_matches("MQTT ");
        all.extend(listed.iter().map(|id| format!("{id} of {number}")));
        all.extend(listed);
    }
    let mut wrong = Vec::new();
    cited(&repository().join("src"), &mut |path, id| {
        if !all.contains(id) {
            wrong.push(format!("{}: {id}", path.display()));
        }
    });
    assert!(
        wrong.is_empty(),
        "statements that neither standard has: {wrong:#?}"
    );
}

/// Calls `found` for each `MQTT-x.y.z-n` in the Rust files below a directory.
fn cited(directory: &Path, found: &mut impl FnMut(&Path, &str)) {
    for entry in fs::read_dir(directory).expect("the sources") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            cited(&path, found);
            continue;
        }
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let source = fs::read_to_string(&path).expect("a source file");
        for (start, _) in source.match_indices("[MQTT-") {
            let rest = &source[start + 1..];
            let id = &rest[..rest.find(']').expect("the bracket is closed")];
            found(&path, id);
        }
    }
}

/// Checks the parser, so that the tests above cannot pass vacuously.
#[test]
fn a_list_with_a_gap_is_detected() {
    let good = "# c\nMQTT-1.2.3-1 both\n    It is so.\n    normative: a MQTT-1.2.3-2/b\n    observed\nMQTT-1.2.3-2 client\n    Theirs.\n";
    let statements = parse(good, "5").expect("well-formed");
    assert_eq!(
        statements[0].normative,
        [
            "5/MQTT-1.2.3-1/a",
            "5/MQTT-1.2.3-2/b",
            "5/MQTT-1.2.3-1/observed"
        ]
    );
    assert!(statements[0].is_proved() && !statements[1].is_proved());
    assert!(parse("MQTT-1.2.3-1 nobody\n", "5").is_err());
    assert!(parse("    first\n", "5").is_err());
    assert!(parse("MQTT-1.2.3-1 both\n    It is so.\n    believed\n", "5").is_err());
}
