//! What the operator is told about a queue that will be full.

use std::fmt::{self, Write};

const MINUTE_S: u64 = 60;
const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
/// `config/monitoring/alerts.yml` has the same two times.
const WARNING_S: u64 = 7 * DAY_S;
const CRITICAL_S: u64 = 6 * HOUR_S;
/// A longer name is cut in logs, warnings and metrics.
const NAME_BYTES_MAX: usize = 256;

/// The receiver of a queue, as the commands name it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receiver {
    Session(String),
    /// `$share/<name>/<filter>`.
    SharedSubscription(String),
    Connector(String),
    DeadLetters(String),
    /// The offline sessions that share the backlog of a filter.
    Backlog {
        filter: String,
        /// How long the session that is furthest behind has been offline.
        offline_s: u64,
    },
}

impl Receiver {
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Session(_) => "session",
            Self::SharedSubscription(_) => "shared-subscription",
            Self::Connector(_) => "connector",
            Self::DeadLetters(_) => "dead-letters",
            Self::Backlog { .. } => "backlog",
        }
    }

    pub fn name(&self) -> &str {
        let (Self::Session(name)
        | Self::SharedSubscription(name)
        | Self::Connector(name)
        | Self::DeadLetters(name)
        | Self::Backlog { filter: name, .. }) = self;
        name
    }

    pub fn short_name(&self) -> &str {
        let name = self.name();
        &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
    }

    /// The shell command that deletes the queue's messages.
    pub fn command(&self) -> String {
        let name = quoted(self.name());
        let end_of_options = if self.name().starts_with('-') {
            "-- "
        } else {
            ""
        };
        let command = match self {
            Self::Session(_) => "client delete",
            Self::SharedSubscription(_) => "shared purge",
            Self::Connector(_) => "connector purge",
            Self::DeadLetters(_) => "connector purge --dead-letters",
            Self::Backlog { offline_s, .. } => {
                let period = abandoned_after(*offline_s);
                return format!(
                    "troupemq client abandoned --subscription={name} --offline-for {period} --delete"
                );
            }
        };
        format!("troupemq {command} {end_of_options}{name}")
    }

    /// Like [`Self::command`], with a bounded length. A command with a cut name could delete another
    /// queue, so this one only shows the whole command.
    pub fn short_command(&self) -> String {
        if self.name().len() > NAME_BYTES_MAX {
            "the command that troupemq queues prints".to_owned()
        } else {
            self.command()
        }
    }
}

/// A period that spares the sessions that have left lately. It has few values, because it is part
/// of a metric's label.
fn abandoned_after(longest_offline_s: u64) -> &'static str {
    let periods = [
        (30 * DAY_S, "30d"),
        (7 * DAY_S, "7d"),
        (DAY_S, "1d"),
        (6 * HOUR_S, "6h"),
        (HOUR_S, "1h"),
        (10 * MINUTE_S, "10m"),
        (MINUTE_S, "1m"),
    ];
    let fitting = periods.iter().find(|(s, _)| *s <= longest_offline_s / 2);
    fitting.map_or("0s", |(_, text)| text)
}

/// One word of a shell command. Clients choose the names, so no character may keep a meaning for a
/// shell, a terminal or a log.
fn quoted(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./:@".contains(c);
    if !name.is_empty() && name.chars().all(is_plain) {
        return name.to_owned();
    }
    let is_visible = |c: char| c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric();
    if name.chars().all(is_visible) {
        return format!("'{}'", name.replace('\'', r"'\''"));
    }
    let mut word = "$'".to_owned();
    for byte in name.bytes() {
        if is_plain(byte.into()) {
            word.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            _ = write!(word, "\\x{byte:02x}");
        }
    }
    word + "'"
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    Distant,
    Warning,
    Critical,
    Full,
}

/// A queue that is full, or will be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forecast {
    pub receiver: Receiver,
    /// 0 only if it is full.
    pub full_in_s: u64,
}

impl Forecast {
    pub fn urgency(&self) -> Urgency {
        match self.full_in_s {
            0 => Urgency::Full,
            seconds if seconds <= CRITICAL_S => Urgency::Critical,
            seconds if seconds <= WARNING_S => Urgency::Warning,
            _ => Urgency::Distant,
        }
    }
}

/// The warning. It ends with the command, so that this is easy to copy.
impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = quoted(self.receiver.short_name());
        let (queue, remedy) = match self.receiver {
            Receiver::Session(_) => (
                "the queue of the client",
                "let the client catch up, or delete its session",
            ),
            Receiver::SharedSubscription(_) => (
                "the queue of the shared subscription",
                "let its members catch up, or delete its messages",
            ),
            Receiver::Connector(_) => (
                "the queue of the connector",
                "let the connector catch up, or delete its messages",
            ),
            Receiver::DeadLetters(_) => (
                "the dead-letter queue of the connector",
                "replay its messages, or delete them",
            ),
            Receiver::Backlog { .. } => (
                "the queue of the offline subscribers of",
                "bring them online, or delete their sessions",
            ),
        };
        match self.full_in_s {
            0 => write!(f, "{queue} {name} is full, so its publishers")?,
            seconds => write!(
                f,
                "{queue} {name} will be full in about {}, and its publishers then",
                rounded(seconds)
            )?,
        }
        let command = self.receiver.short_command();
        write!(f, " wait or are refused; {remedy} with: {command}")
    }
}

/// A time in the largest unit of which it has at least two.
pub fn rounded(seconds: u64) -> String {
    let units = [(DAY_S, "days"), (HOUR_S, "hours"), (MINUTE_S, "minutes")];
    match units.iter().find(|(unit_s, _)| seconds >= 2 * unit_s) {
        Some((unit_s, unit)) => format!("{} {unit}", seconds / unit_s),
        None => format!("{seconds} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_queue_has_its_command() {
        let backlog = |offline_s| Receiver::Backlog {
            filter: "fleet/#".into(),
            offline_s,
        };
        let commands = [
            Receiver::Session("-old".into()),
            Receiver::SharedSubscription("$share/g/jobs".into()),
            Receiver::Connector("kafka".into()),
            Receiver::DeadLetters("kafka".into()),
            backlog(20 * DAY_S),
            backlog(5),
        ];
        assert_eq!(
            commands.map(|receiver| receiver.command()),
            [
                "troupemq client delete -- -old",
                "troupemq shared purge '$share/g/jobs'",
                "troupemq connector purge kafka",
                "troupemq connector purge --dead-letters kafka",
                "troupemq client abandoned --subscription='fleet/#' --offline-for 7d --delete",
                "troupemq client abandoned --subscription='fleet/#' --offline-for 0s --delete",
            ]
        );
    }

    #[test]
    fn a_name_stays_one_word_without_special_characters() {
        assert_eq!(
            ["", "küche 1", "a'; `b`", "a\n'\u{202e}"].map(quoted),
            [
                "''",
                "'küche 1'",
                r"'a'\''; `b`'",
                r"$'a\x0a\x27\xe2\x80\xae'"
            ]
        );
    }

    #[test]
    fn a_long_name_is_cut_and_its_command_is_not() {
        let name = "é".repeat(30_000);
        let receiver = Receiver::Session(name.clone());
        assert!(receiver.command().contains(&name));
        let full_in_s = 0;
        let text = Forecast {
            receiver,
            full_in_s,
        }
        .to_string();
        assert!(
            text.len() < 512 && !text.contains("client delete"),
            "{text}"
        );
    }

    #[test]
    fn the_warning_starts_at_seven_days_and_is_critical_at_six_hours() {
        let forecast = |full_in_s| Forecast {
            receiver: Receiver::Session("old".into()),
            full_in_s,
        };
        assert_eq!(
            [604_801, 604_800, 21_601, 21_600, 0].map(|seconds| forecast(seconds).urgency()),
            [
                Urgency::Distant,
                Urgency::Warning,
                Urgency::Warning,
                Urgency::Critical,
                Urgency::Full
            ]
        );
        assert_eq!(
            forecast(25_300).to_string(),
            "the queue of the client old will be full in about 7 hours, and its publishers then wait or are \
             refused; let the client catch up, or delete its session with: troupemq client delete old"
        );
    }
}
