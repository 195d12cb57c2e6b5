//! `ConnectionDetails` are stored as the names of a certificate.
//!
//! The mount point is a further alternative name, and the login follows it in the same name. Every
//! command, record and backup that has the facts of a connection uses this encoding.

use bytestring::ByteString;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::lazy_box::LazyBox;
use crate::signal::ConnectionDetails;

/// Begins the name that holds the mount point.
const MOUNT_POINT: &str = "\0mount-point/";
/// Separates the login from the mount point, which cannot contain it. It also follows the login if
/// the certificate has an empty list of names.
const SEPARATOR: char = '\0';

#[derive(Default, Serialize, Deserialize)]
struct Names {
    common_name: Option<ByteString>,
    subject_alternative_names: Option<Vec<ByteString>>,
}

impl Serialize for LazyBox<ConnectionDetails> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.get()
            .map(Names::from)
            .unwrap_or_default()
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LazyBox<ConnectionDetails> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(ConnectionDetails::from(Names::deserialize(deserializer)?).into())
    }
}

impl From<&ConnectionDetails> for Names {
    fn from(details: &ConnectionDetails) -> Self {
        let mut list = details.subject_alternative_names.clone();
        let last = list.as_ref().and_then(|names| names.last());
        // An empty mount point keeps a name of the certificate from being decoded as one.
        if details.mount_point.is_some()
            || details.login.is_some()
            || last.is_some_and(|name| name.starts_with(MOUNT_POINT))
        {
            let mount_point = details.mount_point.as_deref().unwrap_or_default();
            let login_len = details.login.as_ref().map_or(0, |login| 1 + login.len());
            // Each log entry and record of a client with a Will has this, and `format!` would grow it.
            let mut name = String::with_capacity(MOUNT_POINT.len() + mount_point.len() + login_len);
            name.extend([MOUNT_POINT, mount_point]);
            if let Some(login) = &details.login {
                name.push(SEPARATOR);
                name.push_str(login);
                name.extend(
                    list.as_ref()
                        .is_some_and(Vec::is_empty)
                        .then_some(SEPARATOR),
                );
            }
            list.get_or_insert_default().push(name.into());
        }
        Self {
            common_name: details.common_name.clone(),
            subject_alternative_names: list,
        }
    }
}

impl From<Names> for ConnectionDetails {
    fn from(names: Names) -> Self {
        let mut details = Self {
            common_name: names.common_name,
            subject_alternative_names: names.subject_alternative_names,
            ..Self::default()
        };
        let list = &mut details.subject_alternative_names;
        let last = list
            .as_mut()
            .and_then(|names| names.pop_if(|it| it.starts_with(MOUNT_POINT)));
        let Some(text) = last.as_ref().and_then(|it| it.strip_prefix(MOUNT_POINT)) else {
            return details;
        };
        let (mount_point, login) = text.split_once(SEPARATOR).unzip();
        let mount_point = mount_point.unwrap_or(text);
        let with_empty_list = login.and_then(|login| login.strip_suffix(SEPARATOR));
        list.take_if(|names| names.is_empty() && with_empty_list.is_none());
        details.mount_point = (!mount_point.is_empty()).then(|| mount_point.into());
        details.login = with_empty_list.or(login).map(Into::into);
        details
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::ProtocolVersion;
    use crate::signal::ConnectionFacts;

    /// The stored layout of `ConnectionFacts`.
    #[derive(Serialize)]
    struct First {
        client_id: ByteString,
        client_id_assigned: bool,
        client_ip: Option<ByteString>,
        node_ip: Option<ByteString>,
        listener_port: Option<u16>,
        secure: bool,
        protocol: ProtocolVersion,
        username: Option<ByteString>,
        tls_common_name: Option<ByteString>,
        tls_subject_alternative_names: Option<Vec<ByteString>>,
        connected_at_ms: u64,
    }

    #[test]
    fn facts_are_encoded_as_they_always_were() {
        let names = [
            (None, None),
            (Some("cn".into()), None),
            (None, Some(vec!["a".into(), "b".into()])),
            (None, Some(Vec::new())),
        ];
        for (tls_common_name, tls_subject_alternative_names) in names {
            let mut facts = ConnectionFacts {
                client_id: "c".into(),
                client_id_assigned: true,
                client_ip: Some("192.0.2.1".into()),
                node_ip: None,
                listener_port: Some(1883),
                secure: true,
                protocol: ProtocolVersion::V5,
                username: Some("u".into()),
                details: LazyBox::default(),
                connected_at_ms: 7,
            };
            facts.set_certificate_names(
                tls_common_name.clone(),
                tls_subject_alternative_names.clone(),
            );
            let first = First {
                client_id: "c".into(),
                client_id_assigned: true,
                client_ip: Some("192.0.2.1".into()),
                node_ip: None,
                listener_port: Some(1883),
                secure: true,
                protocol: ProtocolVersion::V5,
                username: Some("u".into()),
                tls_common_name,
                tls_subject_alternative_names,
                connected_at_ms: 7,
            };
            let config = bincode::config::standard();
            let bytes = bincode::serde::encode_to_vec(&facts, config).unwrap();
            assert_eq!(
                bytes,
                bincode::serde::encode_to_vec(&first, config).unwrap()
            );
            assert_eq!(
                bincode::serde::decode_from_slice::<ConnectionFacts, _>(&bytes, config).unwrap(),
                (facts, bytes.len())
            );
        }
    }

    fn details(
        list: Option<&[&str]>,
        mount_point: Option<&str>,
        login: Option<&str>,
    ) -> ConnectionDetails {
        ConnectionDetails {
            common_name: None,
            subject_alternative_names: list.map(names),
            mount_point: mount_point.map(Into::into),
            login: login.map(Into::into),
        }
    }

    fn names(list: &[&str]) -> Vec<ByteString> {
        list.iter().map(|name| ByteString::from(*name)).collect()
    }

    #[test]
    fn the_mount_point_and_the_login_stay_apart_from_the_names_of_a_certificate() {
        let (acme, login) = (Some("acme/"), Some("{}"));
        let cases: [(_, &[&str]); 6] = [
            (details(None, None, login), &["\0mount-point/\0{}"]),
            (details(None, acme, login), &["\0mount-point/acme/\0{}"]),
            (details(Some(&[]), None, login), &["\0mount-point/\0{}\0"]),
            (details(None, acme, None), &["\0mount-point/acme/"]),
            (
                details(Some(&["a"]), acme, None),
                &["a", "\0mount-point/acme/"],
            ),
            (
                details(Some(&["\0mount-point/other/"]), None, None),
                &["\0mount-point/other/", "\0mount-point/"],
            ),
        ];
        for (details, encoded) in cases {
            let stored = Names::from(&details);
            assert_eq!(stored.subject_alternative_names, Some(names(encoded)));
            assert_eq!(ConnectionDetails::from(stored), details);
        }
    }
}
