//! The key of a session, which keeps the client ids of tenants apart.
//!
//! A key has the form `mount:<prefix>#<client id>`, and is a data format. It is printable because
//! it takes the place of the client id in topics, User Properties, URLs and database rows. A prefix
//! has no `#`, so a key splits in only one way. On a node without mount points, every key is just
//! the client id.

use bytestring::ByteString;
use troupemq_core::tenant::{KEY_SEPARATOR, KEY_START, key_parts as parts};

/// The key of a session on a node with mount points. Without a prefix it is the client id. An id
/// that has the form of a key is wrapped even then, so that no client can name the session of a
/// tenant.
pub(crate) fn session_key(prefix: &str, client_id: &ByteString) -> ByteString {
    wrapped(prefix, client_id).unwrap_or_else(|| client_id.clone())
}

/// The prefix in a key, and the id that the client knows.
pub fn split_key(key: &str) -> (Option<&str>, &str) {
    parts(key).map_or((None, key), |(prefix, client_id)| {
        ((!prefix.is_empty()).then_some(prefix), client_id)
    })
}

/// The id that the client of a stored session knows. Unlike [`split_key`], it leaves an id whole
/// that only looks like the key of a tenant. `prefix` is that of the session.
pub fn own_client_id<'a>(key: &'a str, prefix: Option<&str>) -> &'a str {
    match parts(key) {
        Some(("", id)) if parts(id).is_some() => id,
        Some((named, id)) if Some(named) == prefix => id,
        _ => key,
    }
}

/// The key, if it differs from the client id.
pub(crate) fn wrapped(prefix: &str, client_id: &str) -> Option<ByteString> {
    (!prefix.is_empty() || parts(client_id).is_some()).then(|| {
        [KEY_START, prefix, KEY_SEPARATOR, client_id]
            .concat()
            .into()
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_form_of_a_key_is_fixed() {
        assert_eq!(
            session_key("acme/", &"sensor-1".into()),
            "mount:acme/#sensor-1"
        );
        assert_eq!(
            session_key("", &"mount:acme/#sensor-1".into()),
            "mount:#mount:acme/#sensor-1"
        );
        for id in ["sensor-1", "mount:1", "acme/#1"] {
            assert_eq!(session_key("", &id.into()), id);
        }
    }

    #[test]
    fn a_stored_id_that_only_looks_like_a_key_stays_whole() {
        for id in ["mount:a/#c", "mount:#c"] {
            assert_eq!(own_client_id(id, None), id);
        }
    }

    proptest! {
        #[test]
        fn a_key_splits_into_its_prefix_and_client_id(prefix in "(mount:|a|/){0,3}", id in "(mount:|a|/|#){1,5}") {
            let key = session_key(&prefix, &id.as_str().into());
            prop_assert_eq!(own_client_id(&key, split_key(&key).0), id.as_str());
            prop_assert_eq!(
                split_key(&key),
                ((!prefix.is_empty()).then_some(prefix.as_str()), id.as_str())
            );
        }
    }
}
