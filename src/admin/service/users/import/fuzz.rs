//! Fuzzes the files of a user import: CSV, `credentials.xml` and Mosquitto's password file.

use std::collections::HashSet;

use super::file::{self, Contents, ImportOptions, PROBLEMS_NAMED_MAX, Problems, WARNINGS_MAX};
use crate::service::users::user::Secret;

/// Reads `data` as a file. Then writes its pieces as the passwords of a CSV file, and reads them
/// back.
///
/// # Panics
/// If a line number is outside the file, the messages are unbounded, or a password changes.
pub fn user_import(data: &[u8]) {
    let lines = 1 + data
        .iter()
        .filter(|byte| matches!(byte, b'\n' | b'\r'))
        .count();
    let (contents, problems) = read(data);
    assert!(contents.warnings.len() <= WARNINGS_MAX);
    assert!(contents.rows.is_sorted_by_key(|row| row.line));
    assert!(contents.rows.iter().all(|row| row.line as usize <= lines));
    if let Some(text) = problems {
        let line_of = |problem: &str| {
            problem
                .strip_prefix("On line ")?
                .split_once(':')?
                .0
                .parse::<usize>()
                .ok()
        };
        let named: Vec<usize> = text.lines().filter_map(line_of).collect();
        assert!(
            named.len() <= PROBLEMS_NAMED_MAX
                && named.is_sorted()
                && named.iter().all(|line| *line <= lines),
            "{text}"
        );
    } else {
        let mut names = HashSet::new();
        assert!(
            !contents.rows.is_empty(),
            "a file without users is accepted"
        );
        assert!(
            contents
                .rows
                .iter()
                .all(|row| row.name.is_empty() || names.insert(&row.name)),
            "a user is repeated"
        );
    }
    check_round_trip(data);
}

fn check_round_trip(data: &[u8]) {
    let Some(first) = data.first() else { return };
    let choice = usize::from(*first);
    let delimiter = [',', ';', '\t'][choice / 3 % 3];
    let end = ["\n", "\r\n", "\r"][choice % 3];
    // The letters at both ends keep a password from looking like padding, a number or a formula.
    let password = |piece: &[u8]| {
        format!(
            "p{}w",
            String::from_utf8_lossy(piece).replace(char::is_control, "")
        )
    };
    let passwords: Vec<String> = data.chunks(32).map(password).collect();
    let mut text = format!("username{delimiter}password{end}");
    for (line, password) in (2_u32..).zip(&passwords) {
        text.push_str(&format!(
            "u{line}{delimiter}\"{}\"{end}",
            password.replace('"', "\"\"")
        ));
    }
    let (contents, problems) = read(text.as_bytes());
    assert_eq!(
        (contents.rows.len(), problems),
        (passwords.len(), None),
        "{text}"
    );
    for (row, password) in contents.rows.iter().zip(&passwords) {
        assert_eq!(row.name, format!("u{}", row.line));
        assert!(
            matches!(&row.change.secret, Some(Secret::Password(found)) if **found == *password.as_bytes()),
            "{password}"
        );
    }
}

fn read(raw: &[u8]) -> (Contents, Option<String>) {
    let roles = HashSet::from(["device", "read all"].map(str::to_owned));
    let mut problems = Problems::default();
    let contents = file::read(
        raw.to_vec(),
        &ImportOptions::default(),
        &roles,
        &mut problems,
    );
    (contents, problems.into_text())
}
