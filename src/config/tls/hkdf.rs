//! The key derivation of TLS 1.3, with each secret's HMAC key prepared once.
//!
//! The HKDF of rustls's AWS-LC provider repeats the extraction and the key setup for each value that
//! it derives from a secret. rustls's generic HKDF keeps the key, and needs only an HMAC.

use std::sync::LazyLock;

use aws_lc_rs::hmac;
use tokio_rustls::rustls::crypto::CipherSuiteCommon;
use tokio_rustls::rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use tokio_rustls::rustls::crypto::hash::HashAlgorithm;
use tokio_rustls::rustls::crypto::hmac::{Hmac, Key, Tag};
use tokio_rustls::rustls::crypto::tls13::HkdfUsingHmac;
use tokio_rustls::rustls::{SupportedCipherSuite, Tls13CipherSuite};

static SHA256: HkdfUsingHmac<'static> = HkdfUsingHmac(&Algorithm(&hmac::HMAC_SHA256));
static SHA384: HkdfUsingHmac<'static> = HkdfUsingHmac(&Algorithm(&hmac::HMAC_SHA384));

static SUITES: LazyLock<Vec<Tls13CipherSuite>> = LazyLock::new(|| {
    let suites = ALL_CIPHER_SUITES.iter().filter_map(|suite| suite.tls13());
    suites.filter_map(adapt).collect()
});

/// Returns the same cipher suite with this module's HKDF, if it is one of TLS 1.3.
pub(super) fn with_kept_keys(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    SUITES
        .iter()
        .find(|adapted| adapted.common.suite == suite.suite())
        .map_or(suite, SupportedCipherSuite::Tls13)
}

fn adapt(suite: &Tls13CipherSuite) -> Option<Tls13CipherSuite> {
    let hkdf_provider = match suite.common.hash_provider.algorithm() {
        HashAlgorithm::SHA256 => &SHA256,
        HashAlgorithm::SHA384 => &SHA384,
        _ => return None,
    };
    Some(Tls13CipherSuite {
        common: CipherSuiteCommon { ..suite.common },
        hkdf_provider,
        ..*suite
    })
}

struct Algorithm(&'static hmac::Algorithm);

impl Hmac for Algorithm {
    fn with_key(&self, key: &[u8]) -> Box<dyn Key> {
        Box::new(PreparedKey(hmac::Key::new(*self.0, key)))
    }

    fn hash_output_len(&self) -> usize {
        self.0.tag_len()
    }
}

struct PreparedKey(hmac::Key);

impl Key for PreparedKey {
    fn sign_concat(&self, first: &[u8], middle: &[&[u8]], last: &[u8]) -> Tag {
        let mut context = hmac::Context::with_key(&self.0);
        context.update(first);
        for part in middle {
            context.update(part);
        }
        context.update(last);
        Tag::new(context.sign().as_ref())
    }

    fn tag_len(&self) -> usize {
        self.0.algorithm().tag_len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More than one block from each way to make a secret, and a signature.
    fn derived(suite: &Tls13CipherSuite) -> Vec<u8> {
        let hkdf = suite.hkdf_provider;
        let early = hkdf.extract_from_zero_ikm(None);
        let salt = early.expand_block(&[b"derived".as_slice()]);
        let handshake = hkdf.extract_from_secret(Some(salt.as_ref()), &[7; 64]);
        let mut all = hkdf.hmac_sign(&salt, b"finished").as_ref().to_vec();
        for expander in [early, handshake, hkdf.expander_for_okm(&salt)] {
            let mut output = [0; 100];
            let info = [b"tls13 ".as_slice(), b"key".as_slice()];
            expander.expand_slice(&info, &mut output).unwrap();
            all.extend(output);
        }
        all
    }

    #[test]
    fn each_suite_derives_the_same_keys_as_aws_lc() {
        for &suite in ALL_CIPHER_SUITES {
            let adapted = with_kept_keys(suite);
            assert_eq!(adapted, suite);
            if let Some((adapted, original)) = adapted.tls13().zip(suite.tls13()) {
                assert!(!std::ptr::eq(adapted, original), "{suite:?}");
                assert_eq!(derived(adapted), derived(original), "{suite:?}");
            }
        }
    }
}
