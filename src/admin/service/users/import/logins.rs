//! Reads the passwords of a file of users, so that `troupemq bench` can log in with the file that
//! was imported.

use std::collections::HashSet;

use super::file::{self, ImportOptions, Problems, Row};
use crate::service::users::user::Secret;

/// Returns the name and password of each enabled user.
///
/// # Errors
/// The first problems of the file, with their lines.
pub fn plain_logins(raw: Vec<u8>) -> Result<Vec<(String, String)>, String> {
    let mut problems = Problems::default();
    let contents = file::read(
        raw,
        &ImportOptions::default(),
        &HashSet::new(),
        &mut problems,
    );
    let mut logins = Vec::new();
    for Row { line, name, change } in contents.rows {
        match change.secret {
            _ if change.is_enabled == Some(false) => {}
            Some(Secret::Password(password)) => {
                logins.push((name, String::from_utf8_lossy(&password).into_owned()))
            }
            _ => problems.add_for_user(
                line,
                &name,
                "there is no plain password; a client needs one in the column password",
            ),
        }
    }
    match problems.into_text() {
        Some(text) => Err(text),
        None if logins.is_empty() => Err("No user is enabled.".to_owned()),
        None => Ok(logins),
    }
}
