//! Checks every element of the document against its rule.
//!
//! This finds elements that are unknown, misplaced, duplicated, of the wrong type, out of range or
//! without effect. Checks that involve several elements belong to the section readers.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::rule::{Kind, Rule};
use super::{Schema, View, path, unknown, value};
use crate::diagnostic::{Level, Report, Severity, quote};
use crate::redact;
use crate::xml::{self, Element};

/// Returns `false` if the root element is wrong, in which case nothing else is checked.
pub(crate) fn check(document: &Element, root: &View<'_>) -> bool {
    let schema = root.schema();
    let report = root.report();
    attributes(document, "", report);
    if document.name != schema.root() {
        report.error(
            document.line,
            "",
            format!(
                "found root element <{}>; allowed: <{}>",
                document.shown_name(),
                schema.root()
            ),
        );
        return false;
    }
    let mut pending = group(document, "", schema, report);
    while let Some((element, rule)) = pending.pop() {
        attributes(element, &rule.path, report);
        notice(element, rule, root);
        match &rule.kind {
            Kind::Group => pending.extend(group(element, &rule.path, schema, report)),
            Kind::Any => {}
            _ => leaf(element, rule, schema, report),
        }
    }
    true
}

/// Checks which children a group has, and returns those that have a rule.
fn group<'a>(
    element: &'a Element,
    path: &str,
    schema: &'a Schema,
    report: &Report,
) -> Vec<(&'a Element, &'a Rule)> {
    if !element.text.is_empty() {
        report.add_with(Severity::Of(Level::Error), element.line, path, || {
            let advice = advice_on_text(element, path, schema);
            let allowed = schema.allowed_children(path);
            format!("found text between its elements; allowed: {allowed}; {advice}")
        });
    }
    let mut known = Vec::new();
    let mut first_lines = HashMap::new();
    for child in &element.children {
        let Some(rule) = schema.find(&path::join(path, &child.name)) else {
            unknown::report(child, path, schema, report);
            continue;
        };
        known.push((child, rule));
        match first_lines.entry(child.name.as_str()) {
            Entry::Occupied(first) if !rule.repeated => {
                let message = format!(
                    "duplicate element, first on line {}; remove one of them",
                    first.get()
                );
                report.error(child.line, &rule.path, message);
            }
            entry => _ = entry.or_insert(child.line),
        }
    }
    known
}

/// Text in a group is usually the value of a child, and removing it would leave that child's
/// default. Only a word of the schema is repeated, because other text may be a misplaced secret.
fn advice_on_text(element: &Element, path: &str, schema: &Schema) -> String {
    let mut fitting: Vec<(&str, String)> = schema
        .children_of(path)
        .filter(|rule| matches!(rule.kind, Kind::Flag | Kind::Choice(_)))
        .filter_map(|rule| {
            let word = value::normalize(&rule.kind, &element.text)?;
            Some((path::name(&rule.path), word))
        })
        .collect();
    if fitting.len() > 1 {
        fitting.retain(|(name, _)| *name == "enabled");
    }
    match fitting.first() {
        Some((name, word)) if element.children.iter().all(|child| child.name != *name) => {
            format!("replace the text with <{name}>{word}</{name}>")
        }
        _ => "move the text into one of them, or remove it".to_owned(),
    }
}

fn attributes(element: &Element, path: &str, report: &Report) {
    for attribute in element
        .attributes
        .iter()
        .filter(|attribute| !xml::is_schema_attribute(attribute))
    {
        let message = format!(
            "unknown attribute {}, ignored; write settings as elements",
            quote(attribute)
        );
        report.add(Level::Warning, element.line, path, message);
    }
}

fn leaf(element: &Element, rule: &Rule, schema: &Schema, report: &Report) {
    let text = element.text.as_str();
    let path = rule.path.as_str();
    let allowed = value::allowed(&rule.kind);
    if let Some(child) = element.children.first() {
        if path == "security/authentication/http/authorization" && element.child("url").is_some() {
            return report.error(
                element.line,
                path,
                "is the value of a header; to ask about topics, rename it to <authorize>",
            );
        }
        return report.error(
            child.line,
            path,
            format!("found element <{}>; allowed: {allowed}", child.shown_name()),
        );
    }
    if value::is_valid(&rule.kind, text) {
        return;
    }
    // A value next to a secret may be that secret, so it is quoted only if it is a number.
    let redacted = schema.is_beside_secret(path)
        && !text
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'-');
    let found = if redacted {
        redact::VALUE.to_owned()
    } else {
        element.quote(text)
    };
    let (level, advice) = match (&rule.kind, value::normalize(&rule.kind, text)) {
        (_, Some(replacement)) => (Level::Warning, format!("using {replacement} instead")),
        (Kind::Marker, None) => (
            Level::Error,
            format!("write <{}/> or remove the element", element.name),
        ),
        (_, None) => (
            Level::Error,
            "correct the value or remove the element".to_owned(),
        ),
    };
    report.add(
        level,
        element.line,
        path,
        format!("found {found}; allowed: {allowed}; {advice}"),
    );
}

fn notice(element: &Element, rule: &Rule, root: &View<'_>) {
    let Some(notice) = rule.notice else { return };
    let value = match (&rule.kind, element.child("enabled")) {
        (Kind::Group | Kind::Any, Some(enabled)) => &enabled.text,
        _ => &element.text,
    };
    if notice.when.is_none_or(|flag| root.flag(flag)) && notice.unless != Some(value.as_str()) {
        root.report()
            .add(notice.level, element.line, &rule.path, notice.text);
    }
}
