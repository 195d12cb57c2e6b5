//! The reference covers every element, and its defaults and error examples are true.

use super::*;
use crate::file_element::children_of;
use crate::schema::rule::Kind;
use crate::schema::{Rule, path};
use crate::settings::SHARDS;
use crate::tls::ClientTls;
use crate::{Settings, from_bytes, reference};

/// Returns the lines of a chapter.
fn lines_of<'a>(text: &'a str, title: &str) -> Vec<&'a str> {
    let start = format!("{title}\n");
    let found = text.split("\n## ").find(|part| part.starts_with(&start));
    found.expect(title).lines().collect()
}

/// Returns the lines of a chapter, followed by the rows that it links to, with the path of the link.
fn with_linked_rows(text: &str, title: &str) -> Vec<String> {
    let own = lines_of(text, title);
    let mut lines: Vec<String> = own.iter().map(ToString::to_string).collect();
    for line in own {
        let Some((cells, link)) = line.split_once("Has the elements of [") else {
            continue;
        };
        let block = cells.split('`').nth(1).unwrap();
        let (target, _) = link.split_once(']').unwrap();
        for row in lines_of(text, target) {
            let server = row.strip_prefix("| `*/tls/");
            if let Some(rest) = server.or_else(|| row.strip_prefix("| `tls/")) {
                lines.push(format!("| `{block}/{rest}"));
            }
        }
    }
    lines
}

/// Returns the path in each row of a section's table.
fn listed_paths(section: &Section) -> Vec<String> {
    let rows = tls_blocks::rows(Schema::builtin(), section);
    rows.iter()
        .map(|row| row.split('`').nth(1).unwrap().to_owned())
        .collect()
}

#[test]
fn every_element_has_a_row_or_is_a_plain_group() {
    let schema = Schema::builtin();
    let text = reference(&[]);
    let declared: Vec<_> = schema
        .sections()
        .iter()
        .flat_map(Section::expanded)
        .map(|rule| rule.path)
        .collect();
    for rule in schema
        .rules()
        .iter()
        .filter(|rule| !declared.contains(&rule.path))
    {
        assert!(
            matches!(rule.kind, Kind::Group) && schema.children_of(&rule.path).next().is_some(),
            "{}",
            rule.path
        );
    }
    for section in schema.sections() {
        let lines = with_linked_rows(&text, section.title);
        for rule in &section.rules {
            let row = table::row(schema, section, rule);
            assert!(row.starts_with(&format!("| `{}` | ", rule.path)), "{row}");
            assert!(lines.contains(&row), "{}: {row}", section.title);
        }
    }
    assert!(!text.contains("See ``"));
}

#[test]
fn a_tls_block_has_a_link_and_the_rows_that_differ() {
    let mut sections = Schema::builtin().sections().iter();
    let nodes = sections.find(|section| section.title == "TLS between nodes");
    assert_eq!(
        listed_paths(nodes.unwrap()),
        [
            "*/tls",
            "*/tls/enabled",
            "*/tls/hostname-verification",
            "*/tls/optional",
            "*/tls/client-authentication-mode",
            "*/tls/handshake-timeout",
            "*/tls/truststore/path",
        ]
    );
    let two_blocks = Section::new("sample", "Sample", "")
        .rules([Rule::flag("before", true, "A.")])
        .rules(ClientTls::rules("a/tls"))
        .rules(ClientTls::rules("b-tls"))
        .rules([Rule::flag("after", true, "B.")]);
    assert_eq!(
        listed_paths(&two_blocks),
        ["before", "a/tls", "b-tls", "after"]
    );
}

/// A link would document the element that the block lacks.
#[test]
fn a_tls_block_that_lacks_an_element_is_listed_in_full() {
    let mut rules = ClientTls::rules("tls");
    rules.retain(|rule| rule.path != "tls/hostname-verification");
    let paths: Vec<String> = rules.iter().map(|rule| rule.path.clone()).collect();
    let section = Section::new("sample", "Sample", "").rules(rules);
    assert_eq!(listed_paths(&section), paths);
}

#[test]
fn every_value_has_a_documented_default() {
    for section in Schema::builtin().sections() {
        for rule in section.rules.iter().filter(|rule| rule.has_value()) {
            let row = table::row(Schema::builtin(), section, rule);
            assert!(
                row.split(" | ")
                    .nth(2)
                    .is_some_and(|default| !default.is_empty()),
                "{row}"
            );
        }
    }
}

/// Returns `<a><b>content</b></a>` for the path `a/b`.
fn nest(path: &str, content: &str) -> String {
    path.rsplit('/')
        .filter(|name| !name.is_empty())
        .fold(content.to_owned(), |inside, name| {
            format!("<{name}>{inside}</{name}>")
        })
}

#[test]
fn a_default_that_is_written_changes_nothing() {
    let outcome = |inside: &str| {
        let text = format!("<hivemq>{inside}</hivemq>");
        match from_bytes(text.as_bytes(), "c.xml", &|_| None) {
            Ok(loaded) => (Some(loaded.settings), Vec::new()),
            Err(refused) => (None, refused.errors),
        }
    };
    let mut compared = 0;
    for rule in Schema::builtin().rules() {
        let Some(default) = &rule.default else {
            continue;
        };
        let file = |with: bool| {
            let parent = path::parent(&rule.path);
            let name = path::name(&rule.path);
            let element = if with {
                format!("<{name}>{default}</{name}>")
            } else {
                String::new()
            };
            match rule
                .path
                .strip_prefix("listeners/")
                .and_then(|rest| rest.split_once('/'))
            {
                // A listener also needs its required elements.
                Some((listener, rest)) => {
                    let inside = nest(path::parent(rest), &element);
                    let address = if rest == "bind-address" {
                        ""
                    } else {
                        "<bind-address>127.0.0.1</bind-address>"
                    };
                    format!(
                        "<listeners><{listener}><port>1883</port>{address}{inside}</{listener}></listeners>"
                    )
                }
                None => format!("{LISTENER}{}", nest(parent, &element)),
            }
        };
        let with = outcome(&file(true));
        let without = outcome(&file(false));
        if rule.path == "cluster/shards" {
            // An explicit value must match the data directory. Without one, the data decide.
            let shards = |settings: &Option<Settings>| {
                settings.as_ref().map(|settings| settings.cluster.shards)
            };
            assert_eq!(
                (shards(&with.0), shards(&without.0)),
                (Some(Some(SHARDS)), Some(None))
            );
            continue;
        }
        assert_eq!(with, without, "{} = {default}", rule.path);
        compared += usize::from(with.0.is_some());
    }
    assert!(compared > 80, "{compared}");
}

#[test]
fn each_invalid_example_is_rejected() {
    for section in Schema::builtin().sections() {
        for mistake in section.mistakes {
            assert!(
                !errors(Schema::builtin(), mistake).is_empty(),
                "{}: {mistake} is accepted",
                section.title
            );
        }
    }
}

#[test]
fn defaults_of_text_and_decimal_elements_are_shown() {
    let text = reference(&[]);
    assert!(
        text.contains("| `*/bind-address` | IP address or `localhost` | `0.0.0.0` |"),
        "{text}"
    );
    assert!(
        text.contains("| `keep-alive/multiplier` | a number from 1.5 to 10 | `1.5` |"),
        "{text}"
    );
}

#[test]
fn replacements_for_out_of_range_numbers_are_shown() {
    let text = reference(&[]);
    for expected in [
        "| `packets/max-packet-size` | 15 to 268,435,460 bytes; below 1: 268,435,460; 1 to 14: 15; above 268,435,460: 268,435,460 |",
        "| `quality-of-service/max-qos` | 0 to 2; otherwise: 2 |",
        "| `receive-maximum/server-receive-maximum` | 1 to 65,535; below 1: 1,024; above 65,535: 65,535 |",
        "| `shards` | 1 to 64 |",
    ] {
        assert!(text.contains(expected), "no {expected} in\n{text}");
    }
}

#[test]
fn tables_of_other_files_name_each_element_once_with_its_section() {
    for file in files::FILES {
        for element in file.elements {
            let parent = path::parent(element.path);
            assert_eq!(
                children_of(file.elements, parent)
                    .filter(|name| *name == path::name(element.path))
                    .count(),
                1,
                "{}",
                element.path
            );
            assert!(
                parent.is_empty() || file.elements.iter().any(|other| other.path == parent),
                "{}",
                element.path
            );
        }
    }
}

#[test]
fn every_variable_that_is_named_is_in_the_table() {
    let text = reference(&[]);
    let named = text
        .split(|c: char| !c.is_ascii_uppercase() && c != '_')
        .filter(|word| word.starts_with("HIVEMQ_"));
    let mut found = 0;
    for name in named {
        assert!(
            VARIABLES.iter().any(|variable| variable.name == name),
            "{name}"
        );
        found += 1;
    }
    assert!(
        found
            > VARIABLES
                .iter()
                .filter(|variable| variable.name.starts_with("HIVEMQ_"))
                .count(),
        "{found}"
    );
}
