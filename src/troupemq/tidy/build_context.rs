//! Checks that `.dockerignore` leaves every file that the build reads in the build context.

use std::fs;
use std::path::{Path, PathBuf};

use super::source::files;

#[test]
fn the_docker_build_context_holds_every_source_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(root.join(".dockerignore")).unwrap();
    let patterns: Vec<&str> = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();
    // Cargo checks that every target of every workspace member exists, so it also needs the benches
    // and the tests.
    let folders = [
        "src",
        "benches",
        "cluster-tests",
        "config/cluster",
        "config/container",
        ".cargo",
    ];
    let single = [
        "Cargo.toml",
        "Cargo.lock",
        "rust-toolchain.toml",
        "config/default.xml",
    ]
    .map(|name| root.join(name));
    let needed = folders
        .iter()
        .flat_map(|folder| files(&root.join(folder)))
        .chain(single);
    let relative = needed.map(|file| file.strip_prefix(root).unwrap().to_owned());
    let dropped: Vec<PathBuf> = relative
        .filter(|file| patterns.iter().any(|pattern| excludes(pattern, file)))
        .collect();
    assert_eq!(dropped, Vec::<PathBuf>::new());
}

#[test]
fn patterns_match_as_in_docker() {
    for (pattern, file, expected) in [
        ("**/tls.*", "src/load/net/tls.rs", true),
        ("**/tls.*", "tls.key", true),
        ("**/tls.key", "src/load/net/tls.rs", false),
        ("docs", "docs/a/b.md", true),
        ("docs", "src/docs/b.rs", false),
        ("data-*", "data-cluster/node1", true),
    ] {
        assert_eq!(
            excludes(pattern, Path::new(file)),
            expected,
            "{pattern} {file}"
        );
    }
}

/// Patterns are anchored at the root, and one that matches a folder excludes its contents.
fn excludes(pattern: &str, file: &Path) -> bool {
    assert!(
        !pattern.contains(['!', '?', '[', '\\']),
        "this check does not support the syntax of {pattern}"
    );
    let parts: Vec<&str> = file.iter().map(|part| part.to_str().unwrap()).collect();
    matches_start(
        &pattern.trim_matches('/').split('/').collect::<Vec<_>>(),
        &parts,
    )
}

fn matches_start(pattern: &[&str], path: &[&str]) -> bool {
    match (pattern, path) {
        ([], _) => true,
        (_, []) => false,
        (["**", rest @ ..], [_, below @ ..]) => {
            matches_start(rest, path) || matches_start(pattern, below)
        }
        ([first, rest @ ..], [name, below @ ..]) => {
            matches_name(first, name) && matches_start(rest, below)
        }
    }
}

fn matches_name(pattern: &str, name: &str) -> bool {
    let Some((before, after)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let Some(rest) = name.strip_prefix(before) else {
        return false;
    };
    (0..=rest.len())
        .filter_map(|start| rest.get(start..))
        .any(|tail| matches_name(after, tail))
}
