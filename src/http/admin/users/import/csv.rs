//! Reads users from CSV as spreadsheets save it: with any usual delimiter, and with title rows above the header.

use std::collections::HashSet;

use csv::{ReaderBuilder, StringRecord};

use super::file::{Contents, HEAD_LINES, Problems, Row};
use crate::admin::users::user::{Change, Secret};

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// The header is searched for within this many bytes.
const HEAD_BYTES: usize = 64 * 1024;

/// The titles of each column, in lowercase and without punctuation. An earlier one takes precedence.
const NAME: &[&str] = &["username", "user", "login", "name"];
const PASSWORD: &[&str] = &["password", "passwd", "pass"];
const HASH: &[&str] = &["passwordhash", "hash"];
const ROLES: &[&str] = &["roles", "role"];
const ENABLED: &[&str] = &["enabled", "active"];
const COLUMNS: [&[&str]; 5] = [NAME, PASSWORD, HASH, ROLES, ENABLED];

/// What a spreadsheet writes in place of a formula that has failed.
const ERROR_VALUES: [&str; 7] = ["#NAME?", "#VALUE!", "#REF!", "#N/A", "#DIV/0!", "#NUM!", "#ERROR!"];

struct Header {
    delimiter: u8,
    line: u32,
    cells: StringRecord,
    /// The position of each of `COLUMNS`.
    positions: [Option<usize>; 5],
}

/// A record with its first line, and its text as written.
type Located<'a> = (u32, StringRecord, &'a str);

/// Lines of `text` end with a line feed.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = Located<'_>> {
    let mut reader = ReaderBuilder::new().has_headers(false).flexible(true).delimiter(delimiter).from_reader(text.as_bytes());
    let (mut start, mut line) = (0, 1_u32);
    std::iter::from_fn(move || {
        // Reading a string fails only for rows of unequal length, which are allowed here.
        let mut record = StringRecord::new();
        reader.read_record(&mut record).ok().filter(|has_record| *has_record)?;
        let end = usize::try_from(reader.position().byte()).ok()?;
        let with_empty_lines = text.get(std::mem::replace(&mut start, end)..end)?;
        let written = with_empty_lines.trim_start_matches('\n');
        let lines = |text: &str| u32::try_from(text.matches('\n').count()).unwrap_or(u32::MAX);
        let first = line + lines(with_empty_lines) - lines(written);
        line = first + lines(written);
        Some((first, record, written))
    })
}

fn title(cell: &str) -> String {
    cell.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// The first row with the most known titles, of which one is the user name.
fn find_header(text: &str) -> Option<Header> {
    let head = &text[..text.floor_char_boundary(HEAD_BYTES)];
    let candidate = |delimiter: u8, (line, cells, _): Located<'_>| {
        let titles: Vec<String> = cells.iter().map(title).collect();
        let positions = COLUMNS.map(|names| names.iter().find_map(|name| titles.iter().position(|title| title == name)));
        positions[0].map(|_| Header { delimiter, line, cells, positions })
    };
    let of = |delimiter: u8| records(head, delimiter).take(HEAD_LINES).filter_map(move |record| candidate(delimiter, record));
    let known = |header: &Header| header.positions.iter().flatten().count();
    // A row of data may look like a header with one title, such as that of the user `user`.
    let candidates = DELIMITERS.into_iter().flat_map(of).filter(|header| known(header) > 1 || header.line == 1);
    candidates.min_by_key(|header| (known(header) < 2, header.line, std::cmp::Reverse(known(header))))
}

/// `None` if the text has no header. `is_unicode` is false if its encoding was guessed.
pub(super) fn read(text: &str, is_unicode: bool, roles: &HashSet<String>, problems: &mut Problems) -> Option<Contents> {
    let header = find_header(text)?;
    let mut contents = Contents::default();
    let used: Vec<String> = header.positions.iter().flatten().map(|at| title(&header.cells[*at])).collect();
    for (at, cell) in header.cells.iter().enumerate().filter(|(at, cell)| !cell.trim().is_empty() && !header.has(*at)) {
        let shown = &cell[..cell.floor_char_boundary(40)];
        if used.contains(&title(cell)) {
            problems.add(header.line, format_args!("column {} repeats the title {shown:?}; remove one of them", at + 1));
        }
        contents.warnings.push(format!("the column {shown:?} is ignored"));
    }
    let is_blank = |cells: &StringRecord| cells.iter().all(|cell| cell.trim().is_empty());
    for (line, cells, written) in records(text, header.delimiter).filter(|(line, ..)| *line > header.line) {
        if is_blank(&cells) || cells == header.cells {
            continue;
        }
        match header.check_shape(&cells, written).and_then(|()| header.row(&cells, is_unicode, roles)) {
            Ok((name, change)) => contents.rows.push(Row { line, name, change }),
            Err(why) => problems.add(line, why),
        }
    }
    Some(contents)
}

impl Header {
    fn has(&self, position: usize) -> bool {
        self.positions.contains(&Some(position))
    }

    /// Whether the file aligns its cells with spaces, as its header shows.
    fn is_padded(&self) -> bool {
        self.positions.iter().flatten().any(|at| self.cells[*at].trim() != &self.cells[*at])
    }

    fn check_shape(&self, cells: &StringRecord, written: &str) -> Result<(), String> {
        let delimiter = char::from(self.delimiter);
        // A note may have several lines. But if one of them looks like a row, a quote has taken that row in.
        let is_row = |line: &str| line.matches(delimiter).count() + 1 >= self.cells.len();
        let has_rows = |cell: &str| cell.split('\n').skip(1).any(is_row);
        let is_open = written.matches('"').count() % 2 == 1 && written.split(delimiter).any(|cell| cell.starts_with('"'));
        if is_open || cells.iter().any(has_rows) {
            return Err("a quotation mark is not closed; inside quotation marks, write one twice".to_owned());
        }
        if cells.iter().skip(self.cells.len()).any(|cell| !cell.trim().is_empty()) {
            return Err(format!(
                "the row has more cells than the header; put a value that contains {delimiter:?} in quotation marks"
            ));
        }
        if cells.len() < self.positions.iter().flatten().max().map_or(0, |last| last + 1) {
            return Err(format!("the row has only {} of the header's {} cells", cells.len(), self.cells.len()));
        }
        Ok(())
    }

    fn row(&self, cells: &StringRecord, is_unicode: bool, known_roles: &HashSet<String>) -> Result<(String, Change), String> {
        let cells = self.positions.map(|position| cells.get(position?));
        if !is_unicode && cells.iter().flatten().any(|cell| !cell.is_ascii()) {
            return Err("the text is not UTF-8; save the file as CSV UTF-8".to_owned());
        }
        let [name, password, hash, roles, enabled] = cells;
        let name = self.value("user name", name.unwrap_or_default().trim())?;
        let password = password.filter(|cell| !cell.trim().is_empty()).map(|cell| self.value("password", cell)).transpose()?;
        let [hash, enabled] = [hash, enabled].map(|cell| cell.map(str::trim).filter(|cell| !cell.is_empty()));
        let roles = roles.map(|cell| match cell.trim() {
            whole if known_roles.contains(whole) => vec![whole.to_owned()],
            list => list.split([',', ';', '|', '\n']).flat_map(|part| role_ids(part.trim(), known_roles)).collect(),
        });
        let change = Change { secret: Secret::new(password, hash)?, roles, is_enabled: enabled.map(flag).transpose()? };
        Ok((name.to_owned(), change))
    }

    /// Refuses a name or a password that is probably not what its author typed.
    fn value<'a>(&self, what: &str, cell: &'a str) -> Result<&'a str, String> {
        let value = if self.is_padded() { cell.trim() } else { cell };
        let (is_trimmed, is_quoted) = (value.trim() == value, value.len() > 1 && value.starts_with('"') && value.ends_with('"'));
        let why = match value.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"')) {
            // The formula that keeps leading zeros.
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => return Ok(digits),
            _ if value.contains(char::is_control) => {
                "contains a line break or another control character; check its quotation marks"
            }
            _ if !is_trimmed => "begins or ends with a space; remove that, or set this password through the API",
            _ if is_quoted && self.is_padded() => "has a space before its quotation mark; remove the spaces between the cells",
            _ if is_scientific(value) || ERROR_VALUES.contains(&value) => {
                "was changed by a spreadsheet, to a number or a formula; format the column as text, and enter the values again"
            }
            _ => return Ok(value),
        };
        Err(format!("the {what} {why}"))
    }
}

/// An id may contain spaces, and otherwise they separate ids.
fn role_ids(part: &str, known: &HashSet<String>) -> Vec<String> {
    if known.contains(part) { vec![part.to_owned()] } else { part.split_whitespace().map(str::to_owned).collect() }
}

/// Whether a text is like `8.61234E+14`, which has lost digits.
fn is_scientific(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.split_once("E+").or_else(|| text.split_once("e+"));
    parts.is_some_and(|(mantissa, exponent)| mantissa.splitn(2, ['.', ',']).all(is_digits) && is_digits(exponent))
}

fn flag(cell: &str) -> Result<bool, String> {
    // Spreadsheets write TRUE and FALSE in their own language.
    match cell.to_lowercase().as_str() {
        "true" | "yes" | "y" | "1" | "on" | "enabled" | "wahr" | "vrai" | "verdadero" | "vero" | "waar" => Ok(true),
        "false" | "no" | "n" | "0" | "off" | "disabled" | "falsch" | "faux" | "falso" | "onwaar" => Ok(false),
        _ => Err("the value of `enabled` is not known; allowed: true or false".to_owned()),
    }
}
