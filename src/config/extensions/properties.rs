//! Reads the Java properties file of a built-in extension.

use std::path::{Path, PathBuf};

use crate::diagnostic::{Diagnostic, Level, quote};
use crate::limits::FILE_SIZE_MAX;
use crate::schema::View;
use crate::{read_bounded, text};

const FILE: &str = "conf/config.properties";

/// The entries of a file. As in HiveMQ, a mistake in it does not stop the broker.
pub(super) struct Properties<'a> {
    root: View<'a>,
    path: PathBuf,
    entries: Vec<Entry>,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    line: u32,
    key: String,
    value: String,
}

impl<'a> Properties<'a> {
    /// Reads `legacy` in the extension's folder or, without that, `conf/config.properties`. Warns
    /// about keys other than `known`. Returns `None` if the file exists and cannot be read.
    pub(super) fn read(
        root: &View<'a>,
        folder: &Path,
        legacy: &str,
        known: &[&str],
    ) -> Option<Self> {
        let legacy = folder.join(legacy);
        let current = folder.join(FILE);
        let mut file = Self {
            root: root.clone(),
            path: current.clone(),
            entries: Vec::new(),
        };
        if legacy.exists() {
            file.path = legacy;
            if current.exists() {
                file.warn(
                    0,
                    &format!(
                        "takes precedence over {}; remove one of them",
                        current.display()
                    ),
                );
            }
        } else if !current.exists() {
            return Some(file);
        }
        match read_bounded(&file.path, FILE_SIZE_MAX) {
            Ok(raw) if raw.len() <= FILE_SIZE_MAX => {
                file.entries = parse(&text::decode_lossy(&raw))
            }
            other => {
                let cause = other.map_or_else(
                    |error| error.to_string(),
                    |_| format!("larger than {FILE_SIZE_MAX} bytes"),
                );
                file.warn(
                    0,
                    &format!("cannot be read, so its settings do not apply: {cause}"),
                );
                return None;
            }
        }
        for entry in file
            .entries
            .iter()
            .filter(|entry| !entry.value.is_empty() && !known.contains(&entry.key.as_str()))
        {
            file.warn(
                entry.line,
                &format!(
                    "{} has no effect; allowed: {}",
                    quote(&entry.key),
                    known.join(", ")
                ),
            );
        }
        Some(file)
    }

    /// Converts the last value of `key`, which may be `${VARIABLE}`. Returns `Ok(None)` if it is
    /// absent or empty, and `Err` after a warning that ends with `consequence`.
    pub(super) fn get<T>(
        &self,
        key: &str,
        allowed: &str,
        consequence: &str,
        convert: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ()> {
        let Some(entry) = self.entries.iter().rfind(|entry| entry.key == key) else {
            return Ok(None);
        };
        let value = match entry
            .value
            .strip_prefix("${")
            .and_then(|rest| rest.strip_suffix('}'))
        {
            Some(name) => self
                .root
                .env(name.trim_start_matches("ENV:"))
                .unwrap_or_default(),
            None => entry.value.clone(),
        };
        if value.is_empty() {
            return Ok(None);
        }
        convert(&value).map(Some).ok_or_else(|| {
            let found = quote(&entry.value);
            self.warn(
                entry.line,
                &format!(
                    "{key}: found {found}; allowed: {allowed}; until this is corrected, {consequence}"
                ),
            );
        })
    }

    fn warn(&self, line: u32, message: &str) {
        self.root.report().adopt(Diagnostic::new(
            Level::Warning,
            self.path.display().to_string(),
            line,
            message,
        ));
    }
}

/// Follows `java.util.Properties`, except that it trims values.
fn parse(text: &str) -> Vec<Entry> {
    let text = text.replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(str::trim_start));
    let mut entries = Vec::new();
    while let Some((line, first)) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = first.to_owned();
        let mut last = first;
        while last.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1 {
            whole.pop();
            last = lines.next().map_or("", |(_, next)| next);
            whole.push_str(last);
        }
        let end = whole
            .find(|c: char| c == '=' || c == ':' || c.is_whitespace())
            .unwrap_or(whole.len());
        let (key, rest) = whole.split_at(end);
        let rest = rest.trim_start();
        entries.push(Entry {
            line,
            key: key.to_owned(),
            value: unescape(rest.strip_prefix(['=', ':']).unwrap_or(rest).trim()),
        });
    }
    entries
}

fn unescape(text: &str) -> String {
    let mut chars = text.chars();
    let mut out = String::new();
    while let Some(c) = chars.next() {
        out.extend(match (c == '\\').then(|| chars.next()) {
            None => Some(c),
            Some(Some('u')) => u32::from_str_radix(&chars.by_ref().take(4).collect::<String>(), 16)
                .ok()
                .and_then(char::from_u32),
            Some(escaped) => escaped,
        });
    }
    out
}

/// Checks that each entry starts on a later line than the one before.
#[cfg(any(test, feature = "fuzzing"))]
pub fn fuzz_properties(text: &str) {
    assert!(parse(text).is_sorted_by(|one, next| one.line < next.line));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_separator_comment_and_continuation_of_java_is_understood() {
        let text = "# a=1\r\n  ! b=2\r\nport = 9399 \rip:\\:\\:1\nname value\n\npath=/a\\\n   /\\u0062\nempty\n";
        let found: Vec<_> = parse(text)
            .into_iter()
            .map(|entry| format!("{} {}={}", entry.line, entry.key, entry.value))
            .collect();
        assert_eq!(
            found,
            [
                "3 port=9399",
                "4 ip=::1",
                "5 name=value",
                "7 path=/a/b",
                "9 empty="
            ]
        );
    }
}
