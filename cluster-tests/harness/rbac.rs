//! File RBAC credentials for tests, and a SCRAM client.

use std::fmt::Write;
use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;

/// Passes clients that File RBAC does not accept on to the next authenticator.
pub(crate) const PASS_ON: &str =
    "<next-extension-instead-of-fail>true</next-extension-instead-of-fail>";
const SALT: &[u8] = b"saltsaltsaltsalt";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(100).expect("not 0");

/// A user in the credentials file.
#[derive(Debug, Clone)]
pub(crate) struct User(String);

impl User {
    pub(crate) fn new(name: &str, proof: &str, role: &str) -> Self {
        Self(format!(
            "<user><name>{name}</name>{proof}<roles><id>{role}</id></roles></user>"
        ))
    }

    pub(crate) fn password(name: &str, password: &str, role: &str) -> Self {
        Self::hashed(name, &password_hash(password, ITERATIONS), role)
    }

    /// A user with a precomputed password hash.
    pub(crate) fn hashed(name: &str, hash: &str, role: &str) -> Self {
        Self::new(name, &format!("<password>{hash}</password>"), role)
    }

    /// A user with SCRAM-SHA-256 and SCRAM-SHA-512 credentials.
    pub(crate) fn scram(name: &str, password: &str, role: &str) -> Self {
        let short = scram_verifier(hmac::HMAC_SHA256, password);
        let long = scram_verifier(hmac::HMAC_SHA512, password);
        Self::new(
            name,
            &format!("<scram-sha-256>{short}</scram-sha-256><scram-sha-512>{long}</scram-sha-512>"),
            role,
        )
    }
}

/// The content of `<password>`.
pub(crate) fn password_hash(password: &str, iterations: NonZeroU32) -> String {
    let hash = salted(hmac::HMAC_SHA512, password, SALT, iterations);
    format!(
        "{}:{iterations}:{}",
        STANDARD.encode(SALT),
        STANDARD.encode(hash)
    )
}

/// The iterations, salt, `StoredKey` and `ServerKey` of RFC 5802.
fn scram_verifier(sign: hmac::Algorithm, password: &str) -> String {
    let key = hmac::Key::new(sign, &salted(sign, password, SALT, ITERATIONS));
    let client_key = hmac::sign(&key, b"Client Key");
    format!(
        "{ITERATIONS}:{}:{}:{}",
        STANDARD.encode(SALT),
        STANDARD.encode(digest::digest(sign.digest_algorithm(), client_key.as_ref())),
        STANDARD.encode(hmac::sign(&key, b"Server Key"))
    )
}

/// PBKDF2 with SHA-256 or SHA-512.
fn salted(sign: hmac::Algorithm, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
    let derive = if sign == hmac::HMAC_SHA512 {
        pbkdf2::PBKDF2_HMAC_SHA512
    } else {
        pbkdf2::PBKDF2_HMAC_SHA256
    };
    let mut salted = vec![0; sign.digest_algorithm().output_len()];
    pbkdf2::derive(derive, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// The File RBAC extension folder.
pub(crate) struct Rbac {
    directory: TempDir,
}

impl Rbac {
    /// `roles` are names with their permissions. `extension` goes into the extension's own
    /// configuration.
    pub(crate) fn new(users: &[User], roles: &[(&str, &[&str])], extension: &str) -> Self {
        let rbac = Self {
            directory: TempDir::new().expect("a directory"),
        };
        fs::create_dir(rbac.path().join("conf")).expect("a directory");
        rbac.write(users, roles);
        let text = format!(
            "<extension-configuration><credentials-reload-interval>1</credentials-reload-interval>{extension}\
             </extension-configuration>"
        );
        fs::write(rbac.path().join("conf/config.xml"), text).expect("a file");
        rbac
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The `config.xml` element that enables File RBAC.
    pub(crate) fn element(&self) -> String {
        format!(
            "<authentication><file-rbac><folder>{}</folder></file-rbac></authentication>",
            self.path().display()
        )
    }

    /// Replaces the credentials file.
    pub(crate) fn write(&self, users: &[User], roles: &[(&str, &[&str])]) {
        let mut xml = String::from("<file-rbac><users>");
        users.iter().for_each(|user| xml.push_str(&user.0));
        xml.push_str("</users><roles>");
        for (role, topics) in roles {
            _ = write!(xml, "<role><id>{role}</id><permissions>");
            topics.iter().for_each(|topic| {
                _ = write!(xml, "<permission><topic>{topic}</topic></permission>")
            });
            xml.push_str("</permissions></role>");
        }
        self.write_text(&(xml + "</roles></file-rbac>"));
    }

    pub(crate) fn write_text(&self, text: &str) {
        let new = self.path().join("conf/new.xml");
        fs::write(&new, text).expect("a file");
        fs::rename(&new, self.path().join("conf/credentials.xml")).expect("a file");
    }

    /// The archived copies of replaced files.
    pub(crate) fn archived(&self) -> Vec<PathBuf> {
        let Ok(entries) = fs::read_dir(self.path().join("credentials-archive")) else {
            return Vec::new();
        };
        entries
            .filter_map(|entry| Some(entry.ok()?.path()))
            .collect()
    }
}

/// A client in a SCRAM exchange.
pub(crate) struct Scram {
    sha_512: bool,
    bare: String,
    password: String,
}

impl Scram {
    pub(crate) fn new(method: &str, user: &str, password: &str) -> Self {
        Self {
            sha_512: method == "SCRAM-SHA-512",
            bare: format!("n={user},r=client"),
            password: password.to_owned(),
        }
    }

    pub(crate) fn first(&self) -> String {
        format!("n,,{}", self.bare)
    }

    /// Returns the client-final message for a server-first message, and the expected server
    /// signature.
    pub(crate) fn last(&self, challenge: &[u8]) -> (String, String) {
        let challenge = String::from_utf8(challenge.to_vec()).expect("text");
        let attribute = |name: &str| {
            challenge
                .split(',')
                .find_map(|part| part.strip_prefix(name))
                .unwrap_or_else(|| panic!("no {name} in {challenge}"))
        };
        let nonce = attribute("r=");
        assert!(
            nonce.starts_with("client") && nonce.len() > 20,
            "{challenge}"
        );
        let salt = STANDARD.decode(attribute("s=")).expect("a salt");
        let iterations: NonZeroU32 = attribute("i=").parse().expect("a number");
        let sign = if self.sha_512 {
            hmac::HMAC_SHA512
        } else {
            hmac::HMAC_SHA256
        };
        let hash = sign.digest_algorithm();
        let salted = salted(sign, &self.password, &salt, iterations);
        let with = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(sign, key), text.as_bytes());
        let client_key = with(&salted, "Client Key");
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{challenge},{without_proof}", self.bare);
        let signature = with(digest::digest(hash, client_key.as_ref()).as_ref(), &signed);
        let proof: Vec<u8> = client_key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(key, signature)| key ^ signature)
            .collect();
        let server = with(with(&salted, "Server Key").as_ref(), &signed);
        (
            format!("{without_proof},p={}", STANDARD.encode(proof)),
            format!("v={}", STANDARD.encode(server)),
        )
    }
}
