//! The parts of `ConnectionFacts` that most connections lack.

use bytestring::ByteString;

use super::ConnectionFacts;

/// See `ConnectionFacts::details`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionDetails {
    /// From the client's certificate, like the alternative names.
    pub(crate) common_name: Option<ByteString>,
    pub(crate) subject_alternative_names: Option<Vec<ByteString>>,
    /// Never empty.
    pub(crate) mount_point: Option<Box<str>>,
    pub(crate) login: Option<Box<str>>,
}

impl ConnectionDetails {
    /// The sizes of all allocations, its own included.
    pub(crate) fn allocations(&self) -> impl Iterator<Item = usize> {
        let alternatives = self
            .subject_alternative_names
            .as_deref()
            .unwrap_or_default();
        let names = alternatives.iter().chain(&self.common_name);
        let texts = self.mount_point.iter().chain(&self.login);
        names
            .map(|name| name.len())
            .chain(texts.map(|text| text.len()))
            .chain([size_of::<Self>(), size_of_val(alternatives)])
    }

    /// A client with a mount point has no empty list of names, because a replica could not store
    /// the difference from none.
    fn normalize(&mut self) {
        self.subject_alternative_names
            .take_if(|names| names.is_empty() && self.mount_point.is_some());
    }
}

impl ConnectionFacts {
    /// The common name in the client's certificate.
    pub fn common_name(&self) -> Option<&str> {
        self.details.get()?.common_name.as_deref()
    }

    pub fn subject_alternative_names(&self) -> Option<&[ByteString]> {
        self.details.get()?.subject_alternative_names.as_deref()
    }

    pub fn set_certificate_names(
        &mut self,
        common_name: Option<ByteString>,
        subject_alternative_names: Option<Vec<ByteString>>,
    ) {
        self.change_details(|details| {
            details.common_name = common_name;
            details.subject_alternative_names = subject_alternative_names;
        });
    }

    /// The prefix of the client's topics.
    #[inline]
    pub fn mount_point(&self) -> Option<&str> {
        self.details.get()?.mount_point.as_deref()
    }

    /// An empty prefix means none.
    pub fn set_mount_point(&mut self, prefix: &str) {
        let prefix = (!prefix.is_empty()).then(|| prefix.into());
        self.change_details(|details| details.mount_point = prefix);
    }

    /// What the server has recorded of the client's login. A Will that has one is checked when it is
    /// due.
    #[inline]
    pub fn login(&self) -> Option<&str> {
        self.details.get()?.login.as_deref()
    }

    /// The text must not contain U+0000.
    pub fn set_login(&mut self, login: &str) {
        self.details.get_mut().login = Some(login.into());
    }

    /// The facts as a backup has them, whose format has no login.
    #[must_use]
    pub(crate) fn without_login(&self) -> Self {
        let mut facts = self.clone();
        facts.change_details(|details| details.login = None);
        facts
    }

    fn change_details(&mut self, change: impl FnOnce(&mut ConnectionDetails)) {
        let mut details = self.details.take();
        change(&mut details);
        details.normalize();
        self.details = details.into();
    }
}
