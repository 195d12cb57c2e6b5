//! Text with placeholders that take their values from a Kafka record.

use std::borrow::Cow;
use std::cell::OnceCell;

use serde_json::Value;

/// Configured text, split at its placeholders.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    Topic,
    Key,
    Value,
    /// A path into a JSON value, with its source text.
    Path(String, Vec<Step>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Field(String),
    Index(usize),
}

/// The parts of a record that placeholders can read. The value is parsed as JSON at most once.
pub struct Fields<'a> {
    topic: &'a str,
    key: Option<&'a [u8]>,
    value: &'a [u8],
    json: OnceCell<Option<Value>>,
}

/// Why a placeholder has no value for a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unresolved {
    #[error("the record has no key")]
    Key,
    #[error("the value is not JSON")]
    NotJson,
    #[error("the value has nothing at {0}")]
    Path(String),
}

impl<'a> Fields<'a> {
    pub fn new(topic: &'a str, key: Option<&'a [u8]>, value: &'a [u8]) -> Self {
        Self { topic, key, value, json: OnceCell::new() }
    }

    pub fn value(&self) -> &'a [u8] {
        self.value
    }

    /// A JSON string yields its text, and any other JSON value its serialized form. `null` counts as missing.
    fn at(&self, source: &str, steps: &[Step]) -> Result<Cow<'_, [u8]>, Unresolved> {
        let root = self.json.get_or_init(|| serde_json::from_slice(self.value).ok()).as_ref().ok_or(Unresolved::NotJson)?;
        let found = steps.iter().try_fold(root, |value, step| match step {
            Step::Field(name) => value.get(name),
            Step::Index(index) => value.get(index),
        });
        match found {
            None | Some(Value::Null) => Err(Unresolved::Path(source.to_owned())),
            Some(Value::String(text)) => Ok(Cow::Borrowed(text.as_bytes())),
            Some(other) => Ok(Cow::Owned(other.to_string().into_bytes())),
        }
    }
}

impl Template {
    /// Whether `${name}` refers to the record instead of an environment variable.
    pub fn is_placeholder(name: &str) -> bool {
        matches!(name, "KAFKA_TOPIC" | "KAFKA_KEY" | "KAFKA_VALUE") || name.starts_with("//")
    }

    /// The template `${KAFKA_TOPIC}`.
    pub fn topic_name() -> Self {
        Self(vec![Part::Topic])
    }

    /// Returns `None` if a path is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = Vec::new();
        let mut literal = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            literal.push_str(before);
            let Some((name, after)) = after.split_once('}').filter(|(name, _)| Self::is_placeholder(name)) else {
                literal.push_str("${");
                rest = after;
                continue;
            };
            if !literal.is_empty() {
                parts.push(Part::Text(std::mem::take(&mut literal)));
            }
            parts.push(match name {
                "KAFKA_TOPIC" => Part::Topic,
                "KAFKA_KEY" => Part::Key,
                "KAFKA_VALUE" => Part::Value,
                path => Part::Path(path.to_owned(), steps(path.strip_prefix("//")?)?),
            });
            rest = after;
        }
        literal.push_str(rest);
        if !literal.is_empty() {
            parts.push(Part::Text(literal));
        }
        Some(Self(parts))
    }

    /// The text, if it has no placeholder.
    pub fn constant(&self) -> Option<&str> {
        match self.0.as_slice() {
            [] => Some(""),
            [Part::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The text with `topic` for `${KAFKA_TOPIC}`, and `other` for every other placeholder.
    pub fn sample(&self, topic: &str, other: &str) -> String {
        let parts = self.0.iter().map(|part| match part {
            Part::Text(text) => text.as_str(),
            Part::Topic => topic,
            _ => other,
        });
        parts.collect()
    }

    pub fn render(&self, fields: &Fields<'_>) -> Result<Vec<u8>, Unresolved> {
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

/// Parses `a/b[0]/c`.
fn steps(path: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    for segment in path.split('/') {
        let (name, mut indices) = segment.split_at(segment.find('[').unwrap_or(segment.len()));
        if segment.is_empty() || name.contains(|c: char| c == ']' || c.is_whitespace()) {
            return None;
        }
        if !name.is_empty() {
            steps.push(Step::Field(name.to_owned()));
        }
        while !indices.is_empty() {
            let (index, rest) = indices.strip_prefix('[')?.split_once(']')?;
            steps.push(Step::Index(index.parse().ok()?));
            indices = rest;
        }
    }
    Some(steps)
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &[u8] = br#"{"a":{"b":[{"c":"x"},[7,true]],"none":null},"n-1":1.5}"#;

    fn render(text: &str, key: Option<&[u8]>, value: &[u8]) -> Result<String, Unresolved> {
        let rendered = Template::parse(text).unwrap().render(&Fields::new("orders", key, value))?;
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
            assert_eq!(render(template, Some(b"k"), JSON).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn a_value_is_not_searched_for_placeholders() {
        assert_eq!(render("${KAFKA_VALUE}", None, b"${KAFKA_KEY}").as_deref(), Ok("${KAFKA_KEY}"));
    }

    #[test]
    fn a_missing_value_is_an_error() {
        assert_eq!(render("${KAFKA_KEY}", None, JSON), Err(Unresolved::Key));
        assert_eq!(render("${//a}", None, b"\xff"), Err(Unresolved::NotJson));
        for path in ["//z", "//a/none", "//a/b[2]", "//a[0]"] {
            assert_eq!(render(&format!("${{{path}}}"), None, JSON), Err(Unresolved::Path(path.to_owned())));
        }
    }

    #[test]
    fn malformed_paths_are_refused() {
        for text in ["${//}", "${//a//b}", "${//a[}", "${//a[x]}", "${//a[0]b}", "${//a]}", "${//a b}"] {
            assert_eq!(Template::parse(text), None, "{text}");
        }
    }
}
