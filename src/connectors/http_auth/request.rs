//! The headers and the body of a request about a login or a topic.

use std::borrow::Cow;

use bytes::Bytes;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue};
use serde::Serializer;
use troupemq_config::attributes::Attributes;
use troupemq_config::client_template::{self, Piece};
use troupemq_config::{Rule, View};
use url::form_urlencoded;

use super::endpoint::{self, Endpoint};
use super::response::{Response, is_form};
use crate::{http_client, http_headers};

/// A placeholder can stand for 64 KiB, so this bounds the body.
const PLACEHOLDERS_MAX: usize = 64;

/// The `<header>` and `<field>` elements for one URL.
#[derive(Clone)]
pub(super) struct RequestFormat {
    pub(super) headers: HeaderMap,
    fields: Vec<(String, Vec<Piece>)>,
}

impl RequestFormat {
    pub(super) fn field_rules(path: &str, description: &str, placeholders: &[&str]) -> [Rule; 3] {
        let placeholders = client_template::list(placeholders, "`");
        let value = format!(
            "The member's value, which is sent as a string. It may contain {placeholders}. A missing value is empty."
        );
        [
            Rule::group(path, description).repeated(),
            Rule::text(
                &format!("{path}/name"),
                "The member's name. It replaces a default member of that name.",
            )
            .if_absent("required"),
            Rule::secret(&format!("{path}/value"), value).if_absent("required"),
        ]
    }

    /// The headers inside `parent` replace those of the same name in `headers`.
    pub(super) fn read(
        parent: &View<'_>,
        mut headers: HeaderMap,
        placeholders: &[&'static str],
    ) -> Self {
        headers.extend(http_headers::read(parent, &[]));
        for name in [CONTENT_TYPE, ACCEPT] {
            headers
                .entry(name)
                .or_insert(HeaderValue::from_static("application/json"));
        }
        for value in parent.all("header").iter().map(|header| header.at("value")) {
            if value.content().is_some_and(|text| text.contains("${{")) {
                value.error(
                    "a header is the same for all clients and cannot have a placeholder; send the value in a <field>",
                );
            }
        }
        Self {
            headers,
            fields: read_fields(parent, placeholders),
        }
    }

    /// Encodes the `defaults` that have a value, and the fields. `value` looks up a default member
    /// or a placeholder.
    pub(super) fn body<'a>(
        &self,
        defaults: impl IntoIterator<Item = &'static str>,
        value: impl Fn(&str) -> Option<&'a str>,
        attributes: &Attributes,
    ) -> Vec<u8> {
        let mut members: Vec<(&str, Cow<'_, str>)> = Vec::new();
        for name in defaults
            .into_iter()
            .filter(|name| self.fields.iter().all(|field| field.0 != *name))
        {
            members.extend(value(name).map(|text| (name, Cow::Borrowed(text))));
        }
        for (name, pieces) in &self.fields {
            let texts = pieces.iter().filter_map(|piece| match piece {
                Piece::Text(text) => Some(text.as_str()),
                Piece::Placeholder(name) => value(name),
                Piece::Attribute(name) => attributes.get(name),
            });
            members.push((name, Cow::Owned(texts.collect())));
        }
        if is_form(&self.headers) {
            return form_urlencoded::Serializer::new(String::new())
                .extend_pairs(members)
                .finish()
                .into_bytes();
        }
        let mut body = Vec::new();
        // A map of strings always serializes.
        _ = serde_json::Serializer::new(&mut body).collect_map(members);
        body
    }

    /// Posts a body. The HTTP client applies the timeout.
    pub(super) async fn send(&self, endpoint: &Endpoint, body: &Bytes) -> Result<Response, String> {
        let request = endpoint
            .client
            .post(endpoint.url.clone())
            .headers(self.headers.clone())
            .body(body.clone());
        let response = http_client::send_repeatable(request)
            .await
            .map_err(http_client::describe)?;
        let status = response.status().as_u16();
        let is_form = is_form(response.headers());
        let body = match endpoint::body(response).await {
            // The status is the answer, however long the error page is.
            Err(_) if (400..500).contains(&status) => Vec::new(),
            body => body?,
        };
        Ok(Response {
            status,
            is_form,
            body,
        })
    }
}

fn read_fields(parent: &View<'_>, placeholders: &[&'static str]) -> Vec<(String, Vec<Piece>)> {
    let mut fields: Vec<(String, Vec<Piece>)> = Vec::new();
    for field in parent.all("field") {
        let value = field.at("value");
        let Some(name) = field.at("name").content().filter(|_| value.exists()) else {
            field.error("each <field> needs <name> and <value>");
            continue;
        };
        if fields.iter().any(|(earlier, _)| earlier == name) {
            field.error("another <field> has this name; remove one of them");
        }
        match client_template::parse(value.content().unwrap_or_default(), placeholders) {
            Ok(pieces) => fields.push((name.to_owned(), pieces)),
            Err(problem) => value.error(problem),
        }
    }
    if fields
        .iter()
        .flat_map(|(_, pieces)| pieces)
        .filter(|piece| !matches!(piece, Piece::Text(_)))
        .count()
        > PLACEHOLDERS_MAX
    {
        parent.error(format!(
            "its fields have more than {PLACEHOLDERS_MAX} placeholders; remove some"
        ));
    }
    fields
}
