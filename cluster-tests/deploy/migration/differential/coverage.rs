//! Checks that the table has a row for each option that the import carries over.

use std::collections::BTreeSet;
use std::fs;

use super::broker::IMPORT;
use super::table;
use crate::deploy::migration::site::Site;
use crate::harness::repository;

/// Options that clients cannot observe. Each row starts with `user`.
const UNOBSERVABLE: &[&str] = &["user"];
/// `imported_bridges` compares the bridges.
const OF_BRIDGES: &[&str] = &["connection"];
/// Options of Mosquitto 2.1, with which Debian's Mosquitto 2.0 does not start.
const TOO_NEW: &[&str] = &[
    "enable_proxy_protocol",
    "global_max_connections",
    "listener_allow_anonymous",
    "plugin_opt_acl_file",
    "plugin_opt_password_file",
];

/// A listener on which the TLS options have an effect.
const LISTENER: &str = "listener 8883 127.0.0.1\ncertfile empty\nkeyfile empty\ncafile empty\nrequire_certificate true\n";

/// Returns the string literals of the import that could be the name of an option.
fn candidates() -> BTreeSet<String> {
    let is_name = |text: &&str| {
        text.starts_with(|c: char| c.is_ascii_lowercase())
            && text
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '.'))
    };
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(repository().join("src/troupemq/cli/import"))
        .expect("the source of the import")
    {
        let source = fs::read_to_string(entry.expect("an entry").path()).expect("a source file");
        names.extend(source.split('"').filter(is_name).map(str::to_owned));
    }
    names
}

fn is_carried_over(site: &Site, name: &str) -> bool {
    site.put("mosquitto.conf", format!("{LISTENER}{name} 1\n"));
    let said = site.try_shell(IMPORT).stderr;
    let refusals = [
        format!(":6: {name}: not carried over"),
        format!(":6: {name}: belongs to a bridge"),
        "line 6 is not".to_owned(),
    ];
    !refusals.iter().any(|refusal| said.contains(refusal))
}

#[test]
fn each_option_that_is_carried_over_has_a_row() {
    let site = Site::new();
    site.put("empty", "");
    let mut names = candidates();
    assert!(
        names.contains("max_qos")
            && is_carried_over(&site, "max_qos")
            && !is_carried_over(&site, "pid_file")
    );
    let lines = table::ALL
        .iter()
        .copied()
        .flatten()
        .flat_map(|row| row.config.lines());
    let in_rows = lines.filter_map(|line| line.split(' ').next());
    for name in in_rows.chain([UNOBSERVABLE, OF_BRIDGES, TOO_NEW].concat()) {
        names.remove(name);
    }
    names.retain(|name| is_carried_over(&site, name));
    assert!(
        names.is_empty(),
        "add a row to table.rs, or list the option as unobservable: {names:?}"
    );
}
