//! Keeps text from clients harmless on a terminal.

use std::fmt::Write;

/// Whether a character can control a terminal, end a line or reorder text.
pub fn is_unsafe_to_show(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the unsafe characters that JSON allows in strings. The value stays the same.
pub fn escape_json(json: &str) -> String {
    json.chars()
        .fold(String::with_capacity(json.len()), |mut escaped, c| {
            // Lower ones are white space between values, or escaped already.
            if c > '~' && is_unsafe_to_show(c) {
                _ = write!(escaped, "\\u{:04x}", u32::from(c));
            } else {
                escaped.push(c);
            }
            escaped
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = json!({ "a\u{202e}": "\\\u{9b}\u{7f}\u{1b}é" });
        let escaped = escape_json(&format!("{value:#}"));
        assert_eq!(
            escaped,
            "{\n  \"a\\u202e\": \"\\\\\\u009b\\u007f\\u001bé\"\n}"
        );
        assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap(), value);
    }
}
