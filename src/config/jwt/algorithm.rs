//! The supported JWS signature algorithms (RFC 7518 section 3.1, RFC 8037 section 3.1). `none` is
//! not among them.

pub use jsonwebtoken::Algorithm;

pub(crate) const ALGORITHMS: [Algorithm; 12] = {
    use Algorithm::*;
    [
        HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA,
    ]
};

/// Looks up an algorithm by its case-sensitive name.
pub fn algorithm_named(name: &str) -> Option<Algorithm> {
    // RFC 9864 uses this name for EdDSA on the only supported curve.
    let name = if name == "Ed25519" { "EdDSA" } else { name };
    name.parse().ok()
}

pub(crate) fn algorithm_name(algorithm: Algorithm) -> String {
    format!("{algorithm:?}")
}
