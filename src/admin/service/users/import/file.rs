//! Reads a file of users: CSV, EMQX's JSON, File RBAC's `credentials.xml`, or a Mosquitto password
//! file.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Display;

use troupemq_config::rbac::{self, FileRbacSettings, Hash, Loaded, Password, PasswordType, User};
use troupemq_config::{mosquitto, text};
use troupemq_session::auth::built_in::hashes;
use troupemq_session::auth::scram::Mechanism;

use super::{csv, json};
use crate::service::users::roles;
use crate::service::users::user::{Change, NESTED_NAME, Secret};

/// The problems that an error names. They must fit its length.
pub(super) const PROBLEMS_NAMED_MAX: usize = 10;
pub(super) const WARNINGS_MAX: usize = 20;
const NAME_BYTES_SHOWN: usize = 40;
/// The lines that are searched for the format.
pub(super) const HEAD_LINES: usize = 50;

#[derive(Debug, Clone, Default)]
pub(crate) struct ImportOptions {
    /// The role of the new users for which the file names none.
    pub(crate) role: Option<String>,
    /// What `<password>` of a `credentials.xml` holds. Without it, that is detected.
    pub(crate) password_type: Option<PasswordType>,
    /// Whether a new user gets a generated password if the file has none for it.
    pub(crate) generates_passwords: bool,
    /// Whether every other user of the file gets one too.
    pub(crate) replaces_passwords: bool,
    /// Whether the generated passwords get no SCRAM keys.
    pub(crate) omits_scram: bool,
    /// With the same seed, a user gets the same password. Without one, passwords are random.
    pub(crate) password_seed: Option<aws_lc_rs::hmac::Key>,
    /// Whether the file is only checked.
    pub(crate) is_dry_run: bool,
    /// Reading stops after this many users.
    pub(crate) users_max: Option<usize>,
}

#[derive(Default)]
pub(super) struct Contents {
    pub(super) rows: Vec<Row>,
    /// The texts of the roles' records, by id.
    pub(super) roles: BTreeMap<String, String>,
    pub(super) warnings: Vec<String>,
    /// The file has more than `users_max` users, and was not read to its end.
    pub(super) has_too_many: bool,
    /// The rows that EMQX marks with `is_superuser`.
    pub(super) superusers: usize,
}

pub(super) struct Row {
    /// 0 if it is not known.
    pub(super) line: u32,
    pub(super) name: String,
    pub(super) change: Change,
}

/// The first problems of a file by line, and the number of all.
#[derive(Default)]
pub(super) struct Problems {
    first: Vec<(u32, String)>,
    count: usize,
}

impl Problems {
    /// `line` is 0 for the whole file. `why` must not quote a password.
    pub(super) fn add(&mut self, line: u32, why: impl Display) {
        self.count += 1;
        let at = self.first.partition_point(|(earlier, _)| *earlier <= line);
        if at < PROBLEMS_NAMED_MAX {
            self.first.insert(at, (line, why.to_string()));
            self.first.truncate(PROBLEMS_NAMED_MAX);
        }
    }

    /// Names the user if the line is not known.
    pub(super) fn add_for_user(&mut self, line: u32, name: &str, why: &str) {
        match line {
            0 => self.add(
                0,
                format_args!(
                    "user {:?}: {why}",
                    &name[..name.floor_char_boundary(NAME_BYTES_SHOWN)]
                ),
            ),
            _ => self.add(line, why),
        }
    }

    pub(super) fn into_text(self) -> Option<String> {
        let sentence = |(line, why): &(u32, String)| {
            if *line == 0 {
                format!("In the file: {why}.")
            } else {
                format!("On line {line}: {why}.")
            }
        };
        let more = Some(self.count - self.first.len())
            .filter(|more| *more > 0)
            .map(|more| format!("And {more} more."));
        (self.count > 0).then(|| {
            self.first
                .iter()
                .map(sentence)
                .chain(more)
                .collect::<Vec<_>>()
                .join("\n")
        })
    }
}

/// `roles` are the ids that exist. The result is incomplete if there are problems.
pub(super) fn read(
    raw: Vec<u8>,
    options: &ImportOptions,
    roles: &HashSet<String>,
    problems: &mut Problems,
) -> Contents {
    let mut contents = Contents::default();
    let text = text::decode_lossy(&raw);
    let users_max = options.users_max.unwrap_or(usize::MAX);
    if raw.starts_with(b"PK\x03\x04") || raw.starts_with(b"\xD0\xCF\x11\xE0") {
        problems.add(
            0,
            "it is a workbook or an archive; save the sheet as CSV UTF-8",
        );
    } else if text.trim_start().starts_with('<') {
        if text.matches("<user>").count() > users_max {
            return Contents {
                has_too_many: true,
                ..contents
            };
        }
        contents = read_xml(&raw, options.password_type, problems);
    } else if json::is_json(&text) {
        contents = json::read(&text, text::decode(&raw).is_ok(), users_max, problems);
        if contents.has_too_many {
            return contents;
        }
    } else {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let is_unicode = text::decode(&raw).is_ok();
        drop(raw);
        match csv::read(&text, is_unicode, roles, users_max, problems) {
            Some(read) => contents = read,
            None => contents.rows = read_mosquitto(&text, is_unicode, users_max, problems),
        }
    }
    if contents.rows.is_empty() && problems.count == 0 {
        problems.add(0, "there is no user");
    }
    let mut lines = HashMap::new();
    for Row { line, name, .. } in contents.rows.iter().filter(|row| !row.name.is_empty()) {
        if let Some(first) = lines.insert(name, *line) {
            let why = match first {
                0 => "it is listed twice; remove one of them".to_owned(),
                _ => format!("the same user is on line {first}; remove one of them"),
            };
            problems.add_for_user(*line, name, &why);
        }
    }
    contents.has_too_many = contents.rows.len() > users_max;
    let nested = contents
        .rows
        .iter()
        .filter(|row| row.name.contains('/'))
        .count();
    if nested > 0 {
        contents.warnings.insert(
            0,
            format!("{nested} of the user names contain /; {NESTED_NAME}"),
        );
    }
    if contents.superusers > 0 {
        let warning = format!(
            "is_superuser is set for {} of the users, but a built-in user may do only what its roles allow; give them a role for #",
            contents.superusers
        );
        contents.warnings.insert(0, warning);
    }
    contents.warnings.truncate(WARNINGS_MAX);
    contents
}

fn read_mosquitto(
    text: &str,
    is_unicode: bool,
    users_max: usize,
    problems: &mut Problems,
) -> Vec<Row> {
    let has_hash = |(_, line): (u32, &str)| {
        line.split_once(':')
            .is_some_and(|(_, hash)| hash.trim_start().starts_with('$'))
    };
    if !mosquitto::lines(text).take(HEAD_LINES).any(has_hash) {
        problems.add(
            0,
            "there is no header row with a column `username`; allowed: CSV with the columns username, password and roles, File \
             RBAC's credentials.xml, EMQX's JSON, or a Mosquitto password file with hashes (mosquitto_passwd -U)",
        );
        return Vec::new();
    }
    let row = |(line, written): (u32, &str)| {
        let (name, hash) = written.split_once(':').unwrap_or_default();
        let why = match hashes::of_text(hash.trim()) {
            _ if !is_unicode && !name.is_ascii() => {
                "the user name is not UTF-8 text; save the file as UTF-8"
            }
            Some(hashes) => {
                let change = Change {
                    secret: Some(Secret::Hashes(hashes)),
                    ..Change::default()
                };
                return Some(Row {
                    line,
                    name: name.trim().to_owned(),
                    change,
                });
            }
            None => "there is no valid hash; allowed: user:hash, as mosquitto_passwd writes it",
        };
        problems.add(line, why);
        None
    };
    mosquitto::lines(text)
        .filter_map(row)
        .take(users_max.saturating_add(1))
        .collect()
}

fn read_xml(raw: &[u8], password_type: Option<PasswordType>, problems: &mut Problems) -> Contents {
    let parse = |password_type| {
        rbac::parse(
            raw.to_vec(),
            &FileRbacSettings {
                password_type,
                passwords_optional: true,
                ..FileRbacSettings::detached()
            },
        )
    };
    let is_hash = |user: &User| matches!(&user.password, Some(Password::Plain(text)) if str::from_utf8(text).ok().and_then(Hash::parse).is_some());
    let loaded = match parse(password_type.unwrap_or(PasswordType::Plain)) {
        Ok(plain) if password_type.is_none() && plain.credentials.users.values().any(is_hash) => {
            parse(PasswordType::Hashed)
        }
        loaded => loaded,
    };
    let Loaded {
        credentials,
        warnings,
        ..
    } = match loaded {
        Ok(loaded) => loaded,
        Err(errors) => {
            errors
                .iter()
                .for_each(|error| problems.add(error.line, &error.message));
            return Contents::default();
        }
    };
    let mut contents = Contents::default();
    contents.warnings.extend(warnings.iter().map(|warning| {
        format!(
            "line {}: <{}>: {}",
            warning.line, warning.path, warning.message
        )
    }));
    for (id, role) in &credentials.roles {
        match roles::record_of(id, &role.permissions) {
            Ok(text) => _ = contents.roles.insert(id.to_string(), text),
            Err(why) => problems.add(0, why),
        }
    }
    for (name, user) in &credentials.users {
        let roles = (!user.roles.is_empty())
            .then(|| user.roles.iter().map(|role| role.id.to_string()).collect());
        match secret_of(user) {
            Ok(secret) => contents.rows.push(Row {
                line: 0,
                name: name.to_string(),
                change: Change {
                    secret,
                    roles,
                    ..Change::default()
                },
            }),
            Err(why) => problems.add_for_user(0, name, &why),
        }
    }
    contents
        .rows
        .sort_unstable_by(|one, other| one.name.cmp(&other.name));
    contents
}

fn secret_of(user: &User) -> Result<Option<Secret>, String> {
    let never =
        || "no password can match the hash; set it again with `troupemq password hash`".to_owned();
    let hash = match &user.password {
        Some(Password::Plain(password)) => return Secret::of_password(password).map(Some),
        Some(Password::Hashed(hash)) => Some(hashes::of_hash(hash).ok_or_else(never)?),
        Some(Password::Never) => return Err(never()),
        None => None,
    };
    let verifiers = [
        (Mechanism::Sha256, &user.scram_sha_256),
        (Mechanism::Sha512, &user.scram_sha_512),
    ]
    .into_iter();
    let verifiers = verifiers.filter_map(|(mechanism, verifier)| {
        Some(hashes::of_verifier(mechanism, verifier.as_ref()?))
    });
    let forms: Vec<String> = hash.into_iter().chain(verifiers).collect();
    Ok((!forms.is_empty()).then(|| Secret::Hashes(forms.join(" "))))
}
