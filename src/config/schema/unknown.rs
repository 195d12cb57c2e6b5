//! Reports an element that has no rule in its place.
//!
//! It is an error where ignoring it could let in more clients or encrypt less than the file says.
//! Anywhere else it is a warning, so that the files of other HiveMQ versions load.

use std::cmp::Reverse;

use super::{Rule, Schema, path};
use crate::diagnostic::{Level, Report, Severity};
use crate::xml::Element;

/// Every unknown element inside one of these is an error.
const STRICT: &[&str] = &[
    "security",
    "listeners",
    "rest-api",
    "mosquitto-access",
    "sse",
    "kubemq",
    "cluster/transport",
    "postgresql",
];
/// A mistyped key here can turn deduplication off.
const CHECKED: &str = "mongodb";

/// The elements for TLS. A misplaced one is an error anywhere.
const OF_TLS: &[&str] = &[
    "tls",
    "tls-tcp-listener",
    "tls-websocket-listener",
    "keystore",
    "truststore",
    "crl",
    "client-authentication-mode",
    "cipher-suites",
    "cipher-suite",
    "protocols",
    "hostname-verification",
];
/// The elements for logins and tenants. A misplaced one is an error anywhere.
const OF_ACCESS: &[&str] = &[
    "security",
    "allow-anonymous",
    "authentication",
    "built-in",
    "file-rbac",
    "client-certificate",
    "jwt",
    "audience",
    "issuer",
    "verify-claim",
    "authorize",
    "without-permissions",
    "session-ownership",
    "mosquitto-access",
    "password-file",
    "acl-file",
    "auth",
    "oidc",
    "allowed-origins",
    "trusted-proxies",
    "mount-point",
    "users-without-prefix",
    "max-connections-per-mount-point",
];

/// The path of an unknown element is truncated to this many characters.
const PATH_LEN_MAX: usize = 120;

pub(super) fn report(element: &Element, parent: &str, schema: &Schema, report: &Report) {
    let path: String = path::join(parent, &element.shown_name())
        .chars()
        .take(PATH_LEN_MAX)
        .collect();
    let error = Severity::Of(Level::Error);
    if let Some(name) = protective(element) {
        return report.add_with(error, element.line, &path, || {
            format!(
                "<{name}> has no effect in this place, so the protection that it asks for would be missing; {}",
                advice_on_protective(name, parent, schema)
            )
        });
    }
    let (severity, outcome) = if STRICT.iter().any(|base| is_within(parent, base)) {
        (error, "")
    } else if is_within(parent, CHECKED) {
        (Severity::NonFatalError, ", ignored")
    } else {
        (Severity::Of(Level::Warning), ", ignored")
    };
    report.add_with(severity, element.line, &path, || {
        match only_parent(element, schema) {
            Some(home) => format!("unknown element{outcome}; remove it or move it into <{home}>"),
            None => format!(
                "unknown element{outcome}; allowed: {}; remove it or check its name",
                schema.allowed_children(parent)
            ),
        }
    });
}

fn is_within(path: &str, base: &str) -> bool {
    path.strip_prefix(base)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the name of an element for TLS, logins or tenants: this one, or one inside it.
fn protective(element: &Element) -> Option<&'static str> {
    let mut names = OF_TLS.iter().chain(OF_ACCESS).copied();
    names
        .find(|name| *name == element.name)
        .or_else(|| element.children.iter().find_map(protective))
}

fn advice_on_protective(name: &str, parent: &str, schema: &Schema) -> String {
    let secure = format!("tls-{}", path::name(parent));
    let has_secure_form = schema
        .find(&path::join(path::parent(parent), &secure))
        .is_some();
    if has_secure_form && OF_TLS.contains(&name) {
        return format!(
            "this listener would serve plain text; rename it to <{secure}> and put its TLS settings into <tls>"
        );
    }
    // Among equally near places, the first is that of the MQTT listeners.
    let nearest = named(name, schema).min_by_key(|rule| {
        let pairs = rule.path.split('/').zip(parent.split('/'));
        Reverse(pairs.take_while(|(a, b)| a == b).count())
    });
    let of_mqtt = named(name, schema).find(|rule| is_within(&rule.path, "listeners"));
    let place = match (of_mqtt, nearest) {
        (Some(of_mqtt), Some(nearest)) if !is_within(&nearest.path, "listeners") => format!(
            "write it as <{}> for MQTT clients or as <{}>, or ",
            of_mqtt.path, nearest.path
        ),
        (_, Some(nearest)) => format!("write it as <{}>, or ", nearest.path),
        (_, None) => String::new(),
    };
    format!(
        "{place}remove it; allowed here: {}",
        schema.allowed_children(parent)
    )
}

/// Returns the parent of the only rule that has this element's name and allows its children.
fn only_parent<'a>(element: &Element, schema: &'a Schema) -> Option<&'a str> {
    let allows_children = |rule: &&Rule| {
        let mut children = element.children.iter();
        children.all(|child| schema.find(&path::join(&rule.path, &child.name)).is_some())
    };
    let mut parents = named(&element.name, schema)
        .filter(allows_children)
        .map(|rule| path::parent(&rule.path));
    match (parents.next()?, parents.next()) {
        ("", None) => Some(schema.root()),
        (parent, None) => Some(parent),
        (_, Some(_)) => None,
    }
}

fn named<'a>(name: &str, schema: &'a Schema) -> impl Iterator<Item = &'a Rule> {
    let rules = schema.rules().iter();
    rules.filter(move |rule| path::name(&rule.path) == name)
}
