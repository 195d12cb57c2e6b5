//! Authenticates a client as the user named in its verified TLS certificate.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};

use super::built_in::{REVOKED_CERTIFICATE, REVOKED_CONTENT};
use super::file_rbac::{FileRbac, check_names};
use super::{Answer, Authenticator, CertificateNames, Principal, Refusal, Request, Verdict};
use crate::config::settings::CertificateName;
use crate::config::tls::{signed_content, with_negated_signature};
use crate::mqtt::ReasonCode;

/// The SHA-256 of a certificate in DER, as 64 lowercase hexadecimal digits.
pub fn fingerprint(der: &[u8]) -> Arc<str> {
    let mut digits = String::with_capacity(64);
    for byte in digest(&SHA256, der).as_ref() {
        for half in [byte >> 4, byte & 0xF] {
            digits.push(char::from(b"0123456789abcdef"[usize::from(half)]));
        }
    }
    digits.into()
}

/// The hashes under which a certificate may be revoked, separated by spaces: its [`fingerprint`],
/// that of its signed content, and that of its second form if it has an ECDSA signature.
pub fn digests(der: &[u8]) -> Arc<str> {
    let others = [signed_content(der), with_negated_signature(der)];
    let forms = [der]
        .into_iter()
        .chain(others.iter().map_while(Option::as_deref));
    forms.map(fingerprint).collect::<Vec<_>>().join(" ").into()
}

/// The certificate's own fingerprint among its [`digests`].
pub fn fingerprint_in(digests: &str) -> &str {
    digests.split(' ').next().unwrap_or_default()
}

/// The prefix and name of each access record that would revoke a certificate with these
/// [`digests`].
pub fn revocation_keys(digests: &str) -> impl Iterator<Item = (&'static str, &str)> {
    [REVOKED_CERTIFICATE, REVOKED_CONTENT, REVOKED_CERTIFICATE]
        .into_iter()
        .zip(digests.split(' '))
}

/// Accepts clients with a certificate. It passes on a client that has none, uses an Authentication
/// Method, or sends a password that File RBAC can check.
pub struct ClientCertificate {
    name: CertificateName,
    /// The source of the user's roles, on every listener.
    rbac: Option<FileRbac>,
    /// Without `rbac`, a certificate allows everything or nothing.
    allows_all: bool,
}

impl ClientCertificate {
    pub fn new(name: CertificateName, rbac: Option<FileRbac>, allows_all: bool) -> Self {
        Self {
            name,
            rbac,
            allows_all,
        }
    }

    fn user<'a>(&self, names: &'a CertificateNames) -> Option<&'a bytestring::ByteString> {
        let name = match self.name {
            CertificateName::CommonName => &names.common_name,
            CertificateName::SubjectAlternativeName => &names.subject_alternative_name,
        };
        name.as_ref().filter(|name| !name.is_empty())
    }
}

impl Authenticator for ClientCertificate {
    fn begin(&self, request: &Request, _: &dyn Fn() -> String) -> Answer {
        let Some(user) = request
            .certificate
            .as_ref()
            .and_then(|names| self.user(names))
        else {
            return Answer::Pass;
        };
        if request.method.is_some() || (request.password.is_some() && self.rbac.is_some()) {
            return Answer::Pass;
        }
        if request
            .user_name
            .as_ref()
            .is_some_and(|claimed| claimed != user)
        {
            return Answer::refuse(
                ReasonCode::BadUserNameOrPassword,
                "the user name is not the certificate's",
            );
        }
        // `listener-names` only selects the listeners that require a password. Roles apply on the
        // other listeners too.
        let Some(rbac) = &self.rbac else {
            let principal = if self.allows_all {
                Principal::unlimited(user.clone())
            } else {
                Principal::with_roles(user.clone(), request.client_id.clone(), Arc::default())
            };
            return Answer::accept(principal, None);
        };
        if let Some(refusal) = check_names(&request.client_id, user) {
            return Answer::Decided(Verdict::Refuse(refusal));
        }
        match rbac.principal(user, request) {
            Some(principal) => Answer::accept(principal, None),
            None => Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS)),
        }
    }

    fn serves(&self, _: &str) -> bool {
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tls::fixture::Ca;

    #[test]
    fn a_revocation_by_fingerprint_covers_both_forms_of_a_signature() {
        let first = Ca::new("ca")
            .client(Some("car"), &[], 1)
            .certificate
            .der()
            .to_vec();
        let revoked = fingerprint(&first);
        for form in [with_negated_signature(&first).unwrap(), first] {
            let digests = digests(&form);
            assert!(revocation_keys(&digests).any(|key| key == (REVOKED_CERTIFICATE, &*revoked)));
            assert_eq!(fingerprint_in(&digests), &*fingerprint(&form));
        }
    }
}
