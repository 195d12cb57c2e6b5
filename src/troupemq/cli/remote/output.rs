//! Tables for people and JSON for scripts.

use std::io::{self, IsTerminal, Write};

use serde_json::Value;

use super::Error;
use troupemq_admin::rest::model::{
    MessageView, PayloadEncoding, Timestamp, escape_json, is_unsafe_to_show,
};

/// A table shows this much of a payload.
const PAYLOAD_CHARS_MAX: usize = 60;
/// A longer cell does not widen its column, and a terminal shows only its two ends.
const COLUMN_CHARS_MAX: usize = 80;

pub(super) fn write(bytes: &[u8]) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)
        .and_then(|()| out.flush())
        .map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Error::OutputClosed,
            _ => Error::Failed(format!("cannot write the output: {error}")),
        })
}

pub(super) fn line(text: &str) -> Result<(), Error> {
    write(format!("{text}\n").as_bytes())
}

/// Prints `value` if `json` is set, and otherwise the text.
pub(super) fn print(
    json: bool,
    value: &Value,
    text: impl FnOnce() -> Result<String, Error>,
) -> Result<(), Error> {
    line(&if json {
        escape_json(&format!("{value:#}"))
    } else {
        text()?
    })
}

/// Prints a list as JSON, or its `items` as a [`table`].
pub(super) fn print_list<T: serde::de::DeserializeOwned, const N: usize>(
    json: bool,
    list: &Value,
    titles: [&str; N],
    row: impl Fn(T) -> [String; N],
    if_empty: &str,
) -> Result<(), Error> {
    print(json, list, || {
        Ok(table(
            titles,
            super::api::parse::<Vec<T>>(&list["items"])?
                .into_iter()
                .map(row),
            if_empty,
        ))
    })
}

/// Joins lines, or returns `if_empty`.
pub(super) fn lines(lines: impl Iterator<Item = String>, if_empty: &str) -> String {
    Some(lines.collect::<Vec<_>>().join("\n"))
        .filter(|text| !text.is_empty())
        .unwrap_or_else(|| if_empty.to_owned())
}

/// Escapes control characters and marks that reorder text, so that text from a client can neither
/// forge a line nor control the terminal.
pub(super) fn visible(text: &str) -> String {
    text.chars()
        .fold(String::with_capacity(text.len()), |mut shown, c| {
            if is_unsafe_to_show(c) {
                shown.extend(c.escape_default());
            } else {
                shown.push(c);
            }
            shown
        })
}

/// Like [`visible`], and quotes a name that begins or ends with white space.
pub(super) fn name(text: &str) -> String {
    let shown = visible(text);
    if shown.trim() == shown {
        shown
    } else {
        format!("\"{shown}\"")
    }
}

/// Aligns rows in columns, or returns `if_empty`. A title that starts with `>` aligns its column to
/// the right. All cells are escaped, and the first column holds names.
pub(super) fn table<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
    if_empty: &str,
) -> String {
    layout(titles, rows, if_empty, io::stdout().is_terminal())
}

/// The last column is never shortened, because it moves no other.
fn layout<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
    if_empty: &str,
    shortens: bool,
) -> String {
    let shown = |row: [String; N]| {
        let mut cells: [String; N] = std::array::from_fn(|column| match column {
            0 => name(&row[column]),
            _ => visible(&row[column]),
        });
        cells
            .iter_mut()
            .take(if shortens { N - 1 } else { 0 })
            .for_each(shorten);
        cells
    };
    let head = titles.map(|title| title.trim_start_matches('>').to_owned());
    let rows: Vec<[String; N]> = std::iter::once(head)
        .chain(rows.into_iter().map(shown))
        .collect();
    if rows.len() == 1 {
        return if_empty.to_owned();
    }
    let lengths = |column: usize| rows.iter().map(move |row| row[column].chars().count());
    let widths: [usize; N] = std::array::from_fn(|column| {
        lengths(column)
            .filter(|chars| *chars <= COLUMN_CHARS_MAX)
            .max()
            .unwrap_or(0)
    });
    let line = |row: &[String; N]| {
        let cell = |column: usize| {
            let text = &row[column];
            let width = widths[column];
            if titles[column].starts_with('>') {
                format!("{text:>width$}")
            } else {
                format!("{text:<width$}")
            }
        };
        (0..N)
            .map(cell)
            .collect::<Vec<_>>()
            .join("  ")
            .trim_end()
            .to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn shorten(cell: &mut String) {
    /// Short enough that the other columns still fit a terminal.
    const END_CHARS: usize = 20;
    let chars: Vec<char> = cell.chars().collect();
    if chars.len() > COLUMN_CHARS_MAX {
        *cell = chars[..END_CHARS]
            .iter()
            .chain(&['.'; 3])
            .chain(&chars[chars.len() - END_CHARS..])
            .collect();
    }
}

pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// `2020-07-20T14:59:50Z`.
pub(super) fn time(at: Timestamp) -> String {
    at.without_fraction()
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
    excerpt(
        &message.payload,
        message.payload_encoding,
        message.payload_bytes,
    )
}

/// The beginning of a payload that has `bytes` in all.
pub(super) fn excerpt(payload: &str, encoding: PayloadEncoding, bytes: usize) -> String {
    if encoding == PayloadEncoding::Base64 {
        return "(binary)".to_owned();
    }
    let start: String = payload.chars().take(PAYLOAD_CHARS_MAX).collect();
    if start.len() < bytes {
        start + "..."
    } else {
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_text_from_clients_is_escaped() {
        let rows =
            [["é\n\u{1b}[2J\u{202e}", "7"], ["b", "1234567"]].map(|row| row.map(str::to_owned));
        let expected = "ID                      COUNT\né\\n\\u{1b}[2J\\u{202e}        7\nb                     1234567";
        assert_eq!(table(["ID", ">COUNT"], rows, ""), expected);
        assert_eq!(table(["ID"], [], "none"), "none");
    }

    #[test]
    fn a_long_id_is_shortened_for_a_terminal_and_whole_in_a_pipe() {
        let id = format!("a{}z", "é".repeat(300));
        let row = |shortens| {
            layout(
                ["ID", "STATE"],
                [[id.clone(), "up".to_owned()]],
                "",
                shortens,
            )
            .lines()
            .last()
            .unwrap()
            .to_owned()
        };
        assert_eq!(
            (row(true), row(false)),
            (
                format!("a{0}...{0}z  up", "é".repeat(19)),
                format!("{id}  up")
            )
        );
    }

    #[test]
    fn durations_have_one_unit() {
        assert_eq!(
            [999, 1_550, 119_999, 120_000, 172_800_000].map(duration),
            ["999 ms", "1.5 s", "119 s", "2 min", "2 d"]
        );
    }
}
