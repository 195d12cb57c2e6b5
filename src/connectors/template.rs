//! What the templates of the Kafka bridge and the PostgreSQL sink share: placeholders, and paths
//! into JSON.

use std::cell::OnceCell;

use serde::de::{DeserializeOwned, IgnoredAny};

pub(crate) enum Piece<'a> {
    Text(&'a str),
    /// The text between `${` and `}`.
    Placeholder(&'a str),
}

/// Splits a text at the placeholders that `is_placeholder` accepts. No `Text` is empty.
pub(crate) fn split(text: &str, is_placeholder: impl Fn(&str) -> bool) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let mut done = 0;
    let mut end = 0;
    for (start, open) in text.match_indices("${") {
        let from = start + open.len();
        // Nested openings share their end, so each byte is searched only once.
        if end < from {
            let Some(len) = text.get(from..).and_then(|rest| rest.find('}')) else {
                break;
            };
            end = from + len;
        }
        let Some(name) = text
            .get(from..end)
            .filter(|name| start >= done && is_placeholder(name))
        else {
            continue;
        };
        pieces.extend(
            text.get(done..start)
                .filter(|before| !before.is_empty())
                .map(Piece::Text),
        );
        pieces.push(Piece::Placeholder(name));
        done = end + 1;
    }
    pieces.extend(
        text.get(done..)
            .filter(|rest| !rest.is_empty())
            .map(Piece::Text),
    );
    pieces
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Field(String),
    Index(usize),
}

/// Parses a path such as `a/b[0]/c`.
pub(crate) fn steps(path: &str, separator: char) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    for segment in path.split(separator) {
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

pub(crate) struct NotJson;

/// Bytes that are checked as JSON at most once. Numbers are not parsed, so they keep their digits
/// and can have any size.
pub(crate) struct Json<'a> {
    source: &'a [u8],
    is_valid: OnceCell<bool>,
}

impl<'a> Json<'a> {
    pub(crate) fn new(source: &'a [u8]) -> Self {
        Self {
            source,
            is_valid: OnceCell::new(),
        }
    }

    /// A JSON string yields its text, and any other JSON value its source without whitespace.
    /// `null` counts as missing.
    pub(crate) fn text_at(&self, steps: &[Step]) -> Result<Option<Vec<u8>>, NotJson> {
        match self.value_at(steps)? {
            Some(string @ [b'"', ..]) => Ok(Some(
                first_value::<String>(string).ok_or(NotJson)?.0.into_bytes(),
            )),
            other => Ok(other.map(compact)),
        }
    }

    /// Like `text_at`, but a string keeps its quotes.
    #[cfg(feature = "postgresql")]
    pub(crate) fn source_at(&self, steps: &[Step]) -> Result<Option<Vec<u8>>, NotJson> {
        Ok(self.value_at(steps)?.map(compact))
    }

    fn value_at(&self, steps: &[Step]) -> Result<Option<&'a [u8]>, NotJson> {
        if !self.is_valid.get_or_init(|| as_json(self.source).is_some()) {
            return Err(NotJson);
        }
        Ok(steps
            .iter()
            .try_fold(self.source.trim_ascii(), child)
            .filter(|value| *value != b"null"))
    }
}

/// The text, if it is valid JSON.
pub(crate) fn as_json(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// The source of a member of a valid JSON object or array. The last of equal names counts.
fn child<'a>(json: &'a [u8], step: &Step) -> Option<&'a [u8]> {
    if !matches!(
        (json, step),
        ([b'{', ..], Step::Field(_)) | ([b'[', ..], Step::Index(_))
    ) {
        return None;
    }
    let mut rest = json;
    let mut position = 0;
    let mut found = None;
    while let [b'{' | b'[' | b',', member @ ..] = rest {
        let (is_match, member) = match step {
            Step::Index(index) => (*index == position, member),
            Step::Field(name) => {
                let (key, length) = first_value::<String>(member)?;
                (
                    key == *name,
                    member
                        .get(length..)?
                        .trim_ascii_start()
                        .strip_prefix(b":")?,
                )
            }
        };
        let member = member.trim_ascii_start();
        let (value, after) = member.split_at_checked(first_value::<IgnoredAny>(member)?.1)?;
        if is_match {
            found = Some(value);
        }
        rest = after.trim_ascii_start();
        position += 1;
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
    let mut out = Vec::with_capacity(json.len());
    let mut is_in_string = false;
    let mut is_escaped = false;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn text_at(json: &[u8], path: &str) -> Result<Option<String>, &'static str> {
        let found = Json::new(json)
            .text_at(&steps(path, '.').unwrap())
            .map_err(|NotJson| "not JSON")?;
        Ok(found.map(|text| String::from_utf8(text).unwrap()))
    }

    #[test]
    fn a_path_selects_text_without_escapes_or_json_without_whitespace() {
        for (json, path, expected) in [
            (
                r#"{"a":"\u00e9\n\"\ud83d\ude00"}"#,
                "a",
                Some("é\n\"\u{1F600}"),
            ),
            (r#"{"a":""}"#, "a", Some("")),
            (r#"{"a":"null"}"#, "a", Some("null")),
            (
                "{\"a\":\t[ 1,\r\n\"b c\", null ]}",
                "a",
                Some(r#"[1,"b c",null]"#),
            ),
            (r#"{"b":{"a":1},"a":false}"#, "a", Some("false")),
            ("[[], [0, -0.10]]", "[1][1]", Some("-0.10")),
            (r#"{"A":1}"#, "a", None),
            (r#"{"0":1}"#, "[0]", None),
            ("[1]", "0", None),
            ("[1]", "[1]", None),
            ("[]", "[0]", None),
            ("{}", "a", None),
            ("7", "a", None),
        ] {
            assert_eq!(
                text_at(json.as_bytes(), path),
                Ok(expected.map(str::to_owned)),
                "{path} in {json}"
            );
        }
    }

    #[test]
    fn invalid_json_is_an_error_even_if_the_fault_follows_the_value() {
        for json in [
            &b""[..],
            b"{\"a\":1",
            b"{\"a\":1,}",
            b"{\"a\":1}{}",
            b"{\"a\":1,\"b\":01}",
            b"{\"a\":1,\"b\":\"\xFF\"}",
        ] {
            assert_eq!(
                text_at(json, "a"),
                Err("not JSON"),
                "{}",
                json.escape_ascii()
            );
        }
    }
}
