//! Checks the names of channels, and matches them against a search.

use troupemq_core::replica::channel::{ChannelKey, Pattern};

use super::{ChannelError, Result};

/// The longest name of a channel or group.
pub(crate) const NAME_BYTES_MAX: usize = 1024;

/// Checks a name, in KubeMQ's order.
pub(in crate::patterns) fn check(pattern: Pattern, name: &str) -> Result<()> {
    let error = if name.len() > NAME_BYTES_MAX {
        return Err(ChannelError::NameTooLong);
    } else if name.is_empty() {
        ChannelError::EmptyName
    } else if name.ends_with('.') {
        ChannelError::NameEndsWithDot
    } else if name.contains(|c: char| c.is_whitespace() || c.is_control()) {
        ChannelError::SpaceInName
    } else if name.contains(['*', '>']) {
        ChannelError::WildcardInName
    } else {
        return Ok(());
    };
    Err(if pattern == Pattern::Queues {
        ChannelError::InvalidQueueName
    } else {
        error
    })
}

pub(in crate::patterns) fn key(pattern: Pattern, name: &str) -> Result<ChannelKey> {
    check(pattern, name).map(|()| ChannelKey::new(pattern, name))
}

/// Whether the name contains the search, or matches it as a pattern with `*` and `>`.
pub(super) fn is_found(name: &str, search: &str) -> bool {
    if !search.contains(['*', '>']) {
        return name.contains(search);
    }
    let mut tokens = name.split('.');
    for wanted in search.split('.') {
        match tokens.next() {
            Some(_) if wanted == ">" => return true,
            Some(token) if wanted == "*" || wanted == token => {}
            Some(_) | None => return false,
        }
    }
    tokens.next().is_none()
}

/// The offset basis of FNV-1a.
pub(in crate::patterns) const HASH_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// The FNV-1a hash of a name, which is the same on all nodes.
pub(in crate::patterns) fn hash(basis: u64, name: &str) -> u64 {
    name.bytes().fold(basis, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_names_get_kubemqs_errors() {
        let number = |pattern, name: &str| {
            check(pattern, name)
                .err()
                .map(|error| error.to_string()[..9].to_owned())
        };
        for (name, expected) in [
            ("", 102),
            ("a b.", 119),
            ("a *", 108),
            ("a\0", 108),
            ("a.*", 107),
            ("a.>", 107),
        ] {
            assert_eq!(
                number(Pattern::Store, name),
                Some(format!("Error {expected}")),
                "{name:?}"
            );
            assert_eq!(
                number(Pattern::Queues, name).as_deref(),
                Some("Error 120"),
                "{name:?}"
            );
        }
        assert_eq!(check(Pattern::Queues, &"é".repeat(512)), Ok(()));
        assert_eq!(
            check(Pattern::Queues, &"x".repeat(1025)),
            Err(ChannelError::NameTooLong)
        );
    }

    #[test]
    fn a_search_is_a_substring_or_a_pattern() {
        let found = |search| ["foo", "foo.bar", "foo.bar.zoo"].map(|name| is_found(name, search));
        assert_eq!(found(""), [true; 3]);
        assert_eq!(found("o.b"), [false, true, true]);
        assert_eq!(found("foo.*"), [false, true, false]);
        assert_eq!(found("foo.>"), [false, true, true]);
        assert_eq!(found(">"), [true; 3]);
    }
}
