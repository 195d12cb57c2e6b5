//! Verifies the certificates that Java and OpenSSL accept and webpki rejects:
//!
//! - a certificate that is itself in the trust store
//! - an X.509 version 1 certificate, or one with `CA:TRUE`, from a trusted CA
//!
//! webpki decides first, and its verdict stands for every other certificate.

use der::asn1::AnyRef;
use der::{Decode, Encode, Tag, Tagged};
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::extensions::{ExtendedKeyUsage, ParsedExtension};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use super::expiry::seconds;
use super::revocation::RevocationLists;

/// Intermediate certificates that are considered, which bounds the signature checks of a handshake.
const INTERMEDIATES_MAX: usize = 6;

/// The role of a certificate's owner.
#[derive(Debug, Clone, Copy)]
pub(super) enum Usage {
    Client,
    Server,
}

impl Usage {
    fn is_in(self, allowed: &ExtendedKeyUsage<'_>) -> bool {
        match self {
            Self::Client => allowed.client_auth,
            Self::Server => allowed.server_auth,
        }
    }
}

/// A trust store with its revocation lists.
#[derive(Debug)]
pub(super) struct LegacyVerifier {
    /// Each certificate with its subject.
    anchors: Vec<(Vec<u8>, CertificateDer<'static>)>,
    crls: RevocationLists,
    algorithms: WebPkiSupportedAlgorithms,
    /// Whether a trust anchor must itself be a CA that is valid now.
    pub(super) checks_anchors: bool,
}

impl LegacyVerifier {
    pub(super) fn new(
        anchors: &[CertificateDer<'static>],
        crls: RevocationLists,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let anchors = anchors
            .iter()
            .filter_map(|der| Some((parse(der)?.subject().as_raw().to_vec(), der.clone())))
            .collect();
        Self {
            anchors,
            crls,
            algorithms,
            checks_anchors: false,
        }
    }

    /// Reviews a certificate that webpki has rejected with `rejection`.
    pub(super) fn review(
        &self,
        rejection: Error,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: Usage,
    ) -> Result<(), Error> {
        let revoked = rejection == Error::InvalidCertificate(CertificateError::Revoked);
        let Some(leaf) = parse(der).filter(|_| !revoked) else {
            return Err(rejection);
        };
        let listed = self.is_anchor(der);
        if !listed && leaf.version() != X509Version::V1 && !leaf.is_ca() {
            return Err(rejection);
        }
        check_own_fields(&leaf, now, usage)?;
        if listed && self.crls.any_names(&leaf) {
            return Err(CertificateError::Revoked.into());
        }
        match self
            .chain(leaf, intermediates, now, usage)
            .and_then(|chain| self.check_chain(&chain, now, usage))
        {
            Err(error)
                if !listed || self.crls.must_be_current || error == CertificateError::Revoked =>
            {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    /// Checks the revocations and the trust anchor of a verified chain, which begins with the
    /// peer's certificate.
    pub(super) fn check_chain(
        &self,
        chain: &[X509Certificate<'_>],
        now: UnixTime,
        usage: Usage,
    ) -> Result<(), CertificateError> {
        let [peer, between @ .., anchor] = chain else {
            return Err(CertificateError::UnknownIssuer);
        };
        if self.checks_anchors && peer.as_raw() != anchor.as_raw() {
            check_root(anchor, between.len(), now, usage)?;
        }
        if !self.crls.is_empty() && self.is_anchor_revoked(anchor, now, INTERMEDIATES_MAX) {
            return Err(CertificateError::Revoked);
        }
        self.crls.check(chain, now)
    }

    /// Whether a CA in the trust store has revoked `anchor`, or one of up to `levels` CAs above it.
    fn is_anchor_revoked(
        &self,
        anchor: &X509Certificate<'_>,
        now: UnixTime,
        levels: usize,
    ) -> bool {
        if levels == 0 || is_root(anchor) {
            return false;
        }
        let der = anchor.as_raw();
        let named = self
            .anchors
            .iter()
            .filter(|(subject, _)| subject == anchor.issuer().as_raw());
        named
            .filter_map(|(_, issuer)| parse(issuer))
            .filter(|issuer| may_have_key(issuer, issuer_key_id(anchor)))
            .filter(|issuer| !can_verify(der, Some(issuer)) || is_signed_by(der, issuer))
            .any(|issuer| {
                self.crls.revokes_ca(anchor, &issuer, now)
                    || self.is_anchor_revoked(&issuer, now, levels - 1)
            })
    }

    /// Returns the certificate that webpki has made a trust anchor from. An anchor's fields lack
    /// their DER headers.
    pub(super) fn certificate_of(
        &self,
        anchor: &TrustAnchor<'_>,
        now: UnixTime,
    ) -> Option<X509Certificate<'_>> {
        let named = self
            .anchors
            .iter()
            .filter(|(subject, _)| subject.ends_with(&anchor.subject));
        let named = named.filter_map(|(_, der)| parse(der));
        prefer_valid(
            named.filter(|found| {
                found
                    .public_key()
                    .raw
                    .ends_with(&anchor.subject_public_key_info)
            }),
            now,
        )
    }

    /// Whether the trust store contains exactly this certificate.
    fn is_anchor(&self, der: &CertificateDer<'_>) -> bool {
        self.anchors
            .iter()
            .any(|(_, anchor)| anchor.as_ref() == der.as_ref())
    }

    pub(super) fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms).or_else(
            |rejection| {
                let Some(key) = version_1_key(certificate) else {
                    return Err(rejection);
                };
                let candidates = self
                    .algorithms
                    .mapping
                    .iter()
                    .filter(|(scheme, _)| *scheme == signed.scheme);
                if verify(
                    candidates.flat_map(|(_, algorithms)| algorithms.iter()),
                    &key,
                    message,
                    signed.signature(),
                ) {
                    Ok(HandshakeSignatureValid::assertion())
                } else {
                    Err(CertificateError::BadSignature.into())
                }
            },
        )
    }

    pub(super) fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms).or_else(
            |rejection| {
                let Some(key) = version_1_key(certificate) else {
                    return Err(rejection);
                };
                verify_tls13_signature_with_raw_key(
                    message,
                    &SubjectPublicKeyInfoDer::from(key),
                    signed,
                    &self.algorithms,
                )
            },
        )
    }

    /// Follows the issuers of `certificate` to the trust store, and returns the whole chain.
    fn chain<'a>(
        &'a self,
        mut certificate: X509Certificate<'a>,
        intermediates: &'a [CertificateDer<'_>],
        now: UnixTime,
        usage: Usage,
    ) -> Result<Vec<X509Certificate<'a>>, CertificateError> {
        let mut chain = Vec::new();
        let mut unused: Vec<_> = intermediates
            .iter()
            .take(INTERMEDIATES_MAX)
            .filter_map(|der| parse(der))
            .collect();
        // The number of intermediate certificates below the next issuer.
        let mut below = 0;
        loop {
            let issued = |issuer: &X509Certificate<'_>| {
                issuer.subject().as_raw() == certificate.issuer().as_raw()
                    // Name constraints are not evaluated here, so such a CA is not used.
                    && matches!(issuer.name_constraints(), Ok(None))
                    && is_signed_by(certificate.as_raw(), issuer)
            };
            let named = self
                .anchors
                .iter()
                .filter(|(subject, _)| subject == certificate.issuer().as_raw());
            if let Some(anchor) =
                prefer_valid(named.filter_map(|(_, der)| parse(der)).filter(issued), now)
            {
                chain.extend([certificate, anchor]);
                return Ok(chain);
            }
            let position = unused
                .iter()
                .position(|issuer| may_issue(issuer, below) && issued(issuer));
            let issuer = unused.swap_remove(position.ok_or(CertificateError::UnknownIssuer)?);
            check_own_fields(&issuer, now, usage)?;
            chain.push(certificate);
            certificate = issuer;
            below += 1;
        }
    }
}

/// A trust store may have a renewed CA certificate next to the expired one.
fn prefer_valid<'a>(
    copies: impl Iterator<Item = X509Certificate<'a>>,
    now: UnixTime,
) -> Option<X509Certificate<'a>> {
    copies.min_by_key(|copy| check_dates(copy, now).is_err())
}

/// Whether a certificate names itself as its issuer. As in OpenSSL, its signature does not matter.
pub(super) fn is_root(certificate: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == certificate.subject().as_raw()
        && may_have_key(certificate, issuer_key_id(certificate))
}

/// Applies OpenSSL's rules to a root CA with `below` intermediates under it.
fn check_root(
    root: &X509Certificate<'_>,
    below: usize,
    now: UnixTime,
    usage: Usage,
) -> Result<(), CertificateError> {
    check_dates(root, now)?;
    let is_ca = match root.basic_constraints() {
        Ok(None) => {
            root.version() == X509Version::V1
                || matches!(root.key_usage(), Ok(Some(it)) if it.value.key_cert_sign())
        }
        _ => may_issue(root, u32::try_from(below).unwrap_or(u32::MAX)),
    };
    let fits = root
        .extended_key_usage()
        .is_ok_and(|allowed| allowed.is_none_or(|it| usage.is_in(it.value)));
    if is_ca && fits {
        Ok(())
    } else {
        Err(CertificateError::UnknownIssuer)
    }
}

fn issuer_key_id<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a [u8]> {
    certificate
        .extensions()
        .iter()
        .find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(key) => {
                key.key_identifier.as_ref().map(|id| id.0)
            }
            _ => None,
        })
}

/// False only if the CA has another key identifier.
pub(super) fn may_have_key(ca: &X509Certificate<'_>, key_id: Option<&[u8]>) -> bool {
    ca.extensions()
        .iter()
        .all(|extension| match (extension.parsed_extension(), key_id) {
            (ParsedExtension::SubjectKeyIdentifier(own), Some(key_id)) => own.0 == key_id,
            _ => true,
        })
}

/// Whether the signature algorithm of a certificate or revocation list is supported with the key of
/// `issuer`, or with any key if that is `None`.
pub(super) fn can_verify(der: &[u8], issuer: Option<&X509Certificate<'_>>) -> bool {
    let has = |der: &[u8], at: usize, algorithm: &[u8]| {
        Vec::<AnyRef<'_>>::from_der(der).is_ok_and(|fields| {
            fields
                .get(at)
                .is_some_and(|field| field.value() == algorithm)
        })
    };
    default_provider()
        .signature_verification_algorithms
        .all
        .iter()
        .any(|known| {
            has(der, 1, known.signature_alg_id().as_ref())
                && issuer.is_none_or(|issuer| {
                    has(
                        issuer.public_key().raw,
                        0,
                        known.public_key_alg_id().as_ref(),
                    )
                })
        })
}

/// Verifies the signature of a certificate or revocation list.
pub(super) fn is_signed_by(der: &[u8], issuer: &X509Certificate<'_>) -> bool {
    let Ok(fields) = Vec::<AnyRef<'_>>::from_der(der) else {
        return false;
    };
    let [content, algorithm, signature] = fields.as_slice() else {
        return false;
    };
    // The tags are not signed, and others would give a revoked certificate a new fingerprint.
    if algorithm.tag() != Tag::Sequence || signature.tag() != Tag::BitString {
        return false;
    }
    let (Ok(content), [0, signature @ ..]) = (content.to_der(), signature.value()) else {
        return false;
    };
    let all = default_provider().signature_verification_algorithms.all;
    let candidates = all
        .iter()
        .filter(|known| known.signature_alg_id().as_ref() == algorithm.value());
    verify(candidates, issuer.public_key().raw, &content, signature)
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der)
        .ok()
        .filter(|(rest, _)| rest.is_empty())
        .map(|(_, certificate)| certificate)
}

/// Returns the SubjectPublicKeyInfo of a version 1 certificate.
fn version_1_key(der: &[u8]) -> Option<Vec<u8>> {
    parse(der)
        .filter(|certificate| certificate.version() == X509Version::V1)
        .map(|found| found.public_key().raw.to_vec())
}

fn check_dates(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    let now = seconds(now);
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// Checks the validity period, the extended key usage, and that no critical extension is ignored.
fn check_own_fields(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
    usage: Usage,
) -> Result<(), CertificateError> {
    check_dates(certificate, now)?;
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(allowed) if !usage.is_in(allowed) && !allowed.any => {
                return Err(CertificateError::InvalidPurpose);
            }
            // It may be critical, so it must not reach the last arms.
            ParsedExtension::ExtendedKeyUsage(_) => {}
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            ParsedExtension::ParseError { .. } => return Err(CertificateError::BadEncoding),
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}

/// Whether a certificate that a peer sent may sign others, with `below` intermediates under it. A
/// version 1 certificate never may, because nothing marks it as a CA.
fn may_issue(issuer: &X509Certificate<'_>, below: u32) -> bool {
    let Ok(Some(constraints)) = issuer.basic_constraints() else {
        return false;
    };
    issuer.version() == X509Version::V3
        && constraints.value.ca
        && constraints
            .value
            .path_len_constraint
            .is_none_or(|max| below <= max)
        && issuer
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

/// Verifies a signature with those `candidates` that fit the SubjectPublicKeyInfo `key`.
fn verify<'a>(
    mut candidates: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    key: &[u8],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok(fields) = Vec::<AnyRef<'_>>::from_der(key) else {
        return false;
    };
    let [algorithm, key] = fields.as_slice() else {
        return false;
    };
    // A BIT STRING begins with the number of unused bits.
    let [0, key @ ..] = key.value() else {
        return false;
    };
    candidates.any(|known| {
        known.public_key_alg_id().as_ref() == algorithm.value()
            && known.verify_signature(key, message, signature).is_ok()
    })
}
