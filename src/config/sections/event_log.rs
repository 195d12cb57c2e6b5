//! `<event-log>`: location and rotation of `event.log`. The defaults match HiveMQ's log settings.

use std::path::{Path, PathBuf};

use super::environment::LOG_FOLDER;
use crate::Settings;
use crate::schema::{Rule, Section, View};

/// The location and rotation of `event.log`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventLogSettings {
    pub enabled: bool,
    /// `None` means `log` in the data directory.
    pub folder: Option<PathBuf>,
    /// The size at which the file is rotated.
    pub file_bytes_max: u64,
    /// The number of rotated files to keep.
    pub files_max: usize,
}

impl EventLogSettings {
    /// The default is inside the data directory, so that nodes on one machine have separate logs.
    pub fn folder_in(&self, data: &Path) -> PathBuf {
        self.folder.clone().unwrap_or_else(|| data.join("log"))
    }
}

pub(super) fn section() -> Section {
    let rules = [
        Rule::flag("enabled", true, "Writes `event.log`.")
            .prints_if(|s| (!s.event_log.enabled).then_some(false)),
        Rule::file("folder", "The directory of the log.")
            .if_absent(format!(
                "`{}`, or `log` in the data directory",
                LOG_FOLDER.name
            ))
            .prints_if(|s| {
                Some(
                    enabled(s)?
                        .folder
                        .as_ref()
                        .map_or("log in the data directory".to_owned(), |folder| {
                            folder.display().to_string()
                        }),
                )
            }),
        Rule::number(
            "max-file-size",
            65_536..=1_099_511_627_776,
            "The size at which the file is rotated.",
        )
        .default(104_857_600)
        .unit("bytes")
        .prints_if(|s| Some(enabled(s)?.file_bytes_max)),
        Rule::number(
            "max-files",
            1..=1000,
            "The number of rotated files to keep.",
        )
        .default(5)
        .prints_if(|s| Some(enabled(s)?.files_max)),
    ];
    Section::new(
        "event-log",
        "Event log",
        "`event.log` records client events in HiveMQ's format. See [access.md](access.md).",
    )
    .rules(rules)
    .examples(EXAMPLE, MISTAKES)
}

pub(super) fn read(log: &View<'_>) -> EventLogSettings {
    EventLogSettings {
        enabled: log.flag("enabled"),
        folder: log
            .at("folder")
            .file()
            .or_else(|| LOG_FOLDER.raw(log).map(PathBuf::from)),
        file_bytes_max: log.get("max-file-size"),
        files_max: log.get("max-files"),
    }
}

fn enabled(settings: &Settings) -> Option<&EventLogSettings> {
    settings.event_log.enabled.then_some(&settings.event_log)
}

const EXAMPLE: &str = "\
<event-log>
  <folder>/var/log/troupemq</folder>
  <max-file-size>10485760</max-file-size>
  <max-files>10</max-files>
</event-log>";

const MISTAKES: &[&str] = &["<event-log><max-file-size>1024</max-file-size></event-log>"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_comes_from_the_element_or_else_from_the_environment() {
        let folder = |element: &str, variable: Option<&str>| {
            let xml = format!(
                "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\
                 <event-log>{element}</event-log></hivemq>"
            );
            let env = |name: &str| {
                variable
                    .filter(|_| name == LOG_FOLDER.name)
                    .map(ToOwned::to_owned)
            };
            let loaded =
                crate::from_bytes(xml.as_bytes(), "/etc/troupemq/config.xml", &env).unwrap();
            loaded
                .settings
                .event_log
                .folder
                .map(|folder| folder.display().to_string())
        };
        let named = "<folder>/var/log/mqtt</folder>";
        assert_eq!(folder(named, None).as_deref(), Some("/var/log/mqtt"));
        assert_eq!(
            folder(named, Some("/log")).as_deref(),
            Some("/var/log/mqtt")
        );
        assert_eq!(folder("", Some("/log")).as_deref(), Some("/log"));
        assert_eq!(folder("", None), None);
    }
}
