//! Parses the text of one element according to its type.

use bytesize::ByteSize;

use super::rule::{Kind, Number};

/// Parses an XML boolean, in any case.
pub(super) fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// Parses an integer, saturating at the bounds of `i64`.
fn integer(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    Some(text.parse().unwrap_or(if text.starts_with('-') {
        i64::MIN
    } else {
        i64::MAX
    }))
}

/// Parses a size in bytes, with an optional decimal or binary unit.
pub(crate) fn bytes(text: &str) -> Option<u64> {
    // The parser saturates on overflow.
    text.parse::<ByteSize>()
        .ok()
        .map(|size| size.as_u64())
        .filter(|bytes| *bytes < u64::MAX)
}

/// Whether `text` is a valid value as written, without clamping.
pub(super) fn is_valid(kind: &Kind, text: &str) -> bool {
    match kind {
        Kind::Flag => flag(text).is_some(),
        Kind::Number(Number { min, max, .. }) => {
            integer(text).is_some_and(|value| (*min..=*max).contains(&value))
        }
        Kind::Bytes(min) => bytes(text).is_some_and(|value| value >= *min),
        Kind::Rate => text
            .parse::<f64>()
            .is_ok_and(|value| value.is_finite() && value > 0.0),
        Kind::Decimal(min, max) => text
            .parse::<f64>()
            .is_ok_and(|value| (*min..=*max).contains(&value)),
        Kind::Choice(words) => words.iter().any(|word| word.eq_ignore_ascii_case(text)),
        Kind::Text => !text.is_empty(),
        Kind::Marker => text.is_empty(),
        // The section's reader validates a secret.
        Kind::Group | Kind::Any | Kind::Secret => true,
    }
}

/// Returns the value that `text` stands for, clamped and in canonical form. `None` if it is
/// invalid.
pub(super) fn normalize(kind: &Kind, text: &str) -> Option<String> {
    let valid = is_valid(kind, text);
    match kind {
        Kind::Flag => flag(text).map(|value| value.to_string()),
        Kind::Number(_) if valid => integer(text).map(|value| value.to_string()),
        Kind::Number(number) => Some((number.replace?)(integer(text)?).to_string()),
        Kind::Bytes(_) => bytes(text).filter(|_| valid).map(|value| value.to_string()),
        Kind::Choice(words) => words
            .iter()
            .find(|word| word.eq_ignore_ascii_case(text))
            .map(ToString::to_string),
        _ => valid.then(|| text.to_owned()),
    }
}

/// Describes the valid values for a message.
pub(crate) fn allowed(kind: &Kind) -> String {
    match kind {
        Kind::Group | Kind::Any => "elements".to_owned(),
        Kind::Marker => "no content".to_owned(),
        Kind::Flag => "true or false".to_owned(),
        Kind::Number(Number {
            min, max: i64::MAX, ..
        }) => format!("an integer of at least {min}"),
        Kind::Number(Number { min, max, .. }) => format!("an integer from {min} to {max}"),
        Kind::Bytes(0) => "a size such as 1048576, 512MiB or 2GB".to_owned(),
        Kind::Bytes(min) => format!(
            "a size of at least {}, such as 536870912, 512MiB or 2GB",
            ByteSize(*min)
        ),
        Kind::Rate => "a number above 0".to_owned(),
        Kind::Decimal(min, max) => format!("a number from {min} to {max}"),
        Kind::Choice(words) => words.join(" or "),
        Kind::Text | Kind::Secret => "non-empty text".to_owned(),
    }
}
