//! Tables for people and JSON for scripts.

use std::io::{self, Write};

use serde_json::Value;

use super::Error;
use crate::edge::rest::model::{MessageView, PayloadEncoding, Timestamp};

/// A table shows this much of a payload.
const PAYLOAD_CHARS_MAX: usize = 60;
/// A longer cell does not widen its column.
const COLUMN_CHARS_MAX: usize = 80;

pub(super) fn write(bytes: &[u8]) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Error::OutputClosed,
        _ => Error::Failed(format!("cannot write the output: {error}")),
    })
}

pub(super) fn line(text: &str) -> Result<(), Error> {
    write(format!("{text}\n").as_bytes())
}

/// Prints `value` if `json` is set, and otherwise the text.
pub(super) fn print(json: bool, value: &Value, text: impl FnOnce() -> Result<String, Error>) -> Result<(), Error> {
    line(&if json { format!("{value:#}") } else { text()? })
}

/// Escapes control characters and marks that reorder text, so that text from a client can neither
/// forge a line nor control the terminal.
pub(super) fn visible(text: &str) -> String {
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().fold(String::with_capacity(text.len()), |mut shown, c| {
        if is_unsafe(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
        shown
    })
}

/// Aligns rows in columns, or returns `if_empty`. A title that starts with `>` aligns its column to
/// the right. All cells are escaped.
pub(super) fn table<const N: usize>(titles: [&str; N], rows: impl IntoIterator<Item = [String; N]>, if_empty: &str) -> String {
    let head = titles.map(|title| title.trim_start_matches('>').to_owned());
    let rows: Vec<[String; N]> =
        std::iter::once(head).chain(rows.into_iter().map(|row| row.map(|cell| visible(&cell)))).collect();
    if rows.len() == 1 {
        return if_empty.to_owned();
    }
    let lengths = |column: usize| rows.iter().map(move |row| row[column].chars().count());
    let widths: [usize; N] =
        std::array::from_fn(|column| lengths(column).filter(|chars| *chars <= COLUMN_CHARS_MAX).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let cell = |column: usize| {
            let (text, width) = (&row[column], widths[column]);
            if titles[column].starts_with('>') { format!("{text:>width$}") } else { format!("{text:<width$}") }
        };
        (0..N).map(cell).collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// `2020-07-20T14:59:50Z`.
pub(super) fn time(at: Timestamp) -> String {
    format!("{}Z", at.to_string().split('.').next().unwrap_or_default())
}

/// `250 ms`, `1.5 s`, `3 min` or `26 h`.
pub(super) fn duration(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms} ms"),
        1_000..10_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        10_000..120_000 => format!("{} s", ms / 1_000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} d", ms / 86_400_000),
    }
}

pub(super) fn bytes(count: u64) -> String {
    indicatif::DecimalBytes(count).to_string()
}

pub(super) fn payload(message: &MessageView) -> String {
    if message.payload_encoding == PayloadEncoding::Base64 {
        return "(binary)".to_owned();
    }
    let start: String = message.payload.chars().take(PAYLOAD_CHARS_MAX).collect();
    if start.len() < message.payload_bytes { start + "..." } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_text_from_clients_is_escaped() {
        let rows = [["é\n\u{1b}[2J\u{202e}", "7"], ["b", "1234567"]].map(|row| row.map(str::to_owned));
        let expected = "ID                      COUNT\né\\n\\u{1b}[2J\\u{202e}        7\nb                     1234567";
        assert_eq!(table(["ID", ">COUNT"], rows, ""), expected);
        assert_eq!(table(["ID"], [], "none"), "none");
    }

    #[test]
    fn durations_have_one_unit() {
        assert_eq!([999, 1_550, 119_999, 120_000, 172_800_000].map(duration), ["999 ms", "1.5 s", "119 s", "2 min", "2 d"]);
    }
}
