//! The parts of `ConnectionFacts` that most connections lack: the names in the certificate, the
//! mount point, and the login that a Will is checked against.
//!
//! The fields and the encoding of `ConnectionFacts` are released. The mount point is therefore kept
//! here, and is encoded as a further alternative name. Every command, record and backup that has
//! the facts then has the mount point too. The login follows it in the same name.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::ConnectionFacts;

/// Begins the encoded name that holds the mount point. It is part of the data format.
const MOUNT_POINT: &str = "\0mount-point/";
/// Separates the login from the mount point, which cannot contain it. It also follows the login if
/// the certificate has an empty list of names.
const SEPARATOR: char = '\0';

/// The names in the client's certificate. They are boxed because most connections have none, and
/// are encoded as two plain fields.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Names", into = "Names")]
pub struct TlsNames(Option<Box<Parts>>);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Parts {
    names: Names,
    /// Empty if the client has none.
    mount_point: Box<str>,
    login: Option<Box<str>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Names {
    common_name: Option<ByteString>,
    subject_alternative_names: Option<Vec<ByteString>>,
}

impl TlsNames {
    pub fn new(
        common_name: Option<ByteString>,
        subject_alternative_names: Option<Vec<ByteString>>,
    ) -> Self {
        Self::of(
            Names {
                common_name,
                subject_alternative_names,
            },
            "",
        )
    }

    pub fn common_name(&self) -> Option<&str> {
        self.0.as_ref()?.names.common_name.as_deref()
    }

    pub fn subject_alternative_names(&self) -> Option<&[ByteString]> {
        self.0.as_ref()?.names.subject_alternative_names.as_deref()
    }

    /// The sizes of all allocations.
    pub(crate) fn allocations(&self) -> impl Iterator<Item = usize> {
        self.0.iter().flat_map(|parts| {
            let alternatives = parts
                .names
                .subject_alternative_names
                .as_deref()
                .unwrap_or_default();
            let names = alternatives.iter().chain(&parts.names.common_name);
            let login = parts.login.as_deref().map_or(0, str::len);
            names.map(|name| name.len()).chain([
                size_of::<Parts>(),
                size_of_val(alternatives),
                parts.mount_point.len(),
                login,
            ])
        })
    }

    fn of(mut names: Names, mount_point: &str) -> Self {
        if !mount_point.is_empty() {
            // Beside a mount point, the encoding cannot tell an empty list from none.
            names
                .subject_alternative_names
                .take_if(|names| names.is_empty());
        } else if names == Names::default() {
            return Self(None);
        }
        Self(Some(Box::new(Parts {
            names,
            mount_point: mount_point.into(),
            login: None,
        })))
    }
}

impl ConnectionFacts {
    /// What the server has recorded of the client's login. A Will that has one is checked when it is
    /// due.
    #[inline]
    pub fn login(&self) -> Option<&str> {
        self.tls.0.as_ref()?.login.as_deref()
    }

    /// The text must not contain U+0000. Set the mount point first.
    pub fn set_login(&mut self, login: &str) {
        self.tls.0.get_or_insert_default().login = Some(login.into());
    }

    /// The facts as a backup has them, whose format has no login.
    #[must_use]
    pub fn without_login(&self) -> Self {
        let mut facts = self.clone();
        facts.set_mount_point(self.mount_point().unwrap_or_default());
        facts
    }

    /// The prefix of the client's topics.
    #[inline]
    pub fn mount_point(&self) -> Option<&str> {
        Some(&*self.tls.0.as_ref()?.mount_point).filter(|prefix| !prefix.is_empty())
    }

    /// Assigning to `tls` removes the mount point again.
    pub fn set_mount_point(&mut self, prefix: &str) {
        self.tls = TlsNames::of(
            self.tls
                .0
                .take()
                .map(|parts| parts.names)
                .unwrap_or_default(),
            prefix,
        );
    }
}

impl From<Names> for TlsNames {
    fn from(mut names: Names) -> Self {
        let last = names
            .subject_alternative_names
            .as_mut()
            .and_then(|names| names.pop_if(|it| it.starts_with(MOUNT_POINT)));
        let Some(text) = last
            .as_ref()
            .and_then(|name| name.strip_prefix(MOUNT_POINT))
        else {
            return Self::of(names, "");
        };
        let Some((mount_point, login)) = text.split_once(SEPARATOR) else {
            return Self::of(names, text);
        };
        let with_empty_list = login.strip_suffix(SEPARATOR);
        names
            .subject_alternative_names
            .take_if(|names| names.is_empty() && with_empty_list.is_none());
        Self(Some(Box::new(Parts {
            names,
            mount_point: mount_point.into(),
            login: Some(with_empty_list.unwrap_or(login).into()),
        })))
    }
}

impl From<TlsNames> for Names {
    fn from(tls: TlsNames) -> Self {
        let Some(parts) = tls.0 else {
            return Self::default();
        };
        let Parts {
            mut names,
            mount_point,
            login,
        } = *parts;
        if let Some(login) = login {
            let list = &mut names.subject_alternative_names;
            // Each log entry and record of a client with a Will has this, and `format!` would grow it.
            let mut name =
                String::with_capacity(MOUNT_POINT.len() + mount_point.len() + 1 + login.len());
            name.extend([MOUNT_POINT, &*mount_point]);
            name.push(SEPARATOR);
            name.push_str(&login);
            name.extend(
                list.as_ref()
                    .is_some_and(Vec::is_empty)
                    .then_some(SEPARATOR),
            );
            list.get_or_insert_default().push(name.into());
            return names;
        }
        // An empty mount point keeps a name of the certificate from being decoded as one.
        let last = names
            .subject_alternative_names
            .as_ref()
            .and_then(|names| names.last());
        if !mount_point.is_empty() || last.is_some_and(|name| name.starts_with(MOUNT_POINT)) {
            names
                .subject_alternative_names
                .get_or_insert_default()
                .push(format!("{MOUNT_POINT}{mount_point}").into());
        }
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_follows_the_mount_point_and_keeps_an_empty_list_of_names() {
        for (list, mount_point, encoded) in [
            (None, "", "\0mount-point/\0{}"),
            (None, "acme/", "\0mount-point/acme/\0{}"),
            (Some(Vec::new()), "", "\0mount-point/\0{}\0"),
        ] {
            let tls = TlsNames(Some(Box::new(Parts {
                names: Names {
                    common_name: None,
                    subject_alternative_names: list,
                },
                mount_point: mount_point.into(),
                login: Some("{}".into()),
            })));
            let names = Names::from(tls.clone());
            assert_eq!(names.subject_alternative_names, Some(vec![encoded.into()]));
            assert_eq!(TlsNames::from(names), tls);
        }
    }

    #[test]
    fn the_encoding_keeps_the_mount_point_apart_from_the_names_of_a_certificate() {
        let names = |list: &[&str]| Names {
            common_name: None,
            subject_alternative_names: (!list.is_empty())
                .then(|| list.iter().map(|name| ByteString::from(*name)).collect()),
        };
        let cases: [(&[&str], &str, &[&str]); 3] = [
            (&[], "acme/", &["\0mount-point/acme/"]),
            (&["a"], "acme/", &["a", "\0mount-point/acme/"]),
            (
                &["\0mount-point/other/"],
                "",
                &["\0mount-point/other/", "\0mount-point/"],
            ),
        ];
        for (own, mount_point, encoded) in cases {
            let tls = TlsNames::of(names(own), mount_point);
            assert_eq!(Names::from(tls.clone()), names(encoded));
            assert_eq!(TlsNames::from(names(encoded)), tls);
        }
    }
}
