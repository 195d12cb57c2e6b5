//! Errors, warnings and notes about a configuration, each with its file and line.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use crate::limits::DIAGNOSTICS_MAX;
use crate::redact;

/// The severity of a [`Diagnostic`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// `troupemq config check` fails. The node does not start, unless the error is listed among the
    /// warnings.
    Error,
    /// The node starts, but does not do exactly what the file says.
    Warning,
    /// No action is needed. Reported so that no element is ignored silently.
    Info,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Info => "info",
        })
    }
}

/// One message. Displayed as `FILE:LINE: <element/path>: message`, without the level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    pub level: Level,
    pub file: String,
    /// The line in the file as written, starting at 1. 0 refers to the whole file.
    pub line: u32,
    /// The element's path below `<hivemq>`, such as `mqtt/queued-messages/strategy`. May be empty.
    pub path: String,
    pub message: String,
}

impl Diagnostic {
    /// Creates a message about a file or line rather than an element.
    pub fn new(level: Level, file: String, line: u32, message: &str) -> Self {
        Self {
            level,
            file,
            line,
            path: String::new(),
            message: one_line(message),
        }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
        }
        if !self.path.is_empty() {
            write!(f, ": <{}>", self.path)?;
        }
        write!(f, ": {}", self.message)
    }
}

/// All errors of an invalid configuration, and the warnings found along with them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors {
    /// At least one, ordered by line.
    pub errors: Vec<Diagnostic>,
    pub warnings: Vec<Diagnostic>,
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, error) in self.errors.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// What a diagnostic leads to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    /// An error prevents a start, and the other levels do not.
    Of(Level),
    /// Fails `troupemq config check`, but neither a start nor a reload.
    NonFatalError,
}

impl Severity {
    fn level(self) -> Level {
        match self {
            Self::Of(level) => level,
            Self::NonFatalError => Level::Error,
        }
    }
}

/// Collects the diagnostics for one file. It keeps [`DIAGNOSTICS_MAX`] of each severity, and counts
/// the rest.
pub(super) struct Report {
    file: String,
    /// Secret element names in addition to [`redact::SECRETS`].
    secrets: Vec<String>,
    found: RefCell<Vec<Diagnostic>>,
    /// Returned with the warnings, whatever their level.
    non_fatal: RefCell<Vec<Diagnostic>>,
    /// Includes the diagnostics that were left out, but none about other files.
    counts: RefCell<BTreeMap<Severity, usize>>,
}

impl Report {
    pub(super) fn new(file: &str) -> Self {
        Self {
            file: file.to_owned(),
            secrets: Vec::new(),
            found: RefCell::default(),
            non_fatal: RefCell::default(),
            counts: RefCell::default(),
        }
    }

    pub(super) fn with_secrets(self, secrets: Vec<String>) -> Self {
        Self { secrets, ..self }
    }

    /// Whether messages must not repeat the content of elements with this name.
    pub(super) fn is_secret(&self, element: &str) -> bool {
        redact::SECRETS.contains(&element) || self.secrets.iter().any(|name| name == element)
    }

    pub(super) fn add(&self, level: Level, line: u32, path: &str, message: impl Into<String>) {
        self.add_with(Severity::Of(level), line, path, || message.into());
    }

    /// Calls `message` only if the diagnostic is kept.
    pub(super) fn add_with(
        &self,
        severity: Severity,
        line: u32,
        path: &str,
        message: impl FnOnce() -> String,
    ) {
        let count = *self
            .counts
            .borrow_mut()
            .entry(severity)
            .and_modify(|count| *count += 1)
            .or_insert(1);
        if count > DIAGNOSTICS_MAX {
            return;
        }
        let diagnostic = Diagnostic {
            path: path.to_owned(),
            ..Diagnostic::new(severity.level(), self.file.clone(), line, &message())
        };
        match severity {
            Severity::Of(_) => self.adopt(diagnostic),
            Severity::NonFatalError => self.adopt_non_fatal(diagnostic),
        }
    }

    pub(super) fn error(&self, line: u32, path: &str, message: impl Into<String>) {
        self.add(Level::Error, line, path, message);
    }

    /// Adds a diagnostic that does not prevent a start, whatever its level.
    pub(super) fn adopt_non_fatal(&self, diagnostic: Diagnostic) {
        self.non_fatal.borrow_mut().push(diagnostic);
    }

    /// Adds a diagnostic about another file.
    pub(super) fn adopt(&self, diagnostic: Diagnostic) {
        self.found.borrow_mut().push(diagnostic);
    }

    /// Like [`Self::adopt`], unless the report already has this diagnostic.
    pub(super) fn adopt_once(&self, diagnostic: Diagnostic) {
        if !self.found.borrow().contains(&diagnostic) {
            self.adopt(diagnostic);
        }
    }

    pub(super) fn file(&self) -> &str {
        &self.file
    }

    /// Returns the number of errors so far.
    pub(super) fn errors(&self) -> usize {
        let counts = self.counts.borrow();
        let own = counts.get(&Severity::Of(Level::Error)).unwrap_or(&0);
        let found = self.found.borrow();
        let kept = found.iter().filter(|found| found.level == Level::Error);
        kept.count() + own.saturating_sub(DIAGNOSTICS_MAX)
    }

    /// Returns the file's directory, which is the base for relative paths.
    pub(super) fn directory(&self) -> &Path {
        Path::new(&self.file).parent().unwrap_or(Path::new(""))
    }

    /// Returns (fatal errors, all other diagnostics), each ordered by line, with other files last.
    pub(super) fn into_parts(self) -> (Vec<Diagnostic>, Vec<Diagnostic>) {
        let (mut errors, mut others): (Vec<_>, Vec<_>) = self
            .found
            .into_inner()
            .into_iter()
            .partition(|d| d.level == Level::Error);
        others.extend(self.non_fatal.into_inner());
        for list in [&mut errors, &mut others] {
            list.sort_by_cached_key(|d| (d.file != self.file, d.file.clone(), d.line));
        }
        for (severity, count) in self.counts.into_inner() {
            if count <= DIAGNOSTICS_MAX {
                continue;
            }
            let level = severity.level();
            let message = format!(
                "{} more of this level are not shown; correct the first {DIAGNOSTICS_MAX}, and check again",
                count - DIAGNOSTICS_MAX
            );
            let rest = Diagnostic::new(level, self.file.clone(), 0, &message);
            match severity {
                Severity::Of(Level::Error) => errors.push(rest),
                _ => others.push(rest),
            }
        }
        (errors, others)
    }

    /// Converts the report of a step that failed.
    pub(super) fn into_errors(self) -> ConfigErrors {
        let (errors, warnings) = self.into_parts();
        ConfigErrors { errors, warnings }
    }
}

/// Characters in a message. The XML parser's errors can repeat a tag of any length.
const MESSAGE_LEN_MAX: usize = 2000;

/// Escapes control characters and truncates, because some messages repeat text from the file.
fn one_line(message: &str) -> String {
    let mut line = String::with_capacity(message.len().min(MESSAGE_LEN_MAX));
    for c in message.chars().take(MESSAGE_LEN_MAX) {
        if c.is_control() {
            line.extend(c.escape_debug());
        } else {
            line.push(c);
        }
    }
    if message.chars().nth(MESSAGE_LEN_MAX).is_some() {
        line.push_str("...");
    }
    line
}

/// Characters of a value that a message repeats.
const QUOTE_LEN_MAX: usize = 60;

/// Quotes, escapes and truncates a value for a message.
pub(super) fn quote(value: &str) -> String {
    let short: String = value.chars().take(QUOTE_LEN_MAX).collect();
    let more = if value.chars().nth(QUOTE_LEN_MAX).is_some() {
        "..."
    } else {
        ""
    };
    format!("\"{}{more}\"", short.escape_debug())
}
