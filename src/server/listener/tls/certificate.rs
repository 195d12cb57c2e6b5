//! Extracts a client's identity from its certificate.

use bytestring::ByteString;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::actor::mailbox::transport::PeerCertificate;
use crate::config::tls::names;

/// Reads the common name and alternative names of a verified certificate. Unparsable parts are
/// treated as absent.
pub(super) fn facts(der: &[u8]) -> PeerCertificate {
    let Ok((_, certificate)) = X509Certificate::from_der(der) else { return PeerCertificate::default() };
    let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok()).map(ByteString::from);
    let names = certificate.subject_alternative_name().ok().flatten();
    let names =
        names.iter().flat_map(|extension| &extension.value.general_names).filter_map(names::text).map(ByteString::from).collect();
    PeerCertificate { common_name, subject_alternative_names: Some(names) }
}
