//! Writes a self-signed certificate and its key into one PEM file.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use rcgen::{CertificateParams, KeyPair};

use super::Failure;
use super::process::output;

/// The key is ECDSA P-256.
pub fn ecdsa(directory: &Path) -> Result<PathBuf, Failure> {
    write(directory.join("ecdsa.pem"), &KeyPair::generate()?)
}

/// The key has 2,048 bits. It comes from `openssl`, because ring cannot generate RSA keys.
pub fn rsa(directory: &Path) -> Result<PathBuf, Failure> {
    let key = output(
        Command::new("openssl")
            .args(["genpkey", "-algorithm", "RSA"])
            .args(["-pkeyopt", "rsa_keygen_bits:2048"]),
    )?;
    write(directory.join("rsa.pem"), &KeyPair::from_pem(&key)?)
}

fn write(file: PathBuf, key: &KeyPair) -> Result<PathBuf, Failure> {
    let certificate = CertificateParams::new(vec!["localhost".to_owned()])?.self_signed(key)?;
    fs::write(&file, certificate.pem() + &key.serialize_pem())?;
    Ok(file)
}
