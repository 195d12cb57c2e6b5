//! Texts with `${{name}}` placeholders that are filled in for each client: mount points, and the
//! fields of HTTP requests.
//!
//! An unknown placeholder is an error. `rbac::Template` keeps it as text, as HiveMQ does.

use crate::attributes;

/// Stands for all attributes in a list of allowed placeholders.
pub const ATTRIBUTE: &str = "attr.NAME";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// Never empty.
    Text(String),
    Placeholder(&'static str),
    /// `${{attr.NAME}}`, or `${{client_attrs.NAME}}` as EMQX names it.
    Attribute(String),
}

/// Splits a text at its placeholders. The error repeats nothing from the text, which may be a
/// secret.
pub fn parse(text: &str, allowed: &[&'static str]) -> Result<Vec<Piece>, String> {
    let literal = |text: &str| (!text.is_empty()).then(|| Piece::Text(text.to_owned()));
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some((before, inside)) = rest.split_once("${{") {
        let (name, after) = inside
            .split_once("}}")
            .ok_or("has a placeholder that is not closed; end it with }}")?;
        pieces.extend(literal(before));
        pieces.push(placeholder(name, allowed).ok_or_else(|| {
            format!("has an unknown placeholder; allowed: {}", list(allowed, ""))
        })?);
        rest = after;
    }
    pieces.extend(literal(rest));
    if pieces
        .iter()
        .any(|piece| matches!(piece, Piece::Text(text) if text.contains("{{")))
    {
        return Err("has {{ without $, which would be the same text for all clients; begin a placeholder with ${{".to_owned());
    }
    Ok(pieces)
}

/// Lists placeholders as a user writes them, each between two `quote`s.
pub fn list(names: &[&str], quote: &str) -> String {
    names
        .iter()
        .map(|name| [quote, "${{", *name, "}}", quote].concat())
        .collect::<Vec<_>>()
        .join(", ")
}

/// Whether `${name}` is a value of the client in EMQX. Here, it is an environment variable.
pub(crate) fn is_emqx_placeholder(name: &str) -> bool {
    attribute(name).is_some()
        || matches!(
            name,
            "clientid" | "username" | "password" | "peerhost" | "listener" | "cert_common_name"
        )
        || matches!(name, "mountpoint" | "topic" | "action" | "qos" | "retain")
}

/// The attributes that a valid text uses.
pub fn attribute_names(text: &str) -> impl Iterator<Item = &str> {
    text.split("${{")
        .skip(1)
        .filter_map(|inside| attribute(inside.split_once("}}")?.0))
}

fn placeholder(name: &str, allowed: &[&'static str]) -> Option<Piece> {
    match attribute(name) {
        Some(name) => allowed
            .contains(&ATTRIBUTE)
            .then(|| Piece::Attribute(name.to_owned())),
        None => allowed
            .iter()
            .copied()
            .find(|known| *known == name)
            .map(Piece::Placeholder),
    }
}

fn attribute(placeholder: &str) -> Option<&str> {
    let name = placeholder
        .strip_prefix("attr.")
        .or_else(|| placeholder.strip_prefix("client_attrs."));
    name.filter(|name| attributes::is_name(name))
}
