//! Reads users from CSV as spreadsheets save it: with any usual delimiter, and with title rows
//! above the header.

use std::collections::HashSet;
use std::io::Read;

use csv::{ReaderBuilder, StringRecord};
use troupemq_session::auth::built_in::hashes;

use super::file::{Contents, HEAD_LINES, Problems, Row, WARNINGS_MAX};
use crate::service::users::user::{ATTRIBUTES_MAX, Change, Secret, check_attribute_name};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// The header is searched for within this many bytes.
const HEAD_BYTES: usize = 64 * 1024;
/// The parser takes at least eight bytes for each cell, even an empty one.
const ROW_BYTES_MAX: usize = 1024 * 1024;

/// The titles of each column, in lowercase and without punctuation. An earlier one takes
/// precedence.
const NAME: &[&str] = &["username", "user", "login", "name", "userid"];
const PASSWORD: &[&str] = &["password", "passwd", "pass", "newpassword"];
const HASH: &[&str] = &["passwordhash", "hash"];
const ROLES: &[&str] = &["roles", "role"];
const ENABLED: &[&str] = &["enabled", "active", "isenabled", "isactive"];
const DISABLED: &[&str] = &[
    "disabled",
    "inactive",
    "blocked",
    "locked",
    "isdisabled",
    "isinactive",
    "isblocked",
    "islocked",
];
const CLIENT_IDS: &[&str] = &["clientids"];
const SALT: &[&str] = &["salt"];
const COLUMNS: [&[&str]; 8] = [
    NAME, PASSWORD, HASH, ROLES, ENABLED, DISABLED, CLIENT_IDS, SALT,
];
/// The title of an attribute's column is this and the attribute's name.
const ATTRIBUTE: &str = "attr.";

/// A column that is not read, because it may describe something else than the login.
const STATUS: &[&str] = &["status", "state"];
/// A column of EMQX that is only counted, for a warning.
const SUPERUSER: &[&str] = &["issuperuser"];

/// What a spreadsheet calls a row of sums, in the form of a title.
const TOTALS: [&str; 8] = [
    "total",
    "totals",
    "subtotal",
    "grandtotal",
    "sum",
    "count",
    "summe",
    "gesamt",
];
/// How the hashes of crypt(3) and of password libraries begin.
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

/// What a database writes in place of a missing value.
const NULL_VALUES: [&str; 4] = ["null", "\\N", "(null)", "<null>"];
/// What people write in place of a missing attribute.
const NOT_APPLICABLE: [&str; 4] = ["n/a", "n.a.", "none", "(none)"];
/// What a spreadsheet writes in place of a formula that has failed.
const ERROR_VALUES: [&str; 7] = [
    "#NAME?", "#VALUE!", "#REF!", "#N/A", "#DIV/0!", "#NUM!", "#ERROR!",
];

struct Header {
    delimiter: u8,
    line: u32,
    cells: StringRecord,
    /// The position of each of `COLUMNS`.
    positions: Positions,
    /// The position and name of each attribute.
    attributes: Vec<(usize, String)>,
}

type Positions = [Option<usize>; COLUMNS.len()];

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

fn title(cell: &str) -> String {
    cell.chars()
        .filter(|c| c.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

/// It runs for every cell, and most data has a digit, which no known title has.
fn has_title(cell: &str, titles: &[&str]) -> bool {
    !cell.bytes().any(|byte| byte.is_ascii_digit()) && titles.contains(&title(cell).as_str())
}

fn positions(cells: &StringRecord) -> Positions {
    let titles: Vec<String> = cells.iter().map(title).collect();
    COLUMNS.map(|names| {
        names
            .iter()
            .find_map(|name| titles.iter().position(|title| title == name))
    })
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

/// The first row with the most known titles, of which one is the user name.
fn find_header(text: &str) -> Option<Header> {
    let head = &text[..text.floor_char_boundary(HEAD_BYTES)];
    let candidate = |delimiter: u8, (line, cells, _): Located<'_>| {
        let positions = positions(&cells);
        positions[0].map(|_| Header {
            delimiter,
            line,
            attributes: attribute_columns(&cells),
            cells,
            positions,
        })
    };
    let of = |delimiter: u8| {
        records(head, delimiter)
            .take(HEAD_LINES)
            .filter_map(move |record| candidate(delimiter, record))
    };
    let known = |header: &Header| header.used_positions().count();
    // A row of data may look like a header with one title, such as that of the user `user`.
    let candidates = DELIMITERS
        .into_iter()
        .flat_map(of)
        .filter(|header| known(header) > 1 || header.line == 1);
    candidates.min_by_key(|header| {
        (
            known(header) < 2,
            header.line,
            std::cmp::Reverse(known(header)),
        )
    })
}

/// `None` if the text has no header. `is_unicode` is false if its encoding was guessed.
pub(super) fn read(
    text: &str,
    is_unicode: bool,
    roles: &HashSet<String>,
    users_max: usize,
    problems: &mut Problems,
) -> Option<Contents> {
    let header = find_header(text)?;
    let mut contents = Contents::default();
    if let Err(why) = header.check_attributes() {
        problems.add(header.line, why);
        return Some(contents);
    }
    if header
        .position(PASSWORD)
        .and(header.position(SALT))
        .is_some()
        && header.position(HASH).is_none()
    {
        problems.add(
            header.line,
            "the file has salts, so its passwords seem to be hashes; give their column the title password_hash if they are from EMQX",
        );
        return Some(contents);
    }
    let superuser = header
        .cells
        .iter()
        .position(|cell| has_title(cell, SUPERUSER));
    header.report_ignored_columns(&mut contents.warnings, problems);
    header.report_users_above(text, &mut contents.warnings);
    // Dashes underline the header in Markdown and in the output of database shells.
    let is_blank = |cells: &StringRecord| {
        cells
            .iter()
            .all(|cell| cell.chars().all(|c| c.is_whitespace() || "-+:".contains(c)))
    };
    for (line, cells, written) in records(text, header.delimiter) {
        if written.len() > ROW_BYTES_MAX {
            problems.add(
                line,
                "the row is longer than 1 MiB; check its quotation marks and its line end",
            );
            break;
        }
        if line <= header.line {
            continue;
        }
        let may_be_header = cells.iter().any(|cell| has_title(cell, NAME));
        if is_blank(&cells)
            || (may_be_header && cells.iter().map(title).eq(header.cells.iter().map(title)))
        {
            continue;
        }
        let has_password_as_name = header
            .cell(&cells, NAME)
            .is_some_and(|name| has_title(name, &PASSWORD[..1]));
        if has_password_as_name || (may_be_header && header.is_another_header(&cells)) {
            // The cells of the following rows would be in the wrong columns.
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
        let is_superuser = superuser
            .and_then(|at| cells.get(at))
            .is_some_and(|cell| state(cell.trim(), true) == Ok(true));
        contents.superusers += usize::from(is_superuser);
        if header.may_hide_rows(&cells) && contents.warnings.len() < WARNINGS_MAX {
            contents.warnings.push(format!(
                "line {line}: a cell has several lines; check that none of them is meant as a user"
            ));
        }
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
    fn has(&self, position: usize) -> bool {
        self.used_positions().any(|used| used == position)
    }

    fn used_positions(&self) -> impl Iterator<Item = usize> {
        self.positions
            .iter()
            .flatten()
            .copied()
            .chain(self.attributes.iter().map(|(at, _)| *at))
    }

    fn check_attributes(&self) -> Result<(), String> {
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
        Ok(())
    }

    /// An empty cell sets nothing, because an empty attribute would give its user the topics of all
    /// tenants.
    fn attributes_of(&self, cells: &StringRecord) -> Result<Vec<(String, String)>, String> {
        let mut attributes = Vec::new();
        for (at, name) in &self.attributes {
            let value = self.value("attribute", cells.get(*at).unwrap_or_default().trim())?;
            if value.is_empty() {
                continue;
            }
            if is_placeholder(value)
                || NOT_APPLICABLE.contains(&value.to_lowercase().as_str())
                || value.chars().all(|c| "-–—?".contains(c))
            {
                return Err(format!(
                    "the attribute {name} stands for a missing value; enter it, or leave the cell empty"
                ));
            }
            attributes.push((name.clone(), value.to_owned()));
        }
        Ok(attributes)
    }

    /// The position of one of `COLUMNS`.
    fn position(&self, column: &[&str]) -> Option<usize> {
        self.positions[COLUMNS.iter().position(|known| *known == column)?]
    }

    /// A row's cell in one of `COLUMNS`, unless it is empty.
    fn cell<'a>(&self, cells: &'a StringRecord, column: &[&str]) -> Option<&'a str> {
        cells
            .get(self.position(column)?)
            .filter(|cell| !cell.trim().is_empty())
    }

    fn report_ignored_columns(&self, warnings: &mut Vec<String>, problems: &mut Problems) {
        let used: Vec<String> = self
            .positions
            .iter()
            .flatten()
            .map(|at| title(&self.cells[*at]))
            .collect();
        // Otherwise the header may be a row of data, whose password must not be quoted.
        let has_secret = self.position(PASSWORD).or(self.position(HASH)).is_some();
        for (at, cell) in self
            .cells
            .iter()
            .enumerate()
            .filter(|(at, cell)| !cell.trim().is_empty() && !self.has(*at))
        {
            let shown = &cell[..cell.floor_char_boundary(40)];
            if used.contains(&title(cell)) {
                problems.add(
                    self.line,
                    format_args!(
                        "column {} repeats the title {shown:?}; remove one of them",
                        at + 1
                    ),
                );
            }
            warnings.push(if has_secret {
                format!("the column {shown:?} is ignored")
            } else {
                format!("column {} is ignored", at + 1)
            });
        }
    }

    /// Sorting a sheet with its header moves users above it. They cannot be told from title rows
    /// with several cells.
    fn report_users_above(&self, text: &str, warnings: &mut Vec<String>) {
        let is_user = |cells: &StringRecord| {
            self.cell(cells, NAME).is_some()
                && COLUMNS[1..]
                    .iter()
                    .any(|column| self.cell(cells, column).is_some())
        };
        let above = records(text, self.delimiter).take_while(|(line, ..)| *line < self.line);
        let lines: Vec<String> = above
            .filter(|(_, cells, _)| is_user(cells))
            .map(|(line, ..)| line.to_string())
            .collect();
        if !lines.is_empty() {
            let lines = lines.join(", ");
            warnings.insert(
                0,
                format!(
                    "rows above the header are not imported (line {lines}); if they are users, move the header to the top"
                ),
            );
        }
    }

    /// Whether the cell after the password is filled, and takes any text. It may be the rest of a
    /// password with a delimiter.
    fn may_continue_password(&self, cells: &StringRecord) -> bool {
        self.position(PASSWORD)
            .map(|at| at + 1)
            .is_some_and(|next| {
                (!self.positions.contains(&Some(next)) || self.position(CLIENT_IDS) == Some(next))
                    && cells.get(next).is_some_and(|cell| !cell.trim().is_empty())
            })
    }

    /// Whether a column that is not read calls the user disabled.
    fn has_disabled_status(&self, cells: &StringRecord) -> bool {
        self.cells
            .iter()
            .zip(cells)
            .any(|(column, cell)| has_title(cell, DISABLED) && has_title(column, STATUS))
    }

    /// Whether the file aligns its cells with spaces, as its header shows.
    fn is_padded(&self) -> bool {
        self.positions
            .iter()
            .flatten()
            .any(|at| self.cells[*at].trim() != &self.cells[*at])
    }

    /// A row of data can have titles too, such as the role `user` and the state `enabled`, but not
    /// as its name or password.
    fn is_another_header(&self, cells: &StringRecord) -> bool {
        let titles = positions(cells);
        let [name, password, hash, ..] = titles;
        let has_title_as_name = titles.contains(&self.positions[0]);
        name.is_some()
            && titles.iter().flatten().count() > 1
            && (has_title_as_name || password.or(hash).is_some())
    }

    /// Whether a further line of a cell looks like a row, which a stray quotation mark may have
    /// taken in.
    fn may_hide_rows(&self, cells: &StringRecord) -> bool {
        let is_row =
            |line: &str| line.matches(char::from(self.delimiter)).count() + 1 >= self.cells.len();
        cells
            .iter()
            .any(|cell| cell.split('\n').skip(1).any(is_row))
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
        // A salt has no fixed length, so only the missing cells show that its row was cut.
        let cells_min = if self.position(HASH).and(self.cell(cells, SALT)).is_some() {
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

    fn row(
        &self,
        cells: &StringRecord,
        is_unicode: bool,
        known_roles: &HashSet<String>,
    ) -> Result<(String, Change), String> {
        if self.position(ENABLED).or(self.position(DISABLED)).is_none()
            && self.has_disabled_status(cells)
        {
            return Err("the status says that the user is disabled; give that column the title enabled, or remove it".to_owned());
        }
        if !is_unicode
            && self
                .used_positions()
                .filter_map(|at| cells.get(at))
                .any(|cell| !cell.is_ascii())
        {
            return Err("the text is not UTF-8; save the file as CSV UTF-8".to_owned());
        }
        let attributes = self.attributes_of(cells)?;
        let cells = self.positions.map(|position| cells.get(position?));
        let [
            name,
            password,
            hash,
            roles,
            enabled,
            disabled,
            client_ids,
            salt,
        ] = cells;
        let name = self.value("user name", name.unwrap_or_default().trim())?;
        let is_number = |cell: &&str| {
            cell.trim()
                .bytes()
                .all(|byte| byte.is_ascii_digit() || b".,".contains(&byte))
        };
        if name.split(' ').any(|word| has_title(word, &TOTALS))
            && !name.contains(|c: char| c.is_ascii_digit())
            && cells.iter().skip(1).flatten().all(is_number)
        {
            return Err(
                "the row looks like a sum; remove it, or add this user through the API".to_owned(),
            );
        }
        let password = password
            .filter(|cell| !cell.trim().is_empty())
            .map(|cell| self.value("password", cell))
            .transpose()?;
        if password.is_some_and(is_hash) {
            return Err("the password is a hash; give the column the title passwordHash if it is from File RBAC, Mosquitto or EMQX, \
                and otherwise import the plain password".to_owned());
        }
        if password.is_some_and(is_placeholder) {
            return Err("the password stands for a missing or hidden value; enter the password, or leave the cell empty".to_owned());
        }
        let salt = salt
            .filter(|cell| !cell.trim().is_empty())
            .map(|cell| self.value("salt", cell))
            .transpose()?;
        // An empty cell keeps the user's value.
        let [hash, roles, enabled, disabled, client_ids] =
            [hash, roles, enabled, disabled, client_ids]
                .map(|cell| cell.map(str::trim).filter(|cell| !cell.is_empty()));
        let roles = roles.map(|cell| match cell {
            whole if known_roles.contains(whole) => vec![whole.to_owned()],
            list => split_list(list)
                .flat_map(|part| role_ids(part, known_roles))
                .collect(),
        });
        let enabled = enabled.map(|it| state(it, true)).transpose()?;
        let disabled = disabled.map(|it| state(it, false)).transpose()?;
        let change = Change {
            secret: Secret::of_row(password, hash, salt)?,
            roles,
            is_enabled: enabled.into_iter().chain(disabled).min(),
            client_ids: client_ids.map(|list| split_list(list).map(str::to_owned).collect()),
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
            _ if is_scientific(value) || ERROR_VALUES.contains(&value) => {
                "was changed by a spreadsheet, to a number or a formula; format the column as text, and enter the values again"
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

fn is_placeholder(text: &str) -> bool {
    NULL_VALUES
        .iter()
        .any(|null| text.eq_ignore_ascii_case(null))
        || text.chars().all(|c| "*•".contains(c))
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

/// Whether a cell enables its user. `if_true` is what `true` means in its column.
fn state(cell: &str, if_true: bool) -> Result<bool, String> {
    // Spreadsheets write TRUE and FALSE in their own language.
    match cell.to_lowercase().as_str() {
        "enabled" | "active" => Ok(true),
        "disabled" | "inactive" | "blocked" | "locked" => Ok(false),
        "true" | "t" | "yes" | "y" | "1" | "on" | "wahr" | "vrai" | "verdadero" | "vero"
        | "waar" => Ok(if_true),
        "false" | "f" | "no" | "n" | "0" | "off" | "falsch" | "faux" | "falso" | "onwaar" => {
            Ok(!if_true)
        }
        _ => Err(format!(
            "the value of `{}` is not known; allowed: true or false",
            if if_true { "enabled" } else { "disabled" }
        )),
    }
}
