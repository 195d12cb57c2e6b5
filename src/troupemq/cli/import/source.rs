//! Reads `mosquitto.conf` and its included files, and groups the lines by what they apply to.

use std::fs;
use std::io;
use std::path::{self, Path, PathBuf};
use std::rc::Rc;
use std::str::FromStr;

use super::output::Output;
use super::plugins::Plugins;
use super::xml;
use crate::config::{Diagnostic, Level, mosquitto, stdio, text};

/// Bytes in one configuration file.
const FILE_SIZE_MAX: u64 = 1024 * 1024;
/// Characters of an option's name that a message repeats.
const NAME_LEN_MAX: usize = 40;

/// Options of the current listener.
const LISTENER_OPTIONS: &[&str] = &[
    "accept_protocol_versions",
    "bind_interface",
    "cafile",
    "capath",
    "certfile",
    "ciphers",
    "ciphers_tls1.3",
    "crlfile",
    "dhparamfile",
    "enable_proxy_protocol",
    "http_dir",
    "keyfile",
    "listener_allow_anonymous",
    "max_connections",
    "max_qos",
    "max_topic_alias",
    "maximum_qos",
    "mount_point",
    "plugin_use",
    "protocol",
    "proxy_protocol_v2_require_tls",
    "psk_hint",
    "require_certificate",
    "socket_domain",
    "tls_version",
    "use_identity_as_username",
    "use_subject_as_username",
    "use_username_as_clientid",
];
/// Options of the current listener with `per_listener_settings`, and otherwise of all listeners.
const SECURITY_OPTIONS: &[&str] = &[
    "acl_file",
    "allow_anonymous",
    "allow_zero_length_clientid",
    "password_file",
];
/// Options of the current bridge, in addition to those that start with `bridge_`, `local_` or
/// `remote_`.
const BRIDGE_OPTIONS: &[&str] = &[
    "address",
    "addresses",
    "cleansession",
    "clientid",
    "idle_timeout",
    "keepalive_interval",
    "notification_topic",
    "notifications",
    "notifications_local_only",
    "password",
    "restart_timeout",
    "round_robin",
    "start_type",
    "threshold",
    "topic",
    "try_private",
    "username",
];

/// Options of FlashMQ and Moquette, whose files have Mosquitto's syntax and share some of its
/// options.
const FOREIGN_OPTIONS: &[&str] = &[
    "authenticator_class",
    "expire_sessions_after_seconds",
    "host",
    "listen",
    "log_file",
    "mosquitto_acl_file",
    "mosquitto_password_file",
    "storage_dir",
    "thread_count",
    "websocket_port",
];
const OTHER_BROKERS: &str = "for the files of other brokers, see docs/migrating.md";

/// One option with its value.
#[derive(Debug, Clone)]
pub(super) struct Line {
    file: Rc<Path>,
    number: u32,
    pub(super) name: String,
    pub(super) value: String,
}

impl Line {
    /// The option's name, without a value that is joined to it by mistake.
    pub(super) fn shown_name(&self) -> String {
        self.name
            .chars()
            .take_while(|c| !matches!(c, '=' | ':'))
            .take(NAME_LEN_MAX)
            .collect()
    }

    /// The message names the option and not its value, which may be a password.
    pub(super) fn diagnostic(&self, level: Level, message: &str) -> Diagnostic {
        let name = self.shown_name();
        Diagnostic::new(
            level,
            self.file.display().to_string(),
            self.number,
            &format!("{name}: {message}"),
        )
    }

    /// Whether the line has the syntax or an option of another broker. Mosquitto does not start
    /// with such a line.
    fn is_foreign(&self) -> bool {
        let name = self.name.as_str();
        if name == "ciphers_tls1.3"
            || name.starts_with("plugin_opt_")
            || name.starts_with("auth_opt_")
        {
            return false;
        }
        let is_word = name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        let is_assignment = !name.ends_with("password")
            && matches!(mosquitto::split_word(&self.value).0, "=" | "{");
        !is_word || is_assignment || FOREIGN_OPTIONS.contains(&name)
    }

    /// Parses the first word of the value. Mosquitto ignores the rest, which is often a comment.
    pub(super) fn parse<T: FromStr>(&self, allowed: &str, output: &mut Output) -> Option<T> {
        let parsed = mosquitto::split_word(&self.value).0.parse().ok();
        if parsed.is_none() {
            output.error(self, &format!("invalid value; allowed: {allowed}"));
        }
        parsed
    }

    pub(super) fn flag(&self, output: &mut Output) -> Option<bool> {
        match mosquitto::split_word(&self.value).0 {
            "1" => Some(true),
            "0" => Some(false),
            _ => self.parse("true or false", output),
        }
    }

    /// Returns the absolute path that the value names, or `None` after reporting that it is
    /// missing.
    ///
    /// Mosquitto resolves a relative path against its working directory. The file may also be next
    /// to the configuration, as when that was copied out of a container.
    pub(super) fn path(&self, output: &mut Output) -> Option<PathBuf> {
        let written = Path::new(&self.value);
        let directory = self.file.parent().unwrap_or(Path::new(""));
        let parts: Vec<_> = written.components().collect();
        let suffixes = (1..parts.len())
            .map(|skipped| directory.join(parts.iter().skip(skipped).collect::<PathBuf>()));
        let candidates = [written.to_owned(), directory.join(written)];
        let found = candidates
            .iter()
            .find(|path| !self.value.is_empty() && !matches!(path.try_exists(), Ok(false)))
            .cloned();
        let found = found.or_else(|| {
            let moved = suffixes.into_iter().find(|path| path.exists())?;
            output.note(
                self,
                &format!(
                    "{} does not exist; using {}",
                    written.display(),
                    moved.display()
                ),
            );
            Some(moved)
        });
        if found.is_none() {
            output.error(
                self,
                &format!(
                    "{} does not exist; correct the path, or put it next to this file",
                    written.display()
                ),
            );
        }
        path::absolute(found?).ok()
    }
}

/// The lines of one scope that have not been carried over yet.
#[derive(Debug, Default)]
pub(super) struct Options(pub(super) Vec<Line>);

impl Options {
    /// Removes and returns the lines that have one of the `names`.
    pub(super) fn take_all(&mut self, names: &[&str]) -> Vec<Line> {
        self.0
            .extract_if(.., |line| names.contains(&line.name.as_str()))
            .collect()
    }

    /// Like [`Self::take_all`], for an option of which the last line counts.
    pub(super) fn take(&mut self, names: &[&str]) -> Option<Line> {
        self.take_all(names).pop()
    }

    pub(super) fn flag(&mut self, name: &str, output: &mut Output) -> Option<bool> {
        self.take(&[name])?.flag(output)
    }

    pub(super) fn number(&mut self, name: &str, output: &mut Output) -> Option<i64> {
        self.take(&[name])?.parse("an integer", output)
    }
}

/// A `listener` or `connection` line with the options that follow it.
pub(super) struct Block {
    pub(super) head: Line,
    pub(super) options: Options,
}

#[derive(Default)]
pub(super) struct Source {
    pub(super) global: Options,
    /// `port`, `bind_address`, and the listener options before the first `listener` line.
    pub(super) default_listener: Options,
    pub(super) listeners: Vec<Block>,
    pub(super) bridges: Vec<Block>,
    /// Copies of the lines whose value XML cannot hold. They are an error only if such a value is
    /// carried over.
    pub(super) with_control_character: Vec<Line>,
    per_listener_settings: bool,
    plugins: Plugins,
}

impl Source {
    pub(super) fn read(file: &Path, output: &mut Output) -> Self {
        let mut source = Self::default();
        for line in lines(file, output) {
            if line.name != "include_dir" {
                source.add(line, output);
                continue;
            }
            for included in included_files(&line, output) {
                for line in lines(&included, output) {
                    source.add(line, output);
                }
            }
        }
        std::mem::take(&mut source.plugins).apply(&mut source, output);
        source
    }

    fn add(&mut self, line: Line, output: &mut Output) {
        if line.value.contains(char::REPLACEMENT_CHARACTER) {
            output.error(&line, "the value is not UTF-8 text; save the file as UTF-8");
        }
        if xml::has_control_character(&line.value) {
            self.with_control_character.push(line.clone());
        }
        if self.plugins.add(
            &line,
            self.per_listener_settings,
            self.listeners.len().checked_sub(1),
        ) {
            return;
        }
        let name = line.name.as_str();
        let of_listener = LISTENER_OPTIONS.contains(&name)
            || (self.per_listener_settings && SECURITY_OPTIONS.contains(&name));
        let of_bridge = BRIDGE_OPTIONS.contains(&name)
            || ["bridge_", "local_", "remote_"]
                .iter()
                .any(|prefix| name.starts_with(prefix));
        match name {
            "listener" => self.listeners.push(Block {
                head: line,
                options: Options::default(),
            }),
            "connection" => self.bridges.push(Block {
                head: line,
                options: Options::default(),
            }),
            "per_listener_settings" => {
                self.per_listener_settings = line.flag(output).unwrap_or_default()
            }
            "port" | "bind_address" => self.default_listener.0.push(line),
            _ if of_listener => self
                .listeners
                .last_mut()
                .map_or(&mut self.default_listener, |last| &mut last.options)
                .0
                .push(line),
            _ if of_bridge => match self.bridges.last_mut() {
                Some(bridge) => bridge.options.0.push(line),
                None => output.error(
                    &line,
                    "belongs to a bridge; put it after a `connection` line",
                ),
            },
            _ => self.global.0.push(line),
        }
    }
}

fn lines(file: &Path, output: &mut Output) -> Vec<Line> {
    let mut refuse = |message: &str| {
        output.report(Diagnostic::new(
            Level::Error,
            file.display().to_string(),
            0,
            message,
        ));
        Vec::new()
    };
    let raw = match read_bounded(file, FILE_SIZE_MAX) {
        Ok(raw) => raw,
        Err(error) => return refuse(&format!("cannot be read: {error}")),
    };
    let text = text::decode_lossy(&raw);
    let file = Rc::<Path>::from(file);
    let is_xml = text.trim_start().starts_with('<');
    if is_xml || text.contains('\0') {
        let advice = if is_xml {
            "HiveMQ's config.xml needs no import"
        } else {
            "check that this is the right file"
        };
        return refuse(&format!(
            "is not a mosquitto.conf; {advice}; {OTHER_BROKERS}"
        ));
    }
    let line = |(number, text)| {
        let (name, value) = mosquitto::split_word(text);
        Line {
            file: Rc::clone(&file),
            number,
            name: name.to_owned(),
            value: value.to_owned(),
        }
    };
    let all: Vec<Line> = mosquitto::lines(&text).map(line).collect();
    // The line is not quoted, because it may hold a password.
    match all
        .iter()
        .find(|line| line.is_foreign())
        .map(|line| line.number)
    {
        Some(number) => refuse(&format!(
            "is not a mosquitto.conf: line {number} is not a Mosquitto option; {OTHER_BROKERS}"
        )),
        None => all,
    }
}

/// Returns the `.conf` files of an `include_dir` in Mosquitto's order: by letter, and then by case.
fn included_files(line: &Line, output: &mut Output) -> Vec<PathBuf> {
    let Some(directory) = line.path(output) else {
        return Vec::new();
    };
    let mut files = files_in(&directory, line, output);
    files.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "conf")
    });
    files
}

/// Lists the files in a directory that a line names.
pub(super) fn files_in(directory: &Path, line: &Line, output: &mut Output) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory)
        .inspect_err(|error| output.error(line, &format!("cannot be read: {error}")));
    let mut files: Vec<_> = entries
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| !path.is_dir())
        .collect();
    files.sort_by_cached_key(|path| (path.to_string_lossy().to_uppercase(), path.clone()));
    files
}

pub(super) fn read_bounded(path: &Path, size_max: u64) -> io::Result<Vec<u8>> {
    let raw = stdio::read(path, size_max)?;
    if raw.len() as u64 > size_max {
        Err(io::Error::other(format!("larger than {size_max} bytes")))
    } else {
        Ok(raw)
    }
}
