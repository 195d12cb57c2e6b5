//! Checks every element of the document against its rule.
//!
//! This finds elements that are unknown, misplaced, duplicated, of the wrong type, out of range or
//! without effect. Checks that involve several elements belong to the section readers.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use super::rule::{Kind, Rule};
use super::{Schema, View, path, value};
use crate::diagnostic::{Level, Report, quote};
use crate::redact;
use crate::xml::{self, Element};

/// Elements that protect a connection, in addition to key stores and trust stores. Ignoring one
/// would leave it less protected than the file says.
const PROTECTIVE: &[&str] = &[
    "tls",
    "ssl",
    "client-authentication-mode",
    "cipher-suites",
    "cipher-suite",
    "protocols",
    "hostname-verification",
    "authentication",
    "authorize",
    "mount-point",
    "users-without-prefix",
];
/// The path of an unknown element is truncated to this many characters.
const UNKNOWN_PATH_LEN_MAX: usize = 120;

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
        let advice = advice_on_text(element, path, schema);
        let allowed = allowed_children(schema, path);
        report.error(
            element.line,
            path,
            format!("found text between its elements; allowed: {allowed}; {advice}"),
        );
    }
    let mut known = Vec::new();
    let mut first_lines = HashMap::new();
    for child in &element.children {
        let Some(rule) = schema.find(&path::join(path, &child.name)) else {
            unknown(child, path, !is_disabled(element), schema, report);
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

/// An element that belongs in exactly one other built-in place is an error, because its setting
/// would be lost. Any other does not prevent a start: a newer HiveMQ may define it, and adding a
/// custom section must not invalidate a file that loaded before.
fn unknown(
    element: &Element,
    parent: &str,
    parent_enabled: bool,
    schema: &Schema,
    report: &Report,
) {
    let path: String = path::join(parent, &element.shown_name())
        .chars()
        .take(UNKNOWN_PATH_LEN_MAX)
        .collect();
    // `<oidc>` shares names with `<jwt>` and with custom sections, and must not change how those
    // are treated.
    let builtin = schema
        .builtin_rules()
        .iter()
        .filter(|rule| !rule.path.starts_with("rest-api/auth/oidc/"));
    if let Some(home) = only_parent(schema, builtin, &element.name) {
        return report.error(
            element.line,
            &path,
            format!("misplaced element; move it into <{home}>"),
        );
    }
    if let Some(advice) = lost_protection(element, parent, schema).filter(|_| parent_enabled) {
        return report.error(element.line, &path, advice);
    }
    let advice = match only_parent(schema, schema.rules(), &element.name) {
        Some(home) => format!("remove it or move it into <{home}>"),
        None => format!(
            "allowed: {}; remove it or check its name",
            allowed_children(schema, parent)
        ),
    };
    let message = format!("unknown element, ignored; {advice}");
    if parent.split('/').any(|name| name == "postgresql") && parent_enabled {
        return report.error(element.line, &path, format!("unknown element; {advice}"));
    }
    // A mistyped key of the MongoDB sink can turn deduplication off.
    if parent.split('/').next() == Some("mongodb") {
        return report.non_fatal_error(element.line, &path, &message);
    }
    report.add(Level::Warning, element.line, &path, message);
}

/// Returns the error for an unknown element that configures TLS or access, also if it is
/// misspelled or wraps such an element.
fn lost_protection(element: &Element, parent: &str, schema: &Schema) -> Option<String> {
    let is_strict = ["mosquitto-access", "security/authentication/http/authorize"]
        .iter()
        .any(|base| parent.starts_with(base));
    if (parent == "security/authentication" || is_strict) && !is_disabled(element) {
        let allowed = allowed_children(schema, parent);
        return Some(format!(
            "unknown element, so any protection that it asks for would be missing; allowed: {allowed}; remove it or check its name"
        ));
    }
    let name = protective(element)?;
    // Nothing is served or sent in a part of the file that has no effect.
    let ignored = |rule: &Rule| {
        rule.notice
            .is_some_and(|notice| notice.level == Level::Info)
    };
    if schema.find(parent).is_some_and(ignored) {
        return None;
    }
    let is_of_tls = !matches!(
        name,
        "authentication" | "authorize" | "mount-point" | "users-without-prefix"
    );
    let secure = format!("tls-{}", path::name(parent));
    let advice = if schema
        .find(&path::join(path::parent(parent), &secure))
        .is_some()
        && is_of_tls
    {
        format!(
            "this listener would serve plain text; rename it to <{secure}> and put its TLS settings into <tls>"
        )
    } else {
        let places = schema
            .rules()
            .iter()
            .filter(|rule| path::name(&rule.path) == name);
        let nearest = places.max_by_key(|rule| {
            rule.path
                .bytes()
                .zip(parent.bytes())
                .take_while(|(a, b)| a == b)
                .count()
        });
        let place = nearest
            .map(|rule| format!("write it as <{}>, or ", rule.path))
            .unwrap_or_default();
        format!(
            "{place}remove it; allowed here: {}",
            allowed_children(schema, parent)
        )
    };
    Some(format!(
        "<{name}> has no effect in this place, so the protection that it asks for would be missing; {advice}"
    ))
}

/// Returns the protective element that an element or one of its descendants stands for. An
/// element with `<enabled>false</enabled>` asks for nothing.
fn protective(element: &Element) -> Option<&'static str> {
    if is_disabled(element) {
        return None;
    }
    let letters = |name: &str| {
        name.chars()
            .filter(char::is_ascii_alphabetic)
            .collect::<String>()
            .to_ascii_lowercase()
    };
    let own = letters(&element.name);
    let misspelled_mode = ["clientauth", "clientcert", "requirecert"]
        .iter()
        .any(|part| own.contains(part))
        .then_some("client-authentication-mode");
    let store = ["keystore", "truststore"]
        .into_iter()
        .find(|store| own.contains(store));
    let found = PROTECTIVE
        .iter()
        .copied()
        .find(|name| letters(name) == own)
        .or(store)
        .or(misspelled_mode);
    let found = found.or(own.starts_with("crl").then_some("crl"));
    let found = found.or(matches!(own.as_str(), "authorise" | "authz").then_some("authorize"));
    found.or_else(|| element.children.iter().find_map(protective))
}

fn is_disabled(element: &Element) -> bool {
    element
        .child("enabled")
        .is_some_and(|enabled| value::flag(&enabled.text) == Some(false))
}

/// Returns the parent of the element `name`, if exactly one rule has that name.
fn only_parent<'a>(
    schema: &Schema,
    rules: impl IntoIterator<Item = &'a Rule>,
    name: &str,
) -> Option<&'a str> {
    let mut parents = rules
        .into_iter()
        .filter(|rule| path::name(&rule.path) == name)
        .map(|rule| path::parent(&rule.path));
    match (parents.next()?, parents.next()) {
        ("", None) => Some(schema.root()),
        (parent, None) => Some(parent),
        (_, Some(_)) => None,
    }
}

fn allowed_children(schema: &Schema, path: &str) -> String {
    schema
        .children_of(path)
        .map(|rule| format!("<{}>", path::name(&rule.path)))
        .collect::<Vec<_>>()
        .join(" ")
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
        (Kind::Group, Some(enabled)) => &enabled.text,
        _ => &element.text,
    };
    if notice.when.is_none_or(|flag| root.flag(flag)) && notice.unless != Some(value.as_str()) {
        root.report()
            .add(notice.level, element.line, &rule.path, notice.text);
    }
}
