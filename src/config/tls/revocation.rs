//! Certificate revocation lists (RFC 5280 5), of version 1 and 2.
//!
//! A list belongs to the CA whose key signed it, and only that CA's newest list counts. webpki takes the
//! first list with the issuer's name instead, so it is not given any.

use std::sync::{Arc, OnceLock};

use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{CertificateRevocationListDer, UnixTime};
use x509_parser::extensions::{DistributionPointName, GeneralName, IssuingDistributionPoint, ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::Part;
use super::expiry::{Expiry, seconds};
use super::legacy::is_signed_by;

/// All lists of a `<tls>` block.
#[derive(Debug, Clone, Default)]
pub(super) struct RevocationLists {
    lists: Arc<[RevocationList]>,
    /// Whether a peer is rejected unless its issuer has a list that is valid now.
    pub(super) must_be_current: bool,
}

#[derive(Debug)]
pub(super) struct RevocationList {
    der: CertificateRevocationListDer<'static>,
    issuer: Vec<u8>,
    issuer_key_id: Option<Vec<u8>>,
    /// The key that has verified the signature, which saves hashing the list in each handshake.
    signer: OnceLock<Vec<u8>>,
    scope: Scope,
    /// The time of issue and the CRL number. The greater one is newer.
    issued: (i64, Option<BigUint>),
    expiry: Option<Expiry>,
    /// Sorted.
    serials: Vec<Vec<u8>>,
}

/// The certificates that a list covers, if its CA splits them over several lists.
#[derive(Debug, Default, PartialEq, Eq)]
struct Scope {
    only_peers: bool,
    only_cas: bool,
    /// The URIs of the list's distribution point. `None` if it names no point.
    uris: Option<Vec<String>>,
}

impl RevocationLists {
    pub(super) fn new(lists: Vec<RevocationList>) -> Self {
        Self { lists: lists.into(), must_be_current: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lists.is_empty()
    }

    /// Checks a verified chain, from the peer's certificate to the trust anchor. The peer's issuer needs a
    /// list. A CA above it need not have one, because an offline root often publishes none.
    pub(super) fn check(&self, chain: &[X509Certificate<'_>], now: UnixTime) -> Result<(), CertificateError> {
        if self.is_empty() {
            return Ok(());
        }
        for (depth, (certificate, issuer)) in chain.iter().zip(chain.iter().skip(1)).enumerate() {
            let (is_peer, is_by_anchor) = (depth == 0, depth + 2 == chain.len());
            let may_sign = is_by_anchor || issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.crl_sign()));
            let applies = |list: &&RevocationList| may_sign && list.is_of(issuer) && list.scope.covers(certificate, is_peer);
            let lists: Vec<_> = self.lists.iter().filter(applies).collect();
            if lists.iter().any(|list| list.names(certificate) && !lists.iter().any(|other| other.replaces(list))) {
                return Err(CertificateError::Revoked);
            }
            if is_peer && lists.is_empty() {
                return Err(CertificateError::UnknownRevocationStatus);
            }
            if is_peer && self.must_be_current && !lists.iter().any(|list| list.is_current(seconds(now))) {
                return Err(CertificateError::ExpiredRevocationList);
            }
        }
        Ok(())
    }

    /// Whether any list with the issuer's name has the certificate. For a certificate whose issuer's key is unknown.
    pub(super) fn any_names(&self, certificate: &X509Certificate<'_>) -> bool {
        self.lists.iter().any(|list| list.issuer == certificate.issuer().as_raw() && list.names(certificate))
    }

    /// Returns the ends of the lists that no newer one replaces. The key of an intermediate CA is known only
    /// during a handshake, so its lists are told apart by their key identifiers.
    pub(super) fn expiries(&self, anchors: &[X509Certificate<'_>]) -> Vec<Expiry> {
        let key_of = |list: &RevocationList| match anchors.iter().find(|anchor| list.is_of(anchor)) {
            Some(anchor) => Some(anchor.public_key().raw.to_vec()),
            None => list.issuer_key_id.clone(),
        };
        let keyed: Vec<_> = self.lists.iter().map(|list| (list, (&list.issuer, key_of(list)))).collect();
        let newest = keyed.iter().filter(|(list, ca)| !keyed.iter().any(|(other, its)| its == ca && other.replaces(list)));
        newest.filter_map(|(list, _)| list.expiry.clone()).collect()
    }
}

impl RevocationList {
    /// Parses a list from the file that `part` refers to. The error completes a sentence about that file.
    pub(super) fn parse(der: CertificateRevocationListDer<'static>, part: Part) -> Result<Self, &'static str> {
        let Ok(([], list)) = CertificateRevocationList::from_der(&der) else {
            return Err("is not a valid certificate revocation list; allowed: PEM or DER");
        };
        let (mut scope, mut issuer_key_id) = (Scope::default(), None);
        for extension in list.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::IssuingDistributionPoint(point) => scope = Scope::of(point).ok_or(PARTIAL)?,
                ParsedExtension::AuthorityKeyIdentifier(key) => {
                    issuer_key_id = key.key_identifier.as_ref().map(|id| id.0.to_vec())
                }
                ParsedExtension::CRLNumber(_) => {}
                _ => check_ignorable(extension)?,
            }
        }
        let mut serials = Vec::new();
        for entry in list.iter_revoked_certificates() {
            let is_known = |it: &X509Extension<'_>| {
                matches!(it.parsed_extension(), ParsedExtension::ReasonCode(_) | ParsedExtension::InvalidityDate(_))
            };
            entry.extensions().iter().filter(|extension| !is_known(extension)).try_for_each(check_ignorable)?;
            serials.push(entry.raw_serial().to_vec());
        }
        serials.sort_unstable();
        let issued = (list.last_update().timestamp(), list.crl_number().cloned());
        let expiry = list.next_update().map(|next| Expiry::new(part, list.issuer(), list.last_update(), next));
        let issuer = list.issuer().as_raw().to_vec();
        Ok(Self { der, issuer, issuer_key_id, signer: OnceLock::new(), scope, issued, expiry, serials })
    }

    fn is_of(&self, ca: &X509Certificate<'_>) -> bool {
        let key = ca.public_key().raw;
        let is_signed = self.issuer == ca.subject().as_raw()
            && (self.signer.get().is_some_and(|signer| signer == key) || is_signed_by(&self.der, ca));
        if is_signed {
            self.signer.get_or_init(|| key.to_vec());
        }
        is_signed
    }

    fn names(&self, certificate: &X509Certificate<'_>) -> bool {
        self.serials.binary_search_by(|serial| serial.as_slice().cmp(certificate.raw_serial())).is_ok()
    }

    /// For two lists of one CA. If their order is unknown, both count.
    fn replaces(&self, other: &Self) -> bool {
        let is_newer = match (&self.issued, &other.issued) {
            ((_, Some(_)), (_, Some(_))) => self.issued > other.issued,
            ((own_s, _), (other_s, _)) => own_s > other_s,
        };
        is_newer && self.scope == other.scope
    }

    fn is_current(&self, now_s: i64) -> bool {
        self.issued.0 <= now_s && self.expiry.as_ref().is_none_or(|expiry| now_s < expiry.ends_s)
    }
}

const PARTIAL: &str = "has a delta list, an indirect list or one for only some reasons; use the CA's own complete list";

fn check_ignorable(extension: &X509Extension<'_>) -> Result<(), &'static str> {
    if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR || extension.oid == OID_X509_EXT_ISSUER {
        Err(PARTIAL)
    } else if extension.critical {
        Err("has a list with an unsupported critical extension; create the list without it")
    } else {
        Ok(())
    }
}

impl Scope {
    /// `None` for a list that may lack revoked certificates within its scope, or has those of other CAs.
    fn of(point: &IssuingDistributionPoint<'_>) -> Option<Self> {
        let is_partial = point.indirect_crl || point.only_some_reasons.is_some() || point.only_contains_attribute_certs;
        (!is_partial).then(|| Self {
            only_peers: point.only_contains_user_certs,
            only_cas: point.only_contains_ca_certs,
            uris: point.distribution_point.as_ref().map(|name| uris(name).map(str::to_owned).collect()),
        })
    }

    fn covers(&self, certificate: &X509Certificate<'_>, is_peer: bool) -> bool {
        let points = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::CRLDistributionPoints(points) => Some(points),
            _ => None,
        });
        let has_point = self.uris.as_ref().zip(points).is_none_or(|(own, points)| {
            let complete = points.iter().filter(|point| point.reasons.is_none() && point.crl_issuer.is_none());
            complete
                .filter_map(|point| point.distribution_point.as_ref())
                .flat_map(uris)
                .any(|uri| own.iter().any(|it| it == uri))
        });
        has_point && !(if is_peer { self.only_cas } else { self.only_peers })
    }
}

fn uris<'a>(point: &'a DistributionPointName<'a>) -> impl Iterator<Item = &'a str> {
    let names = match point {
        DistributionPointName::FullName(names) => names.as_slice(),
        DistributionPointName::NameRelativeToCRLIssuer(_) => &[],
    };
    names.iter().filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
}
