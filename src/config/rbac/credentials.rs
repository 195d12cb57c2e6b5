//! `credentials.xml`: users with their credentials, and roles with their permissions.
//!
//! Beyond HiveMQ's format, a user may have `<scram-sha-256>` and `<scram-sha-512>` in addition to
//! or instead of a password. Each is `iterations:base64(salt):base64(StoredKey):base64(ServerKey)`,
//! from which the password can be recovered only by guessing.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytestring::ByteString;
use troupemq_core::routing::FilterIndex;

use super::FileRbacSettings;
use super::elements::CREDENTIALS;
use super::extension::PasswordType;
use super::reader::{self, Node};
use super::template::Template;
use crate::diagnostic::{Report, quote};
use crate::mqtt::{QoS, topic_filter};

pub(super) const ROOT: &str = "file-rbac";
/// More iterations would block a thread for many seconds.
pub(crate) const ITERATIONS_MAX: u32 = 10_000_000;
/// The value of `shared-group` that matches any share name.
pub(super) const ANY_GROUP: &str = "#";
/// Parsing stops after this many errors.
const ERRORS_MAX: usize = 20;

/// The contents of a valid credentials file.
#[derive(Debug, Default)]
pub struct Credentials {
    pub users: HashMap<ByteString, User>,
    pub roles: HashMap<ByteString, Arc<Role>>,
}

#[derive(Debug)]
pub struct User {
    /// `None` if the user authenticates by other means.
    pub password: Option<Password>,
    pub scram_sha_256: Option<ScramVerifier>,
    pub scram_sha_512: Option<ScramVerifier>,
    /// In the order of the user's list.
    pub roles: Arc<[Arc<Role>]>,
}

/// A stored password.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    Plain(Box<[u8]>),
    Hashed(Hash),
    /// A malformed hash that HiveMQ accepts in the file. No password matches it.
    Never,
}

/// PBKDF2-HMAC-SHA512.
#[derive(Clone, PartialEq, Eq)]
pub struct Hash {
    pub salt: Box<[u8]>,
    pub iterations: u32,
    pub hash: Box<[u8]>,
}

/// The server's stored form of a SCRAM password (RFC 5802 section 3).
#[derive(Clone, PartialEq, Eq)]
pub struct ScramVerifier {
    pub iterations: u32,
    pub salt: Box<[u8]>,
    pub stored_key: Box<[u8]>,
    pub server_key: Box<[u8]>,
}

macro_rules! hide {
    ($($kind:ty),*) => {$(
        impl fmt::Debug for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("***")
            }
        }
    )*};
}
hide!(Password, Hash, ScramVerifier);

pub struct Role {
    pub id: ByteString,
    pub permissions: Vec<Permission>,
    /// Built at its first use. All clients of the role share it.
    index: OnceLock<Box<FilterIndex>>,
}

impl Role {
    pub fn new(id: ByteString, permissions: Vec<Permission>) -> Self {
        Self {
            id,
            permissions,
            index: OnceLock::new(),
        }
    }

    /// Finds the positions of the permissions that can apply to a topic.
    pub fn index(&self) -> &FilterIndex {
        self.index
            .get_or_init(|| Box::new(Self::index_of(self.permissions.iter())))
    }

    /// An index of permissions that holds for every client id and user name.
    pub fn index_of<'a>(permissions: impl Iterator<Item = &'a Permission>) -> FilterIndex {
        /// Stands for a client's names. No valid filter contains it.
        const PLACEHOLDER: &str = "\0";
        let names = super::Substitutes {
            client_id: PLACEHOLDER,
            user_name: Some(PLACEHOLDER),
        };
        let filters = permissions.map(|it| it.topic.text(names).unwrap_or_default());
        FilterIndex::new(filters, PLACEHOLDER.chars().next())
    }
}

/// The index follows from the permissions, so it is neither compared nor shown.
impl PartialEq for Role {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id && self.permissions == other.permissions
    }
}

impl Eq for Role {}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Role")
            .field("id", &self.id)
            .field("permissions", &self.permissions)
            .finish_non_exhaustive()
    }
}

/// Allows publishing or subscribing to a topic filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    pub topic: Template,
    pub activity: Activity,
    /// Whether QoS 0, 1 and 2 are allowed.
    pub qos: [bool; 3],
    /// Applies to PUBLISH.
    pub retain: Retain,
    /// Applies to SUBSCRIBE.
    pub share: Share,
    /// `None` matches any share name.
    pub group: Option<ByteString>,
}

impl Permission {
    pub fn covers_qos(&self, qos: QoS) -> bool {
        self.qos.get(qos as usize).copied().unwrap_or(false)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    All,
    Publish,
    Subscribe,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retain {
    All,
    Retained,
    NotRetained,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    All,
    Shared,
    NotShared,
}

/// Parses a file, continuing after errors in order to report several at once. The result is
/// meaningless if the report contains an error. Returns `None` if the file is not a `<file-rbac>`
/// document.
pub(super) fn parse(
    raw: &[u8],
    settings: &FileRbacSettings,
    report: &Report,
) -> Option<Credentials> {
    let root = reader::root(raw, ROOT, report)?;
    let root = Node::root(&root, CREDENTIALS, report);
    root.warn_unknown();
    let roles = roles(&root, report);
    let users = root.list("users", "user");
    if users.is_empty() {
        root.error("there is no user; add <users><user>..</user></users>");
    }
    let mut credentials = Credentials::default();
    for user in users {
        if report.errors() >= ERRORS_MAX {
            break;
        }
        user.warn_unknown();
        let Some(name) = user.required("name") else {
            continue;
        };
        if name.contains(['#', '+']) {
            user.warning(format!(
                "found user name {}; a user with # or + in the name cannot log in",
                user.quote(name)
            ));
        }
        let entry = User {
            password: password(&user, settings),
            scram_sha_256: user
                .child("scram-sha-256")
                .and_then(|scram| verifier(&scram, 32)),
            scram_sha_512: user
                .child("scram-sha-512")
                .and_then(|scram| verifier(&scram, 64)),
            roles: roles_of(&user, &roles),
        };
        if credentials.users.insert(name.into(), entry).is_some() {
            user.error(format!(
                "duplicate user {}; remove or rename one of them",
                quote(name)
            ));
        }
    }
    credentials.roles = roles;
    Some(credentials)
}

fn roles(root: &Node<'_>, report: &Report) -> HashMap<ByteString, Arc<Role>> {
    let list = root.list("roles", "role");
    if list.is_empty() {
        root.error("there is no role; add <roles><role>..</role></roles>");
    }
    let mut roles = HashMap::new();
    for role in list {
        if report.errors() >= ERRORS_MAX {
            break;
        }
        role.warn_unknown();
        let Some(id) = role.required("id") else {
            continue;
        };
        let permissions: Vec<_> = role
            .list("permissions", "permission")
            .iter()
            .filter_map(permission)
            .collect();
        if role.list("permissions", "permission").is_empty() {
            role.error(format!(
                "role {} has no permission; add <permissions><permission>..</permission></permissions>",
                quote(id)
            ));
        }
        let entry = Arc::new(Role::new(id.into(), permissions));
        if roles.insert(ByteString::from(id), entry).is_some() {
            role.error(format!(
                "duplicate role {}; remove or rename one of them",
                quote(id)
            ));
        }
    }
    roles
}

fn roles_of(user: &Node<'_>, roles: &HashMap<ByteString, Arc<Role>>) -> Arc<[Arc<Role>]> {
    let ids = user.list("roles", "id");
    if ids.is_empty() {
        user.error("the user has no role; add <roles><id>..</id></roles>");
    }
    let known = ids.iter().filter_map(|id| {
        let role = roles.get(id.text());
        if role.is_none() {
            id.error(format!(
                "found {}; allowed: the id of a role in <roles>",
                id.quote(id.text())
            ));
        }
        role.cloned()
    });
    known.collect()
}

fn password(user: &Node<'_>, settings: &FileRbacSettings) -> Option<Password> {
    let given = user
        .child("password")
        .filter(|password| !password.text().is_empty());
    let Some(given) = given else {
        let other = user
            .child("scram-sha-256")
            .or_else(|| user.child("scram-sha-512"));
        if other.is_none() && !settings.passwords_optional {
            user.error("<password> is missing or empty; add <password>..</password>");
        }
        return None;
    };
    match settings.password_type {
        PasswordType::Plain => {
            // As in HiveMQ, the comparison is byte for byte.
            if given.untrimmed().is_some() {
                given.warning("leading and trailing white space is part of the password");
            }
            Some(Password::Plain(
                given.untrimmed().unwrap_or(given.text()).as_bytes().into(),
            ))
        }
        PasswordType::Hashed => hashed(&given),
    }
}

/// Parses `base64(salt):iterations:base64(hash)`. A value that HiveMQ accepts but no password can
/// match causes a warning.
fn hashed(password: &Node<'_>) -> Option<Password> {
    let parts: Vec<&str> = password.text().split(':').collect();
    if parts.len() < 2 || parts.iter().any(|part| part.is_empty()) {
        // The value is not quoted, because it may be a password.
        password.error(
            "invalid hash; allowed: base64(salt):iterations:base64(hash), as printed by `troupemq password hash`",
        );
        return None;
    }
    let Some(hash) = Hash::parse(password.text()) else {
        password.warning(
            "no password can match this value: it is not base64(salt):iterations:base64(hash)",
        );
        return Some(Password::Never);
    };
    Some(Password::Hashed(hash))
}

fn verifier(scram: &Node<'_>, key_len: usize) -> Option<ScramVerifier> {
    let found = ScramVerifier::parse(scram.text(), key_len);
    if found.is_none() {
        scram.error(format!(
            "invalid verifier; allowed: iterations:base64(salt):base64(StoredKey):base64(ServerKey) with keys of {key_len} bytes, as printed by `troupemq \
             password hash`"
        ));
    }
    found
}

impl Hash {
    /// Parses `base64(salt):iterations:base64(hash)`.
    pub fn parse(text: &str) -> Option<Self> {
        let [salt, iterations, hash] = text.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        let salt = STANDARD.decode(salt).ok()?.into();
        let hash = STANDARD.decode(hash).ok()?.into();
        Some(Self {
            salt,
            iterations: read_iterations(iterations)?,
            hash,
        })
    }
}

impl ScramVerifier {
    /// Parses `iterations:base64(salt):base64(StoredKey):base64(ServerKey)`.
    pub fn parse(text: &str, key_len: usize) -> Option<Self> {
        let [iterations, salt, stored_key, server_key] = text.split(':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let key = |text: &str| {
            STANDARD
                .decode(text)
                .ok()
                .filter(|key| key.len() == key_len)
                .map(Vec::into_boxed_slice)
        };
        let salt = STANDARD
            .decode(salt)
            .ok()
            .filter(|salt| !salt.is_empty())?
            .into();
        Some(Self {
            iterations: read_iterations(iterations)?,
            salt,
            stored_key: key(stored_key)?,
            server_key: key(server_key)?,
        })
    }
}

fn read_iterations(text: &str) -> Option<u32> {
    text.parse()
        .ok()
        .filter(|iterations| (1..=ITERATIONS_MAX).contains(iterations))
}

pub(super) const QOS: &[(&str, [bool; 3])] = &[
    ("ALL", [true, true, true]),
    ("ZERO", [true, false, false]),
    ("ONE", [false, true, false]),
    ("TWO", [false, false, true]),
    ("ZERO_ONE", [true, true, false]),
    ("ONE_TWO", [false, true, true]),
    ("ZERO_TWO", [true, false, true]),
];
pub(super) const ACTIVITY: &[(&str, Activity)] = &[
    ("ALL", Activity::All),
    ("PUBLISH", Activity::Publish),
    ("SUBSCRIBE", Activity::Subscribe),
];
pub(super) const RETAIN: &[(&str, Retain)] = &[
    ("ALL", Retain::All),
    ("RETAINED", Retain::Retained),
    ("NOT_RETAINED", Retain::NotRetained),
];
pub(super) const SHARE: &[(&str, Share)] = &[
    ("ALL", Share::All),
    ("SHARED", Share::Shared),
    ("NOT_SHARED", Share::NotShared),
];

fn permission(permission: &Node<'_>) -> Option<Permission> {
    permission.warn_unknown();
    let text = permission.required("topic")?;
    let mut unknown = Vec::new();
    let topic = Template::parse(text, &mut unknown);
    if !topic_filter::is_valid(&topic.sample()) {
        permission.error(format!(
            "found topic {}; allowed: a topic filter",
            quote(text)
        ));
    }
    let group = permission
        .child("shared-group")
        .map_or(ANY_GROUP, |group| group.text());
    for mistake in likely_mistakes(text, &unknown, group, "<shared-group>") {
        permission.warning(mistake);
    }
    Some(Permission {
        topic,
        activity: permission.word("activity", ACTIVITY)?,
        qos: permission.word("qos", QOS)?,
        retain: permission.word("retain", RETAIN)?,
        share: permission.word("shared-subscription", SHARE)?,
        group: (group != ANY_GROUP && !group.is_empty()).then(|| group.into()),
    })
}

/// The parts of a valid permission that have no effect, or another than they seem to have.
pub(super) fn likely_mistakes(
    topic: &str,
    unknown_placeholders: &[String],
    group: &str,
    group_field: &str,
) -> Vec<String> {
    let mut found = Vec::new();
    if let Some(name) = unknown_placeholders.first() {
        found.push(format!(
            "found placeholder {}, which is treated as literal text; allowed: clientid and username",
            quote(name)
        ));
    }
    let lower = topic.to_ascii_lowercase();
    if let Some(single) = ["${clientid}", "${username}"]
        .into_iter()
        .find(|single| lower.contains(single))
    {
        found.push(format!(
            "found {single}, which is treated as literal text; a placeholder has two braces, as in ${{{{clientid}}}}"
        ));
    }
    for (pattern, placeholder) in [("%u", "${{username}}"), ("%c", "${{clientid}}")] {
        // A letter or digit follows in a percent-encoded name, such as `%c3%a9`.
        let ends_word = |rest: &str| !rest.starts_with(|c: char| c.is_ascii_alphanumeric());
        if topic.split(pattern).skip(1).any(ends_word) {
            found.push(format!(
                "found {pattern}, which is treated as literal text; the placeholder is {placeholder}"
            ));
        }
    }
    if topic.starts_with("$share/") {
        found.push(format!(
            "a topic that begins with $share/ never matches; remove the prefix, and put the share name in {group_field}"
        ));
    }
    if group.contains('/') {
        found.push(format!(
            "found shared group {}, which never matches: a share name cannot contain /",
            quote(group)
        ));
    }
    found
}
