//! Generates CAs and certificates. Devices trust a CA, so a renewal needs no change to them.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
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

/// The certificate and key of a new CA, and then those of the server that clients connect to.
pub(super) fn for_clients(hosts: &[String]) -> Result<[NewFile; 4], rcgen::Error> {
    let (issuer, [ca, ca_key]) = authority("TroupeMQ CA", [CA_CERTIFICATE, CA_KEY])?;
    let others = hosts
        .iter()
        .map(String::as_str)
        .filter(|host| !LOOPBACK.contains(host));
    let mut server = parameters(
        "TroupeMQ",
        others.chain(LOOPBACK).map(str::to_owned).collect(),
        SERVER_DAYS,
    )?;
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let [certificate, key] = issue(server, &issuer, [SERVER_CERTIFICATE, SERVER_KEY])?;
    Ok([ca, ca_key, certificate, key])
}

/// The files for TLS between nodes, in a folder for each node. They have their own CA, so that no
/// client's certificate can pass as a node's.
pub(super) fn for_nodes(names: &[String]) -> Result<Vec<NewFile>, rcgen::Error> {
    let (issuer, [ca, ca_key]) = authority("TroupeMQ node CA", [NODE_CA_CERTIFICATE, NODE_CA_KEY])?;
    let mut files = vec![ca_key];
    for name in names {
        let mut node = parameters(name, vec![name.clone()], SERVER_DAYS)?;
        node.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let [certificate, key] = issue(node, &issuer, [NODE_CERTIFICATE, NODE_KEY])?;
        files.extend([ca.clone(), certificate, key].map(|file| file.within(name)));
    }
    Ok(files)
}

fn authority(
    name: &str,
    [certificate_file, key_file]: [&'static str; 2],
) -> Result<(Issuer<'static, KeyPair>, [NewFile; 2]), rcgen::Error> {
    // The random part distinguishes the CAs of several brokers in one trust store.
    let mut ca = parameters(&format!("{name} {}", random_text(8)), Vec::new(), CA_DAYS)?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    ca.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    let files = [
        NewFile::public(certificate_file, ca.self_signed(&key)?.pem()),
        NewFile::private(key_file, key.serialize_pem()),
    ];
    Ok((Issuer::new(ca, key), files))
}

fn issue(
    mut subject: CertificateParams,
    issuer: &Issuer<'_, KeyPair>,
    [certificate_file, key_file]: [&'static str; 2],
) -> Result<[NewFile; 2], rcgen::Error> {
    subject.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    subject.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    Ok([
        NewFile::public(certificate_file, subject.signed_by(&key, issuer)?.pem()),
        NewFile::private(key_file, key.serialize_pem()),
    ])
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
