//! Reads users from CSV as spreadsheets save it: with commas, semicolons or tabs, with titles in
//! any letter case, with title rows above the header, and with empty rows.
//!
//! An unknown column is an error, because it may say that a user is blocked.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::io::Read;

use csv::{ReaderBuilder, StringRecord};
use troupemq_session::auth::built_in::hashes;

use super::file::{Contents, HEAD_LINES, Problems, Row};
use crate::service::users::user::{ATTRIBUTES_MAX, Change, Secret, check_attribute_name};

const DELIMITERS: [u8; 3] = *b",;\t";
/// The header is searched for within this many bytes.
const HEAD_BYTES: usize = 64 * 1024;
/// The parser takes at least eight bytes for each cell, even an empty one.
const ROW_BYTES_MAX: usize = 1024 * 1024;

/// A column, by its title.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Name,
    Password,
    Hash,
    Salt,
    Roles,
    Enabled,
    Disabled,
    ClientIds,
    /// EMQX has it. It is only counted, for a warning.
    Superuser,
    /// Free text, which is not imported.
    Notes,
}

/// The title of an attribute's column is this and the attribute's name.
const ATTRIBUTE: &str = "attr.";

/// What databases and spreadsheets write in place of a value. Such a password could be guessed, and
/// such an attribute would put unrelated users into one tenant.
const MISSING_VALUES: &[&str] = &[
    "NULL", "(null)", "<null>", "\\N", "N/A", "#N/A", "#NAME?", "#VALUE!", "#REF!", "#DIV/0!",
    "#NUM!", "#ERROR!",
];
/// What people write in place of an attribute, besides dashes and question marks.
const NO_ATTRIBUTE: [&str; 3] = ["n.a.", "none", "(none)"];

/// How the hashes of crypt(3) and of password libraries begin. Imported as a password, a hash would
/// let in whoever has seen it.
const HASH_PREFIXES: &[&str] = &[
    "$1$",
    "$2a$",
    "$2b$",
    "$2y$",
    "$5$",
    "$6$",
    "$7$",
    "$y$",
    "$apr1$",
    "$argon2",
    "$pbkdf2",
    "$scrypt$",
    "pbkdf2_",
    "pbkdf2:",
    "PBKDF2$",
    "SCRAM-SHA-",
    "{SHA",
    "{SSHA",
    "{MD5}",
    "{CRYPT}",
    "{bcrypt}",
];
const HASH_BYTES_MIN: usize = 26;

impl Column {
    /// Ignores letter case, spaces and punctuation.
    fn titled(cell: &str) -> Option<Self> {
        // This runs for cells of data too, and most of those have a digit.
        if cell.contains(|c: char| c.is_ascii_digit()) {
            return None;
        }
        let letters = cell.chars().filter(|c| c.is_alphabetic());
        Some(
            match letters
                .flat_map(char::to_lowercase)
                .collect::<String>()
                .as_str()
            {
                "username" | "userid" => Self::Name,
                "password" => Self::Password,
                "passwordhash" => Self::Hash,
                "salt" => Self::Salt,
                "roles" => Self::Roles,
                "enabled" => Self::Enabled,
                "disabled" => Self::Disabled,
                "clientids" => Self::ClientIds,
                "issuperuser" => Self::Superuser,
                "notes" | "comments" | "remarks" => Self::Notes,
                _ => return None,
            },
        )
    }
}

struct Header {
    delimiter: u8,
    line: u32,
    cells: StringRecord,
    /// The position of each known column, except notes.
    columns: Vec<(usize, Column)>,
    /// The position and name of each attribute.
    attributes: Vec<(usize, String)>,
}

/// A record with its first line, and its text as written.
type Located<'a> = (u32, StringRecord, &'a str);

/// Lines of `text` end with a line feed. A row is cut just after `ROW_BYTES_MAX`, and is then the
/// last.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = Located<'_>> {
    let mut reader = ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(text.as_bytes().take(0));
    let mut start = 0;
    let mut line = 1_u32;
    std::iter::from_fn(move || {
        let row_start = text.len() - text.get(start..)?.trim_start_matches('\n').len();
        let cut = text.ceil_char_boundary(row_start + ROW_BYTES_MAX + 1);
        let source = reader.get_mut();
        let taken = text.len() - source.get_ref().len();
        source.set_limit((cut - taken) as u64);
        // Reading a string fails only for rows of unequal length, which are allowed here.
        let mut record = StringRecord::new();
        reader
            .read_record(&mut record)
            .ok()
            .filter(|has_record| *has_record)?;
        let end = usize::try_from(reader.position().byte()).ok()?;
        let with_empty_lines = text.get(std::mem::replace(&mut start, end)..end)?;
        let written = with_empty_lines.trim_start_matches('\n');
        let lines = |text: &str| u32::try_from(text.matches('\n').count()).unwrap_or(u32::MAX);
        let first = line + lines(with_empty_lines) - lines(written);
        line = first + lines(written);
        Some((first, record, written))
    })
}

fn columns(cells: &StringRecord) -> Vec<(usize, Column)> {
    let known = |(at, cell): (usize, &str)| Some((at, Column::titled(cell)?));
    let all = cells.iter().enumerate().filter_map(known);
    all.filter(|(_, column)| *column != Column::Notes).collect()
}

fn attribute_columns(cells: &StringRecord) -> Vec<(usize, String)> {
    let column = |(at, cell): (usize, &str)| {
        let (start, name) = cell.trim().split_at_checked(ATTRIBUTE.len())?;
        start
            .eq_ignore_ascii_case(ATTRIBUTE)
            .then(|| (at, name.to_owned()))
    };
    cells.iter().enumerate().filter_map(column).collect()
}

/// The first row that has the title of the user name.
fn find_header(text: &str) -> Option<Header> {
    let head = &text[..text.floor_char_boundary(HEAD_BYTES)];
    let with_delimiter = |delimiter: u8| {
        records(head, delimiter)
            .take(HEAD_LINES)
            .map(move |(line, cells, _)| Header {
                delimiter,
                line,
                columns: columns(&cells),
                attributes: attribute_columns(&cells),
                cells,
            })
    };
    let known = |header: &Header| header.used_positions().count();
    // A title row or a comment may look like a header with one title.
    DELIMITERS
        .into_iter()
        .flat_map(with_delimiter)
        .filter(|header| header.position(Column::Name).is_some())
        .filter(|header| known(header) > 1 || header.line == 1)
        .min_by_key(|header| (known(header) < 2, header.line, Reverse(header.cells.len())))
}

/// `None` if the text has no header. `is_unicode` is false if it had invalid bytes.
pub(super) fn read(
    text: &str,
    is_unicode: bool,
    roles: &HashSet<String>,
    users_max: usize,
    problems: &mut Problems,
) -> Option<Contents> {
    let header = find_header(text)?;
    let mut contents = Contents::default();
    if let Err(why) = header.check() {
        problems.add(header.line, why);
        return Some(contents);
    }
    contents
        .warnings
        .extend(header.warning_of_users_above(text));
    for (line, cells, written) in records(text, header.delimiter) {
        if written.len() > ROW_BYTES_MAX {
            problems.add(
                line,
                "the row is longer than 1 MiB; check its quotation marks and its line end",
            );
            break;
        }
        if line <= header.line || cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        // Concatenated files repeat the header.
        if header.is_header(&cells) {
            if columns(&cells) == header.columns && attribute_columns(&cells) == header.attributes {
                continue;
            }
            problems.add(
                line,
                format_args!(
                    "the row is a header that differs from line {}; import each part alone",
                    header.line
                ),
            );
            break;
        }
        if contents.rows.len() > users_max {
            break;
        }
        let superuser = header.cell(&cells, Column::Superuser);
        contents.superusers += usize::from(superuser.and_then(boolean) == Some(true));
        match header
            .check_shape(&cells, written)
            .and_then(|()| header.row(&cells, is_unicode, roles))
        {
            Ok((name, change)) => contents.rows.push(Row { line, name, change }),
            Err(why) => problems.add(line, why),
        }
    }
    Some(contents)
}

impl Header {
    fn position(&self, column: Column) -> Option<usize> {
        let (at, _) = self.columns.iter().find(|(_, known)| *known == column)?;
        Some(*at)
    }

    /// The positions of the cells that are imported.
    fn used_positions(&self) -> impl Iterator<Item = usize> {
        let columns = self.columns.iter();
        columns
            .filter(|(_, column)| *column != Column::Superuser)
            .map(|(at, _)| *at)
            .chain(self.attributes.iter().map(|(at, _)| *at))
    }

    /// A row's cell in a column, unless it is empty.
    fn cell<'a>(&self, cells: &'a StringRecord, column: Column) -> Option<&'a str> {
        cells
            .get(self.position(column)?)
            .filter(|cell| !cell.trim().is_empty())
    }

    fn check(&self) -> Result<(), String> {
        if self.attributes.len() > ATTRIBUTES_MAX {
            return Err(format!(
                "a user can have at most {ATTRIBUTES_MAX} attributes"
            ));
        }
        let mut seen = HashSet::new();
        for (at, name) in &self.attributes {
            check_attribute_name(name)?;
            if !seen.insert(name) {
                return Err(format!(
                    "column {} repeats the attribute {name}; remove one of them",
                    at + 1
                ));
            }
        }
        let has = |column| self.position(column).is_some();
        for (at, cell) in self.cells.iter().enumerate() {
            let number = at + 1;
            let is_attribute = || self.attributes.iter().any(|(other, _)| *other == at);
            match Column::titled(cell) {
                Some(Column::Notes) => {}
                Some(column) if self.position(column) != Some(at) => {
                    return Err(format!(
                        "column {number} repeats an earlier one; remove one of them"
                    ));
                }
                None if !cell.trim().is_empty() && !is_attribute() => {
                    // With one known title, the row may be data, whose password must not be quoted.
                    let title = if self.used_positions().count() > 1 {
                        format!(" ({:?})", &cell[..cell.floor_char_boundary(40)])
                    } else {
                        String::new()
                    };
                    return Err(format!(
                        "column {number}{title} is unknown; rename or remove it; allowed: username, password, passwordHash, salt, \
                         roles, clientIds, enabled, disabled, attr.NAME, and notes, which is not imported"
                    ));
                }
                _ => {}
            }
        }
        if has(Column::Password) && has(Column::Salt) && !has(Column::Hash) {
            return Err("the file has salts, so its passwords seem to be hashes; give their column the title password_hash if they are from EMQX".to_owned());
        }
        Ok(())
    }

    /// Whether a row is a header too. A user may have a title as its password, but not as its name.
    fn is_header(&self, cells: &StringRecord) -> bool {
        let title_as_name = self.cell(cells, Column::Name).and_then(Column::titled);
        matches!(title_as_name, Some(Column::Name | Column::Password)) || {
            let mut titles = cells.iter().filter_map(Column::titled);
            titles.clone().count() > 1 && titles.any(|title| title == Column::Name)
        }
    }

    /// Sorting a sheet with its header moves users above it. They cannot be told from title rows
    /// with several cells.
    fn warning_of_users_above(&self, text: &str) -> Option<String> {
        let is_user = |cells: &StringRecord| {
            let filled = self.used_positions().filter_map(|at| cells.get(at));
            self.cell(cells, Column::Name).is_some()
                && filled.filter(|cell| !cell.trim().is_empty()).count() > 1
        };
        let above = records(text, self.delimiter).take_while(|(line, ..)| *line < self.line);
        let lines: Vec<String> = above
            .filter(|(_, cells, _)| is_user(cells))
            .map(|(line, ..)| line.to_string())
            .collect();
        (!lines.is_empty()).then(|| {
            format!(
                "rows above the header are not imported (line {}); if they are users, move the header to the top",
                lines.join(", ")
            )
        })
    }

    /// Whether the cell after the password is filled, and takes any text. It may be the rest of a
    /// password with a delimiter.
    fn may_continue_password(&self, cells: &StringRecord) -> bool {
        self.position(Column::Password).is_some_and(|at| {
            let next = self.cells.get(at + 1).and_then(Column::titled);
            !matches!(
                next,
                Some(Column::Roles | Column::Enabled | Column::Disabled)
            ) && cells
                .get(at + 1)
                .is_some_and(|cell| !cell.trim().is_empty())
        })
    }

    /// Whether the file aligns its cells with spaces, as its header shows.
    fn is_padded(&self) -> bool {
        self.used_positions()
            .any(|at| self.cells[at].trim() != &self.cells[at])
    }

    fn check_shape(&self, cells: &StringRecord, written: &str) -> Result<(), String> {
        let delimiter = char::from(self.delimiter);
        if !is_well_quoted(written, delimiter) {
            return Err(
                "a quotation mark is not closed; inside quotation marks, write one twice"
                    .to_owned(),
            );
        }
        if cells
            .iter()
            .skip(self.cells.len())
            .any(|cell| !cell.trim().is_empty() || self.may_continue_password(cells))
        {
            return Err(format!(
                "the row has more cells than the header; put a value that contains {delimiter:?} in quotation marks"
            ));
        }
        let lacks_title =
            |(cell, title): (&str, &str)| title.trim().is_empty() && !cell.trim().is_empty();
        if let Some(at) = cells.iter().zip(self.cells.iter()).position(lacks_title) {
            return Err(format!(
                "column {} has a value but no title; give it one, such as notes, or remove it",
                at + 1
            ));
        }
        // A salt has no fixed length, so only the missing cells show that its row was cut.
        let cells_min = if self
            .position(Column::Hash)
            .and(self.cell(cells, Column::Salt))
            .is_some()
        {
            self.cells.len()
        } else {
            self.used_positions().max().map_or(0, |last| last + 1)
        };
        if cells.len() < cells_min {
            return Err(format!(
                "the row has only {} of the header's {} cells",
                cells.len(),
                self.cells.len()
            ));
        }
        Ok(())
    }

    /// An empty cell keeps the user's value.
    fn row(
        &self,
        cells: &StringRecord,
        is_unicode: bool,
        known_roles: &HashSet<String>,
    ) -> Result<(String, Change), String> {
        if !is_unicode
            && self
                .used_positions()
                .filter_map(|at| cells.get(at))
                .any(|cell| !cell.is_ascii())
        {
            return Err("the text is not UTF-8; save the file as CSV UTF-8".to_owned());
        }
        let trimmed = |column| self.cell(cells, column).map(str::trim);
        let exact = |what, column| {
            let cell = self.cell(cells, column);
            cell.map(|cell| self.value(what, cell)).transpose()
        };
        let flag = |title, column| {
            let parse = |cell| {
                boolean(cell).ok_or_else(|| {
                    format!("the value of `{title}` is not known; allowed: true or false")
                })
            };
            trimmed(column).map(parse).transpose()
        };
        let mut attributes = Vec::new();
        for (at, name) in &self.attributes {
            let value = self.value("attribute", cells.get(*at).unwrap_or_default().trim())?;
            // An empty attribute would give its user the topics of all tenants.
            if value.is_empty() {
                continue;
            }
            if NO_ATTRIBUTE.iter().any(|it| value.eq_ignore_ascii_case(it))
                || value.chars().all(|c| "-–—?".contains(c))
            {
                return Err(format!(
                    "the attribute {name} stands for a missing value; enter it, or leave the cell empty"
                ));
            }
            attributes.push((name.clone(), value.to_owned()));
        }
        let name = self.value("user name", trimmed(Column::Name).unwrap_or_default())?;
        let password = exact("password", Column::Password)?;
        if password.is_some_and(is_hash) {
            return Err(
                "the password is a hash; give the column the title passwordHash if it is from File RBAC, Mosquitto or EMQX, \
                 and otherwise import the plain password".to_owned(),
            );
        }
        let roles = trimmed(Column::Roles).map(|cell| match cell {
            whole if known_roles.contains(whole) => vec![whole.to_owned()],
            list => split_list(list)
                .flat_map(|part| role_ids(part, known_roles))
                .collect(),
        });
        let enabled = flag("enabled", Column::Enabled)?;
        let disabled = flag("disabled", Column::Disabled)?;
        let change = Change {
            secret: Secret::of_row(
                password,
                trimmed(Column::Hash),
                exact("salt", Column::Salt)?,
            )?,
            roles,
            is_enabled: enabled.into_iter().chain(disabled.map(|it| !it)).min(),
            client_ids: trimmed(Column::ClientIds)
                .map(|list| split_list(list).map(str::to_owned).collect()),
            attributes,
            removes_other_attributes: false,
        };
        Ok((name.to_owned(), change))
    }

    /// Refuses a name or a password that is probably not what its author typed.
    fn value<'a>(&self, what: &str, cell: &'a str) -> Result<&'a str, String> {
        let value = if self.is_padded() { cell.trim() } else { cell };
        let is_trimmed = value.trim() == value;
        let is_quoted = value.len() > 1 && value.starts_with('"') && value.ends_with('"');
        let why = match value
            .strip_prefix("=\"")
            .and_then(|rest| rest.strip_suffix('"'))
        {
            // The formula that keeps leading zeros.
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => return Ok(digits),
            _ if value.contains(char::is_control) => {
                "contains a line break or another control character; check its quotation marks"
            }
            _ if !is_trimmed => {
                "begins or ends with a space; remove that, or set this password through the API"
            }
            _ if is_quoted && self.is_padded() => {
                "has a space before its quotation mark; remove the spaces between the cells"
            }
            _ if is_scientific(value) => {
                "was changed by a spreadsheet, to a number; format the column as text, and enter the values again"
            }
            _ if is_placeholder(value) => {
                "stands for a missing value; enter the value, or leave the cell empty"
            }
            _ => return Ok(value),
        };
        Err(format!("the {what} {why}"))
    }
}

/// Whether each cell that begins with a quotation mark also ends with one. The parser accepts text
/// after it.
fn is_well_quoted(written: &str, delimiter: char) -> bool {
    if !written.contains('"') {
        return true;
    }
    let mut rest = written.trim_end_matches('\n');
    loop {
        let is_quoted = rest.starts_with('"');
        while let Some(inside) = rest.strip_prefix('"') {
            let Some((_, after)) = inside.split_once('"') else {
                return false;
            };
            rest = after;
        }
        let (tail, next) = rest
            .split_once(delimiter)
            .map_or((rest, None), |(tail, next)| (tail, Some(next)));
        if is_quoted && !tail.trim().is_empty() {
            return false;
        }
        let Some(next) = next else { return true };
        rest = next;
    }
}

fn is_hash(text: &str) -> bool {
    text.len() >= HASH_BYTES_MIN
        && (hashes::of_text(text).is_some() || HASH_PREFIXES.iter().any(|it| text.starts_with(it)))
}

/// Whether a text stands for a missing value, or masks one.
fn is_placeholder(text: &str) -> bool {
    MISSING_VALUES
        .iter()
        .any(|it| text.eq_ignore_ascii_case(it))
        || (!text.is_empty() && text.chars().all(|c| "*•".contains(c)))
}

fn split_list(cell: &str) -> impl Iterator<Item = &str> {
    cell.split([',', ';', '|', '\n'])
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

/// An id may contain spaces, and otherwise they separate ids.
fn role_ids(part: &str, known: &HashSet<String>) -> Vec<String> {
    if known.contains(part) {
        vec![part.to_owned()]
    } else {
        part.split_whitespace().map(str::to_owned).collect()
    }
}

/// Whether a text is like `8.61234E+14`, which has lost digits.
fn is_scientific(text: &str) -> bool {
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts = text.split_once("E+").or_else(|| text.split_once("e+"));
    parts.is_some_and(|(mantissa, exponent)| {
        mantissa.splitn(2, ['.', ',']).all(is_digits) && is_digits(exponent)
    })
}

/// Spreadsheets write TRUE and FALSE in their own language.
fn boolean(cell: &str) -> Option<bool> {
    match cell.trim().to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "1" | "on" | "wahr" | "vrai" | "verdadero" | "vero"
        | "waar" => Some(true),
        "false" | "f" | "no" | "n" | "0" | "off" | "falsch" | "faux" | "falso" | "onwaar" => {
            Some(false)
        }
        _ => None,
    }
}
