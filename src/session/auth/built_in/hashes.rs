//! The stored forms of a user's password, separated by spaces. The first checks a plain password.
//!
//! A form is `256$` or `512$` and a SCRAM verifier, or a `$6$` or `$argon2id$` hash of Mosquitto. A
//! verifier also checks a plain password, so no other hash is kept. A PBKDF2-HMAC-SHA512 hash is
//! the `SaltedPassword` of SCRAM-SHA-512, so it is stored as that verifier: whoever read the hash
//! could log in.
//!
//! A hash of EMQX has the form `emqx$`, its salt in Base64, `$` and the hash as EMQX writes it.
//!
//! A generated password is too random to be guessed, so it needs no key stretching. Its last form
//! is `generated$` and its SHA-256 in Base64. Earlier releases ignore that, and use the first form.
//! If the user has no SCRAM keys, the first form is a `$6$` hash.

use std::num::NonZeroU32;

use aws_lc_rs::digest::{SHA256, SHA512, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::auth::foreign_hash::{self, Pbkdf2};
use crate::auth::password::{self, PASSWORD_LEN_MAX};
use crate::auth::scram::{self, Mechanism};
use crate::config::mosquitto::{self, PasswordHash};
use crate::config::rbac::{Hash, ScramVerifier};

/// SHA-256 is first, because it is faster.
const FORMS: [(Mechanism, &str); 2] = [(Mechanism::Sha256, "256$"), (Mechanism::Sha512, "512$")];
/// Bytes in a hash that is given as text.
const GIVEN_BYTES_MAX: usize = 512;
const EMQX: &str = "emqx$";
/// EMQX's files do not name the parameters of PBKDF2. This number is part of the stored format.
const EMQX_ITERATIONS: u32 = 4096;
/// One salted SHA-512, in the format of Mosquitto.
const SALTED_SHA512: &str = "$6$";
const GENERATED: &str = " generated$";
/// The letters and digits in a generated password, which make 142 bits.
pub const GENERATED_LEN: usize = 24;

pub fn of_password(password: &[u8], salt: &[u8; 16], iterations: NonZeroU32) -> String {
    FORMS
        .map(|(mechanism, _)| {
            of_verifier(
                mechanism,
                &password::scram_verifier(mechanism, password, salt, iterations),
            )
        })
        .join(" ")
}

/// Only for a password that the broker has drawn at random.
pub fn of_generated(password: &[u8], salt: &[u8; 16], iterations: NonZeroU32) -> String {
    assert_eq!(password.len(), GENERATED_LEN);
    of_password(password, salt, iterations) + &generated_form(password)
}

/// Like [`of_generated`], without the SCRAM keys, which take nearly all of its time.
///
/// Those keys cannot be made cheaper: clients refuse fewer than the 4,096 iterations of RFC 7677.
/// Nor can they be derived later, because whatever a node stored for that would let a reader log in.
pub fn of_generated_without_scram(password: &[u8], salt: &[u8; 16]) -> String {
    assert_eq!(password.len(), GENERATED_LEN);
    let hash = digest(&SHA512, &[password, salt.as_slice()].concat());
    format!(
        "{SALTED_SHA512}{}${}{}",
        STANDARD.encode(salt),
        STANDARD.encode(hash),
        generated_form(password)
    )
}

fn generated_form(password: &[u8]) -> String {
    [GENERATED, &STANDARD.encode(digest(&SHA256, password))].concat()
}

/// Whether `given` is the user's generated password. It computes one hash, even if `hashes` is
/// empty.
pub(super) fn matches_generated(hashes: &str, given: &[u8]) -> bool {
    if given.len() != GENERATED_LEN {
        return false;
    }
    let form = generated_form(given);
    let start = hashes.len().saturating_sub(form.len());
    scram::equal(&hashes.as_bytes()[start..], form.as_bytes())
}

pub fn of_verifier(mechanism: Mechanism, verifier: &ScramVerifier) -> String {
    FORMS
        .iter()
        .filter(|(known, _)| *known == mechanism)
        .map(|(_, prefix)| *prefix)
        .collect::<String>()
        + &password::scram_text(verifier)
}

/// `None` if no password can match the hash.
pub fn of_hash(
    Hash {
        salt,
        iterations,
        hash,
    }: &Hash,
) -> Option<String> {
    let mechanism = Mechanism::Sha512;
    let is_whole = hash.len() == mechanism.key_len() && !salt.is_empty();
    is_whole.then(|| {
        of_verifier(
            mechanism,
            &password::verifier_of_salted(mechanism, hash, salt, *iterations),
        )
    })
}

/// Takes a hash in the format of File RBAC or of Mosquitto.
pub fn of_text(text: &str) -> Option<String> {
    if text.len() > GIVEN_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    match mosquitto::parse_hash(text) {
        Some(PasswordHash::Pbkdf2(hash)) => of_hash(&hash),
        Some(PasswordHash::Sha512 { .. } | PasswordHash::Argon2id(_)) => Some(text.to_owned()),
        None => of_hash(&Hash::parse(text)?),
    }
}

/// Takes a hash of EMQX: bcrypt, or SHA-2 or PBKDF2 in hexadecimal.
pub fn of_emqx(hash: &str, salt: &str) -> Option<String> {
    if hash.len() + salt.len() > GIVEN_BYTES_MAX
        || !hash.bytes().all(|byte| byte.is_ascii_graphic())
    {
        return None;
    }
    let form = format!("{EMQX}{}${hash}", STANDARD.encode(salt));
    match parse_emqx(&form)? {
        foreign_hash::Hash::Bcrypt(_) => Some(form),
        foreign_hash::Hash::Hex { hash, .. } => matches!(hash.len(), 32 | 48 | 64).then_some(form),
        foreign_hash::Hash::Known(_) | foreign_hash::Hash::Pbkdf2 { .. } => None,
    }
}

fn parse_emqx(form: &str) -> Option<foreign_hash::Hash> {
    let (salt, hash) = form.strip_prefix(EMQX)?.split_once('$')?;
    let parameters = Pbkdf2 {
        algorithm: aws_lc_rs::pbkdf2::PBKDF2_HMAC_SHA256,
        iterations: NonZeroU32::new(EMQX_ITERATIONS)?,
    };
    foreign_hash::Hash::parse(hash, &STANDARD.decode(salt).ok()?, parameters)
}

pub fn verifier(hashes: &str, mechanism: Mechanism) -> Option<ScramVerifier> {
    let (_, prefix) = FORMS.iter().find(|(known, _)| *known == mechanism)?;
    ScramVerifier::parse(
        hashes
            .rsplit(' ')
            .find_map(|form| form.strip_prefix(prefix))?,
        mechanism.key_len(),
    )
}

/// Whether the password matches. The time taken does not show how close a wrong one is.
pub fn verify(hashes: &str, given: &[u8]) -> bool {
    let first = hashes.split(' ').next().unwrap_or_default();
    if let Some(hash) = parse_emqx(first) {
        return hash.verify(given);
    }
    let Some((mechanism, kept)) = FORMS
        .iter()
        .find_map(|(mechanism, _)| Some((*mechanism, verifier(first, *mechanism)?)))
    else {
        return mosquitto::parse_hash(first)
            .is_some_and(|hash| password::verify_mosquitto(&hash, given));
    };
    NonZeroU32::new(kept.iterations)
        .filter(|_| given.len() <= PASSWORD_LEN_MAX)
        .is_some_and(|iterations| {
            let salted = password::salted(mechanism, given, &kept.salt, iterations);
            scram::equal(
                password::stored_key(mechanism, &salted).as_ref(),
                &kept.stored_key,
            )
        })
}

/// Whether `verify` takes at most one hash, so that a refusal also needs `dummy_verify`.
pub(super) fn is_fast(hashes: &str) -> bool {
    hashes.is_empty() || hashes.starts_with(SALTED_SHA512)
}

/// Spends the time of a failed `verify`, to hide that a user does not exist.
pub(super) fn dummy_verify(given: &[u8], iterations: NonZeroU32) {
    if given.len() <= PASSWORD_LEN_MAX {
        std::hint::black_box(password::salted(FORMS[0].0, given, &[0; 16], iterations));
    }
}
