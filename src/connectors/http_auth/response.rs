//! A response about a login or a topic, in EMQX's format.

use reqwest::header::{CONTENT_TYPE, HeaderMap};
use serde_json::{Map, Value};
use url::form_urlencoded;

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) is_form: bool,
    pub(super) body: Vec<u8>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Reply {
    /// With the members of the body.
    Allow(Map<String, Value>),
    Deny,
    /// A 4xx status that may also come from a proxy or a wrong URL.
    Rejected,
    Ignore,
}

impl Response {
    /// An error says why the response is no answer, and repeats nothing from the body.
    pub(super) fn reply(&self) -> Result<Reply, String> {
        match self.status {
            200 => self.read_body(),
            204 => Ok(Reply::Allow(Map::new())),
            401 | 403 => Ok(Reply::Deny),
            status @ 400..500 if !matches!(status, 408 | 429) => Ok(match self.read_body() {
                Ok(Reply::Deny) => Reply::Deny,
                _ => Reply::Rejected,
            }),
            status => Err(format!("the service answered with HTTP status {status}")),
        }
    }

    fn read_body(&self) -> Result<Reply, String> {
        let members = match serde_json::from_slice(&self.body) {
            Ok(members) => members,
            Err(_) if self.is_form => form_members(&self.body)?,
            Err(_) => return Err("the answer is not a JSON object".to_owned()),
        };
        match members.get("result").and_then(Value::as_str) {
            Some("allow") => Ok(Reply::Allow(members)),
            Some("deny") => Ok(Reply::Deny),
            Some("ignore") => Ok(Reply::Ignore),
            _ => {
                Err("the answer needs a \"result\" of \"allow\", \"deny\" or \"ignore\"".to_owned())
            }
        }
    }
}

pub(super) fn is_form(headers: &HeaderMap) -> bool {
    let media_type = headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok()?.split(';').next());
    media_type.is_some_and(|name| {
        name.trim()
            .eq_ignore_ascii_case("application/x-www-form-urlencoded")
    })
}

/// A repeated name is an error, because the service may have copied a client's text into the form.
fn form_members(body: &[u8]) -> Result<Map<String, Value>, String> {
    let mut members = Map::new();
    for (name, value) in form_urlencoded::parse(body.trim_ascii()) {
        if members.insert(name.into_owned(), value.into()).is_some() {
            return Err("the answer is a form with a repeated name".to_owned());
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn reply(status: u16, is_form: bool, body: &str) -> Result<Reply, String> {
        Response {
            status,
            is_form,
            body: body.into(),
        }
        .reply()
    }

    #[test]
    fn an_answer_is_a_status_a_json_object_or_a_form() {
        assert_eq!(reply(204, false, ""), Ok(Reply::Allow(Map::new())));
        for (status, body) in [
            (401, ""),
            (400, r#"{"result":"deny"}"#),
            (403, r#"{"result":"allow"}"#),
            (200, r#"{"result":"deny"}"#),
        ] {
            assert_eq!(reply(status, false, body), Ok(Reply::Deny));
        }
        for (status, body) in [(400, ""), (404, "<html>"), (422, r#"{"result":"allow"}"#)] {
            assert_eq!(reply(status, false, body), Ok(Reply::Rejected));
        }
        assert_eq!(reply(200, true, "result=ignore\n"), Ok(Reply::Ignore));
        assert_matches!(reply(200, true, "a=b%20c&result=allow"), Ok(Reply::Allow(members)) if members["a"] == "b c");
    }

    #[test]
    fn an_ambiguous_response_is_an_error() {
        for status in [201, 302, 408, 429, 500] {
            assert!(
                reply(status, false, r#"{"result":"allow"}"#).is_err(),
                "{status}"
            );
        }
        for body in [
            "",
            "<html>",
            "{}",
            r#"{"result":true}"#,
            "allow",
            "<a href=?&result=allow&>",
        ] {
            assert!(reply(200, false, body).is_err(), "{body}");
        }
        assert!(reply(200, true, "result=deny&topic=a&result=allow").is_err());
    }
}
