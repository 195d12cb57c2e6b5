//! Reads source files as text. It relies on rustfmt's layout to find where an item ends.

use std::fs;
use std::path::{Path, PathBuf};

/// A source file without its comments and test-only items.
pub(super) struct Source {
    /// The path below `src/`.
    pub(super) path: PathBuf,
    /// Line numbers and text.
    pub(super) lines: Vec<(usize, String)>,
}

/// All Rust files in a folder below `src/`, except tests and test support.
pub(super) fn production(folder: &str) -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let found: Vec<Source> = files(&root.join(folder))
        .iter()
        .map(|file| (file.strip_prefix(&root).unwrap(), file))
        .filter(|(path, _)| {
            path.extension().is_some_and(|extension| extension == "rs") && !is_test(path)
        })
        .map(|(path, file)| Source {
            path: path.to_owned(),
            lines: production_lines(&fs::read_to_string(file).unwrap()),
        })
        .collect();
    assert!(!found.is_empty(), "no sources in src/{folder}");
    found
}

/// All files in a folder and its subfolders.
pub(super) fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn is_test(path: &Path) -> bool {
    const SUPPORT: &[&str] = &[
        "arbitrary",
        "fixture",
        "fuzz",
        "test_kit",
        "testing",
        "tests",
        "tidy",
    ];
    path.components().any(|part| {
        let name = part.as_os_str().to_string_lossy();
        let stem = name.strip_suffix(".rs").unwrap_or(&name);
        stem.ends_with("_test") || SUPPORT.contains(&stem)
    })
}

pub(super) fn production_lines(text: &str) -> Vec<(usize, String)> {
    let mut kept = Vec::new();
    let mut lines = text
        .lines()
        .zip(1..)
        .filter(|(line, _)| !line.trim_start().starts_with("//"));
    while let Some((line, number)) = lines.next() {
        if line.trim() == "#[cfg(test)]" {
            let depth = indentation(line);
            // Whether the item has a bracket open that will close at the attribute's indentation.
            let mut is_open = false;
            for (line, _) in lines.by_ref().filter(|(line, _)| !line.is_empty()) {
                let is_last = if indentation(line) == depth {
                    is_open = line.ends_with(['{', '(', '[', '<']) || line.trim() == "where";
                    line.ends_with([';', ',', '}'])
                } else {
                    // A wrapped expression, such as a method chain, ends one level deeper.
                    !is_open && indentation(line) == depth + 4 && line.ends_with([';', ','])
                };
                if is_last {
                    break;
                }
            }
        } else {
            kept.push((number, line.to_owned()));
        }
    }
    kept
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

#[test]
fn only_the_item_under_cfg_test_is_skipped() {
    let text = "\
#[cfg(test)]
#[path = \"a_test.rs\"]
mod tests;
struct A {
    #[cfg(test)]
    probe: bool,
    kept: u8,
}
// A comment.
#[cfg(test)]
fn helper(
    argument: u8,
) {
    skipped();
}
fn last() {
    #[cfg(test)]
    probe
        .skipped();
    kept();
}";
    let numbers: Vec<usize> = production_lines(text)
        .into_iter()
        .map(|(number, _)| number)
        .collect();
    assert_eq!(numbers, [4, 7, 8, 16, 20, 21]);
}
