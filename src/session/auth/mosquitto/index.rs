//! The indexes of an ACL's long lists of rules.

use std::collections::HashMap;
use std::ops::Deref;

use troupemq_core::routing::FilterIndex;

use crate::config::mosquitto::{AclRule, PolicyFiles};

/// A policy's files, with an index for each list that is too long to scan.
pub(super) struct IndexedFiles {
    files: PolicyFiles,
    pub(super) anonymous: Option<FilterIndex>,
    pub(super) users: HashMap<String, FilterIndex>,
    pub(super) patterns: Option<FilterIndex>,
}

impl IndexedFiles {
    pub(super) fn new(files: PolicyFiles) -> Self {
        let index = |rules: &[AclRule], placeholder| {
            (rules.len() > FilterIndex::SCANNED_MAX)
                .then(|| FilterIndex::new(rules.iter().map(|rule| &rule.filter), placeholder))
        };
        let acl = files.acl.as_ref();
        let users = acl.into_iter().flat_map(|acl| &acl.users);
        Self {
            anonymous: acl.and_then(|acl| index(&acl.anonymous, None)),
            users: users
                .filter_map(|(name, rules)| index(rules, None).map(|it| (name.clone(), it)))
                .collect(),
            patterns: acl.and_then(|acl| index(&acl.patterns, Some('%'))),
            files,
        }
    }
}

impl Deref for IndexedFiles {
    type Target = PolicyFiles;

    fn deref(&self) -> &PolicyFiles {
        &self.files
    }
}
