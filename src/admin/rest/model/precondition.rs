//! HTTP's conditional requests on the records of the access table.

use actix_web::http::StatusCode;
use actix_web::http::header::{EntityTag, IfMatch, IfNoneMatch};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use utoipa::IntoParams;

use crate::rest::ApiError;

const TAG_BYTES: usize = 15;

/// The conditions of a change. The default has none.
#[derive(Debug, Default, IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct Precondition {
    /// The `ETag` that the resource must still have, or `*` if it only must exist.
    #[param(rename = "If-Match", value_type = Option<String>)]
    pub(crate) if_match: Option<IfMatch>,
    /// `*` if the resource must not exist.
    #[param(rename = "If-None-Match", value_type = Option<String>)]
    pub(crate) if_none_match: Option<IfNoneMatch>,
}

/// A resource and its `ETag`.
#[derive(Debug)]
pub(crate) struct Tagged<T>(pub(crate) T, pub(crate) EntityTag);

/// The tag depends only on the record's text, so all nodes and cluster versions agree on it.
pub(crate) fn entity_tag(text: &str) -> EntityTag {
    let digest = digest(&SHA256, text.as_bytes());
    EntityTag::new_strong(URL_SAFE_NO_PAD.encode(&digest.as_ref()[..TAG_BYTES]))
}

impl Precondition {
    /// Checks the present text of a record. `subject` begins the sentence of the error.
    ///
    /// The comparison is weak, because a proxy that compresses a response weakens its tag.
    pub(crate) fn check(&self, subject: &str, present: Option<&str>) -> Result<(), ApiError> {
        let has_one_of = |tags: &[EntityTag], text: &str| {
            let own = entity_tag(text);
            tags.iter().any(|tag| tag.weak_eq(&own))
        };
        let why = match (&self.if_match, &self.if_none_match, present) {
            (Some(_), _, None) => "no longer exists",
            (Some(IfMatch::Items(tags)), _, Some(text)) if !has_one_of(tags, text) => {
                "has changed since it was read"
            }
            (_, Some(IfNoneMatch::Any), Some(_)) => "exists already",
            (_, Some(IfNoneMatch::Items(tags)), Some(text)) if has_one_of(tags, text) => {
                "exists already"
            }
            _ => return Ok(()),
        };
        Err(ApiError::new(
            StatusCode::PRECONDITION_FAILED,
            "Precondition failed",
            format_args!("{subject} {why}, so nothing was changed"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use actix_web::FromRequest;
    use actix_web::test::TestRequest;

    use super::*;

    #[actix_web::test]
    async fn each_condition_admits_only_its_states_of_a_record() {
        let tag = entity_tag("read").to_string();
        for (header, value, admitted) in [
            ("Accept", "*".to_owned(), [true, true, true]),
            ("If-Match", "*".to_owned(), [false, true, true]),
            ("If-Match", tag.clone(), [false, true, false]),
            ("If-Match", format!("\"a\", W/{tag}"), [false, true, false]),
            ("If-None-Match", "*".to_owned(), [true, false, false]),
            ("If-None-Match", tag, [true, false, true]),
        ] {
            let request = TestRequest::default().insert_header((header, value.as_str()));
            let request = request.to_http_request();
            let condition = Precondition::extract(&request).await.unwrap();
            let states = [None, Some("read"), Some("changed")];
            let results = states.map(|text| condition.check("It", text).is_ok());
            assert_eq!(results, admitted, "{header}: {value}");
        }
    }

    #[actix_web::test]
    async fn a_malformed_condition_is_refused() {
        for header in ["If-Match", "If-None-Match"] {
            let request = TestRequest::default().insert_header((header, "unquoted"));
            let request = request.to_http_request();
            assert!(Precondition::extract(&request).await.is_err(), "{header}");
        }
    }
}
