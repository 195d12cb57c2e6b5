//! Finds a client's own certificate in a file that may also have the certificates of its CAs.

use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::legacy::parse;
use super::store;

/// The certificate at the lower end of a chain.
#[derive(Debug)]
#[non_exhaustive]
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
            Some(pem) => CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().map_err(|_| "is not valid PEM")?,
            None => vec![CertificateDer::from(bytes.to_vec())],
        };
        all.sort_unstable_by(|one, other| one.as_ref().cmp(other.as_ref()));
        all.dedup();
        let all: Vec<_> = all.iter().filter_map(|der| parse(der)).collect();
        let clients: Vec<_> = all.iter().filter(|certificate| !is_ca(certificate)).collect();
        let has_issued =
            |ca: &X509Certificate<'_>| all.iter().any(|it| it.as_raw() != ca.as_raw() && it.issuer() == ca.subject());
        let found = match clients.as_slice() {
            [] => all.iter().find(|ca| !has_issued(ca)).or(all.first()).ok_or("has no certificate in PEM or DER")?,
            [client] => *client,
            _ => return Err(format!("has the certificates of {} clients; use a file with one", clients.len())),
        };
        Ok(Self { der: found.as_raw().to_vec().into(), subject: found.subject().to_string(), is_ca: is_ca(found) })
    }
}

/// Version 1 has no mark for a CA. As in OpenSSL, a self-issued certificate counts as one.
fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    certificate.is_ca() || (certificate.version() == X509Version::V1 && certificate.issuer() == certificate.subject())
}
