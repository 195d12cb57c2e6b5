//! The parameters and links of paged lists, and the bound of a selection.

use std::ops::RangeInclusive;

use actix_web::HttpRequest;
use actix_web::web::Json;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::rest::ApiError;
use crate::rest::model::{Links, Page, UpTo};
use crate::service::{Cursor, Listing};

pub const LIMIT_MAX: usize = 2500;
const LIMIT_DEFAULT: usize = 100;
const PAYLOAD_BYTES_DEFAULT: usize = 1024;
pub(super) const PAYLOAD_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Limit {
    /// The most items to return. The default is 100.
    #[param(minimum = 1, maximum = 2500)]
    limit: Option<usize>,
}

impl Limit {
    pub fn get(&self) -> Result<usize, ApiError> {
        within("limit", self.limit.unwrap_or(LIMIT_DEFAULT), 1..=LIMIT_MAX)
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct After {
    /// The position of the page, from `_links.next` of the previous one.
    cursor: Option<String>,
}

impl After {
    pub fn get(&self) -> Result<Option<Cursor>, ApiError> {
        self.cursor
            .as_deref()
            .filter(|cursor| !cursor.is_empty())
            .map(str::parse)
            .transpose()
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Preview {
    /// Longer payloads are cut. The default is 1024.
    #[param(maximum = 1_048_576)]
    max_payload_bytes: Option<usize>,
}

impl Preview {
    pub(super) fn get(&self) -> Result<usize, ApiError> {
        within(
            "maxPayloadBytes",
            self.max_payload_bytes.unwrap_or(PAYLOAD_BYTES_DEFAULT),
            0..=PAYLOAD_BYTES_MAX,
        )
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(rename_all = "camelCase")]
#[into_params(parameter_in = Query)]
pub(super) struct Counted {
    /// The `upTo` of an earlier count. The items that were not counted then stay.
    #[param(value_type = Option<String>)]
    pub(super) up_to: Option<UpTo>,
}

pub(super) fn within(
    name: &str,
    value: usize,
    range: RangeInclusive<usize>,
) -> Result<usize, ApiError> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(ApiError::invalid_query(
        name,
        format_args!("it must be between {} and {}", range.start(), range.end()),
    ))
}

pub fn page<T>(
    request: &HttpRequest,
    limit: usize,
    Listing { items, next }: Listing<T>,
) -> Json<Page<T>> {
    Json(Page {
        links: links(request, limit, next),
        ..Page::of(items)
    })
}

/// The link to the next page repeats the request's other parameters.
pub(super) fn links(request: &HttpRequest, limit: usize, next: Option<Cursor>) -> Option<Links> {
    let first = format!("{}?cursor={}&limit={limit}", request.path(), next?);
    let others = request
        .query_string()
        .split('&')
        .filter(|pair| !matches!(pair.split('=').next(), Some("" | "cursor" | "limit")));
    Some(Links {
        next: others.fold(first, |link, pair| link + "&" + pair),
    })
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;
    use actix_web::web::Query;

    use super::*;

    #[test]
    fn sizes_have_the_documented_defaults_and_ranges() {
        for (query, expected) in [
            ("", Some(100)),
            ("limit=0", None),
            ("limit=1", Some(1)),
            ("limit=2500", Some(2500)),
            ("limit=2501", None),
        ] {
            assert_eq!(
                Query::<Limit>::from_query(query).unwrap().get().ok(),
                expected,
                "{query}"
            );
        }
        for (query, expected) in [
            ("", Some(1024)),
            ("maxPayloadBytes=0", Some(0)),
            ("maxPayloadBytes=1048576", Some(1_048_576)),
            ("maxPayloadBytes=1048577", None),
        ] {
            assert_eq!(
                Query::<Preview>::from_query(query).unwrap().get().ok(),
                expected,
                "{query}"
            );
        }
        let error = within("limit", 49, 50..=2500).unwrap_err();
        assert_eq!(
            error.to_string(),
            "Query parameter 'limit' is invalid: it must be between 50 and 2500"
        );
    }

    #[test]
    fn an_empty_cursor_is_the_first_page_and_a_changed_one_is_refused() {
        let read = |query: &str| Query::<After>::from_query(query).unwrap().get();
        let cursor = Cursor::after("a/b");
        assert_eq!([read(""), read("cursor=")], [Ok(None), Ok(None)]);
        assert!(read(&format!("cursor={cursor}A")).is_err());
        assert_eq!(read(&format!("cursor={cursor}")), Ok(Some(cursor)));
    }

    #[test]
    fn the_next_link_replaces_the_position_and_keeps_the_other_parameters() {
        let link = |uri: &str, next: Option<Cursor>| {
            let request = TestRequest::with_uri(uri).to_http_request();
            page(
                &request,
                50,
                Listing {
                    items: vec![1],
                    next,
                },
            )
            .into_inner()
            .links
            .map(|links| links.next)
        };
        let cursor = Cursor::after("k");
        for (uri, others) in [
            ("/a", ""),
            ("/a?limit=7&cursor=old", ""),
            (
                "/a?topic=x%2F%23&cursor=old&&limits=1",
                "&topic=x%2F%23&limits=1",
            ),
        ] {
            assert_eq!(
                link(uri, Some(cursor.clone())),
                Some(format!("/a?cursor={cursor}&limit=50{others}"))
            );
            assert_eq!(link(uri, None), None);
        }
    }
}
