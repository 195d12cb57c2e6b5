//! Finds a client's own certificate in a file that may also have the certificates of its CAs, and
//! the other forms by which a revocation must recognize it.

use der::asn1::{AnyRef, UintRef};
use der::{Decode, Encode, Tag};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::legacy::parse;
use super::store;

/// The orders of the supported curves (FIPS 186-4 D.1.2), in hexadecimal.
const P256_ORDER: &[u8] = b"ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551";
const P384_ORDER: &[u8] = b"ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196accc52973";
const P521_ORDER: &[u8] = b"01ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
                            fa51868783bf2f966b7fcc0148f709a5d03bb5c9b8899c47aebb6fb71e91386409";

/// The certificate at the lower end of a chain.
#[derive(Debug)]
pub struct ClientCertificate {
    pub der: CertificateDer<'static>,
    /// Such as `CN=car-7`. It may contain control characters.
    pub subject: String,
    pub is_ca: bool,
}

impl ClientCertificate {
    /// Reads PEM with the certificates in any order, or DER.
    ///
    /// # Errors
    /// A phrase about the file, if it has no certificate, or those of several clients.
    pub fn find(bytes: &[u8]) -> Result<Self, String> {
        let mut all = match store::pem(bytes) {
            Some(pem) => CertificateDer::pem_slice_iter(&pem)
                .collect::<Result<Vec<_>, _>>()
                .map_err(|_| "is not valid PEM")?,
            None => vec![CertificateDer::from(bytes.to_vec())],
        };
        all.sort_unstable_by(|one, other| one.as_ref().cmp(other.as_ref()));
        all.dedup();
        let all: Vec<_> = all.iter().filter_map(|der| parse(der)).collect();
        let clients: Vec<_> = all
            .iter()
            .filter(|certificate| !is_ca(certificate))
            .collect();
        let has_issued = |ca: &X509Certificate<'_>| {
            all.iter()
                .any(|it| it.as_raw() != ca.as_raw() && it.issuer() == ca.subject())
        };
        let found = match clients.as_slice() {
            [] => all
                .iter()
                .find(|ca| !has_issued(ca))
                .or(all.first())
                .ok_or("has no certificate in PEM or DER")?,
            [client] => *client,
            _ => {
                return Err(format!(
                    "has the certificates of {} clients; use a file with one",
                    clients.len()
                ));
            }
        };
        Ok(Self {
            der: found.as_raw().to_vec().into(),
            subject: found.subject().to_string(),
            is_ca: is_ca(found),
        })
    }
}

/// Returns the part of a certificate that its CA has signed: the TBSCertificate of RFC 5280 4.1.
pub fn signed_content(der: &[u8]) -> Option<Vec<u8>> {
    Vec::<AnyRef<'_>>::from_der(der)
        .ok()?
        .first()?
        .to_der()
        .ok()
}

/// Returns the certificate with the ECDSA signature (r, -s) in place of (r, s). Both are valid, and
/// computing one from the other needs no key. `None` for other algorithms.
pub fn with_negated_signature(der: &[u8]) -> Option<Vec<u8>> {
    let [content, algorithm, signature] =
        <[AnyRef<'_>; 3]>::try_from(Vec::<AnyRef<'_>>::from_der(der).ok()?).ok()?;
    // A BIT STRING begins with the number of unused bits.
    let numbers = Vec::<UintRef<'_>>::from_der(signature.value().strip_prefix(&[0])?).ok()?;
    let [r, s] = <[UintRef<'_>; 2]>::try_from(numbers).ok()?;
    // A certificate does not name its issuer's curve, but r is a random number below the curve's
    // order.
    let order = BigUint::parse_bytes(
        match r.as_bytes().len() {
            ..=32 => P256_ORDER,
            33..=48 => P384_ORDER,
            _ => P521_ORDER,
        },
        16,
    )?;
    let s = Some(BigUint::from_bytes_be(s.as_bytes())).filter(|s| *s < order)?;
    let negated = (order - s).to_bytes_be();
    let mut signature = Vec::from([r, UintRef::new(&negated).ok()?]).to_der().ok()?;
    signature.insert(0, 0);
    Vec::from([
        content,
        algorithm,
        AnyRef::new(Tag::BitString, &signature).ok()?,
    ])
    .to_der()
    .ok()
}

/// Version 1 has no mark for a CA. As in OpenSSL, a self-issued certificate counts as one.
fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca()
        || (certificate.version() == X509Version::V1
            && certificate.issuer() == certificate.subject())
}
