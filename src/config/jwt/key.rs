//! JWT verification keys, from secrets and PEM files.
//!
//! A key's type alone determines its algorithms. A public key is never used as an HMAC secret,
//! because anyone could then forge tokens.
//!
//! The `DecodingKey` of jsonwebtoken accepts a weak RSA key or a point that is not on its curve,
//! and then fails every login. This module finds such a key when the configuration is checked.

use std::fmt;

use aws_lc_rs::agreement;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use tokio_rustls::rustls::pki_types::pem::{PemObject, SectionKind};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::PublicKey;

use super::algorithm::Algorithm;
use Algorithm as A;

/// Bits in an RSA modulus. Smaller keys are weak, and larger ones are slow to verify.
const RSA_BITS_MIN: usize = 2048;
const RSA_BITS_MAX: usize = 8192;
/// A secret shorter than the hash can be brute-forced from any token (RFC 7518 section 3.2).
const SECRET_LEN_MIN: usize = 32;
const OID_ED25519: &str = "1.3.101.112";

/// A validated key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The `kid` from a JWKS.
    pub id: Option<String>,
    pub material: Material,
    /// The only allowed algorithm, if the JWKS names one.
    pub algorithm: Option<Algorithm>,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Material {
    Secret(Box<[u8]>),
    /// Modulus and exponent, big-endian without leading zeros.
    Rsa {
        n: Box<[u8]>,
        e: Box<[u8]>,
    },
    /// An uncompressed point, as for `P384`.
    P256(Box<[u8]>),
    P384(Box<[u8]>),
    Ed25519(Box<[u8]>),
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Secret(_) => "secret",
            Self::Rsa { .. } => "RSA",
            Self::P256(_) => "P-256",
            Self::P384(_) => "P-384",
            Self::Ed25519(_) => "Ed25519",
        })
    }
}

impl Material {
    /// Returns the algorithms that this type of key supports.
    pub(crate) fn algorithms(&self) -> &'static [Algorithm] {
        match self {
            Self::Secret(_) => &[A::HS256, A::HS384, A::HS512],
            Self::Rsa { .. } => &[A::RS256, A::RS384, A::RS512, A::PS256, A::PS384, A::PS512],
            Self::P256(_) => &[A::ES256],
            Self::P384(_) => &[A::ES384],
            Self::Ed25519(_) => &[A::EdDSA],
        }
    }

    pub(super) fn rsa(n: &[u8], e: &[u8]) -> Result<Self, String> {
        let [n, e] = [n, e].map(without_zeros);
        let bits = n.len() * 8 - n.first().map_or(0, |first| first.leading_zeros() as usize);
        if !(RSA_BITS_MIN..=RSA_BITS_MAX).contains(&bits) {
            return Err(format!(
                "is an RSA key of {bits} bits; allowed: {RSA_BITS_MIN} to {RSA_BITS_MAX}"
            ));
        }
        let is_odd = |number: &[u8]| number.last().is_some_and(|last| last % 2 == 1);
        if !is_odd(n) || !is_odd(e) || e.len() > 4 || e == [1] {
            return Err("is not a valid RSA key: modulus and exponent must be odd, and the exponent at least 3 and at most 32 bits long".to_owned());
        }
        Ok(Self::Rsa {
            n: n.into(),
            e: e.into(),
        })
    }

    pub(super) fn p256(point: &[u8]) -> Result<Self, String> {
        on_curve(&agreement::ECDH_P256, point).map(Self::P256)
    }

    pub(super) fn p384(point: &[u8]) -> Result<Self, String> {
        on_curve(&agreement::ECDH_P384, point).map(Self::P384)
    }

    pub(super) fn ed25519(key: &[u8]) -> Result<Self, String> {
        if key.len() == 32 {
            Ok(Self::Ed25519(key.into()))
        } else {
            Err("is not an Ed25519 key, which has 32 bytes".to_owned())
        }
    }
}

impl Key {
    fn new(material: Material) -> Self {
        Self {
            id: None,
            material,
            algorithm: None,
        }
    }

    /// Whether the key can verify signatures of this algorithm.
    pub fn serves(&self, algorithm: Algorithm) -> bool {
        self.material.algorithms().contains(&algorithm)
            && self.algorithm.is_none_or(|only| only == algorithm)
    }
}

fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    number.get(zeros..).unwrap_or_default()
}

fn on_curve(curve: &'static agreement::Algorithm, point: &[u8]) -> Result<Box<[u8]>, String> {
    agreement::ParsedPublicKey::try_from(agreement::UnparsedPublicKey::new(curve, point))
        .map_err(|_| "is not a point on its curve".to_owned())?;
    Ok(point.into())
}

/// Parses an HMAC secret. Returns the key and any warnings.
pub(super) fn secret(text: &[u8], base64: bool) -> Result<(Vec<Key>, Vec<String>), String> {
    if text.windows(11).any(|window| window == b"-----BEGIN ") {
        let message = "is PEM, not a secret: anyone who has the public key could forge tokens; put the key in \
                       <public-key-file>, or generate a secret with `openssl rand -base64 48`";
        return Err(message.to_owned());
    }
    let secret = if base64 {
        let text = text.trim_ascii();
        let decoded = STANDARD
            .decode(text)
            .or_else(|_| URL_SAFE_NO_PAD.decode(text));
        // The decoder's error may repeat a character of the secret.
        decoded.map_err(|_| "is not base64, although <secret-base64> is true".to_owned())?
    } else {
        text.to_vec()
    };
    if secret.is_empty() {
        return Err("is empty; generate a secret with `openssl rand -base64 48`".to_owned());
    }
    let mut warnings = Vec::new();
    if secret.len() < SECRET_LEN_MIN {
        warnings.push(format!(
            "has {} bytes, so it can be guessed from a token; use at least {SECRET_LEN_MIN}, for example from `openssl rand -base64 48`",
            secret.len()
        ));
    }
    Ok((vec![Key::new(Material::Secret(secret.into()))], warnings))
}

/// Parses the public keys and the first certificate in a PEM file.
pub(super) fn pem(raw: &[u8]) -> Result<Vec<Key>, String> {
    const PUBLIC: &str = "allowed: a public key or a certificate in PEM; export one with `openssl pkey -in private.pem -pubout`";
    let mut keys = Vec::new();
    let mut certified = false;
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(raw) {
        let (kind, der) = section.map_err(|_| format!("is not valid PEM; {PUBLIC}"))?;
        let material = match kind {
            SectionKind::PublicKey => spki(&der)?,
            // Later certificates belong to CAs, which do not sign tokens.
            SectionKind::Certificate if !certified => {
                certified = true;
                let (_, certificate) = X509Certificate::from_der(&der)
                    .map_err(|_| format!("contains an invalid certificate; {PUBLIC}"))?;
                spki(certificate.tbs_certificate.subject_pki.raw)?
            }
            SectionKind::RsaPrivateKey | SectionKind::PrivateKey | SectionKind::EcPrivateKey => {
                return Err(format!(
                    "contains a private key, which only the issuer should have; {PUBLIC}"
                ));
            }
            _ => continue,
        };
        keys.push(Key::new(material));
    }
    if keys.is_empty() {
        return Err(format!("contains no public key; {PUBLIC}"));
    }
    Ok(keys)
}

fn spki(der: &[u8]) -> Result<Material, String> {
    let (_, spki) = SubjectPublicKeyInfo::from_der(der)
        .map_err(|_| "contains an invalid public key".to_owned())?;
    if spki.algorithm.algorithm.to_id_string() == OID_ED25519 {
        return Material::ed25519(&spki.subject_public_key.data);
    }
    match spki.parsed() {
        Ok(PublicKey::RSA(rsa)) => Material::rsa(rsa.modulus, rsa.exponent),
        Ok(PublicKey::EC(point)) => match point.data().len() {
            65 => Material::p256(point.data()),
            97 => Material::p384(point.data()),
            _ => Err("uses an unsupported curve; allowed: P-256 or P-384, uncompressed".to_owned()),
        },
        _ => Err("has an unsupported key type; allowed: RSA, P-256, P-384 or Ed25519".to_owned()),
    }
}
