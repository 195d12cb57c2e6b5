//! Symmetric signatures of the Standard Webhooks specification.

use aws_lc_rs::hmac::{Context, HMAC_SHA256, Key};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

const PREFIX: &str = "whsec_";
/// The specification's minimum.
pub(super) const KEY_BYTES_MIN: usize = 24;

/// Reads a secret, which is base64 after an optional `whsec_`. Receivers' libraries read it in the
/// same way. `None` if it is malformed or too short.
pub(super) fn key(secret: &str) -> Option<Key> {
    let bytes = STANDARD_NO_PAD
        .decode(
            secret
                .strip_prefix(PREFIX)
                .unwrap_or(secret)
                .trim_end_matches('='),
        )
        .ok()?;
    (bytes.len() >= KEY_BYTES_MIN).then(|| Key::new(HMAC_SHA256, &bytes))
}

/// The value of `webhook-signature`, with one signature for each key.
pub(super) fn sign(keys: &[Key], id: &str, timestamp_s: u64, body: &[u8]) -> String {
    let signature = |key| {
        let mut hmac = Context::with_key(key);
        hmac.update(format!("{id}.{timestamp_s}.").as_bytes());
        hmac.update(body);
        format!("v1,{}", STANDARD.encode(hmac.sign()))
    };
    keys.iter().map(signature).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_test_vector_of_the_reference_libraries() {
        let key = key("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let signature = sign(
            &[key.clone(), key],
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            br#"{"test": 2432232314}"#,
        );
        assert_eq!(
            signature,
            ["v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="; 2].join(" ")
        );
    }

    #[test]
    fn a_short_or_malformed_secret_is_refused() {
        for secret in [
            "whsec_c2hvcnQ=",
            "correct horse battery staple, and then some",
            "",
        ] {
            assert!(key(secret).is_none(), "{secret}");
        }
    }
}
