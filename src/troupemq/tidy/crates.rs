//! Checks the table of crates in ARCHITECTURE.md against the tree.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

#[test]
fn the_architecture_lists_each_folder_below_its_dependencies() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let section = page.split("\n## ").find(|text| text.starts_with("Crates"));
    let rows = section.unwrap().lines();
    let mut listed = BTreeSet::new();
    for folder in rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next()) {
        let package = match folder {
            "troupemq" => root.to_owned(),
            _ => root.join("src").join(folder),
        };
        let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
        let dependencies = manifest
            .lines()
            .filter_map(|line| line.strip_prefix("troupemq-")?.split(['.', ' ']).next());
        for used in dependencies {
            assert!(listed.contains(used), "{used} must be above {folder}");
        }
        listed.insert(folder.to_owned());
    }
    let folders: BTreeSet<String> = fs::read_dir(root.join("src"))
        .unwrap()
        .map(Result::unwrap)
        .filter(|entry| entry.path().join("lib.rs").exists())
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    assert_eq!(listed, folders);
}
