//! Fuzzes the parsers of `config.xml`, with the sections of all crates, and of the extensions' files.

use std::sync::LazyLock;

use crate::cli::sections::schema;
use crate::config::{ConfigErrors, Diagnostic, ExtensionFile, Level, Schema, parse_extension};
use crate::connectors::bridge::BridgeSettings;
use crate::connectors::kafka::KafkaSettings;

const FILE: &str = "c.xml";

static SCHEMA: LazyLock<Schema> = LazyLock::new(schema);

pub fn config(data: &[u8]) {
    let parse = || {
        let config = SCHEMA.parse(data, FILE, &env);
        config.map(|config| (config.render(), config.loaded))
    };
    let outcome = parse();
    assert_eq!(outcome, parse(), "parsing is not deterministic");
    if let Ok((text, loaded)) = &outcome {
        let secret = &loaded.settings.cluster.secret;
        assert!(
            secret.len() < 16 || !text.contains(secret),
            "the secret is printed"
        );
    }
    check_diagnostics(data, outcome.map(|(_, loaded)| loaded.warnings));
    extension::<BridgeSettings>(data);
    extension::<KafkaSettings>(data);
}

fn extension<T: ExtensionFile>(data: &[u8]) {
    let outcome = parse_extension::<T>(data, FILE, &env);
    check_diagnostics(data, outcome.map(|loaded| loaded.warnings));
}

fn check_diagnostics(data: &[u8], outcome: Result<Vec<Diagnostic>, ConfigErrors>) {
    let lines = u32::try_from(data.iter().filter(|byte| **byte == b'\n').count())
        .unwrap_or(u32::MAX)
        .saturating_add(1);
    let warnings = outcome.unwrap_or_else(|refused| {
        assert!(!refused.errors.is_empty(), "refused without a reason");
        in_order_and_in_the_file(&refused.errors, lines);
        assert!(refused.errors.iter().all(|it| it.level == Level::Error));
        refused.warnings
    });
    in_order_and_in_the_file(&warnings, lines);
    assert!(warnings.iter().all(|warning| warning.level != Level::Error));
}

/// A fake environment with plain values, markup, and a value that must not be expanded again.
fn env(name: &str) -> Option<String> {
    let value = match name {
        "PORT" => "1884",
        "NODE_ADDR" => "10.0.0.1",
        "HOSTNAME" => "n1",
        "EMPTY" => "",
        "LINES" => "\n<!--\n-->\n",
        "AGAIN" => "${PORT}",
        "OPEN" => "<mqtt>",
        "LONG" => return Some("x".repeat(70_000)),
        _ => return None,
    };
    Some(value.to_owned())
}

fn in_order_and_in_the_file(found: &[Diagnostic], lines: u32) {
    assert!(
        found
            .iter()
            .zip(found.iter().skip(1))
            .all(|(one, next)| one.line <= next.line)
    );
    for one in found {
        assert!(one.line <= lines, "{one} of {lines} lines");
        assert!(!one.message.is_empty() && one.file == FILE);
        // Text from the environment or the file must not inject line breaks or terminal escapes.
        assert!(
            !one.to_string().contains(|c: char| c.is_control()),
            "{one:?}"
        );
    }
}
