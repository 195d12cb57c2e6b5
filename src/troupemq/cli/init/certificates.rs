//! Generates CAs and certificates. Devices trust a CA, so a renewal needs no change to them.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SerialNumber,
};

use super::files::{
    CA_CERTIFICATE, CA_KEY, NODE_CA_CERTIFICATE, NODE_CA_KEY, NODE_CERTIFICATE, NODE_KEY, NewFile,
    SERVER_CERTIFICATE, SERVER_KEY,
};
use super::random_text;
use crate::actor::mailbox::clock;

const DAY: Duration = Duration::from_secs(24 * 3600);
const CA_DAYS: u32 = 3650;
const SERVER_DAYS: u32 = 730;
/// For the commands that run on the node's own machine.
const LOOPBACK: [&str; 2] = ["localhost", "127.0.0.1"];

/// The files and key usages of the certificates that one CA signs.
pub(super) struct Profile {
    /// The start of the CA's common name.
    pub(super) ca_name: &'static str,
    pub(super) ca_certificate: &'static str,
    pub(super) ca_key: &'static str,
    pub(super) certificate: &'static str,
    pub(super) key: &'static str,
    usages: &'static [ExtendedKeyUsagePurpose],
}

pub(super) const SERVER: Profile = Profile {
    ca_name: "TroupeMQ CA",
    ca_certificate: CA_CERTIFICATE,
    ca_key: CA_KEY,
    certificate: SERVER_CERTIFICATE,
    key: SERVER_KEY,
    usages: &[ExtendedKeyUsagePurpose::ServerAuth],
};

/// Only renewed. Releases up to 0.6.0 wrote these files for the links between nodes.
pub(super) const NODE: Profile = Profile {
    ca_name: "TroupeMQ node CA",
    ca_certificate: NODE_CA_CERTIFICATE,
    ca_key: NODE_CA_KEY,
    certificate: NODE_CERTIFICATE,
    key: NODE_KEY,
    usages: &[
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ],
};

impl Profile {
    /// The content of a certificate that is issued now.
    pub(super) fn subject(
        &self,
        common_name: &str,
        names: Vec<String>,
    ) -> Result<CertificateParams, rcgen::Error> {
        let mut subject = parameters(common_name, names, SERVER_DAYS)?;
        subject.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        subject.extended_key_usages = self.usages.to_vec();
        subject.use_authority_key_identifier_extension = true;
        // The default derives from the key, which a renewal keeps.
        subject.serial_number = Some(SerialNumber::from_slice(&rand::random::<[u8; 16]>()));
        Ok(subject)
    }
}

/// The certificate and key of a new CA, and then those of the server that clients connect to.
pub(super) fn for_clients(hosts: &[String]) -> Result<[NewFile; 4], rcgen::Error> {
    let (issuer, [ca, ca_key]) = authority()?;
    let others = hosts
        .iter()
        .map(String::as_str)
        .filter(|host| !LOOPBACK.contains(host));
    let names = others.chain(LOOPBACK).map(str::to_owned).collect();
    let [certificate, key] = issue(names, &issuer)?;
    Ok([ca, ca_key, certificate, key])
}

pub(super) fn ca_parameters(common_name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut ca = parameters(common_name, Vec::new(), CA_DAYS)?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(ca)
}

fn authority() -> Result<(Issuer<'static, KeyPair>, [NewFile; 2]), rcgen::Error> {
    // The random part distinguishes the CAs of several brokers in one trust store.
    let ca = ca_parameters(&format!("{} {}", SERVER.ca_name, random_text(8)))?;
    let key = new_key()?;
    let files = [
        NewFile::public(SERVER.ca_certificate, ca.self_signed(&key)?.pem()),
        NewFile::private(SERVER.ca_key, key.serialize_pem()),
    ];
    Ok((Issuer::new(ca, key), files))
}

fn issue(names: Vec<String>, issuer: &Issuer<'_, KeyPair>) -> Result<[NewFile; 2], rcgen::Error> {
    let key = new_key()?;
    let certificate = SERVER.subject("TroupeMQ", names)?.signed_by(&key, issuer)?;
    Ok([
        NewFile::public(SERVER.certificate, certificate.pem()),
        NewFile::private(SERVER.key, key.serialize_pem()),
    ])
}

/// Small devices support P-256, and its handshakes take the least CPU. rcgen's default is P-384.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn parameters(
    common_name: &str,
    names: Vec<String>,
    days: u32,
) -> Result<CertificateParams, rcgen::Error> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(clock::wall_ms());
    let mut parameters = CertificateParams::new(names)?;
    parameters
        .distinguished_name
        .push(DnType::CommonName, common_name);
    // A device's clock may be behind.
    parameters.not_before = now - DAY;
    parameters.not_after = now + DAY * days;
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_keys_are_p256() {
        let key = new_key().unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
