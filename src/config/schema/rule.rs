//! The definition of one element: type, range, default, unit, description and printed form.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::value;
use crate::render::Summary;
use crate::{Level, Settings};

/// The definition of one element of `config.xml`.
///
/// Each constructor takes the path relative to the section's base and a description in Markdown.
/// Enclosing groups need no rule of their own unless they repeat.
#[derive(Clone)]
#[must_use]
pub struct Rule {
    pub(crate) path: String,
    pub(crate) kind: Kind,
    pub(crate) description: String,
    /// The value used if the element is absent, as it would be written in the file.
    pub(crate) default: Option<String>,
    /// Describes the behaviour if the element is absent and no single default applies.
    pub(crate) absent: Option<String>,
    /// Describes valid values beyond what `kind` says.
    pub(crate) format: String,
    pub(crate) unit: &'static str,
    pub(crate) repeated: bool,
    /// Whether the value is a URL, or a part of one, that may contain a key.
    pub(crate) is_url: bool,
    /// The names that replace `*` in `path`.
    pub(crate) each: &'static [&'static str],
    pub(crate) in_hivemq: bool,
    pub(crate) notice: Option<Notice>,
    pub(crate) printer: Option<Printer>,
    /// The value that nodes compare, if it is not the printed one.
    pub(crate) compared: Option<fn(&Settings) -> String>,
    pub(crate) per_node: bool,
}

type Printer = Arc<dyn Fn(&Settings, &mut Summary) + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Kind {
    /// Contains only other elements.
    Group,
    /// Empty: only its presence matters.
    Marker,
    /// Any content, which is not checked.
    Any,
    Flag,
    Number(Number),
    /// A size of at least this many bytes, with an optional unit.
    Bytes(u64),
    /// A decimal number above 0.
    Rate,
    /// A decimal number in an inclusive range.
    Decimal(f64, f64),
    Choice(Vec<&'static str>),
    Text,
    /// Text that never appears in a message.
    Secret,
}

/// An integer in an inclusive range.
#[derive(Clone, Copy)]
pub(crate) struct Number {
    pub(crate) min: i64,
    pub(crate) max: i64,
    /// Maps an out-of-range value to its replacement. `None` makes such a value an error.
    pub(crate) replace: Option<fn(i64) -> i64>,
}

/// A diagnostic that the mere presence of an element causes.
#[derive(Clone, Copy)]
pub(crate) struct Notice {
    pub(crate) level: Level,
    pub(crate) text: &'static str,
    /// The full path of a flag. The notice is suppressed while that flag is off.
    pub(crate) when: Option<&'static str>,
    /// A value that suppresses the notice, because it matches what the broker does anyway.
    pub(crate) unless: Option<&'static str>,
}

impl Rule {
    /// An element that contains other elements.
    pub fn group(path: &str, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Group, description)
    }

    /// An empty element whose presence is its meaning. Read it with
    /// [`View::exists`](super::View::exists).
    pub fn marker(path: &str, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Marker, description)
    }

    /// An element whose content is not checked.
    pub fn any(path: &str, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Any, description)
    }

    /// An XML boolean.
    pub fn flag(path: &str, default: bool, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Flag, description).default(default)
    }

    /// An integer. A value outside `range` is an error, unless the rule is [`Self::clamped`].
    pub fn number(path: &str, range: RangeInclusive<i64>, description: impl Into<String>) -> Self {
        Self::new(
            path,
            Kind::Number(Number {
                min: *range.start(),
                max: *range.end(),
                replace: None,
            }),
            description,
        )
    }

    /// A size of at least `min` bytes, such as `1048576`, `512MiB`, `512Mi` or `1.5 GB`. It reads
    /// as a `u64` number of bytes.
    pub fn bytes(path: &str, min: u64, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Bytes(min), description).unit("bytes")
    }

    /// A port to listen on. 0 selects any free port.
    pub fn port(path: &str, description: impl Into<String>) -> Self {
        Self::number(path, 0..=65_535, description)
    }

    /// A decimal number above 0.
    pub(crate) fn rate(path: &str, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Rate, description)
    }

    /// A decimal number in `range`.
    pub(crate) fn decimal(
        path: &str,
        range: RangeInclusive<f64>,
        description: impl Into<String>,
    ) -> Self {
        Self::new(
            path,
            Kind::Decimal(*range.start(), *range.end()),
            description,
        )
    }

    /// One of the words in `choices`, in any case. The first is the default.
    pub fn choice<T>(
        path: &str,
        choices: &[(&'static str, T)],
        description: impl Into<String>,
    ) -> Self {
        let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
        Self {
            default: words.first().map(ToString::to_string),
            ..Self::new(path, Kind::Choice(words), description)
        }
    }

    /// Non-empty text.
    pub fn text(path: &str, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Text, description)
    }

    /// A short name without white space. [`View::word`](super::View::word) validates it.
    pub fn word(path: &str, description: impl Into<String>) -> Self {
        Self::text(path, description).format("*name*")
    }

    /// The path of a file or directory. [`View::file`](super::View::file) validates it.
    pub(crate) fn file(path: &str, description: impl Into<String>) -> Self {
        Self::text(path, description).format("path")
    }

    /// An IP address to bind to. [`View::address`](super::View::address) validates it.
    pub fn address(path: &str, default: &str, description: impl Into<String>) -> Self {
        Self::text(path, description)
            .format("IP address or `localhost`")
            .default(default)
    }

    /// Text that never appears in diagnostics or in `config check`. It may be empty.
    pub fn secret(path: &str, description: impl Into<String>) -> Self {
        Self::new(path, Kind::Secret, description)
    }

    /// Marks a URL, or the path of one, that may contain a key. `config check` prints only the
    /// origin of a URL, and a path without its query.
    pub fn url(self) -> Self {
        Self {
            is_url: true,
            ..self
        }
    }

    /// Sets the value used if the element is absent.
    pub fn default(self, value: impl Display) -> Self {
        Self {
            default: Some(value.to_string()),
            ..self
        }
    }

    /// Describes what happens if the element is absent, such as "required" or "no limit".
    pub fn if_absent(self, description: impl Into<String>) -> Self {
        Self {
            absent: Some(description.into()),
            ..self
        }
    }

    /// For a choice whose absence means something other than its first word.
    pub(crate) fn without_default(self) -> Self {
        Self {
            default: None,
            ..self
        }
    }

    /// Describes constraints on the value that the section's reader enforces.
    pub fn format(self, description: impl Into<String>) -> Self {
        Self {
            format: description.into(),
            ..self
        }
    }

    /// Sets the unit shown after the value in the reference and in `config check`.
    pub fn unit(self, unit: &'static str) -> Self {
        Self { unit, ..self }
    }

    /// Replaces an out-of-range integer with `replace(value)` and warns, instead of failing.
    pub fn clamped(mut self, replace: fn(i64) -> i64) -> Self {
        if let Kind::Number(number) = &mut self.kind {
            number.replace = Some(replace);
        }
        self
    }

    /// Allows the element more than once. Read it with [`View::all`](super::View::all).
    pub fn repeated(self) -> Self {
        Self {
            repeated: true,
            ..self
        }
    }

    /// Applies the rule to several elements: each of `names` replaces the `*` in the path.
    pub fn each(self, names: &'static [&'static str]) -> Self {
        Self {
            each: names,
            ..self
        }
    }

    /// Marks an element that HiveMQ also has.
    pub fn hivemq(self) -> Self {
        Self {
            in_hivemq: true,
            ..self
        }
    }

    /// Reports `text` whenever the element is present: for ignored or unsupported elements.
    pub fn notice(self, level: Level, text: &'static str) -> Self {
        Self {
            notice: Some(Notice {
                level,
                text,
                when: None,
                unless: None,
            }),
            ..self
        }
    }

    /// Reports the notice only if the flag at this full path is on.
    pub(crate) fn when(self, flag: &'static str) -> Self {
        Self {
            notice: self.notice.map(|notice| Notice {
                when: Some(flag),
                ..notice
            }),
            ..self
        }
    }

    /// Suppresses the notice if the element, or its `<enabled>` child, has this value.
    pub fn unless(self, value: &'static str) -> Self {
        Self {
            notice: self.notice.map(|notice| Notice {
                unless: Some(value),
                ..notice
            }),
            ..self
        }
    }

    fn new(path: &str, kind: Kind, description: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            kind,
            description: description.into(),
            default: None,
            absent: None,
            format: String::new(),
            unit: "",
            repeated: false,
            is_url: false,
            each: &["*"],
            in_hivemq: false,
            notice: None,
            printer: None,
            compared: None,
            per_node: false,
        }
    }
}

/// Built-in rules print from [`Settings`], because [`crate::render`] has no access to the file.
impl Rule {
    /// Prints the value with the rule's name and unit.
    pub(crate) fn prints<T: Display + 'static>(self, value: fn(&Settings) -> T) -> Self {
        self.prints_with(move |settings, out| out.value(value(settings)))
    }

    /// Like [`Self::prints`], but omits the line if there is no value.
    pub(crate) fn prints_if<T: Display + 'static>(self, value: fn(&Settings) -> Option<T>) -> Self {
        self.prints_with(move |settings, out| {
            value(settings)
                .into_iter()
                .for_each(|value| out.value(value))
        })
    }

    /// Like [`Self::prints`], but prints `fallback` if there is no value.
    pub(crate) fn prints_or<T: Display + 'static>(
        self,
        fallback: &'static str,
        value: fn(&Settings) -> Option<T>,
    ) -> Self {
        self.prints_with(move |settings, out| match value(settings) {
            Some(value) => out.value(value),
            None => out.value_without_unit(fallback),
        })
    }

    /// Prints any number of lines.
    pub(crate) fn prints_with(
        self,
        printer: impl Fn(&Settings, &mut Summary) + Send + Sync + 'static,
    ) -> Self {
        Self {
            printer: Some(Arc::new(printer)),
            ..self
        }
    }

    /// Replaces the printed value in [`crate::must_agree`].
    pub(crate) fn compares(self, value: fn(&Settings) -> String) -> Self {
        Self {
            compared: Some(value),
            ..self
        }
    }

    /// Excludes a rule of a cluster-wide section from [`crate::must_agree`].
    pub(crate) fn per_node(self) -> Self {
        Self {
            per_node: true,
            ..self
        }
    }

    pub(crate) fn has_value(&self) -> bool {
        !matches!(self.kind, Kind::Group | Kind::Marker | Kind::Any)
    }

    /// Lists the programming errors in an expanded rule.
    pub(super) fn mistakes(&self) -> impl Iterator<Item = &'static str> {
        let bad_replacement = match self.kind {
            Kind::Number(Number {
                min,
                max,
                replace: Some(replace),
            }) => {
                let outside = [
                    i64::MIN,
                    min.saturating_sub(1),
                    max.saturating_add(1),
                    i64::MAX,
                ];
                outside
                    .into_iter()
                    .any(|value| !(min..=max).contains(&replace(value)))
            }
            _ => false,
        };
        // A default is read as written, so that of a size must not have a unit.
        let has_unit =
            |default: &str| matches!(self.kind, Kind::Bytes(_)) && default.parse::<u64>().is_err();
        let bad_default = self
            .default
            .as_ref()
            .is_some_and(|default| !value::is_valid(&self.kind, default) || has_unit(default));
        [
            (bad_replacement, "a replacement is out of range"),
            (bad_default, "the default is not a valid value"),
            (
                self.has_value() && self.default.is_none() && self.absent.is_none(),
                "needs default() or if_absent()",
            ),
            (self.path.contains('*'), "needs each()"),
        ]
        .into_iter()
        .filter_map(|(applies, mistake)| applies.then_some(mistake))
    }
}
