//! Many sections have a `<tls>` block. The reference lists the elements of a server's block and of
//! a client's block once, and the other chapters link to them.

use super::{anchor, table};
use crate::schema::{Rule, Schema, Section};
use crate::sections::tls::TITLE as SERVER_TITLE;
use crate::settings::TlsSettings;
use crate::tls::ClientTls;

pub(super) const CLIENT_TITLE: &str = "TLS for outgoing connections";
pub(super) const CLIENT_LEGEND: &str = "Paths are relative to the element that contains the block.";

/// Returns the chapter that lists a client's block. It is not a part of the schema.
pub(super) fn client_section() -> Section {
    let intro = "A node uses this block to connect to another server, such as a database, a broker or a login service.";
    Section::new("", CLIENT_TITLE, intro).rules(ClientTls::rules("tls"))
}

/// Returns the rows of a section's table. For a `<tls>` block that another chapter lists, they are
/// a link to that chapter and the rows that differ from it.
pub(super) fn rows(schema: &Schema, section: &Section) -> Vec<String> {
    let row = |rule: &Rule| table::row(schema, section, rule);
    let mut rows: Vec<String> = section.rules.iter().map(row).collect();
    for rule in &section.rules {
        let Some(path) = rule.path.strip_suffix("/keystore/path") else {
            continue;
        };
        let Some((title, rules)) = linked_block(section, path) else {
            continue;
        };
        let start = format!("| `{path}/");
        let is_inside = |row: &String| row.starts_with(&start);
        let first = rows.iter().position(is_inside).unwrap_or_default();
        let linked_rows: Vec<String> = rules.iter().map(row).collect();
        rows.retain(|row| !linked_rows.contains(row));
        let exceptions = if rows.iter().any(is_inside) {
            " The following rows are additional or different."
        } else {
            ""
        };
        let link = format!("[{title}](#{})", anchor(title));
        rows.insert(
            first,
            format!("| `{path}` | elements |  |  | Has the elements of {link}.{exceptions} |"),
        );
    }
    rows
}

/// Returns the title and the rules of the first block whose elements the section all has at `path`.
/// Returns `None` for the chapter that lists that block.
fn linked_block(section: &Section, path: &str) -> Option<(&'static str, Vec<Rule>)> {
    let has = |rule: &Rule| section.rules.iter().any(|own| own.path == rule.path);
    let blocks = [
        (SERVER_TITLE, TlsSettings::rules(path)),
        (CLIENT_TITLE, ClientTls::rules(path)),
    ];
    blocks
        .into_iter()
        .find(|(_, rules)| rules.iter().all(has))
        .filter(|(title, _)| *title != section.title)
}
