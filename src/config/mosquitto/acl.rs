//! Mosquitto's ACL file.

use std::collections::HashMap;

use super::{DIAGNOSTICS_MAX, lines, split_word};
use crate::diagnostic::{Level, Report, quote};
use crate::mqtt::topic_filter;

/// The rules of an ACL file. Each list has its `deny` rules first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Acl {
    /// The `topic` lines before the first `user` line, for clients without a user name.
    pub anonymous: Vec<AclRule>,
    pub users: HashMap<String, Vec<AclRule>>,
    /// The `pattern` lines, for every client. `%c` is the client ID and `%u` the user name.
    pub patterns: Vec<AclRule>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclRule {
    pub access: Access,
    pub filter: Box<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    ReadWrite,
    Deny,
}

/// Any mistake is an error, because the line may have been meant to deny something.
pub(super) fn parse(text: &str, report: &Report) -> Acl {
    let mut acl = Acl::default();
    let mut user = None;
    let mut errors = 0;
    for (number, line) in lines(text) {
        let added = match split_word(line) {
            ("user", "") => Err("the user name is missing; write `user NAME`".to_owned()),
            ("user", name) => {
                user = Some(name);
                Ok(())
            }
            ("pattern", rest) => rule(rest).map(|rule| acl.patterns.push(rule)),
            ("topic", rest) => rule(rest).map(|rule| match user {
                Some(user) => acl.users.entry(user.to_owned()).or_default().push(rule),
                None => acl.anonymous.push(rule),
            }),
            // The line is not quoted, because the file may be a password file.
            _ => Err(
                "unknown keyword; allowed: user, topic or pattern; correct or remove the line"
                    .to_owned(),
            ),
        };
        if let Err(message) = added {
            report.error(number, "", message);
            errors += 1;
            if errors == DIAGNOSTICS_MAX {
                break;
            }
        }
    }
    let has_placeholder =
        |line: &str| matches!(split_word(line).0, "topic" | "pattern") && line.contains("${");
    for (number, _) in lines(text)
        .filter(|(_, line)| has_placeholder(line))
        .take(DIAGNOSTICS_MAX)
    {
        let message = "`${` is matched literally; use a `pattern` line with %u for the user name or %c for the client ID";
        report.add(Level::Warning, number, "", message);
    }
    for rules in acl
        .users
        .values_mut()
        .chain([&mut acl.anonymous, &mut acl.patterns])
    {
        rules.sort_by_key(|rule| rule.access != Access::Deny);
    }
    acl
}

fn rule(text: &str) -> Result<AclRule, String> {
    let (access, filter) = match split_word(text) {
        (filter, "") => (Access::ReadWrite, filter),
        ("read", filter) => (Access::Read, filter),
        ("write", filter) => (Access::Write, filter),
        ("readwrite", filter) => (Access::ReadWrite, filter),
        ("deny", filter) => (Access::Deny, filter),
        (word, _) => {
            return Err(format!(
                "found {}; allowed: read, write, readwrite or deny, followed by a topic",
                quote(word)
            ));
        }
    };
    if !topic_filter::is_valid(filter) {
        return Err(format!(
            "found {}; allowed: a topic filter, with nothing after it",
            quote(filter)
        ));
    }
    Ok(AclRule {
        access,
        filter: filter.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placeholder_in_a_topic_is_a_warning() {
        let report = Report::new("acl");
        parse(
            "topic a/${username}\nuser ${a}\npattern a/%u\npattern deny ${clientid}/#",
            &report,
        );
        let (errors, warnings) = report.into_parts();
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(
            warnings
                .iter()
                .map(|warning| warning.line)
                .collect::<Vec<_>>(),
            [1, 4]
        );
    }

    #[test]
    fn every_mistake_is_an_error_with_its_line() {
        let report = Report::new("acl");
        let acl = parse(
            "topic a b\nuser\ntopic deny a/#/b\n# fine\nallow x\ntopic\nuser a b\ntopic\tread  c d",
            &report,
        );
        assert_eq!(
            report
                .into_parts()
                .0
                .iter()
                .map(|error| error.line)
                .collect::<Vec<_>>(),
            [1, 2, 3, 5, 6]
        );
        assert_eq!(
            acl.users["a b"],
            [AclRule {
                access: Access::Read,
                filter: "c d".into()
            }]
        );
    }
}
