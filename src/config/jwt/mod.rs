//! JWT settings, and loading of the verification keys.
//!
//! `troupemq config check`, startup and reloads share this code, so they find the same mistakes.

mod algorithm;
mod jwks;
mod key;

use std::path::{Path, PathBuf};

use super::limits::{FILE_SIZE_MAX, JWT_KEYS_MAX};
use super::rbac::Template;
use super::read_bounded;
use super::settings::Secret;

pub(crate) use algorithm::ALGORITHMS;
pub(crate) use algorithm::algorithm_name;
pub use algorithm::{Algorithm, algorithm_named};
pub use key::{Key, Material};

/// `<security><authentication><jwt>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtSettings {
    pub token_from: TokenFrom,
    /// The Authentication Method with which MQTT 5 clients send a token as Authentication Data.
    pub method: Option<String>,
    pub sources: KeySources,
    /// Seconds, at least 1.
    pub reload_interval_s: u32,
    /// The accepted algorithms. Each key restricts them further.
    pub algorithms: Vec<Algorithm>,
    /// The tolerated clock skew.
    pub leeway_s: u32,
    pub expiry_required: bool,
    /// The accepted values of `iss`. If empty, the claim is not checked.
    pub issuers: Vec<String>,
    /// The accepted values of `aud`. If empty, the claim is not checked.
    pub audiences: Vec<String>,
    pub user_name_claim: String,
    pub verify: Vec<VerifyClaim>,
    pub permissions_claim: String,
    pub roles_claim: String,
    pub without_permissions: WithoutPermissions,
}

#[cfg(any(test, feature = "testing"))]
impl JwtSettings {
    /// Returns the default settings with these key sources.
    pub fn of(sources: KeySources) -> Self {
        Self {
            token_from: TokenFrom::Password,
            method: None,
            sources,
            reload_interval_s: 60,
            algorithms: ALGORITHMS.to_vec(),
            leeway_s: 10,
            expiry_required: true,
            issuers: Vec::new(),
            audiences: Vec::new(),
            user_name_claim: "sub".to_owned(),
            verify: Vec::new(),
            permissions_claim: "permissions".to_owned(),
            roles_claim: "roles".to_owned(),
            without_permissions: WithoutPermissions::Nothing,
        }
    }
}

/// The CONNECT field that carries the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenFrom {
    Password,
    UserName,
}

/// A claim that must equal a template, filled in for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifyClaim {
    pub claim: String,
    pub value: Template,
}

/// The permissions of a token that has neither a permissions claim nor a roles claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithoutPermissions {
    Nothing,
    All,
    /// The user's permissions in `credentials.xml`.
    FileRbac,
}

/// The sources of keys. A valid configuration has at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySources {
    pub secret: Option<Secret>,
    pub secret_file: Option<PathBuf>,
    /// Whether `secret` and the contents of `secret_file` are base64.
    pub secret_base64: bool,
    pub public_keys: Vec<PathBuf>,
    pub jwks: Option<PathBuf>,
}

/// The child of `<jwt>` that a [`Finding`] refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Secret,
    SecretFile,
    PublicKeyFile(usize),
    JwksFile,
}

/// An error or warning about a key source. Never contains key material.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub part: Part,
    pub message: String,
}

/// The loaded keys, with warnings about their sources.
#[derive(Debug, Default)]
pub struct Loaded {
    pub keys: Vec<Key>,
    pub warnings: Vec<Finding>,
}

impl Loaded {
    /// Returns the error if no key can verify a token with one of the accepted `algorithms`.
    pub fn algorithm_error(&self, algorithms: &[Algorithm]) -> Option<String> {
        let has_key = |algorithm: &Algorithm| self.keys.iter().any(|key| key.serves(*algorithm));
        if algorithms.is_empty() || algorithms.iter().any(has_key) {
            return None;
        }
        let usable: Vec<_> = ALGORITHMS
            .into_iter()
            .filter(has_key)
            .map(algorithm_name)
            .collect();
        Some(format!(
            "no key supports this algorithm; allowed with these keys: {}; change the value or the keys",
            usable.join(" or ")
        ))
    }
}

impl KeySources {
    pub(crate) fn is_empty(&self) -> bool {
        self.files().is_empty() && self.secret.is_none()
    }

    /// Returns all key files, so that they can be watched for changes.
    pub fn files(&self) -> Vec<&Path> {
        self.secret_file
            .iter()
            .chain(&self.public_keys)
            .chain(&self.jwks)
            .map(PathBuf::as_path)
            .collect()
    }
}

/// Reads all keys. Performs blocking I/O.
///
/// # Errors
/// Fails as a whole if any source is unusable.
pub fn load(sources: &KeySources) -> Result<Loaded, Vec<Finding>> {
    let mut loaded = Loaded::default();
    let mut errors = Vec::new();
    let mut add = |part: Part, read: Result<(Vec<Key>, Vec<String>), String>| match read {
        Ok((keys, warnings)) => {
            loaded.keys.extend(keys);
            loaded.warnings.extend(
                warnings
                    .into_iter()
                    .map(|message| Finding { part, message }),
            );
        }
        Err(message) => errors.push(Finding { part, message }),
    };
    if let Some(secret) = &sources.secret {
        add(
            Part::Secret,
            key::secret(secret.expose().as_bytes(), sources.secret_base64),
        );
    }
    if let Some(path) = &sources.secret_file {
        let read = |raw: &[u8]| key::secret(without_line_end(raw), sources.secret_base64);
        // The path may be the secret itself by mistake, so only an existing file is named.
        let known = path.exists();
        let unknown = || {
            Err("the file does not exist (the path is not shown because it may be the secret); correct the path".to_owned())
        };
        add(
            Part::SecretFile,
            if known {
                in_file(path, read)
            } else {
                unknown()
            },
        );
    }
    for (n, path) in sources.public_keys.iter().enumerate() {
        add(
            Part::PublicKeyFile(n),
            in_file(path, |raw| Ok((key::pem(raw)?, Vec::new()))),
        );
    }
    if let Some(path) = &sources.jwks {
        add(Part::JwksFile, in_file(path, jwks::parse));
    }
    if loaded.keys.len() > JWT_KEYS_MAX {
        let part = if sources.jwks.is_some() {
            Part::JwksFile
        } else {
            Part::PublicKeyFile(0)
        };
        errors.push(Finding {
            part,
            message: format!(
                "found {} keys in total; allowed: {JWT_KEYS_MAX}",
                loaded.keys.len()
            ),
        });
    }
    if errors.is_empty() {
        Ok(loaded)
    } else {
        Err(errors)
    }
}

/// Parses a JSON Web Key Set. Returns its keys, and a warning for each key that is skipped.
///
/// # Errors
/// The text is not a key set, or has no usable key. The message continues a sentence about its
/// source.
pub fn parse_key_set(raw: &[u8]) -> Result<(Vec<Key>, Vec<String>), String> {
    jwks::parse(raw)
}

fn in_file<T>(path: &Path, parse: impl FnOnce(&[u8]) -> Result<T, String>) -> Result<T, String> {
    let with_path = |message: String| format!("{} {message}", path.display());
    let raw = read_bounded(path, FILE_SIZE_MAX).map_err(|error| {
        with_path(format!(
            "cannot be read: {error}; check the path and its permissions"
        ))
    })?;
    if raw.len() > FILE_SIZE_MAX {
        return Err(with_path(format!("is larger than {FILE_SIZE_MAX} bytes")));
    }
    parse(&crate::text::without_mark(raw)).map_err(with_path)
}

/// Strips the line break that editors append.
fn without_line_end(raw: &[u8]) -> &[u8] {
    let raw = raw.strip_suffix(b"\n").unwrap_or(raw);
    raw.strip_suffix(b"\r").unwrap_or(raw)
}

#[cfg(test)]
#[path = "jwt_test.rs"]
mod tests;
