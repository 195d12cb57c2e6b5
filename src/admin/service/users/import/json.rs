//! Reads users from EMQX's JSON: an array of objects with the columns of its CSV files.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::file::{Contents, Problems, Row, WARNINGS_MAX};
use crate::service::users::user::{Change, Secret};

#[derive(Deserialize)]
struct User {
    user_id: String,
    password: Option<String>,
    password_hash: Option<String>,
    salt: Option<String>,
    #[serde(default)]
    is_superuser: Value,
    #[serde(flatten)]
    ignored: BTreeMap<String, IgnoredAny>,
}

/// The file of Mosquitto's Dynamic Security plugin.
#[derive(Deserialize)]
struct DynamicSecurity {
    #[serde(rename = "clients")]
    _clients: Vec<IgnoredAny>,
}

/// A title row of a CSV file may start with a bracket too.
pub(super) fn is_json(text: &str) -> bool {
    let mut signs = text.chars().filter(|c| !c.is_whitespace());
    matches!(
        signs.next().zip(signs.next()),
        Some(('[', '{' | ']') | ('{', '"'))
    )
}

/// `is_unicode` is false if the text had invalid bytes.
pub(super) fn read(
    text: &str,
    is_unicode: bool,
    users_max: usize,
    problems: &mut Problems,
) -> Contents {
    let mut contents = Contents {
        has_too_many: text.matches("\"user_id\"").count() > users_max,
        ..Contents::default()
    };
    if contents.has_too_many {
        return contents;
    }
    if !is_unicode {
        problems.add(0, "the text is not UTF-8; save the file as UTF-8");
        return contents;
    }
    if text.trim_start().starts_with('{') && serde_json::from_str::<DynamicSecurity>(text).is_ok() {
        problems.add(
            0,
            "this is Mosquitto's dynamic-security.json; import its passwords as lines of NAME:$7$ITERATIONS$SALT$PASSWORD, which \
             the command in from-mosquitto.md writes, and create its roles with `troupemq role set`",
        );
        return contents;
    }
    let users: Vec<User> = serde_json::from_str(text).unwrap_or_else(|error| {
        // The parser's own message may quote a password.
        problems.add(
            u32::try_from(error.line()).unwrap_or(0),
            format_args!(
                "the JSON cannot be read at column {}; allowed: an array of objects with the strings user_id and either password, \
                 or password_hash and salt",
                error.column()
            ),
        );
        Vec::new()
    });
    let mut ignored = BTreeSet::new();
    for user in users {
        let [password, hash, salt] = [&user.password, &user.password_hash, &user.salt]
            .map(|it| it.as_deref().filter(|it| !it.is_empty()));
        match Secret::of_row(password, hash, salt) {
            Ok(secret) => contents.rows.push(Row {
                line: 0,
                name: user.user_id,
                change: Change {
                    secret,
                    ..Change::default()
                },
            }),
            Err(why) => problems.add_for_user(0, &user.user_id, &why),
        }
        contents.superusers +=
            usize::from(user.is_superuser.as_bool() == Some(true) || user.is_superuser == "true");
        ignored.extend(user.ignored.into_keys());
    }
    let warning = |name: &String| {
        format!(
            "the member {:?} is ignored",
            &name[..name.floor_char_boundary(40)]
        )
    };
    contents.warnings = ignored.iter().take(WARNINGS_MAX).map(warning).collect();
    contents
}
