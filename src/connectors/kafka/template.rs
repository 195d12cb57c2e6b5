//! Text with placeholders that take their values from a Kafka record.

use std::borrow::Cow;
use std::cell::OnceCell;

use serde::de::{DeserializeOwned, IgnoredAny};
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

    /// A JSON string yields its text, and any other JSON value its source without whitespace. `null` counts as missing.
    fn at(&self, source: &str, steps: &[Step]) -> Result<Cow<'_, [u8]>, Unresolved> {
        let root = self.json.get_or_init(|| serde_json::from_slice(self.value).ok()).as_ref().ok_or(Unresolved::NotJson)?;
        let found = steps.iter().try_fold(root, |value, step| match step {
            Step::Field(name) => value.get(name),
            Step::Index(index) => value.get(index),
        });
        match found {
            None | Some(Value::Null) => Err(Unresolved::Path(source.to_owned())),
            Some(Value::String(text)) => Ok(Cow::Borrowed(text.as_bytes())),
            // Serializing the parsed value would round its numbers.
            Some(_) => {
                let text = steps.iter().try_fold(self.value.trim_ascii_start(), child);
                text.map(|text| Cow::Owned(compact(text))).ok_or_else(|| Unresolved::Path(source.to_owned()))
            }
        }
    }
}

/// The source of a member of a valid JSON object or array. As in [`Value`], the last of equal names counts.
fn child<'a>(json: &'a [u8], step: &Step) -> Option<&'a [u8]> {
    let (mut rest, mut position, mut found) = (json, 0, None);
    while let [b'{' | b'[' | b',', member @ ..] = rest {
        let (is_match, member) = match step {
            Step::Index(index) => (*index == position, member),
            Step::Field(name) => {
                let (key, length) = first_value::<String>(member)?;
                (key == *name, member.get(length..)?.trim_ascii_start().strip_prefix(b":")?)
            }
        };
        let member = member.trim_ascii_start();
        let (value, after) = member.split_at_checked(first_value::<IgnoredAny>(member)?.1)?;
        if is_match {
            found = Some(value);
        }
        (rest, position) = (after.trim_ascii_start(), position + 1);
    }
    found
}

/// The JSON value at the start, and the offset of its end.
fn first_value<T: DeserializeOwned>(json: &[u8]) -> Option<(T, usize)> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<T>();
    let value = values.next()?.ok()?;
    Some((value, values.byte_offset()))
}

/// Removes the whitespace outside the strings of valid JSON.
fn compact(json: &[u8]) -> Vec<u8> {
    let (mut out, mut is_in_string, mut is_escaped) = (Vec::with_capacity(json.len()), false, false);
    for &byte in json {
        if byte == b'"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = byte == b'\\' && !is_escaped;
        if is_in_string || !byte.is_ascii_whitespace() {
            out.push(byte);
        }
    }
    out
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

    #[test]
    fn a_number_is_inserted_as_it_is_written() {
        let json = br#" { "id" : 1, "a" : [ "],", 1.10 , { "s" : "\" \\", "n" : -1E3 } ], "\u0069d":89440000000000000001}"#;
        for (template, expected) in
            [("j/${//id}", "j/89440000000000000001"), ("${//a[1]}", "1.10"), ("${//a[2]}", r#"{"s":"\" \\","n":-1E3}"#)]
        {
            assert_eq!(render(template, None, json).as_deref(), Ok(expected), "{template}");
        }
    }
}
