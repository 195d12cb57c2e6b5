//! Finds a cited test in the source.

use std::fs;

use crate::harness::repository;

/// Checks that `path::function` is a test that `make test-all` runs.
pub(crate) fn check(test: &str) -> Result<(), String> {
    let (path, function) = test
        .split_once("::")
        .ok_or_else(|| format!("{test} names no function"))?;
    let source =
        fs::read_to_string(repository().join(path)).map_err(|error| format!("{path}: {error}"))?;
    check_in(path, &source, function).map_err(|fault| format!("{test} {fault}"))
}

fn check_in(path: &str, source: &str, function: &str) -> Result<(), &'static str> {
    let lines: Vec<&str> = source.lines().collect();
    let declared = format!("fn {function}(");
    let declares = |line: &&str| {
        line.trim_start()
            .trim_start_matches("async ")
            .starts_with(&declared)
    };
    let before = &lines[..lines.iter().position(declares).ok_or("does not exist")?];
    // An attribute can have several lines, so this reads back to the end of the previous item.
    let is_attached = |line: &&str| {
        line.starts_with(['#', '/']) || !(line.is_empty() || line.ends_with(['{', '}', ';']))
    };
    let attributes = before
        .iter()
        .rev()
        .map(|line| line.trim_start())
        .take_while(is_attached);
    let has = |attribute: &str| attributes.clone().any(|line| line.starts_with(attribute));
    if !has("#[test]") && !has("#[tokio::test") {
        return Err("is not a test");
    }
    if has("#[ignore") {
        return Err("is ignored");
    }
    if path
        .split('/')
        .any(|part| part == "slow" || part == "slow.rs")
        || ends_inside_slow(before)
    {
        return Err("is slow");
    }
    Ok(())
}

/// Whether an inline module `slow` is open after these lines. rustfmt closes a module at the
/// indentation at which it opens.
fn ends_inside_slow(lines: &[&str]) -> bool {
    let Some(opened) = lines.iter().rposition(|line| line.ends_with("mod slow {")) else {
        return false;
    };
    let indentation = &lines[opened][..lines[opened].len() - lines[opened].trim_start().len()];
    !lines[opened..]
        .iter()
        .any(|line| line.strip_prefix(indentation) == Some("}"))
}

#[test]
fn a_missing_ignored_or_slow_test_is_refused() {
    let source = [
        "#[test]\nfn plain() {}",
        "#[ignore = \"x\"]\n#[expect(\n    lint\n)]\n#[test]\nfn ignored() {}",
        "fn helper() {}",
        "mod slow {\n    fn inner() {\n    }\n    #[test]\n    fn long() {}\n}",
        "#[tokio::test]\nasync fn after() {}",
    ]
    .join("\n");
    for (path, function, expected) in [
        ("a/b.rs", "plain", Ok(())),
        ("a/slow_subscriber.rs", "after", Ok(())),
        ("a/b.rs", "plai", Err("does not exist")),
        ("a/b.rs", "helper", Err("is not a test")),
        ("a/b.rs", "ignored", Err("is ignored")),
        ("a/b.rs", "long", Err("is slow")),
        ("a/slow.rs", "plain", Err("is slow")),
        ("a/slow/b.rs", "plain", Err("is slow")),
    ] {
        assert_eq!(
            check_in(path, &source, function),
            expected,
            "{path}::{function}"
        );
    }
}
