//! Fuzzes Java key stores and the signatures of certificates.

use super::{jks, legacy, signed_content, with_negated_signature};

/// The password of the key stores in the corpus.
const PASSWORD: &str = "changeit";

pub fn key_store(data: &[u8]) {
    certificate(data);
    let is_verified = jks::open(data, PASSWORD).is_ok();
    // An empty password skips the checksum.
    let Ok(entries) = jks::open(data, "") else {
        assert!(!is_verified);
        return;
    };
    for (key, chain) in entries.keys {
        assert!(jks::decrypt(key, PASSWORD).is_none_or(|plain| plain.len() < key.len()));
        chain.into_iter().for_each(certificate);
    }
    entries.trusted.into_iter().for_each(certificate);
}

fn certificate(der: &[u8]) {
    if let Some(negated) = with_negated_signature(der) {
        assert_eq!(signed_content(&negated), signed_content(der));
    }
    if let Some(issuer) = legacy::parse(der) {
        assert!(!legacy::is_signed_by(der, &issuer) || legacy::can_verify(der, Some(&issuer)));
    }
}
