//! `<postgresql>`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use troupemq_config::{CustomSection, Rule, Section, View};

use super::value::{self, Column};
use crate::postgresql::server::{self, Server};
use crate::queue_settings::{self, QueueSettings};

pub(super) const DEAD_LETTERS: &str = "troupemq_dead_letters";
pub(super) const POSITIONS: &str = "troupemq_positions";
/// PostgreSQL cuts a longer name without an error.
const NAME_BYTES_MAX: usize = 63;
const COLUMNS_MAX: usize = 1_000;
const HOUR_MS: i64 = 3_600_000;

/// The `<postgresql>` section.
pub struct PostgresSettings {
    /// `None` if the section is disabled.
    pub(super) server: Option<Server>,
    /// The enabled ones.
    pub(super) sinks: Vec<Arc<SinkSettings>>,
}

impl fmt::Debug for PostgresSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresSettings")
            .field("sinks", &self.sinks)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) struct SinkSettings {
    pub name: String,
    pub filters: Vec<String>,
    /// Quoted for SQL.
    pub table: String,
    /// Empty for the default table.
    pub columns: Vec<Column>,
    pub timeout: Duration,
    pub batch_messages_max: usize,
    pub linger: Duration,
    pub queue: QueueSettings,
}

const EXAMPLE: &str = "\
<postgresql>
  <url>postgresql://broker@127.0.0.1:5432/iot</url>
  <sink>
    <name>readings</name>
    <topic>sensors/+/data</topic>
    <table>readings</table>
    <column><name>device</name><value>${topic[1]}</value></column>
    <column><name>celsius</name><value>${payload.temperature}</value></column>
  </sink>
</postgresql>";

impl CustomSection for PostgresSettings {
    fn section() -> Section {
        let intro = "Stores messages as rows. Give all nodes the same settings. See [PostgreSQL](postgresql.md).";
        let milliseconds =
            |path, min, description| Rule::number(path, min..=HOUR_MS, description).unit("ms");
        Section::new("postgresql", "PostgreSQL sink", intro)
            .rules([
                Rule::flag(
                    "enabled",
                    true,
                    "Runs the sinks, if the section is present.",
                ),
                Rule::group("sink", "One table with its own queue and connection.").repeated(),
                Rule::flag("sink/enabled", true, "Runs the sink."),
                Rule::word(
                    "sink/name",
                    "Identifies the queue, so keep it when other settings change.",
                )
                .if_absent("required"),
                Rule::text("sink/topic", "A topic filter.")
                    .repeated()
                    .if_absent("required"),
                Rule::text(
                    "sink/table",
                    "The table, as `table` or `schema.table`. Names are case-sensitive.",
                )
                .if_absent("required"),
                Rule::group(
                    "sink/column",
                    "A column to fill. Without any, the sink creates its default table.",
                )
                .repeated(),
                Rule::text("sink/column/name", "The column's name.").if_absent("required"),
                Rule::text(
                    "sink/column/value",
                    "Text with [placeholders](postgresql.md#columns).",
                )
                .if_absent("required"),
                milliseconds(
                    "sink/timeout-ms",
                    1,
                    "The time allowed for one transaction.",
                )
                .default(30_000),
                Rule::number(
                    "sink/batch/max-messages",
                    1..=100_000,
                    "The most rows in one transaction.",
                )
                .default(10_000),
                milliseconds(
                    "sink/batch/linger-ms",
                    0,
                    "How long a message may wait for a full batch.",
                )
                .default(0),
            ])
            .rules(QueueSettings::rules("sink/queue"))
            .rules(server::rules())
            .examples(
                EXAMPLE,
                &["<postgresql><url>db.example.com</url></postgresql>"],
            )
    }

    fn read(section: &View<'_>) -> Self {
        let mut sinks: Vec<Arc<SinkSettings>> = Vec::new();
        if !section.flag("enabled") {
            return Self {
                server: None,
                sinks,
            };
        }
        for view in section
            .all("sink")
            .iter()
            .filter(|view| view.flag("enabled"))
        {
            let Some(sink) = read_sink(view) else {
                continue;
            };
            if sinks.iter().any(|other| other.name == sink.name) {
                view.at("name").invalid("a name that no other sink has");
            }
            sinks.push(Arc::new(sink));
        }
        if !section.at("sink").exists() {
            section.warning("has no <sink>, so no message is stored");
        }
        Self {
            server: server::read(section),
            sinks,
        }
    }
}

/// Returns `None` after an error that leaves nothing to build.
fn read_sink(sink: &View<'_>) -> Option<SinkSettings> {
    for name in ["name", "topic", "table"]
        .into_iter()
        .filter(|name| !sink.at(name).exists())
    {
        sink.error(format!(
            "the element <{name}> is missing; each <sink> needs <name>, <topic> and <table>"
        ));
    }
    let filter = |topic: &View<'_>| {
        let text = topic.content()?;
        if !queue_settings::is_filter(text) {
            topic.invalid(queue_settings::FILTERS);
        }
        Some(text.to_owned())
    };
    let mut columns: Vec<Column> = Vec::new();
    for view in sink.all("column") {
        let Some(column) = read_column(&view) else {
            continue;
        };
        if columns.len() == COLUMNS_MAX {
            view.error(format!(
                "a sink can have {COLUMNS_MAX} columns; remove some"
            ));
            break;
        }
        if columns.iter().any(|other| other.name == column.name) {
            view.at("name")
                .invalid("a name that no other column of the sink has");
        }
        columns.push(column);
    }
    let name = sink.word("name");
    let table = read_table(&sink.at("table"));
    Some(SinkSettings {
        filters: sink.all("topic").iter().filter_map(filter).collect(),
        columns,
        timeout: Duration::from_millis(sink.get("timeout-ms")),
        batch_messages_max: sink.get("batch/max-messages"),
        linger: Duration::from_millis(sink.get("batch/linger-ms")),
        queue: QueueSettings::read(&sink.at("queue")),
        name: name?.to_owned(),
        table: table?,
    })
}

fn read_table(table: &View<'_>) -> Option<String> {
    let names: Vec<&str> = table.content()?.split('.').collect();
    if names.len() > 2
        || !names.iter().all(|name| is_name(name))
        || names
            .iter()
            .any(|name| [DEAD_LETTERS, POSITIONS].contains(name))
    {
        table.invalid(&format!(
            "table or schema.table, each of 1 to {NAME_BYTES_MAX} bytes, other than {DEAD_LETTERS} and {POSITIONS}"
        ));
        return None;
    }
    Some(names.into_iter().map(quoted).collect::<Vec<_>>().join("."))
}

fn read_column(column: &View<'_>) -> Option<Column> {
    let name = column.at("name");
    let value = column.at("value");
    if !name.exists() || !value.exists() {
        column.error("each <column> needs <name> and <value>");
        return None;
    }
    if !is_name(name.content()?) {
        name.invalid(&format!("a name of up to {NAME_BYTES_MAX} bytes"));
    }
    let Some(parts) = value::parse(value.content()?) else {
        value.error(format!(
            "has a malformed placeholder; allowed: {}",
            value::PLACEHOLDERS
        ));
        return None;
    };
    Some(Column {
        name: name.content()?.to_owned(),
        value: parts,
    })
}

fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// Quotes an identifier for SQL.
pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(all(test, feature = "postgresql"))]
mod tests {
    use troupemq_config::Schema;

    use super::*;

    fn errors(inside: &str) -> String {
        let listener =
            "<tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>";
        let server = "<url>postgresql://u:hunter2@127.0.0.1/iot</url><password>hunter2</password>";
        let file = format!(
            "<hivemq><listeners>{listener}</listeners><postgresql>{server}<sink>{inside}</sink></postgresql></hivemq>"
        );
        match Schema::new()
            .with::<PostgresSettings>()
            .parse(file.as_bytes(), "c.xml", &|_| None)
        {
            Ok(config) => {
                assert!(
                    !format!(
                        "{}{:?}",
                        config.render(),
                        config.section::<PostgresSettings>()
                    )
                    .contains("hunter2")
                );
                String::new()
            }
            Err(failed) => failed.errors.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn a_mistake_is_refused_without_showing_a_secret() {
        let valid = "<name>a</name><topic>t/#</topic><table>iot.Readings</table>";
        let column = |name: &str, value: &str| {
            format!("{valid}<column><name>{name}</name><value>{value}</value></column>")
        };
        assert_eq!(
            errors(&column(
                "a b",
                "${topic[1]}-${payload.a[0].b}-${received_at}"
            )),
            ""
        );
        for (inside, expected) in [
            (valid.replace("<name>a</name>", ""), "<name> is missing"),
            (valid.replace("t/#", "t#"), "allowed: a topic filter"),
            (valid.replace("iot.", "a.b."), "table or schema.table"),
            (valid.replace("Readings", DEAD_LETTERS), "other than"),
            (
                valid.replace("Readings", "${topic}"),
                "environment variable topic",
            ),
            (column(&"c".repeat(64), "1"), "up to 63 bytes"),
            (column("c", "${topic[x]}"), "malformed placeholder"),
            (column("c", "${payload.}"), "malformed placeholder"),
            (column("c", "${SITE}"), "environment variable SITE"),
            (
                column("c", "1</value></column><column><name>c</name><value>2"),
                "no other column",
            ),
            (format!("{valid}</sink><sink>{valid}"), "no other sink has"),
        ] {
            let found = errors(&inside);
            assert!(
                found.contains(expected) && !found.contains("hunter2"),
                "{inside}: {found}"
            );
        }
    }
}
