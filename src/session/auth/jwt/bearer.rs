//! Verifies a token that does not come with an MQTT login.

use std::fmt;

use bytes::Bytes;
use serde_json::Value;

use super::claims;
use super::token::{TOKEN_LEN_MAX, Token};
use crate::config::jwt::{JwtSettings, Key};

const SHOWN_CHARS_MAX: usize = 400;

/// The content of a valid token.
#[derive(Debug)]
pub struct Verified {
    /// A JSON object.
    pub claims: Value,
    /// Wall clock ms, including the leeway; `None` if the token never expires.
    pub expires_at_ms: Option<u64>,
}

/// Why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// A sentence for the sender.
    pub reason: &'static str,
    /// The token may be valid with a newer key set.
    pub is_key_unknown: bool,
    /// The found and the expected value of a claim. It is set only if the signature is valid.
    mismatch: Option<String>,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.reason)?;
        self.mismatch
            .iter()
            .try_for_each(|text| write!(f, ": {text}"))
    }
}

/// Describes a claim that has none of the expected values. Values are quoted as JSON, and cut.
pub fn mismatch<'a>(
    found: Option<&Value>,
    expected: impl IntoIterator<Item = &'a String>,
) -> String {
    let cut = |text: String| match text.chars().nth(SHOWN_CHARS_MAX) {
        Some(_) => format!("{text:.SHOWN_CHARS_MAX$}…"),
        None => text,
    };
    let found = found.map_or_else(|| "no value".to_owned(), Value::to_string);
    let expected: Vec<_> = expected
        .into_iter()
        .map(|it| Value::from(it.as_str()).to_string())
        .collect();
    format!(
        "found {}, expected {}",
        cut(found),
        cut(expected.join(" or "))
    )
}

/// Whether [`verify`] refuses a text for its length alone.
pub fn is_too_long(text: &str) -> bool {
    text.len() > TOKEN_LEN_MAX
}

/// Checks a token's algorithm, signature, dates, issuer and audience.
///
/// # Errors
/// The first check that fails.
pub fn verify(
    text: &str,
    keys: &[Key],
    settings: &JwtSettings,
    now_ms: u64,
) -> Result<Verified, Invalid> {
    let invalid = |reason| Invalid {
        reason,
        is_key_unknown: false,
        mismatch: None,
    };
    if is_too_long(text) {
        return Err(invalid(
            "Authentication failed because the token is longer than 16 KiB; have the provider send fewer groups",
        ));
    }
    let token = Token::parse(&Bytes::copy_from_slice(text.as_bytes()))
        .ok_or(invalid(super::MALFORMED.reason))?;
    let Some(claims) = token.claims(keys, &settings.algorithms) else {
        return Err(match token.has_key(keys, &settings.algorithms) {
            None => invalid(
                "Authentication failed because the algorithm or header of the token is not allowed",
            ),
            Some(true) => {
                invalid("Authentication failed because the signature of the token is wrong")
            }
            Some(false) => Invalid {
                reason: "Authentication failed because the key of the token is unknown",
                is_key_unknown: true,
                mismatch: None,
            },
        });
    };
    let expires_at_ms = claims::check_registered(&claims, settings, now_ms).map_err(|refusal| {
        let compared = [
            (claims::ISSUER, "iss", &settings.issuers),
            (claims::AUDIENCE, "aud", &settings.audiences),
        ];
        let failed = compared.into_iter().find(|(check, ..)| *check == refusal);
        // The setting that a reason names is one of `<jwt>`.
        let reason = refusal.reason.split("; see ").next().unwrap_or_default();
        Invalid {
            mismatch: failed.map(|(_, name, expected)| mismatch(claims.get(name), expected)),
            ..invalid(reason)
        }
    })?;
    Ok(Verified {
        claims: Value::Object(claims),
        expires_at_ms,
    })
}
