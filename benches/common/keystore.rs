//! Writes a self-signed certificate and its key into one PEM file.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256};

use super::Failure;

/// The key is ECDSA P-256.
pub(crate) fn ecdsa(directory: &Path) -> Result<PathBuf, Failure> {
    write(
        directory.join("ecdsa.pem"),
        &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    )
}

/// The key has 2,048 bits.
pub(crate) fn rsa(directory: &Path) -> Result<PathBuf, Failure> {
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256)?;
    write(directory.join("rsa.pem"), &key)
}

fn write(file: PathBuf, key: &KeyPair) -> Result<PathBuf, Failure> {
    let certificate = CertificateParams::new(vec!["localhost".to_owned()])?.self_signed(key)?;
    fs::write(&file, certificate.pem() + &key.serialize_pem())?;
    Ok(file)
}
