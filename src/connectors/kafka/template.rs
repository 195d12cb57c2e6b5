//! Text with placeholders that take their values from a Kafka record.

use std::borrow::Cow;

use crate::template::{self, Json, NotJson, Piece, Step};

/// Configured text, split at its placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Topic,
    Key,
    Value,
    /// A path into a JSON value, with its source text.
    Path(String, Vec<Step>),
}

/// The parts of a record that placeholders can read. The value is parsed as JSON at most once.
pub(crate) struct Fields<'a> {
    topic: &'a str,
    key: Option<&'a [u8]>,
    value: &'a [u8],
    json: Json<'a>,
}

/// Why a placeholder has no value for a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unresolved {
    #[error("the record has no key")]
    Key,
    #[error("the value is not JSON")]
    NotJson,
    #[error("the value has nothing at {0}")]
    Path(String),
}

impl<'a> Fields<'a> {
    pub(crate) fn new(topic: &'a str, key: Option<&'a [u8]>, value: &'a [u8]) -> Self {
        Self {
            topic,
            key,
            value,
            json: Json::new(value),
        }
    }

    pub(crate) fn value(&self) -> &'a [u8] {
        self.value
    }

    fn at(&self, source: &str, steps: &[Step]) -> Result<Cow<'_, [u8]>, Unresolved> {
        self.json
            .text_at(steps)
            .map_err(|NotJson| Unresolved::NotJson)?
            .map(Cow::Owned)
            .ok_or_else(|| Unresolved::Path(source.to_owned()))
    }
}

impl Template {
    /// Whether `${name}` refers to the record instead of an environment variable.
    pub(crate) fn is_placeholder(name: &str) -> bool {
        matches!(name, "KAFKA_TOPIC" | "KAFKA_KEY" | "KAFKA_VALUE") || name.starts_with("//")
    }

    /// The template `${KAFKA_TOPIC}`.
    pub(crate) fn topic_name() -> Self {
        Self(vec![Part::Topic])
    }

    /// Returns `None` if a path is malformed.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let part = |piece| {
            Some(match piece {
                Piece::Text(text) => Part::Text(text.to_owned()),
                Piece::Placeholder("KAFKA_TOPIC") => Part::Topic,
                Piece::Placeholder("KAFKA_KEY") => Part::Key,
                Piece::Placeholder("KAFKA_VALUE") => Part::Value,
                Piece::Placeholder(path) => Part::Path(
                    path.to_owned(),
                    template::steps(path.strip_prefix("//")?, '/')?,
                ),
            })
        };
        template::split(text, Self::is_placeholder)
            .into_iter()
            .map(part)
            .collect::<Option<_>>()
            .map(Self)
    }

    /// The text, if it has no placeholder.
    pub(crate) fn constant(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The text with `topic` for `${KAFKA_TOPIC}`, and `other` for every other placeholder.
    pub(crate) fn sample(&self, topic: &str, other: &str) -> String {
        let parts = self.0.iter().map(|part| match part {
            Part::Text(text) => text.as_str(),
            Part::Topic => topic,
            _ => other,
        });
        parts.collect()
    }

    pub(crate) fn render(&self, fields: &Fields<'_>) -> Result<Vec<u8>, Unresolved> {
        let mut out = Vec::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => out.extend_from_slice(text.as_bytes()),
                Part::Topic => out.extend_from_slice(fields.topic.as_bytes()),
                Part::Key => out.extend_from_slice(fields.key.ok_or(Unresolved::Key)?),
                Part::Value => out.extend_from_slice(fields.value),
                Part::Path(source, steps) => out.extend_from_slice(&fields.at(source, steps)?),
            }
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &[u8] = br#"{"a":{"b":[{"c":"x"},[7,true]],"none":null},"n-1":1.5}"#;

    fn render(text: &str, key: Option<&[u8]>, value: &[u8]) -> Result<String, Unresolved> {
        let rendered = Template::parse(text)
            .unwrap()
            .render(&Fields::new("orders", key, value))?;
        Ok(String::from_utf8(rendered).unwrap())
    }

    #[test]
    fn placeholders_are_replaced_within_text() {
        for (template, expected) in [
            ("${KAFKA_TOPIC}/${KAFKA_KEY}", "orders/k"),
            ("<${//a/b[0]/c}>", "<x>"),
            ("${//a/b[1][0]}${//a/b[1][1]}", "7true"),
            ("${//a/b[0]}", r#"{"c":"x"}"#),
            ("${//n-1}", "1.5"),
            ("${ ${OTHER} $${KAFKA_KEY}", "${ ${OTHER} $k"),
            ("", ""),
        ] {
            assert_eq!(
                render(template, Some(b"k"), JSON).as_deref(),
                Ok(expected),
                "{template}"
            );
        }
    }

    #[test]
    fn a_value_is_not_searched_for_placeholders() {
        assert_eq!(
            render("${KAFKA_VALUE}", None, b"${KAFKA_KEY}").as_deref(),
            Ok("${KAFKA_KEY}")
        );
    }

    #[test]
    fn a_missing_value_is_an_error() {
        assert_eq!(render("${KAFKA_KEY}", None, JSON), Err(Unresolved::Key));
        assert_eq!(render("${//a}", None, b"\xff"), Err(Unresolved::NotJson));
        for path in ["//z", "//a/none", "//a/b[2]", "//a[0]"] {
            assert_eq!(
                render(&format!("${{{path}}}"), None, JSON),
                Err(Unresolved::Path(path.to_owned()))
            );
        }
    }

    #[test]
    fn malformed_paths_are_refused() {
        for text in [
            "${//}",
            "${//a//b}",
            "${//a[}",
            "${//a[x]}",
            "${//a[0]b}",
            "${//a]}",
            "${//a b}",
        ] {
            assert_eq!(Template::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_number_is_inserted_as_it_is_written() {
        let json = br#" { "id" : 1, "a" : [ "],", 1.10 , { "s" : "\" \\", "n" : -1E3 } ], "\u0069d":89440000000000000001}"#;
        for (template, expected) in [
            ("j/${//id}", "j/89440000000000000001"),
            ("${//a[1]}", "1.10"),
            ("${//a[2]}", r#"{"s":"\" \\","n":-1E3}"#),
        ] {
            assert_eq!(
                render(template, None, json).as_deref(),
                Ok(expected),
                "{template}"
            );
        }
    }
}
