//! Fuzzes templates and paths into JSON.

use crate::template::{Json, Piece, as_json, split, steps};

/// Reads `text` as a template, and as a line with a path followed by JSON.
pub fn template(text: &str) {
    let mut joined = String::new();
    for piece in split(text, troupemq_config::is_column_placeholder) {
        match piece {
            Piece::Text(literal) => joined.push_str(literal),
            Piece::Placeholder(name) => joined.extend(["${", name, "}"]),
        }
    }
    assert_eq!(joined, text);

    let (path, json) = text.split_once('\n').unwrap_or(("", text));
    let path = steps(path, '.').unwrap_or_default();
    if let Ok(found) = Json::new(json.as_bytes()).text_at(&path) {
        assert!(as_json(json.as_bytes()).is_some());
        assert!(found.is_none_or(|value| str::from_utf8(&value).is_ok()));
    }
}
