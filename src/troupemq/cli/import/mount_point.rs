//! Converts `mount_point`, and the ACL file of a listener that has one.
//!
//! Mosquitto's ACL rules apply to topics with the prefix, and ours to topics as the client wrote
//! them. So such a listener gets its own copy of the ACL file, without the prefix.

use super::output::Output;
use super::source::{Line, Options};
use crate::config::mosquitto::{lines, split_word};
use crate::config::mount_point::MountPoint;
use crate::config::text;
use crate::mqtt::topic_filter;

/// Takes a listener's `mount_point`, if it can be carried over.
pub(super) fn take(options: &mut Options, output: &mut Output) -> Option<Line> {
    let line = options.take(&["mount_point"])?;
    match line.value.parse::<MountPoint>() {
        Ok(mount_point) if mount_point.is_fixed() => return Some(line),
        Ok(_) => output.block(
            &line,
            "`${{` would start a placeholder; choose another prefix",
        ),
        Err(problem) => output.block(&line, &problem),
    }
    None
}

/// Adds a copy of the ACL file `name` for the listener with this `mount_point`, and returns the
/// copy's name.
pub(super) fn convert_acl(mount_point: &Line, name: String, output: &mut Output) -> String {
    let raw = output.beside_config(&name);
    let converted = without_prefix(&text::decode_lossy(raw), &mount_point.value);
    match converted {
        Ok(acl) => {
            let copy = output.add_beside_config("acl", acl.into_bytes());
            output.note(
                mount_point,
                &format!(
                    "ACL rules apply to topics without the prefix, so this listener uses conf/{copy}"
                ),
            );
            copy
        }
        Err(number) => {
            let reason = format!(
                "ACL rules apply to topics without the prefix, and line {number} of conf/{name} cannot be converted; write an \
                 ACL file for this listener"
            );
            output.block(mount_point, &reason);
            name
        }
    }
}

/// The error is the number of a line that is invalid or has no equivalent.
fn without_prefix(acl: &str, prefix: &str) -> Result<String, u32> {
    let mut converted = format!("# The rules for the mount point {prefix}, without that prefix.\n");
    for (number, line) in lines(acl) {
        let (keyword @ ("topic" | "pattern"), rule) = split_word(line) else {
            converted.extend([line, "\n"]);
            continue;
        };
        let (access, filter) = match split_word(rule) {
            (filter, "") => ("readwrite", filter),
            both => both,
        };
        if !matches!(access, "read" | "write" | "readwrite" | "deny")
            || !topic_filter::is_valid(filter)
        {
            return Err(number);
        }
        match strip(filter, prefix, keyword == "pattern") {
            // In Mosquitto, `<prefix>$dropped/#` is an ordinary filter. Without the prefix, it
            // would permit reports.
            Stripped::Filter(rest) if rest.is_empty() || rest.starts_with('$') => {}
            Stripped::Filter(rest) if !rest.starts_with(char::is_whitespace) => {
                converted.extend([keyword, " ", access, " ", rest, "\n"])
            }
            Stripped::Outside => {}
            Stripped::Filter(_) | Stripped::DependsOnClient => return Err(number),
        }
    }
    Ok(converted)
}

enum Stripped<'a> {
    Filter(&'a str),
    /// The filter matches no topic with the prefix.
    Outside,
    /// `%c` or `%u` stands for a part of the prefix.
    DependsOnClient,
}

fn strip<'a>(mut filter: &'a str, mut prefix: &str, is_pattern: bool) -> Stripped<'a> {
    while !prefix.is_empty() && filter != "#" {
        let (level, below) = filter.split_once('/').unwrap_or((filter, ""));
        let name_at = level
            .find("%c")
            .into_iter()
            .chain(level.find("%u"))
            .min()
            .filter(|_| is_pattern);
        let before_name = name_at.and_then(|at| level.get(..at));
        if before_name.is_some_and(|text| text.len() < prefix.len() && prefix.starts_with(text)) {
            return Stripped::DependsOnClient;
        }
        match prefix.split_once('/') {
            Some((own, rest)) if level == own || level == "+" => {
                filter = below;
                prefix = rest;
            }
            Some(_) => return Stripped::Outside,
            // The prefix ends inside this level.
            None if level == "+" => break,
            None => {
                return filter
                    .strip_prefix(prefix)
                    .map_or(Stripped::Outside, Stripped::Filter);
            }
        }
    }
    Stripped::Filter(filter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_keeps_its_meaning_without_the_prefix() {
        for (prefix, rule, expected) in [
            ("t/a/", "user t/a/x", Some("user t/a/x")),
            ("t/a/", "topic t/a/x/#", Some("topic readwrite x/#")),
            ("t/a/", "topic deny +/+/x y", Some("topic deny x y")),
            ("t/a/", "topic read t/#", Some("topic read #")),
            ("t/a/", "pattern write t/a/%c", Some("pattern write %c")),
            ("t/a/", "pattern other/%u", None),
            ("t/a/", "topic t/ab/#", None),
            ("t/a/", "topic t/+", None),
            ("t/a/", "topic t/%u/#", None),
            ("t/a/", "topic t/a/$dropped/#", None),
            ("t-", "pattern read t-%u/x", Some("pattern read %u/x")),
            ("t-", "topic read +/x", Some("topic read +/x")),
            ("t-", "topic t/x", None),
        ] {
            assert_eq!(
                without_prefix(rule, prefix).unwrap().lines().nth(1),
                expected,
                "{rule}"
            );
        }
    }

    #[test]
    fn a_rule_without_an_equivalent_is_reported_with_its_line() {
        for rule in [
            "pattern deny t/%u/x",
            "pattern %c",
            "topic deny x/#/y",
            "topic t/a/x y",
        ] {
            assert_eq!(
                without_prefix(&format!("topic #\n{rule}"), "t/a/"),
                Err(2),
                "{rule}"
            );
        }
    }
}
