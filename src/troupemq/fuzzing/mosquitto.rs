//! Fuzzes Mosquitto's files. Each input is read as a password file, an ACL file and a
//! `mosquitto.conf`.

use std::fs;
use std::path::Path;

use crate::cli::import::fuzz::check_conversion;
use crate::config::mosquitto::{Access, Acl, AclRule, Policy, lines};
use crate::config::{ConfigErrors, Diagnostic};

/// The parsers report no more errors, and no more warnings, than this.
const DIAGNOSTICS_MAX: usize = 20;

pub fn mosquitto(data: &[u8]) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("input");
    fs::write(&file, data).unwrap();
    let text = crate::config::text::decode_lossy(data);
    let numbers: Vec<u32> = lines(&text).map(|(number, _)| number).collect();
    check_conversion(&text, &file);
    check_passwords(&file, &numbers);
    match load_acl(&file) {
        Ok((acl, warnings)) => {
            check_diagnostics(&warnings, &numbers);
            fs::write(&file, acl_text(&acl)).unwrap();
            assert_eq!(load_acl(&file).unwrap().0, acl);
        }
        Err(refused) => check_diagnostics(&refused.errors, &numbers),
    }
}

/// Each line gives a new user or a warning.
fn check_passwords(file: &Path, numbers: &[u32]) {
    let policy = Policy {
        password_file: Some(file.to_owned()),
        ..Policy::default()
    };
    let (files, warnings) = policy.load().unwrap();
    assert_eq!(
        warnings.len(),
        (numbers.len() - files.passwords.unwrap().len()).min(DIAGNOSTICS_MAX)
    );
    check_diagnostics(&warnings, numbers);
}

fn load_acl(file: &Path) -> Result<(Acl, Vec<Diagnostic>), ConfigErrors> {
    let policy = Policy {
        acl_file: Some(file.to_owned()),
        ..Policy::default()
    };
    policy
        .load()
        .map(|(files, warnings)| (files.acl.unwrap(), warnings))
}

/// Also checks that each list has its `deny` rules first.
fn acl_text(acl: &Acl) -> String {
    let list = |keyword: &str, rules: &[AclRule]| {
        assert!(rules.is_sorted_by_key(|rule| rule.access != Access::Deny));
        let line = |rule: &AclRule| {
            format!(
                "{keyword} {} {}\n",
                format!("{:?}", rule.access).to_lowercase(),
                rule.filter
            )
        };
        rules.iter().map(line).collect::<Vec<_>>().concat()
    };
    let mut parts = vec![
        list("pattern", &acl.patterns),
        list("topic", &acl.anonymous),
    ];
    parts.extend(
        acl.users
            .iter()
            .map(|(name, rules)| format!("user {name}\n{}", list("topic", rules))),
    );
    parts.concat()
}

/// `numbers` are the lines that are neither empty nor comments.
fn check_diagnostics(found: &[Diagnostic], numbers: &[u32]) {
    assert!(found.len() <= DIAGNOSTICS_MAX);
    for one in found {
        assert!(
            numbers.contains(&one.line)
                && !one.message.is_empty()
                && !one.message.contains(char::is_control),
            "{one:?}"
        );
    }
}
