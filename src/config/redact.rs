//! Keeps secrets out of diagnostics: the content of secret elements, and values from placeholders.

use crate::render::MASK;

/// Element names that are secret in every file, in addition to those of a `Rule::secret`.
/// `secret-file` is listed because a user may write the secret there by mistake.
pub(super) const SECRETS: &[&str] = &[
    "password",
    "password-hash",
    "private-key-password",
    "secret",
    "secret-file",
    "client-secret",
    "scram-sha-256",
    "scram-sha-512",
];

/// Replaces a value.
pub(super) const VALUE: &str = "a value that is not shown because it may be a secret";
/// Replaces the name of an element or attribute.
pub(super) const NAME: &str = "(not shown)";

/// Whether `name` is plausible. A tag without its `>` swallows the following text into its name.
pub(super) fn is_name(name: &str) -> bool {
    !name.contains(['<', '>', '/', '&', '"', '\'', '='])
}

/// Removes the parts of a URL that may contain a key: all but the origin. Of a path, it removes the
/// query.
pub(super) fn url(text: &str) -> String {
    match url::Url::parse(text) {
        Ok(url) => format!("{}/{MASK}", url.origin().ascii_serialization()),
        Err(_) => match text.split_once('?') {
            Some((path, _)) => format!("{path}?{MASK}"),
            None => text.to_owned(),
        },
    }
}

#[cfg(test)]
#[path = "redact_test.rs"]
mod tests;
