//! Users.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::CryptoRng;
use rand::distr::{Alphanumeric, SampleString};
use troupemq_config::attributes;
use troupemq_core::replica::access;
use troupemq_session::auth::built_in::{ROLE, USER, UserRecord, hashes, is_client_id_pattern};
use troupemq_session::auth::password::PASSWORD_LEN_MAX;
use troupemq_session::auth::scram::Mechanism;

use super::{check_name, subject};
use crate::rest::ApiError;
use crate::rest::model::{GeneratedPassword, Precondition, Tagged, User, UserRequest, entity_tag};
use crate::service::scan::CHUNK_MAX;
use crate::service::typed_text::padding_warning;
use crate::service::{Admin, Cursor, Listing, blocking};

const ROLES_MAX: usize = 64;
const CLIENT_IDS_MAX: usize = 64;
pub(super) const ATTRIBUTES_MAX: usize = 32;

/// The warning for a name that contains `/`.
pub(super) const NESTED_NAME: &str = "a permission with ${{username}} allows nothing for a name with /; give such a user a role \
                                      with its own topics";

/// A password as it was given. It has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Secret {
    Password(Box<[u8]>),
    Generated(GeneratedPassword),
    /// In the form of `UserRecord::hashes`.
    Hashes(String),
}

impl Secret {
    pub(super) fn new(password: Option<&str>, hash: Option<&str>) -> Result<Option<Self>, String> {
        match (password, hash) {
            (None, None) => Ok(None),
            (Some(_), Some(_)) => {
                Err("there is both a password and a password hash; give one of them".to_owned())
            }
            (Some(password), None) => Self::of_password(password.as_bytes()).map(Some),
            (None, Some(hash)) => hashes::of_text(hash)
                .map(|hashes| Some(Self::Hashes(hashes)))
                .ok_or_else(|| {
                    "the password hash is invalid; allowed: the output of `troupemq password hash` or of mosquitto_passwd".to_owned()
                }),
        }
    }

    /// Letters and digits need no quoting in a shell, a URL or a spreadsheet.
    pub(super) fn generate(random: &mut impl CryptoRng) -> (Self, GeneratedPassword) {
        let password = GeneratedPassword(Alphanumeric.sample_string(random, hashes::GENERATED_LEN));
        (Self::Generated(password.clone()), password)
    }

    /// Like `generate`, for a user that will not log in with SCRAM. It is hashed in microseconds.
    pub(super) fn generate_without_scram(random: &mut impl CryptoRng) -> (Self, GeneratedPassword) {
        let (_, password) = Self::generate(random);
        let hashes = hashes::of_generated_without_scram(password.0.as_bytes(), &rand::random());
        (Self::Hashes(hashes), password)
    }

    /// Like `new`, for a row of an import, which may also have a hash of EMQX.
    pub(super) fn of_row(
        password: Option<&str>,
        hash: Option<&str>,
        salt: Option<&str>,
    ) -> Result<Option<Self>, String> {
        match (password, hash, salt) {
            (None, Some(hash), _) => hashes::of_text(hash)
                .or_else(|| hashes::of_emqx(hash, salt.unwrap_or_default()))
                .map(|hashes| Some(Self::Hashes(hashes)))
                .ok_or_else(|| {
                    "the password hash is invalid; allowed: the output of `troupemq password hash` or of mosquitto_passwd, or \
                     EMQX's sha256, sha512 or bcrypt"
                        .to_owned()
                }),
            (Some(_), None, Some(_)) => Err("the password has a salt, so it seems to be a hash; give it as password_hash".to_owned()),
            _ => Self::new(password, hash),
        }
    }

    pub(super) fn of_password(password: &[u8]) -> Result<Self, String> {
        if (1..=PASSWORD_LEN_MAX).contains(&password.len()) {
            return Ok(Self::Password(password.into()));
        }
        Err(format!(
            "the password must have 1 to {PASSWORD_LEN_MAX} bytes"
        ))
    }

    /// Computes for milliseconds. A password that the user already has keeps its hashes, so that
    /// its clients stay connected.
    pub(super) fn into_hashes(self, present: Option<&str>, iterations: NonZeroU32) -> String {
        let password = match self {
            Self::Hashes(hashes) => return hashes,
            Self::Generated(password) => {
                return hashes::of_generated(password.0.as_bytes(), &rand::random(), iterations);
            }
            Self::Password(password) => password,
        };
        let has_scram = |hashes: &&str| {
            hashes::verifier(hashes, Mechanism::Sha256)
                .is_some_and(|it| it.iterations == iterations.get())
        };
        let kept = present
            .map(|text| UserRecord::decode(text).hashes)
            .filter(has_scram)
            .filter(|kept| hashes::verify(kept, &password));
        kept.map_or_else(
            || hashes::of_password(&password, &rand::random(), iterations),
            str::to_owned,
        )
    }
}

/// The new values of a user. `None` keeps the present one.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) secret: Option<Secret>,
    pub(super) roles: Option<Vec<String>>,
    pub(super) is_enabled: Option<bool>,
    pub(super) client_ids: Option<Vec<String>>,
    /// The attributes to set.
    pub(super) attributes: Vec<(String, String)>,
    pub(super) removes_other_attributes: bool,
}

impl Change {
    /// `has_password` tells whether the user can do without a new one.
    pub(super) fn check(
        &self,
        name: &str,
        has_password: bool,
        is_role: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        check_name(name).map_err(|why| format!("the user name {why}"))?;
        if name.contains(['#', '+']) {
            return Err(
                "the user name contains # or +, which would be a wildcard in a permission"
                    .to_owned(),
            );
        }
        let roles = self.roles.as_deref().unwrap_or_default();
        if roles.len() > ROLES_MAX {
            return Err(format!("a user can have at most {ROLES_MAX} roles"));
        }
        if let Some(unknown) = roles.iter().find(|id| !is_role(id)) {
            return Err(format!(
                "there is no role {:?}; create it first",
                &unknown[..unknown.floor_char_boundary(64)]
            ));
        }
        let client_ids = self.client_ids.as_deref().unwrap_or_default();
        if client_ids.len() > CLIENT_IDS_MAX {
            return Err(format!(
                "a user can have at most {CLIENT_IDS_MAX} client ids; use a pattern that ends with *"
            ));
        }
        for id in client_ids {
            check_name(id).map_err(|why| format!("a client id {why}"))?;
            if !is_client_id_pattern(id) {
                return Err(
                    "a client id is not a valid pattern; allowed: ${{username}} anywhere, and * at the end".to_owned(),
                );
            }
        }
        if self.secret.is_none() && !has_password {
            Err("the password is missing; a user can do without one only if tokens or client certificates are configured for logins".to_owned())
        } else {
            Ok(())
        }
    }

    pub(super) fn check_attributes(&self, present: Option<&str>) -> Result<(), String> {
        for (name, value) in &self.attributes {
            check_attribute_name(name)?;
            if value.len() > attributes::VALUE_BYTES_MAX {
                return Err(format!(
                    "the attribute {name} is longer than {} bytes",
                    attributes::VALUE_BYTES_MAX
                ));
            }
            if value.contains(char::is_control) {
                return Err(format!(
                    "the attribute {name} contains a line break or another control character"
                ));
            }
        }
        let present = present.map(UserRecord::decode).unwrap_or_default();
        if self.merge_attributes(present.attributes).len() > ATTRIBUTES_MAX {
            return Err(format!(
                "a user can have at most {ATTRIBUTES_MAX} attributes"
            ));
        }
        Ok(())
    }

    /// The result is sorted by name, so that equal attributes give an equal record.
    fn merge_attributes<'a>(&'a self, present: Vec<(&'a str, &'a str)>) -> Vec<(&'a str, &'a str)> {
        let kept = present
            .into_iter()
            .filter(|_| !self.removes_other_attributes);
        let mut merged: BTreeMap<&str, &str> = kept.collect();
        merged.extend(
            self.attributes
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_str())),
        );
        merged.into_iter().collect()
    }

    pub(super) fn attribute_bytes(&self) -> usize {
        self.attributes
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum()
    }

    /// Whether a user loses a role, gets other client ids, is disabled, or is enabled again, with
    /// roles that may have changed meanwhile.
    fn may_narrow(&self, present: &str) -> bool {
        let present = UserRecord::decode(present);
        let is_lost = |id: &&str| {
            self.roles
                .as_ref()
                .is_some_and(|roles| !roles.iter().any(|kept| kept == id))
        };
        let is_rebound = self
            .client_ids
            .as_ref()
            .is_some_and(|ids| ids.iter().ne(present.client_ids.iter()));
        present.roles.iter().any(is_lost)
            || is_rebound
            || self.is_enabled == Some(!present.is_enabled)
    }

    /// The text of the user's record. `hashes` are those of `secret`.
    pub(super) fn apply(&self, present: Option<&str>, hashes: Option<&str>) -> String {
        let mut record = present.map(UserRecord::decode).unwrap_or_default();
        record.is_enabled = self.is_enabled.unwrap_or(record.is_enabled);
        record.hashes = hashes.unwrap_or(record.hashes);
        if let Some(roles) = &self.roles {
            record.roles = roles
                .iter()
                .enumerate()
                .filter(|(at, id)| !roles[..*at].contains(id))
                .map(|(_, id)| id.as_str())
                .collect();
        }
        if let Some(client_ids) = &self.client_ids {
            record.client_ids = client_ids.iter().map(String::as_str).collect();
        }
        record.attributes = self.merge_attributes(record.attributes);
        record.encode()
    }
}

pub(super) fn check_attribute_name(name: &str) -> Result<(), String> {
    if attributes::is_name(name) {
        return Ok(());
    }
    let shown = &name[..name.floor_char_boundary(64)];
    Err(format!(
        "the attribute name {shown:?} is invalid; allowed: 1 to 64 ASCII letters, digits and signs of _-."
    ))
}

/// What the audit log says about a change, beyond what its request shows.
fn describe_change(before: Option<&str>, after: &str) -> String {
    let is_new = before.is_none();
    let before = before.map(UserRecord::decode).unwrap_or_default();
    let after = UserRecord::decode(after);
    let only_in = |verb: &str, roles: &[&str], others: &[&str]| -> Vec<String> {
        let ids = roles.iter().filter(|id| !others.contains(id));
        ids.map(|id| format!("{verb} the role {id}")).collect()
    };
    let flags = [
        (is_new, "new user"),
        (!is_new && after.is_enabled && !before.is_enabled, "enabled"),
        (after.client_ids != before.client_ids, "new client ids"),
    ];
    let flags = flags.into_iter().filter(|(is_set, _)| *is_set);
    let mut changes: Vec<String> = flags.map(|(_, text)| text.to_owned()).collect();
    changes.extend(only_in("granted", &after.roles, &before.roles));
    changes.extend(only_in("withdrew", &before.roles, &after.roles));
    changes.join(", ")
}

fn view(name: &str, text: &str, is_role: impl Fn(&str) -> bool) -> User {
    let UserRecord {
        is_enabled,
        hashes,
        roles,
        client_ids,
        attributes,
        ..
    } = UserRecord::decode(text);
    let scram = [
        (Mechanism::Sha256, "SCRAM-SHA-256"),
        (Mechanism::Sha512, "SCRAM-SHA-512"),
    ]
    .into_iter();
    let scram = scram
        .filter(|(mechanism, _)| hashes::verifier(hashes, *mechanism).is_some())
        .map(|(_, name)| name);
    User {
        name: name.to_owned(),
        deleted_roles: (roles.iter().copied().filter(|id| !is_role(id)))
            .map(str::to_owned)
            .collect(),
        roles: roles.into_iter().map(str::to_owned).collect(),
        enabled: is_enabled,
        mechanisms: (!hashes.is_empty())
            .then_some("PLAIN")
            .into_iter()
            .chain(scram)
            .map(Cow::Borrowed)
            .collect(),
        client_ids: client_ids.into_iter().map(str::to_owned).collect(),
        attributes: attributes
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        warnings: Vec::new(),
        generated_password: None,
    }
}

impl Admin {
    pub(crate) async fn users(
        &self,
        search: &str,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<User>, ApiError> {
        let view = |name: &str, text: &str| view(name, text, |id| self.is_role(id));
        self.access_records((USER, search), cursor, limit, view)
            .await
    }

    /// `None` if built-in users are off.
    pub(in crate::service) async fn user_count(&self) -> Result<Option<usize>, ApiError> {
        if self.built_in().is_err() {
            return Ok(None);
        }
        self.count_users(|_| true).await.map(Some)
    }

    /// Counts the users whose records are wanted.
    pub(super) async fn count_users(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<usize, ApiError> {
        let mut count = 0;
        let mut after = Some(Arc::<str>::from(USER));
        while let Some(start) = after {
            tokio::task::yield_now().await;
            after = self.read(access::SHARD, |state| {
                let records = state.access().after(&start);
                let users = records.take_while(|(key, _)| key.starts_with(USER));
                let chunk = users.take(CHUNK_MAX);
                let counted = chunk.inspect(|(_, text)| count += usize::from(is_wanted(text)));
                counted.last().map(|(key, _)| Arc::clone(key))
            })?;
        }
        Ok(count)
    }

    pub(crate) async fn user(&self, name: &str) -> Result<Tagged<User>, ApiError> {
        let text = self.find_access_record(USER, name).await?;
        let user = view(name, &text, |id| self.is_role(id));
        Ok(Tagged(user, entity_tag(&text)))
    }

    /// Also returns the change in words, for the audit log.
    pub(crate) async fn put_user(
        &self,
        name: &str,
        request: UserRequest,
        condition: &Precondition,
    ) -> Result<(Tagged<User>, String), ApiError> {
        let invalid = |why: String| ApiError::invalid(format_args!("The user is invalid: {why}"));
        let users = self.catch_up_access().await?;
        let secret = Secret::new(
            request.password.as_deref(),
            request.password_hash.as_deref(),
        )
        .map_err(invalid)?;
        if request.generate_password && secret.is_some() {
            return Err(invalid(
                "there is both a password and generatePassword; give one of them".to_owned(),
            ));
        }
        let (generated, generated_password) = request
            .generate_password
            .then(|| Secret::generate(&mut rand::rng()))
            .unzip();
        let change = Change {
            secret: secret.or(generated),
            roles: request.roles,
            is_enabled: request.enabled,
            client_ids: request.client_ids,
            removes_other_attributes: request.attributes.is_some(),
            attributes: request.attributes.into_iter().flatten().collect(),
        };
        let check = |present: Option<&str>| {
            condition.check(&subject(USER, name), present)?;
            // A role that was deleted does not keep its users from being changed.
            let has_role =
                |id: &str| present.is_some_and(|text| UserRecord::decode(text).roles.contains(&id));
            change
                .check(
                    name,
                    present.is_some() || users.is_password_optional,
                    |id| has_role(id) || self.is_role(id),
                )
                .and_then(|()| change.check_attributes(present))
                .map_err(invalid)
        };
        let present = users.user(name);
        let secret = change.secret.clone();
        let iterations = users.iterations;
        check(present.as_deref())?;
        let mut warnings = Vec::new();
        if present.is_none() {
            warnings.extend(name.contains('/').then(|| NESTED_NAME.to_owned()));
            warnings.extend(padding_warning("user name", name));
        }
        let client_ids = change.client_ids.iter().flatten();
        warnings.extend(client_ids.filter_map(|id| padding_warning("client id", id)));
        let may_narrow = present
            .as_deref()
            .is_some_and(|present| change.may_narrow(present));
        let hashes = blocking(move || {
            secret.map(|secret| secret.into_hashes(present.as_deref(), iterations))
        })
        .await?;
        let described = Mutex::new(String::new());
        let apply = |present: Option<&str>| {
            check(present)?;
            let text = change.apply(present, hashes.as_deref());
            *described.lock() = describe_change(present, &text);
            Ok(Some(text))
        };
        let text = self
            .change_access_record(USER, name, apply)
            .await?
            .unwrap_or_default();
        if may_narrow {
            self.check_sessions_of_user(name).await;
        }
        let user = User {
            warnings,
            generated_password,
            ..view(name, &text, |id| self.is_role(id))
        };
        Ok((Tagged(user, entity_tag(&text)), described.into_inner()))
    }

    pub(crate) async fn delete_user(
        &self,
        name: &str,
        condition: &Precondition,
    ) -> Result<(), ApiError> {
        self.remove_access_record(USER, name, condition).await?;
        self.node.cancel_unrecorded_wills(name).await;
        Ok(())
    }

    pub(super) fn is_role(&self, id: &str) -> bool {
        self.access_record(ROLE, id)
            .is_ok_and(|text| text.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(name: &str, value: &str) -> Change {
        Change {
            attributes: vec![(name.to_owned(), value.to_owned())],
            ..Change::default()
        }
    }

    #[test]
    fn attributes_are_kept_merged_or_replaced() {
        let present = setting("team", "a=b/").apply(None, None);
        let after = |change: Change| {
            serde_json::to_string(
                &view("u", &change.apply(Some(&present), None), |_| true).attributes,
            )
            .unwrap()
        };
        assert_eq!(after(Change::default()), r#"{"team":"a=b/"}"#);
        assert_eq!(after(setting("site", "")), r#"{"site":"","team":"a=b/"}"#);
        assert_eq!(
            after(Change {
                removes_other_attributes: true,
                ..setting("site", "7")
            }),
            r#"{"site":"7"}"#
        );
    }

    #[test]
    fn attributes_are_limited_in_form_size_and_number() {
        let attributes = (0..ATTRIBUTES_MAX)
            .map(|n| (n.to_string(), String::new()))
            .collect();
        let full = Change {
            attributes,
            ..Change::default()
        }
        .apply(None, None);
        assert_eq!(setting("0", "x").check_attributes(Some(&full)), Ok(()));
        for (change, why) in [
            (setting("a b", "x"), "name"),
            (setting("0", "a\nb"), "line break"),
            (setting("0", &"x".repeat(1025)), "longer"),
            (setting("team", "x"), "at most 32"),
        ] {
            assert!(
                change
                    .check_attributes(Some(&full))
                    .unwrap_err()
                    .contains(why),
                "{why}"
            );
        }
    }
}
