//! Replaces `${NAME}` and `${ENV:NAME}` with environment variables before the XML is parsed.
//!
//! As in HiveMQ, values are inserted verbatim, also in comments and attributes, and are not scanned
//! again. There is no syntax for a default value. The exception is a whole secret with a plain `&`,
//! which is escaped.

use std::ops::Range;

use super::client_template;
use super::diagnostic::{Report, quote};
use super::limits::FILE_SIZE_MAX;
use super::redact;

const OPEN: &str = "${";
const PREFIX: &str = "ENV:";

/// The text after substitution, with a map back to the original lines.
pub(super) struct Expanded {
    pub(super) text: String,
    /// The original line of each line of `text`. A value may contain line breaks.
    source_lines: Vec<u32>,
    /// The byte ranges of `text` that came from placeholders, in order.
    substituted: Vec<Range<usize>>,
}

impl Expanded {
    /// Wraps a text without replacing anything.
    pub(super) fn verbatim(text: &str) -> Self {
        let lines = u32::try_from(text.lines().count())
            .unwrap_or(u32::MAX)
            .saturating_add(1);
        Self {
            text: text.to_owned(),
            source_lines: (1..=lines).collect(),
            substituted: Vec::new(),
        }
    }

    /// Whether any byte in `span` came from a placeholder.
    pub(super) fn is_substituted(&self, span: &Range<usize>) -> bool {
        let next = self
            .substituted
            .partition_point(|substituted| substituted.end <= span.start);
        self.substituted
            .get(next)
            .is_some_and(|substituted| substituted.start < span.end)
    }

    /// Maps a line of `text` to the original line. Both start at 1.
    pub(super) fn source_line(&self, line: u32) -> u32 {
        let index = usize::try_from(line.saturating_sub(1)).unwrap_or(usize::MAX);
        self.source_lines
            .get(index)
            .or(self.source_lines.last())
            .copied()
            .unwrap_or(1)
    }
}

/// Replaces all placeholders. Returns `None` after reporting those that cannot be replaced.
pub(super) fn expand(
    raw: &str,
    env: &dyn Fn(&str) -> Option<String>,
    report: &Report,
) -> Option<Expanded> {
    let columns = columns(raw);
    let is_in_column = |at: usize| {
        columns
            .get(columns.partition_point(|column| column.end <= at))
            .is_some_and(|it| it.contains(&at))
    };
    expand_unless(
        raw,
        env,
        &|name, at| is_column_placeholder(name) && is_in_column(at),
        report,
    )
}

/// Whether `${name}` inside a `<column>` of the PostgreSQL sink refers to the message instead of an
/// environment variable.
pub fn is_column_placeholder(name: &str) -> bool {
    let path = name
        .strip_prefix("topic")
        .or_else(|| name.strip_prefix("payload"));
    path.is_some_and(|path| path.is_empty() || path.starts_with(['.', '[']))
        || matches!(
            name,
            "received_at" | "client_id" | "qos" | "retain" | "properties"
        )
}

/// The byte ranges of the `<column>` elements, in order.
fn columns(raw: &str) -> Vec<Range<usize>> {
    let starts: Vec<usize> = raw.match_indices("<column").map(|(at, _)| at).collect();
    let start_before = |end: usize| {
        starts
            .get(
                starts
                    .partition_point(|start| *start < end)
                    .checked_sub(1)?,
            )
            .copied()
    };
    raw.match_indices("</column")
        .filter_map(|(end, _)| Some(start_before(end)?..end))
        .collect()
}

/// Like [`expand`], but leaves the placeholders whose name `keep` accepts.
pub(super) fn expand_except(
    raw: &str,
    env: &dyn Fn(&str) -> Option<String>,
    keep: fn(&str) -> bool,
    report: &Report,
) -> Option<Expanded> {
    expand_unless(raw, env, &|name, _| keep(name), report)
}

/// `keep` gets a placeholder's name and its offset in `raw`.
fn expand_unless(
    raw: &str,
    env: &dyn Fn(&str) -> Option<String>,
    keep: &dyn Fn(&str, usize) -> bool,
    report: &Report,
) -> Option<Expanded> {
    let mut out = Builder {
        text: String::with_capacity(raw.len()),
        source_lines: vec![1],
        line: 1,
        substituted: Vec::new(),
    };
    let mut tail = Tail::default();
    let mut complete = true;
    let mut rest = raw;
    while let Some((before, name, after)) =
        next_placeholder(rest, |name, at| keep(name, raw.len() - rest.len() + at))
    {
        out.push_source(before);
        tail.push(before, report);
        let place = tail.place(after);
        let value = resolve(name, out.line, place, env, report);
        let value = if place == Place::AsSecret {
            value.map(escape_if_plain)
        } else {
            value
        };
        tail.fill();
        complete &= value.is_some();
        out.push_value(&value.unwrap_or_default());
        rest = after;
        if out.text.len() > FILE_SIZE_MAX {
            report.error(
                out.line,
                "",
                format!("larger than {FILE_SIZE_MAX} bytes once placeholders are replaced"),
            );
            return None;
        }
    }
    out.push_source(rest);
    complete.then_some(Expanded {
        text: out.text,
        source_lines: out.source_lines,
        substituted: out.substituted,
    })
}

/// Escapes each `&` of a value that is not written as XML, such as a URI with several options.
fn escape_if_plain(value: String) -> String {
    let is_reference = |rest: &str| {
        ["amp;", "lt;", "gt;", "quot;", "apos;", "#"]
            .iter()
            .any(|start| rest.starts_with(start))
    };
    if value.contains("<!") || value.split('&').skip(1).all(is_reference) {
        value
    } else {
        value.replace('&', "&amp;")
    }
}

/// Splits at the first `${...}` that closes on the same line, into (before, inside, after). Skips
/// `${{...}}`, which is filled in per client.
fn next_placeholder(text: &str, keep: impl Fn(&str, usize) -> bool) -> Option<(&str, &str, &str)> {
    let mut end = 0;
    for (start, _) in text.match_indices(OPEN) {
        let from = start + OPEN.len();
        // Nested openings share their end, so each byte is searched only once.
        if end < from {
            end = from + text.get(from..)?.find(['}', '\n'])?;
        }
        let inside = text.get(from..end)?;
        if text.as_bytes().get(end) == Some(&b'}')
            && !inside.starts_with('{')
            && !keep(inside, start)
        {
            return Some((text.get(..start)?, inside, text.get(end + 1..)?));
        }
    }
    None
}

fn resolve(
    inside: &str,
    line: u32,
    place: Place,
    env: &dyn Fn(&str) -> Option<String>,
    report: &Report,
) -> Option<String> {
    let mut name = inside;
    while let Some(rest) = name.strip_prefix(PREFIX) {
        name = rest;
    }
    if name.is_empty() || name.contains(['=', '\0']) {
        let inside = if place == Place::Elsewhere {
            quote(&format!("${{{inside}}}"))
        } else {
            redact::VALUE.to_owned()
        };
        report.error(
            line,
            "",
            format!(
                "found {inside}; allowed: ${{NAME}} or ${{ENV:NAME}} with the name of an environment variable"
            ),
        );
        return None;
    }
    let value = env(name);
    if value.is_none() {
        let hint = if client_template::is_emqx_placeholder(name) {
            "for a value of each client, write two braces, as in ${{username}}; otherwise "
        } else {
            ""
        };
        let name = if place == Place::InSecret {
            quote(redact::NAME)
        } else {
            quote(name)
        };
        report.error(
            line,
            "",
            format!(
                "environment variable {} is not set; {hint}set it, or write the value in place of the placeholder \
                 (there is no syntax for a default, and placeholders in comments count too)",
                name.trim_matches('"')
            ),
        );
    }
    value
}

/// The position of a placeholder relative to secret elements.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Elsewhere,
    /// The whole content of a secret element. The variable's name reveals nothing of the secret.
    AsSecret,
    /// The same inside a CDATA section, where nothing is escaped.
    AsCdataSecret,
    /// Next to other content of a secret element. It may be part of the secret and only look like a
    /// placeholder.
    InSecret,
}

/// The state of the text since the last end tag.
#[derive(Default)]
struct Tail {
    /// Whether a secret element is open.
    secret: bool,
    /// Whether that element has content other than white space so far.
    filled: bool,
    /// Whether that content is only the start of a CDATA section.
    opens_cdata: bool,
}

impl Tail {
    fn push(&mut self, text: &str, report: &Report) {
        let mut text = text;
        if let Some(end) = text.rfind("</") {
            *self = Self::default();
            text = text.get(end + 2..).unwrap_or_default();
        }
        let mut pieces = text.split('<');
        let content = pieces.next().unwrap_or_default();
        self.filled |= self.secret && !content.trim().is_empty();
        for piece in pieces {
            self.opens_cdata = self.secret && !self.filled && piece == "![CDATA[";
            // Inside a secret, `<` is content.
            self.filled |= self.secret;
            let (tag, content) = piece.split_once('>').unwrap_or((piece, ""));
            let name = tag.split(char::is_whitespace).next().unwrap_or_default();
            if !self.secret && report.is_secret(name.rsplit(':').next().unwrap_or_default()) {
                self.secret = true;
                self.filled = !content.trim().is_empty();
            }
        }
    }

    /// Records a placeholder as content.
    fn fill(&mut self) {
        self.filled |= self.secret;
        self.opens_cdata = false;
    }

    /// Classifies a placeholder that comes next and is followed by `after`.
    fn place(&self, after: &str) -> Place {
        let alone = || {
            !self.filled
                && after
                    .split('<')
                    .next()
                    .unwrap_or_default()
                    .trim()
                    .is_empty()
        };
        if !self.secret {
            Place::Elsewhere
        } else if alone() {
            Place::AsSecret
        } else if self.opens_cdata
            && after
                .strip_prefix("]]>")
                .is_some_and(|rest| rest.trim_start().starts_with("</"))
        {
            Place::AsCdataSecret
        } else {
            Place::InSecret
        }
    }
}

struct Builder {
    text: String,
    source_lines: Vec<u32>,
    line: u32,
    substituted: Vec<Range<usize>>,
}

impl Builder {
    fn push_source(&mut self, text: &str) {
        for _ in text.matches('\n') {
            self.line = self.line.saturating_add(1);
            self.source_lines.push(self.line);
        }
        self.text.push_str(text);
    }

    fn push_value(&mut self, value: &str) {
        self.source_lines
            .extend(value.matches('\n').map(|_| self.line));
        let start = self.text.len();
        self.text.push_str(value);
        if !value.is_empty() {
            self.substituted.push(start..self.text.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(name: &str) -> Option<String> {
        match name {
            "A" => Some("one".to_owned()),
            "AGAIN" => Some("${A}".to_owned()),
            "LINES" => Some("x\ny\nz".to_owned()),
            "EMPTY" => Some(String::new()),
            "BIG" => Some("b".repeat(FILE_SIZE_MAX / 2)),
            _ => None,
        }
    }

    fn expand_with_errors(raw: &str) -> (Option<Expanded>, Vec<String>) {
        let report = Report::new("c.xml");
        let expanded = expand(raw, &env, &report);
        (
            expanded,
            report
                .into_parts()
                .0
                .iter()
                .map(ToString::to_string)
                .collect(),
        )
    }

    #[test]
    fn placeholders_are_replaced_in_the_raw_text() {
        let cases = [
            ("plain", "plain"),
            ("${A}", "one"),
            ("${ENV:A}", "one"),
            ("${ENV:ENV:A}", "one"),
            (
                "<a b='${A}'/><!-- ${A} -->${A}${A}",
                "<a b='one'/><!-- one -->oneone",
            ),
            ("${AGAIN}", "${A}"),
            ("[${EMPTY}]", "[]"),
            ("$A $ {A} $${A}", "$A $ {A} $one"),
            ("${A", "${A"),
            ("${A\n}", "${A\n}"),
            ("${\n${A}", "${\none"),
            ("é${A}é", "éoneé"),
            ("${{A}}${A}", "${{A}}one"),
            (
                "${A}<column>${topic[1]}${A}${payload}</column>",
                "one<column>${topic[1]}one${payload}</column>",
            ),
        ];
        for (raw, text) in cases {
            let (expanded, errors) = expand_with_errors(raw);
            assert_eq!(expanded.map(|e| e.text).as_deref(), Some(text), "{raw}");
            assert!(errors.is_empty(), "{raw}: {errors:?}");
        }
    }

    #[test]
    fn a_plain_ampersand_is_escaped_and_xml_is_left_alone() {
        assert_eq!(
            escape_if_plain("/?tls=true&w=1".to_owned()),
            "/?tls=true&amp;w=1"
        );
        for xml in ["a&amp;b&#38;", "<![CDATA[a&b]]>"] {
            assert_eq!(escape_if_plain(xml.to_owned()), xml);
        }
    }

    #[test]
    fn every_unset_variable_is_named_with_its_line() {
        let (expanded, errors) =
            expand_with_errors("<a>\n${NO}\n<!-- ${ENV:NEITHER} -->\n${A}${}\n");
        assert!(expanded.is_none());
        assert_eq!(errors.len(), 3);
        assert!(
            errors[0].starts_with("c.xml:2: environment variable NO is not set"),
            "{}",
            errors[0]
        );
        assert!(
            errors[1].starts_with("c.xml:3: environment variable NEITHER is not set"),
            "{}",
            errors[1]
        );
        assert!(
            errors[2].starts_with("c.xml:4: found \"${}\""),
            "{}",
            errors[2]
        );
    }

    #[test]
    fn lines_count_in_the_file_as_written() {
        let (expanded, _) = expand_with_errors("1\n2 ${LINES}\n3");
        let expanded = expanded.unwrap();
        let lines: Vec<u32> = (1..=6).map(|line| expanded.source_line(line)).collect();
        assert_eq!(lines, [1, 2, 2, 2, 3, 3]);
    }

    #[test]
    fn values_cannot_grow_the_text_without_bound() {
        let (expanded, errors) = expand_with_errors(&"${BIG}".repeat(1000));
        assert!(expanded.is_none());
        assert!(
            errors[0].contains("larger than 1048576 bytes"),
            "{errors:?}"
        );
    }
}
