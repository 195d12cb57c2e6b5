//! Tests of the built-in sections: defaults, ranges, types, and constraints between elements.

use super::*;
use crate::diagnostic::{Diagnostic, Report};
use crate::placeholder::expand;
use crate::schema::{Context, Schema, shape};
use crate::settings::PersistenceMode;
use crate::{from_bytes, xml};

mod addons;
mod authentication;
mod cluster;
mod elements;
mod jwt;
mod listeners;
mod origins;
mod protocol;
mod reports;
mod tls;
mod topic_access;
mod unknown;

const GRACE_PERIOD: &str =
    "<mqtt><queued-messages><grace-period>300</grace-period></queued-messages></mqtt>";

/// Returns a file with one listener, and `extra` on line 3.
fn file(extra: &str) -> String {
    format!(
        "<hivemq>\n<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\n{extra}\n</hivemq>"
    )
}

fn listeners(inside: &str) -> String {
    format!("<hivemq>\n<listeners>\n{inside}\n</listeners>\n</hivemq>")
}

fn cluster_file(extra: &str) -> String {
    file(&format!(
        "<cluster><enabled>true</enabled><node-name>n1</node-name><secret>0123456789abcdef</secret>\
         <transport><tcp><bind-address>127.0.0.1</bind-address><bind-port>7001</bind-port></tcp></transport>\
         <discovery><static><node><host>127.0.0.1</host><port>7001</port></node>\
         <node><host>fd00::2</host><port>7002</port></node>\
         <node><host>10.0.0.3</host><port>7003</port></node></static></discovery>{extra}</cluster>\
         {GRACE_PERIOD}"
    ))
}

struct Outcome {
    settings: Option<Settings>,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
}

fn check_text(xml: &str) -> Outcome {
    check_with(xml, &|_| None)
}

fn check_with(xml: &str, env: &dyn Fn(&str) -> Option<String>) -> Outcome {
    match from_bytes(xml.as_bytes(), "c.xml", env) {
        Ok(loaded) => Outcome {
            settings: Some(loaded.settings),
            errors: Vec::new(),
            warnings: loaded.warnings,
        },
        Err(errors) => Outcome {
            settings: None,
            errors: errors.errors,
            warnings: errors.warnings,
        },
    }
}

#[track_caller]
fn settings(extra: &str) -> Settings {
    let outcome = check_text(&file(extra));
    outcome
        .settings
        .unwrap_or_else(|| panic!("{extra}: {:?}", outcome.errors))
}

/// Returns the file's only error.
#[track_caller]
fn error(xml: &str) -> String {
    let outcome = check_text(xml);
    assert_eq!(outcome.errors.len(), 1, "{xml}: {:?}", outcome.errors);
    outcome.errors[0].to_string()
}

/// `<a><b>content</b></a>` for the path `a/b`.
fn nest(path: &str, content: &str) -> String {
    path.rsplit('/').fold(content.to_owned(), |inside, name| {
        format!("<{name}>{inside}</{name}>")
    })
}

/// Runs the shape check on a file that contains only this element.
fn shape_findings(path: &str, content: &str) -> Vec<Diagnostic> {
    let report = Report::new("c.xml");
    let expanded = expand(
        &format!("<hivemq>\n{}</hivemq>", nest(path, content)),
        &|_| None,
        &report,
    )
    .unwrap();
    let root = xml::parse(&expanded, &report).unwrap();
    let home = crate::home::Home::default();
    shape::check(
        &root,
        &View::root(
            &root,
            &Context::new(Schema::builtin(), &report, &|_| None, &home),
        ),
    );
    let (mut found, warnings) = report.into_parts();
    // Warnings about clamped values contain "found". Notices do not.
    found.extend(warnings.into_iter().filter(|w| w.message.contains("found")));
    found
}
