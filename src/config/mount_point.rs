//! `<mount-point>`: the template from which a login derives the prefix of a client's topics.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::attributes::Attributes;
use crate::client_template::{self, ATTRIBUTE, Piece};
use crate::schema::{Rule, View};

pub(crate) const PREFIX_BYTES_MAX: usize = 256;

/// The names under which nodes compare their templates.
pub const COMPARED_AS: [&str; 2] = ["listeners/mount-point", "sse/mount-point"];
/// The name under which nodes compare `<users-without-prefix>`.
pub const LIST_COMPARED_AS: &str = "security/users-without-prefix";

const PLACEHOLDERS: [&str; 2] = ["username", ATTRIBUTE];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountPoint(Arc<[Piece]>);

impl MountPoint {
    pub fn rule(path: &str) -> Rule {
        Rule::text(
            path,
            "A prefix that is added to the topics that a client sends, and removed from those that it receives.",
        )
        .format(format!(
            "text with the optional placeholders {}",
            client_template::list(&PLACEHOLDERS, "`")
        ))
        .if_absent("no prefix")
    }

    /// Returns `None` if the element is absent, or after reporting that it is invalid.
    pub fn read(element: &View<'_>) -> Option<Self> {
        element
            .content()?
            .parse::<Self>()
            .map_err(|problem| element.error(problem))
            .ok()
    }

    /// Whether all clients get the same prefix.
    pub fn is_fixed(&self) -> bool {
        self.0.iter().all(|piece| matches!(piece, Piece::Text(_)))
    }

    /// Returns the prefix of a client, or `None` if its attributes are present and empty.
    ///
    /// # Errors
    /// The reason to refuse the login.
    pub fn prefix(
        &self,
        user_name: Option<&str>,
        attributes: &Attributes,
    ) -> Result<Option<Arc<str>>, &'static str> {
        let mut prefix = String::new();
        let mut has_empty = false;
        let mut has_filled = false;
        for piece in self.0.iter() {
            prefix.push_str(match piece {
                Piece::Text(text) => text.as_str(),
                Piece::Placeholder(_) => match user_name {
                    None | Some("") => {
                        return Err("the mount point needs an authenticated user name");
                    }
                    Some(name) if name.contains('/') => {
                        return Err("a user name in a mount point must not contain /");
                    }
                    Some(name) => name,
                },
                Piece::Attribute(name) => {
                    let value = attributes
                        .get(name)
                        .ok_or("the login lacks an attribute that the mount point needs")?;
                    has_empty |= value.is_empty();
                    has_filled |= !value.is_empty();
                    value
                }
            });
        }
        match (has_empty, has_filled) {
            (true, false) => Ok(None),
            // The other attribute names a tenant, so the client must not see all topics.
            (true, true) => Err("only some attributes of the mount point are empty"),
            (false, _) => self.check(&prefix).map(|()| Some(prefix.into())),
        }
    }

    /// Whether an attribute adds a topic level, so that its tenant lies inside another one. An
    /// attribute that is the whole template is a prefix, and not the name of a tenant.
    pub fn has_nested_name(&self, attributes: &Attributes) -> bool {
        let is_nested = |(index, piece): (usize, &Piece)| {
            let Piece::Attribute(name) = piece else {
                return false;
            };
            let value = attributes.get(name).unwrap_or_default();
            // The last piece supplies the final `/`.
            let is_last = index + 1 == self.0.len();
            let name = value.strip_suffix('/').filter(|_| is_last).unwrap_or(value);
            name.contains('/')
        };
        self.0.len() > 1 && self.0.iter().enumerate().any(is_nested)
    }

    fn check(&self, prefix: &str) -> Result<(), &'static str> {
        if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) {
            Err("a mount point must have 1 to 256 bytes")
        } else if prefix.contains(['+', '#', '\0']) {
            Err("a mount point must not contain +, # or U+0000")
        } else if prefix.starts_with('$') {
            Err("a mount point must not start with $")
        } else if !prefix.ends_with('/') && !self.is_fixed() {
            // The tenant `a` could otherwise use the topics of `ab`.
            Err("a mount point with a placeholder must end in /")
        } else {
            Ok(())
        }
    }
}

impl FromStr for MountPoint {
    type Err = String;

    /// Refuses a template that can give no client a valid prefix.
    fn from_str(text: &str) -> Result<Self, String> {
        let mount_point = Self(client_template::parse(text, &PLACEHOLDERS)?.into());
        let shortest = mount_point.0.iter().map(|piece| match piece {
            Piece::Text(text) => text.as_str(),
            Piece::Placeholder(_) => "u",
            Piece::Attribute(_) => "/",
        });
        mount_point
            .check(&shortest.collect::<String>())
            .map_err(|problem| format!("{problem}; correct the value"))?;
        Ok(mount_point)
    }
}

impl fmt::Display for MountPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|piece| match piece {
            Piece::Text(text) => f.write_str(text),
            Piece::Placeholder(name) => write!(f, "${{{{{name}}}}}"),
            Piece::Attribute(name) => write!(f, "${{{{attr.{name}}}}}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(
        template: &str,
        user_name: Option<&str>,
        team: &str,
    ) -> Result<Option<Arc<str>>, &'static str> {
        let attributes =
            [("team", team), ("org", "o")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        template
            .parse::<MountPoint>()
            .unwrap()
            .prefix(user_name, &attributes.into_iter().collect())
    }

    #[test]
    fn the_login_fills_in_the_placeholders() {
        for (template, team, expected) in [
            ("fixed", "", Some("fixed")),
            ("u/${{username}}/", "", Some("u/ann/")),
            (
                "${{attr.org}}/${{attr.team}}/",
                "${{username}}",
                Some("o/${{username}}/"),
            ),
            ("${{client_attrs.team}}", "ff/v1/a/c/", Some("ff/v1/a/c/")),
            ("${{attr.team}}", "", None),
            ("t/${{attr.team}}/", "", None),
        ] {
            assert_eq!(
                prefix(template, Some("ann"), team).unwrap().as_deref(),
                expected,
                "{template}"
            );
        }
    }

    #[test]
    fn a_value_that_is_missing_or_could_reach_another_tenant_is_refused() {
        for user_name in [None, Some(""), Some("a/b"), Some("+"), Some("$SYS")] {
            assert!(
                prefix("${{username}}/", user_name, "").is_err(),
                "{user_name:?}"
            );
        }
        for team in ["a", "#/", "a\0/", "$share/g/", "/".repeat(257).as_str()] {
            assert!(prefix("${{attr.team}}", None, team).is_err(), "{team}");
        }
        assert!(prefix("${{attr.team}}", None, &"/".repeat(256)).is_ok());
        for template in [
            "${{attr.absent}}/",
            "${{attr.team}}/${{attr.absent}}/",
            "${{attr.org}}/${{attr.team}}/",
        ] {
            assert!(prefix(template, None, "").is_err(), "{template}");
        }
    }

    #[test]
    fn a_slash_nests_a_name_unless_it_ends_the_prefix_or_the_attribute_is_the_prefix() {
        for (template, team, expected) in [
            ("t/${{attr.team}}/", "b", false),
            ("t/${{attr.team}}/", "b/east", true),
            ("t/${{attr.team}}/", "b/", true),
            ("t/${{attr.team}}", "b/", false),
            ("t/${{attr.team}}", "b/east/", true),
            ("${{attr.team}}", "ff/v1/b/c/", false),
        ] {
            let attributes = Attributes::from_iter([("team".to_owned(), team.to_owned())]);
            let template: MountPoint = template.parse().unwrap();
            assert_eq!(
                template.has_nested_name(&attributes),
                expected,
                "{template} {team}"
            );
        }
    }

    #[test]
    fn a_template_that_gives_no_valid_prefix_is_an_error() {
        for template in [
            "",
            "a/+/",
            "$a/",
            "${{username}}",
            "${{attr.a}}-",
            "${{clientid}}/",
            "${{attr.}}/",
            "a/${{username}/",
        ] {
            assert!(template.parse::<MountPoint>().is_err(), "{template}");
        }
    }
}
