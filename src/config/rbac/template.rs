//! Topic filters with the placeholders `${{clientid}}` and `${{username}}`. As in HiveMQ, `§`
//! escapes a following `$`.

use std::borrow::Cow;

use bytestring::ByteString;
use troupemq_mqtt::topic_name;

const OPEN: &str = "${{";
const CLOSE: &str = "}}";
const ESCAPE: char = '§';
/// Replaces the placeholders when a filter is validated.
const SAMPLE: &str = "x";

/// The values of a template's placeholders.
#[derive(Debug, Clone, Copy)]
pub struct Substitutes<'a> {
    pub client_id: &'a str,
    /// `None` if the client has no authenticated user name.
    pub user_name: Option<&'a str>,
}

/// A topic filter that may depend on the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Template {
    Fixed(ByteString),
    Pieces(Vec<Piece>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    Text(ByteString),
    ClientId,
    UserName,
}

impl Template {
    /// Parses a template. An unknown placeholder stays literal text and is added to `unknown`,
    /// unless it is inside another one.
    pub(crate) fn parse(text: &str, unknown: &mut Vec<String>) -> Self {
        let mut pieces = Vec::new();
        let mut literal = String::new();
        let mut rest = text;
        // Each byte is searched for `CLOSE` only once, which keeps time and memory linear.
        let mut unsearched_len = text.len();
        while let Some(c) = rest.chars().next() {
            let after = rest.get(c.len_utf8()..).unwrap_or_default();
            if c == ESCAPE && after.starts_with(['$', ESCAPE]) {
                let escaped = after.chars().next().map_or(0, char::len_utf8);
                literal.push_str(after.get(..escaped).unwrap_or_default());
                rest = after.get(escaped..).unwrap_or_default();
                continue;
            }
            if let Some(inside) = rest.strip_prefix(OPEN) {
                if let Some((piece, behind)) = known_placeholder(inside) {
                    if !literal.is_empty() {
                        pieces.push(Piece::Text(std::mem::take(&mut literal).into()));
                    }
                    pieces.push(piece);
                    rest = behind;
                    continue;
                }
                if rest.len() <= unsearched_len {
                    let closed = inside.split_once(CLOSE);
                    unknown.extend(closed.map(|(name, _)| name.to_owned()));
                    unsearched_len = closed.map_or(0, |(_, behind)| behind.len());
                }
            }
            literal.push(c);
            rest = after;
        }
        if pieces.is_empty() {
            return Self::Fixed(literal.into());
        }
        if !literal.is_empty() {
            pieces.push(Piece::Text(literal.into()));
        }
        Self::Pieces(pieces)
    }

    /// Returns the filter for one client, or `None` if a value is missing or would widen the
    /// filter.
    ///
    /// Neither value may contain a wildcard, start a `$` topic or add a level: the topics of the
    /// user `a/b` would lie inside those of the user `a`.
    pub fn filter(&self, names: Substitutes<'_>) -> Option<Cow<'_, str>> {
        let pieces = match self {
            Self::Fixed(filter) => return Some(Cow::Borrowed(filter)),
            Self::Pieces(pieces) => pieces,
        };
        let mut filter = String::new();
        for piece in pieces {
            let (name, forbidden): (&str, &[char]) = match piece {
                Piece::Text(text) => {
                    filter.push_str(text);
                    continue;
                }
                Piece::ClientId => (names.client_id, &['+', '#', '/', '\0']),
                Piece::UserName => (names.user_name?, &['+', '#', '\0']),
            };
            let opens_namespace = filter.is_empty() && name.starts_with('$');
            if name.is_empty() || name.contains(forbidden) || opens_namespace {
                return None;
            }
            let start = filter.len();
            topic_name::push_name(name, &mut filter);
            // The broker's own topics have the name with its `/` encoded.
            if filter.get(start..)?.contains('/') {
                return None;
            }
        }
        Some(Cow::Owned(filter))
    }

    /// Substitutes the values without restrictions, for comparison with a claim. Returns `None` if
    /// a value is missing.
    pub fn text(&self, names: Substitutes<'_>) -> Option<Cow<'_, str>> {
        let pieces = match self {
            Self::Fixed(text) => return Some(Cow::Borrowed(text)),
            Self::Pieces(pieces) => pieces,
        };
        let mut text = String::new();
        for piece in pieces {
            text.push_str(match piece {
                Piece::Text(text) => text,
                Piece::ClientId => names.client_id,
                Piece::UserName => names.user_name?,
            });
        }
        Some(Cow::Owned(text))
    }

    /// The text that `parse` turns into this template.
    pub(super) fn source(&self) -> String {
        let escaped = |text: &str| text.replace(ESCAPE, "§§").replace(OPEN, "§${{");
        match self {
            Self::Fixed(text) => escaped(text),
            Self::Pieces(pieces) => (pieces.iter())
                .map(|piece| match piece {
                    Piece::Text(text) => escaped(text),
                    Piece::ClientId => "${{clientid}}".to_owned(),
                    Piece::UserName => "${{username}}".to_owned(),
                })
                .collect(),
        }
    }

    /// Whether the template is exactly `${{username}}`.
    pub fn is_user_name(&self) -> bool {
        matches!(self, Self::Pieces(pieces) if matches!(pieces.as_slice(), [Piece::UserName]))
    }

    /// Returns the filter with sample values, for validation.
    pub(super) fn sample(&self) -> Cow<'_, str> {
        self.filter(Substitutes {
            client_id: SAMPLE,
            user_name: Some(SAMPLE),
        })
        .unwrap_or_default()
    }
}

/// The placeholder whose name starts `inside`, and the text after it.
fn known_placeholder(inside: &str) -> Option<(Piece, &str)> {
    [("clientid", Piece::ClientId), ("username", Piece::UserName)]
        .into_iter()
        .find_map(|(known, piece)| {
            let (name, rest) = inside.split_at_checked(known.len())?;
            let behind = rest.strip_prefix(CLOSE)?;
            name.eq_ignore_ascii_case(known).then_some((piece, behind))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_take_the_names_in_any_case_and_an_escape_takes_their_meaning() {
        let table = [
            ("a/b", Some("a/b")),
            ("dev/${{clientid}}/#", Some("dev/c1/#")),
            ("${{CLIENTID}}-${{UserName}}/x", Some("c1-u1/x")),
            ("§${{clientid}}/x", Some("${{clientid}}/x")),
            ("§§${{clientid}}", Some("§c1")),
            ("a§b/§", Some("a§b/§")),
            ("${{other}}/${{clientid", Some("${{other}}/${{clientid")),
            ("${clientid}", Some("${clientid}")),
            ("", Some("")),
        ];
        for (text, expected) in table {
            let template = Template::parse(text, &mut Vec::new());
            let names = Substitutes {
                client_id: "c1",
                user_name: Some("u1"),
            };
            assert_eq!(template.filter(names).as_deref(), expected, "{text}");
        }
        let mut unknown = Vec::new();
        Template::parse("${{other}}/${{clientid}}", &mut unknown);
        assert_eq!(unknown, ["other"]);
    }

    #[test]
    fn nested_unknown_placeholders_are_reported_once() {
        for (end, count) in [("", 0), ("}}", 1), ("}}${{other}}", 2), ("clientid}}", 1)] {
            let text = OPEN.repeat(1000) + end;
            let mut unknown = Vec::new();
            let template = Template::parse(&text, &mut unknown);
            assert_eq!(unknown.len(), count, "{end}");
            assert_eq!(template.sample(), text.replace("${{clientid}}", SAMPLE));
        }
    }

    proptest::proptest! {
        #[test]
        fn a_text_without_placeholders_stays_as_it_is_and_none_fails(text in "[a-z/+#$§{}]{0,20}", id in "\\PC{0,5}") {
            let template = Template::parse(&text, &mut Vec::new());
            let filter = template.filter(Substitutes {
                client_id: &id,
                user_name: None,
            });
            if !text.contains('§') && !text.contains("${{") {
                proptest::prop_assert_eq!(filter.as_deref(), Some(text.as_str()));
            }
        }
    }

    #[test]
    fn a_name_cannot_reach_further_than_its_place() {
        let table = [
            ("dev/${{clientid}}/#", "a/b", "u", None),
            ("dev/${{clientid}}/#", "+", "u", None),
            ("dev/${{clientid}}/#", "#", "u", None),
            ("dev/${{clientid}}", "", "u", None),
            ("${{clientid}}/#", "$expired", "u", None),
            ("${{username}}/#", "c", "$expired", None),
            ("x${{clientid}}/#", "$expired", "u", Some("x$expired/#")),
            ("${{clientid}}${{username}}", "c", "$u", Some("c$u")),
            ("dev/${{username}}/#", "c", "a/b", None),
            ("dev/${{username}}/#", "c", "+", None),
            ("dev/${{clientid}}", "a%2Fb", "u", Some("dev/a%2Fb")),
            (
                "$presence/${{clientid}}",
                "a%2Fb",
                "u",
                Some("$presence/a%252Fb"),
            ),
            (
                "$client-events/all/username/${{username}}",
                "c",
                "a/b",
                Some("$client-events/all/username/a%2Fb"),
            ),
        ];
        for (text, client_id, user_name, expected) in table {
            let template = Template::parse(text, &mut Vec::new());
            let names = Substitutes {
                client_id,
                user_name: Some(user_name),
            };
            assert_eq!(
                template.filter(names).as_deref(),
                expected,
                "{text} {client_id} {user_name}"
            );
        }
        let nobody = Substitutes {
            client_id: "c",
            user_name: None,
        };
        assert_eq!(
            Template::parse("${{username}}", &mut Vec::new()).filter(nobody),
            None
        );
    }

    #[test]
    fn a_name_used_only_for_comparison_may_contain_any_character() {
        let table = [
            ("${{clientid}}", "a/+"),
            ("u:${{username}}", "u:$x#"),
            ("fixed", "fixed"),
            ("", ""),
        ];
        for (text, expected) in table {
            let template = Template::parse(text, &mut Vec::new());
            let names = Substitutes {
                client_id: "a/+",
                user_name: Some("$x#"),
            };
            assert_eq!(template.text(names).as_deref(), Some(expected), "{text}");
        }
        let nobody = Substitutes {
            client_id: "c",
            user_name: None,
        };
        let user = Template::parse("${{username}}", &mut Vec::new());
        assert!(user.is_user_name() && user.text(nobody).is_none());
    }
}
