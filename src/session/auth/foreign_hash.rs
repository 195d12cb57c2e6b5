//! The password hashes of other programs. Most formats name their algorithm. EMQX's hexadecimal
//! ones do not, so each reading is tried.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::password::{self, PASSWORD_LEN_MAX};
use crate::config::mosquitto::{self, PasswordHash};
use crate::config::rbac::{self, Password};

pub const ITERATIONS_MAX: u32 = 10_000_000;
/// A higher cost takes several seconds for each login.
const BCRYPT_COST_MAX: u32 = 16;
const TEXT_BYTES_MAX: usize = 1024;
/// A shorter hash could be guessed, and a longer one multiplies the work.
const HASH_BYTES: std::ops::RangeInclusive<usize> = 16..=128;

/// The parameters of a PBKDF2 hash.
#[derive(Clone, Copy)]
pub struct Pbkdf2 {
    pub algorithm: pbkdf2::Algorithm,
    pub iterations: NonZeroU32,
}

pub static DIGESTS: &[(&str, &pbkdf2::Algorithm); 4] = &[
    ("sha256", &pbkdf2::PBKDF2_HMAC_SHA256),
    ("sha384", &pbkdf2::PBKDF2_HMAC_SHA384),
    ("sha512", &pbkdf2::PBKDF2_HMAC_SHA512),
    ("sha1", &pbkdf2::PBKDF2_HMAC_SHA1),
];

#[derive(Clone)]
pub enum Hash {
    Bcrypt(String),
    /// Argon2, or a format of Mosquitto or File RBAC.
    Known(PasswordHash),
    Pbkdf2 {
        parameters: Pbkdf2,
        /// Each reading of the salt.
        salts: Vec<Vec<u8>>,
        hash: Vec<u8>,
    },
    /// SHA-2 with the salt before or after the password, or PBKDF2.
    Hex {
        parameters: Pbkdf2,
        salt: Vec<u8>,
        hash: Vec<u8>,
    },
}

impl Hash {
    /// `None` if the format is unknown, or its cost is beyond the limit.
    pub fn parse(text: &str, salt: &[u8], parameters: Pbkdf2) -> Option<Self> {
        let text = Some(text.trim()).filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        match text.split('$').collect::<Vec<_>>()[..] {
            ["", "2a" | "2b" | "2y", ..] => text
                .parse::<bcrypt::HashParts>()
                .ok()
                .filter(|parts| parts.get_cost() <= BCRYPT_COST_MAX)
                .map(|_| Self::Bcrypt(text.into())),
            ["", variant @ ("argon2i" | "argon2d"), ..] => {
                mosquitto::parse_hash(&text.replacen(variant, "argon2id", 1))
                    .map(|_| Self::Known(PasswordHash::Argon2id(text.into())))
            }
            // passlib and the PHC string format.
            ["", name, costs, salt, hash] if name.starts_with("pbkdf2") => {
                let digest = if name == "pbkdf2" {
                    "sha1"
                } else {
                    name.strip_prefix("pbkdf2-")?
                };
                let iterations = costs
                    .split(',')
                    .find_map(|cost| cost.strip_prefix("i="))
                    .unwrap_or(costs);
                Self::of_pbkdf2(digest, iterations, vec![base64(salt)?], hash)
            }
            // Django.
            [name, iterations, salt, hash] if name.starts_with("pbkdf2_") => Self::of_pbkdf2(
                name.strip_prefix("pbkdf2_")?,
                iterations,
                vec![salt.into()],
                hash,
            ),
            // mosquitto-go-auth, where a setting decides whether the salt is Base64.
            ["PBKDF2", digest, iterations, salt, hash] => Self::of_pbkdf2(
                digest,
                iterations,
                base64(salt).into_iter().chain([salt.into()]).collect(),
                hash,
            ),
            ["", _, ..] => mosquitto::parse_hash(text).map(Self::Known),
            _ if text.contains(':') => {
                rbac::Hash::parse(text).map(|hash| Self::Known(PasswordHash::Pbkdf2(hash)))
            }
            _ => {
                // MD5 and SHA-1 have 16 and 20 bytes.
                let bytes_min = if parameters.algorithm == pbkdf2::PBKDF2_HMAC_SHA1 {
                    20
                } else {
                    32
                };
                let hash = hex(text)
                    .filter(|hash| hash.len() >= bytes_min && HASH_BYTES.contains(&hash.len()))?;
                Some(Self::Hex {
                    parameters,
                    salt: salt.to_vec(),
                    hash,
                })
            }
        }
    }

    fn of_pbkdf2(digest: &str, iterations: &str, salts: Vec<Vec<u8>>, hash: &str) -> Option<Self> {
        let (_, algorithm) = DIGESTS.iter().find(|(name, _)| *name == digest)?;
        let iterations = iterations
            .parse::<NonZeroU32>()
            .ok()
            .filter(|iterations| iterations.get() <= ITERATIONS_MAX)?;
        let hash = base64(hash).filter(|hash| HASH_BYTES.contains(&hash.len()))?;
        Some(Self::Pbkdf2 {
            parameters: Pbkdf2 {
                algorithm: **algorithm,
                iterations,
            },
            salts,
            hash,
        })
    }

    /// This is slow.
    pub fn verify(&self, given: &[u8]) -> bool {
        let derives = |it: &Pbkdf2, salt, hash| {
            pbkdf2::verify(it.algorithm, it.iterations, salt, given, hash).is_ok()
        };
        given.len() <= PASSWORD_LEN_MAX
            && match self {
                Self::Bcrypt(text) => bcrypt::verify(given, text).unwrap_or(false),
                Self::Known(hash) => password::verify_mosquitto(hash, given),
                Self::Pbkdf2 {
                    parameters,
                    salts,
                    hash,
                } => salts.iter().any(|salt| derives(parameters, salt, hash)),
                Self::Hex {
                    parameters,
                    salt,
                    hash,
                } => is_salted_sha2(hash, salt, given) || derives(parameters, salt, hash),
            }
    }
}

fn is_salted_sha2(hash: &[u8], salt: &[u8], given: &[u8]) -> bool {
    let algorithm = [&digest::SHA256, &digest::SHA384, &digest::SHA512]
        .into_iter()
        .find(|it| it.output_len() == hash.len());
    let kept = Password::Plain(hash.into());
    let gives_hash = |algorithm, parts: [&[u8]; 2]| {
        password::verify(&kept, digest::digest(algorithm, &parts.concat()).as_ref())
    };
    algorithm.is_some_and(|algorithm| {
        gives_hash(algorithm, [given, salt]) || gives_hash(algorithm, [salt, given])
    })
}

/// passlib writes `.` for `+`.
fn base64(text: &str) -> Option<Vec<u8>> {
    STANDARD_NO_PAD
        .decode(text.trim_end_matches('=').replace('.', "+"))
        .ok()
}

fn hex(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| {
        char::from(*byte)
            .to_digit(16)
            .and_then(|digit| u8::try_from(digit).ok())
    };
    text.as_bytes()
        .chunks(2)
        .map(|pair| Some(digit(pair.first()?)? << 4 | digit(pair.get(1)?)?))
        .collect()
}

#[cfg(test)]
#[path = "foreign_hash_test.rs"]
mod tests;
